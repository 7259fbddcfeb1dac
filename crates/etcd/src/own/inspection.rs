//! Reads the data of a member without its quorum, by running etcd on a copy that no other machine can reach.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Child;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use stead_host::workspace::Workspace;

use super::{AUTHORITY, IDENTITY, OwnEtcd, process, program};
use crate::{Client, EtcdOptions};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);

/// Dropping this ends etcd and deletes the copy. The kernel ends etcd with the thread that has started it.
pub struct Inspection {
    pub client: Arc<Client>,
    child: Child,
    workspace: Workspace,
}

impl Drop for Inspection {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl OwnEtcd {
    /// `data` is the `--data-dir` of a member. An error says nothing about that data.
    pub fn inspect(&self, data: &Path) -> Result<Inspection> {
        self.certify(None)?;
        let workspace = Workspace::create(&self.data_dir)?;
        let directory = workspace.directory();
        stead_io::files::make_dirs(&directory.join("data"), 0o700)?;
        stead_file_tree::copy::fill(data, &directory.join("data"))
            .with_context(|| format!("copy {}", data.display()))?;
        let url = format!("https://{}", TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?);
        let client = Client::new(&EtcdOptions { endpoints: vec![url.parse()?], ..self.options() })?;
        let log = File::create(directory.join("log"))?;
        let mut command = program::command("/proc/self/exe".as_ref());
        command.arg0("stead").args([process::COMMAND, &std::process::id().to_string()]).arg(self.program()?);
        command.args(["--logger=zap", "--log-level=error", "--data-dir=data", "--force-new-cluster"]);
        command.args([
            "--listen-peer-urls=unix://peer:0",
            "--listen-client-urls",
            &url,
            "--advertise-client-urls",
            &url,
        ]);
        command.arg("--cert-file").arg(self.path(IDENTITY)).arg("--key-file").arg(self.path(IDENTITY));
        command.args(["--client-cert-auth", "--trusted-ca-file"]).arg(self.data_dir.join(AUTHORITY).join("ca.crt"));
        let child = command.current_dir(&directory).stdout(log.try_clone()?).stderr(log).spawn()?;
        Ok(Inspection { client, child, workspace })
    }
}

impl Inspection {
    /// Waits until etcd answers. Returns its reason if it refuses the data.
    pub async fn refusal(&mut self) -> Result<Option<String>> {
        let begun = Instant::now();
        while self.client.members().await.is_err() {
            if self.child.try_wait()?.is_some() {
                let log = fs::read_to_string(self.workspace.directory().join("log"))?;
                ensure!(!log.contains("no space left"), "the disk is too full to read etcd's data");
                let line = log.lines().next().unwrap_or_default();
                let entry: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
                let why = entry["error"].as_str().or(entry["msg"].as_str()).unwrap_or(line);
                return Ok(Some(format!("etcd refuses its data ({why:.200})")));
            }
            ensure!(begun.elapsed() < START_TIMEOUT, "etcd does not start on a copy of its data");
            tokio::time::sleep(RETRY).await;
        }
        Ok(None)
    }
}
