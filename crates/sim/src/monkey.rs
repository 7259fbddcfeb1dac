//! Random users: they create, change, scale, roll out, evict and delete objects, with and without force.
//!
//! They act on the published state, which may be stale, and delete by uid, so that it is known exactly which pods were
//! forced. The weights of their actions differ between runs, and some users are in a hurry. `workloads.rs` has their
//! actions on workloads, `cluster.rs` those on nodes, namespaces and the rest, and `wrong.rs` the faults that tests
//! build in.

mod choosy;
mod cluster;
mod operations;
mod workloads;
mod wrong;

use std::sync::Arc;

use stead_api::request::{PatchType, target};
use stead_api::{KindName, Object, Request, Target, Verb};
use stead_json::{Value, json};

use crate::Sabotage;
use crate::manifests::{HOLD, NAMESPACES, SETS};
use crate::parts::{From, Monkey, Sender, admin};
use crate::rng::Rng;
use crate::world::{Message, World};

type Act = fn(&mut World);

/// The actions of users, with their weights.
const ACTS: &[(u64, Act)] = &[
    (8, World::make_something),
    (14, World::change_set),
    (10, World::set_image),
    (5, World::delete_set),
    (6, World::change_deployment),
    (18, World::delete_pod),
    (3, World::delete_twice),
    (6, World::evict_pod),
    (5, World::cordon),
    (3, World::give_node_up),
    (4, World::label_pod),
    (3, World::delete_claim),
    (1, World::end_namespace),
    (6, World::use_databases),
    (2, World::let_go),
    (6, World::churn),
    (6, World::use_jobs),
    (3, World::use_daemons),
    (3, World::use_limits),
    (6, World::copy_volumes),
    (10, World::be_choosy),
];

/// The users of a run.
pub fn people(rng: &mut Rng, has_large_set: bool) -> Monkey {
    let weights = ACTS.iter().map(|(weight, _)| weight * [0, 1, 1, 1, 4][rng.below(5) as usize]).collect();
    Monkey { acts: 0, weights, is_hasty: rng.percent(20) && !has_large_set, has_large_set }
}

pub fn core(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}")
}

pub fn apps(namespace: &str) -> String {
    format!("/apis/apps/v1/namespaces/{namespace}")
}

/// The API path of an object.
pub fn path_of(object: &Object) -> String {
    format!("{}/{}", collection(object.key.kind, &object.key.namespace), object.key.name)
}

fn collection(kind: KindName, namespace: &str) -> String {
    let scope = if namespace.is_empty() { String::new() } else { format!("namespaces/{namespace}/") };
    match kind.split_once('.') {
        None => format!("/api/v1/{scope}{kind}"),
        Some((plural, "autoscaling")) => format!("/apis/autoscaling/v2/{scope}{plural}"),
        Some((plural, group)) => format!("/apis/{group}/v1/{scope}{plural}"),
    }
}

impl World {
    pub fn user_acts(&mut self) {
        if !self.users && self.sabotage != Sabotage::Flutter {
            return;
        }
        if self.sabotage == Sabotage::Flood {
            self.say("a user does nothing, again and again");
            return self.send(self.now, Message::User);
        }
        let is_quick = self.monkey.is_hasty || self.rng.percent(30);
        let wait = if is_quick { self.rng.millis(1, 300) } else { self.rng.millis(200, 5000) };
        self.send_in(wait, Message::User);
        self.monkey.acts += 1;
        if !self.users {
            return self.churn();
        }
        match self.monkey.acts {
            1 => return self.make_set("default", SETS[0]),
            2 => return self.make_set("default", SETS[1]),
            acts if self.monkey.has_large_set && acts % 8 == 3 => return self.grow_large_set(),
            _ => {}
        }
        self.break_rules();
        let mut place = self.rng.below(self.monkey.weights.iter().sum());
        for (index, (_, act)) in ACTS.iter().enumerate() {
            let weight = self.monkey.weights[index];
            if place < weight {
                return act(self);
            }
            place -= weight;
        }
    }

    /// Sends a request, and sometimes a duplicate, as after a lost reply.
    pub fn ask_as_user(&mut self, verb: Verb, path: &str, body: Value) {
        let Target::Resource(resource) = target(path) else { return };
        let mut request = Request::of(admin(), verb, resource, body);
        request.user_agent = "kubectl/1.36".into();
        let wait = self.rng.micros(100, 5000);
        if self.faults && self.rng.percent(5) {
            let later = self.rng.millis(1, 8000);
            let sender = Sender { from: From::User, loses_reply: false };
            self.send_in(wait + later, Message::Request(sender, Box::new(request.clone())));
        }
        let sender = Sender { from: From::User, loses_reply: false };
        self.send_in(wait, Message::Request(sender, Box::new(request)));
    }

    pub fn patch(&mut self, patch: PatchType, path: &str, body: Value) {
        self.ask_as_user(Verb::Patch(patch), path, body);
    }

    pub fn namespace(&mut self) -> &'static str {
        NAMESPACES[usize::from(self.rng.percent(25))]
    }

    /// A random object of a kind in the published state.
    pub fn some(&mut self, kind: KindName) -> Option<Arc<Object>> {
        let all: Vec<Arc<Object>> = self.server.head.store.snapshot.list(kind, "").cloned().collect();
        self.rng.pick(&all).cloned()
    }

    /// Deletes an object with a random propagation policy.
    pub fn delete_somehow(&mut self, object: &Object) {
        let how = *self.rng.pick(&["Background", "Foreground", "Orphan"]).unwrap_or(&"Background");
        self.delete(object, json!({"propagationPolicy": how}));
    }

    pub fn delete(&mut self, object: &Object, mut options: Value) {
        options["apiVersion"] = json!("v1");
        options["kind"] = json!("DeleteOptions");
        options["preconditions"] = json!({"uid": object.meta.uid});
        self.ledger.touch(object);
        self.ask_as_user(Verb::Delete, &path_of(object), options);
    }

    /// Makes all nodes schedulable again and removes the users' finalizers, at the end of a run.
    pub fn tidy_up(&mut self) {
        let mut paths = Vec::from_iter(operations::calming_patches());
        for node in &self.nodes {
            paths.push((
                format!("/api/v1/nodes/{}", node.name),
                json!({"spec": {"unschedulable": null, "taints": null}}),
            ));
        }
        let held = |object: &&Arc<Object>| object.meta.finalizers.iter().any(|finalizer| finalizer == HOLD);
        for object in self.server.head.store.snapshot.all().filter(held) {
            paths.push((path_of(object), json!({"metadata": {"finalizers": null}})));
        }
        for (path, body) in paths {
            for seconds in [10, 20, 30] {
                let Target::Resource(resource) = target(&path) else { continue };
                let request = Request::of(admin(), Verb::Patch(PatchType::Merge), resource, body.clone());
                let sender = Sender { from: From::User, loses_reply: false };
                let span = jiff::SignedDuration::from_secs(seconds);
                self.send_in(span, Message::Request(sender, Box::new(request)));
            }
        }
    }
}
