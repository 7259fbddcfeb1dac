//! `stead up --foreground`, which is also the first process of the container image.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{self, Signal, WaitOptions};
use stead_cli::flags::{Logs, Up};
use stead_client::Client;

use crate::commands::{lifecycle, logs};
use crate::signals::Signals;

/// `stead reset` and `stead node add` replace the server.
const ABSENCE_MAX: Duration = Duration::from_secs(30);
const LOOK_PAUSE: Duration = Duration::from_millis(100);

pub fn run(up: &Up, start: impl FnOnce() -> Result<()>) -> Result<()> {
    let cluster = &up.cluster;
    if process::getpid().is_init() && !up.server.wants_no_node() {
        stead_host::init::prepare_container()
            .context("pods need a container with --privileged; --no-node needs none")?;
    }
    let mut signals = Signals::catch()?;
    let logs = Logs { cluster: cluster.clone(), node: None, ingress: false, follow: true, length: 0 };
    start()?;
    std::thread::spawn(move || logs::run(&logs));
    while signals.wait() == Signal::CHILD {
        // The first process inherits the shims.
        while let Ok(Some(_)) = process::wait(WaitOptions::NOHANG) {}
        let begun = Instant::now();
        while !Client::new(&cluster.data_dir).is_up() {
            ensure!(begun.elapsed() < ABSENCE_MAX, "the server has ended");
            std::thread::sleep(LOOK_PAUSE);
        }
    }
    lifecycle::stop(&cluster.data_dir, None)
}
