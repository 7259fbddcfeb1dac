//! The cluster's configuration: the flags of this start over what `cluster.json` keeps of the last one, checked before
//! anything is changed.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use stead_api::{Cidr, Ipv6Net};
use stead_etcd::EtcdOptions;
use stead_etcd::own::{OwnEtcd, is_in};
use stead_host::network::Ipv6Ranges;
use stead_io::files::write_private;
use stead_json::{Value, json};
use stead_kinds::site::AddressRange;
use stead_node::{EvictionHard, Threshold};
use stead_store_disk::encryption::Encryption;

mod balancer;
pub mod flags;
pub mod ipv6;
mod joined;
pub mod local;
pub mod neighbours;
pub mod node_flags;
pub mod oidc;
mod renumber;
pub mod sandbox;
mod settle;
mod several;

pub use joined::Joined;
pub use settle::{check_flags, is_avoided, range_of_neighbour, refused_range, settle};
pub use several::OwnNode;

/// The flags of a start. `None` keeps the saved value.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub data_dir: PathBuf,
    /// The abstract socket on which `stead up` waits for `ready` or `error …`.
    pub notify: Option<String>,
    /// 0 is any free port.
    pub api_port: Option<u16>,
    pub nodes: Option<u32>,
    pub fake_nodes: Option<u32>,
    pub no_node: bool,
    pub service_cidr: Option<Cidr>,
    pub pod_cidr: Option<Cidr>,
    pub service_cidr_v6: Option<Ipv6Net>,
    pub pod_cidr_v6: Option<Ipv6Net>,
    pub balancer_cidr: Option<Cidr>,
    /// `Some(None)` closes the cluster to other machines again.
    pub listen_address: Option<Option<Ipv4Addr>>,
    pub dns_ip: Option<Ipv4Addr>,
    pub domain: Option<String>,
    pub eviction_hard: Option<EvictionHard>,
    pub volume_disk: Option<stead_host::xfs_disk::Disk>,
    pub encryption_config: Option<PathBuf>,
    pub etcd: EtcdOptions,
    pub is_ha: bool,
    pub site: SiteFlags,
    pub node_name: Option<String>,
    pub local: local::LocalFlags,
    /// Counts for this start only.
    pub audit: crate::audit::Options,
    /// Counts for this start only.
    pub log: stead_io::logging::Options,
}

/// What `cluster.json` keeps of a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// Six hexadecimal digits in the names of the cluster's interfaces, firewall rules and cgroups.
    pub id: String,
    pub api_port: u16,
    pub nodes: u32,
    pub fake_nodes: u32,
    pub service_cidr: Cidr,
    pub pod_cidr: Cidr,
    /// The second ranges of a dual-stack cluster.
    pub ipv6: Option<Ipv6Ranges>,
    /// Those before, until the stored addresses are changed.
    pub ipv6_moved_from: Option<Ipv6Ranges>,
    /// The range for load balancers, and after it those that the cluster had before: Services may still have addresses
    /// there.
    pub balancer_cidrs: Vec<Cidr>,
    /// The machine's address at which others reach Ingresses and load balancers.
    pub listen_address: Option<Ipv4Addr>,
    /// The site address as of the last start. A server chooses its link by it before it can read any object.
    pub site_address: Option<Ipv4Addr>,
    pub dns_ip: Ipv4Addr,
    pub domain: String,
    /// When nodes report DiskPressure and evict pods.
    pub eviction_hard: EvictionHard,
    /// The path of the EncryptionConfiguration. An encrypted store cannot be read without it.
    pub encryption_config: Option<PathBuf>,
    /// After a change of ranges: the earlier ranges of Services and pods, until all stored objects have new addresses.
    pub moved_from: Option<(Cidr, Cidr)>,
    /// Set on a machine that is a node of another's cluster. `api_port` is then the port of that node.
    pub joined: Option<Joined>,
    /// Set on a server that is one of several.
    pub etcd: Option<EtcdOptions>,
    pub own_node: Option<OwnNode>,
    pub sandbox: Option<sandbox::Sandbox>,
    pub local: local::LocalFlags,
}

/// The configuration's file in the data directory.
pub const DESCRIPTION: &str = "cluster.json";
const API_PORT: u16 = 6443;
const SERVICE_CIDR: &str = "10.96.0.0/16";
const POD_CIDR: &str = "10.244.0.0/16";
/// Each node gets a /24 of the pod range.
pub const NODE_PREFIX: u8 = 24;

impl Config {
    /// Applies the flags to the kept configuration. A new cluster takes ranges that no other cluster on this machine
    /// uses, unless flags name them.
    ///
    /// # Errors
    /// When a flag would change what a cluster cannot change.
    pub fn settle(options: &Options, taken: &[Cidr], fresh_id: &str) -> Result<Config> {
        Config::under_flags(Config::read(&options.data_dir)?, options, taken, fresh_id)
    }

    pub(crate) fn under_flags(
        kept: Option<Config>,
        options: &Options,
        taken: &[Cidr],
        fresh_id: &str,
    ) -> Result<Config> {
        let is_new = kept.is_none();
        let mut config = kept.unwrap_or_else(|| {
            let preferred = [SERVICE_CIDR, POD_CIDR].map(|range| range.parse().expect("our own constants are ranges"));
            let [service_cidr, pod_cidr] = free_ranges(options, preferred, taken);
            Config {
                id: fresh_id.to_owned(),
                api_port: API_PORT,
                nodes: 1,
                fake_nodes: 0,
                service_cidr,
                pod_cidr,
                ipv6: None,
                ipv6_moved_from: None,
                balancer_cidrs: Vec::new(),
                listen_address: None,
                site_address: None,
                dns_ip: options.dns_ip.unwrap_or_else(|| offset(service_cidr, 10)),
                domain: options.domain.clone().unwrap_or_else(|| "cluster.local".into()),
                eviction_hard: EvictionHard::default(),
                encryption_config: None,
                moved_from: None,
                joined: None,
                etcd: None,
                own_node: None,
                sandbox: None,
                local: local::LocalFlags::new(),
            }
        });
        let fixed = |flag: &str, same: bool| match same || is_new {
            true => Ok(()),
            false => bail!("{flag} cannot change once a cluster is made; use another --data-dir for another cluster"),
        };
        fixed("--service-cidr", options.service_cidr.is_none_or(|c| c == config.service_cidr))?;
        fixed("--pod-cidr", options.pod_cidr.is_none_or(|c| c == config.pod_cidr))?;
        fixed("--dns-ip", options.dns_ip.is_none_or(|ip| ip == config.dns_ip))?;
        fixed("--domain", options.domain.as_ref().is_none_or(|d| *d == config.domain))?;
        config.check_flags_of_several(options)?;
        config.etcd = options.etcd.over(config.etcd.as_ref())?;
        config.listen_address = options.listen_address.unwrap_or(config.listen_address);
        config.site_address = options.site.address.unwrap_or(config.site_address);
        config.api_port = options.api_port.filter(|port| *port != 0).unwrap_or(config.api_port);
        config.take_local_flags(&options.local)?;
        config.eviction_hard = options.eviction_hard.clone().unwrap_or(config.eviction_hard);
        config.encryption_config = options.encryption_config.clone().or(config.encryption_config);
        config.fake_nodes = options.fake_nodes.unwrap_or(config.fake_nodes);
        config.nodes = if options.no_node { 0 } else { options.nodes.unwrap_or(config.nodes.max(is_new.into())) };
        config.check()?;
        Ok(config)
    }

    fn check(&self) -> Result<()> {
        if !self.service_cidr.contains(self.dns_ip) {
            bail!("--dns-ip {} is not in the service range {}", self.dns_ip, self.service_cidr);
        }
        if self.nodes > 0 && self.service_cidr.overlaps(self.pod_cidr) {
            bail!(
                "the ranges of Services and pods, {} and {}, overlap: give one of them another with --service-cidr or --pod-cidr",
                self.service_cidr,
                self.pod_cidr
            );
        }
        let most = 1u32 << (NODE_PREFIX.saturating_sub(self.pod_cidr.prefix_len())).min(16);
        if self.nodes > most {
            bail!(
                "the pod range {} has room for {most} nodes, not {}; choose a larger --pod-cidr",
                self.pod_cidr,
                self.nodes
            );
        }
        Ok(())
    }

    /// Whether this machine is one node with a name and a range that the cluster has given it.
    pub fn is_machine(&self) -> bool {
        self.machine().is_some()
    }

    fn machine(&self) -> Option<(&str, Cidr)> {
        let joined = self.joined.as_ref().map(|joined| (joined.name.as_str(), joined.range));
        joined.or(self.own_node.as_ref().map(|own| (own.name.as_str(), own.range)))
    }

    fn node_of_sandbox(&self, n: u32) -> Option<(&str, Cidr)> {
        self.sandbox.as_ref()?.nodes.get(n as usize).map(|node| (node.name.as_str(), node.range))
    }

    /// Reads the keys that encrypt the store, if it is encrypted.
    pub(crate) fn encryption(&self) -> Result<Option<Arc<Encryption>>> {
        Ok(self.encryption_config.as_deref().map(Encryption::load).transpose()?.map(Arc::new))
    }

    /// The name of this machine's n-th node.
    pub fn node_name(&self, n: u32) -> String {
        self.node_of_sandbox(n).or(self.machine()).map_or_else(|| node_name(n), |(name, _)| name.into())
    }

    /// The n-th node's part of the pod range.
    pub fn node_cidr(&self, n: u32) -> Cidr {
        self.node_of_sandbox(n)
            .or(self.machine().filter(|_| n == 0))
            .map_or_else(|| self.part_of_pod_range(n), |(_, range)| range)
    }

    pub(crate) fn part_of_pod_range(&self, n: u32) -> Cidr {
        let first = offset(self.pod_cidr, n << (32 - NODE_PREFIX));
        Cidr::new(first, NODE_PREFIX).unwrap_or_else(|| Cidr::host(first))
    }

    /// The n-th node's address: the first of its part of the pod range.
    pub fn node_ip(&self, n: u32) -> Ipv4Addr {
        offset(self.node_cidr(n), 1)
    }

    /// The configuration of a cluster that has started on this machine. None before the first start, also of a copied
    /// data directory.
    pub fn load(data_dir: &Path) -> Result<Option<Config>> {
        let is_copy = |config: &Config| neighbours::is_copy(neighbours::directory(), config, data_dir);
        Ok(Config::read(data_dir)?.filter(|config| !is_copy(config)))
    }

    /// Reads the kept configuration; None before the first start. A file that cannot be read is an error: a new cluster
    /// would replace the old one.
    pub fn read(data_dir: &Path) -> Result<Option<Config>> {
        let path = data_dir.join(DESCRIPTION);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            text => text.with_context(|| format!("read {}", path.display()))?,
        };
        let value: Value = serde_json::from_str(&text).with_context(|| format!("{} is not JSON", path.display()))?;
        Config::of_json(&value).map(Some).with_context(|| format!("{} is not a cluster's description", path.display()))
    }

    /// Writes the configuration for the next start.
    pub fn save(&self, data_dir: &Path) -> Result<()> {
        write_private(&data_dir.join(DESCRIPTION), format!("{:#}\n", self.to_json()).as_bytes())
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({"id": self.id, "apiPort": self.api_port, "nodes": self.nodes, "fakeNodes": self.fake_nodes,
            "serviceCidr": self.service_cidr.to_string(), "podCidr": self.pod_cidr.to_string(),
            "ipv6": self.ipv6.map(ipv6::to_json), "ipv6MovedFrom": self.ipv6_moved_from.map(ipv6::to_json),
            "loadBalancerCidrs": self.balancer_cidrs.iter().map(Cidr::to_string).collect::<Vec<_>>(),
            "listenAddress": self.listen_address, "joined": self.joined.as_ref().map(Joined::to_json), "dnsIp": self.dns_ip.to_string(), "domain": self.domain,
            "etcd": self.etcd.as_ref().map(EtcdOptions::to_json), "ownNode": self.own_node.as_ref().map(OwnNode::to_json),
            "siteAddress": self.site_address, "sandbox": self.sandbox.as_ref().map(sandbox::Sandbox::to_json),
            "flags": self.local, "evictionHard": self.eviction_hard.to_string(), "encryptionConfig": self.encryption_config,
            "movedFrom": self.moved_from.map(|(services, pods)| [services.to_string(), pods.to_string()])})
    }

    pub(crate) fn of_json(value: &Value) -> Option<Config> {
        let text = |name: &str| value[name].as_str();
        let number = |name: &str| value[name].as_u64();
        Some(Config {
            id: text("id")?.to_owned(),
            joined: if value["joined"].is_null() { None } else { Some(Joined::of_json(&value["joined"])?) },
            etcd: if value["etcd"].is_null() { None } else { Some(EtcdOptions::of_json(&value["etcd"])?) },
            own_node: if value["ownNode"].is_null() { None } else { Some(OwnNode::of_json(&value["ownNode"])?) },
            sandbox: if value["sandbox"].is_null() {
                None
            } else {
                Some(sandbox::Sandbox::of_json(&value["sandbox"])?)
            },
            local: stead_json::from_value::<Option<_>>(value["flags"].clone()).ok()?.unwrap_or_default(),
            api_port: number("apiPort")?.try_into().ok()?,
            nodes: number("nodes")?.try_into().ok()?,
            fake_nodes: number("fakeNodes")?.try_into().ok()?,
            service_cidr: text("serviceCidr")?.parse().ok()?,
            pod_cidr: text("podCidr")?.parse().ok()?,
            ipv6: ipv6::of_json(&value["ipv6"])?,
            ipv6_moved_from: ipv6::of_json(&value["ipv6MovedFrom"])?,
            balancer_cidrs: {
                // Earlier versions had none.
                let ranges = value["loadBalancerCidrs"].as_array().into_iter().flatten();
                ranges.map(|range| range.as_str()?.parse().ok()).collect::<Option<_>>()?
            },
            listen_address: text("listenAddress").map(str::parse).transpose().ok()?,
            site_address: text("siteAddress").map(str::parse).transpose().ok()?,
            dns_ip: text("dnsIp")?.parse().ok()?,
            domain: text("domain")?.to_owned(),
            eviction_hard: kept_eviction_hard(text("evictionHard").unwrap_or_default())?,
            encryption_config: text("encryptionConfig").map(PathBuf::from),
            moved_from: value["movedFrom"].as_array().and_then(|ranges| {
                let range = |n: usize| ranges.get(n)?.as_str()?.parse().ok();
                Some((range(0)?, range(1)?))
            }),
        })
    }
}

/// Parses a range such as `10.96.0.0/16`, from /8 to /24 and without host bits.
pub fn parse_cidr(text: &str) -> Option<Cidr> {
    text.parse()
        .ok()
        .filter(|range: &Cidr| (8..=NODE_PREFIX).contains(&range.prefix_len()) && range.to_string() == text)
}

/// Parses the kept threshold; an empty one means the default. Earlier versions wrote an amount of free disk space
/// alone.
fn kept_eviction_hard(text: &str) -> Option<EvictionHard> {
    match text {
        "" => Some(EvictionHard::default()),
        _ => EvictionHard::parse(text).or_else(|| Threshold::parse(text).map(EvictionHard::from)),
    }
}

/// Parses a range for load balancers, such as `10.64.0.0/24`, from /8 to /30 and without host bits.
pub fn parse_balancer_cidr(text: &str) -> Option<Cidr> {
    let is_good = |range: &Cidr| (8..=30).contains(&range.prefix_len()) && range.to_string() == text;
    text.parse().ok().filter(is_good)
}

/// Parses an address of this machine, or `none`.
pub fn parse_listen_address(text: &str) -> Option<Option<Ipv4Addr>> {
    if text == "none" {
        return Some(None);
    }
    let is_good = |address: &Ipv4Addr| !address.is_unspecified() && !address.is_multicast();
    text.parse().ok().filter(is_good).map(Some)
}

fn offset(range: Cidr, by: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(range.first()).wrapping_add(by))
}

/// The ranges of Services and pods: those of the flags, else the preferred ones, else the next of the same size that
/// are free. The two never overlap unless flags say so.
fn free_ranges(options: &Options, preferred: [Cidr; 2], taken: &[Cidr]) -> [Cidr; 2] {
    let free = |range, other: Option<Cidr>| next_free(range, &taken.iter().copied().chain(other).collect::<Vec<_>>());
    let services = options.service_cidr.unwrap_or_else(|| free(preferred[0], options.pod_cidr));
    let pods = options.pod_cidr.unwrap_or_else(|| free(preferred[1], Some(services)));
    [services, pods]
}

/// The first free range from the preferred one on. If a route covers them all, such as a company's 10.0.0.0/8, a range
/// is good in which no smaller range is used.
fn next_free(preferred: Cidr, taken: &[Cidr]) -> Cidr {
    let size = 1u32 << (32 - preferred.prefix_len());
    // Beyond 10.255.255.255 addresses are public, so the search turns round there.
    let steps = || (0..100).chain((1..100).map(u32::wrapping_neg)).map(|n| offset(preferred, n.wrapping_mul(size)));
    let is_near = |first: &Ipv4Addr| first.is_private() == preferred.first().is_private();
    let candidates = || steps().filter(is_near).filter_map(|first| Cidr::new(first, preferred.prefix_len()));
    let free = candidates().find(|range| !taken.iter().any(|known| known.overlaps(*range)));
    let is_smaller = |known: &Cidr, range: Cidr| known.prefix_len() >= range.prefix_len() && known.overlaps(range);
    let nearly = || candidates().find(|range| !taken.iter().any(|known| is_smaller(known, *range)));
    free.or_else(nearly).unwrap_or(preferred)
}

/// The n-th node's name.
pub fn node_name(n: u32) -> String {
    format!("node-{n}")
}

/// Whether containers or mounts of the cluster may exist. A reboot removes them together with this directory.
pub fn has_remains(config: &Config) -> bool {
    stead_host::run_dir(&config.id).exists()
}

pub(crate) fn check_name(name: &str) -> Result<()> {
    let mut faults = stead_api::names::dns1123_subdomain(name);
    faults.extend((name.len() > 63).then(|| "must be no more than 63 characters".into()));
    anyhow::ensure!(
        faults.is_empty(),
        "{name:?} cannot be the name of a node; choose another with --node-name: {}",
        faults.join("; ")
    );
    Ok(())
}

/// A backup has its objects, so it is restored as a single server.
pub fn copy_settings(data_dir: &Path, to: &Path) -> Result<()> {
    let config = Config::read(data_dir)?.context("the cluster's settings are missing")?;
    Config { etcd: None, sandbox: None, ..config }.save(to).context("copy the cluster's settings")
}

/// `Some(None)` stands for the value `none`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SiteFlags {
    pub address: Option<Option<Ipv4Addr>>,
    pub range: Option<Option<AddressRange>>,
}

pub(crate) fn open_own_etcd(dir: &Path) -> Result<OwnEtcd> {
    let config = Config::read(dir)?.filter(|config| config.etcd.is_some() && is_in(dir));
    let config = config.with_context(|| format!("{} is no server of a cluster with --ha", dir.display()))?;
    OwnEtcd::open(dir, config.registries())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(name: &str) -> Options {
        let data_dir = std::env::temp_dir().join(format!("stead-config-{name}-{}", std::process::id()));
        fs::create_dir_all(&data_dir).unwrap();
        Options { data_dir, ..Options::default() }
    }

    #[test]
    fn a_second_cluster_steps_over_ranges_in_use() {
        let options = options("second");
        let taken = [SERVICE_CIDR, POD_CIDR].map(|range| range.parse().unwrap());
        let config = Config::settle(&options, &taken, "abcdef").unwrap();
        assert_eq!(config.service_cidr.to_string(), "10.97.0.0/16");
        assert_eq!(config.pod_cidr.to_string(), "10.245.0.0/16");
        assert_eq!(config.dns_ip.to_string(), "10.97.0.10");
        assert_eq!(
            (config.node_ip(2).to_string(), config.node_cidr(2).to_string()),
            ("10.245.2.1".into(), "10.245.2.0/24".into())
        );
        config.save(&options.data_dir).unwrap();
        let again = Config::settle(&options, &[], "other1").unwrap();
        assert_eq!(again, config, "what was chosen stays");
        fs::write(options.data_dir.join(DESCRIPTION), [0xff; 9]).unwrap();
        assert!(Config::settle(&options, &[], "other2").is_err(), "what cannot be read is no new cluster");
        config.save(&options.data_dir).unwrap();
        let moved = Options { service_cidr: parse_cidr("10.9.0.0/16"), ..options.clone() };
        assert!(Config::settle(&moved, &[], "x").unwrap_err().to_string().contains("--service-cidr cannot change"));
        fs::remove_dir_all(&options.data_dir).unwrap();
    }

    #[test]
    fn services_and_pods_never_get_the_same_range() {
        let range = |text: &str| parse_cidr(text).unwrap();
        let side_by_side = [range("10.141.0.0/17"), range("10.141.128.0/17")];
        let free = free_ranges(&Options::default(), side_by_side, &side_by_side);
        assert_eq!(free, [range("10.142.0.0/17"), range("10.142.128.0/17")]);
        let mut options = Options { service_cidr: parse_cidr(POD_CIDR), ..options("overlap") };
        let config = Config::settle(&options, &[], "abcdef").unwrap();
        assert_eq!(config.pod_cidr.to_string(), "10.245.0.0/16");
        options.pod_cidr = parse_cidr("10.244.128.0/17");
        let refusal = Config::settle(&options, &[], "abcdef").unwrap_err().to_string();
        assert!(refusal.contains("10.244.0.0/16 and 10.244.128.0/17, overlap"), "{refusal}");
        fs::remove_dir_all(&options.data_dir).unwrap();
    }

    #[test]
    fn disk_pressure_is_asked_for_in_the_kubelets_words_and_kept() {
        let asked = EvictionHard::parse("nodefs.available<10%,nodefs.inodesFree<5%");
        let options = Options { eviction_hard: asked.clone(), ..options("pressure") };
        Config::settle(&options, &[], "abcdef").unwrap().save(&options.data_dir).unwrap();
        let again = Options { eviction_hard: None, ..options.clone() };
        assert_eq!(Some(Config::settle(&again, &[], "x").unwrap().eviction_hard), asked);
        assert_eq!(kept_eviction_hard("10%"), Some(EvictionHard::default()), "earlier versions wrote it for everybody");
        assert_eq!(kept_eviction_hard("7"), EvictionHard::parse("nodefs.available<7"));
        assert_eq!(kept_eviction_hard("memory"), None);
        fs::remove_dir_all(&options.data_dir).unwrap();
    }

    #[test]
    fn the_ranges_of_many_clusters_stay_private() {
        let mut taken = Vec::new();
        for _ in 0..13 {
            taken.push(next_free(POD_CIDR.parse().unwrap(), &taken));
        }
        assert_eq!([taken[11].to_string(), taken[12].to_string()], ["10.255.0.0/16", "10.243.0.0/16"]);
    }

    #[test]
    fn an_address_for_other_machines_is_kept_until_it_is_taken_back() {
        let address = parse_listen_address("192.0.2.7");
        let options = Options { listen_address: address, ..options("listen") };
        Config::settle(&options, &[], "abcdef").unwrap().save(&options.data_dir).unwrap();
        let later = |listen_address| Config::settle(&Options { listen_address, ..options.clone() }, &[], "x").unwrap();
        assert_eq!(Some(later(None).listen_address), address);
        assert_eq!(later(parse_listen_address("none")).listen_address, None);
        assert!(["0.0.0.0", "::1", "eth0"].into_iter().all(|wrong| parse_listen_address(wrong).is_none()));
        fs::remove_dir_all(&options.data_dir).unwrap();
    }

    #[test]
    fn a_range_names_its_first_address() {
        assert!(parse_cidr("10.96.0.0/16").is_some());
        for wrong in ["10.96.0.1/16", "10.96.0.0", "10.96.0.0/33", "x/16", "10.96.0.0/4"] {
            assert!(parse_cidr(wrong).is_none(), "{wrong}");
        }
    }
}
