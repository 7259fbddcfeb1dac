//! All controllers, and the recipe for a new one.
//!
//! 1. Write a file in the folder of its subject, with a constant like the one below. Add that to [`ALL`].
//! 2. Watch every kind that the plan reads. The simulator reports a plan that nothing has woken.
//! 3. Plan from the state that you find, and write nothing if it is right. A [`Plan`](crate::Plan) is one unit and is
//!    never cut.
//! 4. Hand work of any size to `add_for_each`. If finding that work takes a pass over many objects, keep it in
//!    [`index`](crate::index).
//! 5. Test with `fixture::World`, which makes a cluster from a few lines of text.
//!
//! This controller deletes the ConfigMaps with the label `scratch` in namespaces that ask for it, and records each
//! deletion:
//!
//! ```
//! use stead_api::Key;
//! use stead_control::names::{CONFIG_MAP, NAMESPACE};
//! use stead_control::{Controller, Note, Plan, Settles, View, Watch};
//!
//! const CONTROLLER: Controller = Controller {
//!     name: "scratch-cleaner",
//!     // Its own deletions wake it again.
//!     settles: Settles::Never,
//!     watches: &[
//!         Watch { kind: NAMESPACE, keys: |_, event| vec![event.key().clone()] },
//!         Watch { kind: CONFIG_MAP, keys: |_, event| vec![Key::new(NAMESPACE, "", &event.key().namespace)] },
//!     ],
//!     group_watches: &[],
//!     reconcile,
//! };
//!
//! fn reconcile(view: &View, key: &Key) -> Plan {
//!     let mut plan = Plan::none();
//!     if view.at(key).is_some_and(|namespace| namespace.meta.label("clean").is_some()) {
//!         let all = view.list(CONFIG_MAP, &key.name);
//!         let scratch = all.filter(|map| map.meta.label("scratch").is_some() && !map.meta.is_deleting());
//!         plan.add_for_each(view, scratch, |plan, map| {
//!             plan.delete(map);
//!             plan.note(Note::normal(key, "Cleaned", format!("Deleted ConfigMap {}", map.key.name)));
//!         });
//!     }
//!     plan
//! }
//!
//! # #[cfg(feature = "fixture")] {
//! let lines = "ns default label=clean:yes\n cm a label=scratch:yes\n cm b label=scratch:yes\n cm kept";
//! let (world, key) = (stead_control::fixture::World::of(lines), Key::new(NAMESPACE, "", "default"));
//! assert_eq!((CONTROLLER.reconcile)(&world.view(), &key).actions.len(), 2);
//! // In a short slice the second ConfigMap waits for the next plan.
//! let plan = reconcile(&View { writes_max: 1, ..world.view() }, &key);
//! assert_eq!((plan.actions.len(), plan.events.len(), plan.wake_at.is_some()), (1, 1, true));
//! # }
//! ```

pub mod access;
pub mod cluster;
pub mod network;
pub mod scheduler;
pub mod selection;
pub mod storage;
pub mod workloads;

use crate::controllers::access::{
    bootstrap_signer, certificates, clusterrole, flowcontrol, policy_types, quota, token_cleaner, token_secret,
};
use crate::controllers::cluster::{apiservice, definition, garbage, namespace, node};
use crate::controllers::network::{
    endpoints, endpointslice, gateway, ingress, loadbalancer, service_address, service_cidr,
};
use crate::controllers::storage::{backup, volume};
use crate::controllers::workloads::{cronjob, daemonset, deployment, disruption, hpa, job, replicaset, statefulset};
use crate::plan::Controller;

/// Every controller. Their order is the order within a round.
pub static ALL: &[Controller] = &[
    // Comes first, because pods need the ServiceAccount of their namespace.
    namespace::CONTROLLER,
    statefulset::CONTROLLER,
    statefulset::address::CONTROLLER,
    statefulset::lost_volume::CONTROLLER,
    deployment::CONTROLLER,
    replicaset::CONTROLLER,
    replicaset::OF_CONTROLLERS,
    daemonset::CONTROLLER,
    cronjob::CONTROLLER,
    job::CONTROLLER,
    job::ttl::CONTROLLER,
    // Comes before the volume controllers, because it selects the node of waiting claims.
    scheduler::CONTROLLER,
    volume::ephemeral::CONTROLLER,
    volume::CONTROLLER,
    volume::attach::CONTROLLER,
    volume::attributes_class::CONTROLLER,
    volume::local_type::CONTROLLER,
    cluster::built_in_classes::CONTROLLER,
    volume::snapshot::CONTROLLER,
    volume::group_snapshot::CONTROLLER,
    volume::follow::CONTROLLER,
    volume::moves::CONTROLLER,
    volume::identity::CONTROLLER,
    volume::adoption::CONTROLLER,
    volume::last_use::CONTROLLER,
    volume::rebalance::CONTROLLER,
    volume::replicated::CONTROLLER,
    backup::repository::CONTROLLER,
    backup::CONTROLLER,
    backup::restore::CONTROLLER,
    backup::resumption::CONTROLLER,
    backup::drill::CONTROLLER,
    service_address::CONTROLLER,
    service_cidr::CONTROLLER,
    loadbalancer::CONTROLLER,
    endpointslice::CONTROLLER,
    endpoints::CONTROLLER,
    endpointslice::mirror::CONTROLLER,
    node::CONTROLLER,
    node::eviction::CONTROLLER,
    node::fence::CONTROLLER,
    node::roll_call::CONTROLLER,
    disruption::CONTROLLER,
    quota::CONTROLLER,
    hpa::CONTROLLER,
    clusterrole::CONTROLLER,
    definition::CONTROLLER,
    token_secret::CONTROLLER,
    token_cleaner::CONTROLLER,
    bootstrap_signer::CLEANER,
    bootstrap_signer::SIGNER,
    certificates::approver::CONTROLLER,
    certificates::signer::CONTROLLER,
    certificates::cleaner::CONTROLLER,
    apiservice::CONTROLLER,
    policy_types::CONTROLLER,
    ingress::CONTROLLER,
    gateway::CONTROLLER,
    flowcontrol::CONTROLLER,
    garbage::CONTROLLER,
    garbage::pods::CONTROLLER,
    garbage::expiry::CONTROLLER,
];
