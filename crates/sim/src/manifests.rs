//! The manifests that users apply: workloads with random settings.

use stead_json::{Value, json};

use crate::rng::Rng;

/// The names of StatefulSets, with the number of claims per pod. The number is fixed for each name, because a pod that
/// an earlier StatefulSet has left must not need claims that the new one does not create.
const CLAIMS: &[(&str, usize)] = &[("a", 1), ("b", 0), ("c", 2), ("d", 0)];
pub const SETS: &[&str] = &["a", "b", "c", "d"];
pub const DEPLOYMENTS: &[&str] = &["e", "f"];
pub const REPLICA_SETS: &[&str] = &["r"];
pub const IMAGES: &[&str] = &["i:1", "i:2", "i:3"];
pub const NAMESPACES: &[&str] = &["default", "team"];

/// The name of a CustomResourceDefinition, which is also the kind name of its objects.
pub const DATABASES: &str = "databases.example.com";
/// A finalizer that users add and remove.
pub const HOLD: &str = "example.com/hold";

/// The memory of a pod that autoscalers aim at.
pub const TARGET_BYTES: u64 = 1 << 20;

pub fn pod_spec(rng: &mut Rng, claims: usize) -> Value {
    let mut main = json!({"name": "main", "image": *rng.pick(IMAGES).unwrap_or(&"i:1")});
    if rng.percent(40) {
        main["readinessProbe"] = json!({"exec": {"command": ["ready"]}, "periodSeconds": 1 + rng.below(3)});
    }
    if rng.percent(20) {
        main["lifecycle"] = json!({"preStop": {"exec": {"command": ["drain"]}}});
    }
    if claims > 0 {
        main["volumeMounts"] =
            (0..claims).map(|n| json!({"name": claim(n), "mountPath": format!("/{}", claim(n))})).collect();
    }
    let mut spec = json!({"containers": [main], "terminationGracePeriodSeconds": 1 + rng.below(20)});
    if rng.percent(25) {
        spec["initContainers"] = json!([{"name": "init", "image": "i:1"}]);
    }
    if rng.percent(30) {
        // Shorter than the default of five minutes, so that pods are evicted from lost nodes during a run.
        let toleration =
            |key: &str| json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 10});
        spec["tolerations"] =
            json!([toleration("node.kubernetes.io/unreachable"), toleration("node.kubernetes.io/not-ready")]);
    }
    spec
}

fn retention(rng: &mut Rng) -> Value {
    let mut policy = || if rng.percent(50) { "Delete" } else { "Retain" };
    json!({"whenDeleted": policy(), "whenScaled": policy()})
}

fn strategy(rng: &mut Rng) -> Value {
    if rng.percent(15) {
        return json!({"type": "OnDelete"});
    }
    let mut rolling = json!({});
    if rng.percent(30) {
        rolling["partition"] = json!(rng.below(3));
    }
    if rng.percent(30) {
        let share = ["34%", "50%", "100%"][rng.below(3) as usize];
        rolling["maxUnavailable"] = if rng.percent(30) { json!(share) } else { json!(1 + rng.below(3)) };
    }
    json!({"type": "RollingUpdate", "rollingUpdate": rolling})
}

fn claim(number: usize) -> &'static str {
    ["data", "wal"][number]
}

pub fn stateful_set(name: &str, rng: &mut Rng) -> Value {
    let claims = CLAIMS.iter().find(|(set, _)| *set == name).map_or(0, |(_, claims)| *claims);
    let labels = json!({"app": name});
    let mut spec = json!({"serviceName": name, "replicas": rng.below(5),
        "podManagementPolicy": if rng.percent(65) { "OrderedReady" } else { "Parallel" },
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod_spec(rng, claims)},
        "updateStrategy": strategy(rng)});
    if claims > 0 {
        let template = |n| {
            json!({"metadata": {"name": claim(n)},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
        };
        spec["volumeClaimTemplates"] = (0..claims).map(template).collect();
        spec["persistentVolumeClaimRetentionPolicy"] = retention(rng);
    }
    if rng.percent(15) {
        spec["ordinals"] = json!({"start": 1 + rng.below(3)});
    }
    if rng.percent(15) {
        spec["minReadySeconds"] = json!(1 + rng.below(4));
    }
    if rng.percent(50) {
        spec["template"]["metadata"]["annotations"]["stead.local/fence"] = json!("true");
    }
    let mut annotations = json!({});
    if rng.percent(60) {
        for (name, value) in OPTIONS.iter().filter(|_| rng.percent(40)).copied().flatten() {
            annotations[format!("stead.local/{name}").as_str()] = json!(value);
        }
        for (name, value) in POD_OPTIONS.iter().filter(|_| rng.percent(30)) {
            spec["template"]["metadata"]["annotations"][*name] = json!(value);
        }
        if name != SETS[0] && rng.percent(30) {
            annotations["stead.local/depends-on"] = json!(format!("statefulset/{}", SETS[0]));
        }
    }
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name, "annotations": annotations}, "spec": spec})
}

/// Annotations that go together. Users give pods colours at random, and so move the lead.
const OPTIONS: &[&[(&str, &str)]] = &[
    &[("leader-label", "color=red"), ("switchover", "hand-over")],
    &[("update-policy", "InPlaceIfPossible")],
    &[("reserve-ordinals", "1,3")],
    &[("progress-deadline-seconds", "20"), ("auto-rollback", "true")],
    &[("rollback-passes-partition", "true")],
];
const POD_OPTIONS: [(&str, &str); 2] = [
    ("stead.local/stable-address", "true"),
    ("stead.local/overrides", "[{ordinals: 1, containers: [{name: main, env: [{name: ONE}]}]}]"),
];

pub fn deployment(name: &str, rng: &mut Rng) -> Value {
    let labels = json!({"app": name});
    let mut spec = json!({"replicas": rng.below(4), "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod_spec(rng, 0)}});
    if rng.percent(30) {
        spec["strategy"] = json!({"type": "Recreate"});
    }
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})
}

pub fn replica_set(name: &str, rng: &mut Rng) -> Value {
    let labels = json!({"app": name});
    json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": name},
        "spec": {"replicas": rng.below(4), "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod_spec(rng, 0)}}})
}

pub fn service(name: &str, app: &str, is_headless: bool) -> Value {
    let mut spec = json!({"selector": {"app": app}, "ports": [{"name": "http", "port": 80}]});
    if is_headless {
        spec["clusterIP"] = json!("None");
    }
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

pub fn budget(name: &str, rng: &mut Rng) -> Value {
    let number = json!(rng.below(3));
    let (field, limit) = match rng.below(6) {
        0..3 => ("minAvailable", number),
        3 => ("minAvailable", json!("50%")),
        4 => ("maxUnavailable", json!("34%")),
        _ => ("maxUnavailable", number),
    };
    json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name},
        "spec": {field: limit, "selector": {"matchLabels": {"app": name}}}})
}

pub fn config(name: &str, value: u64) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name},
        "data": {"value": value.to_string()}})
}

/// The CustomResourceDefinition.
pub fn databases() -> Value {
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {"size": {"type": "integer"}}}}});
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": DATABASES},
        "spec": {"group": "example.com", "scope": "Namespaced",
            "names": {"plural": "databases", "singular": "database", "kind": "Database", "listKind": "DatabaseList"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}})
}

pub fn database(name: &str, size: u64) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Database", "metadata": {"name": name}, "spec": {"size": size}})
}

/// A random change of a StatefulSet, as a merge patch.
pub fn change(rng: &mut Rng) -> Value {
    match rng.below(11) {
        9 => json!({"metadata": {"annotations": {"stead.local/paused": rng.percent(40).to_string()}}}),
        10 => json!({"metadata": {"annotations": {"stead.local/reserve-ordinals": rng.below(6).to_string()}}}),
        0..3 => json!({"spec": {"replicas": rng.below(5)}}),
        3..6 => {
            let image = *rng.pick(IMAGES).unwrap_or(&"i:1");
            json!({"spec": {"template": {"metadata": {"annotations": {"image": image}}}}})
        }
        6 => json!({"spec": {"updateStrategy": strategy(rng)}}),
        7 => json!({"spec": {"persistentVolumeClaimRetentionPolicy": retention(rng)}}),
        _ => json!({"spec": {"minReadySeconds": rng.below(3)}}),
    }
}
