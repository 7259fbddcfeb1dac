//! The IPv6 ranges of a dual-stack cluster: the second range of `--service-cidr` and of `--pod-cidr`.
//!
//! Contract: a cluster has both or neither. While it is down it can get them, or move to others, but it cannot lose
//! them: Services may have no other address.

use anyhow::{Result, bail, ensure};
use stead_api::{Cidr, Ipv6Net, PodRanges};
use stead_host::network::Ipv6Ranges;
use stead_json::{Value, json};

use super::{Config, Options, parse_cidr};

/// The smallest range for Services.
const SERVICE_PREFIX_MAX: u8 = 124;

/// Parses `IPV4-RANGE` or `IPV4-RANGE,IPV6-RANGE`.
pub fn parse_ranges(text: &str) -> Option<(Cidr, Option<Ipv6Net>)> {
    let Some((four, six)) = text.split_once(',') else { return Some((parse_cidr(text)?, None)) };
    Some((parse_cidr(four.trim())?, Some(six.trim().parse::<Ipv6Net>().ok()?.trunc())))
}

/// The value of a flag that [`parse_ranges`] reads.
pub fn ranges_text(four: Cidr, six: Option<Ipv6Net>) -> String {
    six.map_or_else(|| four.to_string(), |six| format!("{four},{six}"))
}

pub(super) fn to_json(ranges: Ipv6Ranges) -> Value {
    json!({"serviceCidr": ranges.services.to_string(), "podCidr": ranges.pods.to_string()})
}

/// The outer `None`: the value is damaged.
pub(super) fn of_json(value: &Value) -> Option<Option<Ipv6Ranges>> {
    let range = |name: &str| value[name].as_str()?.parse().ok();
    Some(if value.is_null() {
        None
    } else {
        Some(Ipv6Ranges { services: range("serviceCidr")?, pods: range("podCidr")? })
    })
}

fn overlap(a: Ipv6Net, b: Ipv6Net) -> bool {
    a.contains(&b) || b.contains(&a)
}

impl Config {
    pub fn dual_stack(&self) -> Option<PodRanges> {
        self.ipv6.map(|ranges| PodRanges { four: self.pod_cidr, six: ranges.pods })
    }

    /// The same configuration with the IPv6 ranges of the flags.
    pub(super) fn with_ipv6(self, options: &Options, has_containers: bool) -> Result<Config> {
        let services = options.service_cidr_v6.or(self.ipv6.map(|kept| kept.services));
        let (services, pods) = match (services, options.pod_cidr_v6.or(self.ipv6.map(|kept| kept.pods))) {
            (None, None) => return Ok(self),
            (Some(services), Some(pods)) => (services, pods),
            _ => bail!("a dual-stack cluster needs an IPv6 range in both --service-cidr and --pod-cidr"),
        };
        for (flag, range, longest) in
            [("--service-cidr", services, SERVICE_PREFIX_MAX), ("--pod-cidr", pods, 96 + self.pod_cidr.prefix_len())]
        {
            ensure!(range.prefix_len() <= longest, "{flag} {range} is too small: give it one of /{longest} or larger");
            let is_global = range.addr().segments()[0] >> 13 == 1;
            ensure!(is_global || range.addr().is_unique_local(), "{flag} {range} is not in fc00::/7 or 2000::/3");
        }
        ensure!(!overlap(services, pods), "the ranges of Services and pods, {services} and {pods}, overlap");
        let ipv6 = Some(Ipv6Ranges { services, pods });
        if ipv6 == self.ipv6 {
            return Ok(self);
        }
        ensure!(
            !has_containers,
            "containers of this cluster are running: `stead down` stops them, and then it can have other ranges"
        );
        if let Some(kept) = self.ipv6 {
            // An interrupted move is repeated, and must recognize addresses that were changed already.
            let is_apart = |new| !overlap(new, kept.services) && !overlap(new, kept.pods);
            for (old, new) in [(kept.services, services), (kept.pods, pods)] {
                ensure!(
                    new == old || is_apart(new) && new.prefix_len() <= old.prefix_len(),
                    "{new} cannot replace {old}: it has to be as large, and lie apart from this cluster's ranges"
                );
            }
        }
        Ok(Config { ipv6, ipv6_moved_from: self.ipv6, ..self })
    }

    /// Checks that no other interface has a route into the ranges. A larger range is no conflict, because the more
    /// specific route wins.
    pub(super) fn check_ipv6_place(&self) -> Result<()> {
        let Some(Ipv6Ranges { services, pods }) = self.ipv6 else { return Ok(()) };
        for (used, link) in stead_host::network::ipv6_routes()?.iter().filter(|(_, link)| !link.contains(&self.id)) {
            for (flag, range) in [("--service-cidr", services), ("--pod-cidr", pods)] {
                ensure!(
                    !range.contains(used),
                    "{range} is in use on this machine by interface {link} ({used}): give {flag} another IPv6 range"
                );
            }
        }
        Ok(())
    }
}
