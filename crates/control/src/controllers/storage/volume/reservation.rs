//! Creates the claim for the [`Reservation`] of an adoption, and gives it its history. Ends the reservation if the
//! claim's predecessor has gone on, or its namespace is deleted.
//!
//! Guarantees: its end leaves the volume retained as before, with its time of release. A `claimRef` that a user has
//! written stays, as in Kubernetes.

use jiff::Timestamp;
use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::reservation::{RESERVATION, Reservation};
use stead_planner::history::{History, RESTORED};

use crate::facts;
use crate::facts::matching::claim_uid;
use crate::facts::names::{CLAIM, NAMESPACE, VOLUME};
use crate::facts::volume::{adopting_claim, volume_name};
use crate::plan::lookup::claim_of_volume;
use crate::plan::{Note, Plan, View};

/// A new claim of that name may get another volume, which does not wake this one.
const POLL_SECONDS: i64 = 10;

/// Returns whether the volume needs nothing else for now.
pub fn keep_or_end(view: &View, volume: &Object, plan: &mut Plan) -> bool {
    if volume.meta.annotation(RESERVATION).is_none() {
        return false;
    }
    let mut value = volume.value();
    let reservation = Reservation::of(&value);
    let noted_at = reservation.as_ref().and_then(|reservation| reservation.noted_at);
    let (Some(reservation), Some(key)) = (reservation, adopting_claim(&value)) else {
        if let Some(claim) = claim_of_volume(view, volume).filter(|_| claim_uid(volume).is_some()) {
            hand_over_note(view, &mut value, noted_at, claim, plan);
        }
        put(&mut value["metadata"]["annotations"], RESERVATION, None);
        plan.update(VOLUME, value);
        return true;
    };
    let has_other_volume = |claim: &Object| volume_name(claim).is_some_and(|name| name != *volume.key.name);
    let occupant = view.at(&key).filter(|claim| has_other_volume(claim));
    if view.get(NAMESPACE, "", &key.namespace).is_none_or(|namespace| namespace.meta.is_deleting()) {
        plan.update(VOLUME, ended(value, reservation));
        return true;
    }
    if view.now >= reservation.until && occupant.is_some_and(|claim| !claim.meta.is_deleting()) {
        plan.update(VOLUME, ended(value, reservation));
        let name = &volume.key.name;
        let text = format!("The adoption of volume {name} has not succeeded, and this claim keeps its own volume");
        plan.note(Note::warning(&key, "AdoptionGivenUp", text));
        return true;
    }
    plan.wake(reservation.until.max(facts::after(view.now, POLL_SECONDS)));
    if view.at(&key).is_none() {
        plan.create(CLAIM, reservation.successor);
        return true;
    }
    // Another phase would overwrite the time of its release, which tells how old its data is.
    occupant.is_some() && value["status"]["phase"] == "Released"
}

/// The predecessor's pods ran until now, and each backup of that time has the data that the claim has left.
fn hand_over_note(view: &View, volume: &mut Value, noted_at: Option<Timestamp>, claim: &Object, plan: &mut Plan) {
    let mut note = History::of(volume);
    put(&mut volume["metadata"]["annotations"], RESTORED, None);
    let mut value = claim.value();
    let known = History::of(&value);
    if let Some(planned) = noted_at {
        // A webhook can cut the plan after the claim has got the note.
        if known.has_since(planned) {
            return;
        }
        note = note.postponed(planned, view.now);
    }
    if !note.is_empty() {
        value["metadata"]["annotations"][RESTORED] = json!(known.with_all(note).to_string());
        plan.update(CLAIM, value);
    }
}

fn ended(mut volume: Value, reservation: Reservation) -> Value {
    // No claim has the volume's own uid. See `retained_since`.
    let uid = reservation.earlier_uid.map_or_else(|| volume["metadata"]["uid"].clone(), |uid| json!(uid));
    volume["spec"]["claimRef"]["uid"] = uid;
    for name in [RESERVATION, RESTORED] {
        put(&mut volume["metadata"]["annotations"], name, None);
    }
    volume
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use stead_api::Key;

    use super::super::CONTROLLER;
    use super::*;
    use crate::fixture::{NOW, World, show};

    const OCCUPANT: &str = r#"{"spec":{"volumeName":"present"}}"#;

    fn plan(claim: &str, reserved_ago: i64, uid: Value) -> String {
        let at = |seconds| Timestamp::from_second(NOW + seconds).unwrap();
        let note = format!("{} at {}", at(-900), at(-reserved_ago));
        let mut volume = json!({
            "metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": "stead.local/directory", RESTORED: note}},
            "spec": {"claimRef": {"namespace": "default", "name": "data", "uid": "deleted"},
                "persistentVolumeReclaimPolicy": "Retain"},
            "status": {"phase": "Released"}});
        let successor = json!({"kind": "PersistentVolumeClaim", "metadata": {"namespace": "default", "name": "data"}});
        Reservation::new(&volume, successor, at(60 - reserved_ago), Some(at(-reserved_ago))).attach(&mut volume);
        volume["spec"]["claimRef"]["uid"] = uid;
        let world = World::of(&format!("pv old finalizer=kubernetes.io/pv-protection {volume}\n{claim}"));
        show(&world, &(CONTROLLER.reconcile)(&world.view(), &Key::new(VOLUME, "", "old")))
    }

    #[test]
    fn a_reservation_ends_if_its_claim_goes_on() {
        let claim = format!("ns default\npvc data {OCCUPANT}");
        expect![[r#"
            wake in 55 s
        "#]]
        .assert_eq(&plan(&claim, 5, Value::Null));
        expect![[r#"
            update PersistentVolume old {"metadata":{"annotations":{"stead.local/restored-data":null,"stead.local/reservation":null}},"spec":{"claimRef":{"uid":"deleted"}}}
            event persistentvolumeclaims/default/data Warning AdoptionGivenUp: The adoption of volume old has not succeeded, and this claim keeps its own volume
        "#]].assert_eq(&plan(&claim, 60, Value::Null));
    }

    #[test]
    fn a_reservation_does_not_wait_for_the_next_namespace_of_that_name() {
        expect![[r#"
            update PersistentVolume old {"metadata":{"annotations":{"stead.local/restored-data":null,"stead.local/reservation":null}},"spec":{"claimRef":{"uid":"deleted"}}}
        "#]].assert_eq(&plan("ns default deleting", 5, Value::Null));
    }

    #[test]
    fn a_reservation_lasts_from_the_deletion_of_its_claim_until_the_next_has_the_volume() {
        expect![[r#"
            wake in 10 s
        "#]]
        .assert_eq(&plan(&format!("ns default\npvc data deleting {OCCUPANT}"), 600, Value::Null));
        expect![[r#"
            create PersistentVolumeClaim data
            wake in 10 s
        "#]]
        .assert_eq(&plan("ns default", 600, Value::Null));
        expect![[r#"
            update PersistentVolumeClaim data {"metadata":{"annotations":{"stead.local/restored-data":"1970-01-12T13:31:40Z at 1970-01-12T13:46:40Z"}}}
            update PersistentVolume old {"metadata":{"annotations":{"stead.local/restored-data":null,"stead.local/reservation":null}}}
        "#]]
        .assert_eq(&plan("pvc data", 600, json!("pvc-data")));
    }
}
