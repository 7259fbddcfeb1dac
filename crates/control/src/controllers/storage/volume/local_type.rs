//! Gives provisioned volumes the type `local` where Velero is installed, because it skips those of type `hostPath`.
//!
//! Nodes mount both alike. Elsewhere the type stays, since scripts find the directory in `spec.hostPath.path`.

use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::defaulting::put;
use stead_store::Event;

use super::directory::is_directory;
use crate::facts::names::{CUSTOM_RESOURCE, STORAGE_CLASS, VOLUME};
use crate::plan::group::Group;
use crate::plan::{Controller, Plan, Settles, View, Watch};

/// The definition of Velero's file backups.
const VELERO: &str = "podvolumebackups.velero.io";
/// With the value `true` on a StorageClass, for other backup tools.
const LOCAL_VOLUMES: &str = "stead.local/local-volumes";

pub const CONTROLLER: Controller = Controller {
    name: "volume-type-controller",
    settles: Settles::Never,
    watches: &[Watch { kind: VOLUME, keys: if_due }],
    group_watches: &[Watch { kind: CUSTOM_RESOURCE, keys: if_asking }, Watch { kind: STORAGE_CLASS, keys: if_asking }],
    reconcile,
};

fn asks(object: &Object) -> bool {
    &*object.key.name == VELERO || object.meta.annotation(LOCAL_VOLUMES) == Some("true")
}

fn if_asking(_: &View, event: &Event) -> Vec<Group> {
    Vec::from_iter(asks(&event.object).then_some(Group::All(VOLUME)))
}

fn if_due(view: &View, event: &Event) -> Vec<Key> {
    Vec::from_iter(is_due(view, &event.object).then(|| event.key().clone()))
}

fn is_due(view: &View, volume: &Object) -> bool {
    let typed = volume.view::<k8s_openapi::api::core::v1::PersistentVolume>();
    let class = stead_kinds::persistentvolume::class_name(&typed);
    is_directory(volume)
        && typed.spec.as_ref().is_some_and(|spec| spec.host_path.is_some() && spec.node_affinity.is_some())
        && view.get(CUSTOM_RESOURCE, "", VELERO).or(view.get(STORAGE_CLASS, "", class)).is_some_and(|one| asks(one))
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    if let Some(volume) = view.at(key).filter(|volume| is_due(view, volume)) {
        let mut value = volume.value();
        value["spec"]["local"] = json!({"path": value["spec"]["hostPath"]["path"]});
        put(&mut value["spec"], "hostPath", None);
        plan.update(VOLUME, value);
    }
    plan
}
