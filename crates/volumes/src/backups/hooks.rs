//! Keeps all StatefulSets between their snapshot hooks while a backup of the cluster copies the volumes.
//!
//! Each set gets a SetBackup that only runs its hooks, so the controller resumes the pods whatever becomes of this job.
//! No set can fail the backup, or delay it for longer than twice `WAIT_MAX`.

use std::time::{Duration, Instant};

use stead_api::{Key, Verb};
use stead_control::facts::backup::{HOOKS_ONLY, RELEASED};
use stead_control::names::{SET_BACKUP, STATEFUL_SET};
use stead_json::json;
use stead_kinds::statefulset::options::Options;
use stead_kinds::stead::Phase;

use crate::{Server, api};

/// The other sets are between their hooks meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub struct Hooks<'a> {
    server: &'a dyn Server,
    sets: Vec<Held>,
}

struct Held {
    set: Key,
    backup: Key,
    failure: Option<String>,
}

impl<'a> Hooks<'a> {
    /// Returns when the first hook of each set has ended.
    pub fn begin(server: &'a dyn Server) -> Hooks<'a> {
        let now = stead_io::clock::now();
        let mut hooks = Hooks { server, sets: Vec::new() };
        for set in server.snapshot().list(STATEFUL_SET, "").filter(|set| !set.meta.is_deleting()) {
            let declared = Options::of(&set.view()).hooks;
            if declared.before_snapshot.is_none() && declared.after_snapshot.is_none() {
                continue;
            }
            let name = format!("cluster-hooks-{}-{}", now.as_microsecond(), hooks.sets.len());
            let body = json!({"apiVersion": "stead.local/v1", "kind": "SetBackup",
                "metadata": {"name": name, "annotations": {HOOKS_ONLY: now.to_string()}},
                "spec": {"statefulSet": &*set.key.name}});
            let created =
                server.write(api::request(Verb::Create, &Key::new(SET_BACKUP, &set.key.namespace, ""), "", body));
            hooks.sets.push(Held {
                set: set.key.clone(),
                backup: Key::new(SET_BACKUP, &set.key.namespace, &name),
                failure: created.err().map(|error| format!("its hooks were not run: {error:#}")),
            });
        }
        hooks.wait(&[Phase::Copying, Phase::Resuming, Phase::Resumed], "before-snapshot");
        hooks
    }

    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// Runs the second hooks. Returns a line for each set in which one of the two has failed.
    pub fn end(mut self) -> Vec<String> {
        let snapshot = self.server.snapshot();
        let release = json!({"metadata": {"annotations": {HOOKS_ONLY: RELEASED}}});
        for held in &mut self.sets {
            if snapshot.get(&held.backup).is_none_or(|backup| Phase::of(backup) != Phase::Copying) {
                held.failure.get_or_insert_with(|| "its pods were resumed before the copy was complete".into());
            }
            if let Err(error) = self.server.write(api::patch(&held.backup, "", release.clone())) {
                held.failure.get_or_insert_with(|| format!("{error:#}"));
            }
        }
        self.wait(&[Phase::Resumed], "after-snapshot");
        let line = |held: &Held| {
            Some(format!("statefulset {}/{}: {}", held.set.namespace, held.set.name, held.failure.as_ref()?))
        };
        self.sets.iter().filter_map(line).collect()
    }

    fn wait(&mut self, phases: &[Phase], hook: &str) {
        let began = Instant::now();
        for held in self.sets.iter_mut().filter(|held| held.failure.is_none()) {
            held.failure = loop {
                if let Some(backup) = self.server.snapshot().get(&held.backup)
                    && phases.contains(&Phase::of(backup))
                {
                    break backup.value()["status"]["message"].as_str().map(str::to_owned);
                }
                if began.elapsed() > WAIT_MAX {
                    break Some(format!("{hook} had not ended after {} s", WAIT_MAX.as_secs()));
                }
                std::thread::sleep(LOOK_EVERY);
            };
        }
    }
}

impl Drop for Hooks<'_> {
    fn drop(&mut self) {
        for held in &self.sets {
            // If this fails, the controller gives the object up by itself.
            let _ = self.server.write(api::request(Verb::Delete, &held.backup, "", json!({})));
        }
    }
}
