//! Replaces the process of a data directory by one of another binary, in the way in which it was started.
//!
//! systemd is told of the other binary by a drop-in below `/run`, and only for one start. So after a crash or a reboot
//! it starts the installed binary, whatever has become of the trial.

use std::ffi::OsStr;
use std::fs;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use stead_client::profile;

use crate::running::{Process, Running};
use crate::systemd::quoted;

pub const RUNTIME_UNITS: &str = "/run/systemd/system";
/// Drop-ins are read in the order of their names, and the last one counts.
const DROP_IN: &str = "zz-stead-upgrade.conf";
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
const FORK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(100);

enum Manager {
    Systemd {
        unit: String,
    },
    /// `stead up` has started the process.
    Nobody {
        environment: Vec<u8>,
        log: PathBuf,
    },
}

pub struct Started {
    pub process: Process,
    /// When the previous process had ended.
    pub at: SystemTime,
}

pub struct Launcher {
    manager: Manager,
    pub arguments: Vec<String>,
}

impl Launcher {
    pub fn of(running: &Running, data_dir: &Path) -> Result<Launcher> {
        if running.status.is_service {
            let unit = unit_of(&running.process, data_dir)?;
            ensure!(
                property(&unit, "KillMode")? == "process",
                "a restart of {unit} could stop its pods: run `stead install-service` there"
            );
            return Ok(Launcher { manager: Manager::Systemd { unit }, arguments: running.arguments.clone() });
        }
        ensure!(
            running.arguments.iter().any(|word| word == "--notify"),
            "neither systemd nor `stead up` has started it: replace {} and restart it",
            running.installed.display()
        );
        // The other flags are stored, and those of the whole cluster may have changed since the last start.
        let data_dir = std::path::absolute(data_dir)?;
        let mut arguments = vec![
            "server".to_owned(),
            "--data-dir".to_owned(),
            data_dir.display().to_string(),
            "--notify".to_owned(),
            format!("stead-upgrade-{:x}", stead_io::random::number()?),
        ];
        for (flag, value) in
            stead_client::settings::Running::of(&data_dir)?.passing(&stead_client::settings::Settings::new())
        {
            arguments.push(format!("{flag}={value}"));
        }
        if running.status.setting("--nodes") == Some("0") {
            arguments.push("--no-node".into());
        }
        let environment = fs::read(running.process.file("environ"))?;
        Ok(Launcher { manager: Manager::Nobody { environment, log: data_dir.join(crate::log_files::FILE) }, arguments })
    }

    /// The previous process is killed unless it ends within `grace`. Its containers run on in either case. The result
    /// is `None` if the new process has ended already.
    pub fn replace(&self, previous: &Process, grace: Duration, binary: &Path) -> Result<Option<Started>> {
        match &self.manager {
            Manager::Systemd { unit } => {
                let directory = Path::new(RUNTIME_UNITS).join(format!("{unit}.d"));
                let started = self.write_drop_in(&directory, binary).and_then(|()| restart(unit, grace));
                let _ = fs::remove_file(directory.join(DROP_IN));
                let _ = fs::remove_dir(directory);
                systemctl(&["daemon-reload"])?;
                started
            }
            Manager::Nobody { environment, log } => {
                let mut command = Command::new(binary);
                command.arg0("stead").args(&self.arguments).current_dir("/").env_clear();
                for variable in environment.split(|byte| *byte == 0) {
                    if let Some(place) = variable.iter().position(|byte| *byte == b'=') {
                        command.env(OsStr::from_bytes(&variable[..place]), OsStr::from_bytes(&variable[place + 1..]));
                    }
                }
                let log = File::options().append(true).open(log).map_or(Stdio::null(), Stdio::from);
                command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
                previous.signal(Signal::TERM);
                await_end(previous, grace)?;
                let at = SystemTime::now();
                let child = command.spawn().with_context(|| format!("start {}", binary.display()))?;
                Ok(Process::open(child.id()).map(|process| Started { process, at }))
            }
        }
    }

    fn write_drop_in(&self, directory: &Path, binary: &Path) -> Result<()> {
        let mut words = vec![quoted(&binary.to_string_lossy())?];
        for argument in &self.arguments {
            words.push(quoted(argument)?);
        }
        fs::create_dir_all(directory)?;
        fs::write(directory.join(DROP_IN), format!("[Service]\nExecStart=\nExecStart={}\n", words.join(" ")))?;
        systemctl(&["daemon-reload"])?;
        Ok(())
    }
}

fn await_end(process: &Process, grace: Duration) -> Result<()> {
    if !process.ends_within(grace) {
        process.signal(Signal::KILL);
        ensure!(process.ends_within(KILL_TIMEOUT), "process {} does not end", process.pid);
    }
    Ok(())
}

fn restart(unit: &str, grace: Duration) -> Result<Option<Started>> {
    // The units of earlier releases give up after five starts.
    let _ = systemctl(&["reset-failed", unit]);
    // Unlike `MainPID`, this keeps its value after the process has ended.
    let before = property(unit, "ExecMainPID")?;
    let previous = Process::open(property(unit, "MainPID")?.parse()?);
    systemctl(&["restart", "--no-block", unit])?;
    if let Some(previous) = previous {
        await_end(&previous, grace)?;
    }
    let at = SystemTime::now();
    let begun = Instant::now();
    loop {
        let pid = property(unit, "ExecMainPID")?;
        if pid != before && pid != "0" {
            return Ok(Process::open(pid.parse()?).map(|process| Started { process, at }));
        }
        ensure!(begun.elapsed() < FORK_TIMEOUT, "systemd does not start {unit}");
        std::thread::sleep(POLL_EVERY);
    }
}

fn unit_of(process: &Process, data_dir: &Path) -> Result<String> {
    let groups = fs::read_to_string(process.file("cgroup"))?;
    let usual = format!("{}.service", profile::unit(data_dir));
    let mut units = groups.split(['/', '\n']).filter(|part| part.ends_with(".service")).chain([usual.as_str()]);
    let found = units.find(|unit| property(unit, "MainPID").is_ok_and(|pid| pid == process.pid.to_string()));
    Ok(found.context("no unit of the system has it as its main process: replace its binary and restart it")?.into())
}

fn property(unit: &str, name: &str) -> Result<String> {
    systemctl(&["show", "--value", "--property", name, unit])
}

fn systemctl(words: &[&str]) -> Result<String> {
    let mut command = Command::new("systemctl");
    let output =
        command.args(words).env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).output().context("run systemctl")?;
    ensure!(
        output.status.success(),
        "systemctl {}: {}",
        words.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().into())
}
