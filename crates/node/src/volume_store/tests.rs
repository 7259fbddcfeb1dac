//! The rules of copies under late, repeated and interrupted orders.

use super::*;

const NAME: &str = "pvc-1";
const STAGED: &str = ".move-1/pvc-1";

fn open_and_write(store: &mut FakeVolumes, write: u64) {
    store.update(NAME, &Expected { uid: "v1".into(), opening: Opening::Any, ..Expected::default() }).unwrap();
    store.require_open(NAME).unwrap();
    store.directories.get_mut(NAME).unwrap().push(write);
}

fn machines() -> [FakeVolumes; 3] {
    let mut all = [0, 1, 2].map(FakeVolumes::new);
    all[0].directories.insert(NAME.into(), Vec::new());
    open_and_write(&mut all[0], 0);
    all
}

fn stage(from: &mut FakeVolumes, to: &mut FakeVolumes) -> Identity {
    let identity = from.hand_over(NAME, "other").unwrap();
    to.directories.insert(STAGED.into(), from.directories[NAME].clone());
    identity
}

fn install(store: &mut FakeVolumes, identity: &Identity) -> Result<()> {
    store.install_volume(Path::new(STAGED), NAME, Some(identity), "other")
}

#[test]
fn a_remembered_clean_up_spares_a_volume_that_has_come_back() {
    let [mut a, mut b, _] = machines();
    let there = stage(&mut a, &mut b);
    install(&mut b, &there).unwrap();
    assert!(a.require_open(NAME).is_err() && b.require_open(NAME).is_err());
    let back = stage(&mut b, &mut a);
    install(&mut a, &back).unwrap();
    assert!(b.delete_superseded(NAME, &back, "other").unwrap());
    assert!(!a.delete_superseded(NAME, &there, "other").unwrap());
    assert_eq!(a.identity(NAME).unwrap().unwrap().generation, 3);
    assert!(b.require_open(NAME).is_err(), "it would be created empty");
}

#[test]
fn a_machine_that_passes_off_an_old_copy_costs_no_data() {
    for is_overwritten in [false, true] {
        let [mut liar, mut honest, _] = machines();
        let there = stage(&mut liar, &mut honest);
        install(&mut honest, &there).unwrap();
        liar.directories.insert(NAME.into(), Vec::new());
        open_and_write(&mut liar, 1);
        if is_overwritten {
            let forged = stage(&mut liar, &mut honest);
            install(&mut honest, &forged).unwrap();
        } else {
            assert!(honest.delete_superseded(NAME, &liar.identities[NAME], "other").unwrap());
        }
        assert!(honest.directories.values().any(|writes| *writes == [0]));
    }
}

#[test]
fn an_interrupted_install_can_be_repeated() {
    for steps in 0..4 {
        let [mut a, mut b, _] = machines();
        let there = stage(&mut a, &mut b);
        install(&mut b, &there).unwrap();
        open_and_write(&mut b, 1);
        let back = stage(&mut b, &mut a);
        a.steps_left = Some(steps);
        assert_eq!(install(&mut a, &back).is_ok(), steps == 3);
        a.steps_left = None;
        install(&mut a, &back).unwrap();
        assert_eq!(a.directories[NAME], [0, 1]);
        assert_eq!(a.identity(NAME).unwrap(), Some(back));
    }
}

#[test]
fn a_backup_never_supersedes_the_copy_that_it_was_taken_from() {
    let [mut a, mut b, _] = machines();
    let recorded = Identity { state: State::Restored, ..a.identity(NAME).unwrap().unwrap() };
    b.directories = a.directories.clone();
    b.update(NAME, &Expected { recorded: Some(recorded), ..Expected::default() }).unwrap();
    assert!(b.hand_over(NAME, "c").is_err() && b.begin_refill(NAME).is_err());
    assert!(compare(&b.identity(NAME).unwrap().unwrap(), &a.hand_over(NAME, "c").unwrap()).is_stale());
    open_and_write(&mut b, 1);
    assert!(!a.delete_superseded(NAME, &b.identity(NAME).unwrap().unwrap(), "other").unwrap());
}

#[test]
fn objects_from_before_the_seal_do_not_open_a_source() {
    let [mut a, ..] = machines();
    let recorded = a.identity(NAME).unwrap();
    let opening = Opening::Token(a.hand_over(NAME, "b").unwrap().token);
    let mut expected = Expected { uid: "v1".into(), recorded, opening, ..Expected::default() };
    a.update(NAME, &expected).unwrap();
    assert!(a.require_open(NAME).is_err());
    expected.recorded = a.identity(NAME).unwrap();
    a.update(NAME, &expected).unwrap();
    a.require_open(NAME).unwrap();
}

#[test]
fn an_adopted_copy_replaces_the_recorded_one_once() {
    let [mut a, ..] = machines();
    let recorded = a.identities[NAME].opened("later".into());
    let expected = Expected { recorded: Some(recorded.clone()), is_adopted: true, ..Expected::default() };
    for _ in 0..2 {
        a.update(NAME, &expected).unwrap();
        assert_eq!(compare(&recorded, &a.identities[NAME]).age, Age::Older);
        assert_eq!(a.identities[NAME].generation, 3);
    }
}

#[test]
fn an_outdated_arrival_is_kept_and_used_only_by_choice() {
    for steps in 0..4 {
        for (arrival, generation, is_used) in [
            (Arrival::Unchecked, 1, true),
            (Arrival::Unchecked, 5, false),
            (Arrival::Chosen, 5, true),
            (Arrival::Unchecked, 3, false),
        ] {
            let [mut store, ..] = machines();
            let own = store.identity(NAME).unwrap().unwrap();
            let token = if generation == 3 { "unrelated".into() } else { own.token.clone() };
            let dismissed = (generation == 3).then(|| own.token.clone());
            let recorded = Some(Identity { generation, token, ..own.clone() });
            let expected = Expected { uid: "v1".into(), recorded, dismissed, ..Expected::default() };
            store.arrivals.insert(NAME.into(), arrival);
            store.steps_left = Some(steps);
            let volumes = BTreeMap::from([(NAME.to_owned(), Some(expected))]);
            let inspection = store.inspect(&volumes, false).unwrap();
            store.steps_left = None;
            if !inspection.errors.is_empty() {
                assert_eq!(inspection.copies[NAME], None, "it would replace the record");
                assert!(store.require_open(NAME).is_err() && store.hand_over(NAME, "b").is_err());
            }
            store.inspect(&volumes, false).unwrap();
            assert_eq!(
                store.identity(NAME).unwrap().map(|found| found.generation > generation),
                is_used.then_some(true)
            );
            assert!(store.arrivals.is_empty());
            assert_eq!(store.require_open(NAME).is_ok(), is_used);
            assert_eq!(store.identities[NAME].ancestors.contains(&own.token), generation == 1);
            assert_eq!(Vec::from_iter(store.directories.values()), [&[0]]);
        }
    }
}

/// Any copy may be opened here, so there are many forks, and any identity that a disk ever had may justify a deletion.
#[test]
fn no_order_of_orders_loses_a_write() {
    let mut state = 1u64;
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % limit
    };
    for run in 0..2000 {
        let mut all = machines();
        let mut sent = Vec::new();
        let mut seen = Vec::new();
        let mut writes = 1;
        for _ in 0..60 {
            let store = &mut all[below(3)];
            let own = store.identity(NAME).unwrap();
            seen.extend(own.clone());
            match below(4) {
                0 if own.is_some() => {
                    open_and_write(store, writes);
                    writes += 1;
                }
                1 if own.is_some() => {
                    sent.push((store.hand_over(NAME, "other").unwrap(), store.directories[NAME].clone()));
                }
                2 if !sent.is_empty() => {
                    let (identity, contents) = &sent[below(sent.len())];
                    store.directories.insert(STAGED.into(), contents.clone());
                    store.steps_left = Some(below(8) as u32);
                    let _ = install(store, identity);
                    store.steps_left = None;
                }
                3 if !seen.is_empty() => {
                    store.delete_superseded(NAME, &seen[below(seen.len())], "other").unwrap();
                }
                _ => {}
            }
            let kept: BTreeSet<&u64> = all.iter().filter_map(|store| store.directories.get(NAME)).flatten().collect();
            assert_eq!(kept.len() as u64, writes, "run {run}: {all:#?}");
        }
    }
}

#[test]
fn a_copy_that_is_given_up_waits_whatever_the_objects_say_until_it_is_adopted() {
    for is_closed in [false, true] {
        let [mut store, ..] = machines();
        if is_closed {
            store.hand_over(NAME, "other").unwrap();
        }
        let old = store.identities[NAME].clone();
        store.give_up(NAME, "another token").unwrap();
        assert_eq!(store.identities[NAME], old);
        store.give_up(NAME, &old.token).unwrap();
        let restored = Expected { uid: "v1".into(), recorded: Some(old), opening: Opening::Any, ..Expected::default() };
        let volumes = BTreeMap::from([(NAME.to_owned(), Some(restored.clone()))]);
        assert!(store.inspect(&volumes, false).unwrap().undecided.contains(NAME));
        assert!(store.require_open(NAME).is_err() && store.hand_over(NAME, "other").is_err());
        store.update(NAME, &Expected { is_adopted: true, ..restored }).unwrap();
        store.require_open(NAME).unwrap();
        assert_eq!(store.directories[NAME], [0]);
    }
}

#[test]
fn a_retained_copy_serves_any_claim_but_the_one_that_was_replaced() {
    for (claim, is_usable) in [("deleted", false), ("another", true)] {
        let [mut store, ..] = machines();
        let bound_to = |uid: &str| Expected { uid: "v1".into(), claim_uid: Some(uid.into()), ..Expected::default() };
        let released = Expected { is_released: true, left_by: Some("deleted".into()), ..bound_to("deleted") };
        store.update(NAME, &released).unwrap();
        store.require_open(NAME).unwrap();
        store.update(NAME, &bound_to(claim)).unwrap();
        assert_eq!(store.require_open(NAME).is_ok(), is_usable);
        store.update(NAME, &Expected { is_adopted: true, ..bound_to(claim) }).unwrap();
        store.update(NAME, &bound_to(claim)).unwrap();
        store.require_open(NAME).unwrap();
    }
}
