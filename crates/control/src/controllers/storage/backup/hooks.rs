//! Runs the hooks of a backup in the pods of its sets.
//!
//! A member that is down must not keep the others from their backup. Its volume is copied as a power cut would leave
//! it, and the status names the hook that it has missed. A hook that has run and failed must have succeeded in another
//! member, because it may be what writes the data to the volume. For the same reason the backup promises nothing for
//! the claims of the member in which it has failed.

use stead_api::Object;
use stead_kinds::statefulset::options::{Hook, Hooks};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, LeftOut};
use stead_planner::point::WITHOUT_HOOK;

use crate::controllers::storage::volume::group_snapshot::MEMBERS_MAX;
use crate::controllers::workloads::statefulset::set::Set;
use crate::facts;
use crate::facts::names::POD;
use crate::plan::Plan;
use crate::plan::hook::{self, Outcome};

#[derive(Clone, Copy, PartialEq)]
pub enum Moment {
    BeforeSnapshot,
    AfterSnapshot,
}

impl Moment {
    fn hook(self, hooks: &Hooks) -> Option<&Hook> {
        match self {
            Moment::BeforeSnapshot => hooks.before_snapshot.as_ref(),
            Moment::AfterSnapshot => hooks.after_snapshot.as_ref(),
        }
    }
}

/// Returns whether the hook has ended in all pods, and a failure only then.
pub fn run(
    sets: &[Set],
    backup: &Object,
    moment: Moment,
    status: &mut BackupStatus,
    plan: &mut Plan,
) -> Result<bool, String> {
    let mut is_over = true;
    let mut failure = None;
    let mut missed = Vec::new();
    let mut unwritten = Vec::new();
    for set in sets {
        let Some(hook) = moment.hook(&set.options.hooks) else { continue };
        let mut has_succeeded = false;
        let mut excused = None;
        for pod in pods_of(set, backup) {
            match hook::outcome(&set.view, pod, hook, &backup.meta.uid, plan) {
                Outcome::Succeeded => has_succeeded = true,
                Outcome::Failed { why, lacked_container, .. }
                    if lacked_container || is_down(set, pod, backup, plan) =>
                {
                    if !lacked_container {
                        excused.get_or_insert(why);
                        unwritten.extend(facts::state::claim_names(&pod.key.name, &pod.view()));
                    }
                    missed.push(format!("{} could not run in pod {}, which was down", hook.name, pod.key.name));
                }
                Outcome::Failed { why, .. } => failure = failure.or(Some(why)),
                Outcome::NotRequested => {
                    if !is_being_resumed(set, pod, plan) {
                        hook::request(&set.view, pod, hook, &backup.meta.uid, plan);
                    }
                    is_over = false;
                }
                Outcome::Running => is_over = false,
            }
        }
        if !has_succeeded {
            failure = failure.or(excused);
        }
    }
    if !is_over {
        return Ok(false);
    }
    status.missed_hooks.append(&mut missed);
    for claim in unwritten.into_iter().filter(|_| moment == Moment::BeforeSnapshot) {
        // A backup that only runs the hooks has no volumes.
        if status.volumes.is_empty() || status.volume_of(&claim).is_some() {
            status.left_out.push(LeftOut { claim, reason: WITHOUT_HOOK.into() });
        }
    }
    failure.map_or(Ok(true), Err)
}

/// The hook that follows a restore could otherwise end what this backup's first hook begins.
fn is_being_resumed(set: &Set, pod: &Object, plan: &mut Plan) -> bool {
    let second = set.options.hooks.after_snapshot.as_ref();
    second
        .is_some_and(|hook| hook::outcome(&set.view, pod, hook, super::resumption::OCCASION, plan) == Outcome::Running)
}

/// The volumes of a replica without a pod on a node are at rest, and no node would answer for it.
fn pods_of<'a>(set: &Set<'a>, backup: &Object) -> Vec<&'a Object> {
    let ordinals = match BackupSpec::of(backup) {
        Ok(BackupSpec { application: Some(_), .. }) => set.replica_ordinals().take(MEMBERS_MAX).collect(),
        _ => BackupStatus::of(backup).replicas(),
    };
    let mut pods = Vec::new();
    for ordinal in ordinals {
        if let Some(pod) = set.view.get(POD, set.namespace(), &set.pod_name(ordinal))
            && facts::is_controlled_by(pod, &set.object.meta.uid)
            && pod.field("spec.nodeName").is_some_and(|node| !node.is_empty())
        {
            pods.push(&**pod);
        }
    }
    pods
}

/// A pod in which the first hook has succeeded may be unready because of that hook, and then needs the second.
fn is_down(set: &Set, pod: &Object, backup: &Object, plan: &mut Plan) -> bool {
    let first = set.options.hooks.before_snapshot.as_ref();
    let first = first.map(|hook| hook::outcome(&set.view, pod, hook, &backup.meta.uid, plan));
    !facts::is_ready(&pod.view()) && first != Some(Outcome::Succeeded)
}
