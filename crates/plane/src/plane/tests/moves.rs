//! Drains and moves between machines. The tests play the nodes, `kubectl drain` and the server's job.

mod confined;
mod drains;
mod spreading;
mod targets;

use stead_api::PatchType;
use stead_kinds::machine::JOINED;
use stead_kinds::persistentvolume::directory::DIRECTORY_MADE;
use stead_kinds::persistentvolume::moves::{Move, Phase, TRANSFERS};

use super::*;

const PODS: &str = "/api/v1/namespaces/default/pods";
const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const MOVES: &str = "/apis/stead.local/v1/volumemoves";

struct Site {
    world: World,
    /// The nodes that send no heartbeats.
    silent: Vec<&'static str>,
}

fn parallel(replicas: i64) -> Value {
    let mut set = web(replicas);
    set["spec"]["podManagementPolicy"] = json!("Parallel");
    set
}

fn apart_from_web() -> Value {
    json!({"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}})
}

fn strictly_apart(replicas: i64) -> Value {
    let mut set = parallel(replicas);
    set["spec"]["template"]["spec"]["affinity"] =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart_from_web()]}});
    set
}

impl Site {
    /// The set starts on the first machines, and then the others join.
    fn new(first: &[&str], set: Value, others: &[&str]) -> Site {
        let mut site = Site { world: World::new(), silent: Vec::new() };
        first.iter().for_each(|name| site.join(name));
        site.world.create(SETS, set);
        site.world.play();
        for name in site.world.names(VOLUME).split(' ') {
            let made = json!({"metadata": {"annotations": {DIRECTORY_MADE: "true"}}});
            site.world.merge_patch(&format!("/api/v1/persistentvolumes/{name}"), made);
        }
        others.iter().for_each(|name| site.join(name));
        site
    }

    fn join(&mut self, name: &str) {
        self.world.node(name);
        self.world.create(LEASES, json!({"metadata": {"name": name}}));
        self.patch_node(name, json!({"metadata": {"labels": {JOINED: "true"}, "annotations": {TRANSFERS: "true"}}}));
    }

    fn patch_node(&mut self, path: &str, patch: Value) {
        self.world.merge_patch(&format!("/api/v1/nodes/{path}"), patch);
    }

    /// Returns the warnings, or the refusal.
    fn ask(&mut self, verb: Verb, path: &str, body: Value) -> Result<String, String> {
        let reply = self.step(vec![(1, admin_request(verb, path, body))]).pop().unwrap();
        self.world.settle();
        match reply {
            Reply::Failure { status, .. } => Err(status.message),
            Reply::Object { warnings, .. } => Ok(warnings.concat()),
            Reply::Body(body) => Ok(body.warnings.concat()),
            _ => panic!("{path} gave another reply"),
        }
    }

    fn cordon(&mut self, name: &str) -> String {
        let patch = json!({"spec": {"unschedulable": true}});
        self.ask(Verb::Patch(PatchType::Merge), &format!("/api/v1/nodes/{name}"), patch).unwrap()
    }

    fn uncordon(&mut self, name: &str) {
        self.patch_node(name, json!({"spec": {"unschedulable": null}}));
    }

    fn evict(&mut self, pod: &str) -> Result<String, String> {
        self.ask(
            Verb::Create,
            &format!("{PODS}/{pod}/eviction"),
            json!({"apiVersion": "policy/v1", "kind": "Eviction"}),
        )
    }

    #[track_caller]
    fn refuses(&mut self, pod: &str, why: &str) {
        let said = self.evict(pod).unwrap_err();
        assert!(said.contains(why), "{said}");
    }

    /// Cordons a node and asks for an eviction, which starts the move.
    fn begin_drain(&mut self, node: &str, pod: &str) {
        self.cordon(node);
        self.refuses(pod, "is about to be copied");
    }

    fn drain(&mut self, node: &str) {
        self.cordon(node);
        for _ in 0..20 {
            let names = self.world.names(POD);
            let pods: Vec<&str> = names.split(' ').filter(|pod| self.node_of(pod) == node).collect();
            if pods.is_empty() {
                return;
            }
            for pod in pods {
                let _ = self.evict(pod);
            }
            self.run(5);
        }
        panic!("the drain does not end: {:?}", self.moves());
    }

    fn node_of(&self, pod: &str) -> String {
        self.world.value(POD, pod)["spec"]["nodeName"].as_str().unwrap_or_default().to_owned()
    }

    fn is_terminating(&self, pod: &str) -> bool {
        self.world.value(POD, pod)["metadata"]["deletionTimestamp"].is_string()
    }

    fn moves(&self) -> BTreeMap<String, Move> {
        self.world.snapshot().list(VOLUME_MOVE, "").map(|one| (one.key.name.to_string(), Move::of(one))).collect()
    }

    fn active(&self) -> Vec<Move> {
        self.moves().into_values().filter(|state| !state.has_ended()).collect()
    }

    #[track_caller]
    fn the_move(&self) -> Move {
        let mut active = self.active();
        assert_eq!(active.len(), 1, "{:?}", self.moves());
        active.remove(0)
    }

    fn fail_jobs(&mut self) {
        for (name, _) in self.moves().iter().filter(|(_, state)| !state.has_ended()) {
            let status = json!({"status": {"job": {"failure": {"kind": "Refused", "message": "no room"}}}});
            self.world.merge_patch(&format!("{MOVES}/{name}/status"), status);
        }
    }

    /// Takes each job to its next milestone.
    fn play_jobs(&mut self) {
        for (name, state) in self.moves() {
            let reached = match state.phase {
                Phase::Copying => "FirstCopy",
                Phase::Finishing => "LastCopy",
                Phase::Switching => "Installed",
                Phase::Moved | Phase::Failed
                    if self.world.value(VOLUME_MOVE, &name)["metadata"]["finalizers"].is_array() =>
                {
                    self.world.merge_patch(&format!("{MOVES}/{name}"), json!({"metadata": {"finalizers": null}}));
                    continue;
                }
                _ => continue,
            };
            self.world.merge_patch(&format!("{MOVES}/{name}/status"), json!({"status": {"reached": reached}}));
        }
    }

    /// Leaves out the checks of `settle`, which would take most of the time of these tests.
    fn step(&mut self, requests: Vec<(u64, Request)>) -> Vec<Reply> {
        let batch = self.world.plane.step(self.world.now, requests);
        self.world.commit(batch)
    }

    fn heartbeat(&mut self, node: &str) {
        let renewal = json!({"spec": {"renewTime": format!("{:.6}", self.world.now)}});
        self.step(vec![(1, admin_request(Verb::Patch(PatchType::Merge), &format!("{LEASES}/{node}"), renewal))]);
        if self.world.value(NODE, node)["status"]["conditions"][0]["status"] != "True" {
            let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": facts::time(self.world.now)});
            self.patch_node(&format!("{node}/status"), json!({"status": {"conditions": [ready]}}));
        }
    }

    /// Lets time pass, in which the jobs make no progress.
    fn wait(&mut self, seconds: i64) {
        for _ in 0..seconds / 5 {
            for node in self.world.names(NODE).split(' ') {
                if !self.silent.contains(&node) {
                    self.heartbeat(node);
                }
            }
            let end = facts::after(self.world.now, 5);
            while let Some(at) = self.world.plane.wake_at().filter(|at| *at <= end) {
                self.world.now = self.world.now.max(at);
                self.step(Vec::new());
            }
            self.world.now = end;
            self.world.play_nodes();
        }
    }

    fn run(&mut self, seconds: i64) {
        for _ in 0..seconds / 5 {
            self.play_jobs();
            self.wait(5);
        }
    }
}
