//! The server's jobs for SetBackups and SetRestores. The record of a set's backup is the SetBackup itself.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result};
use stead_api::{Key, Object, Verb};
use stead_backup::orders::Order;
use stead_control::facts::backup::schedule_of;
use stead_control::facts::list;
use stead_control::names::SNAPSHOT_CONTENT;
use stead_control::{configuration, repository, stored_backup};
use stead_host::workspace::Workspace;
use stead_io::channel::Watcher;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory;
use stead_kinds::stead::Phase;
use stead_repository::{Access, Backup, Member, RECORD, Run, Task, keep_one_cluster};

use super::chores::text_of;
use super::{Machines, access_to, expiry, identity, progress_status};
use crate::api::{self, Subject};

const FILE: &str = "setbackup.json";
/// The data for each entry of `status.configuration`. It is apart, because a SetRestore shows all of the other file.
const CONFIGURATION_FILE: &str = "configuration.json";

pub fn member(claim: &str) -> String {
    format!("claims/{claim}")
}

fn open(subject: &Subject, watcher: Watcher) -> Result<(Access, Vec<Backup>)> {
    let snapshot = subject.server.snapshot();
    access_to(&snapshot, repository::of(&snapshot, &subject.object).map_err(anyhow::Error::msg)?)?.open(false, watcher)
}

pub fn upload(subject: &Subject) -> Result<()> {
    let (object, value) = (&subject.object, subject.object.value());
    if Phase::of(object) != Phase::Uploading
        || ["id", "repositoryError"].iter().any(|field| value["status"][*field].is_string())
    {
        return Ok(());
    }
    let is_its = |schedule: &Object| {
        let spec = &schedule.value()["spec"];
        spec["schedule"].is_string()
            && ["statefulSet", "repository", "ordinal"].iter().all(|field| spec[*field] == value["spec"][*field])
    };
    let schedule = schedule_of(object)
        .iter()
        .find_map(|key| subject.server.snapshot().get(key).cloned())
        .filter(|one| is_its(one));
    let outcome = save(subject, schedule.as_deref());
    let id = outcome.as_ref().ok().map(|(_, backup)| &backup.id);
    subject.write_status(json!({"id": id, "repositoryError": text_of(&outcome), "progress": null}))?;
    if let Ok((access, backup)) = outcome {
        expiry::expire(subject.server, &access, &backup, &mut |_| Ok(()));
    }
    Ok(())
}

fn save(subject: &Subject, schedule: Option<&Object>) -> Result<(Access, Backup)> {
    let series = schedule.map_or("", |schedule| &schedule.meta.uid);
    let (Subject { server, object }, value, watcher) =
        (subject, subject.object.value(), &mut subject.watcher(progress_status));
    let (access, known) = open(subject, watcher)?;
    let mut backup = Backup::new(
        stead_io::random::number()?,
        &object.key.name,
        series,
        value["status"]["startTime"].as_str().unwrap_or_default().parse()?,
    );
    (backup.namespace, backup.set) =
        (object.key.namespace.to_string(), value["spec"]["statefulSet"].as_str().unwrap_or_default().into());
    backup.cluster = identity(*server)?;
    let repository = repository::of(&server.snapshot(), object).map_err(anyhow::Error::msg)?.clone();
    backup.policy = schedule.map(|schedule| expiry::policy_of_set(schedule, &repository, &known, &backup));
    // The server may have died between the record and the status.
    let is_same = |other: &Backup| {
        backup.cluster.owns(other)
            && other.namespace == backup.namespace
            && other.name == backup.name
            && other.time == backup.time
    };
    if let Some(same) = known.into_iter().find(is_same) {
        return Ok((access, same));
    }
    let (mut by_node, mut machines) = (BTreeMap::<String, BTreeMap<String, String>>::new(), Machines::default());
    for volume in list(&value["status"]["volumes"]) {
        let content = server
            .snapshot()
            .find(SNAPSHOT_CONTENT, "", volume["content"].as_str().unwrap_or_default())
            .cloned()
            .context("a snapshot is gone")?;
        let snapshots = by_node.entry(stead_node::node_of_directory(&content).unwrap_or_default()).or_default();
        snapshots.insert(member(volume["claim"].as_str().unwrap_or_default()), directory::name(&content));
    }
    by_node.keys().try_for_each(|node| machines.add(*server, node))?;
    let mut value = value.clone();
    let excluded = super::exclusions::announce(subject, &mut value["status"])?;
    let order = |node: &str| Order::SaveSnapshots {
        access: access.clone(),
        backup: backup.clone(),
        node: node.into(),
        snapshots: by_node[node].clone(),
        excluded: excluded.clone(),
    };
    backup.bytes = machines.call::<u64>(order, watcher)?.iter().sum();
    let (members, workspace): (Vec<String>, _) =
        (by_node.into_values().flat_map(BTreeMap::into_keys).collect(), Workspace::create(server.data_dir())?);
    backup.volumes = members.len() as u64;
    fs::write(workspace.directory().join(FILE), json!({"spec": value["spec"], "status": value["status"]}).to_bytes())?;
    stead_io::files::write_private(&workspace.directory().join(CONFIGURATION_FILE), &read_copies(subject)?.to_bytes())?;
    access.run::<()>(&Task::Commit { backup: backup.clone(), record: workspace.directory(), members }, watcher)?;
    Ok((access, backup))
}

pub fn read_record(subject: &Subject) -> Result<()> {
    if subject.object.value()["status"]["backup"].is_object() {
        return Ok(());
    }
    let outcome = record_of(subject);
    subject.write_status(json!({"repositoryError": text_of(&outcome), "backup": outcome.ok()}))
}

fn record_of(subject: &Subject) -> Result<Value> {
    let (key, spec, watcher) =
        (&subject.object.key, &subject.object.value()["spec"], &mut subject.watcher(|_| json!({})));
    let ((access, mut backups), namespace) =
        (open(subject, watcher)?, spec["fromNamespace"].as_str().unwrap_or(&key.namespace));
    let is_it = |one: &Backup| {
        !one.set.is_empty() && one.namespace == namespace && (spec["backup"] == *one.name || spec["backup"] == *one.id)
    };
    backups.retain(is_it);
    keep_one_cluster(&mut backups, Some(&identity(subject.server)?)).context("name the backup by its id")?;
    let backup = backups
        .pop()
        .with_context(|| format!("the repository has no backup {} of namespace {namespace}", spec["backup"]))?;
    let workspace = Workspace::create(subject.server.data_dir())?;
    let path = workspace.directory().join(RECORD);
    let members = vec![Member { name: RECORD.into(), path: path.clone(), stamps: None }];
    access.run::<()>(&Task::Restore { backup: backup.id.clone(), members }, watcher)?;
    let mut record: Value = serde_json::from_slice(&fs::read(path.join(FILE))?)?;
    record["status"]["id"] = json!(backup.id);
    record["status"]["cluster"] = json!(backup.cluster.label());
    stored_backup::refer_to(&mut record["status"], "SetRestore", &key.name);
    if !list(&record["status"]["configuration"]).is_empty() {
        let data: Value = serde_json::from_slice(&fs::read(path.join(CONFIGURATION_FILE))?)?;
        write_copies(subject, &mut record["status"]["configuration"], &data);
    }
    Ok(record)
}

fn read_copies(subject: &Subject) -> Result<Value> {
    let snapshot = subject.server.snapshot();
    let read = |entry: &Value| {
        if entry["copy"].is_null() {
            return Ok(Value::Null);
        }
        let copy = configuration::find_copy(&snapshot, &subject.object.key.namespace, entry);
        let copy = copy.with_context(|| format!("the copy of {} was deleted", entry["name"]))?;
        Ok(configuration::data_of(&copy.value()))
    };
    list(&subject.object.value()["status"]["configuration"]).iter().map(read).collect()
}

/// Gives a SetRestore the copies that its author may have.
fn write_copies(subject: &Subject, entries: &mut Value, data: &Value) {
    let restore = &subject.object;
    for (entry, data) in entries.as_array_mut().into_iter().flatten().zip(list(data)) {
        let kind = configuration::kind_of(entry);
        if data.is_null() || !configuration::may_copy(restore, kind) {
            continue;
        }
        let copy = configuration::new_copy(restore, entry, data);
        entry["copy"] = copy["metadata"]["name"].clone();
        let request = api::request(Verb::Create, &Key::new(kind, &restore.key.namespace, ""), "", copy);
        if configuration::find_copy(&subject.server.snapshot(), &restore.key.namespace, entry).is_none()
            && let Err(error) = subject.server.write_as_leader(request)
        {
            entry["reason"] = json!(format!("{error:#}"));
        }
    }
}
