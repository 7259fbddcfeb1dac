//! Creates a restored object that has no data of its own.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use stead_api::{IpNet, Key};
use stead_backup_format::archive::Contents;
use stead_client::Client;
use stead_control::facts::list;
use stead_control::names::{CUSTOM_RESOURCE, IP_ADDRESS, SERVICE, SERVICE_CIDR};
use stead_json::Value;
use stead_kinds::defaulting::put;
use stead_planner::selection::is_built_in;

use super::MANAGER;

pub const CREATED: &str = "created";
const ESTABLISHED_WAIT: Duration = Duration::from_secs(30);

/// Returns what to say of the object, or `None` if it exists.
pub fn create(client: Client, backup: &Contents, key: &Key, mut new: Value) -> Result<Option<&'static str>> {
    let old = &backup.objects[key];
    let is_custom = !is_built_in(old) && backup.objects.contains_key(&Key::new(CUSTOM_RESOURCE, "", key.kind));
    if is_custom && !old["status"].is_null() {
        // A status may name things outside of the cluster, which the operator would delete with the copy.
        if backup.renamed_from.is_some() {
            return Ok(restore(client, key, &new)?.then_some("created without its status"));
        }
        return with_status(client, key, old, new);
    }
    match restore(client, key, &new) {
        Err(why)
            if key.kind == SERVICE
                && why.to_string().contains("port is already allocated")
                && !chose_node_port(old) =>
        {
            for port in new["spec"]["ports"].as_array_mut().into_iter().flatten() {
                put(port, "nodePort", None);
            }
            Ok(restore(client, key, &new)?.then_some("created with other node ports: one is taken"))
        }
        created => Ok(created?.then_some(CREATED)),
    }
}

/// Gives a new Service its old cluster IPs. Returns `false` if the server would refuse those.
pub fn keep_cluster_ip(client: Client, old: &Value, new: &mut Value) -> Result<bool> {
    let is_free = is_cluster_ip_free(client, old)?;
    if is_free {
        for field in ["clusterIP", "clusterIPs"] {
            put(&mut new["spec"], field, old["spec"].get(field).cloned());
        }
    }
    Ok(is_free)
}

pub fn is_cluster_ip_free(client: Client, old: &Value) -> Result<bool> {
    for ip in list(&old["spec"]["clusterIPs"]).iter().filter_map(|ip| ip.as_str()?.parse::<IpAddr>().ok()) {
        let mut ranges = client.objects_in(SERVICE_CIDR, "")?;
        ranges.retain(|range| range["metadata"]["deletionTimestamp"].is_null());
        let ranges = ranges.iter().flat_map(|range| list(&range["spec"]["cidrs"]));
        let mut ranges = ranges.filter_map(|range| range.as_str()?.parse::<IpNet>().ok());
        let is_in_range = ranges.any(|range| range.network() < ip && ip < range.broadcast());
        if !is_in_range || client.object(&Key::new(IP_ADDRESS, "", &ip.to_string()))?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether the object was missing. It keeps its field managers.
fn restore(client: Client, key: &Key, new: &Value) -> Result<bool> {
    Ok(client.restore_object(key.kind, new, MANAGER)?.is_some())
}

/// An operator may keep the identity of a cluster, or the name of its primary, only in the status.
fn with_status(client: Client, key: &Key, old: &Value, mut new: Value) -> Result<Option<&'static str>> {
    new["status"] = old["status"].clone();
    put(&mut new["metadata"], "generation", old["metadata"].get("generation").cloned());
    let Some(created) = client.restore_object(key.kind, &new, MANAGER)? else { return Ok(None) };
    if created["status"].is_null() {
        return Ok(Some("created without its status, which this server or its definition does not take"));
    }
    Ok(Some(CREATED))
}

/// No manager owns a port that the server has drawn.
fn chose_node_port(service: &Value) -> bool {
    list(&service["metadata"]["managedFields"])
        .iter()
        .any(|entry| entry["fieldsV1"].to_string().contains("\"f:nodePort\""))
}

/// Returns whether it was missing. The kind of a definition is served afterwards.
pub fn define(client: Client, key: &Key, object: &Value) -> Result<bool> {
    let is_new = client.object_like(key, object)?.is_none() && client.create_object(key.kind, object, MANAGER)?;
    let is_established = |definition: Value| {
        list(&definition["status"]["conditions"])
            .iter()
            .any(|one| one["type"] == "Established" && one["status"] == "True")
    };
    let begin = Instant::now();
    while key.kind == CUSTOM_RESOURCE && !client.object(key)?.is_some_and(is_established) {
        ensure!(begin.elapsed() < ESTABLISHED_WAIT, "it is not established; its conditions say why");
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(is_new)
}
