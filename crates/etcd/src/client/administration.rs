//! The calls of etcd's services `Cluster` and `Maintenance`, for the etcd that Stead runs itself.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, ensure};
use prost::Message;
use stead_store_etcd::etcd::{Op, Txn};
use stead_store_etcd::{Etcd, keys};

use super::{CALL_WAIT, Client};

const DEFRAGMENT_WAIT: Duration = Duration::from_secs(300);

/// Its name is empty until it has started.
#[derive(Clone, Message)]
pub struct EtcdMember {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, repeated, tag = "3")]
    pub peer_urls: Vec<String>,
    #[prost(bool, tag = "5")]
    pub is_learner: bool,
}

#[derive(Message)]
pub struct MemberStatus {
    #[prost(int64, tag = "3")]
    pub file_bytes: i64,
    #[prost(uint64, tag = "4")]
    pub leader: u64,
    #[prost(int64, tag = "9")]
    pub used_bytes: i64,
}

#[derive(Message)]
struct MemberList {
    #[prost(message, repeated, tag = "2")]
    members: Vec<EtcdMember>,
}

#[derive(Message)]
struct NewMember {
    #[prost(string, tag = "1")]
    peer_url: String,
    #[prost(bool, tag = "2")]
    is_learner: bool,
}

/// The requests that name a member. Only an update has the second field.
#[derive(Message)]
struct AboutMember {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    peer_url: String,
}

#[derive(Message)]
struct SnapshotPart {
    #[prost(uint64, tag = "2")]
    remaining_bytes: u64,
    #[prost(bytes = "vec", tag = "3")]
    blob: Vec<u8>,
}

impl EtcdMember {
    pub fn address(&self) -> Option<Ipv4Addr> {
        self.peer_urls.first()?.parse::<http::Uri>().ok()?.host()?.parse().ok()
    }
}

impl Client {
    /// Fails without a quorum. Before 3.5 etcd lists what the asked member has applied, so a linearizable read goes
    /// first.
    pub async fn members(&self) -> Result<Vec<EtcdMember>> {
        self.txn(Txn::always(vec![Op::get(keys::HEAD)])).await?;
        Ok(self.call::<MemberList>("Cluster/MemberList", &(), CALL_WAIT).await?.members)
    }

    pub async fn add_learner(&self, peer_url: String) -> Result<()> {
        Ok(self.call("Cluster/MemberAdd", &NewMember { peer_url, is_learner: true }, CALL_WAIT).await?)
    }

    /// etcd refuses until the learner has caught up.
    pub async fn promote(&self, id: u64) -> Result<()> {
        self.about_member("Cluster/MemberPromote", id, String::new()).await
    }

    pub async fn remove_member(&self, id: u64) -> Result<()> {
        self.about_member("Cluster/MemberRemove", id, String::new()).await
    }

    pub async fn move_member(&self, id: u64, peer_url: String) -> Result<()> {
        self.about_member("Cluster/MemberUpdate", id, peer_url).await
    }

    /// Only etcd's leader takes this call.
    pub async fn hand_lead_to(&self, id: u64) -> Result<()> {
        self.about_member("Maintenance/MoveLeader", id, String::new()).await
    }

    async fn about_member(&self, method: &str, id: u64, peer_url: String) -> Result<()> {
        Ok(self.call(method, &AboutMember { id, peer_url }, CALL_WAIT).await?)
    }

    pub async fn member_status(&self) -> Result<MemberStatus> {
        Ok(self.call("Maintenance/Status", &(), CALL_WAIT).await?)
    }

    pub async fn defragment(&self) -> Result<()> {
        Ok(self.call("Maintenance/Defragment", &(), DEFRAGMENT_WAIT).await?)
    }

    /// Writes what `etcdctl snapshot save` does: the database, and then one more part with its SHA-256.
    pub async fn snapshot(&self, file: &mut tokio::fs::File) -> Result<()> {
        let attempt = *self.attempt.borrow();
        let mut parts = self.guarded(attempt, CALL_WAIT, self.open(attempt, "Maintenance/Snapshot", &())).await?;
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        let mut is_complete = false;
        loop {
            let part: SnapshotPart = self.guarded(attempt, CALL_WAIT, parts.next()).await?;
            tokio::io::AsyncWriteExt::write_all(file, &part.blob).await?;
            if is_complete {
                ensure!(part.blob == digest.finish().as_ref(), "its checksum is wrong");
                tokio::io::AsyncWriteExt::flush(file).await?;
                return Ok(file.sync_all().await?);
            }
            digest.update(&part.blob);
            is_complete = part.remaining_bytes == 0;
        }
    }
}
