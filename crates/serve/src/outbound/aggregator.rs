//! Forwards requests below `/apis/GROUP/VERSION` to the Service of the APIService (API aggregation).
//!
//! Without such an APIService, a request costs one lookup in an empty map. `availability.rs` checks the availability of
//! each extension and reads its discovery documents. It writes the condition `Available`, which decides whether
//! requests are forwarded.
//! Upstream: kube-aggregator, pkg/apiserver.

mod availability;
mod call;
mod discovery;
mod map;
pub mod metrics;
mod sweep;

use std::sync::Arc;

use call::place;
use http::header::{CONTENT_TYPE, HOST, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use http::{Response, StatusCode};
use hyper::body::Incoming;
use stead_api::{Request, Status, Target, User};
use stead_apiserver::{Extension, Head, Reply};
use stead_io::client::Failure;
use stead_pki::front_proxy::name_user;

use crate::Server;
use crate::bodies::Out;
use crate::forward::{FORWARDED_URI, forward};
pub use availability::start;
pub use map::Extensions;
pub use sweep::sweep;

/// The user that requests the documents.
const AGGREGATOR: &str = "system:aggregator";

/// The group version of a document that only the extension has.
fn document_of(path: &str) -> Option<&str> {
    path.strip_prefix("/openapi/v3").filter(|rest| rest.starts_with("/apis/"))
}

/// The extension that serves a path.
pub fn route(server: &Server, path: &str) -> Option<Extension> {
    if server.extensions.is_empty() {
        return None;
    }
    server.extensions.of_path(document_of(path).unwrap_or(path))
}

/// Forwards a request if its user has the permission.
///
/// # Errors
/// 403, with the message for local resources.
pub async fn serve(
    server: &Arc<Server>,
    extension: &Extension,
    request: &Request,
    (mut parts, body): (Parts, Incoming),
) -> Result<Response<Out>, Status> {
    let head = server.plane.head();
    stead_apiserver::authorize_request(&head.store.snapshot, request)?;
    if !extension.is_available {
        return Ok(refusal(StatusCode::SERVICE_UNAVAILABLE, "service unavailable"));
    }
    let is_document = document_of(parts.uri.path()).is_some();
    let aggregator = User { name: AGGREGATOR.into(), ..User::default() };
    name_user(&mut parts.headers, if is_document { &aggregator } else { &request.user });
    // The URL contains the host.
    parts.headers.remove(HOST);
    if let Ok(uri) = HeaderValue::from_bytes(parts.uri.path().as_bytes()) {
        parts.headers.insert(FORWARDED_URI, uri);
    }
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
    let Ok((peer, url)) = place(server, &head, extension, &path) else {
        return Ok(refusal(StatusCode::SERVICE_UNAVAILABLE, "service unavailable"));
    };
    drop(head);
    match forward(&server.outbound, peer, url, (parts, body)).await {
        Ok(response) => Ok(response),
        Err(Failure::Trust(why)) => Ok(refusal(StatusCode::INTERNAL_SERVER_ERROR, &why)),
        Err(failure) => {
            let why = format!("error trying to reach service: {}", failure.why());
            Err(Status::unavailable(why))
        }
    }
}

/// Adds the extensions to a local document.
pub fn complete(server: &Server, head: &Head, request: &Request, reply: Reply) -> Reply {
    let Target::Path(path) = &request.target else { return reply };
    let mut known = server.extensions.known();
    if let Some(own) =
        crate::node::metrics_api::known(server).filter(|own| !known.iter().any(|other| other.0.name == own.0.name))
    {
        known.push(own);
    }
    if known.is_empty() { reply } else { stead_apiserver::with_extensions(head, request, path, reply, &known) }
}

/// Plain text errors, as upstream's aggregator.
fn refusal(code: StatusCode, why: &str) -> Response<Out> {
    let mut response = Response::new(Out::pieces(vec![format!("{why}\n").into()]));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
