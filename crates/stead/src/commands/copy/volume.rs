//! `stead volume import` and `stead volume export`: between a claim that no pod uses and the user's machine.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use stead_api::Key;
use stead_cli::flags::{ClaimFiles, Import};
use stead_control::names::{CLAIM, STORAGE_CLASS};
use stead_json::{Value, json};
use stead_planner::selection::{Objects, controller, is_built_in, reason_to_leave_out, uses_claim};

use super::helper::Blueprint;
use super::kubectl::{Access, Kubectl, finish};
use super::transfer::Directory;
use super::workloads::Switch;
use super::{INCOMPLETE, annotation, archive, checksum, lease, plan, shown, source, text, transfer, workloads};
use crate::scratch::Scratch;
use crate::tell;
use crate::terminal::progress;

struct Claim {
    cluster: Kubectl,
    key: Key,
    found: Option<Value>,
}

impl Claim {
    fn find(asked: &ClaimFiles) -> Result<Claim> {
        let (namespace, name) = asked.claim.split_once('/').unwrap_or((&asked.namespace, &asked.claim));
        let cluster = Kubectl::connect(Access::DataDir(asked.cluster.data_dir.clone()), namespace)?;
        let key = cluster.key(CLAIM, name);
        let found = cluster.get(&key)?;
        if let Some(why) = found.as_ref().and_then(plan::unmountable) {
            bail!("claim {name}: {why}");
        }
        Ok(Claim { cluster, key, found })
    }

    /// Returns the workloads of the namespace.
    fn require_unused(&self) -> Result<Objects> {
        let name = &self.key.name;
        let all = source::workloads_of(&self.cluster)?;
        if let Some(pod) = workloads::user(&all, name) {
            bail!("pod {} uses claim {name}; stop its workload first", text(&pod["metadata"]["name"]));
        }
        Ok(all)
    }

    fn require_class(&self, class: &str) -> Result<()> {
        if let Some(found) = &self.found {
            let present = text(&found["spec"]["storageClassName"]);
            ensure!(present == class, "claim {} has the class {present:?}; delete it to change that", self.key.name);
        } else if !class.is_empty() {
            let found = self.cluster.get(&Key::new(STORAGE_CLASS, "", class))?;
            ensure!(found.is_some(), "there is no storage class {class}");
        }
        Ok(())
    }

    fn mark(&self, incomplete: Option<&str>) -> Result<()> {
        self.cluster.patch(&self.key, &json!({"metadata": {"annotations": {INCOMPLETE: incomplete}}}))
    }
}

pub fn import(asked: &Import) -> Result<()> {
    let path = &asked.files.path;
    let archive_length = measure(path)?;
    let claim = Claim::find(&asked.files)?;
    let name = &*claim.key.name;
    match &claim.found {
        None => ensure!(asked.size.is_some(), "there is no claim {name}; --size creates it"),
        Some(found) => ensure!(
            asked.size.is_none() || annotation(found, INCOMPLETE).is_some(),
            "claim {name} exists already; without --size it is filled if it is empty"
        ),
    }
    if let Some(class) = &asked.storage_class {
        claim.require_class(class)?;
    }
    let mut users = claim.require_unused()?;
    users.retain(|key, user| {
        Switch::of(key.kind).is_some()
            && uses_claim(user, name)
            && reason_to_leave_out(key.kind, user).is_none()
            && !controller(user).is_some_and(is_built_in)
    });
    for (key, user) in &users {
        let is_off = Switch::of(key.kind).is_some_and(|switch| switch.is_off(user));
        ensure!(is_off, "{} could start on incomplete data; stop it first", shown(key));
    }
    let pod_spec = users.values().next().map(workloads::pod_spec).unwrap_or_default();
    let blueprint = Blueprint::writer(&claim.cluster, &asked.files.helpers, vec![name.into()], pod_spec);
    blueprint.check()?;
    lease::hold(&claim.cluster, &format!("stead-import-{}", checksum::short(name)), |lease| {
        if claim.found.is_none() {
            claim.cluster.create(&new_claim(name, asked))?;
        }
        let helper = blueprint.start()?;
        let volume = helper.directory(name)?;
        volume.require_writable(None)?;
        lease.renew()?;
        claim.mark(Some("import"))?;
        helper.has_stamps.set(true);
        let filled = match archive_length {
            Some(length) => unpack(name, path, length, &volume),
            None => copy_verified(name, &Directory::local(path)?, &volume),
        };
        filled.and_then(|()| claim.require_unused()).with_context(|| format!("claim {name} is incomplete"))?;
        claim.mark(None)?;
        helper.has_stamps.set(false);
        helper.delete()
    })?;
    tell!("{} is imported into claim {name} and verified", path.display());
    Ok(())
}

/// `None` for a directory.
fn measure(path: &Path) -> Result<Option<u64>> {
    let metadata = path.metadata().with_context(|| path.display().to_string())?;
    if metadata.is_dir() {
        return Ok(None);
    }
    ensure!(metadata.is_file(), "{} is neither a directory nor a file", path.display());
    let length = progress::during("checking the archive", |_| archive::measure(archive::open(path)?));
    length.map(Some).with_context(|| format!("{} cannot be read as tar, plain or with gzip or zstd", path.display()))
}

fn new_claim(name: &str, asked: &Import) -> Value {
    let spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": asked.storage_class,
        "resources": {"requests": {"storage": asked.size}}
    });
    let metadata = json!({"name": name, "annotations": {INCOMPLETE: "import"}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec})
}

fn copy_verified(name: &str, from: &Directory, to: &Directory) -> Result<()> {
    transfer::pass(name, from, to, None)?;
    transfer::verify(name, from, to).map(drop)
}

fn unpack(name: &str, path: &Path, length: u64, volume: &Directory) -> Result<()> {
    let input = archive::open(path)?;
    let mut worker = volume.writer("unpack", None)?;
    let stdin = worker.stdin.take().expect("it is piped");
    let sent = progress::during(name, |progress| archive::add_checksum(input, length, stdin, progress));
    transfer::answer(worker).and(sent)
}

pub fn export(asked: &ClaimFiles) -> Result<()> {
    let path = std::path::absolute(&asked.path)?;
    let scratch = Scratch::beside(&path)?;
    let format = Format::of(&path)?;
    let claim = Claim::find(asked)?;
    let name = &*claim.key.name;
    let found = claim.found.as_ref().with_context(|| format!("there is no claim {name}"))?;
    ensure!(found["status"]["phase"] == "Bound", "claim {name} has no volume yet");
    ensure!(
        annotation(found, INCOMPLETE).is_none(),
        "claim {name} has the annotation {INCOMPLETE}: finish its copy or import"
    );
    claim.require_unused()?;
    let id = checksum::short(&stead_host::workspace::new_uuid()?);
    let blueprint = Blueprint::reader(&claim.cluster, &asked.helpers, name, &Value::Null, &id);
    blueprint.check()?;

    let helper = blueprint.start()?;
    let volume = helper.directory(name)?;
    let before = volume.ask("fingerprint")?;
    format.write(name, &volume, &scratch.join("data"))?;
    ensure!(volume.ask("fingerprint")? == before, "claim {name} has changed during the export");
    claim.require_unused()?;
    scratch.finish("data")?;
    tell!("claim {name} is exported to {} and verified", path.display());
    Ok(())
}

#[derive(PartialEq)]
enum Format {
    Directory,
    Tar,
    Gzip,
}

impl Format {
    fn of(path: &Path) -> Result<Format> {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("tar") => Ok(Format::Tar),
            Some("gz" | "tgz") => Ok(Format::Gzip),
            Some("zst" | "xz" | "bz2" | "zip") => bail!("name the archive .tar, .tar.gz or .tgz"),
            _ if rustix::process::geteuid().is_root() => Ok(Format::Directory),
            _ => bail!(
                "only root can keep the owners of files in a directory; export into an archive, or use sudo (`stead ssh` in a cluster without root)"
            ),
        }
    }

    fn write(&self, name: &str, volume: &Directory, path: &Path) -> Result<()> {
        if *self == Format::Directory {
            fs::create_dir(path)?;
            return copy_verified(name, volume, &Directory::local(path)?);
        }
        let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        let mut worker = volume.reader("pack")?;
        let input = worker.stdout.take().expect("it is piped");
        let written = progress::during(name, |_| {
            if *self == Format::Tar {
                return archive::strip_checksum(input, &file);
            }
            let mut encoder = GzEncoder::new(&file, Compression::fast());
            archive::strip_checksum(input, &mut encoder)?;
            Ok(encoder.try_finish()?)
        });
        match (finish(worker), written) {
            (Ok(_), Ok(())) => Ok(file.sync_all()?),
            (Err(reading), Err(writing)) => bail!("reading: {reading}; writing: {writing}"),
            (Err(error), _) | (_, Err(error)) => Err(error),
        }
    }
}
