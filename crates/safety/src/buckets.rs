//! Finds the buckets that share the fate of this cluster or of one of its machines.
//!
//! It goes by the objects and resolves no name, so it misses a DNS alias of one of the machines.

use std::collections::BTreeMap;
use std::net::IpAddr;

use stead_api::Object;
use stead_control::facts::list;
use stead_control::names::{NODE, POD, REPOSITORY, SERVICE};
use stead_kinds::stead::repository::BackupRepository;
use stead_planner::point::Place;
use stead_store::Snapshot;
use stead_transfer::jobs::opening::access_to;
use stead_transfer::repository::access::Location;

/// The BackupRepositories that open, by their names.
pub type Places<'a> = BTreeMap<&'a str, Place>;

/// A bucket that is reached through this cluster may be a tunnel, and may be on the volume's own disk.
pub fn places(objects: &Snapshot) -> Places<'_> {
    let mut places = Places::new();
    for object in objects.list(REPOSITORY, "") {
        if let Ok(BackupRepository { spec, status }) = BackupRepository::of(object)
            && status.open_error.is_none()
        {
            let is_elsewhere = spec.url.starts_with("s3:") && !is_within_cluster(objects, object);
            places.insert(&object.key.name, if is_elsewhere { Place::Bucket } else { Place::Unknown });
        }
    }
    places
}

fn is_within_cluster(objects: &Snapshot, repository: &Object) -> bool {
    let Ok(Location::Bucket(bucket)) = access_to(objects, repository).map(|access| access.location) else {
        return false;
    };
    let host = host_of(&bucket.endpoint);
    let is_own_node = |node: &Object| {
        *node.key.name == host || list(&node.value()["status"]["addresses"]).iter().any(|one| one["address"] == *host)
    };
    if objects.list(NODE, "").any(|node| is_own_node(node)) {
        return true;
    }
    let Ok(address) = host.parse::<IpAddr>() else {
        return host.rsplit('.').next() == Some("localhost") || host.split('.').skip(2).any(|label| label == "svc");
    };
    address.is_loopback()
        || address.is_unspecified()
        || objects.list(SERVICE, "").any(|service| has_address(service, &host))
        || objects.list(POD, "").any(|pod| pod.field("status.podIP") == Some(&host))
}

fn has_address(service: &Object, address: &str) -> bool {
    let value = service.value();
    let balanced = list(&value["status"]["loadBalancer"]["ingress"]).iter().map(|one| &one["ip"]);
    list(&value["spec"]["clusterIPs"]).iter().chain(balanced).any(|one| *one == *address)
}

fn host_of(endpoint: &str) -> String {
    let rest = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    let host = match rest.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => rest.split([':', '/']).next(),
    };
    host.unwrap_or_default().trim_end_matches('.').to_lowercase()
}
