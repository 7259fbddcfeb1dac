//! Takes snapshots of the own member, and defragments it.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use stead_io::clock;

use super::OwnEtcd;
use crate::client::administration::MemberStatus;

const POLL_EVERY: Duration = Duration::from_secs(20);
const SNAPSHOTS_KEPT: usize = 5;
/// etcd reuses free pages, so only a file that is mostly empty is worth the pause.
const FREE_BYTES_MIN: i64 = 128 << 20;

pub async fn run(etcd: Arc<OwnEtcd>) {
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let members = etcd.status.borrow().members.clone();
        let Some(place) = members.iter().position(|member| member.is_own && member.votes()) else {
            continue;
        };
        // A member answers nothing while it defragments, so the members take turns by the minute.
        let is_turn = members.iter().all(|member| member.votes())
            && clock::now().as_second() as usize / 60 % members.len() == place;
        let defragmented = if is_turn { etcd.defragment().await.context("defragment") } else { Ok(()) };
        let outcome = etcd.take_snapshot().await.context("take a snapshot").and(defragmented);
        etcd.status.send_modify(|status| {
            status.snapshot = etcd.snapshots().pop();
            status.maintenance = outcome.err().map(|error| format!("{error:#}"));
        });
    }
}

fn name_at(time: jiff::Timestamp) -> String {
    format!("etcd-{}.db", time.strftime("%Y%m%dT%H%M%SZ"))
}

impl OwnEtcd {
    pub const SNAPSHOT_EVERY: Duration = Duration::from_secs(6 * 3600);

    /// Lists the snapshots, the oldest first.
    pub fn snapshots(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.path("snapshots")).into_iter().flatten().flatten();
        let own = files.filter(|file| {
            file.file_name().to_str().is_some_and(|name| name.starts_with("etcd-") && name.ends_with("Z.db"))
        });
        // One from a clock that was ahead is not the newest.
        let limit = name_at(clock::now() + Duration::from_secs(60));
        let ordered = BTreeSet::from_iter(own.map(|file| (*file.file_name() <= *limit, file.path())));
        ordered.into_iter().map(|(_, path)| path).collect()
    }

    /// When the newest snapshot was written.
    pub fn snapshot_time(&self) -> Option<std::time::SystemTime> {
        self.snapshots().pop()?.metadata().ok()?.modified().ok()
    }

    /// The size of the member's database, which is what counts against etcd's quota.
    pub fn database_bytes(&self) -> Option<u64> {
        Some(self.path("data/member/snap/db").metadata().ok()?.len())
    }

    /// The validity of the member's certificate.
    pub fn validity(&self) -> Option<stead_pki::validity::Validity> {
        let text = fs::read_to_string(self.path(super::IDENTITY)).ok()?;
        stead_pki::validity::Validity::of_pem(text.split_once('\n')?.1.as_bytes())
    }

    async fn take_snapshot(&self) -> Result<()> {
        let known = self.snapshots();
        // The directory may be a mount, into which nothing can be renamed.
        let partial = self.path("snapshots/.partial");
        if known
            .iter()
            .filter_map(|path| path.metadata().ok()?.modified().ok()?.elapsed().ok())
            .any(|age| age < OwnEtcd::SNAPSHOT_EVERY)
        {
            return Ok(());
        }
        let client = self.client(Ipv4Addr::LOCALHOST)?;
        stead_io::files::make_dirs(&self.path("snapshots"), 0o700)?;
        let size = client.member_status().await?.file_bytes.unsigned_abs();
        stead_file_tree::room::Room::of(&self.path("snapshots"))?.take(size)?;
        let mut file =
            tokio::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial).await?;
        if let Err(error) = client.snapshot(&mut file).await {
            let _ = fs::remove_file(&partial);
            return Err(error);
        }
        stead_io::files::rename(&partial, &self.path("snapshots").join(name_at(clock::now())))?;
        Ok(known.iter().rev().skip(SNAPSHOTS_KEPT - 1).try_for_each(fs::remove_file)?)
    }

    async fn defragment(&self) -> Result<()> {
        let client = self.client(Ipv4Addr::LOCALHOST)?;
        let MemberStatus { file_bytes, used_bytes, .. } = client.member_status().await?;
        if file_bytes - used_bytes > FREE_BYTES_MIN.max(used_bytes) {
            stead_file_tree::room::Room::of(&self.data_dir)?.take(used_bytes.unsigned_abs())?;
            self.give_up_lead().await;
            client.defragment().await?;
            tracing::info!("etcd's file is defragmented, from {} to {} MiB", file_bytes >> 20, used_bytes >> 20);
        }
        Ok(())
    }
}
