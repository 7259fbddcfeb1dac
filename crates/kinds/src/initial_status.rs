//! The status of a new object, before its controller has written one.
//!
//! Kubernetes encodes an empty status with the counters that cannot be omitted. Clients read `status.readyReplicas` from the response to
//! a create, or from the first event of a watch, without checking that there is a status.

use stead_api::KindName;
use stead_json::{Value, json};

/// `None` for kinds whose defaults set a status, or that begin without one.
pub fn initial_status(kind: KindName) -> Option<Value> {
    Some(match kind {
        "deployments.apps" | "jobs.batch" | "cronjobs.batch" | "resourcequotas" => json!({}),
        "replicasets.apps" | "replicationcontrollers" => json!({"replicas": 0}),
        "statefulsets.apps" => json!({"replicas": 0, "availableReplicas": 0}),
        "daemonsets.apps" => json!({"currentNumberScheduled": 0, "numberMisscheduled": 0, "desiredNumberScheduled": 0,
            "numberReady": 0}),
        "poddisruptionbudgets.policy" => json!({"disruptionsAllowed": 0, "currentHealthy": 0, "desiredHealthy": 0,
            "expectedPods": 0}),
        "ingresses.networking.k8s.io" => json!({"loadBalancer": {}}),
        _ => return None,
    })
}
