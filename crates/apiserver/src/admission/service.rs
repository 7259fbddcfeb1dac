//! Services: allocates cluster IPs (N-04) and ports of the nodes.
//!
//! The allocated ones are read from the snapshot, so they cannot leak: deleting a Service frees them.

mod families;
mod node_ports;

use std::net::IpAddr;

use k8s_openapi::api::networking::v1::ServiceCIDR;
use stead_api::{Errors, FieldPath, IpFamily, IpNet, KindName, Request, Status, address_number};
use stead_json::{Value, json};
use stead_kinds::service::CLUSTER_IP_FIELDS;

use crate::Context;
use crate::write::pending_write::PendingWrite;

const SERVICE_CIDRS: KindName = "servicecidrs.networking.k8s.io";
/// The maximum size of the first part of the range, from which addresses are only allocated on request.
const STATIC_ADDRESSES_MAX: u32 = 256;

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

fn has_address(spec: &Value) -> bool {
    matches!(text(spec, "type"), "" | "ClusterIP" | "NodePort" | "LoadBalancer")
}

fn ports(spec: &Value) -> impl Iterator<Item = &Value> {
    spec["ports"].as_array().into_iter().flatten()
}

/// Gives the Service its address and node ports.
pub(super) fn allocate(ctx: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let mut errors = Errors::default();
    if has_address(&pending.new["spec"]) {
        allocate_address(ctx, pending, &mut errors);
    }
    if !errors.is_empty() {
        return Err(pending.invalid(errors));
    }
    node_ports::allocate(ctx, pending)
}

/// Whether another Service has this address.
fn is_taken(ctx: &Context, pending: &PendingWrite, address: IpAddr) -> bool {
    let holders = |field| ctx.store.snapshot().indexed("services", &format!("{field}={address}"));
    let mut holders = CLUSTER_IP_FIELDS.into_iter().flat_map(holders);
    holders.any(|object| object.key != pending.key)
}

fn allocate_address(ctx: &mut Context, pending: &mut PendingWrite, errors: &mut Errors) {
    let old = (!pending.is_creation()).then_some(&pending.old_value["spec"]);
    let configured: Vec<&str> = ctx.cluster.service_ranges().map(|range| IpFamily::of(range.addr()).name()).collect();
    families::settle(&configured, &mut pending.new["spec"], old, errors);
    if !errors.is_empty() {
        return;
    }
    let asked = text(&pending.new["spec"], "clusterIP").to_owned();
    let asked = match (asked.as_str(), pending.new["spec"]["clusterIPs"][0].as_str()) {
        ("", Some(first)) => first.to_owned(),
        _ => asked,
    };
    if asked == "None" {
        let spec = &mut pending.new["spec"];
        spec["clusterIP"] = json!("None");
        spec["clusterIPs"] = json!(["None"]);
        return;
    }
    // Validation refuses another address than the one that the Service has.
    let kept = old.is_some_and(|old| !asked.is_empty() && has_address(old) && !text(old, "clusterIP").is_empty());
    let spec = &pending.new["spec"];
    let second = |spec: &Value| spec["clusterIPs"][1].as_str().unwrap_or_default().to_owned();
    let mut addresses = vec![(asked, kept)];
    let at = FieldPath::new("spec").child("clusterIPs");
    if !spec["ipFamilies"][1].is_null() {
        let before = old.map(second).unwrap_or_default();
        if !before.is_empty() && before != second(spec) {
            return errors.invalid(&at.index(1), spec["clusterIPs"].clone(), "may not change once set");
        }
        addresses.push((second(spec), !before.is_empty()));
    }
    let shown: Value = addresses.iter().map(|(asked, _)| asked.as_str()).filter(|asked| !asked.is_empty()).collect();
    let pick = |(index, (asked, is_kept)): (usize, (String, bool))| {
        let family = if spec["ipFamilies"][index] == IpFamily::V6.name() { IpFamily::V6 } else { IpFamily::V4 };
        if is_kept { Ok(asked) } else { pick_address(ctx, pending, family, &asked) }
    };
    match addresses.into_iter().enumerate().map(pick).collect::<Result<Vec<String>, String>>() {
        Ok(addresses) => {
            let spec = &mut pending.new["spec"];
            spec["clusterIP"] = json!(addresses[0]);
            spec["clusterIPs"] = json!(addresses);
        }
        Err(why) => errors.invalid(&at, shown, why),
    }
}

fn pick_address(ctx: &mut Context, pending: &PendingWrite, family: IpFamily, asked: &str) -> Result<String, String> {
    let ranges = ranges(ctx, family);
    if !asked.is_empty() {
        // Validation reports invalid addresses.
        let Some(address) = family.address(asked) else { return Ok(asked.to_owned()) };
        let is_inside = ranges.iter().any(|range| {
            range.contains(&address)
                && address != range.network()
                && (address.is_ipv6() || address != range.broadcast())
        });
        return match (is_inside, is_taken(ctx, pending, address)) {
            (false, _) => {
                let valid = ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
                Err(format!(
                    "failed to allocate IP {asked}: the provided IP ({asked}) is not in the valid range. The range of valid IPs is {valid}"
                ))
            }
            (true, true) => Err(format!("failed to allocate IP {asked}: provided IP is already allocated")),
            (true, false) => Ok(address.to_string()),
        };
    }
    let free = ranges.into_iter().find_map(|range| free_address(ctx, pending, range));
    free.map(|address| address.to_string()).ok_or_else(|| "failed to allocate a serviceIP: range is full".to_owned())
}

/// The ranges of cluster IPs: the cluster's own, and those that users have added.
fn ranges(ctx: &Context, family: IpFamily) -> Vec<IpNet> {
    let own = ctx.cluster.service_ranges().find(|range| IpFamily::of(range.addr()) == family);
    let is_ready = |range: &ServiceCIDR| {
        let conditions = range.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
    };
    let added = ctx.store.snapshot().list(SERVICE_CIDRS, "").filter(|object| !object.meta.is_deleting());
    let added = added.map(|object| object.view::<ServiceCIDR>()).filter(|range| is_ready(range));
    let cidrs = added.flat_map(|range| range.spec.as_ref().and_then(|spec| spec.cidrs.clone()).unwrap_or_default());
    let others = cidrs.filter_map(|cidr| family.range(&cidr)).filter(|range| Some(*range) != own);
    own.into_iter().chain(others).collect()
}

fn free_address(ctx: &mut Context, pending: &PendingWrite, range: IpNet) -> Option<IpAddr> {
    // The first part of the range is used last for automatic allocation, so that users can choose addresses from it.
    let size = 1u32 << (range.max_prefix_len() - range.prefix_len()).min(31);
    let reserved = (size / 16).clamp(1, STATIC_ADDRESSES_MAX).min(size.saturating_sub(2));
    let dynamic = size - 1 - reserved;
    let offset = if dynamic == 0 { 0 } else { (ctx.ids.next_u64() % u64::from(dynamic)) as u32 };
    let from_dynamic = (0..dynamic).map(|step| reserved + (offset + step) % dynamic);
    from_dynamic
        .chain(1..reserved)
        .map(|index| IpFamily::of(range.addr()).numbered(address_number(range.network()) + u128::from(index)))
        .find(|address| !is_taken(ctx, pending, *address))
}
