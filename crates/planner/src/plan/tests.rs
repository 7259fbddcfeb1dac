//! Plans for a set of two replicas with two claims each.

use jiff::Timestamp;
use stead_kinds::stead::drill::DrillPhase;

use super::*;
use crate::history::{History, Restore};

const ALL: &str = "data-0 wal-0 data-1 wal-1";

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn claims(set: &str, names: &str) -> Claims {
    let application = Target::new("sts", "shop", set);
    let claim = |name: &str| Claim {
        application: application.clone(),
        group: format!("{set}{}", &name[name.len() - 1..]),
        ..Claim::default()
    };
    names.split_whitespace().map(|name| (name.to_owned(), claim(name))).collect()
}

fn point(second: i64, held: &str) -> Point {
    Point {
        time: at(second),
        held: held.split(' ').map(|name| (name.to_owned(), Extent::Whole)).collect(),
        lacking: ALL.split(' ').filter(|name| !held.contains(name)).map(str::to_owned).collect(),
        ..Point::default()
    }
}

fn outline(points: &[Point], claims: &Claims, wanted: &str) -> String {
    let plan = plan(&Vec::from_iter(points), claims, &|name| wanted.contains(name));
    let mut words = Vec::new();
    for (name, Source { point, doubt }) in &plan.sources {
        let doubt = doubt.map(|doubt| format!("({doubt:?})")).unwrap_or_default();
        words.push(format!("{name}@{}{doubt}", point.time.as_second()));
    }
    words.extend(plan.lost.iter().map(|name| format!("{name}:lost")));
    words.extend(plan.passed_over.iter().map(|one| format!("{}:{:?}", one.point.time.as_second(), one.why)));
    words.join(" ")
}

#[test]
fn a_lost_claim_takes_the_others_of_its_pod_along() {
    let points = [point(1, ALL), point(2, ALL), point(3, "wal-0")];
    assert_eq!(outline(&points, &claims("db", ALL), "wal-0"), "data-0@2 wal-0@2 3:LacksClaimOfPod");
}

#[test]
fn a_whole_application_comes_from_one_point_and_a_replica_from_its_newest() {
    let points = [point(1, ALL), point(2, "data-0 wal-0")];
    assert_eq!(outline(&points, &claims("db", ALL), ALL), "data-0@1 data-1@1 wal-0@1 wal-1@1 2:LacksReplicas");
    assert_eq!(outline(&points, &claims("db", ALL), "data-0 wal-0"), "data-0@2 wal-0@2");
    assert_eq!(outline(&points[1..], &claims("db", ALL), ALL), "data-0@2 wal-0@2 data-1:lost wal-1:lost");
}

#[test]
fn a_point_that_is_passed_over_names_what_it_lacks() {
    let points = [point(1, ALL), point(2, "data-0 wal-0"), Point { is_fragment: true, ..point(3, "data-0 wal-0") }];
    let plan = plan(&Vec::from_iter(&points), &claims("db", ALL), &|_| true);
    let said = Vec::from_iter(plan.passed_over.iter().map(ToString::to_string));
    assert!(said[0].contains("lacks other volumes (it has only data-0, wal-0);"), "{said:?}");
    assert!(said[1].contains("lacks other volumes (data-1, wal-1);"), "{said:?}");
}

#[test]
fn a_replica_that_stays_needs_no_backup_to_free_the_others_from_one_point() {
    let points = [point(1, ALL), point(2, "data-0 wal-0")];
    let three = claims("db", &format!("{ALL} data-2 wal-2"));
    assert_eq!(outline(&points, &three, ALL), "data-0@2 data-1@1 wal-0@2 wal-1@1");
}

#[test]
fn a_failed_drill_is_the_last_resort_and_damage_is_none() {
    let failed = Point { drill: Some(DrillResult::Failed), ..point(2, ALL) };
    let points = [point(1, ALL), failed, Point { damage: Some("gone".into()), ..point(3, ALL) }];
    let one = &claims("db", "data-0");
    assert_eq!(outline(&points, one, ALL), "data-0@1 3:Damaged 2:FailedDrill");
    assert_eq!(outline(&points[1..], one, ALL), "data-0@2(FailedDrill) 3:Damaged");
    assert_eq!(outline(&points[2..], one, ALL), "data-0:lost 3:Damaged");
}

#[test]
fn a_failed_drill_leaves_a_doubt_on_later_points_until_one_passes_or_a_restore_follows() {
    let drilled = |second, result| Point { drill: Some(result), ..point(second, ALL) };
    let mut one = claims("db", "data-0");
    let points = [drilled(2, DrillResult::Failed), point(6, ALL), drilled(7, DrillResult::Passed), point(8, ALL)];
    assert_eq!(outline(&points[..2], &one, ALL), "data-0@6(AfterFailedDrill)");
    assert_eq!(outline(&points, &one, ALL), "data-0@8");
    one.get_mut("data-0").unwrap().history = History::default().with(Restore::new(at(1), at(5)));
    assert_eq!(outline(&points[..2], &one, ALL), "data-0@6");
}

#[test]
fn a_drill_that_has_failed_in_a_namespace_leaves_a_doubt() {
    let mut points = [point(1, ALL), point(2, ALL)];
    let drill = stead_kinds::stead::drill::DrillStatus {
        phase: Some(DrillPhase::Failed),
        backup: Some(points[1].name.clone()),
        has_check: Some(true),
        namespace: Some("drill-1".into()),
        ..Default::default()
    };
    let namespace = points[1].scope.namespace.clone();
    points[1].add_failure_in(&namespace, &drill);
    assert_eq!(outline(&points, &claims("db", "data-0"), ALL), "data-0@2(Suspect)");
}

#[test]
fn a_date_in_the_future_is_not_the_newest() {
    let mut points = [point(1, ALL), point(9000, ALL)];
    points.iter_mut().for_each(|point| point.check_date(at(5)));
    assert_eq!(outline(&points, &claims("db", "data-0"), ALL), "data-0@1 9000:Misdated");
}

#[test]
fn the_last_backup_of_each_earlier_claim_is_named() {
    let created_at = |second| {
        let mut one = claims("db", "data-0");
        one.get_mut("data-0").unwrap().created = Some(at(second));
        one
    };
    let points = [(1, 0), (2, 0), (4, 3), (6, 5)]
        .map(|(second, created)| Point { claims: created_at(created), ..point(second, ALL) });
    assert_eq!(outline(&points, &created_at(5), ALL), "data-0@6 4:OfEarlierClaim 2:OfEarlierClaim");
}

#[test]
fn a_plan_names_the_claims_that_may_be_empty_while_an_older_backup_has_their_data() {
    let mut all = claims("db", ALL);
    all.get_mut("data-0").unwrap().created = Some(at(5));
    let replacements = |points: &[Point], all: &Claims, wanted: &str| {
        Vec::from_iter(plan(&Vec::from_iter(points), all, &|name| wanted.contains(name)).replacements)
    };
    let points = [point(1, ALL), Point { drill: Some(DrillResult::Failed), ..point(6, ALL) }];
    assert_eq!(replacements(&points, &all, ALL), ["data-0"]);
    assert!(replacements(&points, &all, "data-1").is_empty());
    let unread = Point { time: at(1), listed: [("data-0".into(), at(0))].into(), ..Point::default() };
    assert_eq!(replacements(&[unread, point(6, ALL)], &all, ALL), ["data-0"]);
    all.get_mut("data-0").unwrap().beginning = replacements::Beginning::Emptied;
    assert!(replacements(&points[1..], &all, ALL).is_empty(), "there is nothing to choose");
    all.get_mut("data-0").unwrap().beginning = replacements::Beginning::AcceptedAt(at(7));
    assert_eq!(replacements(&points, &all, ALL), ["data-0"]);
    all.get_mut("data-0").unwrap().beginning = replacements::Beginning::AcceptedAt(at(5));
    assert!(replacements(&points, &all, ALL).is_empty());
}

#[test]
fn a_backup_in_the_second_of_a_replacement_belongs_to_the_claim_that_it_has() {
    let ms = |millisecond| Timestamp::from_millisecond(millisecond).unwrap();
    let backup = |time, created: Option<i64>| Point {
        time: ms(time),
        listed: created.map(|created| ("data-0".into(), ms(created))).into_iter().collect(),
        ..point(0, ALL)
    };
    let may_be_empty = |created, history: History, first: Point| {
        let mut one = claims("db", "data-0");
        one.insert("data-0".into(), Claim { created: Some(ms(created)), history, ..one["data-0"].clone() });
        !plan(&[&first, &backup(9000, Some(created))], &one, &|_| true).replacements.is_empty()
    };
    let none = History::default;
    assert!(may_be_empty(5600, none(), backup(5300, None)));
    assert!(may_be_empty(5600, none(), backup(5300, Some(5100))), "both claims are of that second");
    assert!(may_be_empty(5000, none(), backup(5300, Some(1000))), "an earlier release has created the claim");
    assert!(may_be_empty(5600, none(), backup(7300, Some(1000))), "the node's clock was ahead");
    assert!(!may_be_empty(5600, none(), backup(5300, Some(5600))), "the node's clock was behind");
    assert!(!may_be_empty(5600, none(), backup(5900, Some(5000))), "an earlier release has taken the backup");
    assert!(!may_be_empty(5600, none(), backup(5000, None)), "a volume has noted only the second");
    let restored = |to| none().with(Restore::new(ms(to), ms(8000)));
    assert!(!may_be_empty(5600, restored(5300), backup(5300, Some(1000))));
    assert!(may_be_empty(5600, restored(5900), backup(5300, Some(1000))), "it has gone back to its own backup");
    assert!(may_be_empty(5600, restored(5900), backup(5000, Some(1000))));
}

#[test]
fn the_restores_of_earlier_claims_give_up_backups_and_prove_none_to_be_the_heirs() {
    let restore = |to, when| Restore::new(at(to), at(when));
    let noted = History::default().with(restore(1, 3)).with(restore(6, 9));
    let mut one = claims("db", "data-0");
    one.get_mut("data-0").unwrap().created = Some(at(8));
    crate::history::Histories::default().with_own(&noted.notes("", "data-0").collect()).add_to(&mut one);
    assert_eq!(outline(&[point(1, ALL), point(2, ALL)], &one, ALL), "data-0@1(OfEarlierClaim) 2:Undone");
}

#[test]
fn an_adoption_of_unknown_age_does_not_revive_what_a_restore_has_given_up() {
    let restore = |to, when| Restore::new(at(to), at(when));
    let mut one = claims("db", "data-0");
    one.get_mut("data-0").unwrap().history = History::default().with(restore(1, 3)).with(restore(0, 4));
    assert_eq!(outline(&[point(1, ALL), point(2, ALL)], &one, ALL), "data-0@1(Undone) 2:Undone");
}

#[test]
fn an_earlier_claim_of_the_name_counts_only_if_it_was_restored() {
    let points = [point(1, ALL), point(2, ALL)];
    let mut one = claims("db", "data-0");
    one.get_mut("data-0").unwrap().created = Some(at(5));
    assert_eq!(outline(&points, &one, ALL), "data-0:lost 2:OfEarlierClaim");
    one.get_mut("data-0").unwrap().history = History::default().with(Restore::new(at(1), at(5)));
    assert_eq!(outline(&points[..1], &one, ALL), "data-0@1");
    assert_eq!(outline(&points, &one, ALL), "data-0@1 2:Undone");
    assert_eq!(outline(&points[1..], &one, ALL), "data-0@2(Undone)");
    assert_eq!(outline(&[point(0, ALL), point(1, ALL)], &one, ALL), "data-0@1");
    assert_eq!(outline(&[point(0, ALL), point(2, ALL)], &one, ALL), "data-0@0(OfEarlierClaim) 2:Undone");
    assert!(plan(&[&point(0, ALL)], &one, &|_| true).takes_earlier_claim);
    let failed = |second| Point { drill: Some(DrillResult::Failed), ..point(second, ALL) };
    assert!(plan(&[&failed(0)], &one, &|_| true).takes_earlier_claim);
    assert!(plan(&[&failed(2)], &one, &|_| true).takes_given_up_data());
    assert!(plan(&[&points[1]], &one, &|_| true).takes_given_up_data());
    assert!(!plan(&[&points[0], &points[1]], &one, &|_| true).takes_given_up_data());
}

#[test]
fn replicas_that_come_from_different_points_are_named() {
    let points = [point(1, ALL), point(2, ALL)];
    let mut all = claims("db", ALL);
    let splits = |all: &Claims, wanted: &str| {
        let plan = plan(&Vec::from_iter(&points), all, &|name| wanted.contains(name));
        Vec::from_iter(plan.splits.iter().map(|one| (one.claim.clone(), one.older.time, one.newer.time, one.why)))
    };
    assert_eq!(splits(&all, ALL), []);
    all.get_mut("wal-0").unwrap().history = History::default().with(Restore::new(at(1), at(5)));
    assert_eq!(splits(&all, ALL), [("data-0".to_owned(), at(1), at(2), Some(Doubt::Undone))]);
    assert_eq!(splits(&all, "data-0 wal-0"), []);
    assert_eq!(outline(&points, &all, "data-1"), "data-1@2(UndoneForPeer) wal-1@2(UndoneForPeer)");
    assert_eq!(outline(&points, &all, ALL), "data-0@1 data-1@2(UndoneForPeer) wal-0@1 wal-1@2(UndoneForPeer)");
}

#[test]
fn so_are_replicas_that_no_point_has_together() {
    let points = [point(1, "data-0 wal-0"), point(2, "data-1 wal-1")];
    let plan = plan(&Vec::from_iter(&points), &claims("db", ALL), &|_| true);
    let [split] = &plan.splits[..] else { panic!("{plan:?}") };
    assert_eq!((split.claim.as_str(), split.older.time, split.newer.time, split.why), ("data-0", at(1), at(2), None));
    assert!(split.to_string().contains("lacks claim data-0, which comes from the older"), "{split}");
}

#[test]
fn a_site_gets_younger_applications_back_but_not_deleted_ones() {
    let of_set = |second, set, names| Point {
        scope: Target::new("sts", "shop", set),
        claims: claims(set, names),
        ..point(second, names)
    };
    let of_cluster = |second, names| Point { claims: claims("db", names), ..point(second, names) };
    let mut points =
        vec![of_set(1, "old", "old-0"), of_cluster(2, ALL), of_set(3, "db", "data-0"), of_set(4, "young", "young-0")];
    let names = |points: &[Point], target| Vec::from_iter(claims_of(&Vec::from_iter(points), &target).into_keys());
    assert_eq!(names(&points, Target::default()), ["data-0", "young-0"]);
    assert_eq!(names(&points, Target::new("sts", "shop", "old")), ["old-0"]);
    points.push(of_cluster(5, ""));
    assert_eq!(names(&points, Target::namespace("shop")), ["data-0", "young-0"]);
    assert!(names(&points, Target::default()).is_empty());
}

#[test]
fn the_backup_of_a_claim_does_not_take_it_out_of_its_set() {
    let of_set = Point { scope: Target::new("sts", "shop", "db"), claims: claims("db", ALL), ..point(1, ALL) };
    let scope = Target::claim("shop/data-1");
    let mut own = claims("alone", "data-1 wal-1");
    own.values_mut().for_each(|claim| claim.application = scope.clone());
    let of_claim = Point { scope, claims: own, is_fragment: true, lacking: [].into(), ..point(2, "data-1 wal-1") };
    let points = [of_set, of_claim];
    for target in [Target::default(), Target::namespace("shop"), points[0].scope.clone()] {
        let claims = claims_of(&Vec::from_iter(&points), &target);
        assert_eq!(outline(&points, &claims, ALL), "data-0@1 data-1@1 wal-0@1 wal-1@1 2:LacksReplicas", "{target}");
    }
}

#[test]
fn a_claim_that_its_pod_has_dropped_holds_back_no_other() {
    let scope = Target::claim("shop/data-0");
    let of_claim = |second, names| {
        let mut claims = claims("alone", names);
        claims.values_mut().for_each(|claim| claim.application = scope.clone());
        Point { scope: scope.clone(), claims, is_fragment: true, ..point(second, names) }
    };
    let points = [of_claim(1, "data-0 wal-0"), of_claim(2, "data-0")];
    assert_eq!(outline(&points, &claims_of(&Vec::from_iter(&points), &scope), ALL), "data-0@2");
}

#[test]
fn a_damaged_claim_spoils_a_point_only_for_those_that_go_back_with_it() {
    let damaged = Point { damaged_claims: [("wal-1".into(), "a pack is missing".into())].into(), ..point(2, ALL) };
    let points = [point(1, ALL), damaged];
    let claims = claims("db", ALL);
    assert!(outline(&points, &claims, ALL).starts_with("data-0@1 data-1@1 wal-0@1 wal-1@1 "));
    assert_eq!(outline(&points, &claims, "data-0"), "data-0@2 wal-0@2");
    let plan = plan(&Vec::from_iter(&points), &claims, &|name| name == "data-1");
    assert!(plan.passed_over[0].to_string().ends_with("which cannot be read: a pack is missing"));
}
