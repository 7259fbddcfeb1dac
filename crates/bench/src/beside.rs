//! Other programs that run beside the cluster for a comparison, with their files in a directory of their own.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::process::{Child, Command};

pub const START_WAIT: Duration = Duration::from_secs(10);

/// A directory that is removed with this value.
pub struct Scratch(pub PathBuf);

impl Scratch {
    pub fn new(name: &str) -> Result<Scratch> {
        let path = std::env::temp_dir().join(format!("stead-bench-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path)?;
        Ok(Scratch(path))
    }

    /// Writes a file and returns its path.
    pub fn write(&self, name: &str, text: &str) -> Result<String> {
        std::fs::write(self.0.join(name), text)?;
        Ok(self.0.join(name).display().to_string())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A server that is stopped with this value.
pub struct Daemon(Child);

impl Daemon {
    /// Starts it and waits until it accepts TCP connections at an address.
    pub async fn start(words: &[&str], address: &str) -> Result<Daemon> {
        let child = Command::new(words[0]).args(&words[1..]).stdout(Stdio::null()).spawn();
        let (daemon, begun) =
            (Daemon(child.with_context(|| format!("start {}; Debian has it", words[0]))?), Instant::now());
        while tokio::net::TcpStream::connect(address).await.is_err() {
            ensure!(begun.elapsed() < START_WAIT, "{} does not listen at {address}", words[0]);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(daemon)
    }

    /// Its process and that one's children.
    pub fn pids(&self) -> Vec<u32> {
        let own = self.0.id().unwrap_or_default();
        let children = std::fs::read_to_string(format!("/proc/{own}/task/{own}/children")).unwrap_or_default();
        children.split_whitespace().filter_map(|pid| pid.parse().ok()).chain([own]).collect()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // SIGKILL would leave its workers behind.
        let _ = std::process::Command::new("kill").args(self.0.id().map(|pid| pid.to_string())).status();
        // Its files are removed next.
        while let Ok(None) = self.0.try_wait() {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// The output of a program that has to succeed.
pub async fn output(words: &[&str]) -> Result<String> {
    let output = Command::new(words[0])
        .args(&words[1..])
        .output()
        .await
        .with_context(|| format!("run {}; Debian has it", words[0]))?;
    ensure!(output.status.success(), "{}: {}", words[0], String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The middle one of several runs.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}
