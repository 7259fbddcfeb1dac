//! Removes what a cluster has left on the machine after its data directory was deleted while it was running, or after
//! it was killed.
//!
//! Contract: removes only what carries the cluster's id, and the catch-all route of its pod range, which is recognised
//! by the nodes' addresses. Its containers are killed: their files are gone, and nobody else could stop them.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use nlink::netlink::nftables::Family;
use nlink::netlink::{Connection, Nftables, Route};

use super::config::{ID_LEN, NetworkError};
use super::firewall;
use super::links::UNREACHABLE_METRIC;
use crate::cgroup::Cgroups;
use crate::log::directory::LogDirectory;
use crate::{mount, record};

pub async fn remove(cluster_id: &str, data_dir: &Path) -> Result<(), NetworkError> {
    let failed = |e| NetworkError::new("remove what is left of", format!("cluster {cluster_id}"), e);
    let Some(id) = cluster_id.get(..ID_LEN) else { return Ok(()) };
    end_containers(cluster_id, data_dir)
        .map_err(|e| NetworkError::new("end the containers of", format!("cluster {cluster_id}"), e))?;
    LogDirectory::of_machine()
        .forget(data_dir)
        .map_err(|e| NetworkError::new("remove the logs of", format!("cluster {cluster_id}"), e))?;
    let (own, prefix) = (format!("st-{id}"), format!("s{id}"));
    let route = Connection::<Route>::new().map_err(failed)?;
    let links = route.get_links().await.map_err(failed)?;
    let of_cluster = links.iter().filter(|link| {
        let name = link.name().unwrap_or_default();
        name == own || name.starts_with(&prefix) && name.len() > prefix.len()
    });
    let of_cluster: Vec<u32> = of_cluster.map(|link| link.ifindex()).collect();
    let addresses = route.get_addresses().await.map_err(failed)?;
    let nodes = addresses.iter().filter(|address| of_cluster.contains(&address.ifindex()));
    let nodes: Vec<IpAddr> = nodes.filter_map(|address| address.primary_address().copied()).collect();
    for known in route.get_routes().await.map_err(failed)? {
        if let Some(&IpAddr::V6(to)) = known.destination().filter(|_| known.priority() == Some(UNREACHABLE_METRIC))
            && let Ok(range) = stead_api::Ipv6Net::new(to, known.dst_len())
            && nodes.iter().any(|node| matches!(node, IpAddr::V6(node) if range.contains(node)))
        {
            route.del_route_if_exists(super::links::ipv6::catch_all(range)).await.map_err(failed)?;
        }
        let is_catch_all = known.priority() == Some(UNREACHABLE_METRIC) && known.oif().is_none();
        if let Some(&IpAddr::V4(to)) = known.destination()
            && is_catch_all
            && let Some(range) = stead_api::Cidr::new(to, known.dst_len())
            && nodes.iter().any(|node| matches!(node, IpAddr::V4(node) if range.contains(*node)))
        {
            route.del_route_if_exists(super::links::catch_all(range)).await.map_err(failed)?;
        }
    }
    for index in of_cluster {
        route.del_link_if_exists(index).await.map_err(failed)?;
    }
    let nft = Connection::<Nftables>::new().map_err(failed)?;
    nft.del_table_if_exists(format!("stead-{cluster_id}").as_str(), Family::Ip).await.map_err(failed)?;
    // A kernel without IPv6 refuses this, and has no such table.
    drop(nft.del_table_if_exists(format!("stead-{cluster_id}").as_str(), Family::Ip6).await);
    firewall::close(cluster_id).await
}

fn end_containers(cluster_id: &str, data_dir: &Path) -> io::Result<()> {
    let run = record::run_dir(cluster_id);
    let group = format!("/stead-{cluster_id}");
    let cgroups = Cgroups::detect()?;
    cgroups.kill_all(&group)?;
    cgroups.remove(&group)?;
    // Mounts of the containers prevent the removal of their directories. A disk that a user has mounted for the data
    // stays mounted.
    let nodes = data_dir.join("nodes");
    let mut mounts = mount::mounts_below(&nodes)?;
    let depth = nodes.canonicalize().unwrap_or(nodes).join("NODE").iter().count();
    mounts.retain(|place| place.iter().nth(depth).is_some_and(|part| part == "sandboxes"));
    mounts.extend(mount::mounts_below(&run)?);
    mounts.iter().try_for_each(|mounted| mount::unmount(mounted))?;
    record::remove_all(&run)
}
