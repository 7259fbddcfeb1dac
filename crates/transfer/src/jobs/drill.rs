//! The job of a drill: has the server's machine try a backup in a sandbox, and reports what it has seen.

use stead_api::Object;
use stead_control::controllers::storage::backup::drill::rules_of;
use stead_control::names::SET_BACKUP;
use stead_json::{Value, json};
use stead_kinds::patch;
use stead_kinds::stead::drill::{DrillPhase, DrillStatus};
use stead_kinds::stead::set_backup::{BackupStatus, SetBackup};

use super::opening::access_to;
use crate::protocol::{Answer, Drill, Drilled, Order, unexpected};
use crate::subject::Subject;
use crate::{Progress, Result, refused};

pub(super) async fn run(subject: &Subject<'_>) -> Result<()> {
    let owner = SetBackup::of(&subject.object)?;
    if !owner.status.drill.needs_sandbox() {
        return Ok(());
    }
    let is_wanted = |now: &Object| {
        let drill = BackupStatus::of(now).drill;
        !now.meta.is_deleting() && drill.needs_sandbox() && drill.start_time == owner.status.drill.start_time
    };
    // The sandbox has a progress once its pods are ready.
    let checking =
        |_: Progress| json!({"drill": Value::from(patch!(DrillStatus { phase: Some(DrillPhase::Checking) }))});
    let attempt = async { Ok(subject.with_progress(checking, attempt(subject, &owner)).await) };
    let outcome = subject.while_wanted(is_wanted, attempt).await?;
    let Drilled { report, restore_seconds, message } = outcome.unwrap_or_else(|why| Drilled::untried(why.message));
    let drill = patch!(DrillStatus { report: Some(report), restore_seconds, message });
    subject.write_status(json!({"drill": Value::from(drill)})).await
}

async fn attempt(subject: &Subject<'_>, owner: &SetBackup) -> Result<Drilled> {
    let order = Order::Drill(Box::new(order(subject, owner)?));
    let machine = subject.context.connect(subject.context.own_machine()).await?;
    let Answer::Drilled(drilled) = machine.order(order).await? else { return Err(unexpected()) };
    Ok(drilled)
}

fn order(subject: &Subject, owner: &SetBackup) -> Result<Drill> {
    if subject.context.origin.nodes.is_empty() {
        return Err(refused("the leading server runs no pods"));
    }
    let objects = subject.context.objects();
    let namespace = &subject.object.key.namespace;
    let name = owner.status.drill.backup.as_deref().unwrap_or_default();
    let object = objects.find(SET_BACKUP, namespace, name).ok_or_else(|| refused("the backup was deleted"))?;
    let SetBackup { spec, status } = SetBackup::of(object)?;
    let mut drill = Drill {
        namespace: namespace.to_string(),
        backup: name.into(),
        access: None,
        check: owner.drill_spec(),
        rules: rules_of(&objects, namespace).into_iter().map(|(key, rule)| (key.kind.into(), rule)).collect(),
        spec,
    };
    if drill.spec.repository.is_some() {
        drill.access = Some(access_to(&objects, stead_control::repository::of(&objects, object).map_err(refused)?)?);
        drill.backup = status.id.unwrap_or_default();
    }
    Ok(drill)
}
