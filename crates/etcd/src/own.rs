//! The etcd that Stead runs itself (`stead up --ha`): one member beside each server.
//!
//! A server needs no member of its own to work. It starts on the members of the others, and only then adds its own as a
//! learner (`keeper.rs`). So a start that fails never changes the quorum, and joining, coming back and replacing lost
//! data are the same steps.

pub mod inspection;
mod keeper;
pub mod maintenance;
mod peer_sockets;
pub mod process;
mod program;
pub mod rivals;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
pub use stead_io::etcd_status::CLIENT_PORT;
use stead_io::etcd_status::Status;
use stead_io::{clock, files};
use stead_pki::Pki;
use stead_pki::validity::Validity;
use tokio::sync::watch;

pub use self::keeper::{Progress, Quorum};
use self::process::Process;
pub use self::start::Welcome;
use crate::{Client, EtcdMember, EtcdOptions};

pub const PEER_PORT: u16 = CLIENT_PORT + 1;
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// In the data directory: the member's, and the one that [`retire`] has set aside. They are Stead's only if they have a
/// record.
const DIRECTORIES: [&str; 2] = ["etcd", "etcd.old"];
const RECORD: &str = "member.json";
/// Certificate and key in one file, so that etcd never reads half of a renewal.
const IDENTITY: &str = "member.pem";
const AUTHORITY: &str = "pki/etcd";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The name of the server's node.
    name: String,
    /// The other members, as last known.
    peers: Vec<Ipv4Addr>,
    /// The release that has written the data, or that the other members run.
    version: Option<String>,
    /// A command has let this server in, and it has not registered its Node yet.
    #[serde(default)]
    is_invited: bool,
}

pub struct OwnEtcd {
    data_dir: PathBuf,
    registries: stead_host::Registries,
    record: Mutex<Record>,
    process: Mutex<Option<Process>>,
    overruled: Mutex<BTreeMap<Ipv4Addr, Instant>>,
    /// For `stead status`.
    pub status: watch::Sender<Status>,
}

/// The members that have a quorum, each with the list that it gave. The own one is at loopback.
type Survey = BTreeMap<Ipv4Addr, Vec<EtcdMember>>;

pub(crate) fn peer_url(address: Ipv4Addr) -> String {
    format!("https://{address}:{PEER_PORT}")
}

/// Renames a directory, in place of the one that was set aside before.
fn set_aside(path: &Path) -> Result<()> {
    if !path.exists() {
        return Ok(());
    }
    let aside = path.with_extension("old");
    let _ = stead_io::tree::remove(&aside);
    files::rename(path, &aside)
}

/// For a data directory whose cluster is no longer in its own etcd.
pub fn retire(data_dir: &Path) -> Result<()> {
    if is_in(data_dir) { set_aside(&data_dir.join("etcd")) } else { Ok(()) }
}

/// Deletes the member's data, which contains the cluster's keys.
pub fn forget(data_dir: &Path) -> Result<()> {
    for directory in DIRECTORIES.map(|name| data_dir.join(name)).iter().filter(|path| path.join(RECORD).exists()) {
        // The record outlasts the data, so the next call finishes a deletion that was interrupted.
        let data = fs::read_dir(directory)?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir());
        data.chain([directory.clone()])
            .try_for_each(stead_io::tree::remove)
            .with_context(|| format!("delete {}", directory.display()))?;
    }
    Ok(())
}

/// Users may keep their own etcd, or its certificates, under the names that a member needs.
pub fn refuse_foreign_files(data_dir: &Path) -> Result<()> {
    for directory in DIRECTORIES.map(|name| data_dir.join(name)) {
        let record = directory.join(RECORD);
        // An interrupted start leaves at most an unfinished record.
        let is_unused = fs::read_dir(&directory)
            .into_iter()
            .flatten()
            .flatten()
            .all(|entry| entry.path() == record.with_extension("new"));
        ensure!(
            is_unused || record.exists(),
            "Stead's etcd needs {}, which has other files; move them away",
            directory.display()
        );
    }
    Ok(())
}

pub fn is_in(data_dir: &Path) -> bool {
    data_dir.join("etcd").join(RECORD).exists()
}

impl OwnEtcd {
    fn create(data_dir: &Path, record: &Record) -> Result<()> {
        refuse_foreign_files(data_dir)?;
        for port in [CLIENT_PORT, PEER_PORT] {
            std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))
                .with_context(|| format!("etcd needs port {port}; one cluster of a machine can have --ha"))?;
        }
        files::make_dirs(&data_dir.join("etcd"), 0o700)?;
        files::write_private(&data_dir.join("etcd").join(RECORD), &serde_json::to_vec(record)?)
    }

    pub fn open(data_dir: &Path, registries: stead_host::Registries) -> Result<OwnEtcd> {
        let path = data_dir.join("etcd").join(RECORD);
        let record = fs::read(&path)
            .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
            .with_context(|| format!("read {}", path.display()))?;
        Ok(OwnEtcd {
            data_dir: data_dir.into(),
            registries,
            record: Mutex::new(record),
            process: Mutex::default(),
            overruled: Mutex::default(),
            status: Default::default(),
        })
    }

    pub fn name(&self) -> String {
        self.record().name
    }

    pub fn has_peers(&self) -> bool {
        !self.record().peers.is_empty()
    }

    pub fn is_invited(&self) -> bool {
        self.record().is_invited
    }

    pub fn set_invited(&self, is_invited: bool) -> Result<()> {
        self.change(|record| record.is_invited = is_invited)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.data_dir.join("etcd").join(name)
    }

    fn record(&self) -> Record {
        self.record.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn change(&self, edit: impl FnOnce(&mut Record)) -> Result<()> {
        let mut record = self.record.lock().unwrap_or_else(PoisonError::into_inner);
        let mut next = record.clone();
        edit(&mut next);
        if next != *record {
            files::write_private(&self.path(RECORD), &serde_json::to_vec(&next)?)?;
            *record = next;
        }
        Ok(())
    }

    pub fn has_data(&self) -> bool {
        self.path(stead_io::etcd_status::WAL).exists()
    }

    fn addresses(&self) -> Vec<Ipv4Addr> {
        std::iter::once(Ipv4Addr::LOCALHOST).chain(self.record().peers).collect()
    }

    pub fn options(&self) -> EtcdOptions {
        let overruled = self.overruled();
        let mut members = self.addresses();
        members.retain(|member| !overruled.contains_key(member));
        self.options_for(&members)
    }

    fn options_for(&self, members: &[Ipv4Addr]) -> EtcdOptions {
        EtcdOptions {
            endpoints: members.iter().filter_map(|ip| format!("https://{ip}:{CLIENT_PORT}/").parse().ok()).collect(),
            ca_file: Some(self.data_dir.join(AUTHORITY).join("ca.crt")),
            cert_file: Some(self.path(IDENTITY)),
            key_file: Some(self.path(IDENTITY)),
        }
    }

    fn client(&self, member: Ipv4Addr) -> Result<Arc<Client>> {
        Client::new(&self.options_for(&[member]))
    }

    async fn survey(&self, members: Vec<Ipv4Addr>) -> Survey {
        let mut asked = tokio::task::JoinSet::new();
        for (member, client) in members.into_iter().filter_map(|member| Some((member, self.client(member).ok()?))) {
            asked.spawn(async move {
                Some((member, tokio::time::timeout(ANSWER_WAIT, client.members()).await.ok()?.ok()?))
            });
        }
        let mut answers = Survey::new();
        while let Some(answer) = asked.join_next().await {
            answers.extend(answer.ok().flatten());
        }
        if answers.contains_key(&Ipv4Addr::LOCALHOST) {
            self.record_release();
        }
        answers
    }

    /// Issues a certificate if the last one is due or lacks an address. etcd also compares it with the source of a
    /// peer's connection.
    pub fn certify(&self, own: Option<Ipv4Addr>) -> Result<()> {
        let sources = self
            .addresses()
            .into_iter()
            .filter_map(|peer| stead_io::addresses::source_towards((peer, PEER_PORT).into()));
        let addresses: BTreeSet<IpAddr> =
            sources.chain(own.map(Into::into)).chain(stead_io::addresses::host_addresses()).collect();
        let heading = format!("for {addresses:?}\n");
        let known = fs::read_to_string(self.path(IDENTITY)).unwrap_or_default();
        if known
            .strip_prefix(&heading)
            .and_then(|pem| Validity::of_pem(pem.as_bytes()))
            .is_some_and(|validity| !validity.is_due(clock::now()))
        {
            return Ok(());
        }
        let identity = Pki::open(&self.data_dir.join(AUTHORITY))?.etcd_member(addresses, clock::now())?;
        files::write_private(&self.path(IDENTITY), (heading + &identity.certificate + &identity.key).as_bytes())
    }

    /// Stops a member that etcd no longer has. Its data could only form a second cluster.
    fn withdraw(&self) -> Result<()> {
        self.stop();
        tracing::warn!("etcd no longer has this server's member; its data goes to {}", self.path("data.old").display());
        set_aside(&self.path("data"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directories_of_another_etcd_are_left_alone() {
        let dir = std::env::temp_dir().join(format!("stead-other-etcd-{}", std::process::id()));
        let theirs = ["etcd/member", "etcd.old/earlier"].map(|name| dir.join(name));
        theirs.iter().for_each(|path| fs::create_dir_all(path).unwrap());
        retire(&dir).unwrap();
        forget(&dir).unwrap();
        assert!(OwnEtcd::create(&dir, &Record::default()).unwrap_err().to_string().contains("has other files"));
        assert!(theirs.iter().all(|path| path.exists()));
        fs::write(dir.join("etcd").join(RECORD), "{}").unwrap();
        forget(&dir).unwrap();
        assert!(!dir.join("etcd").exists() && theirs[1].exists());
        fs::remove_dir_all(dir).unwrap();
    }
}
