//! The settings of a running server as flags, so that a later `stead up` can compare them with its own.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use stead_api::names::dns1123_subdomain;
use stead_node::EvictionHard;

use crate::config::ipv6::ranges_text;
use crate::config::{Config, DESCRIPTION, Options};

/// Flags by name, with normalized values.
pub type Settings = BTreeMap<&'static str, String>;

/// The given flags. `--no-node` is `--nodes 0`.
pub fn of_options(options: &Options) -> Settings {
    let mut out = Settings::new();
    let mut add = |name: &'static str, value: Option<String>| {
        if let Some(value) = value {
            out.insert(name, value);
        }
    };
    let path = |path: &Option<std::path::PathBuf>| path.as_ref().map(|path| path.to_string_lossy().into_owned());
    let audit = &options.audit;
    add("--api-port", options.api_port.filter(|port| *port != 0).map(|port| port.to_string()));
    let nodes = if options.no_node { Some(0) } else { options.nodes };
    add("--nodes", nodes.map(|nodes| nodes.to_string()));
    add("--fake-nodes", options.fake_nodes.map(|nodes| nodes.to_string()));
    add("--service-cidr", options.service_cidr.map(|range| ranges_text(range, options.service_cidr_v6)));
    add("--pod-cidr", options.pod_cidr.map(|range| ranges_text(range, options.pod_cidr_v6)));
    add("--load-balancer-cidr", options.balancer_cidr.map(|range| range.to_string()));
    let listen_address =
        |address: Option<std::net::Ipv4Addr>| address.map_or("none".into(), |address| address.to_string());
    add("--listen-address", options.listen_address.map(listen_address));
    add("--site-address", options.site.address.map(listen_address));
    add("--site-range", options.site.range.map(|range| range.map_or("none".into(), |range| range.to_string())));
    add("--ha", options.is_ha.then(|| "true".into()));
    add("--dns-ip", options.dns_ip.map(|address| address.to_string()));
    add("--volume-disk", options.volume_disk.as_ref().map(ToString::to_string));
    add("--domain", options.domain.clone());
    let thresholds = options.eviction_hard.as_ref().map(ToString::to_string);
    add("--eviction-hard", thresholds.map(|text| if text.is_empty() { "none".into() } else { text }));
    add("--encryption-provider-config", path(&options.encryption_config));
    add("--etcd", Some(options.etcd.endpoints_text()).filter(|urls| !urls.is_empty()));
    add("--etcd-cafile", path(&options.etcd.ca_file));
    add("--etcd-certfile", path(&options.etcd.cert_file));
    add("--etcd-keyfile", path(&options.etcd.key_file));
    crate::config::local::flags().for_each(|flag| add(flag, options.local.get(flag).cloned()));
    add("--node-name", options.node_name.clone());
    add("--audit-policy-file", path(&audit.policy));
    add("--audit-log-path", path(&audit.path));
    add("--audit-log-maxsize", audit.max_size.map(|size| size.to_string()));
    add("--audit-log-maxbackup", (audit.max_backup != 0).then(|| audit.max_backup.to_string()));
    add("--audit-log-maxage", (audit.max_age != 0).then(|| audit.max_age.to_string()));
    let (log, usual) = (options.log, stead_io::logging::Options::default());
    add("--log-level", (log.level != usual.level).then(|| log.level.to_string()));
    add("--log-format", (log.format != usual.format).then(|| log.format.to_string()));
    out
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
