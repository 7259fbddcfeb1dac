//! The users' actions on StatefulSets, Deployments and pods.

use std::sync::Arc;

use stead_api::request::PatchType;
use stead_api::{Object, Verb};
use stead_control::names::{DEPLOYMENT, POD, REPLICA_SET, STATEFUL_SET};
use stead_json::{Value, json};

use super::{apps, core, path_of};
use crate::manifests::{self, DATABASES, DEPLOYMENTS, IMAGES, REPLICA_SETS, SETS};
use crate::world::World;

impl World {
    pub fn make_set(&mut self, namespace: &str, name: &str) {
        let mut body = manifests::stateful_set(name, &mut self.rng);
        let databases: Vec<Arc<Object>> = self.server.head.store.snapshot.list(DATABASES, namespace).cloned().collect();
        if let Some(owner) = self.rng.pick(&databases).filter(|_| self.monkey.is_hasty).cloned() {
            body["metadata"]["ownerReferences"] = json!([owner_reference(&owner, true)]);
        }
        self.ask_as_user(Verb::Create, &format!("{}/statefulsets", apps(namespace)), body);
        let service = manifests::service(name, name, true);
        self.ask_as_user(Verb::Create, &format!("{}/services", core(namespace)), service);
    }

    pub fn make_something(&mut self) {
        let (namespace, set) = (self.namespace(), SETS[self.rng.below(SETS.len() as u64) as usize]);
        let (core, apps) = (core(namespace), apps(namespace));
        match self.rng.below(8) {
            0..3 => self.make_set(namespace, set),
            3 => {
                let name = DEPLOYMENTS[self.rng.below(2) as usize];
                let body = manifests::deployment(name, &mut self.rng);
                self.ask_as_user(Verb::Create, &format!("{apps}/deployments"), body);
            }
            4 => {
                let body = manifests::replica_set(REPLICA_SETS[0], &mut self.rng);
                self.ask_as_user(Verb::Create, &format!("{apps}/replicasets"), body);
            }
            5 => {
                let number = self.rng.below(6);
                let mut service = manifests::service(&format!("s{number}"), set, false);
                if number % 2 == 1 {
                    service["spec"]["type"] = json!("LoadBalancer");
                }
                self.ask_as_user(Verb::Create, &format!("{core}/services"), service);
            }
            6 => {
                let path = format!("/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets");
                let body = manifests::budget(set, &mut self.rng);
                self.ask_as_user(Verb::Create, &path, body);
            }
            _ => {
                let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
                self.ask_as_user(Verb::Create, "/api/v1/namespaces", body);
            }
        }
    }

    pub fn change_set(&mut self) {
        let Some(set) = self.some(STATEFUL_SET) else { return self.make_set("default", SETS[0]) };
        let path = path_of(&set);
        if self.rng.percent(25) {
            let body = json!({"spec": {"replicas": self.rng.below(5)}});
            return self.patch(PatchType::Merge, &format!("{path}/scale"), body);
        }
        let body = manifests::change(&mut self.rng);
        self.patch(PatchType::Merge, &path, body);
    }

    /// Sets a new image, like `kubectl set image`, sometimes for several StatefulSets at once and while their pods are
    /// being deleted.
    pub fn set_image(&mut self) {
        let many = if self.rng.percent(30) { 3 } else { 1 };
        for _ in 0..many {
            let Some(set) = self.some(STATEFUL_SET) else { return };
            self.give_image(&set);
            if self.rng.percent(40) {
                self.delete_pod_of(&set);
            }
        }
    }

    pub fn give_image(&mut self, object: &Object) {
        let image = *self.rng.pick(IMAGES).unwrap_or(&"i:1");
        let body = json!({"spec": {"template": {"spec": {"containers": [{"name": "main", "image": image}]}}}});
        self.patch(PatchType::Strategic, &path_of(object), body);
    }

    fn delete_pod_of(&mut self, set: &Object) {
        let snapshot = &self.server.head.store.snapshot;
        let pods: Vec<Arc<Object>> = snapshot.owned(&set.meta.uid).filter(|o| o.key.kind == POD).cloned().collect();
        if let Some(pod) = self.rng.pick(&pods).cloned() {
            self.delete(&pod, json!({}));
        }
    }

    pub fn delete_set(&mut self) {
        if let Some(set) = self.some(STATEFUL_SET) {
            self.delete_somehow(&set);
        }
    }

    pub fn change_deployment(&mut self) {
        let kind = if self.rng.percent(25) { REPLICA_SET } else { DEPLOYMENT };
        let Some(object) = self.some(kind) else { return self.make_something() };
        match self.rng.below(4) {
            0 => self.delete_somehow(&object),
            // The ReplicaSet of a Deployment is scaled and changed only by the Deployment.
            _ if object.meta.controller().is_some() => {}
            1 => {
                let body = json!({"spec": {"replicas": self.rng.below(4)}});
                self.patch(PatchType::Merge, &path_of(&object), body);
            }
            _ => self.give_image(&object),
        }
    }

    pub fn delete_pod(&mut self) {
        let Some(pod) = self.some(POD) else { return };
        let mut options = json!({});
        match self.rng.below(10) {
            0..2 => {
                options["gracePeriodSeconds"] = json!(0);
                self.ledger.forced.insert(pod.meta.uid.clone());
            }
            2..5 => options["gracePeriodSeconds"] = json!(1 + self.rng.below(30)),
            _ => {}
        }
        if self.rng.percent(10) {
            options["propagationPolicy"] = json!("Foreground");
        }
        self.delete(&pod, options);
    }

    /// Deletes a terminating pod again, with another grace period.
    pub fn delete_twice(&mut self) {
        let going = |object: &&Arc<Object>| object.meta.is_deleting();
        let all: Vec<Arc<Object>> = self.server.head.store.snapshot.list(POD, "").filter(going).cloned().collect();
        let Some(pod) = self.rng.pick(&all).cloned() else { return self.delete_pod() };
        let seconds = self.rng.below(60) + 1;
        self.delete(&pod, json!({"gracePeriodSeconds": seconds}));
    }

    pub fn evict_pod(&mut self) {
        if let Some(pod) = self.some(POD) {
            self.evict(&pod);
        }
    }

    pub fn evict(&mut self, pod: &Object) {
        let body = json!({"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": &*pod.key.name, "namespace": &*pod.key.namespace},
            "deleteOptions": {"preconditions": {"uid": pod.meta.uid}}});
        // The eviction of a finished pod sets no condition.
        self.ledger.touch(pod);
        self.ask_as_user(Verb::Create, &format!("{}/eviction", path_of(pod)), body);
    }

    pub fn label_pod(&mut self) {
        let Some(pod) = self.some(POD) else { return };
        let color = *self.rng.pick(&["red", "blue"]).unwrap_or(&"red");
        let mut labels = json!({"color": color});
        // A pod without its label is released by its ReplicaSet. A StatefulSet's pod would block its own name.
        if pod.meta.controller().is_some_and(|owner| owner.kind == "ReplicaSet") && self.rng.percent(20) {
            labels["app"] = json!("adrift");
        }
        self.patch(PatchType::Merge, &path_of(&pod), json!({"metadata": {"labels": labels}}));
    }
}

pub fn owner_reference(owner: &Object, blocks: bool) -> Value {
    let value = owner.value();
    json!({"apiVersion": value["apiVersion"], "kind": value["kind"], "name": &*owner.key.name, "uid": owner.meta.uid,
        "blockOwnerDeletion": blocks})
}
