//! The floating addresses of a site: `--site-address` and `--site-range`.
//!
//! `stead_net::floating` decides who holds each. `leases.rs` is the leader's side of that, and `holder.rs` the side of
//! each machine.

pub(crate) mod holder;
pub(crate) mod leases;
pub(crate) mod messages;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use stead_host::network::floating::{Addresses, Link};
use stead_json::json;
use stead_kinds::site::{self, AddressRange, Site};
use stead_net::floating::claim::{Claim, Mac, Packet};
use stead_pki::Pki;
use tokio::sync::watch;

use self::messages::Assignment;
use crate::Server;
use crate::config::{Config, SiteFlags};
use crate::down::Containers;
use crate::plane_thread::PlaneHandle;

const PROBE_POLL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct FloatingAddresses {
    assignments: tokio::sync::Mutex<leases::Assignments>,
    /// The holder of each address, as this machine has last heard.
    pub(crate) holders: watch::Sender<BTreeMap<Ipv4Addr, Assignment>>,
    /// The new site address that this start has found free, and when.
    probed: OnceLock<(Ipv4Addr, Instant)>,
    /// Set when the process stops.
    stop: watch::Sender<Option<Containers>>,
}

impl FloatingAddresses {
    /// Returns when other machines have this one's addresses, or none takes them.
    pub(crate) async fn hand_over(&self, containers: Containers) {
        self.stop.send_replace(Some(containers));
        self.stop.closed().await;
    }
}

impl SiteFlags {
    pub fn parse_range(text: &str) -> Option<Option<AddressRange>> {
        if text == "none" { Some(None) } else { AddressRange::parse(text).map(Some) }
    }

    /// Refuses addresses that this machine could not announce, unless the cluster has them already: a link may be down
    /// at boot.
    async fn check(&self, known: &Site, config: &Config) -> Result<()> {
        let address = self
            .address
            .flatten()
            .filter(|own| Some(*own) != known.address)
            .map(|own| ("--site-address", AddressRange { first: own, last: own }));
        let range = self.range.flatten().filter(|own| Some(*own) != known.range).map(|own| ("--site-range", own));
        for (flag, range) in address.into_iter().chain(range) {
            ensure!(
                config.nodes > 0 && config.bind_address().is_unspecified(),
                "{flag} needs a node, and the API on 0.0.0.0"
            );
            let links = Addresses::open()?.links().await?;
            ensure!(
                !links.iter().any(|link| range.contains(link.address)),
                "{flag} takes addresses that no machine has; for this machine's own there is --listen-address"
            );
            let names: Vec<String> = links.iter().map(|link| link.range.to_string()).collect();
            ensure!(
                links.iter().any(|link| link.range.is_usable(range.first) && link.range.is_usable(range.last)),
                "{flag} has to be on a link of this machine: {}",
                names.join(", ")
            );
        }
        Ok(())
    }

    /// Stores the given flags for the whole cluster. Returns those that are in force.
    pub(crate) async fn apply(&self, server: &Server, config: &Config, pki: &Pki) -> Result<SiteFlags> {
        let known = Site::of(&server.plane.head().store.snapshot);
        let address = self.address.unwrap_or(known.address);
        let range = self.range.unwrap_or(known.range);
        if (address, range) != (known.address, known.range) {
            self.check(&known, config).await?;
            if let Some(address) = address.filter(|address| !known.is_floating(*address)) {
                check_is_free(server, address).await?;
            }
            server
                .annotate_namespace(
                    site::NAMESPACE,
                    json!({site::ADDRESS: address, site::RANGE: range.map(|range| range.to_string())}),
                )
                .await?;
            crate::server::update_facts(server, config, pki);
        }
        if config.site_address != address
            && let Some(dir) = server.admin.data_dir.get()
            && let Err(error) = (Config { site_address: address, ..config.clone() }).save(dir)
        {
            tracing::warn!("note the site address for the next start: {error:#}");
        }
        Ok(SiteFlags { address: address.map(Some), range: range.map(Some) })
    }
}

/// Refuses a site address for which another host answers, before any kubeconfig names it.
async fn check_is_free(server: &Server, address: Ipv4Addr) -> Result<()> {
    let addresses = Addresses::open()?;
    let link = Link::of(address, &addresses.links().await?).context("the link of --site-address has gone down")?;
    let arp = addresses.arp(link).await?;
    let begun = Instant::now();
    let mut claim = Claim::probing(Duration::ZERO, chance());
    while !claim.is_held() {
        tokio::time::sleep(PROBE_POLL).await;
        if let Some(rival) = arp.receive().iter().find(|heard| heard.sender == address) {
            // Another server may have been started with the same flag at the same time.
            ensure!(
                Site::of(&server.plane.head().store.snapshot).is_floating(address),
                "--site-address {address} is in use by the host {}; choose a free address",
                mac_text(rival.mac)
            );
            return Ok(());
        }
        if claim.step(begun.elapsed(), chance()) == Some(Packet::Probe) {
            arp.send(Packet::Probe, address);
        }
    }
    let _ = server.site.probed.set((address, Instant::now()));
    Ok(())
}

/// A random number from 0 to 1.
fn chance() -> f32 {
    (stead_io::random::number().unwrap_or_default() % 1000) as f32 / 1000.0
}

fn mac_text(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// The API's URL for kubeconfigs.
pub(crate) fn api_url(server: &Server, config: &Config) -> String {
    let address = Site::of(&server.plane.head().store.snapshot)
        .address
        .filter(|_| config.nodes > 0 && config.bind_address().is_unspecified());
    format!("https://{}:{}", address.unwrap_or(Ipv4Addr::LOCALHOST), config.api_port)
}

/// Completes when the site has other addresses than now.
pub(crate) fn until_changed(plane: &PlaneHandle) -> impl Future<Output = ()> + use<> {
    let (plane, mut namespaces) = (plane.clone(), plane.changes("namespaces"));
    let before = Site::of(&plane.head().store.snapshot);
    async move { drop(namespaces.wait_for(|_| Site::of(&plane.head().store.snapshot) != before).await) }
}

/// What `stead status` says about addresses.
pub(crate) fn status(server: &Server) -> Vec<String> {
    let mut lines: Vec<String> =
        server.site.holders.borrow().iter().map(|(address, one)| format!("{address}: {}", describe(one))).collect();
    lines.extend(lost_listen_address(server));
    lines.extend(server.machines.address_change.load().as_deref().cloned());
    lines
}

pub(crate) fn describe(assignment: &Assignment) -> String {
    const ADVICE: &str = "`stead up` takes another --site-address or --site-range";
    let node = &assignment.node;
    if node.is_empty() {
        return format!("no machine on its link can serve it; {ADVICE}");
    }
    let Some(state) = &assignment.state else { return "no machine is known to serve it".into() };
    match state.rival.map(mac_text) {
        Some(mac) if state.held => format!("on {node}, but the host {mac} uses it too; give that another"),
        Some(mac) => format!("not taken, because the host {mac} uses it; {ADVICE}"),
        None if state.held => format!("on {node}"),
        None => "checking that no other host uses it".into(),
    }
}

pub(crate) fn lost_listen_address(server: &Server) -> Option<String> {
    let own = server.admin.settings.get()?.get("--listen-address")?.parse().ok()?;
    if stead_io::addresses::is_local(own) {
        return None;
    }
    Some(format!("this machine no longer has {own}; go on with `stead up --listen-address NEW`"))
}
