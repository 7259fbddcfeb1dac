//! `stead protect`: gives a StatefulSet a schedule of backups with retention and a weekly drill.

use anyhow::{Result, ensure};
use stead_api::document::print_yaml;
use stead_json::{Value, json};
use stead_safety::protection::Protection;

use crate::flags::Protect;
use crate::{client, kubeconfig, rights, tell};

pub fn run(asked: &Protect) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let (kind, set) = asked.set.split_once('/').unwrap_or(("sts", &asked.set));
    ensure!(
        ["sts", "statefulset", "statefulsets"].contains(&kind.to_lowercase().trim_end_matches(".apps")),
        "{} is no StatefulSet such as sts/db; other claims are backed up with the cluster: `stead backup --help`",
        asked.set
    );
    let namespace = asked.namespace.clone().or_else(|| Some(kubeconfig::access::find(None, data_dir).ok()?.namespace));
    let protection =
        Protection { namespace: namespace.as_deref().unwrap_or("default"), set, repository: asked.to.as_deref() };
    ensure!(
        protection.repository.is_none_or(is_name),
        "--to takes the name of a BackupRepository, which has the URL: `kubectl explain backuprepository.spec`"
    );
    for name in [protection.namespace, set] {
        ensure!(is_name(name), "{name:?} is no name of an object");
    }
    let mut schedule = protection.schedule();
    if asked.print {
        customize(&mut schedule, asked);
        tell!("{}", print_yaml(&schedule).trim_end());
        return Ok(());
    }
    rights::check_api(data_dir)?;
    check_targets(asked, &protection)?;
    let send = |method: &str, path: &str, body: &Value| {
        client::accepted(client::request(data_dir, method, path, "application/json", &body.to_string())?)
    };
    let name = protection.name();
    let path = format!("{}/{name}", protection.collection());
    let found = client::request(data_dir, "GET", &path, "", "")?;
    if found.0 == 404 {
        customize(&mut schedule, asked);
        send("POST", &protection.collection(), &schedule)?;
        let first = send("POST", &protection.collection(), &protection.first_backup(&schedule))?;
        let first = first["metadata"]["name"].as_str().unwrap_or_default();
        tell!(
            "SetBackup {first} is the first backup. It has yet to finish and to pass its drill, and stays until you delete it."
        );
    } else {
        // Only the given flags change, so that running this again never shortens the retention.
        schedule = client::accepted(found)?;
        let is_same =
            schedule["spec"]["statefulSet"] == *set && schedule["spec"]["repository"].as_str() == protection.repository;
        ensure!(
            is_same && schedule["spec"]["schedule"].is_string(),
            "another SetBackup has the name {name}; use --print, and rename it"
        );
        customize(&mut schedule, asked);
        send("PUT", &path, &schedule)?;
    }
    let spec = &schedule["spec"];
    tell!("SetBackup {name} backs {set} up at {} (UTC). `stead status` says what {set} survives.", spec["schedule"]);
    if asked.to.is_none() {
        tell!(
            "These backups share the disks of the volumes. Against a lost machine, name a BackupRepository with --to."
        );
    }
    Ok(())
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}

fn customize(schedule: &mut Value, asked: &Protect) {
    let spec = &mut schedule["spec"];
    if let Some(times) = &asked.schedule {
        spec["schedule"] = json!(times);
    }
    if let Some(count) = asked.keep {
        spec["keep"] = json!(count);
    }
    if let Some(command) = &asked.check {
        spec["drill"]["command"] = json!(["sh", "-c", command]);
    }
}

/// A schedule with a typing error would fail only at its first time.
fn check_targets(asked: &Protect, protection: &Protection) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let Protection { namespace, set, repository } = protection;
    let spec = &client::get(data_dir, &format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}"))?["spec"];
    let mut volumes = spec["template"]["spec"]["volumes"].as_array().into_iter().flatten();
    ensure!(
        spec["volumeClaimTemplates"][0].is_object() || volumes.any(|one| one["persistentVolumeClaim"].is_object()),
        "{set} has no claims to back up; give it a volumeClaimTemplate"
    );
    let Some(name) = repository else { return Ok(()) };
    let answer = client::request(data_dir, "GET", &format!("/apis/stead.local/v1/backuprepositories/{name}"), "", "")?;
    // A tenant may use a repository without seeing it.
    if answer.0 != 403 {
        let repository = client::accepted(answer)?;
        let failure = &repository["status"]["openError"];
        ensure!(failure.is_null(), "the repository {name} does not open: {failure}");
        let spec = &repository["spec"];
        let is_open = spec["namespaces"].as_array().is_none_or(|all| all.iter().any(|one| one == *namespace));
        ensure!(is_open && spec["access"] != "ReadOnly", "the repository {name} takes no backups of {namespace}");
    }
    Ok(())
}
