//! How a member comes to run: as the first, as a further one, after a restart, or after the loss of its quorum.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};
use stead_io::files;

use super::process::founding_flags;
use super::rivals::Judge;
use super::{AUTHORITY, OwnEtcd, Record, program, retire, set_aside};
use crate::Client;

/// A single member needs only its disk.
const ALONE_WAIT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);
const KEY_FILES: [&str; 2] = ["ca.key", "ca.crt"];

/// What a further server needs to reach etcd. It reads the rest there.
#[derive(Serialize, Deserialize)]
pub struct Welcome {
    record: Record,
    keys: Vec<String>,
}

impl Welcome {
    /// Writes the member's files. The keys of an earlier membership are set aside.
    pub fn install(self, data_dir: &Path, has_old_keys: bool) -> Result<()> {
        retire(data_dir)?;
        if has_old_keys {
            set_aside(&data_dir.join("pki"))?;
        }
        let authority = data_dir.join(AUTHORITY);
        files::make_dirs(&authority, 0o755)?;
        for (file, text) in KEY_FILES.iter().zip(self.keys) {
            files::write_private(&authority.join(file), text.as_bytes())?;
        }
        OwnEtcd::create(data_dir, &Record { is_invited: true, ..self.record })
    }
}

impl OwnEtcd {
    pub fn create_first(data_dir: &Path, name: String) -> Result<()> {
        OwnEtcd::create(data_dir, &Record { name, ..Record::default() })
    }

    pub fn welcome(&self, name: &str, own_address: Ipv4Addr) -> Result<Welcome> {
        let mut record = Record { name: name.into(), ..self.record() };
        record.peers.insert(0, own_address);
        let mut keys = Vec::new();
        for file in KEY_FILES {
            keys.push(fs::read_to_string(self.data_dir.join(AUTHORITY).join(file))?);
        }
        Ok(Welcome { record, keys })
    }

    pub async fn run_alone(&self, flags: &[String]) -> Result<()> {
        self.run(&[&founding_flags(&self.name())?, flags].concat())?;
        let begun = Instant::now();
        while self.survey(vec![Ipv4Addr::LOCALHOST]).await.is_empty() {
            ensure!(begun.elapsed() < ALONE_WAIT, "etcd does not start; see {}", self.log().display());
            tokio::time::sleep(RETRY).await;
        }
        Ok(())
    }

    /// Asks the others before the own member runs, and again while it waits: they may have gone on without it.
    /// `check` can refuse the cluster that was found.
    pub async fn reach_quorum(&self, judge: &Judge, check: impl AsyncFn(&Client) -> Result<()>) -> Result<()> {
        loop {
            let survey = self.judged_survey(judge, |member| member.name == self.name()).await?;
            if let Some(asked) = survey.keys().next() {
                check(&*self.client(*asked)?).await?;
            }
            let without = survey.iter().find(|(_, members)| members.iter().all(|member| member.name != self.name()));
            if let Some((asked, _)) = without {
                if self.has_data() {
                    self.withdraw()?;
                }
                return self.change(|record| record.peers = vec![*asked]);
            }
            if self.has_data() {
                self.run(&founding_flags(&self.name())?)?;
            }
            if !survey.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    pub async fn peer_with_quorum(&self) -> Option<Ipv4Addr> {
        self.survey(self.record().peers).await.into_keys().next()
    }

    /// Returns a directory with the data of a new cluster that has only this member.
    fn unpack(&self, snapshot: &Path) -> Result<PathBuf> {
        let restored = self.path("restored");
        let mut command = program::command(&self.restorer()?);
        let _ = stead_io::tree::remove(&restored);
        command.args(["snapshot", "restore"]).arg(std::path::absolute(snapshot)?).args(founding_flags(&self.name())?);
        let done = command.args(["--name", &self.name(), "--data-dir"]).arg(&restored).output()?;
        ensure!(
            done.status.success(),
            "restore {}: {}",
            snapshot.display(),
            String::from_utf8_lossy(&done.stderr).lines().last().unwrap_or_default()
        );
        Ok(restored)
    }

    /// Moves the stopped member's data into a cluster with a new id, which the other members ignore. Under the old id
    /// a recovered member tells them that they are removed, and they exit even if they have a quorum.
    /// `note_fork` comes first, because the member has a quorum of its own from then on.
    pub async fn recover_under_new_id(&self, note_fork: impl FnOnce(u64) -> Result<()>) -> Result<()> {
        let data = self.path("data");
        let workspace = stead_host::workspace::Workspace::create(&self.data_dir)?;
        let snapshot = workspace.directory().join("snapshot.db");
        let mut inspection = self.inspect(&data)?;
        if let Some(why) = inspection.refusal().await? {
            anyhow::bail!(why);
        }
        let mut file = tokio::fs::File::options().write(true).create_new(true).mode(0o600).open(&snapshot).await?;
        inspection.client.snapshot(&mut file).await?;
        let revision = stead_store_etcd::committed(&*inspection.client).await?;
        drop(inspection);
        let restored = self.unpack(&snapshot)?;
        stead_file_tree::copy::sync_file_systems([restored.clone()])?;
        note_fork(revision)?;
        renameat_with(CWD, &restored, CWD, &data, RenameFlags::EXCHANGE)?;
        fs::File::open(self.path(""))?.sync_all()?;
        let _ = stead_io::tree::remove(&restored);
        self.change(|record| record.peers.clear())
    }

    /// Makes this member the only one, with its own data or that of a snapshot. It blocks while it restores.
    /// `note_fork` gets the revision from which it goes on.
    pub async fn recover(&self, snapshot: Option<&Path>, note_fork: impl FnOnce(u64) -> Result<()>) -> Result<()> {
        if let Some(snapshot) = snapshot {
            let restored = self.unpack(snapshot)?;
            set_aside(&self.path("data"))?;
            files::rename(&restored, &self.path("data"))?;
        }
        ensure!(
            self.has_data(),
            "this server has no data of etcd: use another one, or --snapshot with a file from {}",
            self.path("snapshots").display()
        );
        self.certify(None)?;
        self.run_alone(&["--force-new-cluster".into()]).await?;
        note_fork(stead_store_etcd::committed(&*self.client(Ipv4Addr::LOCALHOST)?).await?)?;
        self.change(|record| record.peers.clear())
    }

    /// The other members, as last known.
    pub fn peers(&self) -> Vec<Ipv4Addr> {
        self.record().peers
    }

    /// Sets the data aside, so that the next start copies that of this member.
    pub fn give_way_to(&self, member: Ipv4Addr) -> Result<()> {
        self.change(|record| record.peers = vec![member])?;
        set_aside(&self.path("data"))
    }

    /// Looks for the cluster at this `HOST:PORT`, too.
    pub fn add_peer(&self, server: &str) -> Result<()> {
        let address = server
            .to_socket_addrs()?
            .find_map(|socket| if let IpAddr::V4(four) = socket.ip() { Some(four) } else { None });
        let address = address.with_context(|| format!("{server} has no IPv4 address"))?;
        self.change(|record| record.peers.insert(0, address))
    }
}
