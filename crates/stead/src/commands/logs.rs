//! `stead logs`: the end of the server's log, and what follows.
//!
//! A server that `stead up` started writes into its data directory; one that systemd started writes into the journal.

pub mod remote;

use std::fs::File;
use std::io;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use stead_cli::flags::Logs;
use stead_client::Client;
use stead_maintenance::log_files::{ACCESS_LOG, FILE, PAUSE, copy, journal};

/// Performs `stead logs`.
///
/// # Errors
/// When there is no log, or it cannot be read.
pub fn run(logs: &Logs) -> Result<()> {
    let data_dir = &logs.cluster.data_dir;
    let is_service = Client::new(data_dir).status().is_ok_and(|status| status.is_service);
    if is_service && !logs.ingress {
        return Err(journal(data_dir, logs.length, logs.follow).exec())
            .context("run journalctl, which has the log of a server that systemd starts");
    }
    let path = data_dir.join(if logs.ingress { ACCESS_LOG } else { FILE });
    let mut file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound && logs.ingress => {
            bail!("no request to an Ingress has been logged on this machine")
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            bail!("{} has no log; `stead up` begins one", data_dir.display())
        }
        file => file.with_context(|| format!("read {}", path.display()))?,
    };
    let outcome =
        copy(&mut file, &path, logs.length, &mut io::stdout().lock(), || Ok(logs.follow && !is_closed_within(PAUSE)?));
    match outcome {
        // Whoever read it has seen enough.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        outcome => outcome.with_context(|| format!("print {}", path.display())),
    }
}

/// Waits this long, or until nobody reads standard output any more.
pub fn is_closed_within(pause: Duration) -> io::Result<bool> {
    let out = io::stdout();
    let mut out = [PollFd::new(&out, PollFlags::empty())];
    let pause = Timespec::try_from(pause).map_err(io::Error::other)?;
    poll(&mut out, Some(&pause))?;
    Ok(out[0].revents().intersects(PollFlags::ERR | PollFlags::HUP))
}
