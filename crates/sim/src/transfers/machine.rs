//! A machine with its real agent, its disk and its containers.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use stead_api::{Key, Status};
use stead_node::action::{Action, VolumeSource};
use stead_node::volume_store::{FakeVolumes, name_of};
use stead_node::{Input, NodeAgent, NodeConfig, Output};
use stead_store::Snapshot;
use stead_transfer::protocol::moves::Identities;

use super::sessions::{Pause, Session, SessionKey};
use super::{Checked, World};
use crate::parts::Node;

/// The numbers of the writes that a directory has.
pub type Data = Vec<u64>;

pub struct Machine {
    pub node: Node,
    /// The objects as the machine has last received them.
    pub objects: Option<Snapshot>,
    /// The machine gets no newer objects before this time.
    pub lags_until: Timestamp,
    pub cut_since: Option<Timestamp>,
    pub is_draining: bool,
    pub sessions: BTreeMap<SessionKey, Session>,
    /// What stands beside the copies of each move, by its uid. `None` marks copies that lack changes.
    pub seals: BTreeMap<String, Option<Identities>>,
    /// The directories that a power loss takes.
    pub unsynced: Vec<String>,
    /// The volume of each pod, by its uid.
    mounts: BTreeMap<String, String>,
    actions: Vec<RunningAction>,
    /// They arrive in the next turn.
    replies: Vec<Input>,
}

struct RunningAction {
    action: Action,
    end: Timestamp,
}

impl Machine {
    pub fn new(index: usize) -> Machine {
        let mut node = Node::new(index, true);
        node.machine.fake.volumes = Some(FakeVolumes::new(index as u64));
        Machine {
            node,
            objects: None,
            lags_until: Timestamp::MIN,
            cut_since: None,
            is_draining: false,
            sessions: BTreeMap::new(),
            seals: BTreeMap::new(),
            unsynced: Vec::new(),
            mounts: BTreeMap::new(),
            actions: Vec::new(),
            replies: Vec::new(),
        }
    }

    pub fn disk(&mut self) -> &mut FakeVolumes {
        self.node.machine.fake.volumes.get_or_insert_default()
    }

    pub fn directories(&self) -> &BTreeMap<String, Data> {
        &self.node.machine.fake.volumes.as_ref().expect("each machine has a disk").directories
    }

    /// The volumes on which containers run.
    pub fn used_volumes(&self) -> BTreeSet<String> {
        self.node.machine.fake.running().filter_map(|one| self.mounts.get(&one.container.pod).cloned()).collect()
    }

    fn started_volume(&self, action: &Action) -> Option<&String> {
        let Action::EnsureContainer(spec) = action else { return None };
        self.mounts.get(&spec.container.pod)
    }

    pub fn is_starting_on(&self, volume: &String) -> bool {
        self.actions.iter().any(|running| self.started_volume(&running.action) == Some(volume))
    }

    pub fn pause_of(&self, volume: &str) -> Pause {
        let copying = self.sessions.values().filter(|session| session.copies.contains_key(volume));
        copying.map(|session| session.pause).max().unwrap_or_default()
    }

    pub fn start_process(&mut self, now: Timestamp) {
        if self.node.agent.is_none() {
            let mut agent = NodeAgent::new(NodeConfig { transfers_volumes: true, ..self.node.config() }, 0);
            agent.take(now, Input::World(self.node.machine.fake.observe()));
            self.node.agent = Some(agent);
        }
    }

    pub fn kill_process(&mut self) {
        self.node.agent = None;
        self.objects = None;
        self.actions.clear();
        self.replies.clear();
        self.sessions.clear();
    }

    pub fn lose_power(&mut self, now: Timestamp) {
        self.kill_process();
        self.node.machine.reboot(now);
        for name in std::mem::take(&mut self.unsynced) {
            self.disk().directories.remove(&name);
        }
    }
}

/// The keys of the objects that nodes read and that differ.
fn changes(old: &Snapshot, new: &Snapshot) -> Vec<Key> {
    use stead_control::names::{CLAIM, LEASE, NAMESPACE, NODE, POD, SNAPSHOT_CONTENT, VOLUME, VOLUME_MOVE};
    let mut keys = Vec::new();
    for kind in [CLAIM, LEASE, NAMESPACE, NODE, POD, SNAPSHOT_CONTENT, VOLUME, VOLUME_MOVE] {
        let written = new.list(kind, "").filter(|object| object.revision() > old.revision());
        let deleted = old.list(kind, "").filter(|object| new.get(&object.key).is_none());
        keys.extend(written.chain(deleted).map(|object| object.key.clone()));
    }
    keys
}

impl World {
    pub(super) fn run_machine(&mut self, index: usize) -> Checked {
        self.expire_sessions(index);
        for running in std::mem::take(&mut self.machines[index].actions) {
            let machine = &mut self.machines[index];
            let volume = machine.started_volume(&running.action);
            if running.end > self.now || volume.is_some_and(|volume| machine.pause_of(volume) >= Pause::GatesClosed) {
                machine.actions.push(running);
            } else {
                self.finish_action(index, running.action)?;
            }
        }
        let snapshot = self.objects();
        let machine = &mut self.machines[index];
        let Some(agent) = &mut machine.node.agent else { return Ok(()) };
        let has_replies = !machine.replies.is_empty();
        for reply in machine.replies.drain(..) {
            agent.take(self.now, reply);
        }
        let is_behind = machine.objects.as_ref().is_none_or(|known| known.revision() != snapshot.revision());
        if is_behind && machine.cut_since.is_none() && machine.lags_until <= self.now {
            let changed = machine.objects.replace(snapshot.clone()).map(|known| changes(&known, &snapshot));
            self.tell(index, Input::Head { snapshot, changed });
        } else if has_replies || agent.wake_at().is_some_and(|at| at <= self.now) {
            self.tell(index, Input::Wake);
        }
        Ok(())
    }

    fn finish_action(&mut self, index: usize, action: Action) -> Checked {
        if let Action::CopyDirectory { to, .. } = &action {
            self.fetch_source(index, name_of(to))?;
        }
        let machine = &mut self.machines[index];
        if let Action::EnsureVolumes { pod, volumes } = &action {
            for volume in volumes {
                if let VolumeSource::Directory { path, .. } | VolumeSource::HostPath { path, .. } = &volume.source {
                    machine.mounts.insert(pod.clone(), name_of(path).to_owned());
                }
            }
        }
        if matches!(action, Action::LookAtDisk) {
            machine.node.machine.fake.disk.directories = Some(machine.directories().keys().cloned().collect());
        }
        let effects = machine.node.machine.perform(action, self.now, false, &mut self.rng);
        for observation in effects.exits.into_iter().chain([effects.observation]) {
            self.tell(index, Input::Observed(observation));
        }
        Ok(())
    }

    fn tell(&mut self, index: usize, input: Input) {
        let Some(agent) = &mut self.machines[index].node.agent else { return };
        let mut replies = Vec::new();
        for output in agent.step(self.now, input) {
            match output {
                Output::Request(id, _) if self.machines[index].cut_since.is_some() => {
                    replies.push(Input::Reply(id, Err(Status::timeout("no answer came"))));
                }
                Output::Request(id, request) => replies.push(Input::Reply(id, self.call(*request))),
                Output::Act(action) => {
                    let is_of_container = matches!(action, Action::EnsureContainer(_) | Action::StopContainer { .. });
                    let longest = if is_of_container && self.has_faults && self.rng.percent(20) { 40_000 } else { 300 };
                    let end = self.now + self.rng.millis(1, longest);
                    self.machines[index].actions.push(RunningAction { action, end });
                }
            }
        }
        self.machines[index].replies.extend(replies);
    }
}
