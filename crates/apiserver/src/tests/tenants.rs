//! What users with `edit`, `view` or rights to a subresource cannot reach through Stead's additions.

use stead_json::{Value, json};

use super::authorization::{become_user, bind, cluster};
use crate::admission::{DRILL_OF, DRILL_REQUEST, HOOKS_ONLY, MAY_COPY};
use crate::fixture::{Server, admin, pod, statefulset};

const PODS: &str = "/api/v1/namespaces/default/pods";
const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
const BACKUPS: &str = "/apis/stead.local/v1/namespaces/default/setbackups";

fn act_as(server: &mut Server, role: &str) {
    bind(server, role, json!({"kind": "User", "name": role}));
    become_user(server, role);
}

fn act_with(server: &mut Server, resources: &[&str]) {
    server.user = admin();
    let role =
        json!({"metadata": {"name": "parts"}, "rules": [{"apiGroups": ["*"], "resources": resources, "verbs": ["*"]}]});
    server.make("/apis/rbac.authorization.k8s.io/v1/clusterroles", role);
    act_as(server, "parts");
}

fn annotated(object: &Value, name: &str) -> Value {
    let mut object = object.clone();
    object["metadata"]["annotations"][name] = json!("id");
    object
}

#[test]
fn no_road_lets_a_user_request_a_hook() {
    let mut server = cluster();
    let hook = "hook.stead.local/x";
    let pod = annotated(&server.make(PODS, pod("a")), hook);
    let is_refused = |server: &mut Server, line: String, body: &Value| {
        let why = server.refused(&line, body.clone());
        assert!(why.ends_with("only the cluster's controllers may set it"), "{line}: {why}");
    };
    act_as(&mut server, "edit");
    is_refused(&mut server, format!("PUT {PODS}/a"), &pod);
    act_with(&mut server, &["pods/status", "pods/binding", "bindings", "pods/resize", "pods/ephemeralcontainers"]);
    is_refused(&mut server, format!("PUT {PODS}/a/status"), &pod);
    let binding = annotated(&json!({"metadata": {"name": "a"}, "target": {"name": "n"}}), hook);
    is_refused(&mut server, format!("POST {PODS}/a/binding"), &binding);
    is_refused(&mut server, "POST /api/v1/namespaces/default/bindings".into(), &binding);
    for part in ["resize", "ephemeralcontainers"] {
        let stored = server.done(&format!("PUT {PODS}/a/{part}"), pod.clone());
        assert!(stored["metadata"]["annotations"][hook].is_null(), "{part}");
    }
}

#[test]
fn the_right_to_a_status_brings_no_command_into_a_set() {
    let mut server = cluster();
    let set = server.make(SETS, statefulset("db"));
    let backup = json!({"apiVersion": "stead.local/v1", "kind": "SetBackup", "metadata": {"name": "b"}, "spec": {"statefulSet": "db"}});
    let mut backup = server.make(BACKUPS, backup);
    act_with(&mut server, &["statefulsets/status", "setbackups/status"]);
    let why = server.refused(&format!("PUT {SETS}/db/status"), annotated(&set, "stead.local/before-snapshot"));
    assert!(why.ends_with("needs the permission to update statefulsets"), "{why}");
    server.done(&format!("PUT {SETS}/db/status"), annotated(&set, "example.com/note"));
    backup["status"]["statefulSet"] = set;
    let why = server.refused(&format!("PUT {BACKUPS}/b/status"), backup);
    assert!(why.ends_with("needs the permission to create statefulsets"), "{why}");
}

#[test]
fn default_roles_grant_what_those_of_kubernetes_do() {
    let mut server = cluster();
    for (role, verb, group, resource, subresource, is_allowed) in [
        ("view", "list", "coordination.k8s.io", "leases", "", false),
        ("view", "get", "", "replicationcontrollers", "status", true),
        ("edit", "list", "coordination.k8s.io", "leases", "", true),
        ("edit", "create", "events.k8s.io", "events", "", true),
        ("edit", "create", "extensions", "ingresses", "", true),
        ("edit", "update", "stead.local", "setbackups", "status", false),
        ("system:monitoring", "get", "", "nodes", "metrics", true),
        ("system:node", "delete", "resource.k8s.io", "resourceslices", "", false),
        ("system:kube-scheduler", "create", "", "pods", "binding", true),
    ] {
        act_as(&mut server, role);
        let wanted = json!({"verb": verb, "group": group, "resource": resource, "subresource": subresource});
        let review = server.make(
            "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
            json!({"spec": {"resourceAttributes": wanted}}),
        );
        assert_eq!(review["status"]["allowed"], is_allowed, "{role}: {wanted}");
    }
}

fn of_stead(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "stead.local/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

#[test]
fn backups_and_restores_copy_only_what_their_author_may() {
    let rights = |object: &Value| object["metadata"]["annotations"][MAY_COPY].clone();
    let mut server = cluster();
    let mut schedule =
        server.make(BACKUPS, of_stead("SetBackup", "a", json!({"statefulSet": "db", "schedule": "@daily"})));
    assert_eq!(rights(&schedule), "configmaps,secrets");
    let binding = json!({"metadata": {"name": "own"}, "subjects": [{"kind": "User", "name": "parts"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"}});
    server.make("/apis/rbac.authorization.k8s.io/v1/namespaces/kube-public/rolebindings", binding);
    act_with(&mut server, &["setbackups", "setbackups/status", "setrestores", "configmaps"]);

    schedule["metadata"]["annotations"] = json!({"note": "x"});
    schedule = server.done(&format!("PUT {BACKUPS}/a"), schedule);
    assert_eq!(rights(&schedule), "configmaps,secrets");
    schedule["spec"]["keep"] = json!(2);
    schedule = server.done(&format!("PUT {BACKUPS}/a"), schedule);
    assert_eq!(rights(&schedule), "configmaps");
    for part in ["", "/status"] {
        schedule["metadata"]["annotations"][MAY_COPY] = json!("configmaps,secrets");
        schedule = server.done(&format!("PUT {BACKUPS}/a{part}"), schedule);
        assert_eq!(rights(&schedule), "configmaps");
    }
    for (from, to, expected) in [
        ("kube-public", "kube-public", "configmaps,secrets"),
        ("default", "kube-public", "configmaps"),
        ("kube-public", "default", "configmaps"),
    ] {
        let restore = of_stead("SetRestore", from, json!({"backup": "b", "repository": "r", "fromNamespace": from}));
        let made = server.make(&format!("/apis/stead.local/v1/namespaces/{to}/setrestores"), restore);
        assert_eq!(rights(&made), expected, "{from} to {to}");
    }
}

#[test]
fn a_drill_needs_its_rights_and_cannot_be_aimed_at_a_namespace() {
    let mut server = cluster();
    let drilled = |name| of_stead("SetBackup", name, json!({"statefulSet": "db", "drill": {"command": ["env"]}}));
    act_as(&mut server, "edit");
    let mut backup = server.make(BACKUPS, annotated(&drilled("a"), DRILL_REQUEST));
    assert!(backup["metadata"]["annotations"][DRILL_REQUEST].is_null());
    act_with(&mut server, &["setbackups", "setbackups/status", "setrestores", "statefulsets", "namespaces"]);
    let mut is_refused = |request: &str, body: Value, expected: &str| {
        let why = server.refused(request, body);
        assert!(why.ends_with(expected), "{why}");
    };
    is_refused(&format!("POST {BACKUPS}"), drilled("b"), "create pods/exec");
    is_refused(&format!("PUT {BACKUPS}/a"), annotated(&backup, DRILL_REQUEST), "create pods/exec");
    is_refused(&format!("PUT {BACKUPS}/a"), annotated(&backup, HOOKS_ONLY), HOOKS_ONLY);
    is_refused("POST /api/v1/namespaces", annotated(&json!({"metadata": {"name": "drill-x"}}), DRILL_OF), DRILL_OF);
    backup["status"]["drill"] = json!({"phase": "Restoring", "namespace": "kube-system"});
    is_refused(&format!("PUT {BACKUPS}/a/status"), backup, "status.drill");
}
