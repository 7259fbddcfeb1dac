//! What a volume records of the [`Start`] of its data, for the next claim that gets it.

use stead_json::Value;
use stead_kinds::defaulting::put;
use stead_kinds::statefulset::EMPTIED;
use stead_planner::claims::Claim;
use stead_planner::start::{DATA_START, Start};

use super::volume::made_for_claim_at;

/// Without an annotation, the data has started with the volume if that was made for its claim.
pub fn of(volume: &Value) -> Start {
    if volume["metadata"]["annotations"][EMPTIED].is_string() {
        return Start::Emptied;
    }
    Start::noted_on(volume).or(made_for_claim_at(volume).map(Start::EmptyAt)).unwrap_or_default()
}

/// The volume with the start of the claim that it is bound to. `None` if it has that, as most do without a write.
pub fn with_start_of(mut volume: Value, claim: &Value) -> Option<Value> {
    let own = Claim::alone(claim);
    let is_made_for_claim = made_for_claim_at(&volume).is_some();
    let before = volume["metadata"]["annotations"].clone();
    // A set also marks a claim that then gets an adopted volume, whose data it knows nothing of.
    let marks = if is_made_for_claim { &claim["metadata"]["annotations"] } else { &before };
    let mark = marks.get(EMPTIED).filter(|_| own.is_emptied()).cloned();
    // The volume is younger than its claim, and must not pass for later data than that claim's backups.
    let outlasts_claim = volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain";
    let is_evident = match own.start() {
        Start::Settled => !is_made_for_claim,
        Start::EmptyAt(time) => {
            is_made_for_claim && own.created == Some(time) && !outlasts_claim && !own.was_found_empty
        }
        Start::Emptied => mark.is_some(),
    };
    let annotations = &mut volume["metadata"]["annotations"];
    put(annotations, EMPTIED, mark);
    put(annotations, DATA_START, (!is_evident).then(|| own.start().annotation()));
    (*annotations != before).then_some(volume)
}

/// The retained volume with a start that outlasts its `claimRef`, which a user clears to use it again.
pub fn with_lasting_start(mut volume: Value) -> Option<Value> {
    let start = of(&volume);
    if Start::noted_on(&volume).is_some() || start.empty_at().is_none() {
        return None;
    }
    volume["metadata"]["annotations"][DATA_START] = start.annotation();
    Some(volume)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use stead_json::json;
    use stead_kinds::persistentvolumeclaim::MAY_START_EMPTY;
    use stead_planner::history::{History, RESTORED, Restore};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn volume() -> Value {
        json!({"metadata": {"name": "pvc-first", "creationTimestamp": at(100), "annotations": {"other": "kept"}},
            "spec": {"claimRef": {"uid": "first"}}})
    }

    fn claim(created: i64, annotations: Value) -> Value {
        json!({"metadata": {"creationTimestamp": at(created), "annotations": annotations}})
    }

    fn inherited(to: i64, start: Start) -> String {
        History::default().with(Restore { start, ..Restore::new(at(to), at(300)) }).to_string()
    }

    fn settle(volume: Value, claim: &Value) -> Value {
        let changed = with_start_of(volume.clone(), claim).unwrap_or(volume);
        assert_eq!(with_start_of(changed.clone(), claim), None);
        changed
    }

    #[test]
    fn a_volume_keeps_the_start_of_its_data_through_an_adoption() {
        assert_eq!(with_start_of(volume(), &claim(100, json!({}))), None);
        for (annotations, start) in [
            (json!({}), Start::EmptyAt(at(100))),
            (json!({EMPTIED: "then"}), Start::Emptied),
            (json!({EMPTIED: "then", MAY_START_EMPTY: "true"}), Start::Settled),
            (json!({EMPTIED: "then", RESTORED: inherited(50, Start::EmptyAt(at(1)))}), Start::EmptyAt(at(1))),
            (json!({RESTORED: inherited(50, Start::Emptied)}), Start::Emptied),
        ] {
            let mut volume = settle(volume(), &claim(100, annotations));
            assert_eq!(of(&volume), start);
            volume = with_lasting_start(volume.clone()).unwrap_or(volume);
            volume["spec"]["claimRef"]["uid"] = json!("second");
            assert_eq!(of(&volume), start);
            let heir = claim(200, json!({EMPTIED: "later", RESTORED: inherited(150, start)}));
            assert_eq!(of(&settle(volume, &heir)), start);
        }
    }
}
