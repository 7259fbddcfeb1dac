//! The proxy subresource: forwards a request below `…/proxy/` to the pod, a pod of the Service, or the agent of the
//! node.
//!
//! The server does not know the path prefix, so redirects and links in HTML pages to its root are rewritten. Upstream:
//! apimachinery pkg/util/proxy.

mod html;
mod links;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use html::Rewriter;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue, LOCATION};
use http::request::Parts;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use links::Links;
use stead_api::{AdmissionOutput, Request, Status};
use stead_apiserver::{ProxiedServer, ProxyPlan};
use stead_io::client::Peer;
use stead_io::task;
use stead_io::tls_client::Trust;
use stead_io::upgrade::upgrade_of;
use tokio::sync::mpsc;

use crate::Server;
use crate::bodies::Out;
use crate::forward::{FORWARDED_URI, forward};

/// The maximum number of chunks in flight.
const PIECES_MAX: usize = 4;

/// Forwards a request to the proxy subresource.
///
/// # Errors
/// 403, 404 and 503 as `stead_apiserver::proxy`, and 503 if the server cannot be reached.
pub async fn serve(
    server: &Arc<Server>,
    request: &Request,
    (parts, body): (Parts, Incoming),
    admission_output: &mut AdmissionOutput,
) -> Result<Response<Out>, Status> {
    static TURN: AtomicUsize = AtomicUsize::new(0);
    let turn = TURN.fetch_add(1, Ordering::Relaxed);
    let head = server.plane.head();
    crate::outbound::webhooks::permit(server, &head, request, admission_output).await?;
    let ProxyPlan { server: target, prefix, path } = stead_apiserver::proxy(&head, request, parts.uri.path(), turn)?;
    drop(head);
    let (scheme, authority) = match target {
        ProxiedServer::Agent { node } => {
            if let Some(node) = crate::peers::Remote::find(server, &node) {
                return node.pass(server, parts).await;
            }
            let server = Arc::clone(server);
            let answer = task::spawn_blocking(move || crate::node::kubelet_api::serve(&server, &node, &path, &parts));
            return answer.await.map_err(|error| Status::unavailable(error.to_string()))?;
        }
        ProxiedServer::Address { scheme, authority } => (scheme, authority),
    };
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let reads = matches!(parts.method, Method::GET | Method::HEAD);
    if path.is_empty() && reads && upgrade_of(&parts.headers).is_none() {
        return Ok(moved(&format!("{}/{query}", parts.uri.path())));
    }
    let slashed = if path.is_empty() { "/" } else { &path };
    let url = format!("{scheme}://{authority}{slashed}{query}").parse();
    let url = url.map_err(|_| Status::bad_request(format!("\"{authority}\" is no address")))?;
    pass(server, authority, url, prefix, (parts, body)).await
}

async fn pass(
    server: &Arc<Server>,
    authority: String,
    url: http::Uri,
    prefix: String,
    (mut parts, body): (Parts, Incoming),
) -> Result<Response<Out>, Status> {
    let host = host_of(&parts);
    if let Ok(uri) = HeaderValue::from_bytes(parts.uri.path().as_bytes()) {
        parts.headers.insert(FORWARDED_URI, uri);
    }
    if let Ok(host) = HeaderValue::from_bytes(host.as_bytes()) {
        parts.headers.insert(HOST, host);
    }
    // HTML pages are rewritten, so they must not be compressed.
    if parts
        .headers
        .get("accept")
        .is_some_and(|accept| accept.to_str().is_ok_and(|accept| accept.contains("text/html")))
    {
        parts.headers.remove(ACCEPT_ENCODING);
    }
    // Pods are called by their IP addresses, which certificates do not contain.
    let peer = Peer { only_http1: true, ..Peer::of_url(Trust::Anyone) };
    let answer = forward(&server.outbound, peer, url, (parts, body)).await;
    let answer = answer.map_err(|why| Status::unavailable(format!("error trying to reach service: {}", why.why())))?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Ok(answer);
    }
    Ok(rewritten(answer, Links { authority, host, prefix }))
}

/// The host as the client names it.
fn host_of(parts: &Parts) -> String {
    let named = parts.headers.get(HOST).and_then(|host| host.to_str().ok()).map(str::to_owned);
    named.or_else(|| parts.uri.authority().map(ToString::to_string)).unwrap_or_default()
}

fn moved(to: &str) -> Response<Out> {
    let mut response = Response::new(Out::pieces(Vec::new()));
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    if let Ok(to) = HeaderValue::from_bytes(to.as_bytes()) {
        response.headers_mut().insert(LOCATION, to);
    }
    response
}

fn rewritten(mut answer: Response<Out>, links: Links) -> Response<Out> {
    if let Some(to) = answer.headers().get(LOCATION).and_then(|to| to.to_str().ok()) {
        if let Ok(to) = HeaderValue::from_bytes(links.rewrite(to).as_bytes()) {
            answer.headers_mut().insert(LOCATION, to);
        }
        return answer;
    }
    if !is_plain_page(answer.headers()) {
        return answer;
    }
    answer.headers_mut().remove(CONTENT_LENGTH);
    answer.map(|body| match body {
        Out::Passed(page) => Out::Stream(rewrite_page(page, links)),
        other => other,
    })
}

fn is_plain_page(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    kind.split(';').next().is_some_and(|kind| kind.trim() == "text/html") && !headers.contains_key(CONTENT_ENCODING)
}

fn rewrite_page(mut page: Incoming, links: Links) -> mpsc::Receiver<Bytes> {
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    task::spawn(async move {
        let mut rewriter = Rewriter::new(links);
        while let Some(Ok(frame)) = page.frame().await {
            let Ok(piece) = frame.into_data() else { continue };
            let made = rewriter.next(&piece);
            if !made.is_empty() && sender.send(made.into()).await.is_err() {
                return;
            }
        }
        let _ = sender.send(rewriter.end().into()).await;
    });
    receiver
}
