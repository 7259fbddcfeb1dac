//! `stead backup` and `stead restore`: a whole cluster in one archive, which is a data directory for any machine.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, IsTerminal, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use stead_api::LabelSelector;
use stead_cli::flags::{Backup, DATA_DIR, Restore};
use stead_cli::progress::during;
use stead_cli::{client, complain};
use stead_host::archive;
use stead_json::Value;

mod part;
mod schedule;

/// Where an archive is unpacked before its parts get their places.
const UNPACKED: &str = "restore";
/// Moved last: with it the directory is a cluster's.
const SETTINGS: &str = "cluster.json";

/// # Errors
/// When the cluster is down, or the archive cannot be written.
pub fn backup(asked: &Backup) -> Result<()> {
    match (&asked.to, &asked.file) {
        (Some(directory), _) => schedule::run(asked, directory),
        (None, Some(file)) => write_archive(asked, file),
        (None, None) => bail!("name a file, or a directory with --to"),
    }
}

fn write_archive(asked: &Backup, file: &Path) -> Result<()> {
    let is_stdout = file == Path::new("-");
    ensure!(!is_stdout || !io::stdout().is_terminal(), "a terminal cannot show an archive; name a file, or pipe it on");
    let path = if asked.volumes { "/-/backup?volumes=true" } else { "/-/backup" };
    let prepared = during("preparing the backup", |_| client::get(&asked.cluster.data_dir, path))?;
    let directory = Prepared(prepared["directory"].as_str().context("the server has not prepared a backup")?.into());
    if is_stdout {
        drop(during("writing the backup", |_| write(&directory.0, io::stdout().lock()))?);
    } else {
        during("writing the backup", |_| write_file(&directory.0, file))
            .with_context(|| format!("write {}", file.display()))?;
    }
    // Standard output may be the archive.
    complain!("{}", summary(file, &prepared));
    if asked.volumes && !client::get(&asked.cluster.data_dir, "/-/status")?["machines"][0].is_null() {
        complain!("stead: the volumes of other machines are not in this backup");
    }
    Ok(())
}

/// A directory that is removed with this value.
struct Prepared(PathBuf);

impl Drop for Prepared {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn summary(file: &Path, prepared: &Value) -> String {
    let mut text = format!("wrote {}: {} objects", file.display(), prepared["objects"]);
    if let Some(volumes @ 1..) = prepared["volumes"].as_u64() {
        let mebibytes = prepared["volumeBytes"].as_u64().unwrap_or(0).div_ceil(1 << 20);
        text += &format!(
            ", {volumes} volumes with {mebibytes} MiB, whose pods were paused for {} ms",
            prepared["pausedMilliseconds"]
        );
    }
    text
}

/// Nobody finds half an archive under the name, and only its owner can read it: it has the cluster's keys and Secrets.
fn write_file(directory: &Path, file: &Path) -> Result<()> {
    let mut name = file.file_name().context("it is no file")?.to_owned();
    name.push(".partial");
    let partial = file.with_file_name(name);
    let out = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
    let written = if file.extension().is_some_and(|end| end == "gz" || end == "tgz") {
        write(directory, GzEncoder::new(out, Compression::fast())).and_then(|out| Ok(out.finish()?))
    } else {
        write(directory, out)
    };
    let done = written.and_then(|out| Ok(out.sync_all()?)).and_then(|()| Ok(fs::rename(&partial, file)?));
    done.inspect_err(|_| drop(fs::remove_file(&partial)))
}

fn write<W: Write>(directory: &Path, out: W) -> Result<W> {
    let mut archive = archive::Writer::new(BufWriter::with_capacity(1 << 20, out));
    archive.tree(directory)?;
    Ok(archive.finish()?.into_inner().map_err(io::IntoInnerError::into_error)?)
}

/// # Errors
/// When the data directory is in use, or the archive is damaged. Nothing is left of it then.
pub fn restore(asked: &Restore) -> Result<()> {
    match &asked.namespace {
        Some(namespace) => restore_part(asked, namespace),
        None => restore_all(asked),
    }
}

fn restore_part(asked: &Restore, namespace: &str) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let labels = asked.selector.as_deref().unwrap_or_default();
    let labels = LabelSelector::parse(labels).map_err(|error| anyhow::anyhow!("--selector {labels}: {error}"))?;
    client::get(data_dir, "/-/status")?;
    // Beside the volumes, so that they can be moved to their places.
    let unpacked = Prepared(data_dir.join(format!("backup-{}", std::process::id())));
    fs::create_dir(&unpacked.0)?;
    let file = asked.file.display();
    archive::unpack(source(&asked.file)?, &unpacked.0).with_context(|| format!("read {file}"))?;
    part::restore(&unpacked.0, data_dir, &part::Part { namespace, labels })
}

fn restore_all(asked: &Restore) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let name = data_dir.display();
    if data_dir.join(SETTINGS).exists() {
        bail!("{name} has a cluster; name another directory with --data-dir, or `stead delete` this one");
    }
    fs::create_dir_all(data_dir).with_context(|| format!("make {name}"))?;
    let is_used = fs::read_dir(data_dir)?.flatten().any(|entry| entry.file_name() != "lost+found");
    ensure!(!is_used, "{name} is not empty; name another directory with --data-dir");
    let source = source(&asked.file)?;
    let unpacked = data_dir.join(UNPACKED);
    fs::create_dir(&unpacked)?;
    let outcome = archive::unpack(source, &unpacked)
        .with_context(|| format!("restore {}", asked.file.display()))
        .and_then(|()| take_places(&unpacked, data_dir));
    if outcome.is_err() {
        let _ = fs::remove_dir_all(&unpacked);
        return outcome;
    }
    let flag = if *data_dir == Path::new(DATA_DIR) { String::new() } else { format!(" --data-dir {name}") };
    complain!("{name} has the cluster; start it with `stead up{flag}`");
    Ok(())
}

fn source(file: &Path) -> Result<Box<dyn Read>> {
    match file.to_str() {
        Some("-") => Ok(Box::new(io::stdin().lock())),
        _ => Ok(Box::new(File::open(file).with_context(|| format!("read {}", file.display()))?)),
    }
}

fn take_places(unpacked: &Path, data_dir: &Path) -> Result<()> {
    ensure!(unpacked.join(SETTINGS).exists(), "this is no archive of `stead backup`: it has no {SETTINGS}");
    let entries = fs::read_dir(unpacked)?.collect::<io::Result<Vec<_>>>()?;
    let mut names: Vec<_> = entries.iter().map(fs::DirEntry::file_name).collect();
    names.sort_by_key(|name| name == SETTINGS);
    for name in names {
        fs::rename(unpacked.join(&name), data_dir.join(&name))?;
    }
    Ok(fs::remove_dir(unpacked)?)
}
