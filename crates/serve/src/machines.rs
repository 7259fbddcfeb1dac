//! What the server and the machines that have joined it ask of each other, below [`PREFIX`]. `joined.rs` is the process
//! on such a machine.
//!
//! A node calls the server with its client certificate. The server calls a node with that of the front proxy, and
//! trusts only the CA that the Node names. Paths and their answers are only ever added to, so that releases can differ.

pub mod admission;
pub mod certificate;
mod feed;
pub mod lease;
pub mod own_node;
pub mod paths;
pub(crate) mod restored;
pub mod routes;
pub(crate) mod server_marks;
pub mod taken_out;
pub mod transfer;
pub mod welcome;
mod wireguard;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use http::Response;
use http::request::Parts;
use stead_api::request::PatchType;
use stead_api::{Request, Status, Verb};
use stead_apiserver::Head;
use stead_control::names::{SNAPSHOT_CONTENT, VOLUME};
use stead_json::json;
use stead_kinds::names::CLAIM;
use stead_node::feed::{is_report_of_directory, is_report_of_identity, is_report_of_replica};
use stead_node::is_report_of_files;
use stead_transfer_io::Route;

use crate::Server;
use crate::bodies::{Out, json_response};
use crate::node::usage;
use crate::peers::PREFIX;
use crate::peers::images;
use crate::peers::routes::{
    ADDRESSES, FEED, FILLS, IMAGE, IMAGE_SOURCE, JOIN, LEAVE, SERVERS, SNAPSHOTS, SOCKETS, SOURCES, TRUST, USAGE,
    VOLUME_SECRETS,
};
use crate::upload::Upload;

/// The pods of a deleted Node have to end before the server deletes their objects, which it does after 40 s.
pub(crate) const REMOVED_GRACE: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct Machines {
    /// Set on a machine with a fence: one that has joined, or a server that is one of several.
    pub renewals: OnceLock<Arc<lease::Renewals>>,
    /// Set once the nodes have started.
    pub(crate) volumes: OnceLock<Arc<crate::volumes::Volumes>>,
    /// How the other machines are reached, for `stead status`.
    pub ways: ArcSwap<Vec<routes::Route>>,
    pub paths: paths::Paths,
    /// What has become of the address with which this server has started.
    pub address_change: arc_swap::ArcSwapOption<String>,
    /// The nodes that have had their Warning about a twin.
    twins: Mutex<BTreeSet<String>>,
}

pub(crate) async fn serve(
    server: &Arc<Server>,
    request: &Request,
    parts: Parts,
    body: Upload,
) -> Result<Response<Out>, Status> {
    let path = parts.uri.path()[PREFIX.len()..].to_owned();
    let path: Vec<&str> = path.split('/').collect();
    let method = parts.method.clone();
    let route = (method.as_str(), &path[..]);
    let param = |name: &str| request.options.param(name).unwrap_or_default();
    if !server.role.is_server() || request.user.is_server() {
        let own = server
            .hosts
            .get()
            .and_then(|hosts| hosts.keys().next())
            .ok_or_else(|| Status::unavailable("the node is starting"))?;
        return match route {
            ("GET", &[USAGE]) => usage::of_this_machine(server, own).map(json_response),
            ("GET", &[FILLS]) => {
                Ok(json_response(stead_json::json!(crate::fills::read(Arc::clone(server), own.clone()).await)))
            }
            ("GET", &[SOCKETS, pod]) => {
                crate::node::sockets::answer(crate::peers::host(server, own)?, pod.into(), request)
                    .await
                    .map(json_response)
            }
            ("POST", &[SNAPSHOTS, name]) => transfer::send(server, own, name, parts),
            ("GET", &[IMAGE]) => Ok(json_response(images::is_here(server, param("image")).into())),
            ("POST", &[IMAGE]) => images::send(server, param("image"), parts),
            ("POST", &[name]) => {
                crate::volumes::serve_session(server, Route::named(name).ok_or_else(Status::no_such_path)?, parts)
            }
            _ => Err(Status::no_such_path()),
        };
    }
    if let ("POST", &[SERVERS, name]) = route {
        return crate::machines::welcome::welcome(server, &request.user, name).map(json_response);
    }
    let node = stead_apiserver::node_of(&request.user)
        .ok_or_else(|| Status::new(403, "Forbidden", "this path is for nodes"))?;
    match route {
        ("POST", &[JOIN]) => {
            let since = parts.headers.get(certificate::SINCE_HEADER).and_then(|value| value.to_str().ok());
            admission::join(server, node, param("taints"), since).await.map(json_response)
        }
        ("POST", &[LEAVE, uid]) => admission::leave(server, node, uid).await.map(json_response),
        ("GET", &[FEED, uid]) => feed::serve(server, node, uid, param("instance")),
        ("GET", &[VOLUME_SECRETS, volume, what]) => {
            crate::volumes::secret_for(server, node, volume, what).map(json_response)
        }
        ("GET", &[TRUST]) => {
            Ok(json_response(json!(server.certificates.get().map(|own| own.pki.clients.borrow().clone()))))
        }
        ("POST", &[ADDRESSES]) => {
            let (body, _memory) = body.read(server.plane.request_memory()).await?;
            crate::site::leases::serve(server, node, param("links"), &body).await.map(json_response)
        }
        ("GET", &[IMAGE_SOURCE]) => {
            Ok(json_response(json!(images::source(server, node, param("image"), param("pulled") == "true").await)))
        }
        ("POST", &[IMAGE_SOURCE, holder]) => images::relay(server, node, holder, param("image"), parts).await,
        ("POST", &[SOURCES, volume]) => transfer::source(server, node, volume, parts).await,
        _ => Err(Status::no_such_path()),
    }
}

/// Nodes may not write volumes. A node's report about one of its own directories or replicas, or about the files
/// of a claim, is made in the provisioner's name.
pub fn lend_rights(head: &Head, request: &mut Request) {
    let is_report = || {
        let node = stead_apiserver::node_of(&request.user).filter(|_| request.verb == Verb::Patch(PatchType::Merge))?;
        let resource = request.resource().filter(|resource| resource.subresource.is_empty())?;
        if resource.group.is_empty() && resource.plural == CLAIM {
            let claim = head.store.snapshot.find(CLAIM, &resource.namespace, &resource.name)?;
            return Some(is_report_of_files(&head.store.snapshot, claim, node, &request.body));
        }
        let kind = [VOLUME, SNAPSHOT_CONTENT]
            .into_iter()
            .find(|kind| kind.split_once('.').unwrap_or((kind, "")) == (&resource.plural, &resource.group))?;
        let object = head.store.snapshot.find(kind, "", &resource.name)?;
        Some(
            [is_report_of_directory, is_report_of_identity, is_report_of_replica]
                .iter()
                .any(|is_report| is_report(object, node, &request.body)),
        )
    };
    if is_report() == Some(true) {
        request.user = stead_node::config::provisioner_user();
    }
}
