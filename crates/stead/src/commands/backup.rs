//! `stead backup`: a whole cluster in one archive, which is a data directory for any machine.

pub mod drill;
pub mod hook_failure;
pub mod identity;
pub mod now;
mod output;
pub mod repository;
mod schedule;
pub mod unlisted;

use std::fs;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use stead_backup_format::archive::Archive;
use stead_backup_format::manifest;
use stead_backup_format::manifest::Manifest;
use stead_cli::flags::{Backup, Place};
use stead_client::Client;
use stead_client::routes::backup::Prepared;
use stead_file_tree::archive::Writer;
use stead_host::workspace::Workspace;

use self::hook_failure::HookFailure;
use super::delegated;
use super::restore::arguments;
use crate::terminal::confirm::Consent;
use crate::terminal::progress::during;
use crate::{complain, tell};

/// Flags that people type as verbs, where they are the name of an archive.
const VERBS: [&str; 7] = ["list", "verify", "prune", "forget", "drill", "extract", "take-over"];

/// # Errors
/// When the cluster is down, a volume is missing, or the backup cannot be written.
pub fn run(mut asked: Backup) -> Result<()> {
    let data_dir = &asked.cluster.data_dir.clone();
    if let Some(file) = &asked.file
        && let Some(text) = arguments::resembles_target(file)
    {
        let target = arguments::target(text, asked.namespace.as_deref(), data_dir)?;
        // A project may have a directory `deploy`, and a script may write its archives there.
        if !file.parent().is_some_and(Path::is_dir) || super::protect::has_claims(Client::new(data_dir), &target)? {
            return now::run(&asked, target);
        }
    }
    ensure!(
        asked.namespace.is_none(),
        "--namespace is for an application such as sts/db; ns/NAME backs a namespace up"
    );
    if asked.to.is_some()
        && let Some(file) = asked.file.take()
    {
        ensure!(
            file == Path::new("cluster"),
            "{} is no application such as sts/db, and an archive cannot be used with --to",
            file.display()
        );
    }
    let places = if asked.extract.is_some() {
        vec![&mut asked.extract]
    } else {
        vec![&mut asked.to, &mut asked.verify, &mut asked.file]
    };
    for place in places.into_iter().flatten() {
        arguments::resolve(place, data_dir);
    }
    if let Some(Some(place)) = &mut asked.list {
        *place = arguments::place(place, data_dir);
    }
    perform(&asked)
}

pub fn flags_for(place: &Place) -> Backup {
    Backup { cluster: place.cluster.clone(), credentials: place.credentials.clone(), ..Backup::default() }
}

pub fn url_of(place: &Place) -> Result<String> {
    let url = arguments::repository_url(&place.name, &place.cluster.data_dir).unwrap_or(place.name.clone());
    ensure!(stead_backup_restic::Access::is_url(&url), "{url} is no repository; `stead repository list` shows them");
    Ok(url)
}

fn perform(asked: &Backup) -> Result<()> {
    if let Some(source) = &asked.extract {
        return super::restore::extract::run(asked, source);
    }
    // The parser does not ask for a flag that conflicts with one that is given.
    ensure!(
        asked.claim.is_none() && asked.path.is_empty() && asked.backup.is_none() && asked.of_cluster.is_none(),
        "these flags need --extract"
    );
    if let Some(name) = &asked.drill {
        return drill::run(&asked.cluster.data_dir, name);
    }
    let url =
        [&asked.verify, &asked.to, &asked.file].into_iter().flatten().find_map(|argument| repository::url_in(argument));
    if let Some(listed) = &asked.list {
        return repository::list(asked, listed.as_deref().or(asked.to.as_ref().and_then(|to| to.to_str())));
    }
    if asked.take_over {
        return identity::take_over(&asked.cluster.data_dir);
    }
    if let Some(path) = asked.to.as_ref().or(asked.file.as_ref()).filter(|path| url.is_none() && !path.exists()) {
        let path = path.to_string_lossy();
        ensure!(
            !repository::resembles_url(&path),
            "{path} is no repository; write s3://BUCKET/PATH or local:/DIRECTORY, or ./{path} for an archive"
        );
    }
    let needs_url = asked.forget.is_some()
        || asked.prune
        || asked.credentials.is_some()
        || asked.keep_daily.or(asked.keep_weekly).or(asked.keep_monthly).is_some();
    match (url, &asked.verify, &asked.to, &asked.file) {
        (Some(url), Some(_), ..) => repository::verify(asked, url),
        (Some(url), ..) => match &asked.forget {
            Some(id) => repository::forget(asked, url, id, Consent::Given),
            None if asked.prune => repository::prune(asked, url, None),
            None => schedule::repeat(asked, url, || repository::write(asked, url)),
        },
        _ if needs_url => bail!("these flags are for a repository: --to s3://BUCKET/PATH or --to local:/DIRECTORY"),
        (_, Some(file), ..) => verify(file),
        (.., Some(directory), _) => {
            if !directory.exists() && !directory.as_os_str().as_encoded_bytes().contains(&b'/') {
                let name = directory.to_string_lossy();
                // Only the server knows the repositories, and a directory would hide one from now on.
                Client::new(&asked.cluster.data_dir).status()?;
                if let Some(meant) = super::missing::repository_like(Client::new(&asked.cluster.data_dir), &name) {
                    bail!("there is no repository {name}; did you mean {meant}? For a directory, write ./{name}");
                }
                complain!("stead: there is no repository {name}, so this makes a directory for archives of that name");
            }
            schedule::repeat(asked, &std::path::absolute(directory)?.display().to_string(), || {
                schedule::write_and_rotate(asked, directory)
            })
        }
        (.., Some(file)) => {
            let manifest = write_archive(&asked.cluster.data_dir, asked.volumes, file)?;
            if let Some(verb) = VERBS.iter().find(|verb| file == Path::new(verb)) {
                complain!("stead: the file {verb} has the cluster's keys; did you mean `stead backup --{verb}`?");
            }
            HookFailure::check(&manifest)
        }
        _ => bail!("name a file, or a directory with --to"),
    }
}

/// A workspace that the running server removes if this command is killed.
pub fn workspace_with_server(data_dir: &Path) -> Result<Workspace> {
    let client = Client::new(data_dir);
    client.status()?;
    let workspace = Workspace::create(data_dir).with_context(|| format!("write to {}", data_dir.display()))?;
    match client.share_workspace(workspace.name()) {
        Ok(()) => Ok(workspace),
        Err(error) if error.code() == Some(404) => bail!(
            "the server is of an earlier release; `stead down --keep-containers && stead up` replaces it while pods run on"
        ),
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn write_archive(data_dir: &Path, has_volumes: bool, file: &Path) -> Result<Manifest> {
    let client = Client::new(data_dir);
    let is_stdout = file == Path::new("-");
    ensure!(!is_stdout || !io::stdout().is_terminal(), "a terminal cannot show an archive; name a file, or pipe it on");
    if !is_stdout && delegated::is_possible(data_dir) {
        let words = ["backup".into(), "-".into(), format!("--volumes={has_volumes}")];
        output::write_file(file, |out: &mut dyn Write| {
            let code = delegated::run(data_dir, &words, out)?;
            ensure!(matches!(code, 0 | HookFailure::EXIT_CODE), "{} was not written", file.display());
            Ok(())
        })?;
        return Ok(Archive::open(file, None, None)?.contents.manifest);
    }
    let workspace = workspace_with_server(data_dir)?;
    let prepared = during("preparing the backup", |_| client.prepare_backup(workspace.name(), has_volumes))?;
    let manifest: Manifest = serde_json::from_slice(&fs::read(workspace.directory().join(manifest::FILE))?)?;
    let write = |out: &mut dyn Write| write(&workspace, &prepared, out);
    during("writing the backup", |_| {
        if is_stdout { write(&mut io::stdout().lock()) } else { output::write_file(file, write) }
    })
    .with_context(|| format!("write {}", file.display()))?;
    unlisted::note_archive(client, &manifest, file);
    // Standard output may be the archive.
    complain!("{}", summary(file, &prepared));
    tell_gaps(&manifest, Duration::from_millis(prepared.paused_milliseconds));
    if !has_volumes && client.get("/api/v1/persistentvolumes?limit=1").is_ok_and(|list| !list["items"][0].is_null()) {
        complain!("stead: this backup has none of the data on the volumes; --volumes adds it");
    }
    if has_volumes && client.status().is_ok_and(|status| !status.machines.is_empty()) {
        complain!(
            "stead: the volumes of other machines are not in this backup; one with --to s3://BUCKET has those of all"
        );
    }
    Ok(manifest)
}

/// Names the volumes that a new backup lacks, and warns of a long pause.
pub(crate) fn tell_gaps(manifest: &Manifest, paused: Duration) {
    for volume in
        manifest.volumes.iter().filter(|volume| volume.is_notable() || volume.path.is_some() && volume.files == 0)
    {
        complain!("stead: {volume}");
    }
    tell_images(&manifest.loaded_images);
    manifest.missed_hooks.iter().for_each(|line| complain!("stead: {line}"));
    stead_node::action::long_pause(paused).iter().for_each(|text| complain!("stead: {text}"));
}

pub fn tell_images(loaded: &std::collections::BTreeSet<String>) {
    if !loaded.is_empty() {
        let images = Vec::from_iter(loaded.iter().cloned()).join(", ");
        complain!(
            "stead: backups have no images, and no registry has these, so keep the files that you loaded: {images}"
        );
    }
}

fn summary(file: &Path, prepared: &Prepared) -> String {
    let name = if file == Path::new("-") { Path::new("the archive") } else { file };
    let mut text = format!("wrote {}: {} objects", name.display(), prepared.objects);
    if let volumes @ 1.. = prepared.volumes {
        let mebibytes = prepared.volume_bytes.div_ceil(1 << 20);
        text += &format!(
            ", {volumes} volumes with {mebibytes} MiB, whose pods were paused for {} ms",
            prepared.paused_milliseconds
        );
    }
    text
}

/// The volumes come last, so that a reader knows which of them it needs.
fn write(workspace: &Workspace, prepared: &Prepared, out: &mut dyn Write) -> Result<()> {
    let mut archive = Writer::new(BufWriter::with_capacity(1 << 20, out));
    archive.tree(&workspace.directory())?;
    for (member, place) in prepared.staged.as_ref().context("the server has not prepared a backup")? {
        archive.add(place, member.as_bytes())?;
    }
    Ok(archive.finish().map(drop)?)
}

fn verify(file: &Path) -> Result<()> {
    ensure!(
        file == Path::new("-") || file.exists() && !file.is_dir(),
        "{} is neither a repository nor the file of an archive; `stead backups` lists both",
        file.display()
    );
    let mut archive = Archive::open(file, None, None)?;
    during("reading the backup", |_| archive.read_volumes(|_| Ok(None)))?;
    archive.contents.manifest.volumes.iter().for_each(|volume| tell!("{volume}"));
    archive.check_volumes()?;
    let volumes = match archive.contents.manifest.has_volumes {
        true => format!(
            "{} volumes",
            archive.contents.manifest.volumes.iter().filter(|volume| volume.member.is_some()).count()
        ),
        false => "made without --volumes".into(),
    };
    tell!("{} is intact: {} objects, {volumes}", file.display(), archive.contents.object_count);
    Ok(())
}
