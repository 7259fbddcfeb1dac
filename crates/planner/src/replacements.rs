//! Finds the claims that have replaced a deleted claim, and may lack its data.
//!
//! A program starts on an empty volume as readily as on its old one, and Stead cannot see whether it has copied its
//! data from a peer. So the question stays open until the owner gives the claim older data, by a restore or an
//! adoption, or sets [`MAY_START_EMPTY`]. Meanwhile `stead status` reports it, and the backups of that time never count
//! as certain. The question goes with the data: a claim that gets such a backup or volume is in question too, by its
//! [`Start`]. An undo takes an answer back.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use stead_api::creation;
use stead_json::{Value, json};
use stead_kinds::persistentvolumeclaim::{ACCEPTED_AT, BIND_COMPLETED, BOUND_BY_CONTROLLER, MAY_START_EMPTY};
use stead_kinds::statefulset::EMPTIED;
use stead_kinds::stead::set_backup::CopiedClaim;

use crate::claims::{Claim, Claims};
use crate::history::{History, RESTORED, Restore};
use crate::start::{DATA_START, Start};
use crate::target::{SET, Target};

/// The annotations from which [`Beginning::of`] and [`History::of`] learn what a claim has started with.
pub const ANNOTATIONS: [&str; 5] = [EMPTIED, MAY_START_EMPTY, ACCEPTED_AT, RESTORED, DATA_START];

/// What a claim's object says of the data that it has started with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Beginning {
    /// Only what is left of another claim can show that one had its name.
    #[default]
    Unknown,
    /// The same, but its set deletes the claims of each member that a scale-down removes.
    OfElasticSet,
    /// It was created empty in the place of a deleted claim, by its set or beside an orphan.
    Emptied,
    /// Its owner has created it from a snapshot or a volume whose data had started so.
    Copied(Start),
    /// Its owner has said at this time that it has what it needs.
    AcceptedAt(Timestamp),
    /// Its owner has created it with a source or a volume, or with the wish that it has neither.
    Intended,
}

impl Beginning {
    pub fn of(claim: &Value) -> Beginning {
        let annotations = &claim["metadata"]["annotations"];
        let has_source = ["dataSource", "dataSourceRef"].iter().any(|field| claim["spec"][*field].is_object());
        let names_volume = annotations[BIND_COMPLETED].is_string() && annotations[BOUND_BY_CONTROLLER].is_null();
        // A restore or an adoption sets these fields too.
        let inherited = History::of(claim).inheritance(creation::of(claim)).map(|restore| restore.start);
        let copied = Start::noted_on(claim);
        if (has_source || names_volume) && inherited.or(copied).is_none_or(|start| start == Start::Settled) {
            Beginning::Intended
        } else if annotations[MAY_START_EMPTY] == "true" {
            let time = annotations[ACCEPTED_AT].as_str().and_then(|text| text.parse().ok());
            time.map_or(Beginning::Intended, Beginning::AcceptedAt)
        } else if let Some(start) = copied {
            Beginning::Copied(start)
        } else if annotations[EMPTIED].is_string() {
            Beginning::Emptied
        } else {
            Beginning::Unknown
        }
    }
}

/// The annotations that a SetBackup records of a claim, so that [`Claim::start`] is the same for the saved one.
pub fn annotations_to_save(claim: &Value) -> BTreeMap<String, String> {
    let mut saved = BTreeMap::new();
    for name in ANNOTATIONS {
        saved.extend(claim["metadata"]["annotations"][name].as_str().map(|value| (name.to_owned(), value.to_owned())));
    }
    // The backup does not keep the claim's source.
    let claim = Claim::alone(claim);
    if claim.beginning == Beginning::Intended && !claim.is_heir() {
        saved.insert(MAY_START_EMPTY.into(), "true".into());
    }
    saved
}

/// The annotations that a claim loses when it gets data which has started so.
///
/// An answer is about the data that the claim had then. The wish that a claim has been created with stays.
pub fn outdated_answer(claim: &Value, start: Start) -> &'static [&'static str] {
    let was_answered = claim["metadata"]["annotations"][ACCEPTED_AT].is_string();
    if was_answered && start != Start::Settled { &[MAY_START_EMPTY, ACCEPTED_AT] } else { &[] }
}

/// How the data in this volume of a SetBackup had started.
pub fn start_of(volume: &CopiedClaim) -> Start {
    let claim = json!({"metadata": {"creationTimestamp": volume.created, "annotations": volume.annotations}});
    Claim::alone(&claim).start()
}

/// The note of a controller that gives a claim this volume of a SetBackup.
pub fn restore_of(volume: &CopiedClaim, to: Timestamp, at: Timestamp) -> Restore {
    Restore { start: start_of(volume), ..Restore::new(to, at) }
}

/// The claims whose question is open. `has_earlier_backup` says whether one [lacks](Claim::lacks) what a backup has.
pub fn in_question<'a>(claims: &'a Claims, has_earlier_backup: &dyn Fn(&str) -> bool) -> BTreeSet<&'a str> {
    let first_members = first_members(claims);
    let mut open = BTreeSet::new();
    for (name, claim) in claims {
        // A set that is scaled to 0 has its data nowhere else.
        let is_needed =
            !claim.is_spare || claim.is_left_by_scale_down(name) && !first_members.contains_key(&claim.application);
        if is_needed && is_open_alone(claim, || has_earlier_backup(name)) {
            open.insert(name.as_str());
        }
    }
    if open.is_empty() {
        return open;
    }
    // Such a set is meant to lose members and to get them back, but not its first one, as with a scale-down to 0.
    let open_members = BTreeSet::from_iter(open.iter().map(|name| claims[*name].group.as_str()));
    let has_joined = |name: &str, claim: &Claim| {
        let first = first_members.get(&claim.application).filter(|_| is_of_member(name, claim));
        claim.beginning == Beginning::OfElasticSet && first.is_some_and(|first| !open_members.contains(first))
    };
    open.retain(|name| !has_joined(name, &claims[*name]));
    open
}

/// Whether the question of a claim is open, unless its application does without that data.
pub fn is_open_alone(claim: &Claim, has_earlier_backup: impl FnOnce() -> bool) -> bool {
    match claim.start() {
        Start::Settled => false,
        Start::EmptyAt(_) => claim.lacks_traced_data() || has_earlier_backup(),
        Start::Emptied => true,
    }
}

/// Whether a backup of this time may have the claim before it was filled. `is_open` comes from [`in_question`].
pub fn may_be_empty_at(time: Timestamp, claim: &Claim, is_open: bool) -> bool {
    let Beginning::AcceptedAt(answer) = claim.beginning else { return is_open };
    let is_filled = claim.inheritance().is_some_and(|restore| match restore.start {
        Start::Settled => true,
        // An answer after the restore shows that the claim may have needed more.
        Start::EmptyAt(_) => answer < restore.at,
        Start::Emptied => false,
    });
    is_open || !is_filled && time < answer
}

/// A claim that the replicas share is a group by itself.
fn is_of_member(name: &str, claim: &Claim) -> bool {
    claim.application.kind == SET && !claim.is_spare && claim.group != name
}

/// The group with the lowest ordinal in each StatefulSet.
fn first_members(claims: &Claims) -> BTreeMap<&Target, &str> {
    let mut firsts: BTreeMap<&Target, &str> = BTreeMap::new();
    for (_, claim) in claims.iter().filter(|(name, claim)| is_of_member(name, claim)) {
        let first = firsts.entry(&claim.application).or_insert(&claim.group);
        // The groups of a set differ only in the number at their end.
        if (claim.group.len(), claim.group.as_str()) < (first.len(), *first) {
            *first = &claim.group;
        }
    }
    firsts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claims::SavedClaim;

    fn members() -> Claims {
        let application = Target::new(SET, "shop", "db");
        let member = Claim { application, created: Some(Timestamp::UNIX_EPOCH), ..Claim::default() };
        let claim = |ordinal| Claim { group: format!("db-{ordinal}"), ..member.clone() };
        [9, 10].map(|ordinal| (format!("data-{ordinal}"), claim(ordinal))).into()
    }

    fn open<'a>(claims: &'a Claims, with_earlier_backup: &str) -> Vec<&'a str> {
        Vec::from_iter(in_question(claims, &|name| with_earlier_backup.contains(name)))
    }

    #[test]
    fn only_a_set_that_deletes_claims_itself_gets_members_back_unasked() {
        let mut claims = members();
        assert!(open(&claims, "").is_empty());
        assert_eq!(open(&claims, "data-10"), ["data-10"]);
        claims.values_mut().for_each(|claim| claim.beginning = Beginning::OfElasticSet);
        assert!(open(&claims, "data-10").is_empty());
        assert_eq!(open(&claims, "data-9"), ["data-9"]);
        assert_eq!(open(&claims, "data-9 data-10"), ["data-10", "data-9"]);
    }

    #[test]
    fn a_claim_that_its_set_has_emptied_is_in_question_until_its_owner_answers() {
        let emptied = Claim { beginning: Beginning::Emptied, ..members()["data-10"].clone() };
        let is_open = |claim: Claim| {
            let mut claims = members();
            claims.insert("data-10".into(), claim);
            open(&claims, "") == ["data-10"]
        };
        assert!(is_open(emptied.clone()));
        let at = |second| Timestamp::from_second(second).unwrap();
        let after = |restores: &[(i64, i64)]| {
            let add = |history: History, &(to, when)| history.with(Restore::new(at(to), at(when)));
            Claim { created: Some(at(3)), history: restores.iter().fold(History::default(), add), ..emptied.clone() }
        };
        assert!(!is_open(after(&[(1, 6)])));
        assert!(is_open(after(&[(4, 6)])), "that backup is of the new claim");
        assert!(is_open(after(&[(1, 6), (5, 8)])), "the restore is undone");
        let doubted = History::default().with(Restore { start: Start::Emptied, ..Restore::new(at(1), at(6)) });
        assert!(is_open(Claim { history: doubted, ..after(&[]) }), "that backup is of an earlier empty claim");
        assert!(!is_open(Claim { is_spare: true, ..emptied.clone() }));
        let mut scaled_to_zero = members();
        scaled_to_zero.values_mut().for_each(|claim| claim.is_spare = true);
        assert_eq!(open(&scaled_to_zero, "data-10"), ["data-10"]);
        assert!(!is_open(Claim { beginning: Beginning::Intended, ..emptied }));
    }

    /// The claim that a controller creates 20 seconds after this one, from the backup between them.
    fn heir_of(claim: &Value) -> Value {
        let created = creation::of(claim).unwrap();
        let later = |seconds| created + jiff::SignedDuration::from_secs(seconds);
        let annotations = Some(annotations_to_save(claim));
        let volume = CopiedClaim { created: Some(created), annotations, ..CopiedClaim::default() };
        let history = History::default().with(restore_of(&volume, later(10), later(20))).to_string();
        json!({"metadata": {"creationTimestamp": later(20), "annotations": {RESTORED: history}}, "spec": {"dataSource": {}}})
    }

    #[test]
    fn the_question_goes_with_the_data_through_any_number_of_restores() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let backup = |created, time| SavedClaim { created: Some(at(created)), time: at(time) };
        let is_open = |claim: &Value, saved: SavedClaim| {
            let claims = Claims::from([("data".into(), Claim::alone(claim))]);
            !in_question(&claims, &|name| claims[name].lacks(saved)).is_empty()
        };
        // Whether it is open with a backup of an earlier claim, and with only its own.
        for (annotations, spec, expected) in [
            (json!({}), json!({}), [true, false]),
            (json!({EMPTIED: "then"}), json!({}), [true, true]),
            (json!({EMPTIED: "then", MAY_START_EMPTY: "true"}), json!({}), [false, false]),
            (json!({}), json!({"dataSource": {}}), [false, false]),
            (json!({DATA_START: "emptied"}), json!({"dataSource": {}}), [true, true]),
            (json!({DATA_START: at(80)}), json!({"dataSource": {}}), [true, false]),
            (json!({DATA_START: at(1)}), json!({"dataSource": {}}), [false, false]),
        ] {
            let mut claim =
                json!({"metadata": {"creationTimestamp": at(100), "annotations": annotations}, "spec": spec});
            for _ in 0..4 {
                assert_eq!([backup(1, 50), backup(100, 105)].map(|saved| is_open(&claim, saved)), expected, "{claim}");
                claim = heir_of(&claim);
            }
        }
    }

    #[test]
    fn a_backup_before_the_answer_counts_only_if_a_later_restore_has_filled_the_claim() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let may_be_empty = |restored_at, start| {
            let history = History::default().with(Restore { start, ..Restore::new(at(2), at(restored_at)) });
            let claim =
                Claim { created: Some(at(3)), beginning: Beginning::AcceptedAt(at(7)), history, ..Claim::default() };
            may_be_empty_at(at(2), &claim, false)
        };
        assert!(may_be_empty(5, Start::EmptyAt(at(1))) && may_be_empty(9, Start::Emptied));
        assert!(!may_be_empty(9, Start::EmptyAt(at(1))) && !may_be_empty(5, Start::Settled));
    }

    #[test]
    fn only_a_source_or_a_clear_yes_is_an_answer() {
        let with = |answer| json!({"metadata": {"annotations": {EMPTIED: "now", MAY_START_EMPTY: answer}}});
        assert_eq!(Beginning::of(&with("true")), Beginning::Intended);
        assert_eq!(Beginning::of(&with("false")), Beginning::Emptied);
        assert_eq!(Beginning::of(&json!({"spec": {"dataSource": {"name": "snapshot"}}})), Beginning::Intended);
        let mut bound = json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}});
        assert_eq!(Beginning::of(&bound), Beginning::Intended);
        bound["metadata"]["annotations"][BOUND_BY_CONTROLLER] = json!("yes");
        assert_eq!(Beginning::of(&bound), Beginning::Unknown);
    }
}
