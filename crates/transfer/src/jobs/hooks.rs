//! Keeps all StatefulSets between their snapshot hooks while a backup of the cluster copies the volumes.
//!
//! Each set gets a SetBackup that only runs its hooks, so the controller resumes the pods whatever becomes of this job.
//! No set can prevent the backup, or delay it for longer than twice `HOOK_TIMEOUT`.

use stead_api::{Key, Verb};
use stead_control::facts::backup::{HOOKS_ONLY, RELEASED};
use stead_control::names::{SET_BACKUP, STATEFUL_SET};
use stead_json::json;
use stead_kinds::statefulset::options::Options;
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus};
use stead_planner::selection::uses_claim;
use stead_store::Snapshot;

use crate::context::Context;
use crate::limits::HOOK_TIMEOUT;
use crate::manifest::{Manifest, Volume};
use crate::subject::{patch, request};

pub struct Hooks<'a> {
    context: &'a Context,
    sets: Vec<HeldSet>,
}

struct HeldSet {
    set: Key,
    backup: Key,
    failure: Option<String>,
    missed_hook: Option<String>,
}

#[derive(Default)]
pub struct Failures {
    /// One for each set in which one of the two hooks has failed.
    lines: Vec<String>,
    /// One for each set with a pod that was down.
    missed_hooks: Vec<String>,
    /// The sets whose volumes may lack what the first hook would have written.
    unprepared: Vec<Key>,
}

impl Failures {
    pub fn manifest(&self, volumes: Vec<Volume>) -> Manifest {
        Manifest {
            hook_failures: self.lines.clone(),
            missed_hooks: self.missed_hooks.clone(),
            ..Manifest::new(true, volumes)
        }
    }

    pub fn has_unprepared(&self, objects: &Snapshot, claim: &Key) -> bool {
        let sets = self.unprepared.iter().filter(|set| set.namespace == claim.namespace);
        sets.filter_map(|set| objects.get(set)).any(|set| uses_claim(&set.value(), &claim.name))
    }
}

impl HeldSet {
    /// The status of its SetBackup, if that is in one of these phases.
    fn status_in(&self, context: &Context, phases: &[Phase]) -> Option<BackupStatus> {
        let status = BackupStatus::of(context.objects().get(&self.backup)?);
        phases.contains(&status.phase).then_some(status)
    }
}

pub fn sets_with_hooks(objects: &Snapshot) -> Vec<Key> {
    let mut sets = Vec::new();
    for set in objects.list(STATEFUL_SET, "") {
        let hooks = Options::of(&set.view()).hooks;
        if !set.meta.is_deleting() && (hooks.before_snapshot.is_some() || hooks.after_snapshot.is_some()) {
            sets.push(set.key.clone());
        }
    }
    sets
}

impl<'a> Hooks<'a> {
    /// Returns when the first hook of each set has ended.
    pub async fn begin(context: &'a Context) -> Hooks<'a> {
        let now = context.now();
        let mut hooks = Hooks { context, sets: Vec::new() };
        for (number, set) in sets_with_hooks(&context.objects()).into_iter().enumerate() {
            let name = format!("cluster-hooks-{}-{number}", now.as_microsecond());
            let metadata = json!({"name": name, "annotations": {HOOKS_ONLY: now.to_string()}});
            let body = BackupSpec::of_set(&set.name).object(metadata);
            let creation = request(Verb::Create, &Key::new(SET_BACKUP, &set.namespace, ""), "", body);
            hooks.sets.push(HeldSet {
                backup: Key::new(SET_BACKUP, &set.namespace, &name),
                set,
                failure: None,
                missed_hook: None,
            });
            if let Err(failure) = context.write(creation).await {
                hooks.sets[number].failure = Some(format!("its hooks were not run: {failure}"));
            }
        }
        hooks.wait(&[Phase::Copying, Phase::Resuming, Phase::Resumed], "before-snapshot").await;
        hooks
    }

    /// Runs the second hooks.
    pub async fn end(mut self) -> Failures {
        let mut failures = Failures::default();
        let release = json!({"metadata": {"annotations": {HOOKS_ONLY: RELEASED}}});
        for held in &mut self.sets {
            let status = held.status_in(self.context, &[Phase::Copying]);
            if status.as_ref().is_none_or(|status| !status.left_out.is_empty()) {
                failures.unprepared.push(held.set.clone());
            }
            if status.is_none() {
                held.failure.get_or_insert_with(|| "its pods were resumed before the copy was complete".into());
            }
            if let Err(failure) = self.context.write(patch(&held.backup, "", release.clone())).await {
                held.failure.get_or_insert(failure.message);
            }
        }
        self.wait(&[Phase::Resumed], "after-snapshot").await;
        for HeldSet { set, failure, missed_hook, .. } in &self.sets {
            let line = |why: &String| format!("statefulset {}/{}: {why}", set.namespace, set.name);
            failures.lines.extend(failure.iter().map(line));
            failures.missed_hooks.extend(missed_hook.iter().map(line));
        }
        failures
    }

    async fn wait(&mut self, phases: &[Phase], hook: &str) {
        let context = self.context;
        let is_there = |held: &HeldSet| held.failure.is_some() || held.status_in(context, phases).is_some();
        context.wait_for(HOOK_TIMEOUT, || self.sets.iter().all(is_there)).await;
        for held in self.sets.iter_mut().filter(|held| held.failure.is_none()) {
            held.failure = match held.status_in(context, phases) {
                Some(status) => {
                    held.missed_hook = status.missed_hooks.first().cloned();
                    status.message.filter(|text| !status.missed_hooks.contains(text))
                }
                None => Some(format!("{hook} had not ended after {} s", HOOK_TIMEOUT.as_secs())),
            };
        }
    }
}

impl Drop for Hooks<'_> {
    fn drop(&mut self) {
        for held in &self.sets {
            // If this fails, the controller gives the object up by itself.
            self.context.write_and_forget(request(Verb::Delete, &held.backup, "", json!({})));
        }
    }
}
