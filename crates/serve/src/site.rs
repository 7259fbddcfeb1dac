//! The floating addresses of a site: `--site-address` and `--site-range`.
//!
//! `stead_net::floating` decides who holds each. `leases.rs` is the leader's side of that, and `holder.rs` the side of
//! each machine.

pub(crate) mod holder;
pub(crate) mod leases;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use stead_host::network::floating::Addresses;
use stead_json::json;
use stead_kinds::site::{self, AddressRange, Site};
use stead_pki::Pki;
use tokio::sync::watch;

use crate::Server;
use crate::config::{Config, SiteFlags};
use crate::down::Containers;
use crate::plane_thread::PlaneHandle;

#[derive(Default)]
pub struct FloatingAddresses {
    assignments: tokio::sync::Mutex<leases::Assignments>,
    /// The holder of each address, as this machine has last heard.
    pub(crate) holders: watch::Sender<BTreeMap<Ipv4Addr, String>>,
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
            server
                .annotate_namespace(
                    site::NAMESPACE,
                    json!({site::ADDRESS: address, site::RANGE: range.map(|range| range.to_string())}),
                )
                .await?;
            crate::server::update_facts(server, config, pki);
        }
        Ok(SiteFlags { address: address.map(Some), range: range.map(Some) })
    }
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
    let state = |(address, holder): (&Ipv4Addr, &String)| match holder.as_str() {
        "" => format!(
            "{address}: no machine on its link can serve it; `stead up` takes another --site-address or --site-range"
        ),
        holder => format!("{address}: on {holder}"),
    };
    let listening = server.admin.settings.get().and_then(|flags| flags.get("--listen-address")?.parse().ok());
    let lost = listening
        .filter(|own| !stead_io::addresses::is_local(*own))
        .map(|own| format!("this machine no longer has {own}; go on with `stead up --listen-address NEW`"));
    server
        .site
        .holders
        .borrow()
        .iter()
        .map(state)
        .chain(lost)
        .chain(server.machines.address_change.load().as_deref().cloned())
        .collect()
}
