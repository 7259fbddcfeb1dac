//! `stead support`: one archive with the logs and the state of all machines.
//!
//! Guarantees: it takes what it can get, and `missing.txt` names the rest. This machine's logs need no server.
//! Everything passes through `redact.rs`. Secrets are read only to remove their values elsewhere.

pub mod redact;

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use flate2::write::GzEncoder;
use serde_json::Value;
use stead_cli::flags::Support;
use stead_client::rights;
use stead_io::channel::{Channel, Frame};
use stead_io::clock;
use stead_maintenance::cluster::{Machine, Role};
use stead_maintenance::logs::{Request, Source};
use stead_maintenance::session::Order;
use stead_maintenance::{cluster, session};

use self::redact::Redactor;
use crate::tell;

const LINES: usize = 10_000;
const FILE_BYTES_MAX: usize = 32 << 20;
const FILE_TIMEOUT: Duration = Duration::from_secs(60);
const FILES: [(&str, Source); 5] = [
    ("status.json", Source::Status),
    ("system.txt", Source::System),
    ("upgrade.log", Source::Upgrade),
    ("stead.log", Source::Server),
    ("etcd.log", Source::Etcd),
];
/// ConfigMaps and the custom resources of others often hold credentials, and say little about Stead.
const KINDS: [(&str, &str); 10] = [
    ("api/v1", "nodes namespaces pods services persistentvolumeclaims persistentvolumes resourcequotas events"),
    ("apis/apps/v1", "statefulsets deployments daemonsets"),
    ("apis/batch/v1", "jobs cronjobs"),
    ("apis/coordination.k8s.io/v1", "leases"),
    ("apis/discovery.k8s.io/v1", "endpointslices"),
    ("apis/networking.k8s.io/v1", "ingresses networkpolicies"),
    ("apis/policy/v1", "poddisruptionbudgets"),
    ("apis/storage.k8s.io/v1", "storageclasses volumeattachments"),
    ("apis/snapshot.storage.k8s.io/v1", "volumesnapshots volumesnapshotcontents"),
    ("apis/stead.local/v1", "backuprepositories setbackups setrestores volumemoves"),
];

/// A file of the archive, or why it is missing.
struct Entry {
    path: String,
    content: Result<String>,
}

pub fn run(asked: &Support) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    rights::check(data_dir)?;
    ensure!(data_dir.join(stead_client::RUN).exists(), "{} has no cluster", data_dir.display());
    let usual = format!("stead-support-{}.tar.gz", clock::now().strftime("%Y%m%dT%H%M%SZ"));
    let path = asked.file.clone().unwrap_or(usual.into());
    ensure!(!path.exists(), "{} exists; name another file", path.display());

    let mut redactor = Redactor::new()?;
    let mut entries = Vec::new();
    let mut machines = Vec::new();
    match cluster::machines(data_dir) {
        Ok(found) => {
            machines = found;
            entries = objects(data_dir, &mut redactor)?;
        }
        Err(error) => {
            let error = error.context("logs were not compared with the values of Secrets");
            entries.push(Entry { path: "objects and other machines".into(), content: Err(error) });
        }
    }
    if machines.iter().all(|machine| !machine.target.is_empty()) {
        machines.push(Machine { name: "this_machine".into(), target: String::new(), role: Role::Node, is_ready: true });
    }
    entries.extend(cluster::visit(&machines, |machine| files_of(data_dir, machine, &redactor)).into_iter().flatten());

    let mut missing = String::new();
    for entry in &entries {
        if let Err(error) = &entry.content {
            missing += &redactor.log(&format!("{}: {error:#}", entry.path));
        }
    }
    entries.push(Entry { path: "missing.txt".into(), content: Ok(missing.clone()) });
    write(&path, &entries).with_context(|| format!("write {}", path.display()))?;
    for line in missing.lines() {
        tell!("missing: {line}");
    }
    tell!("{} is written; it shows names and addresses, so look through it before you share it", path.display());
    Ok(())
}

fn objects(data_dir: &Path, redactor: &mut Redactor) -> Result<Vec<Entry>> {
    for secret in cluster::list(data_dir, "/api/v1/secrets").context("read the Secrets, to remove their values")? {
        redactor.learn_secret(&secret);
    }
    let mut lists = Vec::new();
    for (group, kinds) in KINDS {
        for kind in kinds.split(' ') {
            let list = cluster::list(data_dir, &format!("/{group}/{kind}")).map(Value::Array);
            if let Ok(list) = &list {
                redactor.learn_object(list);
            }
            lists.push((kind, list));
        }
    }
    let mut entries = Vec::new();
    for (kind, list) in lists {
        let content = list.map(|mut list| {
            redactor.object(&mut list);
            format!("{list:#}\n")
        });
        entries.push(Entry { path: format!("objects/{kind}.json"), content });
    }
    Ok(entries)
}

fn connect(data_dir: &Path, machine: &Machine) -> Result<Channel> {
    if machine.target.is_empty() {
        return session::open_here(data_dir);
    }
    session::open(data_dir, &machine.target)?.context("it or this server runs an earlier release")
}

fn files_of(data_dir: &Path, machine: &Machine, redactor: &Redactor) -> Vec<Entry> {
    let directory = format!("machines/{}", machine.name);
    let mut entries = Vec::new();
    for (name, source) in FILES {
        // Each file has a session of its own, so that the rest of one that was given up cannot reach the next.
        let channel = match connect(data_dir, machine) {
            Ok(channel) => channel,
            Err(error) => {
                let error = anyhow!("{error:#}; run this release's `stead support` there");
                entries.push(Entry { path: directory, content: Err(error) });
                break;
            }
        };
        if let Some(content) = read(&channel, source, redactor).transpose() {
            entries.push(Entry { path: format!("{directory}/{name}"), content });
        }
    }
    entries
}

fn read(channel: &Channel, source: Source, redactor: &Redactor) -> Result<Option<String>> {
    channel.send(&Order::Read(Request { source, lines: LINES, follows: false }))?;
    let begun = Instant::now();
    let mut content = Vec::new();
    let exists: bool = loop {
        match channel.frame_within(FILE_TIMEOUT.saturating_sub(begun.elapsed()))?.context("it takes too long")? {
            Frame::Data(data) => content.extend(data),
            end => break end.outcome()?,
        }
        ensure!(content.len() <= FILE_BYTES_MAX, "it has more than {} MiB", FILE_BYTES_MAX >> 20);
    };
    if !exists {
        return Ok(None);
    }
    if let Source::Status = source {
        let mut status = serde_json::from_slice(&content)?;
        redactor.strings(&mut status);
        return Ok(Some(format!("{status:#}\n")));
    }
    Ok(Some(redactor.log(&String::from_utf8_lossy(&content))))
}

fn write(path: &Path, entries: &[Entry]) -> Result<()> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let written = pack(file, entries);
    if written.is_err() {
        let _ = fs::remove_file(path);
    }
    written
}

fn pack(file: File, entries: &[Entry]) -> Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, flate2::Compression::default()));
    for entry in entries {
        let Ok(content) = &entry.content else { continue };
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(clock::now().as_second().unsigned_abs());
        archive.append_data(&mut header, format!("stead-support/{}", entry.path), content.as_bytes())?;
    }
    Ok(archive.into_inner()?.finish()?.sync_all()?)
}
