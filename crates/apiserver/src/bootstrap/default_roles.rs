//! The default ClusterRoles and their bindings (ID-06, ID-07).
//!
//! A rule is `groups | resources | verbs`, words separated by spaces; `core` is the core group.

use stead_json::{Value, json};

pub(super) const READ: &str = "get list watch";
pub(super) const READ_WRITE: &str = "create delete deletecollection get list patch update watch";
const WRITE: &str = "create delete deletecollection patch update";

pub(super) const EVENTS: (&str, &str, &str) = ("core events.k8s.io", "events", "create patch update");

/// What `view` may read; no secrets, no roles.
const VIEW: &[(&str, &str)] = &[
    (
        "core",
        "configmaps endpoints persistentvolumeclaims persistentvolumeclaims/status pods pods/log pods/status \
         replicationcontrollers replicationcontrollers/scale replicationcontrollers/status serviceaccounts services \
         services/status bindings events limitranges namespaces namespaces/status resourcequotas resourcequotas/status",
    ),
    ("discovery.k8s.io", "endpointslices"),
    ("events.k8s.io", "events"),
    ("stead.local", "setbackups setrestores"),
    (
        "apps",
        "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status replicasets \
         replicasets/scale replicasets/status statefulsets statefulsets/scale statefulsets/status",
    ),
    ("autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status"),
    ("batch", "cronjobs cronjobs/status jobs jobs/status"),
    ("policy", "poddisruptionbudgets poddisruptionbudgets/status"),
    ("networking.k8s.io", "ingresses ingresses/status networkpolicies"),
    (
        "extensions",
        "daemonsets daemonsets/status deployments deployments/scale deployments/status ingresses ingresses/status \
         networkpolicies replicasets replicasets/scale replicasets/status replicationcontrollers/scale",
    ),
    ("resource.k8s.io", "resourceclaims resourceclaims/status resourceclaimtemplates"),
];

/// What `edit` may change besides.
const EDIT: &[(&str, &str, &str)] = &[
    ("core", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy", READ),
    ("core", "serviceaccounts", "impersonate"),
    ("core", "pods pods/attach pods/exec pods/portforward pods/proxy", WRITE),
    ("core", "pods/eviction", "create"),
    (
        "core",
        "configmaps events persistentvolumeclaims replicationcontrollers replicationcontrollers/scale secrets \
         serviceaccounts services services/proxy",
        WRITE,
    ),
    ("core", "serviceaccounts/token", "create"),
    (
        "apps",
        "daemonsets deployments deployments/rollback deployments/scale replicasets replicasets/scale statefulsets \
         statefulsets/scale",
        WRITE,
    ),
    ("autoscaling", "horizontalpodautoscalers", WRITE),
    ("batch", "cronjobs jobs", WRITE),
    ("stead.local", "setbackups setrestores", WRITE),
    ("policy", "poddisruptionbudgets", WRITE),
    ("networking.k8s.io", "ingresses networkpolicies", WRITE),
    ("coordination.k8s.io", "leases", READ_WRITE),
    ("events.k8s.io", "events", WRITE),
    (
        "extensions",
        "daemonsets deployments deployments/rollback deployments/scale ingresses networkpolicies replicasets \
         replicasets/scale replicationcontrollers/scale",
        WRITE,
    ),
    ("resource.k8s.io", "resourceclaims resourceclaimtemplates", WRITE),
];

const ADMIN: &[(&str, &str, &str)] = &[
    ("authorization.k8s.io", "localsubjectaccessreviews", "create"),
    ("rbac.authorization.k8s.io", "rolebindings roles", READ_WRITE),
];

/// The permissions of kubelets that the node authorizer does not restrict further.
const NODE: &[(&str, &str, &str)] = &[
    ("authentication.k8s.io", "tokenreviews", "create"),
    ("authorization.k8s.io", "localsubjectaccessreviews subjectaccessreviews", "create"),
    ("core", "services", READ),
    ("core", "nodes", "create get list watch"),
    ("core", "nodes/status", "patch update"),
    ("core", "nodes", "patch update"),
    EVENTS,
    ("core", "pods", READ),
    ("core", "pods", "create delete"),
    ("core", "pods/status", "patch update"),
    ("core", "pods/eviction", "create"),
    ("core", "configmaps secrets", READ),
    ("core", "persistentvolumeclaims persistentvolumes", "get"),
    ("core", "endpoints", "get"),
    ("certificates.k8s.io", "certificatesigningrequests", "create get list watch"),
    ("coordination.k8s.io", "leases", "create delete get patch update"),
    ("storage.k8s.io", "volumeattachments", "get"),
    ("core", "serviceaccounts/token", "create"),
    ("core", "persistentvolumeclaims/status", "get patch update"),
    ("storage.k8s.io", "csidrivers", READ),
    ("storage.k8s.io", "csinodes", "create delete get patch update"),
    ("node.k8s.io", "runtimeclasses", READ),
    ("resource.k8s.io", "resourceclaims", "get"),
    ("resource.k8s.io", "resourceslices", "deletecollection"),
    ("core", "serviceaccounts", "get"),
];

/// The rules of a node.
pub(crate) fn node_rules() -> Value {
    rules(NODE.iter().copied())
}

const DISCOVERY: &str = "/api /api/* /apis /apis/* /healthz /livez /openapi /openapi/* /readyz /version /version/";
const PUBLIC: &str = "/healthz /livez /readyz /version /version/";
const ISSUER: &str =
    "/.well-known/openid-configuration /.well-known/openid-configuration/ /openid/v1/jwks /openid/v1/jwks/";
const MONITORING: &str = "/flagz /healthz /healthz/* /livez /livez/* /metrics /metrics/slis /readyz /readyz/* /statusz";

fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().map(|word| if word == "core" { "" } else { word }).collect()
}

pub(crate) fn rule((groups, resources, verbs): (&str, &str, &str)) -> Value {
    json!({"apiGroups": words(groups), "resources": words(resources), "verbs": words(verbs)})
}

/// A rule for one object.
pub(super) fn named(name: &str, general: (&str, &str, &str)) -> Value {
    let mut rule = rule(general);
    rule["resourceNames"] = json!([name]);
    rule
}

pub(super) fn user(name: &str) -> Value {
    json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": name})
}

pub(super) fn account(name: &str) -> Value {
    json!({"kind": "ServiceAccount", "name": name, "namespace": "kube-system"})
}

/// A Role and its RoleBinding in one namespace, both of one name.
pub(super) struct Local {
    pub namespace: &'static str,
    pub name: &'static str,
    pub rules: Value,
    pub subjects: Vec<Value>,
}

fn paths(urls: &str) -> Value {
    json!([{"nonResourceURLs": words(urls), "verbs": ["get"]}])
}

pub(crate) fn rules(list: impl IntoIterator<Item = (&'static str, &'static str, &'static str)>) -> Value {
    list.into_iter().map(rule).collect()
}

/// Name and rules of every default ClusterRole.
pub(crate) fn cluster_roles() -> Vec<(&'static str, Value)> {
    let view = || VIEW.iter().map(|(groups, resources)| (*groups, *resources, READ));
    let edit = || EDIT.iter().copied().chain(view());
    let everything = json!([{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]},
        {"nonResourceURLs": ["*"], "verbs": ["*"]}]);
    let own_access = "selfsubjectaccessreviews selfsubjectrulesreviews";
    let delegation = [
        ("authentication.k8s.io", "tokenreviews", "create"),
        ("authorization.k8s.io", "subjectaccessreviews", "create"),
    ];
    vec![
        ("cluster-admin", everything),
        // These roles aggregate others by label. Their initial rules are what the aggregation results in.
        ("admin", rules(edit().chain(ADMIN.iter().copied()))),
        ("edit", rules(edit())),
        ("view", rules(view())),
        ("system:aggregate-to-admin", rules(ADMIN.iter().copied())),
        ("system:aggregate-to-edit", rules(EDIT.iter().copied())),
        ("system:aggregate-to-view", rules(view())),
        ("system:aggregated-metrics-reader", rules([("metrics.k8s.io", "pods nodes", READ)])),
        ("system:discovery", paths(DISCOVERY)),
        ("system:public-info-viewer", paths(PUBLIC)),
        ("system:service-account-issuer-discovery", paths(ISSUER)),
        ("system:monitoring", json!([paths(MONITORING)[0], rule(("core", "nodes/metrics", "get"))])),
        (
            "system:basic-user",
            rules([
                ("authorization.k8s.io", own_access, "create"),
                ("authentication.k8s.io", "selfsubjectreviews", "create"),
            ]),
        ),
        ("system:auth-delegator", rules(delegation)),
        ("system:node", node_rules()),
        (
            "stead:directory-provisioner",
            rules([
                ("core", "persistentvolumeclaims persistentvolumes", "get patch"),
                ("snapshot.storage.k8s.io", "volumesnapshotcontents", "get patch"),
            ]),
        ),
    ]
}

/// Aggregated roles.
pub(crate) const AGGREGATED: &[&str] = &["admin", "edit", "view"];

/// The label that aggregates a role's rules into another role.
pub(crate) fn aggregation_label(role: &str) -> String {
    format!("rbac.authorization.k8s.io/aggregate-to-{role}")
}

/// The role into which this one is aggregated.
pub(crate) fn aggregated_into(role: &str) -> Option<&str> {
    match role {
        "edit" => Some("admin"),
        "view" => Some("edit"),
        "system:aggregated-metrics-reader" => Some("view"),
        role => role.strip_prefix("system:aggregate-to-"),
    }
}

/// Roles and the groups that they are bound to. The binding has the name of the role.
pub(crate) const BINDINGS: &[(&str, &[&str])] = &[
    ("cluster-admin", &["system:masters"]),
    ("system:discovery", &["system:authenticated"]),
    ("system:basic-user", &["system:authenticated"]),
    ("system:public-info-viewer", &["system:authenticated", "system:unauthenticated"]),
    ("system:service-account-issuer-discovery", &["system:serviceaccounts"]),
    ("system:monitoring", &["system:monitoring"]),
    // Bound to nobody, because the node authorizer decides for kubelets.
    ("system:node", &[]),
];
