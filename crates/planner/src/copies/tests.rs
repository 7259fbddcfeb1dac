//! The order of the copies that one history leaves behind.

use super::*;

fn with(state: State, identity: &Identity) -> Identity {
    Identity { state, ..identity.clone() }
}

#[test]
fn each_step_of_a_move_is_newer_than_all_before_it() {
    let first = Identity::unknown(State::Gone).opened("first".into());
    let source = with(State::HandedOver { to: "b".into() }, &first);
    let target = source.successor();
    let second = target.opened("second".into());
    let steps = [with(State::Restored, &first), first, source, target, second];
    for (index, earlier) in steps.iter().enumerate() {
        assert_eq!(compare(earlier, earlier).age, Age::Same);
        for later in &steps[index + 1..] {
            assert_eq!(compare(later, earlier).age, Age::Newer);
            assert_eq!(compare(earlier, later), Standing { age: Age::Older, is_covered: earlier.is_closed() });
        }
    }
}

#[test]
fn restored_data_comes_after_what_it_replaces_and_does_not_cover_it() {
    let lost = Identity::unknown(State::Gone).opened("lost".into()).successor();
    let restored = with(State::Restored, &lost).opened("restored".into());
    assert_eq!(compare(&restored, &lost).age, Age::Replacement);
    assert_eq!(compare(&lost, &restored), Standing { age: Age::Older, is_covered: false });
}

#[test]
fn stored_identities_of_two_lineages_have_no_order_whatever_their_generations() {
    let text = r#"{"uid":"v","claim":"a/b","generation":2,"token":"own","ancestors":[],"state":"Open"}"#;
    let recorded: Identity = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&recorded).unwrap(), text);
    for mark in [r#""Unchecked""#, r#""Newer""#] {
        for generation in 1..=3 {
            let copy = Identity { generation, token: "other".into(), ..recorded.clone() };
            assert_eq!(judge_arrival(serde_json::from_str(mark).unwrap(), &copy, Some(&recorded), None), Verdict::Wait);
        }
    }
}

#[test]
fn an_unfamiliar_disk_is_used_only_if_its_stamp_is_as_late_as_its_known_use() {
    let at = |seconds| Timestamp::from_second(seconds).unwrap();
    let copy = Identity { token: "same".into(), ..Identity::default() };
    for (added, in_use_until, verdict) in [
        (9000, Some(110), Verdict::Use),
        (9000, Some(200), Verdict::Wait),
        (9000, None, Verdict::Wait),
        (110, None, Verdict::Use),
    ] {
        let arrival = Arrival::Unfamiliar { last_use: at(100), added: at(added) };
        assert_eq!(judge_arrival(arrival, &copy, Some(&copy), in_use_until.map(at)), verdict);
    }
}
