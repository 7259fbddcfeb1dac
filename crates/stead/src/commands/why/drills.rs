//! What a drill under way waits for. Its pods are in another cluster, which the server's findings do not cover.

use anyhow::Result;
use stead_client::Client;
use stead_client::routes::findings::Finding;
use stead_control::names::SET_BACKUP;
use stead_host::rootless::sealed;
use stead_kinds::stead::drill::DrillPhase;
use stead_kinds::stead::set_backup::SetBackup;
use stead_planner::application;
use stead_planner::target::Target;

use super::log;
use crate::commands::sandbox::OF_DRILL;
use crate::commands::sandbox::warden::Record;

/// Notes on the drill of an application, or on that of a SetBackup.
pub fn notes(client: Client, asked: &Target) -> Result<Vec<Finding>> {
    let mut notes = Vec::new();
    for object in client.objects_in(SET_BACKUP, &asked.namespace)? {
        let Ok(SetBackup { spec, status }) = SetBackup::of_value(&object) else { continue };
        let Some(target) = application::of_backup(&spec, &asked.namespace) else { continue };
        let own = Target::of(&object);
        let is_named = asked.kind.trim_end_matches('s') == own.kind && asked.name == own.name;
        if !is_named && !asked.contains(&target) {
            continue;
        }
        let note = |what: String, next: String| {
            let Target { namespace, name, .. } = own.clone();
            Finding { kind: "SetBackup".into(), namespace, name, uids: Vec::new(), what, next, log: None }
        };
        if !status.drill.is_running() {
            let again = format!("remove the cause, and run `stead drill {}`", own.arguments());
            notes.extend(status.drill_error.map(|why| note(format!("has failed its last drill: {why}"), again)));
            continue;
        }
        let begun = status.drill.start_time.unwrap_or_default();
        let work = match status.drill.phase {
            Some(DrillPhase::Checking) => "repeats its check",
            _ => "waits for its data or its pods",
        };
        let timeout = SetBackup { spec, status: status.clone() }.drill_spec().timeout();
        let next = format!(
            "it fails after {timeout} s; if its pods need a step before they are ready, use `stead protect --prepare`"
        );
        notes.push(note(format!("has had a drill since {begun:.0}, which {work}"), next));
        match &status.drill.namespace {
            Some(namespace) => notes.extend(in_namespace(client, namespace)?),
            None => notes.extend(in_sandbox(client, &target)?),
        }
    }
    Ok(notes)
}

/// A namespace has one drill at a time. Its sandbox is on the leading server.
fn in_sandbox(client: Client, target: &Target) -> Result<Vec<Finding>> {
    for dir in sealed::all(client.data_dir) {
        let is_of_drill = dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with(OF_DRILL));
        let is_own = Record::read(&dir).is_some_and(|record| record.namespace == target.namespace);
        if is_of_drill && is_own && Client::new(&dir).is_up() {
            return in_namespace(Client::new(&dir), &target.namespace);
        }
    }
    Ok(Vec::new())
}

fn in_namespace(client: Client, namespace: &str) -> Result<Vec<Finding>> {
    let mut found = client.explain("namespace", "", namespace)?.items;
    for finding in &mut found {
        log::attach(client.data_dir, finding);
        finding.what.insert_str(0, "of the drill ");
        // Its commands would act on the original.
        finding.next = "if that lasts, correct it in the original, take a backup, and run `stead drill`".into();
    }
    Ok(found)
}
