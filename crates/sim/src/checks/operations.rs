//! Checks Jobs, CronJobs, DaemonSets, quotas, autoscalers, snapshots and backups.

use stead_api::Object;
use stead_control::facts::backup::set_of;
use stead_control::facts::list;
use stead_control::names::{
    AUTOSCALER, CRON_JOB, DAEMON_SET, DEPLOYMENT, GROUP_SNAPSHOT, JOB, NODE, POD, QUOTA, SET_BACKUP, SNAPSHOT,
};
use stead_kinds::stead::Phase;
use stead_store::Snapshot;

use super::is_finished;

/// Whether an object has its final status, once faults and users have stopped.
pub fn is_settled(snapshot: &Snapshot, object: &Object) -> bool {
    if ![JOB, CRON_JOB, DAEMON_SET, QUOTA, AUTOSCALER, SNAPSHOT, GROUP_SNAPSHOT, SET_BACKUP].contains(&object.key.kind)
    {
        return true;
    }
    let (value, namespace) = (object.value(), &object.key.namespace);
    let (spec, status) = (&value["spec"], &value["status"]);
    let has = |condition: &str| {
        list(&status["conditions"]).iter().any(|one| one["type"] == condition && one["status"] == "True")
    };
    match object.key.kind {
        JOB => has("Failed") || has("Complete") && status["succeeded"].as_i64() >= spec["completions"].as_i64(),
        CRON_JOB => list(&status["active"]).is_empty(),
        DAEMON_SET => ["numberAvailable", "updatedNumberScheduled"]
            .iter()
            .all(|count| status[*count].as_u64() == Some(snapshot.count(NODE) as u64)),
        QUOTA => {
            status["used"]["pods"]
                == *snapshot.list(POD, namespace).filter(|pod| !is_finished(&pod.view())).count().to_string()
        }
        AUTOSCALER => snapshot
            .find(DEPLOYMENT, namespace, &object.key.name)
            .is_none_or(|target| target.value()["spec"]["replicas"] == status["desiredReplicas"]),
        // A backup waits for a set that is missing or has no pods.
        SET_BACKUP if status.is_object() && Phase::of(object) == Phase::Pending => {
            set_of(object).and_then(|set| snapshot.get(&set)).is_none_or(|set| set.value()["status"]["replicas"] == 0)
        }
        SET_BACKUP => matches!(Phase::of(object), Phase::Ready | Phase::Failed | Phase::Unavailable),
        _ => status["readyToUse"] == true || status["error"].is_object(),
    }
}
