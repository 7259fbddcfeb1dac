//! The work that the control plane leaves to the server: copies of group snapshots, and measurements of pods.

use jiff::SignedDuration;
use stead_control::group_snapshot::pending_copies;
use stead_control::names::POD;
use stead_control::{ContainerUsage, Effect, Measured, Usage, Work};
use stead_json::json;
use stead_transfer::subject::status_patch;

use crate::manifests::TARGET_BYTES;
use crate::server::LoopInput;
use crate::world::{Message, World};

impl World {
    /// An attempt may fail, and its outcome may get lost. `transfers.rs` runs the real job.
    pub fn perform_effect(&mut self, effect: &Effect) {
        let Work::Transfer(key) = &effect.work else { return };
        let snapshot = &self.server.head.store.snapshot;
        let Some(content) = snapshot.get(key).cloned() else { return };
        if pending_copies(snapshot, &content).is_none() || self.faults && self.rng.percent(50) {
            return;
        }
        self.say(&format!("the server makes {}", effect.work));
        let now = stead_control::facts::time(self.clock());
        let status = if self.faults && self.rng.percent(20) {
            json!({"error": {"message": "the copy failed", "time": now}})
        } else {
            json!({"readyToUse": true, "creationTime": now, "error": null})
        };
        let result = LoopInput::EffectResult(Box::new(status_patch(&content, status)));
        self.send(self.now, Message::Done(self.server.life, result));
    }

    /// The load varies while users act. Afterwards it meets the autoscalers' target.
    pub fn measure(&mut self) {
        let memory_bytes = if self.users { self.rng.below(3 * TARGET_BYTES) } else { TARGET_BYTES };
        let containers = vec![ContainerUsage { name: "main".into(), cpu_nanos: 0, memory_bytes }];
        let pods = self
            .server
            .head
            .store
            .snapshot
            .list(POD, "")
            .map(|pod| (pod.meta.uid.clone(), containers.clone()))
            .collect();
        let measured = Measured {
            adapters: Default::default(),
            at: self.clock(),
            usage: Ok(Usage { window: SignedDuration::from_secs(15), pods }),
        };
        let wait = self.rng.millis(1, 500);
        self.send_in(wait, Message::Done(self.server.life, LoopInput::Measured(Box::new(measured))));
    }
}
