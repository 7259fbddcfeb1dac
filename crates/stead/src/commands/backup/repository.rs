//! `stead backup` with a repository: writes, lists, verifies, forgets and prunes backups, and opens one for
//! `stead restore`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use stead_backup_restic::retention::{self, Verdicts};
use stead_backup_restic::{
    Access, Backup, LOCK_WAIT, Mode, Report, Retention, Run, Spelling, Task, parse_settings, unquoted,
};
use stead_cli::flags::Backup as Flags;
use stead_client::Client;
use stead_control::names::REPOSITORY;
use stead_io::channel::Watcher;
use stead_json::{Value, json};
use stead_kinds::patch;
use stead_kinds::stead::repository::{BackupRepository, RepositoryStatus};
use stead_transfer::manifest::Gap;
use stead_transfer::protocol::{Answer, ClusterBackup, Order, unexpected};
use stead_transfer_io::session::Session;

use crate::terminal::confirm::{Consent, warn_of};
use crate::terminal::progress;
use crate::terminal::table::Table;
use crate::{complain, tell};

const CREDENTIALS_BYTES_MAX: u64 = 1 << 20;

pub fn url_in(argument: &Path) -> Option<&str> {
    argument.to_str().filter(|text| Access::is_url(text))
}

/// Whether a path was probably meant as a repository. An archive there would have neither volumes nor encryption.
pub fn resembles_url(path: &str) -> bool {
    const OF_RESTIC: [&str; 9] = ["local", "s3", "sftp", "rest", "rclone", "b2", "gs", "azure", "swift"];
    let Some((scheme, rest)) = path.split_once(':') else { return false };
    !scheme.contains('/') && (rest.starts_with('/') || OF_RESTIC.contains(&&*scheme.to_lowercase()))
}

pub fn during<T>(what: &str, work: impl FnOnce(Watcher) -> Result<T>) -> Result<T> {
    progress::during(what, |shown| {
        work(&mut |progress| {
            shown.set(progress.done, progress.total);
            Ok(())
        })
    })
    .inspect_err(|error| {
        // The command may have files to remove from that disk before it can tell its error.
        if let Some(stall) = error.downcast_ref::<io::Error>().filter(|cause| cause.kind() == io::ErrorKind::TimedOut) {
            complain!("stead: {stall}");
        }
    })
}

pub fn of_cluster(data_dir: &Path) -> Result<Vec<Access>> {
    let answer = Session::of_command(data_dir, "")?.call(Order::Repositories, &mut |_| Ok(()))?;
    let Answer::Repositories(all) = answer else { return Err(unexpected().into()) };
    Ok(all)
}

/// The modes that the cluster's BackupRepositories give this storage, even those whose Secret is missing.
pub fn declared_modes(client: Client, access: &Access) -> Result<Vec<Mode>> {
    let mut modes = Vec::new();
    for object in client.objects(REPOSITORY, "")? {
        match BackupRepository::of_value(&object) {
            Ok(repository) if repository.is_at(&access.url, access.id.as_deref()) => modes.push(repository.spec.access),
            Err(error) if object["spec"]["url"] == *access.url => return Err(error.into()),
            // A malformed object for another place must not stop backups.
            _ => {}
        }
    }
    Ok(modes)
}

/// The most that the cluster's BackupRepositories let it do with this storage. Without any, it may do everything.
pub fn widest_mode(client: Client, access: &Access) -> Result<Mode> {
    let modes = declared_modes(client, access)?;
    let widest = [Mode::ReadWrite, Mode::AppendOnly, Mode::ReadOnly].into_iter().find(|mode| modes.contains(mode));
    Ok(widest.unwrap_or(Mode::ReadWrite))
}

/// The cluster may not write to the repository with this URL.
#[derive(Debug)]
pub struct ReadOnly(String);

impl std::fmt::Display for ReadOnly {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} is read-only for this cluster", self.0)
    }
}

impl std::error::Error for ReadOnly {}

fn read_text(file: &Path) -> Result<String> {
    let mut text = String::new();
    File::open(file)
        .and_then(|file| file.take(CREDENTIALS_BYTES_MAX).read_to_string(&mut text))
        .with_context(|| format!("read {}", file.display()))?;
    ensure!((text.len() as u64) < CREDENTIALS_BYTES_MAX, "{} has more than 1 MiB", file.display());
    Ok(text)
}

/// The variables of the file, or else of the environment.
pub fn read_settings(credentials: Option<&Path>) -> Result<BTreeMap<String, String>> {
    let mut settings: BTreeMap<String, String> = match credentials {
        Some(file) => parse_settings(&read_text(file)?).with_context(|| file.display().to_string())?,
        None => std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .collect(),
    };
    for (variable, setting) in [("RESTIC_PASSWORD_FILE", "RESTIC_PASSWORD"), ("RESTIC_CACERT", "ca.crt")] {
        if let Some(file) = settings.get(variable) {
            settings.insert(
                setting.into(),
                read_text(Path::new(unquoted(file)))?.trim_start_matches('\u{feff}').trim().into(),
            );
        }
    }
    Ok(settings)
}

/// The secrets come from the file, else from the environment, else from the cluster's BackupRepository with this URL.
fn access(data_dir: &Path, url: &str, credentials: Option<&Path>) -> Result<Access> {
    let settings = read_settings(credentials)?;
    if credentials.is_some() || settings.contains_key("RESTIC_PASSWORD") {
        let is_in_line = credentials.is_some() && !settings.contains_key("RESTIC_PASSWORD_FILE");
        return Access::new(url, &settings, if is_in_line { Spelling::EnvFile } else { Spelling::Literal });
    }
    let known = of_cluster(data_dir).unwrap_or_default().into_iter().find(|access| access.url == url);
    known.context(
        "name a file with RESTIC_PASSWORD=… and the AWS_ variables in --credentials, or set them in the environment",
    )
}

pub fn open(data_dir: &Path, url: &str, credentials: Option<&Path>, may_create: bool) -> Result<(Access, Vec<Backup>)> {
    // Only a server makes that directory.
    let cache = Some(data_dir.join(stead_backup_restic::CACHE)).filter(|cache| cache.exists());
    let access = Access { cache, ..access(data_dir, url, credentials)? };
    during("opening the repository", |watcher| access.open(may_create, watcher))
}

fn retention_of(asked: &Flags) -> Option<Retention> {
    let [last, daily, weekly, monthly] =
        [asked.keep, asked.keep_daily, asked.keep_weekly, asked.keep_monthly].map(|count| count.map_or(0, usize::from));
    Some(Retention { last, daily, weekly, monthly }).filter(|rule| *rule != Retention::default())
}

pub fn write(asked: &Flags, url: &str) -> Result<()> {
    let mut session = Session::of_command(&asked.cluster.data_dir, "")?;
    // A directory that had a repository may be a disk that is not mounted.
    let is_new = !stead_backup_format::schedules::has_succeeded(&asked.cluster.data_dir, url);
    let (mut access, _) = open(&asked.cluster.data_dir, url, asked.credentials.as_deref(), is_new)?;
    // Credentials on the command line bring no mode.
    if access.mode == Mode::ReadWrite {
        access.mode = widest_mode(Client::new(&asked.cluster.data_dir), &access)?;
    }
    ensure!(access.mode != Mode::ReadOnly, ReadOnly(url.into()));
    let is_added = !declared_modes(Client::new(&asked.cluster.data_dir), &access)?.is_empty();
    let retention = retention_of(asked);
    if retention.is_some() && access.mode == Mode::AppendOnly {
        complain!(
            "stead: this cluster may only append, so the --keep rules take effect at the next `stead repository prune`"
        );
    }
    during("waiting for a pruning to end", |watcher| access.run::<()>(&Task::AwaitPruning, watcher))?;
    let answer =
        during("writing the backup", |watcher| session.call(Order::BackUpCluster { access, retention }, watcher))?;
    let Answer::BackedUp(made) = answer else { return Err(unexpected().into()) };
    let ClusterBackup { backup, objects, paused_milliseconds: paused, .. } = &*made;
    if !is_added {
        super::unlisted::note(Client::new(&asked.cluster.data_dir), &made.manifest, backup.time, url);
    }
    let name = &backup.name;
    let volumes = backup.volumes;
    let mebibytes = backup.bytes.div_ceil(1 << 20);
    tell!(
        "wrote {name} to {url}: {objects} objects, {volumes} volumes with {mebibytes} MiB, whose pods were paused for {paused} ms"
    );
    // The error below has the real reason for the volumes of a machine that has failed.
    let mut shown = made.manifest.clone();
    shown.volumes.retain(|volume| made.failed_uploads.is_empty() || volume.gap() != Some(Gap::Elsewhere));
    super::tell_gaps(&shown, Duration::from_millis(*paused));
    if let Some(why) = &made.prune_error {
        complain!("stead: the backup is written, but the pruning has failed: {why}");
    }
    let hooks = super::HookFailure::check(&made.manifest);
    if let Err(gaps) = made.require_complete() {
        hooks.unwrap_or_else(|why| complain!("stead: {why}"));
        return Err(gaps.into());
    }
    hooks
}

pub fn list(asked: &Flags, url: Option<&str>) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let all =
        url.map_or_else(|| of_cluster(data_dir), |url| Ok(vec![access(data_dir, url, asked.credentials.as_deref())?]))?;
    ensure!(
        !all.is_empty(),
        "the cluster has no BackupRepository with its Secret; name a repository: stead backup --list s3://BUCKET/PATH"
    );
    for access in all {
        let (_, backups) = during("opening the repository", |watcher| access.open(false, watcher))?;
        tell!("{}\n{}", access.url, table(&backups, &retention::judge_all(&backups, None, stead_io::clock::now())));
    }
    Ok(())
}

fn table(backups: &[Backup], verdicts: &Verdicts) -> String {
    let mut table = Table::new(&["name", "id", "time", "of", "volumes", "size", "cluster", "kept"]);
    for backup in backups {
        let subject =
            if backup.set.is_empty() { "cluster".into() } else { format!("set {}/{}", backup.namespace, backup.set) };
        let flaw = match backup.damage {
            Some(_) => ", damaged",
            None if backup.is_incomplete => ", incomplete",
            None => "",
        };
        let kept = match verdicts.get(&backup.id) {
            None => "no rule".into(),
            Some(reasons) if reasons.is_empty() => "expired".into(),
            Some(reasons) => reasons.iter().map(ToString::to_string).collect::<Vec<String>>().join(", "),
        };
        let cells = [
            backup.name.clone(),
            backup.id.clone(),
            format!("{:.0}", backup.time),
            subject + flaw,
            backup.volumes.to_string(),
            format!("{}Mi", backup.bytes.div_ceil(1 << 20)),
            backup.cluster.label(),
            kept,
        ];
        table.row(cells.map(|cell| cell.replace(char::is_control, " ")));
    }
    table.to_string().trim_end().into()
}

pub fn verify(asked: &Flags, url: &str) -> Result<()> {
    let (access, backups) = open(&asked.cluster.data_dir, url, asked.credentials.as_deref(), false)?;
    let report: Report =
        during("reading the repository", |watcher| access.run(&Task::Check { part: 0, parts: 1 }, watcher))?;
    for finding in report.findings() {
        complain!("stead: {finding}");
    }
    ensure!(
        report.unreadable.is_empty() || !report.damaged.is_empty(),
        "repository {url}: it is damaged: put these files back, or remove them; all listed backups are whole"
    );
    ensure!(
        report.damaged.is_empty(),
        "repository {url}: it is damaged: {} of {} backups cannot be restored whole; a new backup may mend them, so write one and verify again",
        report.damaged.len(),
        backups.len()
    );
    tell!("{url} is intact: {} backups", backups.len());
    Ok(())
}

/// The retention of clusters that may only append. `--prune` has never asked, and gives no `consent`.
pub fn prune(asked: &Flags, url: &str, consent: Option<Consent>) -> Result<()> {
    let (access, backups) = open(&asked.cluster.data_dir, url, asked.credentials.as_deref(), false)?;
    let now = stead_io::clock::now();
    let mut verdicts = retention::judge_all(&backups, retention_of(asked), now);
    // Whoever can add files to a directory can also delete them, so the hold guards less there than in a bucket.
    if consent.is_none() && !url.starts_with("s3:") {
        retention::release_new_series(&mut verdicts, &backups, retention_of(asked), now);
    }
    if asked.dry_run {
        tell!("{}", table(&backups, &verdicts));
        return Ok(());
    }
    let forgotten = retention::expired(verdicts);
    let count = forgotten.len();
    if let Some(consent) = consent.filter(|_| count > 0) {
        let names = backups.iter().filter(|backup| forgotten.contains(&backup.id)).map(|backup| backup.name.clone());
        warn_of("These backups have expired:", &Vec::from_iter(names));
        ensure!(consent.ask("Remove them?")?, "nothing was removed; --yes agrees");
    }
    during("pruning", |watcher| access.run::<()>(&Task::Prune { forgotten, patience: LOCK_WAIT }, watcher))?;
    ask_to_reopen(&asked.cluster.data_dir, &access);
    tell!("removed {count} of {} backups from {url}", backups.len());
    Ok(())
}

pub fn forget(asked: &Flags, url: &str, id: &str, consent: Consent) -> Result<()> {
    let (access, backups) = open(&asked.cluster.data_dir, url, asked.credentials.as_deref(), false)?;
    let backup = backups.iter().find(|backup| backup.id == id).with_context(|| {
        format!("{url} has no backup with the id {id}; `stead backups` shows each id beside its name")
    })?;
    ensure!(
        consent.ask(&format!("Remove {} of {:.0}?", backup.name, backup.time))?,
        "nothing was removed; --yes agrees"
    );
    let task = Task::Prune { forgotten: vec![id.into()], patience: LOCK_WAIT };
    if let Err(error) = during("pruning", |watcher| access.run::<()>(&task, watcher)) {
        // Another damaged backup stops only the deletion of data.
        if !access.open(false, &mut |_| Ok(())).is_ok_and(|(_, listed)| listed.iter().all(|backup| backup.id != id)) {
            return Err(error);
        }
        complain!("stead: {error:#}");
    }
    ask_to_reopen(&asked.cluster.data_dir, &access);
    complain!("{} is forgotten; a pruning after a day frees its data", backup.name);
    Ok(())
}

/// Has a cluster on this machine list the repository again, so that it stops counting on backups that are gone.
pub fn ask_to_reopen(data_dir: &Path, access: &Access) {
    const REPOSITORIES: &str = "/apis/stead.local/v1/backuprepositories";
    let client = Client::new(data_dir);
    for repository in client.list::<Value>(REPOSITORIES).unwrap_or_default() {
        if RepositoryStatus::of_value(&repository).id == access.id {
            let path = format!("{REPOSITORIES}/{}/status", repository["metadata"]["name"].as_str().unwrap_or_default());
            let patch = json!({"status": Value::from(patch!(RepositoryStatus { observed_generation: None }))});
            // Without this, the cluster does so within an hour.
            let _ = client.patch(&path, &patch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_repository_is_not_taken_for_a_directory() {
        for path in ["local:backups", "locl:/backups", "S3://bucket", "https://host/bucket", "sftp:host:/backups"] {
            assert!(resembles_url(path), "{path}");
        }
        for path in ["backups", "./local:backups", "/mnt/a:/b", "backup-10:30.tar"] {
            assert!(!resembles_url(path), "{path}");
        }
    }
}
