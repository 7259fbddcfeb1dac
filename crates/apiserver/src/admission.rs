//! Admission: sets defaults that depend on the cluster, and rejects requests.
//!
//! There are three ordered lists: rules that run before validation, rules that check a valid object, and rules for
//! subresources. Rows ID-01, ID-04, F-02, V-03, V-13, V-16, N-04, N-05, ID-06.

pub(crate) mod attributes;
mod dependencies;
pub(crate) mod hooks;
pub(crate) mod policy;
pub(crate) mod unstored;
pub(crate) mod webhook;

pub(crate) mod backup;
mod certificates;
mod copies;
mod ingress;
mod joined_node;
mod limits;
pub(crate) mod node;
mod owners;
pub(crate) mod placed_pod;
mod pod;
pub(crate) mod podsecurity;
pub mod quota;
mod rbac;
pub(crate) mod sandbox;
mod service;
pub(crate) mod volume;

use stead_api::{AdmissionOutput, Request, Status};

use crate::Context;
use crate::custom::{self, definition};
use crate::write::pending_write::{Part, PendingWrite};

pub use backup::{DRILL_OF, DRILL_REQUEST, HOOKS_ONLY, MAY_COPY, RETAINED_ID};
pub use podsecurity::existing_pods::ExistingPods;
pub use volume::default_storage_class;

type Rule = fn(&mut Context, &Request, &mut PendingWrite) -> Result<(), Status>;
/// A rule that checks a valid object. It can add warnings and audit annotations to the last argument.
type Check = fn(&mut Context, &Request, &mut PendingWrite, &mut AdmissionOutput) -> Result<(), Status>;

/// The rules that run before validation, by kind and in this order.
const RULES: &[(&str, &[Rule])] = &[
    (
        "pods",
        &[
            limits::defaults,
            pod::service_account,
            pod::priority,
            pod::tolerations,
            pod::runtime_class,
            placed_pod::topology_labels,
            volume::fence,
            volume::complete_claims,
            hooks::requested_by_controller,
        ],
    ),
    ("persistentvolumeclaims", &[volume::default_class, volume::resize, volume::follow_pod, volume::may_start_empty]),
    ("persistentvolumes", &[volume::moved_by_controller]),
    ("setbackups.stead.local", &[backup::rights_to_copy, backup::forget_drill_request]),
    ("setrestores.stead.local", &[backup::rights_to_copy]),
    ("services", &[service::allocate]),
    ("ingresses.networking.k8s.io", &[ingress::default_class]),
    ("priorityclasses.scheduling.k8s.io", &[pod::one_default_priority]),
    (certificates::REQUESTS, &[certificates::requester, certificates::restrict_subject]),
    (custom::DEFINITIONS, &[definition::establish]),
    ("roles.rbac.authorization.k8s.io", &[rbac::no_escalation]),
    ("clusterroles.rbac.authorization.k8s.io", &[rbac::no_escalation]),
    ("rolebindings.rbac.authorization.k8s.io", &[rbac::no_borrowed_rights]),
    ("clusterrolebindings.rbac.authorization.k8s.io", &[rbac::no_borrowed_rights]),
];

/// The rules that run after validation, by kind and in this order. Quotas come last, when the object is stored.
const CHECKS: &[(&str, &[Check])] = &[
    ("pods", &[limits::pod, podsecurity::pod, copies::closed_pod]),
    ("persistentvolumeclaims", &[limits::claim]),
    ("setbackups.stead.local", &[backup::schedules, backup::series]),
    ("backuprepositories.stead.local", &[backup::schedules]),
    ("setrestores.stead.local", &[backup::source_namespace, copies::warn]),
    ("networkpolicies.networking.k8s.io", &[copies::rights_to_separate]),
    ("nodes", &[volume::cordon]),
    ("namespaces", &[podsecurity::namespace]),
    ("deployments.apps", &[podsecurity::template, dependencies::check]),
    ("replicasets.apps", &[podsecurity::template]),
    ("statefulsets.apps", &[podsecurity::template, dependencies::check]),
    ("daemonsets.apps", &[podsecurity::template, dependencies::check]),
    ("replicationcontrollers", &[podsecurity::template]),
    ("podtemplates", &[podsecurity::template]),
    ("jobs.batch", &[podsecurity::template, dependencies::check]),
    ("cronjobs.batch", &[podsecurity::template]),
    ("ingresses.networking.k8s.io", &[ingress::warn]),
];

/// The rules for subresources.
const PART_RULES: &[(&str, Part, Rule)] = &[
    ("pods", Part::Status, hooks::requested_by_controller),
    ("statefulsets.apps", Part::Status, hooks::options_of_set),
    ("setbackups.stead.local", Part::Status, hooks::saved_set),
    ("setbackups.stead.local", Part::Status, backup::stored_status),
    ("setrestores.stead.local", Part::Status, backup::stored_status),
    ("setbackups.stead.local", Part::Status, backup::rights_to_copy),
    ("setrestores.stead.local", Part::Status, backup::rights_to_copy),
    (certificates::REQUESTS, Part::Approval, certificates::approve),
    (certificates::REQUESTS, Part::Status, certificates::sign),
    (custom::DEFINITIONS, Part::Status, definition::accept_names),
];

pub(crate) fn admit(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    node::restrict(ctx, request, pending)?;
    owners::permitted(ctx, request, pending)?;
    backup::guard(ctx, request, pending)?;
    sandbox::adapt(ctx, pending)?;
    let rules = RULES.iter().find(|(storage, _)| *storage == pending.kind.storage).map(|(_, rules)| *rules);
    rules.unwrap_or_default().iter().try_for_each(|rule| rule(ctx, request, pending))
}

/// Runs the rules for a valid object.
pub(crate) fn check(
    ctx: &mut Context,
    request: &Request,
    pending: &mut PendingWrite,
    admission_output: &mut AdmissionOutput,
) -> Result<(), Status> {
    sandbox::check(ctx, pending)?;
    let checks = match pending.part {
        Part::Whole => CHECKS.iter().find(|(storage, _)| *storage == pending.kind.storage).map(|(_, checks)| *checks),
        Part::EphemeralContainers => Some(&[podsecurity::pod as Check][..]),
        Part::Resize => Some(&[limits::pod as Check, placed_pod::resize_fits][..]),
        _ => None,
    };
    checks.unwrap_or_default().iter().try_for_each(|check| check(ctx, request, pending, admission_output))
}

/// Rules of status and other subresources.
pub(crate) fn admit_part(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    node::restrict(ctx, request, pending)?;
    backup::guard(ctx, request, pending)?;
    let written = (pending.kind.storage, pending.part);
    PART_RULES
        .iter()
        .filter(|(storage, part, _)| (*storage, *part) == written)
        .try_for_each(|(_, _, rule)| rule(ctx, request, pending))
}

/// Whether users have added to admission.
pub fn has_webhooks_or_policies(snapshot: &stead_store::Snapshot) -> bool {
    has_policies(snapshot) || webhook::are_used(snapshot)
}

fn has_policies(snapshot: &stead_store::Snapshot) -> bool {
    policy::are_used(snapshot) || policy::may_mutate(snapshot)
}
