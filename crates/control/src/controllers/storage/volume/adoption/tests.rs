//! The plans for an order with two claims.

use expect_test::expect;
use jiff::Timestamp;

use super::*;
use crate::fixture::{NOW, World, show};

const CLAIMS: [&str; 2] = ["data", "wal"];

fn order(seconds_left: i64) -> Order {
    let change = |claim: &str| Change {
        volume: format!("old-{claim}"),
        earlier_uid: Some("deleted".into()),
        patch: json!({"spec": {"claimRef": {"uid": null}}}),
        occupant: Some(format!("pvc-{claim}")),
    };
    Order { until: Timestamp::from_second(NOW + seconds_left).unwrap(), changes: CLAIMS.map(change).into() }
}

fn plan(order: &Order) -> String {
    let volume = |claim: &str, uid: &str, policy: &str| {
        json!({"metadata": {"annotations": {directory::PROVISIONED_BY: "stead.local/directory"}},
            "spec": {"claimRef": {"namespace": "default", "name": claim, "uid": uid},
                "persistentVolumeReclaimPolicy": policy}})
    };
    let mounts = CLAIMS.map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
    let mut text = format!("sts db\npod db-0 owner=db {}\n", json!({"spec": {"nodeName": "a", "volumes": mounts}}));
    for claim in CLAIMS {
        let mut old = volume(claim, "deleted", "Retain");
        if claim == "data" {
            order.attach(&mut old);
        }
        text += &format!("pv old-{claim} {old}\npv new-{claim} {}\n", volume(claim, &format!("pvc-{claim}"), "Delete"));
        text += &format!("pvc {claim} {}\n", json!({"spec": {"volumeName": format!("new-{claim}")}}));
    }
    let world = World::of(&text);
    show(&world, &reconcile(&world.view(), &Key::new(VOLUME, "", "old-data")))
}

#[test]
fn one_plan_changes_all_claims_of_a_pod_and_keeps_their_volumes() {
    expect![[r#"
        update PersistentVolume old-data {"spec":{"claimRef":{"uid":null}}}
        update PersistentVolume old-wal {"spec":{"claimRef":{"uid":null}}}
        update PersistentVolume new-data {"metadata":{"annotations":{"stead.local/data-start":"1970-01-01T00:00:00Z"}},"spec":{"persistentVolumeReclaimPolicy":"Retain"}}
        update PersistentVolume new-wal {"metadata":{"annotations":{"stead.local/data-start":"1970-01-01T00:00:00Z"}},"spec":{"persistentVolumeReclaimPolicy":"Retain"}}
        delete persistentvolumeclaims/default/data
        delete persistentvolumeclaims/default/wal
        delete pods/default/db-0
        wake in 0 s
    "#]]
    .assert_eq(&plan(&order(60)));
}

#[test]
fn an_order_that_is_old_or_names_other_objects_changes_nothing() {
    let dropped = expect![[r#"
        update PersistentVolume old-data {"metadata":{"annotations":{"stead.local/adoption-order":null}}}
    "#]];
    dropped.assert_eq(&plan(&order(0)));
    let flaws: [fn(&mut Change); 4] = [
        |change| change.occupant = Some("earlier".into()),
        |change| change.occupant = None,
        |change| change.earlier_uid = None,
        |change| change.volume = "gone".into(),
    ];
    for spoil in flaws {
        let mut order = order(60);
        spoil(&mut order.changes[1]);
        dropped.assert_eq(&plan(&order));
    }
}
