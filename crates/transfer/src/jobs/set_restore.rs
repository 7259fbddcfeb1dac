//! The job of a SetRestore, and so of a drill: reads the record of its backup. The nodes then fill the new volumes.

use stead_api::{Key, Verb};
use stead_control::facts::list;
use stead_control::{configuration, stored_backup};
use stead_json::Value;
use stead_kinds::patch;
use stead_kinds::stead::Status;
use stead_kinds::stead::set_backup::{ConfigurationEntry, SetBackup};
use stead_kinds::stead::set_restore::{RestoreSpec, RestoreStatus, SetRestore};

use super::opening::{Opened, cluster_identity, open_for};
use crate::job::Task;
use crate::protocol::{Answer, unexpected};
use crate::repository::identity::keep_one_cluster;
use crate::subject::{Subject, message_of, request};
use crate::{Result, refused};

pub async fn run(subject: &Subject<'_>) -> Result<()> {
    if SetRestore::of(&subject.object)?.status.backup.is_some() {
        return Ok(());
    }
    let outcome = subject.while_wanted(|object| !object.meta.is_deleting(), read_record(subject)).await;
    let status = patch!(RestoreStatus { repository_error: message_of(&outcome), backup: outcome.clone().ok() });
    subject.report(outcome.as_ref().err(), status).await
}

async fn read_record(subject: &Subject<'_>) -> Result<Value> {
    let Subject { context, object } = subject;
    let spec = RestoreSpec::of(object)?;
    let namespace = spec.from_namespace.as_deref().unwrap_or(&object.key.namespace);
    let Opened { access, mut backups } = open_for(context, object).await?;
    backups.retain(|one| !one.set.is_empty() && one.namespace == namespace);
    backups.retain(|one| one.name == spec.backup || one.id == spec.backup);
    keep_one_cluster(&mut backups, Some(&cluster_identity(context).await?))
        .map_err(|why| refused(format!("name the backup by its id: {why}")))?;
    let Some(backup) = backups.pop() else {
        return Err(refused(format!("the repository has no backup {:?} of namespace {namespace}", spec.backup)));
    };
    let answer = context.in_repository(&access, Task::ReadSetRecord { backup: backup.id.clone() }).await?;
    let Answer::SetRecord(mut record) = answer else { return Err(unexpected()) };
    let saved = SetBackup::of_value(&record.backup).map_err(|why| refused(format!("the backup is unusable: {why}")))?;
    let mut status = saved.status;
    status.id = Some(backup.id);
    status.cluster = Some(backup.cluster.label());
    stored_backup::refer_to(&mut status, "SetRestore", &object.key.name);
    write_configuration(subject, &mut status.configuration, &record.configuration).await;
    status.write_to(&mut record.backup);
    Ok(record.backup)
}

/// Gives a SetRestore the copies of Secrets and ConfigMaps that its author may have.
async fn write_configuration(subject: &Subject<'_>, entries: &mut [ConfigurationEntry], data: &Value) {
    let Subject { context, object: restore } = subject;
    for (entry, data) in entries.iter_mut().zip(list(data)) {
        let kind = configuration::kind_of(entry);
        if data.is_null() || !configuration::may_copy(restore, kind) {
            continue;
        }
        let copy = configuration::new_copy(restore, entry, data);
        entry.copy = Some(configuration::copy_name(restore, entry));
        let creation = request(Verb::Create, &Key::new(kind, &restore.key.namespace, ""), "", copy);
        if configuration::find_copy(&context.objects(), &restore.key.namespace, entry).is_none()
            && let Err(failure) = context.write(creation).await
        {
            entry.reason = Some(failure.message);
        }
    }
}
