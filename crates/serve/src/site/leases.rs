//! The leader takes the reports of machines, and writes each change of holder into the address's Lease before it
//! answers.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::Result;
use stead_api::request::PatchType;
use stead_api::{Resource, Revision, Status, Verb};
use stead_io::clock;
use stead_json::{Value, json};
use stead_kinds::site::NAMESPACE;
use stead_net::floating::{self, Need, Reports};
use stead_node::feed::LEASES;

use super::messages::{Answer, Assignment, Report, Use};
use crate::Server;

const NAME_PREFIX: &str = "site-address-";
const LINKS_MAX: usize = 64;
const KINDS: [&str; 4] = ["services", "endpointslices.discovery.k8s.io", "namespaces", stead_kinds::gateway::GATEWAYS];

#[derive(Default)]
pub(super) struct Assignments {
    reports: Reports,
    /// By node, unless it runs an earlier release.
    details: BTreeMap<String, Report>,
    catalog: stead_net::catalog::Catalog,
    wanted: BTreeMap<Ipv4Addr, Need>,
    seen: Option<Revision>,
}

/// Takes the report of another machine.
pub async fn serve(server: &Server, node: &str, links: &str, body: &[u8]) -> Result<Value, Status> {
    match serde_json::from_slice(body) {
        Ok(details) => Ok(json!(report(server, node, links, Some(details)).await?)),
        Err(_) => Ok(json!(report(server, node, links, None).await?.for_earlier_release())),
    }
}

/// `links` are ranges with commas between them.
pub async fn report(server: &Server, node: &str, links: &str, details: Option<Report>) -> Result<Answer, Status> {
    let mut state = server.site.assignments.lock().await;
    if server.plane.is_following() || server.plane.outage().is_some() {
        return Err(crate::plane_thread::not_leading());
    }
    let head = server.plane.head();
    let snapshot = &head.store.snapshot;
    let has_news = |seen: Revision| {
        KINDS.iter().any(|kind| !head.store.history.since(kind, seen).is_ok_and(|mut events| events.next().is_none()))
    };
    if state.seen.replace(snapshot.revision()).is_none_or(has_news) {
        state.catalog.follow(&head.store);
        state.wanted = floating::wanted(snapshot, &state.catalog);
        let leased =
            snapshot.list(LEASES, NAMESPACE).filter_map(|lease| lease.key.name.strip_prefix(NAME_PREFIX)?.parse().ok());
        for address in leased.filter(|address| !state.wanted.contains_key(address)).collect::<Vec<Ipv4Addr>>() {
            write(server, Verb::Delete, address, Value::Null).await?;
        }
    }
    state.reports.note(
        node,
        links.split(',').take(LINKS_MAX).filter_map(|link| link.parse().ok()).collect(),
        server.admin.started.elapsed(),
    );
    state.details.retain(|other, _| other != node && snapshot.find("nodes", "", other).is_some());
    let mut answer = Answer::default();
    for (other, report) in &state.details {
        answer.witnesses.extend(report.own.iter().filter(|own| state.reports.is_present(other, **own)));
    }
    if let Some(mut details) = details {
        details.own.truncate(LINKS_MAX);
        details.claims.retain(|address, _| state.wanted.contains_key(address));
        state.details.insert(node.into(), details);
    }
    for (&address, need) in &state.wanted {
        let name = format!("{NAME_PREFIX}{address}");
        let lease = snapshot.find(LEASES, NAMESPACE, &name).map(|lease| lease.value()).unwrap_or_default();
        let mut holder = lease["spec"]["holderIdentity"].as_str();
        if state.reports.gives(snapshot, node, (address, need), holder) {
            let spec = json!({"holderIdentity": node, "acquireTime": stead_api::time::rfc3339_micro(clock::now()),
                "leaseTransitions": lease["spec"]["leaseTransitions"].as_i64().map_or(0, |count| count + 1)});
            let body = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}, "spec": spec});
            write(server, if lease.is_null() { Verb::Create } else { Verb::Patch(PatchType::Merge) }, address, body)
                .await?;
            tracing::info!("address {address} goes to node {node}");
            holder = Some(node);
        }
        let holder = holder.unwrap_or_default();
        let reported = match state.details.get(holder) {
            Some(report) => report.claims.get(&address).cloned().unwrap_or_default(),
            None => Use::ASSUMED,
        };
        let current = state.reports.is_present(holder, address).then_some(reported);
        answer.addresses.insert(address, Assignment { node: holder.into(), state: current });
    }
    Ok(answer)
}

async fn write(server: &Server, verb: Verb, address: Ipv4Addr, body: Value) -> Result<(), Status> {
    let name = if verb == Verb::Create { String::new() } else { format!("{NAME_PREFIX}{address}") };
    let resource = Resource {
        group: "coordination.k8s.io".into(),
        version: "v1".into(),
        plural: "leases".into(),
        namespace: NAMESPACE.into(),
        name: name.into(),
        ..Resource::default()
    };
    server.write(verb, resource, body).await
}
