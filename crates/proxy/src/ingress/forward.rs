//! Forwards a request to a pod, and returns its response.
//!
//! If a pod fails, the next one is tried. A request that a pod may have read is repeated only if its method is
//! idempotent and its body is still there.

use std::net::SocketAddr;
use std::rc::Rc;

use http::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderValue, SET_COOKIE, TE, TRANSFER_ENCODING, UPGRADE};
use http::{Request, Response, StatusCode, Uri, Version};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use stead_kinds::ingress::config::Config;
use stead_kinds::ingress::options::{Options, Protocol};
use stead_net::ingress::{Route, Table};
use tokio::time::{Instant, timeout_at};

use super::bodies::{Answer, Download, Phase, Progress, RequestBody, Upload};
use super::headers::{strip, told, upgrade_of};
use super::limits::Seat;
use super::pool::{ConnectError, PodConnection, Returning};
use super::request::ClientRequest;
use super::worker::Worker;
use super::{balance, tunnel};
use crate::ingress::pages::page;

/// How often a request is sent again because a pod was just closing a kept connection.
const RECONNECTS_MAX: usize = 3;

/// Passes a request on. `table` is the one that the route is of: in another its backends may have other places.
pub async fn forward(
    worker: &Rc<Worker>,
    table: &Table,
    route: &Route,
    asked: &mut ClientRequest,
    body: &mut RequestBody,
    seat: Option<Seat>,
) -> Response<Answer> {
    let options @ Options { retries, .. } = &route.settings.options;
    let (canary, begun) = (balance::canary(worker, table, route, asked), Instant::now());
    let Some(backend) = canary.or(table.backend(route.goal)) else { return page(StatusCode::SERVICE_UNAVAILABLE) };
    let Some(mut upstream) = balance::choose(worker, route, backend, asked, &[], begun).await else {
        return page(StatusCode::SERVICE_UNAVAILABLE);
    };
    let wanted = upgrade_of(&asked.parts.headers, asked.parts.version);
    let switching = asked.parts.extensions.remove::<OnUpgrade>().filter(|_| wanted.is_some());
    let progress = Rc::new(Progress::new(begun));
    (asked.outcome.canary, asked.outcome.progress, asked.outcome.forwarded) =
        (canary.cloned(), Some(Rc::clone(&progress)), Some(begun));
    let is_repeatable = !matches!(body, RequestBody::Streamed(_))
        && match asked.parts.method.as_str() {
            "GET" | "HEAD" | "OPTIONS" => true,
            "POST" | "PATCH" | "LOCK" => retries.non_idempotent,
            _ => retries.after_sending,
        };
    let protocol = match options.protocol {
        Protocol::AsClient if asked.peer.is_https => Protocol::Https,
        Protocol::AsClient => Protocol::Http,
        given => given,
    };
    let (mut failed, mut reconnects, mut unsent) = (Vec::new(), 0..RECONNECTS_MAX, None);
    let outcome = loop {
        asked.outcome.pod = Some(upstream.address);
        let upload = unsent.take().unwrap_or_else(|| {
            body.upload(options.body_max, &progress, asked.parts.extensions.remove().unwrap_or_default())
        });
        let outcome = match worker.pool.line(upstream.address, protocol, &route.settings).await {
            Ok(line) => {
                let (mut request, was_kept) =
                    (head(&table.config, options, asked, wanted.as_ref()).map(|()| upload), line.is_used());
                address(&mut request, &line, upstream.address, protocol);
                match wait(worker, line, request, options, &progress).await {
                    Ok(answer) => Ok(answer),
                    Err(Lost::Late) => Err(StatusCode::GATEWAY_TIMEOUT),
                    Err(Lost::Broken(request)) => {
                        unsent = request.map(|request| request.into_body());
                        if (unsent.is_some() || was_kept && is_repeatable) && reconnects.next().is_some() {
                            continue;
                        }
                        Err(StatusCode::BAD_GATEWAY)
                    }
                }
            }
            Err(why) => {
                unsent = Some(upload);
                Err(if why == ConnectError::Late { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::BAD_GATEWAY })
            }
        };
        asked.outcome.head_duration = Some(begun.elapsed());
        if options.balancing.by_latency {
            worker
                .latencies
                .add(upstream.address, if outcome.is_ok() { begun.elapsed() } else { options.connect_timeout });
        }
        let wants_next = match &outcome {
            Ok((answer, _)) => retries.on_statuses.contains(&answer.status().as_u16()),
            Err(StatusCode::GATEWAY_TIMEOUT) => retries.on_timeout,
            Err(_) => retries.on_error,
        };
        if !wants_next || !(unsent.is_some() || is_repeatable && retries.after_sending) {
            break outcome;
        }
        failed.push(upstream.identity);
        let Some(next) = balance::choose(worker, route, backend, asked, &failed, begun).await else { break outcome };
        upstream = next;
    };
    match (outcome, progress.phase.get()) {
        (Ok((answer, line)), _) => {
            asked.outcome.pod_status = Some(answer.status());
            pass_back(answer, line, options, upstream.cookie, (switching, progress, seat))
        }
        (Err(_), Phase::TooLong) => page(StatusCode::PAYLOAD_TOO_LARGE),
        (Err(StatusCode::GATEWAY_TIMEOUT), Phase::Client) => page(StatusCode::REQUEST_TIMEOUT),
        (Err(status), _) => page(status),
    }
}

/// The head of the request as the pod gets it, still without an address.
pub fn head(config: &Config, options: &Options, asked: &ClientRequest, wanted: Option<&HeaderValue>) -> Request<()> {
    let mut headers = told(config, options, asked);
    if asked.parts.headers.get(TE).is_some_and(|te| te.to_str().is_ok_and(|te| te.contains("trailers"))) {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if let Some(protocol) = wanted {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(UPGRADE, protocol.clone());
    } else if let Some(Ok(value)) = options.connection_header.as_deref().map(|text| text.as_bytes().try_into()) {
        headers.insert(CONNECTION, value);
    }
    let mut request = Request::new(());
    *request.method_mut() = asked.parts.method.clone();
    *request.uri_mut() = asked.target().cloned().map(Uri::from).unwrap_or_default();
    *request.version_mut() = if options.speaks_http_10 { Version::HTTP_10 } else { Version::HTTP_11 };
    *request.headers_mut() = headers;
    // hyper keeps the client's spelling of header names there.
    *request.extensions_mut() = asked.parts.extensions.clone();
    request
}

/// HTTP/2 names the server in the address, HTTP/1.1 in a header.
pub fn address(request: &mut Request<Upload>, line: &PodConnection, address: SocketAddr, protocol: Protocol) {
    let PodConnection::Many(_) = line else {
        // Without the header hyper drops the body of a GET, and HTTP/1.0 has no chunks.
        if request.body().size_hint().exact().is_none() && !request.headers().contains_key(CONTENT_LENGTH) {
            request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
            *request.version_mut() = Version::HTTP_11;
        }
        return;
    };
    *request.version_mut() = Version::HTTP_2;
    let authority = request.headers_mut().remove(HOST);
    let authority = authority.and_then(|host| host.to_str().ok().map(str::to_owned)).filter(|host| !host.is_empty());
    let scheme = if protocol == Protocol::Grpcs { "https" } else { "http" };
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let uri = Uri::builder().scheme(scheme).path_and_query(path);
    if let Ok(uri) = uri.authority(authority.unwrap_or_else(|| address.to_string())).build() {
        *request.uri_mut() = uri;
    }
}

enum Lost {
    /// With the request, if nothing of it has been sent.
    Broken(Option<Box<Request<Upload>>>),
    Late,
}

/// Sends a request and waits for the answer's head, for as long as something moves.
async fn wait(
    worker: &Worker,
    line: PodConnection,
    request: Request<Upload>,
    options: &Options,
    progress: &Progress,
) -> Result<(Response<Incoming>, Option<Returning>), Lost> {
    progress.moved.set(Instant::now());
    let sent = line.send(request, &worker.pool);
    tokio::pin!(sent);
    loop {
        match timeout_at(end(progress, options), &mut sent).await {
            Ok(answer) => return answer.map_err(|error| Lost::Broken(error.unsent.map(Box::new))),
            // The body has moved meanwhile.
            Err(_) if end(progress, options) > Instant::now() => {}
            Err(_) => return Err(Lost::Late),
        }
    }
}

/// When the silence has lasted too long.
fn end(progress: &Progress, options: &Options) -> Instant {
    let silence = if progress.phase.get() == Phase::Sent { options.read_timeout } else { options.send_timeout };
    progress.moved.get() + silence
}

type Ends = (Option<OnUpgrade>, Rc<Progress>, Option<Seat>);

fn pass_back(
    mut answer: Response<Incoming>,
    line: Option<Returning>,
    options: &Options,
    cookie: Option<HeaderValue>,
    (client, upload, seat): Ends,
) -> Response<Answer> {
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        let Some(client) = client else { return page(StatusCode::BAD_GATEWAY) };
        let pod = hyper::upgrade::on(&mut answer);
        tunnel::join(client, pod, options.read_timeout, seat);
        let mut response = answer.map(|_| Answer::Whole(None));
        if let Some(cookie) = cookie {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
        return response;
    }
    let mut response = answer.map(|body| {
        let silence = options.read_timeout;
        Answer::Passed(Box::new(Download {
            body,
            line,
            upload,
            silence,
            until: None,
            timer: None,
            _seat: seat,
            is_read: false,
        }))
    });
    strip(response.headers_mut());
    if let Some(cookie) = cookie {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    *response.version_mut() = Version::HTTP_11;
    response
}
