//! The warden: the process with which a sandbox lives and ends.
//!
//! Guarantees: the sandbox goes if its creator ends without keeping it, if its server ends, and before the machine
//! runs short of disk or memory. If the warden is killed, so are all pods, and the next sweep removes the files.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use stead_client::Client;
use stead_control::facts::backup::SANDBOX_DELETED;
use stead_host::rootless::sealed;
use stead_io::files::{make_dirs, write_private};
use stead_io::user::SANDBOX;
use stead_planner::target::Target;
use stead_serve::config::Config;
use stead_serve::sandbox_room::Room;

use super::removal;
use crate::commands::lifecycle;

pub const COMMAND: &str = "keep-sandbox";
/// With these, pods would have to write 20 GB a second to use the margin up between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(50);
const NEAR_LIMIT_BYTES: u64 = 1 << 30;
const NEAR_LIMIT_LOOK_EVERY: Duration = Duration::from_millis(10);
/// What the creator tells the warden.
const STARTED: &str = "started";
const KEEP: &str = "keep";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub namespace: String,
    pub target: String,
    /// Where its data comes from, in words.
    pub source: String,
    /// The SetBackup that was taken of the running application, until that is deleted.
    pub backup: Option<String>,
}

impl Record {
    pub fn read(sandbox: &Path) -> Option<Record> {
        serde_json::from_slice(&fs::read(sandbox.join(SANDBOX)).ok()?).ok()
    }
}

/// The creator's hold on a sandbox. Dropping it removes the sandbox.
pub struct Sandbox {
    pub dir: PathBuf,
    pub record: Record,
    lock: Option<File>,
    warden: Option<Child>,
    is_released: Arc<AtomicBool>,
}

impl Sandbox {
    /// If the sandbox ends early, `on_end` gets the reason, and this process exits.
    pub fn reserve(
        parent: &Path,
        name: &str,
        target: &Target,
        on_end: impl FnOnce(&str) + Send + 'static,
    ) -> Result<Sandbox> {
        ensure!(!stead_io::user::is_sandbox(parent), "a sandbox cannot have sandboxes");
        removal::sweep(parent)?;
        make_dirs(parent, 0o755).with_context(|| format!("make {}", parent.display()))?;
        let home = sealed::home(&parent.canonicalize()?);
        make_dirs(&home, 0o711)?;
        let dir = home.join(name);
        let turn = File::open(&home)?;
        turn.lock()?;
        match fs::DirBuilder::new().mode(0o711).create(&dir) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => bail!("sandbox {name} exists already"),
            made => made.with_context(|| format!("make {}", dir.display()))?,
        }
        let lock = File::open(&dir)?;
        lock.lock_shared()?;
        drop(turn);
        removal::forget_end(&dir);
        let record = Record { namespace: target.namespace.clone(), target: target.arguments(), ..Record::default() };
        let mut sandbox = Sandbox { dir, record, lock: Some(lock), warden: None, is_released: Arc::default() };
        make_dirs(&sandbox.dir.join(stead_client::RUN), 0o700)?;
        sandbox.save()?;
        sandbox.start_warden(on_end)?;
        Ok(sandbox)
    }

    fn start_warden(&mut self, on_end: impl FnOnce(&str) + Send + 'static) -> Result<()> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("stead").arg(COMMAND).arg(&self.dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        let warden = self.warden.insert(command.stderr(Stdio::null()).spawn()?);
        let mut lines = BufReader::new(warden.stdout.take().context("the warden has no output")?).lines();
        lines.next().context("the sandbox's warden has not started")??;
        let is_released = Arc::clone(&self.is_released);
        std::thread::Builder::new().spawn(move || {
            let why = lines.next().and_then(Result::ok).unwrap_or("its warden was killed".into());
            if !is_released.load(Ordering::SeqCst) {
                on_end(&why);
                std::process::exit(1);
            }
        })?;
        Ok(())
    }

    pub fn save(&self) -> Result<()> {
        write_private(&self.dir.join(SANDBOX), &serde_json::to_vec(&self.record)?)
    }

    /// The cluster that it is a copy of, which need not exist.
    pub fn outside(&self) -> Client<'_> {
        Client::new(sealed::parent_of(&self.dir))
    }

    pub fn inside(&self) -> Client<'_> {
        Client::new(&self.dir)
    }

    pub fn start(&self) -> Result<()> {
        sealed::lower_priority(&Config::read(&self.dir)?.context("the sandbox has no settings")?.id)?;
        lifecycle::start_with(&self.dir, &[])?;
        self.tell(STARTED)
    }

    /// Lets it outlive this process.
    pub fn keep(mut self) -> Result<()> {
        self.tell(KEEP)?;
        self.warden = None;
        Ok(())
    }

    fn tell(&self, word: &str) -> Result<()> {
        let mut input = self.warden.as_ref().and_then(|warden| warden.stdin.as_ref()).context("it has no warden")?;
        Ok(writeln!(input, "{word}")?)
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.is_released.store(true, Ordering::SeqCst);
        self.lock = None;
        // This closes its input first.
        let _ = self.warden.as_mut().map(Child::wait);
    }
}

/// Prints a line when it has begun, and another with the reason for the end.
pub fn main(arguments: &[String]) -> Result<()> {
    let sandbox = Path::new(arguments.first().context("name a directory")?);
    rustix::process::setsid()?;
    std::env::set_current_dir("/")?;
    let directory = File::open(sandbox)?;
    directory.lock_shared()?;
    let life = File::create(sandbox.join(sealed::WARDEN_LOCK))?;
    life.lock()?;
    writeln!(std::io::stdout())?;
    let mut is_kept = false;
    let why = watch(sandbox, &mut is_kept).err().map(|why| format!("{why:#}"));
    let _ = writeln!(std::io::stdout(), "{}", why.as_deref().unwrap_or(SANDBOX_DELETED));
    drop(life);
    removal::remove(sandbox, &directory)?;
    why.filter(|_| is_kept).map_or(Ok(()), |why| removal::note_end(sandbox, &why))
}

/// Returns when the sandbox is to go, with an error unless somebody wants that.
fn watch(sandbox: &Path, is_kept: &mut bool) -> Result<()> {
    let (sender, words) = mpsc::channel();
    std::thread::Builder::new()
        .spawn(move || std::io::stdin().lines().map_while(Result::ok).try_for_each(|word| sender.send(word)))?;
    let room = Room::of(sandbox)?;
    let mut has_server = false;
    while !sandbox.join(removal::STOP).exists() {
        let pause = if room.require_disk(NEAR_LIMIT_BYTES).is_ok() { LOOK_EVERY } else { NEAR_LIMIT_LOOK_EVERY };
        match words.recv_timeout(pause) {
            Ok(word) if word == STARTED => has_server = true,
            Ok(word) => *is_kept = word == KEEP,
            Err(RecvTimeoutError::Disconnected) if *is_kept => std::thread::sleep(pause),
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {}
        }
        room.require(0, 0).context("it gave way to the cluster")?;
        ensure!(!has_server || File::open(sandbox.join("lock"))?.try_lock().is_err(), "its server has ended");
    }
    Ok(())
}
