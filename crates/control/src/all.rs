//! The list of controllers: one line for each.

use crate::plan::Controller;
use crate::{
    apiservice, bootstrap_signer, certificates, clusterrole, cronjob, daemonset, definition, deployment, disruption,
    endpoints, endpointslice, flowcontrol, garbage, gateway, hpa, ingress, job, loadbalancer, namespace, node,
    policy_types, quota, replicaset, scheduler, service_address, service_cidr, statefulset, token_cleaner,
    token_secret, volume,
};

/// Every controller. Their order is the order within a round.
pub const ALL: &[Controller] = &[
    // Comes first, because pods need the ServiceAccount of their namespace.
    namespace::CONTROLLER,
    statefulset::CONTROLLER,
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
    volume::snapshot::CONTROLLER,
    volume::group_snapshot::CONTROLLER,
    service_address::CONTROLLER,
    service_cidr::CONTROLLER,
    loadbalancer::CONTROLLER,
    endpointslice::CONTROLLER,
    endpoints::CONTROLLER,
    endpointslice::mirror::CONTROLLER,
    node::CONTROLLER,
    node::eviction::CONTROLLER,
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
