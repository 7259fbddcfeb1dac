//! NFS volumes: where their server is, and the directories of provisioned ones, which one node creates and deletes.
//!
//! Guarantee: the annotation [`DIRECTORY_MADE`] becomes `true` only when the directory exists, and no claim is bound
//! before.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use stead_api::{Key, Object};
use stead_kinds::persistentvolume::directory::DIRECTORY_MADE;
use stead_kinds::persistentvolume::nfs::{MANAGED_BY, NfsDirectory, OnDelete};
use stead_store::Snapshot;

use crate::action::{Action, CopiedDirectory, Failure, NfsChange, NfsExport};
use crate::agent::NodeAgent;
use crate::agent::messages::Output;
use crate::volume::{directory, mount_options};

/// The cluster IP of a server that is named as a Service, `NAME.NAMESPACE.svc[.DOMAIN]`: the machine does not ask the
/// cluster's DNS. Other names are returned as they are.
pub(super) fn address_of(snapshot: &Snapshot, domain: &str, server: &str) -> String {
    let of_service = || {
        let name = server.trim_end_matches('.');
        let name = name.strip_suffix(domain).and_then(|name| name.strip_suffix('.')).unwrap_or(name);
        let (service, namespace) = name.strip_suffix(".svc")?.split_once('.')?;
        let service = snapshot.find("services", namespace, service)?.view::<Service>();
        service.spec.as_ref()?.cluster_ip.clone().filter(|address| address.parse::<std::net::IpAddr>().is_ok())
    };
    of_service().unwrap_or_else(|| server.to_owned())
}

impl NodeAgent {
    /// Starts to create the directory of a new volume, unless that is under way.
    pub(super) fn create_nfs_directory(&mut self, key: &Key, object: &Object) {
        let is_due = object.meta.annotation(MANAGED_BY) == Some(&self.config.name)
            && object.meta.annotation(DIRECTORY_MADE) == Some("false")
            && !object.meta.is_deleting();
        let Some(wanted) = is_due.then(|| NfsDirectory::of_volume(object)).flatten() else { return };
        let step = self.reclaim.steps.entry(key.clone()).or_default();
        if step.is_busy || step.retry_at.is_some() {
            return;
        }
        step.is_busy = true;
        if self.reclaim.made.contains(key) {
            return self.mark_directory_made(key, object);
        }
        let action = self.nfs_action(object, NfsChange::Create { mode: wanted.mode }, wanted);
        self.outputs.push(Output::Act(action));
    }

    /// What the machine has to do with the directory of a volume that is being deleted, if anything.
    pub(super) fn nfs_deletion(&self, object: &Object) -> Option<Action> {
        // No claim has written to a directory that was never reported, and its server may not exist at all.
        let wanted =
            NfsDirectory::of_volume(object).filter(|_| object.meta.annotation(DIRECTORY_MADE) == Some("true"))?;
        let change = match wanted.on_delete {
            OnDelete::Delete => NfsChange::Delete,
            OnDelete::Archive => NfsChange::Archive,
            OnDelete::Retain => return None,
        };
        Some(self.nfs_action(object, change, wanted))
    }

    fn nfs_action(&self, object: &Object, change: NfsChange, wanted: NfsDirectory) -> Action {
        let server = self.snapshot.as_ref().map(|snapshot| address_of(snapshot, &self.config.domain, &wanted.server));
        let share = NfsExport {
            server: server.unwrap_or(wanted.server),
            path: wanted.share,
            read_only: false,
            options: mount_options(&object.view()),
        };
        let volume = object.key.name.to_string();
        Action::ChangeNfsDirectory { volume, share, subdirectory: wanted.subdirectory, change }
    }

    /// Takes the machine's answer. From here on all is as for a directory of the node.
    pub(crate) fn nfs_directory_changed(
        &mut self,
        now: Timestamp,
        volume: &str,
        change: NfsChange,
        result: Result<(), Failure>,
    ) {
        let path = directory(&self.config, volume);
        match (change, result) {
            (NfsChange::Create { .. }, Ok(())) => self.directory_copied(now, &path, &CopiedDirectory::default()),
            (NfsChange::Create { .. }, Err(failure)) => self.directory_not_copied(now, &path, failure),
            (_, Ok(())) => self.directory_deleted(&path),
            (_, Err(failure)) => self.directory_not_deleted(now, &path, failure),
        }
    }
}
