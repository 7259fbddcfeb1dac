//! Pods that fit only sometimes: users change the labels of nodes, and remove and create the volumes that they need.

use stead_api::Verb;
use stead_api::request::PatchType;
use stead_control::names::{NODE, VOLUME};
use stead_json::json;

use super::{core, path_of};
use crate::checks::pending::{CHOOSY, RACK};
use crate::manifests::IMAGES;
use crate::world::World;

impl World {
    pub fn be_choosy(&mut self) {
        let name = format!("{CHOOSY}{}", self.rng.below(2));
        let rack = self.rng.below(2).to_string();
        let size = json!({"storage": "1Gi"});
        match self.rng.below(3) {
            0 => {
                let Some(node) = self.some(NODE) else { return };
                self.patch(PatchType::Merge, &path_of(&node), json!({"metadata": {"labels": {RACK: rack}}}));
            }
            1 => {
                let mut spec = json!({"containers": [{"name": "main", "image": IMAGES[0]}]});
                if self.rng.percent(50) {
                    spec["nodeSelector"] = json!({RACK: rack});
                }
                spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
                let claim = json!({"storageClassName": "", "volumeName": name, "accessModes": ["ReadWriteOnce"],
                    "resources": {"requests": size}});
                for (plural, spec) in [("pods", spec), ("persistentvolumeclaims", claim)] {
                    let body = json!({"metadata": {"name": name}, "spec": spec});
                    self.ask_as_user(Verb::Create, &format!("{}/{plural}", core("default")), body);
                }
            }
            _ => match self.server.head.store.snapshot.find(VOLUME, "", &name).cloned() {
                Some(volume) if volume.meta.is_deleting() => {
                    self.patch(PatchType::Merge, &path_of(&volume), json!({"metadata": {"finalizers": null}}));
                }
                Some(volume) => self.delete(&volume, json!({})),
                None => {
                    let term = json!({"matchExpressions": [{"key": RACK, "operator": "NotIn", "values": [rack]}]});
                    let spec = json!({"capacity": size, "accessModes": ["ReadWriteOnce"], "local": {"path": "/srv"},
                        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
                    let body = json!({"metadata": {"name": name}, "spec": spec});
                    self.ask_as_user(Verb::Create, "/api/v1/persistentvolumes", body);
                }
            },
        }
    }
}
