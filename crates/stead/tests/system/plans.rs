//! What the tests of restores and recoveries have in common.

use crate::cluster::Cluster;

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
