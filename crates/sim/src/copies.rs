//! AtMostOne when copies come to life: the objects go back to a snapshot, or a copy of a machine's disk boots beside
//! it.
//!
//! Both break what the other checks rely on, such as revisions that grow. So this is a world of its own, in steps of a
//! second, with the real control plane and the real agents. Links are cut, agents die, and a user moves the fenced pods
//! around.

use std::collections::BTreeMap;

use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use stead_api::request::PatchType;
use stead_api::{Request, Status, Verb};
use stead_apiserver::Head;
use stead_json::{Value, json};
use stead_kinds::machine::{AFTER_RESTORE, NODE_LEASES, ROLL_CALL, may_be};
use stead_node::action::Action;
use stead_node::{Input, NodeAgent, NodeConfig, Output};
use stead_plane::Plane;

use crate::parts::{Node, admin, start_of_time};
use crate::rng::Rng;
use crate::server::{cluster, facts, flat};

const NODES: usize = 3;
const PODS: usize = 2;
const SECONDS_WITH_FAULTS: u64 = 400;
const RECOVERY_SECONDS: u64 = 600;

/// A defect, to show that the check finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    NoRollCall,
    SameHardware,
}

struct World {
    rng: Rng,
    sabotage: Option<Sabotage>,
    now: Timestamp,
    plane: Plane,
    saved: Option<Head>,
    /// The one after the first `NODES` is a copy of the first.
    machines: Vec<Node>,
    /// Actions with their machine and their end.
    under_way: Vec<(usize, Timestamp, Action)>,
    restores: u64,
    starts: u64,
}

/// Runs one seed. Returns the numbers of container starts and of restores.
pub fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<[u64; 2], String> {
    let (now, mut plane) =
        (start_of_time(), Plane::restore(seed, cluster(), 0, Vec::new()).map_err(|error| error.to_string())?);
    drop(plane.bootstrap(now, &facts()));
    let mut machines: Vec<Node> = (0..NODES).map(|index| Node::new(index, true)).collect();
    machines.extend(seed.is_multiple_of(2).then(|| Node {
        name: "n0".into(),
        network: machines[0].network,
        ..Node::new(NODES, true)
    }));
    let mut world = World {
        rng: Rng::of(seed),
        sabotage,
        now,
        plane,
        saved: None,
        machines,
        under_way: Vec::new(),
        restores: 0,
        starts: 0,
    };
    (0..NODES).for_each(|machine| world.heal(machine));
    let labels = json!({"app": "db"});
    let template = json!({"metadata": {"labels": labels, "annotations": {"stead.local/fence": "true"}},
        "spec": {"automountServiceAccountToken": false, "containers": [{"name": "main", "image": "db:1"}]}});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
        "spec": {"replicas": PODS, "podManagementPolicy": "Parallel", "selector": {"matchLabels": labels}, "template": template}});
    world.administer(Verb::Create, "/apis/apps/v1/namespaces/default/statefulsets", set);
    for second in 0..SECONDS_WITH_FAULTS + RECOVERY_SECONDS {
        if second == SECONDS_WITH_FAULTS {
            (0..world.machines.len()).for_each(|machine| world.heal(machine));
        } else if (10..SECONDS_WITH_FAULTS).contains(&second) && world.rng.percent(8) {
            world.inject();
        }
        let running = world.step().map_err(|violation| format!("seed {seed}, second {second}: {violation}"))?;
        if second > SECONDS_WITH_FAULTS + 90 && running == PODS {
            return Ok([world.starts, world.restores]);
        }
    }
    Err(format!("seed {seed}: Stable: the pods do not come back"))
}

impl World {
    fn call(&mut self, request: Request) -> Result<Bytes, Status> {
        let reply = self.plane.step(self.now, vec![(0, request)]).synced().replies.pop();
        reply.map_or(Err(Status::timeout("no answer came")), |(_, reply)| flat(reply))
    }

    fn administer(&mut self, verb: Verb, path: &str, body: Value) {
        if let stead_api::Target::Resource(resource) = stead_api::request::target(path) {
            let _ = self.call(Request::of(admin(), verb, resource, body));
        }
    }

    fn instance(&self, machine: usize) -> String {
        if self.sabotage == Some(Sabotage::SameHardware) { 0 } else { machine }.to_string()
    }

    fn heal(&mut self, machine: usize) {
        let (instance, own) = (Some(self.instance(machine)), &mut self.machines[machine]);
        own.is_cut_off = false;
        if own.agent.is_none() {
            let mut agent = NodeAgent::new(NodeConfig { instance, ..own.config() }, 0);
            agent.take(self.now, Input::World(own.machine.fake.observe()));
            own.agent = Some(agent);
        }
    }

    fn kill_agent(&mut self, machine: usize) {
        self.machines[machine].agent = None;
        self.under_way.retain(|(of, ..)| *of != machine);
    }

    fn inject(&mut self) {
        let machine = self.rng.below(self.machines.len() as u64) as usize;
        match self.rng.below(11) {
            0 => self.machines[machine].is_cut_off = true,
            1 => self.kill_agent(machine),
            2 => self.saved = Some(self.plane.head()),
            3 => self.restore(),
            4..7 => {
                for node in 0..NODES {
                    self.administer(
                        Verb::Patch(PatchType::Merge),
                        &format!("/api/v1/nodes/n{node}"),
                        json!({"spec": {"unschedulable": node != machine % NODES}}),
                    );
                }
                self.administer(Verb::DeleteCollection, "/api/v1/namespaces/default/pods", Value::Null);
            }
            _ => self.heal(machine),
        }
    }

    /// A server knows that it was restored only if it has heard of other machines since, as it has of a copy that took
    /// over.
    fn restore(&mut self) {
        let Some(saved) = self.saved.clone() else { return };
        self.restores += 1;
        self.plane = Plane::taking_over(self.rng.word(), cluster(), saved);
        drop(self.plane.bootstrap(self.now, &facts()));
        if self.sabotage != Some(Sabotage::NoRollCall) {
            let id = format!("{}{}", if self.machines.len() > NODES { AFTER_RESTORE } else { "" }, self.restores);
            self.administer(
                Verb::Patch(PatchType::Merge),
                &format!("/api/v1/namespaces/{NODE_LEASES}"),
                json!({"metadata": {"annotations": {ROLL_CALL: id}}}),
            );
        }
        // A machine starts its process anew when it sees an earlier revision.
        for machine in 0..self.machines.len() {
            self.kill_agent(machine);
            if self.rng.percent(70) {
                self.heal(machine);
            }
        }
    }

    fn tell(&mut self, machine: usize, input: Input) {
        let own = &mut self.machines[machine];
        let Some(agent) = &mut own.agent else { return };
        own.fence.note_input(&own.name, &input);
        for output in agent.step(self.now, input) {
            self.machines[machine].fence.note_output(&output, self.now);
            match output {
                Output::Request(id, request) => {
                    let reply = if self.machines[machine].is_cut_off {
                        Err(Status::timeout("no answer came"))
                    } else {
                        self.call(*request)
                    };
                    self.machines[machine]
                        .agent
                        .iter_mut()
                        .for_each(|agent| agent.take(self.now, Input::Reply(id, reply.clone())));
                }
                Output::Act(action) => {
                    self.starts += u64::from(matches!(action, Action::EnsureContainer(_)));
                    let most = if matches!(action, Action::StopContainer { .. }) { 20_000 } else { 500 };
                    self.under_way.push((machine, self.now + self.rng.millis(1, most), action));
                }
            }
        }
    }

    /// Returns how many pods run.
    fn step(&mut self) -> Result<usize, String> {
        self.now += SignedDuration::from_secs(1);
        drop(self.plane.step(self.now, Vec::new()));
        let (now, mut running) = (self.now, BTreeMap::new());
        for (machine, _, action) in self.under_way.extract_if(.., |(_, end, _)| *end <= now).collect::<Vec<_>>() {
            let effects = self.machines[machine].machine.perform(action, now, false, &mut self.rng);
            effects
                .exits
                .into_iter()
                .chain([effects.observation])
                .for_each(|seen| self.tell(machine, Input::Observed(seen)));
        }
        for machine in 0..self.machines.len() {
            let (own, snapshot) = (&self.machines[machine], self.plane.head().store.snapshot);
            let is_fed = !own.is_cut_off && may_be(&snapshot, &own.name, &self.instance(machine));
            self.tell(machine, if is_fed { Input::Head { snapshot, changed: None } } else { Input::Wake });
            for container in
                self.machines[machine].machine.fake.running().map(|one| one.container.clone()).collect::<Vec<_>>()
            {
                let Node { fence, machine: own, .. } = &mut self.machines[machine];
                if fence.kills(&container.pod, now) {
                    own.fake
                        .end(&container, 137, now)
                        .into_iter()
                        .for_each(|seen| self.tell(machine, Input::Observed(seen)));
                } else if let Some(other) = running.insert(own.fake.sandboxes[&container.pod].pod.name.clone(), machine)
                {
                    return Err(format!("AtMostOne: a pod runs on machines {other} and {machine}"));
                }
            }
        }
        Ok(running.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_finds_each_missing_guard() {
        for sabotage in [Sabotage::NoRollCall, Sabotage::SameHardware] {
            assert!(
                (0..40).any(|seed| run(seed, Some(sabotage)).is_err_and(|why| why.contains("AtMostOne"))),
                "{sabotage:?}"
            );
        }
    }
}
