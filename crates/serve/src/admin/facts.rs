//! The facts about servers and certificates that both the problems and the metrics rest on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use stead_api::Object;
use stead_control::facts::list;
use stead_control::names::{INGRESS, NODE, SECRET};
use stead_kinds::gateway::GATEWAYS;
use stead_kinds::machine::SERVER;
use stead_pki::validity::Validity;
use stead_store::Snapshot;

use crate::Server;

/// The name of this machine in messages.
pub fn own_name(server: &Server) -> String {
    server.hosts.get().and_then(|hosts| hosts.keys().next().cloned()).unwrap_or_else(crate::process::host_name)
}

/// Whether this server reaches its store and knows a leader.
pub fn has_quorum(server: &Server) -> bool {
    let Some(servers) = server.role.servers() else { return true };
    !servers.is_cut_off() && servers.status().iter().any(|one| one.is_leader)
}

/// Whether each server is running. Without a quorum that is not known.
pub fn servers(server: &Server) -> BTreeMap<String, bool> {
    let mut all = BTreeMap::new();
    let Some(servers) = server.role.servers() else { return [(own_name(server), true)].into() };
    if has_quorum(server) {
        for node in server.plane.head().store.snapshot.list(NODE, "") {
            if node.meta.annotation(SERVER).is_some() {
                all.insert(node.key.name.to_string(), false);
            }
        }
        for running in servers.status() {
            all.insert(running.name, true);
        }
    }
    all
}

/// The certificates that this server renews by itself.
pub fn own_certificates(server: &Server) -> BTreeMap<&'static str, Validity> {
    let Some(certificates) = server.certificates.get() else { return BTreeMap::new() };
    let all = [
        ("ca", Validity::of_pem(certificates.pki.ca_pem().as_bytes())),
        ("serving", Some(certificates.serving_validity())),
        ("front-proxy", Validity::of_pem(server.front_proxy.identity().certificate.as_bytes())),
        ("etcd", server.role.own_etcd().and_then(|etcd| etcd.validity())),
    ];
    all.into_iter().filter_map(|(name, validity)| Some((name, validity?))).collect()
}

/// The Secrets that Ingresses and Gateways name, with the validity of their certificates.
pub fn served_certificates(snapshot: &Snapshot) -> Vec<(&Arc<Object>, Validity)> {
    let mut secrets = Vec::new();
    for ingress in snapshot.list(INGRESS, "") {
        for tls in list(&ingress.value()["spec"]["tls"]) {
            secrets.extend(
                tls["secretName"].as_str().and_then(|name| snapshot.find(SECRET, &ingress.key.namespace, name)),
            );
        }
    }
    for gateway in snapshot.list(GATEWAYS, "") {
        for listener in list(&gateway.value()["spec"]["listeners"]) {
            for reference in list(&listener["tls"]["certificateRefs"]) {
                let namespace = reference["namespace"].as_str().unwrap_or(&gateway.key.namespace);
                secrets.extend(reference["name"].as_str().and_then(|name| snapshot.find(SECRET, namespace, name)));
            }
        }
    }
    let mut seen = BTreeSet::new();
    secrets.retain(|secret| seen.insert(secret.key.clone()));
    let validity = |secret: &Object| Validity::of_pem(&secret.view::<Secret>().data.as_ref()?.get("tls.crt")?.0);
    secrets.into_iter().filter_map(|secret| Some((secret, validity(secret)?))).collect()
}
