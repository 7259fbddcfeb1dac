//! Moves the stored addresses of Services, pods and nodes to other ranges.
//!
//! Contract: an address keeps its offset from the start of its range, so the API and the DNS Service stay the first and
//! the tenth. Only addresses that the cluster has allocated are changed, not those that users wrote into a spec.
//! Repeating it changes nothing. Certificates, the API's endpoints and IPAddress objects are updated at the start.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;

use anyhow::{Context, Result};
use stead_api::{Cidr, Ipv6Net};
use stead_json::Value;
use stead_store_disk::disk::{Disk, Restored};
use stead_store_disk::exported;

use super::Config;
use super::settle::{moved, moved_range};

/// The paths of allocated addresses; `*` means each element of a list.
const PLACES: &[(&str, &[&str])] = &[
    ("services", &["spec.clusterIP", "spec.clusterIPs.*"]),
    ("servicecidrs.networking.k8s.io", &["spec.cidrs.*"]),
    ("nodes", &["spec.podCIDR", "spec.podCIDRs.*", "status.addresses.*.address"]),
    ("pods", &["status.podIP", "status.podIPs.*.ip", "status.hostIP", "status.hostIPs.*.ip"]),
    ("endpoints", &["subsets.*.addresses.*.ip", "subsets.*.notReadyAddresses.*.ip"]),
    ("endpointslices.discovery.k8s.io", &["endpoints.*.addresses.*"]),
];

/// The old and the new ranges.
struct Move {
    ranges: [(Cidr, Cidr); 2],
    ipv6: Vec<(Ipv6Net, Ipv6Net)>,
}

/// Changes the store of a cluster that is down.
///
/// # Errors
/// When the store cannot be read or written.
pub fn renumber(dir: &Path, config: &Config) -> Result<()> {
    let encryption = config.encryption()?;
    // A restored backup has no store before its first start.
    exported::import(dir, encryption.as_ref())?;
    let store = dir.join("store");
    if !store.exists() {
        return Ok(());
    }
    let (services, pods) = config.moved_from.unwrap_or((config.service_cidr, config.pod_cidr));
    let ipv6 = config
        .ipv6_moved_from
        .zip(config.ipv6)
        .map(|(old, new)| vec![(old.services, new.services), (old.pods, new.pods)]);
    let ranges =
        Move { ranges: [(services, config.service_cidr), (pods, config.pod_cidr)], ipv6: ipv6.unwrap_or_default() };
    let (mut disk, Restored { revision, records }) = Disk::open(&store, encryption)?;
    let next = revision + 1;
    let mut writes = Vec::new();
    for record in records {
        let Some((_, places)) = PLACES.iter().find(|(kind, _)| *kind == record.key.kind) else { continue };
        let mut object: Value = serde_json::from_slice(&record.json).with_context(|| format!("read {}", record.key))?;
        let mut is_changed = false;
        for place in *places {
            let path: Vec<&str> = place.split('.').collect();
            is_changed |= ranges.apply(&mut object, &path);
        }
        if is_changed {
            object["metadata"]["resourceVersion"] = next.to_string().into();
            writes.push((record.key, Some(serde_json::to_vec(&object)?.into())));
        }
    }
    if writes.is_empty() { Ok(()) } else { disk.commit(next, &writes) }
}

impl Move {
    /// Changes the addresses at a path. Returns whether any has changed.
    fn apply(&self, value: &mut Value, path: &[&str]) -> bool {
        match (path, value) {
            ([], Value::String(text)) => match self.text(text) {
                Some(moved) if moved != *text => {
                    *text = moved.into();
                    true
                }
                _ => false,
            },
            (["*", rest @ ..], Value::Array(all)) => {
                // Uses `count` because `any` would stop at the first change.
                all.iter_mut().map(|one| self.apply(one, rest)).filter(|changed| *changed).count() > 0
            }
            ([name, rest @ ..], Value::Object(fields)) => {
                fields.get_mut(name).is_some_and(|field| self.apply(field, rest))
            }
            _ => false,
        }
    }

    fn moved_ipv6(&self, part: Ipv6Net) -> Option<Ipv6Net> {
        let (from, to) = self.ipv6.iter().find(|(from, _)| from.contains(&part))?;
        let length = if part == *from { to.prefix_len() } else { part.prefix_len() };
        Ipv6Net::new(to.network() | part.addr() & from.hostmask(), length).ok()
    }

    fn text(&self, text: &str) -> Option<String> {
        if let Ok(address) = text.parse::<Ipv4Addr>() {
            return self.ranges.iter().find_map(|(from, to)| moved(address, *from, *to)).map(|ip| ip.to_string());
        }
        if let Ok(address) = text.parse::<Ipv6Addr>() {
            return self.moved_ipv6(address.into()).map(|moved| moved.addr().to_string());
        }
        if let Ok(range) = text.parse() {
            return self.moved_ipv6(range).map(|moved| moved.to_string());
        }
        let range: Cidr = text.parse().ok()?;
        self.ranges.iter().find_map(|(from, to)| moved_range(range, *from, *to)).map(|range| range.to_string())
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn addresses_keep_their_place_and_others_stay() {
        let range = |text: &str| text.parse().unwrap();
        let ranges = Move {
            ranges: [(range("10.96.0.0/16"), range("10.97.0.0/16")), (range("10.244.0.0/16"), range("172.16.0.0/12"))],
            ipv6: Default::default(),
        };
        let text = |text: &str| ranges.text(text);
        assert_eq!(text("10.96.0.10").as_deref(), Some("10.97.0.10"));
        assert_eq!(text("10.244.3.7").as_deref(), Some("172.16.3.7"));
        assert_eq!(text("10.244.3.0/24").as_deref(), Some("172.16.3.0/24"));
        assert_eq!(text("10.96.0.0/16").as_deref(), Some("10.97.0.0/16"));
        assert_eq!(text("10.244.0.0/16").as_deref(), Some("172.16.0.0/12"));
        for other in ["None", "", "192.0.2.1", "fd00::1", "10.0.0.0/8", "10.97.0.10"] {
            assert_eq!(text(other), None, "{other}");
        }
        let mut service =
            json!({"spec": {"clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"], "externalIPs": ["10.96.0.8"]}});
        let places = PLACES[0].1;
        let apply = |service: &mut Value| {
            places.iter().filter(|place| ranges.apply(service, &place.split('.').collect::<Vec<_>>())).count()
        };
        assert_eq!(apply(&mut service), 2);
        let moved =
            json!({"spec": {"clusterIP": "10.97.0.7", "clusterIPs": ["10.97.0.7"], "externalIPs": ["10.96.0.8"]}});
        assert_eq!(service, moved);
        assert_eq!(apply(&mut service), 0, "done twice it is done once");
    }
}
