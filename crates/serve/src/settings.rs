//! The settings of a running server as flags, so that a later `stead up` can compare them with its own.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use stead_api::names::dns1123_subdomain;
use stead_node::EvictionHard;

use crate::config::{Config, DESCRIPTION, Options, flags};

/// Flags by name, with normalized values.
pub type Settings = BTreeMap<&'static str, String>;

/// The given flags. `--no-node` is `--nodes 0`.
pub fn of_options(options: &Options) -> Settings {
    flags::all().filter_map(|flag| Some((flag.name, flag.get(options)?))).collect()
}

/// Validates the cluster's domain. An existing cluster keeps its domain.
///
/// # Errors
/// What is wrong with the domain.
pub fn check_domain(options: &Options) -> Result<()> {
    let is_new = !options.data_dir.join(DESCRIPTION).exists();
    let faults = options.domain.as_deref().filter(|_| is_new).map(dns1123_subdomain).unwrap_or_default();
    match &options.domain {
        Some(domain) if !faults.is_empty() => bail!("--domain {domain}: {}", faults.join("; ")),
        _ => Ok(()),
    }
}

/// The effective settings: the given flags and the saved configuration.
pub fn in_force(options: &Options, config: &Config) -> Settings {
    of_options(&Options {
        api_port: Some(config.api_port),
        local: config.local.clone(),
        nodes: Some(config.nodes),
        fake_nodes: Some(config.fake_nodes),
        service_cidr: Some(config.service_cidr),
        pod_cidr: Some(config.pod_cidr),
        service_cidr_v6: config.ipv6.map(|ranges| ranges.services),
        pod_cidr_v6: config.ipv6.map(|ranges| ranges.pods),
        balancer_cidr: config.balancer_cidrs.first().copied(),
        listen_address: config.listen_address.map(Some),
        dns_ip: Some(config.dns_ip),
        volume_disk: stead_host::xfs_disk::of(&options.data_dir),
        domain: Some(config.domain.clone()),
        eviction_hard: Some(config.eviction_hard.clone())
            .filter(|asked| *asked != EvictionHard::default() || options.eviction_hard.is_some()),
        encryption_config: config.encryption_config.clone(),
        etcd: config.etcd.clone().unwrap_or_default(),
        node_name: config.own_node.as_ref().map(|own| own.name.clone()),
        ..options.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_gets_a_domain_that_names_can_have() {
        let dir = std::env::temp_dir().join(format!("stead-domain-{}", std::process::id()));
        let check = |domain: &str| {
            check_domain(&Options { data_dir: dir.clone(), domain: Some(domain.into()), ..Options::default() })
        };
        assert!(check("shop.example").is_ok() && check_domain(&Options::default()).is_ok());
        for wrong in ["a b", "Shop.example", "-x", "", "a..b"] {
            let told = check(wrong).unwrap_err().to_string();
            assert!(told.starts_with(&format!("--domain {wrong}: a lowercase RFC 1123 subdomain must")), "{told}");
        }
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join(DESCRIPTION), "").unwrap();
        assert!(check("Shop.example").is_ok(), "its names are known by now");
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
