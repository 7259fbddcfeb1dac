//! What the tests of restores and recoveries have in common.

use crate::cluster::Cluster;

/// Leaves a whole second empty, because the planner compares a backup with a claim's inherited data in whole seconds.
pub fn await_next_second(cluster: &Cluster) {
    cluster.eventually(&format!("[ $(date +%s) -gt {} ]", jiff::Timestamp::now().as_second() + 1));
}

/// Runs a command that demands the id of its plan, and returns the plan. Its last line is the command with that id.
#[track_caller]
pub fn refused(cluster: &Cluster, command: &str) -> String {
    let stopped = cluster.stead(command);
    assert!(stopped.code == 1 && stopped.out.contains("--yes alone does not agree"), "{stopped}");
    stopped.out
}

/// The same, and then runs the command with the id.
#[track_caller]
pub fn agree(cluster: &Cluster, command: &str) -> String {
    let plan = refused(cluster, command);
    cluster.sh(plan.lines().last().unwrap()).ok();
    plan
}
