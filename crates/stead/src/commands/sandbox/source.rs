//! Finds the data for a sandbox. A running application is first backed up on its own disks, with its hooks.

use anyhow::{Context, Result, ensure};
use stead_api::Key;
use stead_cli::flags::CreateSandbox;
use stead_control::names::SET_BACKUP;
use stead_json::json;
use stead_kinds::stead::set_backup::BackupSpec;
use stead_planner::claims::{KINDS, claims_in, part_of};
use stead_planner::point::Form;
use stead_planner::target::{SET, Target};

use super::warden::Sandbox;
use crate::commands::backup::{identity, now};
use crate::commands::backups;
use crate::commands::catalog::{Catalog, Query, local};
use crate::commands::restore::arguments;
use crate::terminal::progress::during;

pub fn query(sandbox: &Sandbox, target: &Target) -> Query {
    let data_dir = sandbox.outside().data_dir;
    Query {
        target: target.clone(),
        data_dir: data_dir.into(),
        own: identity::of_running(data_dir).ok(),
        reads_snapshots: true,
        scratch: sandbox.dir.join(stead_client::RUN).join(stead_backup_restic::RECORD),
        ..Query::default()
    }
}

pub fn of_command(asked: &CreateSandbox, target: &Target, sandbox: &mut Sandbox) -> Result<Catalog> {
    let query = Query {
        before: asked.before.as_deref().map(arguments::time).transpose()?,
        backup: asked.backup.clone(),
        cluster: asked.of_cluster.clone(),
        credentials: asked.credentials.clone(),
        ..query(sandbox, target)
    };
    if !sandbox.outside().is_up() {
        let place =
            asked.from.as_ref().context("no cluster runs here, so name a repository or an archive with --from")?;
        return Catalog::of_repository(query, place);
    }
    let wants_backup = [&asked.before, &asked.backup, &asked.from, &asked.of_cluster].iter().any(|flag| flag.is_some());
    let claims = claims_in(&local::read(sandbox.outside(), &target.namespace, &KINDS)?);
    if wants_backup || part_of(&claims, target).is_empty() {
        let mut catalog = backups::open(query, asked.from.as_deref())?;
        catalog.read_records()?;
        return Ok(catalog);
    }
    now::require_replicas(sandbox.outside(), target)?;
    let name = format!("sandbox-{:016x}", stead_io::random::number()?);
    sandbox.record.backup = Some(name.clone());
    sandbox.save()?;
    let spec = if target.kind == SET {
        BackupSpec::of_set(&target.name)
    } else {
        BackupSpec { application: Some(target.to_string()), ..BackupSpec::default() }
    };
    let backup = spec.object(json!({"namespace": target.namespace, "name": name}));
    sandbox.outside().create_object(SET_BACKUP, &backup, "stead")?;
    let key = Key::new(SET_BACKUP, &target.namespace, &name);
    during("taking snapshots", |_| now::await_end(sandbox.outside(), &key))?;
    of_local_backup(sandbox, target, &name)
}

pub fn of_local_backup(sandbox: &Sandbox, target: &Target, name: &str) -> Result<Catalog> {
    let mut catalog = Catalog::new(Query { backup: Some(name.into()), ..query(sandbox, target) });
    catalog.add_findings(sandbox.outside())?;
    catalog.add_local(sandbox.outside())?;
    catalog.entries.retain(|entry| entry.point.form == Form::Backup);
    catalog.entries.truncate(1);
    ensure!(!catalog.entries.is_empty(), "backup {name} is gone");
    catalog.cluster = catalog.query.own.clone().unwrap_or_default();
    Ok(catalog)
}
