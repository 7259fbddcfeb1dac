//! Says where each repository is: which buckets share the fate of this cluster, of one of its machines or of the site.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use stead_api::Object;
use stead_control::facts::list;
use stead_control::names::{NODE, POD, REPOSITORY, SERVICE};
use stead_kinds::machine::ENDPOINT;
use stead_kinds::stead::repository::BackupRepository;
use stead_planner::history::{Histories, Notes};
use stead_planner::listing::Backup;
use stead_planner::point::Place;
use stead_planner::traces::ArchivedClaims;
use stead_store::Snapshot;
use stead_transfer::jobs::opening::access_to;
use stead_transfer::repository::access::Location;

/// The BackupRepositories that open, by their names.
pub type Places<'a> = BTreeMap<&'a str, Place>;

/// What the server has just seen outside of the objects.
#[derive(Default)]
pub struct Sightings {
    /// Each BackupRepository by its name, and other repositories by their URLs.
    pub repositories: BTreeMap<String, Sighting>,
    /// The restores that the data directory and the repositories have noted, also those of deleted claims.
    pub histories: Histories,
    /// What commands have noted of the backups that the server cannot list.
    pub archived: ArchivedClaims,
}

impl Sightings {
    pub fn of_repository(name: &str, sighting: Sighting) -> Sightings {
        Sightings { repositories: [(name.into(), sighting)].into(), ..Sightings::default() }
    }
}

#[derive(Clone, Default)]
pub struct Sighting {
    /// `None` if they could not be listed in time.
    pub backups: Option<Arc<[Backup]>>,
    pub restores: Arc<Notes>,
    /// The addresses of its bucket's host.
    pub addresses: Vec<IpAddr>,
    /// Whether the server's machine has one of them.
    pub is_on_server: bool,
}

pub fn places<'a>(objects: &'a Snapshot, sightings: &Sightings) -> Places<'a> {
    let mut places = Places::new();
    for object in objects.list(REPOSITORY, "") {
        if let Ok(BackupRepository { spec, status }) = BackupRepository::of(object)
            && status.open_error.is_none()
        {
            let seen = sightings.repositories.get(&*object.key.name);
            let is_silent = seen.is_some_and(|seen| seen.backups.is_none());
            let seen = seen.cloned().unwrap_or_default();
            let mut hosts = Vec::from_iter(bucket_host(objects, object));
            hosts.extend(seen.addresses.iter().map(IpAddr::to_string));
            // A bucket that is reached through this cluster may be a tunnel, and may be on the volume's own disk.
            let is_here = seen.is_on_server || hosts.iter().any(|host| is_within_cluster(objects, host));
            let place = if is_silent {
                Place::Silent
            } else if is_here || !spec.url.starts_with("s3:") {
                Place::Unknown
            } else if hosts.iter().any(|host| is_beside_a_node(objects, host)) {
                Place::NearbyBucket
            } else {
                Place::Bucket
            };
            places.insert(&object.key.name, place);
        }
    }
    places
}

pub fn bucket_host(objects: &Snapshot, repository: &Object) -> Option<String> {
    let Location::Bucket(bucket) = access_to(objects, repository).ok()?.location else { return None };
    Some(host_of(&bucket.endpoint))
}

/// Nodes publish no netmask, so this goes by the usual /24 of a private network.
fn is_beside_a_node(objects: &Snapshot, host: &str) -> bool {
    let network_of = |text: &str| Some(text.parse().ok().filter(Ipv4Addr::is_private)?.to_bits() >> 8);
    let Some(network) = network_of(host) else { return false };
    objects.list(NODE, "").any(|node| addresses_of(node).iter().any(|address| network_of(address) == Some(network)))
}

fn addresses_of(node: &Object) -> Vec<String> {
    let value = node.value();
    let published = list(&value["status"]["addresses"]).iter().filter_map(|one| one["address"].as_str());
    let endpoint = node.meta.annotation(ENDPOINT).map(host_of);
    published.map(str::to_owned).chain(endpoint).collect()
}

fn is_within_cluster(objects: &Snapshot, host: &str) -> bool {
    let is_own_node = |node: &Object| *node.key.name == *host || addresses_of(node).iter().any(|one| one == host);
    if objects.list(NODE, "").any(|node| is_own_node(node)) {
        return true;
    }
    let Ok(address) = host.parse::<IpAddr>() else {
        return host.rsplit('.').next() == Some("localhost") || host.split('.').skip(2).any(|label| label == "svc");
    };
    address.is_loopback()
        || address.is_unspecified()
        || objects.list(SERVICE, "").any(|service| has_address(service, host))
        || objects.list(POD, "").any(|pod| pod.field("status.podIP") == Some(host))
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
