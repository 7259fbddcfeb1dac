//! Service (N-01 … N-21).

mod columns;
mod ports;

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use stead_api::Errors;
use stead_api::names::dns1123_subdomain;
use stead_api::object::{Fields, NODE_PORTS};
use stead_json::{Value, json};

use crate::defaulting::{each, object_or_new, put, set, set_number, set_text};
use crate::kind::kind_names;
use crate::validation::{Path, endpoint_ip, ip, label_map, list, name, names, one_of, text};
use crate::{Behavior, Hooks, Kind, Subresource};

pub const SERVICE: Kind = Kind {
    short: &["svc"],
    categories: &["all"],
    name_rule: names::dns1123_label,
    create_on_update: true,
    subresources: &[Subresource::Status, Subresource::Named("proxy")],
    not_selectable: &["spec.clusterIPs", NODE_PORTS, HEALTH_PORT_FIELD],
    fields: Fields {
        selectable: &["spec.clusterIP", "spec.clusterIPs", "spec.type", NODE_PORTS, HEALTH_PORT_FIELD],
        indexed: &["spec.clusterIP", "spec.clusterIPs", "spec.type", NODE_PORTS, HEALTH_PORT_FIELD],
        labels_indexed: false,
        ..Fields::NONE
    },
    columns: columns::COLUMNS,
    hooks: Hooks::of::<Service>(),
    ..Kind::plain("services", "", "v1", kind_names!("Service", "service", "services"), "io.k8s.api.core.v1.Service")
};

const TYPES: &[&str] = &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
/// The default timeout of ClientIP session affinity (N-08).
const AFFINITY_SECONDS: i64 = 10_800;
const AFFINITY_SECONDS_MAX: i32 = 86_400;
const NONE: &str = "None";
const HEALTH_PORT: &str = "healthCheckNodePort";

fn field<'a>(spec: &'a Value, name: &str) -> &'a str {
    spec.get(name).and_then(Value::as_str).unwrap_or("")
}

const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";
const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";

impl Behavior for Service {
    fn default(new: &mut Value) {
        if let Some(spec) = object_or_new(new, "spec") {
            default_spec(spec);
        }
        if let Some(status) = object_or_new(new, "status")
            && let Some(balancer) = object_or_new(status, "loadBalancer")
        {
            // The mode of those who write none.
            let points = each(balancer, "ingress").filter(|point| !field(point, "ip").is_empty());
            points.for_each(|point| set(point, "ipMode", "VIP"));
        }
    }

    /// Keeps allocated addresses and node ports that the client omits, and removes those that a new type does
    /// not have (N-04).
    fn prepare(new: &mut Value, old: Option<&Value>) {
        let Some(spec) = object_or_new(new, "spec") else { return };
        let Some(old) = old.and_then(|old| old.get("spec")) else { return };
        drop_what_the_type_lost(spec, old);
        carry_over(spec, old);
        let is_balanced = |spec: &Value| field(spec, "type") == "LoadBalancer";
        if is_balanced(old) && !is_balanced(spec) {
            object_or_new(new, "status").into_iter().for_each(|status| put(status, "loadBalancer", Some(json!({}))));
        }
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        let at = Path::root("spec");
        let empty = ServiceSpec::default();
        let spec = self.spec.as_ref().unwrap_or(&empty);
        let old = old.and_then(|old| old.spec.as_ref());
        if old == Some(spec) {
            return;
        }
        validate_spec(at, spec, errors);
        if let Some(old) = old {
            validate_update(at, spec, old, errors);
        }
    }

    fn warn(&self, _old: Option<&Self>) -> Vec<String> {
        let Some(spec) = &self.spec else { return Vec::new() };
        let mut warnings = Vec::new();
        if self.metadata.annotations.iter().flatten().any(|(name, _)| name == TOPOLOGY_HINTS) {
            warnings.push(format!("annotation {TOPOLOGY_HINTS} is deprecated, please use {TOPOLOGY_MODE} instead"));
        }
        let mode = self.metadata.annotations.as_ref().and_then(|annotations| annotations.get(TOPOLOGY_MODE));
        if mode.is_some_and(|mode| matches!(mode.as_str(), "Auto" | "auto")) {
            warnings.push(format!("annotation {TOPOLOGY_MODE} is not followed: use spec.trafficDistribution"));
        }
        let is_headless = text(&spec.type_) == "ClusterIP" && text(&spec.cluster_ip) == NONE;
        let is_alias = text(&spec.type_) == "ExternalName";
        let is_external = !list(&spec.external_ips).is_empty();
        let said = [
            (
                is_headless && !text(&spec.load_balancer_ip).is_empty(),
                "spec.loadBalancerIP is ignored for headless services",
            ),
            (is_headless && is_external, "spec.externalIPs is ignored for headless services"),
            (
                is_headless && text(&spec.session_affinity) != NONE,
                "spec.SessionAffinity is ignored for headless services",
            ),
            (
                is_external && !is_headless && !is_alias,
                "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
            ),
            (is_alias && is_external, "spec.externalIPs is ignored when spec.type is \"ExternalName\""),
            (
                !is_alias && !text(&spec.external_name).is_empty(),
                "spec.externalName is ignored when spec.type is not \"ExternalName\"",
            ),
            (
                text(&spec.traffic_distribution) == "PreferClose",
                "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
            ),
        ];
        warnings.extend(said.into_iter().filter(|(is_so, _)| *is_so).map(|(_, text)| text.to_owned()));
        warnings
    }
}

fn default_spec(spec: &mut Value) {
    set_text(spec, "sessionAffinity", NONE);
    set_text(spec, "type", "ClusterIP");
    if field(spec, "sessionAffinity") == "ClientIP"
        && let Some(config) = object_or_new(spec, "sessionAffinityConfig")
        && let Some(client) = object_or_new(config, "clientIP")
    {
        set(client, "timeoutSeconds", AFFINITY_SECONDS);
    }
    if field(spec, "sessionAffinity") == NONE {
        put(spec, "sessionAffinityConfig", None);
    }
    for port in each(spec, "ports") {
        set_text(port, "protocol", "TCP");
        let same = port.get("port").cloned().unwrap_or_default();
        if port.get("targetPort").is_none_or(|target| target.is_null() || *target == 0 || target == "") {
            put(port, "targetPort", Some(same));
        }
    }
    let has_external_ips = spec.get("externalIPs").and_then(Value::as_array).is_some_and(|ips| !ips.is_empty());
    let r#type = field(spec, "type").to_owned();
    if matches!(r#type.as_str(), "NodePort" | "LoadBalancer") || (r#type == "ClusterIP" && has_external_ips) {
        set_text(spec, "externalTrafficPolicy", "Cluster");
    }
    if matches!(r#type.as_str(), "ClusterIP" | "NodePort" | "LoadBalancer") {
        set(spec, "internalTrafficPolicy", "Cluster");
        pair_addresses(spec);
    }
    if r#type == "LoadBalancer" {
        set(spec, "allocateLoadBalancerNodePorts", true);
    }
}

/// Keeps `clusterIP` equal to the first of `clusterIPs`.
fn pair_addresses(spec: &mut Value) {
    let first = spec.get("clusterIPs").and_then(|all| all.get(0)).and_then(Value::as_str).map(str::to_owned);
    let one = field(spec, "clusterIP").to_owned();
    match (one.as_str(), first) {
        ("", Some(first)) => put(spec, "clusterIP", Some(first.into())),
        (one, None) if !one.is_empty() => put(spec, "clusterIPs", Some(json!([one]))),
        _ => {}
    }
}

fn needs_address(spec: &Value) -> bool {
    field(spec, "type") != "ExternalName"
}

fn needs_node_port(spec: &Value) -> bool {
    match field(spec, "type") {
        "NodePort" => true,
        "LoadBalancer" => spec.get("allocateLoadBalancerNodePorts") != Some(&Value::Bool(false)),
        _ => false,
    }
}

/// Whether load balancers ask the nodes for the Service's health (N-10).
fn has_health_port(spec: &Value) -> bool {
    field(spec, "type") == "LoadBalancer" && field(spec, "externalTrafficPolicy") == "Local"
}

fn ports_of(spec: &Value) -> impl Iterator<Item = &Value> {
    spec.get("ports").and_then(Value::as_array).into_iter().flatten()
}

fn number(port: &Value, name: &str) -> i64 {
    port.get(name).and_then(Value::as_i64).unwrap_or(0)
}

/// Removes fields that the new type does not support, unless the client has changed them.
fn drop_what_the_type_lost(spec: &mut Value, old: &Value) {
    if needs_address(old) && !needs_address(spec) && field(spec, "clusterIP") == field(old, "clusterIP") {
        for lost in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy", "internalTrafficPolicy"] {
            put(spec, lost, None);
        }
    }
    let is_external = |spec: &Value| matches!(field(spec, "type"), "NodePort" | "LoadBalancer");
    if is_external(old) && !is_external(spec) {
        let had: Vec<i64> = ports_of(old).map(|port| number(port, "nodePort")).collect();
        for port in each(spec, "ports") {
            if had.contains(&number(port, "nodePort")) {
                put(port, "nodePort", None);
            }
        }
    }
    if has_health_port(old) && !has_health_port(spec) && number(spec, HEALTH_PORT) == number(old, HEALTH_PORT) {
        put(spec, HEALTH_PORT, None);
    }
    let has_external_ips = spec.get("externalIPs").and_then(Value::as_array).is_some_and(|ips| !ips.is_empty());
    if is_external(old) && !is_external(spec) && !has_external_ips {
        put(spec, "externalTrafficPolicy", None);
    }
    if field(old, "type") == "LoadBalancer" && field(spec, "type") != "LoadBalancer" {
        put(spec, "allocateLoadBalancerNodePorts", None);
        put(spec, "loadBalancerClass", None);
    }
    if field(old, "type") == "ExternalName" && field(spec, "type") != "ExternalName" {
        let same = field(spec, "externalName") == field(old, "externalName");
        if same {
            put(spec, "externalName", None);
        }
    }
}

fn carry_over(spec: &mut Value, old: &Value) {
    if needs_address(old) && needs_address(spec) && field(spec, "clusterIP").is_empty() {
        put(spec, "clusterIP", old.get("clusterIP").cloned());
        put(spec, "clusterIPs", old.get("clusterIPs").cloned());
    }
    if needs_node_port(old) && needs_node_port(spec) {
        let taken: Vec<i64> = each(spec, "ports").map(|port| number(port, "nodePort")).filter(|p| *p != 0).collect();
        for port in each(spec, "ports").filter(|port| number(port, "nodePort") == 0) {
            // The rest of the port may have changed with this write.
            let twin = ports_of(old).filter(|before| field(before, "name") == field(port, "name")).last();
            let kept = twin.map_or(0, |before| number(before, "nodePort"));
            if kept != 0 && !taken.contains(&kept) {
                set_number(port, "nodePort", kept);
            }
        }
    }
    if has_health_port(old) && has_health_port(spec) && number(spec, HEALTH_PORT) == 0 {
        put(spec, HEALTH_PORT, old.get(HEALTH_PORT).cloned());
    }
}

fn validate_spec(at: Path, spec: &ServiceSpec, errors: &mut Errors) {
    let r#type = text(&spec.type_);
    let is_headless = text(&spec.cluster_ip) == NONE;
    if list(&spec.ports).is_empty() && !is_headless && r#type != "ExternalName" {
        at.child("ports").required(errors, "");
    }
    one_of(at.child("type"), r#type, TYPES, false, errors);
    match r#type {
        "LoadBalancer" | "NodePort" if is_headless => {
            let detail = format!("may not be set to 'None' for {type} services");
            at.child("clusterIPs").index(0).invalid(errors, NONE, detail);
        }
        "ExternalName" => {
            if list(&spec.cluster_ips).iter().any(|address| !address.is_empty()) {
                at.child("clusterIPs").forbidden(errors, "may not be set for ExternalName services");
            }
            let host = text(&spec.external_name);
            let host = host.strip_suffix('.').unwrap_or(host);
            match host {
                "" => at.child("externalName").required(errors, ""),
                _ => name(at.child("externalName"), host, dns1123_subdomain, errors),
            }
        }
        _ => {}
    }
    ports::validate(at.child("ports"), spec, is_headless, errors);
    label_map(at.child("selector"), spec.selector.as_ref(), errors);
    validate_affinity(at, spec, errors);
    validate_addresses(at, spec, errors);
    validate_policies(at, spec, errors);
}

fn validate_affinity(at: Path, spec: &ServiceSpec, errors: &mut Errors) {
    one_of(at.child("sessionAffinity"), text(&spec.session_affinity), &["ClientIP", "None"], false, errors);
    let config_at = at.child("sessionAffinityConfig");
    let seconds = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    match (text(&spec.session_affinity), &spec.session_affinity_config) {
        (NONE, Some(_)) => {
            config_at.forbidden(errors, "must not be set when session affinity is None");
        }
        ("ClientIP", _) => match seconds {
            None => config_at.required(errors, "when session affinity type is ClientIP"),
            Some(seconds) if !(1..=AFFINITY_SECONDS_MAX).contains(&seconds) => {
                let detail = format!("must be greater than 0 and less than {AFFINITY_SECONDS_MAX}");
                config_at.child("clientIP").child("timeoutSeconds").invalid(errors, seconds, detail);
            }
            Some(_) => {}
        },
        _ => {}
    }
}

fn validate_addresses(at: Path, spec: &ServiceSpec, errors: &mut Errors) {
    let all = list(&spec.cluster_ips);
    let ips_at = at.child("clusterIPs");
    let one = text(&spec.cluster_ip);
    if let Some(first) = all.first()
        && first != one
    {
        ips_at.invalid(errors, json!(all), "first value must match `clusterIP`");
    }
    if all.len() > 2 {
        ips_at.invalid(errors, json!(all), "may only hold up to 2 values");
    }
    for (index, address) in all.iter().enumerate() {
        match address.as_str() {
            NONE if all.len() > 1 => ips_at.invalid(errors, json!(all), "'None' must be the first and only value"),
            NONE | "" => {}
            address => ip(ips_at.index(index), address, errors),
        }
    }
    for (index, address) in list(&spec.external_ips).iter().enumerate() {
        endpoint_ip(at.child("externalIPs").index(index), address, errors);
    }
    let ips: Vec<Option<IpAddr>> = all.iter().map(|address| address.parse().ok()).collect();
    if let [Some(first), Some(second)] = ips.as_slice()
        && first.is_ipv4() == second.is_ipv4()
    {
        ips_at.invalid(errors, json!(all), "may specify no more than one IP for each IP family");
    }
    let families = list(&spec.ip_families);
    for (index, (address, family)) in ips.iter().zip(families).enumerate() {
        let own = address.map(|address| if address.is_ipv4() { "IPv4" } else { "IPv6" });
        if own.is_some_and(|own| own != family) {
            let detail = format!("expected an {family} value as indicated by `ipFamilies[{index}]`");
            ips_at.index(index).invalid(errors, all[index].as_str(), detail);
        }
    }
    for (index, family) in families.iter().enumerate() {
        let all = at.child("ipFamilies");
        one_of(all.index(index), family, &["IPv4", "IPv6"], false, errors);
        if families[..index].contains(family) {
            all.index(index).duplicate(errors, family.as_str());
        }
    }
    let policies = ["PreferDualStack", "RequireDualStack", "SingleStack"];
    one_of(at.child("ipFamilyPolicy"), text(&spec.ip_family_policy), &policies, true, errors);
}

fn validate_policies(at: Path, spec: &ServiceSpec, errors: &mut Errors) {
    let r#type = text(&spec.type_);
    let external = text(&spec.external_traffic_policy);
    let is_external = matches!(r#type, "NodePort" | "LoadBalancer")
        || (r#type == "ClusterIP" && !list(&spec.external_ips).is_empty());
    if is_external {
        one_of(at.child("externalTrafficPolicy"), external, &["Cluster", "Local"], false, errors);
    } else if !external.is_empty() {
        let detail = "may only be set for externally-accessible services";
        at.child("externalTrafficPolicy").invalid(errors, external, detail);
    }
    if r#type != "ExternalName" {
        let internal = text(&spec.internal_traffic_policy);
        one_of(at.child("internalTrafficPolicy"), internal, &["Cluster", "Local"], false, errors);
    }
    validate_ranges(at.child("loadBalancerSourceRanges"), list(&spec.load_balancer_source_ranges), errors);
    let distributions = ["PreferClose", "PreferSameNode", "PreferSameZone"];
    one_of(at.child("trafficDistribution"), text(&spec.traffic_distribution), &distributions, true, errors);
    if r#type != "LoadBalancer" {
        for (field, is_set) in [
            ("loadBalancerClass", spec.load_balancer_class.is_some()),
            ("allocateLoadBalancerNodePorts", spec.allocate_load_balancer_node_ports.is_some()),
            ("loadBalancerSourceRanges", !list(&spec.load_balancer_source_ranges).is_empty()),
        ] {
            if is_set {
                at.child(field).forbidden(errors, "may only be used when `type` is 'LoadBalancer'");
            }
        }
    }
    let health = spec.health_check_node_port.unwrap_or(0);
    if health < 0 {
        at.child(HEALTH_PORT).invalid(errors, health, "must be greater than or equal to 0");
    }
    if health != 0 && !(r#type == "LoadBalancer" && external == "Local") {
        let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        at.child(HEALTH_PORT).invalid(errors, health, detail);
    }
}

/// Validates `loadBalancerSourceRanges`.
fn validate_ranges(at: Path, ranges: &[String], errors: &mut Errors) {
    for (index, range) in ranges.iter().enumerate() {
        if !crate::validation::is_cidr(range.trim()) {
            let detail = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
            at.index(index).invalid(errors, range.trim(), detail);
        }
    }
}

/// The cluster IP is immutable, except when the type changes from or to ExternalName (N-04).
fn validate_update(at: Path, new: &ServiceSpec, old: &ServiceSpec, errors: &mut Errors) {
    let has_address = |spec: &ServiceSpec| text(&spec.type_) != "ExternalName" && !text(&spec.cluster_ip).is_empty();
    if has_address(old) && has_address(new) && new.cluster_ip != old.cluster_ip {
        at.child("clusterIPs").index(0).invalid(errors, json!(list(&new.cluster_ips)), "may not change once set");
    }
    let is_balancer = |spec: &ServiceSpec| text(&spec.type_) == "LoadBalancer";
    let has_health_port = |spec: &ServiceSpec| is_balancer(spec) && text(&spec.external_traffic_policy) == "Local";
    let (before, after) = (old.health_check_node_port.unwrap_or(0), new.health_check_node_port.unwrap_or(0));
    if has_health_port(old) && has_health_port(new) && before != 0 && before != after {
        at.child(HEALTH_PORT).forbidden(errors, "field is immutable");
    }
    if is_balancer(old) && is_balancer(new) && new.load_balancer_class != old.load_balancer_class {
        let class = text(&new.load_balancer_class);
        at.child("loadBalancerClass").invalid(errors, class, "may not change once set");
    }
}

/// The indexed fields with the first and the second cluster IP.
pub const CLUSTER_IP_FIELDS: [&str; 2] = ["spec.clusterIP", "spec.clusterIPs"];
/// The indexed fields with the ports that a Service has on the nodes.
pub const NODE_PORT_FIELDS: [&str; 2] = [NODE_PORTS, HEALTH_PORT_FIELD];
const HEALTH_PORT_FIELD: &str = "spec.healthCheckNodePort";

#[cfg(test)]
mod tests;
