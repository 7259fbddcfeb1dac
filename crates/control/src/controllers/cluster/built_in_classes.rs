//! Creates the built-in classes again when the removal of a chart has taken them along. A class that no chart had
//! adopted stays deleted. The controller of Gateways restores its own.

use stead_api::Key;
use stead_apiserver::bootstrap::{ingress_class, snapshot_class};
use stead_apiserver::built_in::{APPLICATION, BUILT_IN};
use stead_store::Event;

use crate::facts::names::{CUSTOM_RESOURCE, INGRESS_CLASS, SNAPSHOT_CLASS};
use crate::plan::{Controller, Plan, Settles, View, Watch};

pub const CONTROLLER: Controller = Controller {
    name: "built-in-class-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: INGRESS_CLASS, keys: if_uninstalled },
        Watch { kind: CUSTOM_RESOURCE, keys: if_uninstalled },
    ],
    group_watches: &[],
    reconcile,
};

fn if_uninstalled(_: &View, event: &Event) -> Vec<Key> {
    let key = event.key();
    let is_adopted = &*key.name == "nginx" && event.object.meta.label(APPLICATION) == Some("ingress-nginx");
    let takes_class = if key.kind == INGRESS_CLASS { is_adopted } else { &*key.name == SNAPSHOT_CLASS };
    Vec::from_iter((event.deleted && takes_class).then(|| key.clone()))
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    if view.at(key).is_some() {
        return plan;
    }
    if key.kind == INGRESS_CLASS {
        let mut class = ingress_class(view.snapshot);
        class["metadata"]["labels"][BUILT_IN] = "true".into();
        plan.create(INGRESS_CLASS, class);
    } else if view.snapshot.count(SNAPSHOT_CLASS) == 0 {
        plan.create(SNAPSHOT_CLASS, snapshot_class());
    }
    plan
}
