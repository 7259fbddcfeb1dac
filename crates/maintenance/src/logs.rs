//! How a machine sends its logs. A command names a source, and never a path.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::Stdio;
use std::{fs, io};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use stead_client::{Client, routes};
use stead_io::channel::Channel;

use crate::log_files::PAUSE;
use crate::{cluster, install};

const SYSTEM_FILES: [&str; 10] = [
    "/etc/os-release",
    "/proc/version",
    "/proc/uptime",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/pressure/io",
    "/proc/partitions",
    "/proc/net/dev",
    "/proc/net/route",
    "/proc/drbd",
];

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Source {
    Server,
    Ingress,
    Etcd,
    Upgrade,
    Status,
    System,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Request {
    pub source: Source,
    pub lines: usize,
    pub follows: bool,
}

struct Frames<'a>(&'a Channel);

impl Write for Frames<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.send_data(data).map(|()| data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns whether this machine has the source.
pub fn send(data_dir: &Path, request: Request, channel: &Channel) -> Result<bool> {
    match request.source {
        Source::Server => {
            let status = cluster::status(data_dir).ok();
            if status.as_ref().is_some_and(|status| status.is_service) {
                send_journal(data_dir, request, channel)?;
                return Ok(true);
            }
            let has_file = send_file(&data_dir.join(crate::log_files::FILE), request, channel)?;
            // A server that is down cannot say who has started it.
            let has_journal = status.is_none()
                && Path::new(crate::launcher::RUNTIME_UNITS).exists()
                && send_journal(data_dir, request, channel).is_ok();
            Ok(has_file || has_journal)
        }
        Source::Ingress => send_file(&data_dir.join(crate::log_files::ACCESS_LOG), request, channel),
        Source::Etcd => send_file(&data_dir.join("etcd/etcd.log"), request, channel),
        Source::Upgrade => send_file(&data_dir.join(install::LOG), request, channel),
        Source::Status => {
            // As the server wrote it: its release may have other fields.
            let status = Client::new(data_dir).within(cluster::STATUS_TIMEOUT).get(routes::status::PATH)?;
            channel.send_data(&status.to_bytes())?;
            Ok(true)
        }
        Source::System => {
            channel.send_data(system(data_dir)?.as_bytes())?;
            Ok(true)
        }
    }
}

fn send_file(path: &Path, request: Request, channel: &Channel) -> Result<bool> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        file => file.with_context(|| format!("read {}", path.display()))?,
    };
    let wait_for_more = || Ok(request.follows && channel.frame_within(PAUSE).is_ok());
    crate::log_files::copy(&mut file, path, request.lines, &mut Frames(channel), wait_for_more)?;
    Ok(true)
}

fn send_journal(data_dir: &Path, request: Request, channel: &Channel) -> Result<()> {
    let mut command = crate::log_files::journal(data_dir, request.lines, request.follows);
    command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).stdout(Stdio::piped());
    let mut journal = command.spawn().context("run journalctl")?;
    let output = journal.stdout.take().context("journalctl has no output")?;
    let copied = copy_while_connected(output, channel);
    if copied.is_err() {
        let _ = journal.kill();
    }
    let status = journal.wait()?;
    copied?;
    ensure!(status.success(), "journalctl has failed ({status})");
    Ok(())
}

fn copy_while_connected(mut output: std::process::ChildStdout, channel: &Channel) -> Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        channel.require_peer()?;
        if crate::running::is_readable_within(&output, PAUSE) {
            match io::Read::read(&mut output, &mut buffer)? {
                0 => return Ok(()),
                length => channel.send_data(&buffer[..length])?,
            }
        }
    }
}

fn system(data_dir: &Path) -> Result<String> {
    let disk = rustix::fs::statvfs(data_dir)?;
    let mut text = format!(
        "stead {} for {}\ntime: {}\ndata directory: {} of {} MiB and {} inodes are free\n",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::ARCH,
        stead_io::clock::now(),
        (disk.f_bavail * disk.f_frsize) >> 20,
        (disk.f_blocks * disk.f_frsize) >> 20,
        disk.f_favail,
    );
    for path in SYSTEM_FILES {
        if let Ok(content) = fs::read_to_string(path) {
            text.push_str(&format!("\n# {path}\n{content}"));
        }
    }
    Ok(text)
}
