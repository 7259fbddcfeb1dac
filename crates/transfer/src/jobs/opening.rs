//! Opens repositories for jobs. A machine gets the key with an order, and exchanges data with the repository itself.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use stead_api::Object;
use stead_control::facts::cluster;
use stead_control::names::SECRET;
use stead_json::json;
use stead_kinds::stead::repository::{BackupRepository, SecretReference};
use stead_store::Snapshot;

use crate::context::Context;
use crate::job::Task;
use crate::protocol::{Answer, unexpected};
use crate::repository::access::Spelling;
use crate::repository::{Access, Backup, Identity, identity};
use crate::subject::patch;
use crate::{Result, refused};

#[derive(Clone)]
pub(super) struct Opened {
    pub access: Access,
    /// From the oldest to the newest.
    pub backups: Vec<Backup>,
}

pub fn access_to(objects: &Snapshot, repository: &Object) -> Result<Access> {
    let BackupRepository { spec, status } = BackupRepository::of(repository)?;
    let SecretReference { namespace, name } = &spec.secret_ref;
    let Some(secret) = objects.find(SECRET, namespace, name) else {
        return Err(refused(format!("secret {namespace}/{name} not found")));
    };
    let mut settings = BTreeMap::new();
    for (key, value) in secret.view::<Secret>().data.iter().flatten() {
        settings.insert(key.clone(), String::from_utf8_lossy(&value.0).into_owned());
    }
    let access = Access::new(&spec.url, &settings, Spelling::EnvFile).map_err(refused)?;
    Ok(Access { id: status.id, mode: spec.access, ..access })
}

pub(super) async fn open(context: &Context, access: &Access) -> Result<Opened> {
    opened(context.in_repository(access, Task::Open { may_create: false }).await?)
}

/// Opens the repository that a SetBackup or a SetRestore names.
pub(super) async fn open_for(context: &Context, user: &Object) -> Result<Opened> {
    let objects = context.objects();
    let repository = stead_control::repository::of(&objects, user).map_err(refused)?;
    open(context, &access_to(&objects, repository)?).await
}

pub(super) fn opened(answer: Answer) -> Result<Opened> {
    let Answer::Opened { access, backups } = answer else { return Err(unexpected()) };
    Ok(Opened { access: *access, backups })
}

/// A cluster without a name gets that of this machine, and keeps it when another server leads.
pub(super) async fn cluster_identity(context: &Context) -> Result<Identity> {
    let key = cluster::key();
    let namespace = context.objects().get(&key).ok_or_else(|| refused("namespace kube-system not found"))?.value();
    let mut identity = identity::of(&namespace);
    if identity.name.is_empty() {
        identity.name = identity::word(&context.origin.host_name);
        context.write(patch(&key, "", json!({"metadata": {"annotations": {cluster::NAME: identity.name}}}))).await?;
    }
    Ok(identity)
}
