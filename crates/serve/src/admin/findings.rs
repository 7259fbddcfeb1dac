//! `/-/findings?namespace=…`, and with `kind` and `name` those of one object and what it needs.
//!
//! A user gets the findings of the kinds that they may list, in the namespaces where they may also list pods and
//! Events, which findings quote.
//! With `connect=true`, the path of a Service or an Ingress ends with a real connection to a pod.

mod observer;

use std::sync::Arc;

use stead_api::{KindName, Request, Status};
use stead_apiserver::Head;
use stead_client::List;
use stead_client::routes::problems::Problem;
use stead_control::names::{EVENT, INGRESS, POD, SERVICE};
use stead_diagnosis::{Cluster, Finding};
use stead_json::{Value, json};
use tokio::sync::Semaphore;

use self::observer::ForUser;
use super::safety::SIGHTING_AGE_MAX;
use crate::Server;

const FINDINGS_MAX: usize = 1000;

/// A pod can keep a test connection waiting, which must not delay the encoding of other users' lists.
static CONNECTING: Semaphore = Semaphore::const_new(4);

pub async fn serve(server: &Arc<Server>, request: Request) -> Result<Value, Status> {
    let connects = request.options.param("connect") == Some("true");
    if connects {
        // Only a repository may know that a claim has replaced another.
        crate::sightings::gather(server, SIGHTING_AGE_MAX).await;
    }
    let _turn = if connects { None } else { Some(server.fairness.encoding.acquire().await) };
    let connecting = if connects { Some(CONNECTING.acquire().await) } else { None };
    let server = Arc::clone(server);
    let found = stead_io::task::spawn_blocking(move || {
        // The permit outlasts a client that hangs up.
        let _connecting = connecting;
        find(&server, &request, connects)
    });
    found.await.map_err(|error| Status::internal(error.to_string()))?
}

fn find(server: &Server, request: &Request, connects: bool) -> Result<Value, Status> {
    let head = server.plane.head();
    let snapshot = &head.store.snapshot;
    let namespace = request.options.param("namespace").unwrap_or_default();
    let now = stead_io::clock::now();
    let mut observer = ForUser::new(server, snapshot, &request.user);
    for kind in [POD, EVENT] {
        observer.authorize_list(kind, namespace)?;
    }
    let Some((word, name)) = request.options.param("kind").zip(request.options.param("name")) else {
        let cluster = Cluster::new(snapshot, now, &observer);
        let all = stead_diagnosis::kinds().into_iter().flat_map(|kind| snapshot.list(kind, namespace));
        let found = all.filter(|one| cluster.is_visible(one)).flat_map(|one| cluster.examine(one));
        return Ok(json!(List { items: found.take(FINDINGS_MAX).collect() }));
    };
    let (kind, is_namespaced) = kind_of(&head, &word.to_lowercase())?;
    let namespace = if is_namespaced { namespace } else { "" };
    for kind in [kind, POD, EVENT] {
        observer.authorize_list(kind, namespace)?;
    }
    let missing = || Status::new(404, "NotFound", format!("{kind} \"{name}\" not found"));
    let object = snapshot.find(kind, namespace, name).ok_or_else(missing)?;
    if connects {
        observer.reach_other_machines();
    }
    observer.connects = connects && matches!(kind, SERVICE | INGRESS);
    let mut answer = Cluster::new(snapshot, now, &observer).explain(object);
    answer.items.truncate(FINDINGS_MAX);
    answer.notes.truncate(FINDINGS_MAX);
    Ok(json!(answer))
}

/// The findings of all objects.
pub fn as_problems(server: &Server) -> Vec<Problem> {
    let head = server.plane.head();
    let snapshot = &head.store.snapshot;
    let observer = ForUser::new(server, snapshot, &server.administrator);
    let cluster = Cluster::new(snapshot, stead_io::clock::now(), &observer);
    let mut all = Vec::new();
    for object in stead_diagnosis::kinds().into_iter().flat_map(|kind| snapshot.list(kind, "")) {
        for Finding { kind, namespace, name, what, next, .. } in cluster.examine(object) {
            all.push(Problem::new(&kind, &name, format!("{kind} {what}; {next}")).in_namespace(&namespace));
        }
    }
    all
}

/// By any name that kubectl takes.
fn kind_of(head: &Head, word: &str) -> Result<(KindName, bool), Status> {
    let (name, group) = word.split_once('.').unwrap_or((word, ""));
    let mut found = Vec::new();
    for stored in stead_diagnosis::kinds().into_iter().chain(head.store.snapshot.kinds()) {
        if let Some(kind) = head.registry.stored(stored)
            && (kind.plural == name || kind.kind.eq_ignore_ascii_case(name) || kind.short.contains(&name))
        {
            found.push((stored, kind.namespaced));
        }
    }
    let best = found.iter().find(|(stored, _)| stored.ends_with(group)).or(found.first());
    best.copied().ok_or_else(|| Status::bad_request(format!("the cluster has no objects of the kind {word}")))
}
