//! `/-/findings?namespace=…`, and with `kind` and `name` those of one object and what it needs.
//!
//! A user gets the findings of the kinds that they may list, in the namespaces where they may also list pods and
//! Events, which findings quote.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use stead_api::{KindName, Object, Request, Status};
use stead_apiserver::{Attributes, Head};
use stead_cli::problems::Problem;
use stead_control::names::{EVENT, POD};
use stead_diagnosis::{Cluster, Finding};
use stead_json::{Value, json};
use stead_net::proxy::Protocol;

use crate::Server;

const FINDINGS_MAX: usize = 1000;

pub async fn serve(server: &Arc<Server>, request: Request) -> Result<Value, Status> {
    let (_turn, server) = (server.fairness.encoding.acquire().await, Arc::clone(server));
    let found = stead_io::task::spawn_blocking(move || find(&server, &request)).await;
    Ok(json!({"items": found.map_err(|error| Status::internal(error.to_string()))??}))
}

fn find(server: &Server, request: &Request) -> Result<Vec<Finding>, Status> {
    let (head, namespace) = (server.plane.head(), request.options.param("namespace").unwrap_or_default());
    let snapshot = &head.store.snapshot;
    let may_list = |kind: KindName, namespace: &str| {
        let (resource, group) = kind.split_once('.').unwrap_or((kind, ""));
        stead_apiserver::authorize(
            snapshot,
            &request.user,
            &Attributes { verb: "list", group, resource, namespace, ..Attributes::default() },
        )
    };
    let may_see =
        |kind: KindName, namespace: &str| [kind, POD, EVENT].into_iter().try_for_each(|kind| may_list(kind, namespace));
    may_see(POD, namespace)?;
    let cluster = Cluster { snapshot, now: stead_io::clock::now(), listeners: &|pod| listeners(server, pod) };
    let objects = match request.options.param("kind").zip(request.options.param("name")) {
        None => stead_diagnosis::kinds().into_iter().flat_map(|kind| snapshot.list(kind, namespace)).collect(),
        Some((word, name)) => {
            let (kind, is_namespaced) = kind_of(&head, &word.to_lowercase())?;
            let namespace = if is_namespaced { namespace } else { "" };
            may_see(kind, namespace)?;
            let missing = || Status::new(404, "NotFound", format!("{kind} \"{name}\" not found"));
            cluster.with_dependencies(snapshot.find(kind, namespace, name).ok_or_else(missing)?)
        }
    };
    let mut allowed = BTreeMap::new();
    let visible = objects.into_iter().filter(|one| {
        *allowed
            .entry((one.key.kind, one.key.namespace.clone()))
            .or_insert_with(|| may_see(one.key.kind, &one.key.namespace).is_ok())
    });
    Ok(visible.flat_map(|object| cluster.examine(object)).take(FINDINGS_MAX).collect())
}

/// The findings of all objects.
pub fn as_problems(server: &Server) -> Vec<Problem> {
    let head = server.plane.head();
    let snapshot = &head.store.snapshot;
    let cluster = Cluster { snapshot, now: stead_io::clock::now(), listeners: &|pod| listeners(server, pod) };
    let mut all = Vec::new();
    for object in stead_diagnosis::kinds().into_iter().flat_map(|kind| snapshot.list(kind, "")) {
        for Finding { kind, namespace, name, what, next, .. } in cluster.examine(object) {
            all.push(Problem::new(kind, &name, format!("{kind} {what}; {next}")).in_namespace(&namespace));
        }
    }
    all
}

/// By any name that kubectl takes.
fn kind_of(head: &Head, word: &str) -> Result<(KindName, bool), Status> {
    let word = word.split('.').next().unwrap_or_default();
    let kinds = || stead_diagnosis::kinds().into_iter().filter_map(|name| Some((name, head.registry.stored(name)?)));
    let found = kinds()
        .find(|(_, kind)| kind.plural == word || kind.kind.eq_ignore_ascii_case(word) || kind.short.contains(&word));
    found.map(|(name, kind)| (name, kind.namespaced)).ok_or_else(|| {
        let known = Vec::from_iter(kinds().map(|(_, kind)| kind.plural)).join(", ");
        Status::bad_request(format!("there are no rules for {word}; there are for {known}"))
    })
}

/// A connection would tell the same for pods of all machines, but databases log it, and some block its sender.
fn listeners(server: &Server, pod: &Object) -> Option<Vec<SocketAddr>> {
    let host = server
        .hosts
        .get()?
        .get(pod.field("spec.nodeName")?)
        .filter(|_| pod.field("spec.hostNetwork") != Some("true"))?;
    let all = crate::node::listeners::listeners_in(&host.network_tables(&pod.meta.uid)?).into_iter();
    let of_tcp = all.filter(|one| one.protocol == Protocol::Tcp);
    Some(of_tcp.map(|one| SocketAddr::new(one.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), one.port)).collect())
}
