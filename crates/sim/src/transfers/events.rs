//! What users do and what goes wrong. Each seed has its own mixture, and leaves some kinds out.

use stead_api::{PatchType, Verb};
use stead_apiserver::Head;
use stead_control::names::{NODE, POD, SET_BACKUP, STATEFUL_SET, VOLUME_MOVE};
use stead_json::{Value, json};
use stead_kinds::machine::{NODE_LEASES, ROLL_CALL};
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::SetBackup;
use stead_plane::Plane;

use super::runner::Deposed;
use super::{MACHINES, REPLICAS, World};
use crate::server::{cluster, facts};

const MERGE: Verb = Verb::Patch(PatchType::Merge);
pub const MOVES: &str = "/apis/stead.local/v1/volumemoves";
pub const BACKUPS: &str = "/apis/stead.local/v1/namespaces/default/setbackups";
const RESTORES: &str = "/apis/stead.local/v1/namespaces/default/setrestores";
pub const REPOSITORIES: &str = "/apis/stead.local/v1/backuprepositories";
/// The weights are the chances in so many turns.
const WEIGHT_UNIT: u64 = 1000;

#[derive(Clone, Copy, Debug)]
pub enum Event {
    Drain,
    Uncordon,
    Move,
    CancelMove,
    RestartPod,
    BackUp,
    DeleteBackup,
    Restore,
    CorruptBackup,
    CutLink,
    DelayObjects,
    KillProcess,
    LosePower,
    Rejoin,
    KillServer,
    DeposeLeader,
    GoBackInTime,
    Heal,
}

const WEIGHTS: [(Event, u64); 17] = [
    (Event::Drain, 4),
    (Event::Uncordon, 10),
    (Event::Move, 14),
    (Event::CancelMove, 3),
    (Event::RestartPod, 3),
    (Event::BackUp, 6),
    (Event::DeleteBackup, 2),
    (Event::Restore, 3),
    (Event::CorruptBackup, 1),
    (Event::CutLink, 3),
    (Event::DelayObjects, 4),
    (Event::KillProcess, 3),
    (Event::LosePower, 2),
    (Event::Rejoin, 1),
    (Event::KillServer, 2),
    (Event::DeposeLeader, 4),
    (Event::GoBackInTime, 4),
];

impl World {
    pub(super) fn create(&mut self, path: &str, kind: &str, name: &str, spec: Value) -> bool {
        let object = json!({"apiVersion": "stead.local/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.administer(Verb::Create, path, object)
    }

    pub(super) fn create_workload(&mut self) {
        let labels = json!({"app": "db"});
        let container =
            json!({"name": "main", "image": "db:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
        let claim = json!({"metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
        let mut set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
            "spec": {"replicas": REPLICAS, "podManagementPolicy": "Parallel", "selector": {"matchLabels": labels},
                "volumeClaimTemplates": [claim], "template": {"metadata": {"labels": labels},
                    "spec": {"automountServiceAccountToken": false, "containers": [container]}}}});
        if self.rng.percent(30) {
            set["metadata"]["annotations"] =
                json!({"stead.local/before-snapshot": r#"["lock"]"#, "stead.local/after-snapshot": r#"["unlock"]"#});
        }
        assert!(self.administer(Verb::Create, "/apis/apps/v1/namespaces/default/statefulsets", set));
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "stringData": {"RESTIC_PASSWORD": "x"}});
        assert!(self.administer(Verb::Create, "/api/v1/namespaces/default/secrets", secret));
        let spec = json!({"url": "local:/backups", "secretRef": {"namespace": "default", "name": "key"},
            "clusterBackups": {"schedule": "* * * * *", "keep": 2}, "check": {"schedule": "*/2 * * * *"}});
        assert!(self.create(REPOSITORIES, "BackupRepository", "main", spec));
    }

    pub(super) fn draw_weights(&mut self) -> Vec<(Event, u64)> {
        let mut weights = vec![(Event::Heal, 20 + self.rng.below(60))];
        weights.extend(WEIGHTS.into_iter().filter(|_| self.rng.percent(60)));
        weights
    }

    pub(super) fn draw_event(&mut self, weights: &[(Event, u64)]) {
        // Objects from the middle of a job are the hardest to come back to.
        if self.rng.percent(if self.runner.jobs.is_empty() { 2 } else { 20 }) {
            self.saved.push(self.plane.head());
        }
        for (event, weight) in weights {
            if self.rng.below(WEIGHT_UNIT) < *weight {
                let index = self.rng.below(MACHINES as u64) as usize;
                self.say(|| format!("{event:?} n{index}"));
                self.cause(*event, index);
            }
        }
    }

    fn cause(&mut self, event: Event, index: usize) {
        let name = format!("x{}", self.rng.below(1 << 20));
        let replica = self.rng.below(REPLICAS as u64);
        let machine = &mut self.machines[index];
        match event {
            Event::Drain => self.cordon(index, true),
            Event::Uncordon => self.cordon(index, false),
            Event::Move => {
                let spec =
                    json!({"namespace": "default", "claim": format!("data-db-{replica}"), "to": machine.node.name});
                self.create(MOVES, "VolumeMove", &name, spec);
            }
            Event::CancelMove => self.delete_any(VOLUME_MOVE, MOVES),
            Event::RestartPod => {
                self.administer(Verb::Delete, &format!("/api/v1/namespaces/default/pods/db-{replica}"), Value::Null);
            }
            Event::BackUp => {
                let repository = self.rng.percent(50).then_some("main");
                let drill = self.rng.percent(15).then(|| json!({"timeoutSeconds": 120}));
                self.create(
                    BACKUPS,
                    "SetBackup",
                    &name,
                    json!({"statefulSet": "db", "repository": repository, "drill": drill}),
                );
            }
            Event::DeleteBackup => self.delete_any(SET_BACKUP, BACKUPS),
            Event::Restore => self.restore_set(),
            Event::CorruptBackup => {
                if let Some(backup) = self.repository.committed.values_mut().next() {
                    backup.is_corrupt = true;
                }
            }
            Event::CutLink => machine.cut_since = machine.cut_since.or(Some(self.now)),
            Event::DelayObjects => machine.lags_until = self.now + self.rng.millis(0, 25_000),
            Event::KillProcess => machine.kill_process(),
            Event::LosePower => machine.lose_power(self.now),
            Event::Rejoin => {
                machine.lose_power(self.now);
                self.administer(Verb::Delete, &format!("/api/v1/nodes/n{index}"), Value::Null);
            }
            Event::KillServer => self.replace_leader(index, self.plane.head(), false),
            Event::DeposeLeader => self.replace_leader(index, self.plane.head(), true),
            Event::GoBackInTime => self.go_back_in_time(index),
            Event::Heal => self.heal(index),
        }
    }

    fn heal(&mut self, index: usize) {
        self.machines[index].cut_since = None;
        self.machines[index].start_process(self.now);
    }

    pub(super) fn end_faults(&mut self) {
        self.has_faults = false;
        for index in 0..MACHINES {
            self.heal(index);
            self.cordon(index, false);
        }
    }

    fn cordon(&mut self, index: usize, is_cordoned: bool) {
        let patch = json!({"spec": {"unschedulable": is_cordoned}});
        self.machines[index].is_draining =
            self.administer(MERGE, &format!("/api/v1/nodes/n{index}"), patch) && is_cordoned;
    }

    /// As `kubectl drain` does, this asks for the evictions every five seconds.
    pub(super) fn go_on_draining(&mut self) {
        if self.now.as_millisecond() % 5000 != 0 {
            return;
        }
        let objects = self.objects();
        for pod in objects.list(POD, "default").filter(|pod| !pod.meta.is_deleting()) {
            let node = pod.field("spec.nodeName").unwrap_or_default();
            let is_draining = self.machines.iter().any(|machine| machine.is_draining && machine.node.name == node);
            if is_draining && objects.find(NODE, "", node).is_some() {
                let name = &*pod.key.name;
                let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
                self.administer(Verb::Create, &format!("/api/v1/namespaces/default/pods/{name}/eviction"), eviction);
            }
        }
    }

    fn delete_any(&mut self, kind: &'static str, path: &str) {
        let names: Vec<String> = self.objects().list(kind, "").map(|object| object.key.name.to_string()).collect();
        if let Some(name) = self.rng.pick(&names) {
            self.administer(Verb::Delete, &format!("{path}/{name}"), Value::Null);
        }
    }

    fn restore_set(&mut self) {
        let objects = self.objects();
        let ready: Vec<_> = objects.list(SET_BACKUP, "default").filter(|one| Phase::of(one) == Phase::Ready).collect();
        if let Some(backup) = self.rng.pick(&ready)
            && objects.find(STATEFUL_SET, "default", "copy").is_none()
            && let Ok(saved) = SetBackup::of(backup)
        {
            let spec = json!({"backup": &*backup.key.name, "repository": saved.spec.repository});
            self.create(RESTORES, "SetRestore", "copy", spec);
        }
    }

    pub(super) fn replace_leader(&mut self, index: usize, head: Head, does_old_one_run_on: bool) {
        let objects = does_old_one_run_on.then(|| self.objects());
        let until = self.now + self.rng.millis(0, 30_000);
        for job in &mut self.runner.jobs {
            job.deposed.get_or_insert(Deposed { objects: objects.clone(), until });
        }
        self.runner.leader = index;
        self.plane = Plane::taking_over(self.rng.word(), cluster(), head);
        drop(self.plane.bootstrap(self.now, &facts()));
    }

    fn go_back_in_time(&mut self, index: usize) {
        let Some(saved) = self.rng.pick(&self.saved).cloned() else { return };
        self.outcome.time_jumps += 1;
        self.history.forget_snapshots();
        self.replace_leader(index, saved, false);
        let patch = json!({"metadata": {"annotations": {ROLL_CALL: self.outcome.time_jumps.to_string()}}});
        self.administer(MERGE, &format!("/api/v1/namespaces/{NODE_LEASES}"), patch);
        // A machine starts its process anew when it sees an earlier revision.
        for machine in &mut self.machines {
            machine.kill_process();
            if self.rng.percent(70) {
                machine.start_process(self.now);
            }
        }
    }
}
