//! Records until when a volume on a named disk was in use, once its machine or its disk is gone.
//!
//! A reinstalled machine has lost the stamp by which it tells its disk from an old image. It compares the disk's stamp
//! with this time instead. The node removes the time when it has the volume again.

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::persistentvolume::disks::{Share, disk_of};
use stead_kinds::persistentvolume::identity::{RECORD, Record, State};
use stead_store::Event;

use crate::facts::names::{LEASE, NODE, NODE_LEASES, VOLUME};
use crate::plan::group::Group;
use crate::plan::{Controller, Plan, Settles, View, Watch};

pub const CONTROLLER: Controller = Controller {
    name: "volume-last-use-controller",
    settles: Settles::Never,
    watches: &[Watch { kind: VOLUME, keys: if_on_disk }],
    group_watches: &[Watch { kind: NODE, keys: if_lost }],
    reconcile,
};

fn if_on_disk(_: &View, event: &Event) -> Vec<Key> {
    Vec::from_iter(disk_of(&event.key().name).map(|_| event.key().clone()))
}

fn if_lost(view: &View, event: &Event) -> Vec<Group> {
    let is_lost = event.deleted || is_silent(&event.object) && !event.old.as_deref().is_some_and(is_silent);
    Vec::from_iter((is_lost && view.index.scheduling.storage.has_named_disks()).then_some(Group::All(VOLUME)))
}

fn is_silent(node: &Object) -> bool {
    let node = node.view::<Node>();
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|one| one.type_ == "Ready" && one.status == "Unknown")
}

/// It is by the same clock as the stamps.
fn last_renewal(lease: &Object) -> Option<Timestamp> {
    Some(lease.view::<Lease>().spec.as_ref()?.renew_time.as_ref()?.0)
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(volume) = view.at(key) else { return plan };
    let Some(Share { node, .. }) = Share::of(volume) else { return plan };
    let Some(mut record) = Record::of(volume).filter(|record| record.in_use_until.is_none()) else { return plan };
    if record.identity.state == State::Gone || view.get(NODE, "", &node).is_none_or(|node| is_silent(node)) {
        let heard = view.get(LEASE, NODE_LEASES, &node).and_then(|lease| last_renewal(lease));
        // The machine may have run on while no server was there to hear it.
        record.in_use_until = Some(heard.map_or(view.now, |heard| heard.max(view.started)));
        let mut value = volume.value();
        value["metadata"]["annotations"][RECORD] = json!(record.text());
        plan.update(VOLUME, value);
    }
    plan
}

#[cfg(test)]
mod tests {
    use stead_kinds::persistentvolume::directory::volume_of_existing;
    use stead_kinds::persistentvolume::identity::Identity;

    use super::*;
    use crate::fixture::World;
    use crate::plan::Action;

    const NAME: &str = "pvc-0a1b2c3d-0000-4000-8000-0123456789ab-on-fast";
    const RENEWAL: &str = "2020-01-01T00:00:00Z";

    #[test]
    fn the_latest_possible_use_is_recorded_once() {
        let [before, renewal, after] =
            ["2019-01-01T00:00:00Z", RENEWAL, "2021-01-01T00:00:00Z"].map(|time| time.parse().unwrap());
        for (state, ready, started, expected) in [
            (State::Open, Some("True"), before, None),
            (State::Open, Some("False"), before, None),
            (State::Open, Some("Unknown"), before, Some(renewal)),
            (State::Open, Some("Unknown"), after, Some(after)),
            (State::Open, None, before, Some(renewal)),
            (State::Gone, Some("True"), before, Some(renewal)),
        ] {
            let mut world = World::of(&format!("ns {NODE_LEASES}"));
            if let Some(ready) = ready {
                let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
                world.put(NODE, json!({"metadata": {"name": "a"}, "status": status}));
            }
            let meta = json!({"name": "a", "namespace": NODE_LEASES});
            world.put(LEASE, json!({"metadata": meta, "spec": {"renewTime": RENEWAL}}));
            let mut volume =
                volume_of_existing(format!("/{NAME}").as_ref(), "a", json!({"capacity": {"storage": "1Gi"}}));
            volume["metadata"]["uid"] = json!("v");
            let record = Record::new("a", Identity { uid: "v".into(), ..Identity::unknown(state) });
            volume["metadata"]["annotations"][RECORD] = json!(record.text());
            world.put(VOLUME, volume);
            let key = Key::new(VOLUME, "", NAME);
            for action in reconcile(&View { started, ..world.view() }, &key).actions {
                let Action::Update { value, .. } = action else { panic!("{action:?}") };
                world.put(VOLUME, value);
            }
            let found = Record::of(world.view().at(&key).unwrap()).unwrap().in_use_until;
            assert_eq!(found, expected, "{ready:?}");
            assert!(reconcile(&world.view(), &key).is_empty());
        }
    }
}
