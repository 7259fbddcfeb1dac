//! The roles of Kubernetes' own components. Stead runs none of them, but manifests of a second scheduler, a provisioner
//! or a DNS server bind these roles.

use stead_json::{Value, json};

use super::default_roles::{EVENTS, Local, READ, READ_WRITE, account, named, rule, rules, user};

const MANAGER: &str = "system:kube-controller-manager";
const SCHEDULER: &str = "system:kube-scheduler";
const COORDINATION: &str = "coordination.k8s.io";

/// What a component with leader election and an authenticated port needs.
const SERVER: &[(&str, &str, &str)] = &[
    EVENTS,
    (COORDINATION, "leases", "create"),
    ("authentication.k8s.io", "tokenreviews", "create"),
    ("authorization.k8s.io", "subjectaccessreviews", "create"),
];

const MANAGING: &[(&str, &str, &str)] = &[
    ("*", "*", "list watch"),
    ("core", "secrets", "create delete get update"),
    ("core", "serviceaccounts", "create get update"),
    ("core", "serviceaccounts/token", "create"),
    ("core", "configmaps namespaces", "get"),
];

const SCHEDULING: &[(&str, &str, &str)] = &[
    (COORDINATION, "leasecandidates", READ_WRITE),
    ("core", "bindings pods/binding", "create"),
    ("core", "namespaces nodes persistentvolumeclaims persistentvolumes replicationcontrollers services", READ),
    ("core", "pods", "delete get list watch"),
    ("core", "pods/status", "patch update"),
    ("core", "pods/finalizers", "update"),
    ("apps extensions", "replicasets", READ),
    ("apps", "statefulsets", READ),
    ("policy", "poddisruptionbudgets", READ),
    ("storage.k8s.io", "csidrivers csinodes csistoragecapacities volumeattachments", READ),
    ("resource.k8s.io", "deviceclasses resourceslices", READ),
    ("resource.k8s.io", "resourceclaims", "create delete get list patch update watch"),
    ("resource.k8s.io", "resourceclaims/binding", "patch update"),
    ("resource.k8s.io", "resourceclaims/status", "get list patch update watch"),
];

/// Name and rules of ClusterRoles.
pub(super) fn cluster_roles() -> Vec<(&'static str, Value)> {
    let server = |own: &[(&str, &str, &str)], lease: &str, verbs: &str| -> Value {
        SERVER.iter().chain(own).copied().map(rule).chain([named(lease, (COORDINATION, "leases", verbs))]).collect()
    };
    let (classes, services) =
        (("storage.k8s.io", "storageclasses", READ), ("core", "endpoints services", "list watch"));
    vec![
        (MANAGER, server(MANAGING, "kube-controller-manager", "get update")),
        (SCHEDULER, server(SCHEDULING, "kube-scheduler", "get list update watch")),
        (
            "system:volume-scheduler",
            rules([("core", "persistentvolumeclaims persistentvolumes", "get list patch update watch"), classes]),
        ),
        (
            "system:heapster",
            rules([("core", "events namespaces nodes pods", READ), ("extensions", "deployments", READ)]),
        ),
        ("system:kube-aggregator", rules([("core", "endpoints services", READ)])),
        ("system:kube-dns", rules([services])),
        ("system:node-problem-detector", rules([("core", "nodes", "get"), ("core", "nodes/status", "patch"), EVENTS])),
        (
            "system:node-proxier",
            rules([
                services,
                ("core", "nodes", READ),
                ("networking.k8s.io", "servicecidrs", "list watch"),
                ("discovery.k8s.io", "endpointslices", "list watch"),
                EVENTS,
            ]),
        ),
        (
            "system:persistent-volume-provisioner",
            rules([
                ("core", "persistentvolumes", "create delete get list watch"),
                ("core", "persistentvolumeclaims", "get list update watch"),
                ("core", "events", "watch"),
                classes,
                EVENTS,
            ]),
        ),
    ]
}

/// ClusterRoles and their subjects. The binding has the name of the role.
pub(super) fn cluster_bindings() -> [(&'static str, Value); 6] {
    [
        (MANAGER, user(MANAGER)),
        (SCHEDULER, user(SCHEDULER)),
        ("system:volume-scheduler", user(SCHEDULER)),
        ("system:node-proxier", user("system:kube-proxy")),
        ("system:kube-dns", account("kube-dns")),
        ("system:controller:certificate-controller", account("certificate-controller")),
    ]
}

pub(super) fn locals() -> [Local; 3] {
    let local = |name, only, subjects| Local { namespace: "kube-system", name, rules: json!([rule(only)]), subjects };
    let locking = (COORDINATION, "leasecandidates leases", "create get list update watch");
    let managers = vec![user(MANAGER), account("kube-controller-manager"), account("leader-election-controller")];
    [
        local("system::leader-locking-kube-controller-manager", locking, managers),
        local("system::leader-locking-kube-scheduler", locking, vec![user(SCHEDULER), account("kube-scheduler")]),
        local(
            "system:controller:cloud-provider",
            ("core", "configmaps", "create get list watch"),
            vec![account("cloud-provider")],
        ),
    ]
}
