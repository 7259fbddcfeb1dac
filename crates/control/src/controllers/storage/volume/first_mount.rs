//! Asks whether the volume that a claim has taken over has files, and records an empty one as the claim's start.

use jiff::Timestamp;
use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::directory::RESTORED_FOR;
use stead_kinds::persistentvolumeclaim::MAY_START_EMPTY;
use stead_kinds::persistentvolumeclaim::first_mount::{AWAITED, FIRST_MOUNT};
use stead_kinds::statefulset::EMPTIED;
use stead_planner::claims::Claim;
use stead_planner::history::{RESTORED, Restore};
use stead_planner::replacements::outdated_answer;
use stead_planner::start::{DATA_START, Start};

/// For a claim that is being bound: asks if it is credited with data that only the record of its volume vouches for.
///
/// The command that creates an heir asks itself, because only that knows whether it has just written the files.
pub fn ask(claim: &mut Value, volume: &Object) {
    let own = Claim::alone(claim);
    let is_made_for_claim = claim["metadata"]["uid"].as_str().is_some_and(|uid| volume.key.name.contains(uid));
    let is_new = is_made_for_claim || volume.meta.label(RESTORED_FOR).is_some();
    let counts_on_data = own.created.is_some_and(|created| own.start().may_precede(created))
        && claim["metadata"]["annotations"][MAY_START_EMPTY] != "true";
    if counts_on_data && !is_new && !own.is_heir() {
        claim["metadata"]["annotations"][FIRST_MOUNT] = json!(AWAITED);
    }
}

/// The claim whose volume had no files, as one that has started empty.
pub fn started_empty(mut claim: Value, now: Timestamp) -> Value {
    let own = Claim::alone(&claim);
    let is_emptied = own.is_emptied() || !own.is_heir() && claim["metadata"]["annotations"][EMPTIED].is_string();
    let start = if is_emptied { Start::Emptied } else { Start::EmptyAt(own.created.unwrap_or(now)) };
    let outdated = outdated_answer(&claim, start);
    let annotations = &mut claim["metadata"]["annotations"];
    for name in outdated.iter().chain([&FIRST_MOUNT]) {
        put(annotations, name, None);
    }
    annotations[DATA_START] = start.annotation();
    if let Some(inherited) = own.inheritance() {
        // Objects have whole seconds, and so may this clock. The note has to follow the one that it corrects.
        let just_after = inherited.at.checked_add(jiff::SignedDuration::from_nanos(1));
        let at = now.max(just_after.unwrap_or(inherited.at));
        let correction = Restore { start, ..Restore::new(inherited.to, at) };
        annotations[RESTORED] = json!(own.history.clone().with(correction).to_string());
    }
    claim
}

#[cfg(test)]
mod tests {
    use stead_kinds::persistentvolumeclaim::first_mount::EMPTY;
    use stead_kinds::persistentvolumeclaim::{ACCEPTED_AT, BIND_COMPLETED};
    use stead_planner::claims::SavedClaim;
    use stead_planner::history::History;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn a_tenant_may_date_a_restore_to_the_end_of_time() {
        let history = History::default().with(Restore::new(at(90), Timestamp::MAX)).to_string();
        let annotations = json!({RESTORED: history, FIRST_MOUNT: EMPTY});
        let claim = json!({"metadata": {"creationTimestamp": at(100), "annotations": annotations}});
        assert!(Claim::alone(&claim).is_heir());
        assert!(started_empty(claim, at(100))["metadata"]["annotations"][FIRST_MOUNT].is_null());
    }

    #[test]
    fn a_claim_on_an_empty_volume_lacks_the_data_of_each_earlier_claim() {
        let adopted = |start| History::default().with(Restore { start, ..Restore::new(at(90), at(100)) }).to_string();
        let empty = Start::EmptyAt(at(100));
        for (mut annotations, start) in [
            (json!({}), empty),
            (json!({DATA_START: at(1)}), empty),
            (json!({DATA_START: "settled", EMPTIED: "then"}), Start::Emptied),
            (json!({RESTORED: adopted(Start::EmptyAt(at(1))), EMPTIED: "then"}), empty),
            (json!({RESTORED: adopted(Start::Settled), MAY_START_EMPTY: "true", ACCEPTED_AT: at(2)}), empty),
            (json!({RESTORED: adopted(Start::Emptied)}), Start::Emptied),
        ] {
            annotations[BIND_COMPLETED] = json!("yes");
            annotations[FIRST_MOUNT] = json!(EMPTY);
            let claim = json!({"metadata": {"creationTimestamp": at(100), "annotations": annotations}, "spec": {}});
            let claim = started_empty(claim, at(100));
            assert_eq!(Claim::alone(&claim).start(), start, "{claim}");
            assert!(claim["metadata"]["annotations"][FIRST_MOUNT].is_null());
            let lacks =
                |created, time| Claim::alone(&claim).lacks(SavedClaim { created: Some(at(created)), time: at(time) });
            assert!(lacks(1, 50) && !lacks(100, 101), "{claim}");
        }
    }
}
