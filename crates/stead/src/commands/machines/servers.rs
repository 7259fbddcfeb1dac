//! What the commands do for a cluster with `--ha`: they invite further servers, and wait for them.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use stead_cli::flags::{Token, Up};
use stead_client::{Client, rights};
use stead_io::etcd_status::MemberState;

use crate::commands::doctor::paths;
use crate::tell;
use crate::terminal::progress;

const SERVERS_WANTED: usize = 3;
pub const INVITATION_TIME: Duration = Duration::from_secs(2 * 3600);
const VOTE_WAIT: Duration = Duration::from_secs(120);
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// After `stead up --ha`: prints the command for the other machines while the cluster lacks servers.
pub fn invite(up: &Up) -> Result<()> {
    let dir = &up.cluster.data_dir;
    if !up.server.wants_ha()
        || rights::is_foreign(dir)
        || Client::new(dir).status()?.setting("--ha").is_none()
        || members_once_voting(dir)? >= SERVERS_WANTED
    {
        return Ok(());
    }
    tell!("with three servers any one may fail; run this as root on the others within two hours:");
    super::token(&Token::Create {
        cluster: up.cluster.clone(),
        print_join_command: true,
        server: true,
        ttl: INVITATION_TIME,
    })
}

pub fn wait_for_vote(dir: &Path) -> Result<()> {
    match progress::during("copying etcd", |_| members_once_voting(dir))? {
        count if paths::probe(dir).is_some_and(|faults| !faults.is_empty()) => {
            tell!(
                "the cluster has {count} servers, but needs all of them until the network is mended; see `stead status`"
            )
        }
        count @ SERVERS_WANTED.. => tell!("the cluster has {count} servers, and any one of them may fail"),
        count => tell!("the cluster has {count} servers and needs both until a third has joined"),
    }
    Ok(())
}

fn members_once_voting(dir: &Path) -> Result<usize> {
    let begun = Instant::now();
    loop {
        let etcd = Client::new(dir).status()?.etcd.unwrap_or_default();
        if etcd.members.iter().any(|member| member.is_own && member.votes()) {
            return Ok(etcd.members.len() - etcd.count(MemberState::Learner));
        }
        let why = etcd.trouble.as_deref().unwrap_or("is TCP port 12380 open between the servers? See etcd/etcd.log");
        ensure!(
            begun.elapsed() < VOTE_WAIT,
            "this server runs and keeps trying, but its member of etcd does not vote yet: {why}"
        );
        std::thread::sleep(LOOK_PAUSE);
    }
}
