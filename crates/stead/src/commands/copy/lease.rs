//! Keeps two commands from writing to one target. No clocks are compared: a lease is free once it stops changing.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use stead_api::Key;
use stead_control::names::LEASE;
use stead_json::json;

use super::kubectl::Kubectl;
use super::{HELPER, shown};
use crate::complain;

const RENEWAL: Duration = Duration::from_secs(3);
const EXPIRY: Duration = Duration::from_secs(15);
const TAKEN: &str = "another command is writing to the same target";

pub struct Lease<'a> {
    cluster: &'a Kubectl,
    key: Key,
    holder: String,
}

pub fn hold(cluster: &Kubectl, name: &str, work: impl FnOnce(&Lease) -> Result<()>) -> Result<()> {
    let lease = &Lease { cluster, key: cluster.key(LEASE, name), holder: stead_host::workspace::new_uuid()? };
    lease.take()?;
    let outcome = std::thread::scope(|scope| {
        let (_working, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(RENEWAL) == Err(RecvTimeoutError::Timeout) {
                // The work renews the lease before each of its steps, and fails there if it is lost.
                let _ = lease.renew();
            }
        });
        work(lease)
    });
    // A lease that cannot be deleted expires.
    let _ = lease.renew().and_then(|()| cluster.run(&["delete", &shown(&lease.key)]));
    outcome
}

impl Lease<'_> {
    fn take(&self) -> Result<()> {
        let spec = json!({"holderIdentity": self.holder});
        let Some(found) = self.cluster.get(&self.key)? else {
            let metadata = json!({"name": &*self.key.name, "labels": {HELPER: "lease"}});
            let lease =
                json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec});
            let created = self.cluster.create(&lease);
            ensure!(created.is_ok() || self.cluster.get(&self.key)?.is_none(), TAKEN);
            return created.map(drop);
        };
        complain!("waiting up to {} s to see whether an earlier command still runs", EXPIRY.as_secs());
        let begin = Instant::now();
        while begin.elapsed() < EXPIRY {
            std::thread::sleep(RENEWAL);
            ensure!(self.cluster.get(&self.key)?.as_ref() == Some(&found), TAKEN);
        }
        let patch = json!({"metadata": {"resourceVersion": found["metadata"]["resourceVersion"]}, "spec": spec});
        self.cluster.patch(&self.key, &patch).context(TAKEN)
    }

    pub fn renew(&self) -> Result<()> {
        let patch = json!([
            {"op": "test", "path": "/spec/holderIdentity", "value": self.holder},
            {"op": "add", "path": "/metadata/annotations", "value": {HELPER: stead_host::workspace::new_uuid()?}}
        ]);
        let renewed = self.cluster.run(&["patch", &shown(&self.key), "--type=json", "-p", &patch.to_string()]);
        renewed.map(drop).context("the lease on the target could not be renewed")
    }
}
