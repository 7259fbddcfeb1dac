//! Reports to the leader, and holds the addresses that it gives this machine.
//!
//! Without a leader the machine keeps what it has, so that an outage of the control plane stops no traffic. It then
//! gives an address up when another machine announces it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use stead_api::Verb;
use stead_host::network::floating::{Addresses, Link};
use stead_io::task;
use stead_json::Value;
use stead_kinds::site::Site;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::config::Config;
use crate::down::Containers;
use crate::{Role, Server};

const REPORT_EVERY: Duration = Duration::from_millis(250);
/// For machines that are no servers and hold nothing.
const IDLE_REPORT_EVERY: Duration = Duration::from_secs(1);
const ANSWER_WAIT: Duration = Duration::from_secs(1);
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);
const LIFETIME_SECONDS: u32 = 4;
/// For an address that nobody has taken when the process ends and its containers run on.
const RESTART_SECONDS: u32 = 60;
/// Requests in progress end meanwhile. With the move it is less than the second after which a client repeats its first
/// packet.
const DRAIN: Duration = Duration::from_millis(400);
const HANDOVER_MAX: Duration = Duration::from_secs(2);
const START_WAIT: Duration = Duration::from_secs(3);

struct Holder {
    server: Arc<Server>,
    node: String,
    addresses: Addresses,
    links: Vec<Link>,
    held: BTreeSet<Ipv4Addr>,
    announced_at: Instant,
}

/// On a server this returns when the site's address has a holder, since kubeconfigs name it.
pub fn start(server: &Arc<Server>, config: &Config, runtime: &Handle) {
    let own = Arc::clone(server);
    let config = config.clone();
    let mut stop = server.site.stop.subscribe();
    task::spawn_on(runtime, async move {
        while stop.borrow().is_none() {
            let changed = super::until_changed(&own.plane);
            if let Err(error) = run(&own, &config, &mut stop).await {
                tracing::warn!("hold the site's addresses: {error:#}");
                sleep(ANNOUNCE_EVERY).await;
                continue;
            }
            tokio::select! { () = changed => {}, _ = stop.wait_for(Option::is_some) => {} }
        }
    });
    if let Some(address) = Site::of(&server.plane.head().store.snapshot).address.filter(|_| server.role.is_server()) {
        let mut holders = server.site.holders.subscribe();
        runtime.block_on(async {
            timeout(START_WAIT, holders.wait_for(|all| all.get(&address).is_some_and(|node| !node.is_empty())))
                .await
                .is_ok()
        });
    }
}

/// Returns when the site has no floating addresses, or the process stops.
async fn run(server: &Arc<Server>, config: &Config, stop: &mut watch::Receiver<Option<Containers>>) -> Result<()> {
    let is_needed = || Site::of(&server.plane.head().store.snapshot).has_floating_addresses();
    if !is_needed() {
        return Ok(());
    }
    let mut holder = Holder {
        server: Arc::clone(server),
        node: config.node_name(0),
        addresses: Addresses::open()?,
        links: Vec::new(),
        held: BTreeSet::new(),
        announced_at: Instant::now(),
    };
    while is_needed() || !server.site.holders.borrow().is_empty() {
        holder.links = holder.addresses.links().await?;
        holder.step(true).await?;
        let pause = if config.joined.is_some() && holder.held.is_empty() { IDLE_REPORT_EVERY } else { REPORT_EVERY };
        let containers = timeout(pause, stop.wait_for(Option::is_some)).await.ok().and_then(|told| *told.ok()?);
        if let Some(containers) = containers {
            return holder.hand_over(&config.id, containers).await;
        }
    }
    Ok(())
}

impl Holder {
    async fn step(&mut self, is_staying: bool) -> Result<()> {
        let links: Vec<String> = self.links.iter().filter(|_| is_staying).map(|link| link.range.to_string()).collect();
        let holders = timeout(ANSWER_WAIT, self.report(&links.join(","))).await.ok().flatten();
        let claimed = self.addresses.claimed_by_others();
        let held = match &holders {
            Some(holders) => {
                holders.iter().filter(|(_, node)| **node == self.node).map(|(address, _)| *address).collect()
            }
            None => &self.held - &claimed,
        };
        if held != self.held || !claimed.is_empty() || self.announced_at.elapsed() >= ANNOUNCE_EVERY {
            self.addresses.hold(&held, &self.links, LIFETIME_SECONDS).await?;
            (self.held, self.announced_at) = (held, Instant::now());
        }
        holders.map(|holders| self.server.site.holders.send_replace(holders));
        Ok(())
    }

    async fn report(&self, links: &str) -> Option<BTreeMap<Ipv4Addr, String>> {
        let server = &self.server;
        let path = format!("{}addresses?links={links}", crate::peers::PREFIX);
        let answer = match &server.role {
            Role::Joined(link) => link.call(Verb::Create, &path, &Value::Null).await.ok()?,
            Role::OneOfSeveral { servers, .. } if server.plane.is_following() => {
                let user = stead_node::node_user(&self.node);
                let body = servers.call(&user, (&http::Method::POST, &path, Default::default()), Bytes::new()).await;
                serde_json::from_slice(&body.ok()??).ok()?
            }
            Role::Single | Role::OneOfSeveral { .. } => super::leases::report(server, &self.node, links).await.ok()?,
        };
        answer
            .as_object()?
            .iter()
            .map(|(address, node)| Some((address.parse().ok()?, node.as_str()?.to_owned())))
            .collect()
    }

    async fn hand_over(mut self, cluster: &str, containers: Containers) -> Result<()> {
        // Nobody can move an address back while a single server restarts, and its Services go on meanwhile.
        let has_heirs = !matches!(self.server.role, Role::Single);
        let has_to_move = has_heirs && !self.held.is_empty() && !self.server.machines.ways.load().is_empty();
        let _delay = if has_to_move {
            self.addresses
                .delay_new_connections(cluster)
                .await
                .inspect_err(|error| tracing::warn!("let requests end before the addresses move: {error}"))
                .ok()
        } else {
            None
        };
        if has_to_move {
            sleep(DRAIN).await;
            let begun = Instant::now();
            while !self.held.is_empty() && begun.elapsed() < HANDOVER_MAX {
                // An announcement now could overtake that of the heir.
                self.announced_at = Instant::now();
                self.step(false).await?;
                sleep(REPORT_EVERY / 5).await;
            }
        }
        self.held.retain(|_| containers == Containers::Keep);
        Ok(self.addresses.hold(&self.held, &self.links, RESTART_SECONDS).await?)
    }
}
