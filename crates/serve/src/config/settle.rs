//! Determines a cluster's id, ranges and port at each start.
//!
//! Contract: a new cluster avoids ranges that are in use. An existing one keeps its ranges, also after its data
//! directory was moved. A copy of a data directory whose original still exists gets a new id and new ranges. Flags can
//! change the ranges while nothing of the cluster runs; `renumber.rs` then changes the stored addresses.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, Result, bail, ensure};
use stead_api::Cidr;
use stead_host::network::Use;
use stead_io::logging::warn;

use super::{Config, NODE_PREFIX, Options, OwnNode, free_ranges, next_free, offset};
use crate::config::neighbours::{self, Neighbours};
use crate::process::bind_api;

/// Determines and saves the configuration, opens the port, and registers the ranges for the machine's other clusters.
///
/// # Errors
/// A flag contradicts what cannot be changed, or the ranges or the port are in use.
pub fn settle(options: &Options, nodes_wanted: bool) -> Result<(Config, TcpListener)> {
    let dir = &options.data_dir;
    let neighbours = nodes_wanted.then(Neighbours::of_machine).transpose()?;
    let kept = Config::read(dir)?.map(|kept| kept.finish_move(dir)).transpose()?;
    if let Some(neighbours) = &neighbours {
        neighbours.forget_gone(kept.as_ref().map(|kept| kept.id.as_str()));
    }
    let (uses, taken) = in_use(neighbours.as_ref());
    let fresh_id = fresh_id()?;

    let kept = match kept {
        Some(kept) if neighbours::is_copy(neighbours::directory(), &kept, dir) => {
            if kept.etcd.is_some() {
                bail!(
                    "{} is a copy of another server's directory: start a further server with an empty one",
                    dir.display()
                );
            }
            warn(format_args!(
                "{} is a copy of another cluster: it gets a name and addresses of its own",
                dir.display()
            ));
            let [services, pods] = free_ranges(options, [kept.service_cidr, kept.pod_cidr], &taken);
            Some(Config { id: fresh_id.clone(), ..kept }.moved_to(services, pods)?)
        }
        Some(kept) => {
            let services = options.service_cidr.unwrap_or(kept.service_cidr);
            let pods = options.pod_cidr.unwrap_or(kept.pod_cidr);
            if (services, pods) != (kept.service_cidr, kept.pod_cidr) && crate::config::has_remains(&kept) {
                bail!(
                    "containers of this cluster still have addresses of {}: `stead down` stops them, and then it can have other ranges",
                    kept.pod_cidr
                );
            }
            Some(kept.moved_to(services, pods)?)
        }
        None => None,
    };
    let config =
        Config::under_flags(kept, options, &taken, &fresh_id)?.with_balancers(options, &uses, &taken, &fresh_id)?;
    let has_containers = crate::config::has_remains(&config);
    let config = config.with_ipv6(options, has_containers)?;
    // If containers are running, the ranges are in use by this cluster.
    if nodes_wanted && !has_containers {
        config.check_ipv6_place()?;
        config.check_place(&uses, &taken, neighbours.as_ref())?;
    }
    let bind = |port: u16| bind_api(config.bind_address(), port);
    let listener = match options.api_port {
        Some(0) if config.id == fresh_id => bind(0)?,
        // Kubeconfigs name the last one.
        Some(0) => bind(config.api_port).or_else(|_| bind(0))?,
        // Another user of the machine may have taken it.
        None if stead_host::rootless::is_inside() => bind(config.api_port).or_else(|_| bind(0))?,
        _ => bind(config.api_port)?,
    };
    let config = Config { api_port: listener.local_addr()?.port(), ..config };
    config.save(dir)?;
    let config = config.finish_move(dir)?;
    if let Some(neighbours) = &neighbours {
        neighbours.add(&config, dir)?;
    }
    Ok((config, listener))
}

/// Refuses the flags that a start would refuse whatever else runs on the machine. Nothing is changed.
pub fn check_flags(options: &Options, kept: Option<Config>) -> Result<()> {
    let moved = |kept: Config| {
        let services = options.service_cidr.unwrap_or(kept.service_cidr);
        let pods = options.pod_cidr.unwrap_or(kept.pod_cidr);
        kept.moved_to(services, pods)
    };
    if kept.is_some() {
        super::node_flags::check_taints_are_kept(options)?;
    }
    let config = Config::under_flags(kept.map(moved).transpose()?, options, &[], "")?.with_ipv6(options, false)?;
    let is_on_etcd = options.is_ha || config.etcd.is_some();
    if is_on_etcd {
        config.check_for_etcd()?;
    }
    ensure!(config.nodes > 0 || !options.is_ha, "--ha needs a node");
    ensure!(config.nodes > 0 || options.volume_disk.is_none(), "--volume-disk needs a node");
    if let Some(name) = &options.node_name {
        ensure!(is_on_etcd || config.is_machine(), "--node-name needs --etcd or --ha");
        super::check_name(name)?;
    }
    Ok(())
}

/// Whether a start that chooses its own ranges would avoid this one. It avoids those of stopped clusters too.
pub fn is_avoided(range: Cidr) -> Result<bool> {
    let (_, taken) = in_use(Some(&Neighbours::of_machine()?));
    Ok(taken.iter().any(|other| other.overlaps(range)))
}

/// The range that a start would refuse, if flags gave a new cluster these two.
pub fn refused_range(service_cidr: Cidr, pod_cidr: Cidr) -> Result<Option<Cidr>> {
    let options = Options { service_cidr: Some(service_cidr), pod_cidr: Some(pod_cidr), ..Options::default() };
    let config = Config::under_flags(None, &options, &[], &fresh_id()?)?;
    let deleted = Neighbours::of_machine()?.deleted();
    let is_deleted = |prefix: &str| deleted.iter().any(|id| id.starts_with(prefix));
    let (mut uses, _) = in_use(None);
    uses.retain(|known| !known.cluster().is_some_and(is_deleted));
    Ok(config.first_conflict(&uses).map(|conflict| conflict.range))
}

/// The first of these ranges that another cluster on this machine has, be it running or stopped.
pub fn range_of_neighbour(ranges: [Cidr; 2]) -> Result<Option<Cidr>> {
    let others = Neighbours::of_machine()?.ranges();
    Ok(ranges.into_iter().find(|range| others.iter().any(|other| other.overlaps(*range))))
}

/// A range of a cluster that something else on the machine uses.
struct Conflict<'a> {
    flag: &'static str,
    range: Cidr,
    known: &'a Use,
}

/// The machine's ranges with their interfaces, and all ranges that a new cluster avoids.
fn in_use(neighbours: Option<&Neighbours>) -> (Vec<Use>, Vec<Cidr>) {
    let uses = stead_host::network::uses().unwrap_or_default();
    let taken =
        uses.iter().map(|known| known.range).chain(neighbours.into_iter().flat_map(Neighbours::ranges)).collect();
    (uses, taken)
}

pub(super) fn fresh_id() -> Result<String> {
    Ok(format!("{:06x}", stead_io::random::number()? & 0xff_ffff))
}

impl Config {
    /// The configuration that a new cluster would have on this machine. Nothing is saved.
    pub(crate) fn propose(options: &Options) -> Result<Config> {
        let neighbours = (!options.no_node && options.nodes != Some(0)).then(Neighbours::of_machine).transpose()?;
        let ((uses, taken), id) = (in_use(neighbours.as_ref()), fresh_id()?);
        Config::under_flags(None, options, &taken, &id)?
            .with_balancers(options, &uses, &taken, &id)?
            .with_ipv6(options, false)
    }

    /// The same configuration with other ranges. All addresses keep their offset.
    fn moved_to(self, services: Cidr, pods: Cidr) -> Result<Config> {
        let before = (self.service_cidr, self.pod_cidr);
        if (services, pods) == before {
            return Ok(self);
        }
        if self.etcd.is_some() {
            bail!(
                "all servers of a cluster on etcd have the ranges {} and {}, and each needs a machine of its own",
                before.0,
                before.1
            );
        }
        for (flag, old, new) in [("--service-cidr", before.0, services), ("--pod-cidr", before.1, pods)] {
            if new.prefix_len() > old.prefix_len() {
                bail!(
                    "{flag} {new} is smaller than {old}, which this cluster has: give it one of /{} or larger",
                    old.prefix_len()
                );
            }
        }
        // An interrupted change is repeated, and must recognize addresses that were changed already.
        let is_told_apart = |old: Cidr, new: Cidr| !old.overlaps(new) || old.first() == new.first();
        let is_clear = is_told_apart(before.0, services)
            && is_told_apart(before.1, pods)
            && !before.0.overlaps(pods)
            && !before.1.overlaps(services);
        if !is_clear {
            bail!(
                "this cluster has {} for Services and {} for pods: new ranges have to lie apart from these, or be larger ones with the same \
                 beginning",
                before.0,
                before.1
            );
        }
        let dns_ip = offset(services, u32::from(self.dns_ip) - u32::from(before.0.first()));
        let own_node = self
            .own_node
            .clone()
            .map(|own| OwnNode { range: moved_range(own.range, before.1, pods).unwrap_or(own.range), ..own });
        Ok(Config { service_cidr: services, pod_cidr: pods, dns_ip, own_node, moved_from: Some(before), ..self })
    }

    /// Completes an interrupted change of the stored addresses.
    fn finish_move(self, dir: &std::path::Path) -> Result<Config> {
        if self.moved_from.is_none() && self.ipv6_moved_from.is_none() {
            return Ok(self);
        }
        super::renumber::renumber(dir, &self).context("give the stored objects their new addresses")?;
        let config = Config { moved_from: None, ipv6_moved_from: None, ..self };
        config.save(dir)?;
        Ok(config)
    }

    fn first_conflict<'a>(&self, uses: &'a [Use]) -> Option<Conflict<'a>> {
        let is_ours = |known: &Use| known.cluster().is_some_and(|id| self.id.starts_with(id)) || known.link.is_none();
        let mut others = uses.iter().filter(|known| !is_ours(known));
        others.find_map(|known| self.is_hit(known).map(|(flag, range)| Conflict { flag, range, known }))
    }

    /// Checks that the addresses which the cluster itself needs are free.
    fn check_place(&self, uses: &[Use], taken: &[Cidr], neighbours: Option<&Neighbours>) -> Result<()> {
        let Some(Conflict { flag, range, known }) = self.first_conflict(uses) else { return Ok(()) };
        let link = known.link.as_deref().unwrap_or_default();
        let cluster = known.cluster().and_then(|id| neighbours?.data_dir(id));
        let whose = match cluster {
            Some(dir) => format!("the cluster in {}", dir.display()),
            None => format!("interface {link} ({})", known.range),
        };
        let taken: Vec<Cidr> = taken.iter().copied().chain([self.service_cidr, self.pod_cidr]).collect();
        let free = next_free(range, &taken);
        bail!(
            "{range} is in use on this machine by {whose}: free it, or start with `{flag} {free}`, which nobody uses; what is stored gets \
             addresses there"
        )
    }

    /// A larger range is no conflict, because the more specific route wins.
    pub(crate) fn is_hit(&self, known: &Use) -> Option<(&'static str, Cidr)> {
        let is_within = |range: Cidr| known.range.prefix_len() >= range.prefix_len() && known.range.overlaps(range);
        let is_node = |n: u32| known.range.overlaps(self.node_cidr(n));
        let is_cluster = known.cluster().is_some();
        let whole = |range: Cidr| known.range == range || is_cluster;
        if is_within(self.service_cidr) && (whole(self.service_cidr) || known.range.contains(self.dns_ip)) {
            return Some(("--service-cidr", self.service_cidr));
        }
        let hits_pods = is_within(self.pod_cidr) && (whole(self.pod_cidr) || (0..self.nodes).any(is_node));
        hits_pods.then_some(("--pod-cidr", self.pod_cidr))
    }
}

/// The address with the same offset in another range. `None` if it is not in the old range.
pub fn moved(address: Ipv4Addr, from: Cidr, to: Cidr) -> Option<Ipv4Addr> {
    from.contains(address).then(|| offset(to, u32::from(address) - u32::from(from.first())))
}

/// The same for a range of a node.
pub fn moved_range(range: Cidr, from: Cidr, to: Cidr) -> Option<Cidr> {
    if range == from {
        return Some(to);
    }
    moved(range.first(), from, to).and_then(|first| Cidr::new(first, range.prefix_len().min(NODE_PREFIX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_ranges_lie_apart_from_the_old_ones_or_around_them() {
        let range = |text: &str| crate::config::parse_cidr(text).unwrap();
        let options = Options {
            data_dir: "/nowhere".into(),
            service_cidr: Some(range("10.96.0.0/16")),
            pod_cidr: Some(range("10.244.0.0/16")),
            ..Options::default()
        };
        let config = Config::settle(&options, &[], "abcdef").unwrap();
        let moved = |services, pods| config.clone().moved_to(range(services), range(pods));
        assert_eq!(moved("10.96.0.0/16", "10.244.0.0/16").unwrap(), config);
        let apart = moved("10.8.0.0/14", "10.244.0.0/15").unwrap();
        assert_eq!(apart.dns_ip.to_string(), "10.8.0.10");
        assert_eq!(apart.moved_from, Some((config.service_cidr, config.pod_cidr)));
        for (services, pods) in
            [("10.244.0.0/16", "10.245.0.0/16"), ("10.95.0.0/16", "10.96.0.0/16"), ("10.96.0.0/16", "10.240.0.0/12")]
        {
            let refusal = moved(services, pods).unwrap_err().to_string();
            assert!(refusal.contains("have to lie apart"), "{services} {pods}: {refusal}");
        }
        assert!(moved("10.9.0.0/24", "10.244.0.0/16").unwrap_err().to_string().contains("is smaller than"));
    }
}
