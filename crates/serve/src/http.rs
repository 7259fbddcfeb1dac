//! Converts HTTP requests to API requests, and replies to HTTP responses.
//!
//! For each request: authenticate, parse path and query, read and decode the body (all on this thread), then either
//! execute it on the published head or submit it to the plane. Watches are response bodies driven by changes of the
//! head, so a slow client delays nobody else.

pub mod gzip;
pub mod health;
pub mod listen;
pub(crate) mod messages;
pub mod proxy;
pub mod streams;
pub mod watch;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, HeaderName, HeaderValue, IF_NONE_MATCH, RETRY_AFTER,
    USER_AGENT, VARY, WARNING,
};
use http::request::Parts;
use http::{HeaderMap, Response, StatusCode};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use stead_api::{AdmissionOutput, AuditDetail, MediaType, Options, Request, Status, Target, User, Verb, request};
use stead_apiserver::admission::{ExistingPods, quota};
use stead_apiserver::{Head, LongList, Reply, WatchPlan, delete_wait, rollout_pause};
use stead_io::{clock, task};
use stead_json::Value;

use crate::audit::RequestAudit;
use crate::bodies::{NOT_CACHED, Out};
use crate::fairness::Flow;
use crate::http::watch::Watch;
use crate::machines::certificate::NodeCertificate;
use crate::metrics::InFlight;
use crate::peers::remote::PassedOn;
use crate::servers::peer::Caller;
use crate::upload::Upload;
use crate::{Server, servers};

/// The header in which kubectl names its command.
const KUBECTL_COMMAND: HeaderName = HeaderName::from_static("kubectl-command");
/// The Cache-Control header of documents that never change.
const CACHE_FOREVER: &str = "public, immutable, max-age=31536000";
/// How many objects of a collection the plane deletes in one go: users who come meanwhile wait for their end.
const DELETED_AT_ONCE: u64 = 16;
/// Longer bodies take milliseconds to decode, and seconds on a busy machine.
const SHORT_BODY_BYTES_MAX: usize = 64 << 10;
/// How long a request waits for the usage of a new ResourceQuota. After that, admission counts it or refuses the
/// request.
const QUOTA_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a write waits for a store that does not answer. It is the limit of kube-apiserver.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(34);

/// Serves one HTTP request of a connection whose client certificate named `peer`.
pub async fn serve(server: Arc<Server>, peer: Option<Arc<User>>, request: http::Request<Incoming>) -> Response<Out> {
    let (parts, body) = request.into_parts();
    let body = Upload::new(&parts.headers, body);
    let of_errors = ErrorForm::of(&parts);
    let method = parts.method.clone();
    let mut followed = Followed::default();
    let mut response = answer(&server, peer, (parts, body), &of_errors, &mut followed).await.unwrap_or_else(|status| {
        if let Some(trail) = &mut followed.trail {
            trail.failed(&status);
        }
        failure(&status, &[], &of_errors)
    });
    if response.status() == StatusCode::FORBIDDEN
        && let Some(account) = followed.account
    {
        // Refusals are rare, so the request is parsed again here instead of being copied each time.
        let (mut parts, ()) = http::Request::new(()).into_parts();
        parts.method = method;
        parts.uri = of_errors.uri;
        server.refusals.record(&parse_of_others(&parts, account));
    }
    warn(response.headers_mut(), &followed.admission_output.warnings);
    let private = HeaderValue::from_static(NOT_CACHED);
    response.headers_mut().entry(CACHE_CONTROL).or_insert(private);
    server.metrics.end(followed.counted, response.status().as_u16());
    if let Some(flow) = followed.flow {
        flow.mark(response.headers_mut());
    }
    match followed.trail {
        Some(trail) => trail.finish(response, followed.admission_output.annotations),
        None => response,
    }
}

/// What determines the media type of an error. It is only evaluated if there is one.
struct ErrorForm {
    accept: Option<HeaderValue>,
    user_agent: Option<HeaderValue>,
    uri: http::Uri,
}

impl ErrorForm {
    fn of(parts: &Parts) -> ErrorForm {
        let value = |name: &HeaderName| parts.headers.get(name).cloned();
        ErrorForm { accept: value(&ACCEPT), user_agent: value(&USER_AGENT), uri: parts.uri.clone() }
    }

    fn settle(&self) -> MediaType {
        let text =
            |value: &Option<HeaderValue>| value.as_ref().and_then(|v| v.to_str().ok()).unwrap_or_default().to_owned();
        let options = request::options(self.uri.query().unwrap_or_default()).ok();
        stead_apiserver::error_form(&text(&self.accept), &text(&self.user_agent), options.as_ref())
    }
}

/// The state of a request: its metrics, its seat, its audit events, and the annotations and warnings of its decision.
#[derive(Default)]
struct Followed<'a> {
    counted: Option<InFlight<'a>>,
    flow: Option<Flow<'a>>,
    trail: Option<RequestAudit>,
    admission_output: AdmissionOutput,
    /// The user, if that is a ServiceAccount.
    account: Option<Arc<User>>,
}

/// Authenticates and parses a request to this server or to an extension.
fn understand<'a>(
    server: &'a Server,
    peer: Option<Arc<User>>,
    parts: &Parts,
    is_others: bool,
    followed: &mut Followed<'a>,
) -> Result<Request, Status> {
    let users = crate::auth::users(server, peer, &parts.headers);
    let read = |user| if is_others { Ok(parse_of_others(parts, user)) } else { parse(parts, user) };
    let mut request = match &server.audit {
        None => read(users?.1)?,
        Some(audit) => {
            let (asker, user) = users.clone().unwrap_or_default();
            let request = read(user);
            // The server that has passed the request on has audited it.
            if let Ok(request) = &request
                && !asker.is_server()
            {
                followed.trail = audit.begin(parts, &asker, request);
            }
            users?;
            request?
        }
    };
    if let Some(trail) = &mut followed.trail {
        trail.decided(&server.plane.head(), &request);
        request.noted = trail.noted();
    }
    followed.account = crate::refusals::home_of(&request.user).map(|_| Arc::clone(&request.user));
    followed.counted = Some(server.metrics.begin(&server.plane.head(), &request));
    followed.flow = server.fairness.classify(&request);
    Ok(request)
}

async fn answer<'a>(
    server: &'a Arc<Server>,
    peer: Option<Arc<User>>,
    (mut parts, mut body): (Parts, Upload),
    of_errors: &ErrorForm,
    followed: &mut Followed<'a>,
) -> Result<Response<Out>, Status> {
    let peer = match server.role.link() {
        Some(_) => Some(crate::peers::caller(server, peer.as_deref(), &parts)?),
        None => peer,
    };
    let peer = match Caller::of(peer, &mut parts.headers)? {
        Caller::Server(other) => {
            parts.extensions.insert(PassedOn);
            Some(other)
        }
        Caller::Forwarded(_) if server.plane.is_following() => return Err(servers::forward::misdirected()),
        Caller::Forwarded(user) => user,
        Caller::Client(mut user) => {
            if let Some(certificate) = parts.extensions.remove::<Arc<NodeCertificate>>()
                && let Some(node) = &user
            {
                user = Some(Box::pin(certificate.admit(server, node, &mut parts)).await?);
            }
            if let Some(response) = among_servers(server, user.as_deref(), &parts, &mut body).await? {
                return Ok(response);
            }
            user
        }
    };
    if crate::maintenance::is_asked_by_server(server, &parts) {
        return crate::maintenance::serve_session(server, parts);
    }
    crate::auth::take_protocol_token(&mut parts.headers)?;
    if let Some(oidc) = server.oidc.get() {
        Box::pin(oidc.prepare(peer.is_some(), &parts)).await?;
    }
    let is_of_machines = parts.uri.path().starts_with(crate::peers::PREFIX);
    let extension = crate::outbound::aggregator::route(server, parts.uri.path());
    let is_proxied = extension.is_none() && stead_apiserver::is_proxied(parts.uri.path());
    let is_of_usage = extension.is_none() && crate::node::metrics_api::is_asked(server, parts.uri.path());
    let is_of_commands = parts.uri.path().starts_with(stead_client::routes::PREFIX);
    let is_of_others = extension.is_some() || is_of_commands || is_proxied || is_of_usage || is_of_machines;
    let mut request = understand(server, peer, &parts, is_of_others, followed)?;
    // A request takes no seat while its body is being sent. Otherwise a few slow clients could take all seats.
    let is_coming = !is_of_others && body.is_coming();
    if !is_coming {
        admit(server, &request, followed).await?;
    }
    if let Some(extension) = extension {
        return crate::outbound::aggregator::serve(server, &extension, &request, (parts, body.take()?)).await;
    }
    if is_of_commands {
        return Box::pin(crate::admin::for_users::serve(server, &request, parts, body)).await;
    }
    if is_of_machines {
        return crate::machines::serve(server, &request, parts, body).await;
    }
    if is_of_usage {
        return crate::node::metrics_api::serve(server, &request, &parts.method).await;
    }
    if is_proxied {
        return crate::http::proxy::serve(server, &request, (parts, body.take()?), &mut followed.admission_output)
            .await;
    }
    if let Some(response) = crate::http::health::serve_authorized(server, &request)? {
        return Ok(response);
    }
    if crate::http::streams::is_upgrade(&request) {
        drop(body);
        return crate::http::streams::upgrade(server, &request, parts, &mut followed.admission_output).await;
    }
    stead_apiserver::negotiate(&server.plane.head().registry, &mut request)?;
    let options = request.options.clone();
    let (bytes, _place) = body.read(server.plane.request_memory()).await?;
    if is_coming {
        admit(server, &request, followed).await?;
    }
    let head = server.plane.head();
    if !bytes.is_empty() {
        decode(&head, &mut request, &bytes, header(&parts.headers, &CONTENT_TYPE))?;
        crate::auth::review(server, &mut request).await;
        crate::machines::lend_rights(&head, &mut request);
    }
    let command = header(&parts.headers, &KUBECTL_COMMAND);
    delete_wait::hide_replacement(command, &mut request);
    let pauses_set = rollout_pause::concerns(command, &request);
    if pauses_set {
        rollout_pause::translate_patch(&mut request);
    }
    if let Some(trail) = &mut followed.trail {
        trail.asked(&request);
    }
    let is_read = stead_apiserver::is_read(&request);
    let existing_pods = ExistingPods::for_request(&head.store.snapshot, &request);
    let reply = if is_read {
        let reply = crate::outbound::webhooks::read(server, &head, &request).await;
        crate::outbound::aggregator::complete(server, &head, &request, reply)
    } else {
        drop(head);
        let _turn = crate::own_etcd::keeper::guard_quorum(server, &request).await?;
        write_unless_hanging(server, request).await?
    };
    let (reply, notes) = reply.split();
    followed.admission_output.annotations = notes;
    let reply = match (reply, existing_pods) {
        (Reply::Sign(plan), _) => crate::auth::sign(server, *plan)?,
        (reply, Some(pods)) if pods.applies_to(&reply) => {
            let warned = stead_io::task::spawn_blocking(|| pods.add_warnings(reply));
            warned.await.map_err(|error| Status::internal(error.to_string()))?
        }
        (reply, _) => reply,
    };
    if let Some(trail) = &mut followed.trail {
        trail.answered(&reply);
    }
    let reply = if pauses_set && is_read { rollout_pause::as_deployment(reply) } else { reply };
    let response = respond(server, &parts, present(server, reply, options).await, of_errors).await?;
    crate::http::messages::switched(&parts.headers, parts.extensions.remove::<OnUpgrade>(), response)
}

/// On a server that is one of several: forwards a write unless this server leads, and lets a read wait for the newest
/// write.
async fn among_servers(
    server: &Server,
    user: Option<&User>,
    parts: &Parts,
    body: &mut Upload,
) -> Result<Option<Response<Out>>, Status> {
    let Some(servers) = server.role.servers() else { return Ok(None) };
    if !servers::forward::is_for_leader(server, parts) {
        if servers::forward::must_be_fresh(server, parts) {
            servers.catch_up().await?;
        }
        return Ok(None);
    }
    if !server.plane.is_following() {
        return Ok(None);
    }
    servers.forward(user, parts, body.peek(server.plane.request_memory()).await?).await
}

/// As in Kubernetes, a write that has timed out may still be made.
async fn write_unless_hanging(server: &Server, request: Request) -> Result<Reply, Status> {
    let mut work = std::pin::pin!(write(server, request));
    loop {
        if let Ok(reply) = tokio::time::timeout(WRITE_WAIT_MAX, &mut work).await {
            return Ok(reply);
        }
        if server.plane.commits().lapse(stead_io::clock::now()).is_some() {
            return Err(Status::timeout(
                "Timeout: request did not complete within requested timeout - context deadline exceeded",
            ));
        }
    }
}

/// Has the plane do a request. A collection is deleted page by page, so that nobody waits for the end of thousands.
async fn write(server: &Server, request: Request) -> Reply {
    wait_for_quotas(server, &request).await;
    let is_cut = request.options.limit.is_some() || !request.options.continue_token.is_empty();
    if request.verb != Verb::DeleteCollection || is_cut {
        return server.plane.call(request).await;
    }
    let mut request = request;
    request.options.limit = Some(DELETED_AT_ONCE);
    request.options.is_part = true;
    let mut reply = server.plane.call(request.clone()).await;
    while let Some(token) = reply.continue_token().map(str::to_owned) {
        request.options.continue_token = token;
        request.options.resource_version.clear();
        request.options.resource_version_match.clear();
        reply = reply.followed_by(server.plane.call(request.clone()).await);
    }
    reply
}

async fn wait_for_quotas(server: &Server, request: &Request) {
    let awaits_count = || quota::awaits_count(&server.plane.head(), request);
    if awaits_count() {
        let mut changes = server.plane.changes(quota::QUOTAS);
        let _ = tokio::time::timeout(QUOTA_WAIT_MAX, changes.wait_for(|_| !awaits_count())).await;
    }
}

/// Waits for a seat.
async fn admit(server: &Server, request: &Request, followed: &mut Followed<'_>) -> Result<(), Status> {
    match &mut followed.flow {
        Some(flow) => flow.admit(&server.plane.head(), request).await,
        None => Ok(()),
    }
}

/// Encodes a reply. Long ones are encoded on a blocking thread.
async fn present(server: &Server, reply: Reply, mut options: Options) -> Reply {
    let promise =
        |options: &Options| server.plane.request_memory().promise(stead_apiserver::bytes_to_present(&reply, options));
    let mut promised = promise(&options);
    if promised.is_err() && options.media_type.pretty {
        // Long responses are not indented: that only helps people who read short ones.
        options.media_type.pretty = false;
        promised = promise(&options);
    }
    let _promise = match promised {
        Ok(promise) => promise,
        Err(refusal) => return Reply::failure(refusal),
    };
    let media_type = options.media_type;
    let encode = move |reply| stead_apiserver::present(reply, &options, clock::now());
    if !stead_apiserver::takes_long(&reply, media_type) {
        return encode(reply);
    }
    let _turn = server.fairness.encoding.acquire().await;
    let encoded = task::spawn_blocking(move || encode(reply)).await;
    encoded.unwrap_or_else(|error| Reply::failure(Status::internal(error.to_string())))
}

fn parse(parts: &Parts, user: Arc<User>) -> Result<Request, Status> {
    let target = request::target(parts.uri.path());
    let options = request::options(parts.uri.query().unwrap_or_default())?;
    let verb = request::verb(parts.method.as_str(), header(&parts.headers, &CONTENT_TYPE), &target, &options)?;
    Ok(assemble(parts, user, (verb, target, options)))
}

/// A request to another server. Only its user's permission is checked here.
fn parse_of_others(parts: &Parts, user: Arc<User>) -> Request {
    let target = request::target(parts.uri.path());
    let options = request::options(parts.uri.query().unwrap_or_default()).unwrap_or_default();
    let verb = request::verb_of_others(parts.method.as_str(), &target, &options);
    assemble(parts, user, (verb, target, options))
}

fn assemble(parts: &Parts, user: Arc<User>, (verb, target, options): (Verb, Target, Options)) -> Request {
    Request {
        user,
        verb,
        target,
        accept: header(&parts.headers, &ACCEPT).to_owned(),
        options,
        body: Value::Null,
        strict_problems: Vec::new(),
        user_agent: header(&parts.headers, &USER_AGENT).into(),
        reviewed: None,
        replay: None,
        noted: AuditDetail::Nothing,
    }
}

fn decode(head: &Head, request: &mut Request, bytes: &Bytes, content_type: &str) -> Result<(), Status> {
    let Some(resource) = request.resource() else { return Ok(()) };
    let work = || stead_apiserver::decode_body(&head.registry, resource, request.verb, bytes, content_type);
    // A busy worker can hold up all sockets and timers of the runtime, and a leader that is silent is replaced.
    let decoded = if bytes.len() > SHORT_BODY_BYTES_MAX { tokio::task::block_in_place(work)? } else { work()? };
    request.body = decoded.value;
    request.strict_problems = decoded.strict_problems;
    Ok(())
}

fn header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Turns a reply into a response.
async fn respond(
    server: &Arc<Server>,
    parts: &Parts,
    reply: Reply,
    of_errors: &ErrorForm,
) -> Result<Response<Out>, Status> {
    match reply {
        Reply::Body(body) => {
            let known = header(&parts.headers, &IF_NONE_MATCH);
            let unchanged = body.etag.as_deref().is_some_and(|tag| is_among(tag, known));
            let code = if unchanged { StatusCode::NOT_MODIFIED } else { code(body.code) };
            let pieces = if unchanged { Vec::new() } else { body.pieces };
            let length = pieces.iter().map(|piece| piece.len() as u64).sum();
            let mut response = match gzip::is_due(&parts.headers, parts.uri.path(), length) {
                true => in_gzip(pieces.into_iter()),
                false => Response::new(Out::pieces(pieces)),
            };
            *response.status_mut() = code;
            response.headers_mut().insert(CONTENT_TYPE, media_type(&body.content_type));
            if is_named_by_hash(parts, body.etag.as_deref()) {
                response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(CACHE_FOREVER));
            }
            if body.etag.is_some() && matches!(parts.uri.path(), "/api" | "/apis") {
                response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public"));
            }
            if let Some(tag) = body.etag.and_then(|tag| HeaderValue::from_bytes(tag.as_bytes()).ok()) {
                response.headers_mut().insert(ETAG, tag);
                response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
            }
            warn(response.headers_mut(), &body.warnings);
            Ok(response)
        }
        Reply::LongList { list, warnings } => {
            let mut response = match is_packed(parts, &list) {
                true => in_gzip(*list),
                false => Response::new(Out::generated(list)),
            };
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            warn(response.headers_mut(), &warnings);
            Ok(response)
        }
        Reply::Failure { status, warnings } => Ok(failure(&status, &warnings, of_errors)),
        Reply::Watch(plan) => watch(server, *plan),
        Reply::Stream(plan) => match crate::peers::Remote::find(server, &plan.node) {
            Some(node) => node.read(server, parts).await,
            None => crate::http::streams::read(server, *plan).await,
        },
        Reply::Object { .. } | Reply::List { .. } | Reply::Sign(_) | Reply::Noted(..) | Reply::Call(_) => {
            Err(Status::internal("an answer was not put in its form"))
        }
    }
}

/// Whether a list is compressed.
fn is_packed(parts: &Parts, list: &LongList) -> bool {
    let is_due = |length| gzip::is_due(&parts.headers, parts.uri.path(), length);
    let mut length = 0;
    is_due(u64::MAX)
        && list.clone().any(|piece| {
            length += piece.len() as u64;
            is_due(length)
        })
}

fn in_gzip(pieces: impl Iterator<Item = Bytes> + Send + 'static) -> Response<Out> {
    let mut response = Response::new(Out::Packed(gzip::pack(pieces)));
    response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

fn media_type(text: &str) -> HeaderValue {
    HeaderValue::from_bytes(text.as_bytes()).unwrap_or(HeaderValue::from_static("application/octet-stream"))
}

/// Whether an If-None-Match header contains the ETag.
fn is_among(tag: &str, known: &str) -> bool {
    known.split(',').map(str::trim).any(|one| one == "*" || one.strip_prefix("W/").unwrap_or(one) == tag)
}

/// Whether the URL contains the document's hash (`/openapi/v3/apis/apps/v1?hash=…`). Then the document never changes.
fn is_named_by_hash(parts: &Parts, etag: Option<&str>) -> bool {
    let hash = parts.uri.query().and_then(|query| query.split('&').find_map(|one| one.strip_prefix("hash=")));
    matches!((hash, etag), (Some(hash), Some(etag)) if etag.trim_matches('"') == hash)
}

fn code(code: u16) -> StatusCode {
    StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// A failure as a response.
fn failure(status: &Status, warnings: &[String], form: &ErrorForm) -> Response<Out> {
    let (content_type, bytes) = stead_apiserver::present_failure(status, form.settle());
    let mut response = Response::new(Out::pieces(vec![bytes]));
    *response.status_mut() = code(status.code);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    let retry = status.details.as_ref().and_then(|d| d.retry_after_seconds);
    if let Some(seconds) = retry {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    warn(response.headers_mut(), warnings);
    response
}

/// `Warning: 299 - "text"`, one header each.
fn warn(headers: &mut HeaderMap, warnings: &[String]) {
    for warning in warnings {
        let text: String = warning.chars().filter(|c| !c.is_control()).collect();
        let quoted = format!("299 - \"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        if let Ok(value) = HeaderValue::from_bytes(quoted.as_bytes()) {
            headers.append(WARNING, value);
        }
    }
}

fn watch(server: &Arc<Server>, plan: WatchPlan) -> Result<Response<Out>, Status> {
    let place = server.plane.request_memory().watch()?;
    let content_type = plan.content_type();
    let mut response = Response::new(Out::Watch(Box::new(Watch::new(server, plan)), place));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    Ok(response)
}
