//! Creates the claim for the [`Reservation`] of an adoption, or ends that if the claim's predecessor has gone on.
//!
//! Guarantees: its end leaves the volume retained as before, with its time of release. A `claimRef` that a user has
//! written stays, as in Kubernetes.

use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::reservation::{RESERVATION, Reservation};
use stead_planner::history::RESTORED;

use crate::facts;
use crate::facts::names::{CLAIM, VOLUME};
use crate::facts::volume::{adopting_claim, volume_name};
use crate::plan::{Note, Plan, View};

/// A new claim of that name may get another volume, which does not wake this one.
const POLL_SECONDS: i64 = 10;

/// Returns whether the volume needs nothing else for now.
pub fn keep_or_end(view: &View, volume: &Object, plan: &mut Plan) -> bool {
    if volume.meta.annotation(RESERVATION).is_none() {
        return false;
    }
    let mut value = volume.value();
    let (Some(reservation), Some(key)) = (Reservation::of(&value), adopting_claim(&value)) else {
        put(&mut value["metadata"]["annotations"], RESERVATION, None);
        plan.update(VOLUME, value);
        return true;
    };
    let has_other_volume = |claim: &Object| volume_name(claim).is_some_and(|name| name != *volume.key.name);
    let occupant = view.at(&key).filter(|claim| has_other_volume(claim));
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
    use jiff::Timestamp;
    use stead_api::Key;

    use super::super::CONTROLLER;
    use super::*;
    use crate::fixture::{NOW, World, show};

    const OCCUPANT: &str = r#"{"spec":{"volumeName":"present"}}"#;

    fn plan(claim: &str, reserved_ago: i64, uid: Value) -> String {
        let mut volume = json!({
            "metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": "stead.local/directory", RESTORED: "note"}},
            "spec": {"claimRef": {"namespace": "default", "name": "data", "uid": "deleted"},
                "persistentVolumeReclaimPolicy": "Retain"},
            "status": {"phase": "Released"}});
        let successor = json!({"kind": "PersistentVolumeClaim", "metadata": {"namespace": "default", "name": "data"}});
        Reservation::new(&volume, successor, Timestamp::from_second(NOW + 60 - reserved_ago).unwrap())
            .attach(&mut volume);
        volume["spec"]["claimRef"]["uid"] = uid;
        let world = World::of(&format!("pv old finalizer=kubernetes.io/pv-protection {volume}\n{claim}"));
        show(&world, &(CONTROLLER.reconcile)(&world.view(), &Key::new(VOLUME, "", "old")))
    }

    #[test]
    fn a_reservation_ends_if_its_claim_goes_on() {
        let claim = format!("pvc data {OCCUPANT}");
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
    fn a_reservation_lasts_from_the_deletion_of_its_claim_until_the_next_has_the_volume() {
        expect![[r#"
            wake in 10 s
        "#]]
        .assert_eq(&plan(&format!("pvc data deleting {OCCUPANT}"), 600, Value::Null));
        expect![[r#"
            create PersistentVolumeClaim data
            wake in 10 s
        "#]]
        .assert_eq(&plan("", 600, Value::Null));
        expect![[r#"
            update PersistentVolume old {"metadata":{"annotations":{"stead.local/reservation":null}}}
        "#]]
        .assert_eq(&plan("pvc data", 600, json!("pvc-data")));
    }
}
