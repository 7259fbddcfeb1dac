//! Decides whether this server gives way to an etcd that has gone on without its member (MajorityStays).
//!
//! It reads the timelines from etcd, because a server that waits for its rival has no API.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use stead_etcd::own::rivals::{Dispute, Judge, Verdict};
use stead_etcd::{Client, EtcdOptions};
use stead_recovery::timeline::Majority;
use stead_store::Snapshot;

use super::stored::{self, Stored};
use super::timeline;
use crate::config::Config;

pub fn judge(dir: &Path, config: &Config) -> Judge {
    let dir = dir.to_owned();
    let config = config.clone();
    Arc::new(move |dispute| {
        decide(&dir, &config, dispute).unwrap_or_else(|error| {
            tracing::warn!("compare the timeline with that of another server: {error:#}");
            Verdict::AskAgain
        })
    })
}

fn decide(dir: &Path, config: &Config, dispute: &Dispute) -> Result<Verdict> {
    let rival = timeline::of_objects(&read(&dispute.rival, config)?);
    let prevails = if let Some(ally) = &dispute.ally {
        let own = timeline::of_objects(&read(ally, config)?);
        // The rival has yet to announce its fork, or the member was removed between the two answers.
        if rival.forks_beyond(&own).is_empty() {
            return Ok(Verdict::AskAgain);
        }
        own.prevails_over(&rival, Majority::Runs)
    } else if rival.has_unconfirmed_fork()
        && !rival.is_same(&timeline::of_directory(dir)?)
        && let Stored::Objects(objects) = stored::of_member(dir, config, &dir.join("etcd/data"))?
        && let Some(last_write) = timeline::last_write(&objects)
    {
        timeline::of_objects(&objects).prevails_over(&rival, Majority::RanUntil(last_write))
    } else {
        false
    };
    Ok(if prevails { Verdict::Prevail } else { Verdict::GiveWay })
}

fn read(member: &EtcdOptions, config: &Config) -> Result<Snapshot> {
    let client = Client::new(member)?;
    crate::process::new_runtime()?.block_on(crate::servers::read_objects(&client, config))
}
