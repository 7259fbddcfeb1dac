//! Flags that concern one machine alone, and that the next start keeps until they are given as `none`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Result, anyhow, ensure};
use stead_control::Controller;
use stead_control::controllers::selection;
use stead_host::Registries;

use super::Config;
use super::flags::{Flag, Form};

const BIND_ADDRESS: &str = "--bind-address";
const TLS_SAN: &str = "--tls-san";
const CONTROLLERS: &str = "--controllers";
const INSECURE_REGISTRY: &str = "--insecure-registry";
const REGISTRY_MIRROR: &str = "--registry-mirror";
const PRIVATE_REGISTRY: &str = "--private-registry";

pub const FLAGS: &[Flag] = &[
    Flag::new(BIND_ADDRESS, Form::Text("ADDRESS"))
        .help("127.0.0.1 keeps the API to this machine and its pods (default: 0.0.0.0)"),
    Flag::new(TLS_SAN, Form::List("NAMES")).help("Further names and addresses for the API's certificate"),
    Flag::new(CONTROLLERS, Form::Text("LIST"))
        .help("Controllers to run: `none`, names, or `*,-NAME` for all others (default: *)"),
    Flag::new(INSECURE_REGISTRY, Form::List("HOSTS"))
        .help("Registries, as HOST:PORT or address ranges, that may use plain HTTP or any certificate")
        .also_for_nodes(),
    Flag::new(REGISTRY_MIRROR, Form::List("URLS")).help("Mirrors that are tried before Docker Hub").also_for_nodes(),
    Flag::new(PRIVATE_REGISTRY, Form::FileOrNone)
        .help("Mirrors, logins and certificates in the format of k3s's registries.yaml")
        .also_for_nodes(),
];

/// Values by flag.
pub type LocalFlags = BTreeMap<String, String>;

impl Config {
    pub(crate) fn local_value(&self, flag: &str) -> Option<&str> {
        self.local.get(flag).map(String::as_str).filter(|value| *value != "none")
    }

    pub(crate) fn local_list(&self, flag: &str) -> Vec<String> {
        self.local_value(flag).into_iter().flat_map(|list| list.split(',')).map(|item| item.trim().to_owned()).collect()
    }

    pub fn bind_address(&self) -> Ipv4Addr {
        let default = if stead_host::rootless::is_inside() { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
        self.local_value(BIND_ADDRESS).and_then(|text| text.parse().ok()).unwrap_or(default)
    }

    /// Further names and addresses for the serving certificate.
    pub(crate) fn serving_names(&self) -> Vec<String> {
        self.local_list(TLS_SAN)
    }

    pub(crate) fn controllers(&self) -> Result<Vec<Controller>> {
        selection::select(self.local.get(CONTROLLERS).map_or("*", String::as_str))
            .map_err(|why| anyhow!("{CONTROLLERS}: {why}"))
    }

    /// As on minikube, a registry in the cluster needs no TLS.
    pub fn registries(&self) -> Registries {
        Registries {
            insecure: [self.local_list(INSECURE_REGISTRY), vec![self.service_cidr.to_string()]].concat(),
            mirrors: self.local_list(REGISTRY_MIRROR),
            file: self.local_value(PRIVATE_REGISTRY).map(Into::into),
        }
    }

    pub(super) fn take_local_flags(&mut self, given: &LocalFlags) -> Result<()> {
        self.local.extend(given.clone());
        ensure!(
            matches!(self.local_value(BIND_ADDRESS), None | Some("127.0.0.1" | "0.0.0.0")),
            "{BIND_ADDRESS} takes 127.0.0.1 or 0.0.0.0"
        );
        for name in self.serving_names() {
            ensure!(
                rustls::pki_types::ServerName::try_from(&*name).is_ok(),
                "{TLS_SAN} {name}: that is no name or address"
            );
        }
        self.controllers()?;
        self.node_settings(Default::default())?;
        // The nodes read it at each start. A file that was lost since must not keep the cluster from being stopped.
        if given.contains_key(super::node_flags::KUBELET_CONFIG) {
            self.kubelet_config()?;
        }
        if super::oidc::FLAGS.iter().any(|flag| given.contains_key(flag.name)) {
            crate::config::oidc::check(self)?;
        }
        // A file that was lost since stops pulls, and not the cluster.
        if given.keys().any(|flag| flag.contains("registry")) {
            self.registries().check().map_err(|why| anyhow!(why))?;
        }
        if self.etcd.is_some() { self.check_local_for_etcd() } else { Ok(()) }
    }

    pub(super) fn check_local_for_etcd(&self) -> Result<()> {
        ensure!(
            self.bind_address().is_unspecified(),
            "servers on etcd must reach each other: start with {BIND_ADDRESS} 0.0.0.0"
        );
        ensure!(
            self.controllers()?.len() == stead_control::ALL.len(),
            "servers on etcd run all controllers: start with {CONTROLLERS} '*'"
        );
        Ok(())
    }
}
