//! A machine's part of an upgrade before anything is stopped: it reports, takes the binary and checks it.
//!
//! The new binary is staged beside the installed one, so that a rename installs it. The lock on that directory passes
//! to the trial. It also keeps clusters that share the binary from upgrading at the same time.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::{Context, Result, bail, ensure};
use ring::digest;
use serde::{Deserialize, Serialize};

use crate::launcher::Launcher;
use crate::running::{Process, Running, is_same_file};
use crate::trial;

/// In the data directory: what the last trial has printed. It is locked while that runs.
pub const LOG: &str = "run/upgrade.log";
/// In the data directory: the file with which a machine opts out.
const OPT_OUT: &str = "no-remote-upgrade";
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// A report holds the lock for a moment, and a child between fork and exec holds all open files.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(20);

struct PackageManager {
    /// It succeeds for a file that belongs to a package.
    query: &'static str,
    upgrade: &'static str,
}

const PACKAGE_MANAGERS: [PackageManager; 3] = [
    PackageManager { query: "dpkg-query --search", upgrade: "apt install ./stead_*.deb" },
    PackageManager { query: "rpm --query --file", upgrade: "rpm --upgrade stead-*.rpm" },
    PackageManager { query: "pacman --query --owns", upgrade: "pacman --upgrade stead-*.pkg.tar.zst" },
];

#[derive(Clone, Copy, PartialEq)]
pub enum Asker {
    Cluster,
    /// `stead upgrade --local`
    ThisMachine,
}

#[derive(Serialize, Deserialize)]
pub struct Offer {
    pub bytes: u64,
    pub sha256: String,
    pub start_seconds: u32,
}

pub fn describe(data_dir: &Path, asker: Asker) -> Result<Report> {
    let running = Running::find(data_dir)?;
    // This comes first: once a trial has ended, the rest is final.
    let is_on_trial = File::open(running.stage()).is_ok_and(|stage| stage.try_lock_shared().is_err());
    Ok(Report {
        architecture: std::env::consts::ARCH.into(),
        running: checksum(&running.process.file("exe"))?,
        installed: checksum(&running.installed).unwrap_or_default(),
        is_on_trial,
        last_outcome: last_outcome(data_dir),
        trouble: running.trouble(),
        obstacle: permit(&running, data_dir, asker).err().map(|error| format!("{error:#}")),
    })
}

/// Unlike a report, this needs no server, which is down for a part of a trial.
pub fn is_on_trial(data_dir: &Path) -> bool {
    File::open(data_dir.join(LOG)).is_ok_and(|log| log.try_lock_shared().is_err())
}

pub fn await_trial(data_dir: &Path) -> io::Result<()> {
    File::open(data_dir.join(LOG))?.lock_shared()
}

pub fn last_outcome(data_dir: &Path) -> String {
    let log = fs::read_to_string(data_dir.join(LOG)).unwrap_or_default();
    log.lines().last().unwrap_or("it was interrupted, and the installed binary is unchanged").into()
}

/// A command polls, so each file is read only once.
fn checksum(path: &Path) -> io::Result<String> {
    static KNOWN: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
    let file = File::open(path)?;
    let meta = file.metadata()?;
    let identity = format!("{} {} {} {:?}", meta.dev(), meta.ino(), meta.len(), meta.modified()?);
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if !known.contains_key(&identity) {
        known.insert(identity.clone(), sha256(file)?);
    }
    Ok(known[&identity].clone())
}

/// The error says what a person has to do on this machine.
fn permit(running: &Running, data_dir: &Path, asker: Asker) -> Result<Launcher> {
    static OWNER: OnceLock<Option<&PackageManager>> = OnceLock::new();
    let path = &running.installed;
    let place = stead_client::profile::place(data_dir);
    ensure!(
        !is_same_file("/proc/1/exe".as_ref(), &running.process.file("exe")),
        "it runs from the container image: start a container of the new image on the same volume"
    );
    let owns = |manager: &&PackageManager| stead_host::program::run(manager.query, path).is_ok();
    if let Some(owner) = OWNER.get_or_init(|| PACKAGE_MANAGERS.iter().find(owns)) {
        let restart = if running.status.is_service {
            format!("systemctl restart {}", stead_client::profile::unit(data_dir))
        } else {
            format!("stead down --keep-containers{place} && stead up{place}")
        };
        bail!("a package owns {}: with the new package, run `{} && {restart}` there", path.display(), owner.upgrade);
    }
    ensure!(
        asker == Asker::ThisMachine || !data_dir.join(OPT_OUT).exists(),
        "it has opted out with the file {OPT_OUT}: run `stead upgrade --local RELEASE{place}` there"
    );
    let directory = path.parent().context("the binary has no directory")?;
    rustix::fs::access(directory, rustix::fs::Access::WRITE_OK).with_context(|| {
        format!("install the binary yourself and restart, for {} is not writable", directory.display())
    })?;
    Launcher::of(running, data_dir)
}

/// Returns the process of the trial. After an error nothing has changed.
pub fn begin(data_dir: &Path, asker: Asker, offer: &Offer, binary: impl Read) -> Result<Child> {
    let running = Running::find(data_dir)?;
    let launcher = permit(&running, data_dir, asker)?;
    let lock = lock(running.stage())?;
    let attempt = || {
        let log = File::options().create(true).write(true).truncate(true).mode(0o600).open(data_dir.join(LOG))?;
        log.lock()?;
        stage(&running, offer, binary).with_context(|| format!("write {}", running.staged().display()))?;
        // The built-in image may need a copy of the binary.
        stead_file_tree::room::Room::of(data_dir)?.require(offer.bytes, 1)?;
        check(&running, &launcher)?;
        let mut trial = Command::new("/proc/self/exe");
        trial
            .arg0("stead")
            .arg(trial::COMMAND)
            .arg(std::path::absolute(data_dir)?)
            .arg(offer.start_seconds.to_string());
        trial.arg(running.stage()).stdin(lock.try_clone()?).stdout(log.try_clone()?).stderr(log);
        Ok(trial.spawn()?)
    };
    let trial = attempt();
    if trial.is_err() {
        let _ = stead_io::tree::remove(running.stage());
    }
    trial
}

fn lock(stage: PathBuf) -> Result<File> {
    let begun = Instant::now();
    loop {
        stead_io::files::make_dirs(&stage, 0o700).with_context(|| format!("create {}", stage.display()))?;
        // The last holder removes the directory, possibly after it was opened here.
        if let Ok(lock) = File::open(&stage)
            && lock.try_lock().is_ok()
            && stage.metadata().ok().map(|meta| meta.ino()) == Some(lock.metadata()?.ino())
        {
            let meta = lock.metadata()?;
            let is_private = meta.uid() == rustix::process::geteuid().as_raw() && meta.mode() & 0o077 == 0;
            ensure!(is_private && !stage.is_symlink(), "others can change {}; remove it", stage.display());
            return Ok(lock);
        }
        ensure!(begun.elapsed() < BUSY_TIMEOUT, "another upgrade of this machine is under way");
        std::thread::sleep(RETRY);
    }
}

fn stage(running: &Running, offer: &Offer, mut binary: impl Read) -> Result<()> {
    let path = running.staged();
    // An interrupted trial may have left a file, and that may still run.
    let _ = fs::remove_file(&path);
    stead_file_tree::room::Room::of(&running.stage())?.require(offer.bytes, 1)?;
    let mut file = File::create_new(&path)?;
    io::copy(&mut binary, &mut file)?;
    ensure!(sha256(File::open(&path)?)? == offer.sha256, "the binary has arrived with a wrong checksum");
    let old = running.process.file("exe").metadata()?;
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::fchown(&file, Some(old.uid()), Some(old.gid()))?;
    }
    file.set_permissions(old.permissions())?;
    Ok(file.sync_all()?)
}

/// Finds what can be found without stopping the server.
fn check(running: &Running, launcher: &Launcher) -> Result<()> {
    const NO_WAY_BACK: &str = "that release is older than the one that runs, and may not read its data";
    let staged = running.staged();
    let new = output(Command::new(&staged).arg("version")).context("the new binary does not run on this machine")?;
    let new = version(&new).context("the new binary is not Stead")?;
    let old = output(Command::new(running.process.file("exe")).arg("version"))?;
    ensure!(Some(new) >= version(&old), NO_WAY_BACK);
    output(Command::new(&staged).args(["help", "upgrade"])).ok().context(NO_WAY_BACK)?;
    output(Command::new(&staged).args(&launcher.arguments).arg("--tell-settings"))
        .context("the new binary refuses this machine's flags")?;
    Ok(())
}

/// The numbers in what `stead version` prints.
fn version(printed: &str) -> Option<Vec<u64>> {
    printed
        .strip_prefix("stead ")?
        .split([' ', '-', '+', '\n'])
        .next()?
        .split('.')
        .map(|part| part.parse().ok())
        .collect()
}

fn output(command: &mut Command) -> Result<String> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let begun = Instant::now();
    let mut child = loop {
        match command.spawn() {
            Err(error) if error.kind() == ErrorKind::ExecutableFileBusy && begun.elapsed() < BUSY_TIMEOUT => {
                std::thread::sleep(RETRY)
            }
            child => break child?,
        }
    };
    if !Process::open(child.id()).is_some_and(|process| process.ends_within(CHECK_TIMEOUT)) {
        child.kill()?;
        child.wait()?;
        bail!("it has not ended within {} s", CHECK_TIMEOUT.as_secs());
    }
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into())
}

pub fn sha256(mut content: impl Read) -> io::Result<String> {
    let mut context = digest::Context::new(&digest::SHA256);
    let mut buffer = vec![0; 256 << 10];
    loop {
        match content.read(&mut buffer)? {
            0 => return Ok(context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()),
            length => context.update(&buffer[..length]),
        }
    }
}

/// What a machine says about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub architecture: String,
    /// The SHA-256 of the binary that runs, and of the one that the next start takes.
    pub running: String,
    pub installed: String,
    pub is_on_trial: bool,
    /// How the last trial has ended.
    pub last_outcome: String,
    pub trouble: Option<String>,
    /// Why the command cannot upgrade it, and what to do in its place.
    pub obstacle: Option<String>,
}

impl Report {
    pub fn has(&self, sha256: &str) -> bool {
        self.running == sha256 && self.installed == sha256
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_as_numbers() {
        assert!(version("stead 0.10.0-rc.1 (Kubernetes v1.36)") > version("stead 0.9.2\n"));
        assert_eq!(version("etcd 3.5.16"), None);
    }

    #[test]
    fn one_upgrade_of_a_binary_runs_at_a_time() {
        let stage = std::env::temp_dir().join(format!("stead-stage-{}", std::process::id()));
        let first = lock(stage.clone()).unwrap();
        assert!(lock(stage.clone()).unwrap_err().to_string().contains("under way"));
        drop(first);
        lock(stage.clone()).unwrap();
        fs::remove_dir(stage).unwrap();
    }
}
