//! Answers a request to a Gateway: finds the listener and the rule, applies the filters and forwards the request.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::header::{PROXY_AUTHENTICATE, PROXY_AUTHORIZATION};
use http::{HeaderMap, Request, Response, StatusCode};
use hyper::body::Incoming;
use stead_net::gateway::{
    Arrival, Found, Goal, ListenAddress, MatchedRequest, Mode, PortListeners, Served, Table, changed, location,
};
use stead_net::ingress::Ticket;
use tokio::time::{Instant, timeout_at};

use super::{cors, headers};
use crate::ingress::bodies::{Answer, RequestBody};
use crate::ingress::forward::forward;
use crate::ingress::mirror;
use crate::ingress::pages::{empty, moved, page};
use crate::ingress::request::ClientRequest;
use crate::ingress::worker::{Peer, Worker};

/// Where a connection came in.
pub struct LocalEnd {
    pub place: ListenAddress,
    pub peer: Rc<Peer>,
    /// The name that the client asked for in its TLS handshake.
    pub name: Option<String>,
}

pub async fn answer(
    worker: &Rc<Worker>,
    table: Arc<Table>,
    local_end: &LocalEnd,
    request: Request<Incoming>,
) -> Response<Answer> {
    let (version, (parts, mut body)) = (request.version(), request.map(RequestBody::from).into_parts());
    let response = respond(worker, table, local_end, parts, &mut body).await;
    body.discard(version);
    response
}

async fn respond(
    worker: &Rc<Worker>,
    table: Arc<Table>,
    local_end: &LocalEnd,
    parts: http::request::Parts,
    body: &mut RequestBody,
) -> Response<Answer> {
    let Some(mut asked) = ClientRequest::new(&local_end.peer, parts) else { return page(StatusCode::BAD_REQUEST) };
    let Some(group) = table.by_address.get(&local_end.place) else { return page(StatusCode::NOT_FOUND) };
    asked.id = [worker.random(), worker.random()];
    let host = asked.host().into_owned();
    let listener = match listener(group, &host, local_end.name.as_deref()) {
        Ok(listener) => listener,
        Err(status) => return page(status),
    };
    let Some(Found { goal, path, matcher }) = find(listener, &host, &asked) else { return page(StatusCode::NOT_FOUND) };
    if asked.settle_path(matcher).is_none() {
        return page(StatusCode::BAD_REQUEST);
    }
    let filters = &goal.rule.filters;
    let cross = filters.cors.as_ref().map(|cors| cors::headers(cors, &asked.parts));
    if let Some(told) = cross.as_ref().filter(|_| cors::is_preflight(&asked.parts)) {
        let mut answer = empty(StatusCode::NO_CONTENT);
        answer.headers_mut().extend(told.clone());
        return answer;
    }
    let mut response = if let Some(redirect) = &filters.redirect {
        let (is_https, query) = (local_end.peer.is_https, asked.parts.uri.query());
        let arrival = Arrival { is_https, host: &host, port: local_end.place.1, path: asked.parts.uri.path(), query };
        moved(redirect.status_code.unwrap_or(302), &location(redirect, &arrival, path))
    } else {
        let Some(place) = choose(worker, &table, goal, &asked) else { return page(StatusCode::INTERNAL_SERVER_ERROR) };
        let target = &goal.rule.targets[place];
        [&filters.request, &target.filters.request]
            .into_iter()
            .for_each(|change| headers::remove_imitations(change, &mut asked.parts.headers));
        headers::change(&filters.request, &mut asked.parts.headers);
        headers::change(&target.filters.request, &mut asked.parts.headers);
        if let Some(change) = filters.rewrite.as_ref().and_then(|rewrite| rewrite.path.as_ref()) {
            let new = asked.with_query(&changed(change, asked.parts.uri.path(), path));
            if asked.rewrite(new).is_none() {
                return page(StatusCode::BAD_REQUEST);
            }
        }
        remove_proxy_authentication(&mut asked.parts.headers);
        for copy in goal.mirrors.iter().filter(|copy| copy.target.is_none_or(|target| target == place)) {
            if worker.random() % u64::from(copy.share.1) < u64::from(copy.share.0) {
                mirror::to_route(worker, &table.backends, &copy.route, &mut asked, !matches!(body, RequestBody::Empty));
            }
        }
        let passed = forward(worker, &table.backends, &goal.routes[place], &mut asked, body, None);
        let mut response = within(goal.rule.timeout, passed).await;
        remove_proxy_authentication(response.headers_mut());
        headers::change(&target.filters.response, response.headers_mut());
        response
    };
    headers::change(&filters.response, response.headers_mut());
    response.headers_mut().extend(cross.unwrap_or_default());
    response
}

/// These headers are for one hop (RFC 9110, 11.7). Ingresses pass them on only because nginx does.
fn remove_proxy_authentication(headers: &mut HeaderMap) {
    headers.remove(PROXY_AUTHENTICATE);
    headers.remove(PROXY_AUTHORIZATION);
}

/// The listener for a host. A client that uses a connection for a name of another listener is told to make a new one.
fn listener<'a>(group: &'a PortListeners, host: &str, name: Option<&str>) -> Result<&'a Served, StatusCode> {
    let listener = group.listener(host).ok_or(StatusCode::NOT_FOUND)?;
    let greeted = name.and_then(|name| group.listener(name));
    match matches!(listener.mode, Mode::Http | Mode::Https)
        && greeted.is_none_or(|greeted| greeted.name == listener.name)
    {
        true => Ok(listener),
        false => Err(StatusCode::MISDIRECTED_REQUEST),
    }
}

fn find<'a>(listener: &'a Served, host: &str, asked: &ClientRequest) -> Option<Found<'a>> {
    let header = |name: &str| {
        let mut values =
            asked.parts.headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        let first = values.next()?;
        Some(values.fold(first, |all, value| Cow::Owned(format!("{all},{value}"))))
    };
    let (method, query) = (asked.parts.method.as_str(), asked.parts.uri.query().unwrap_or_default());
    listener.hosts.find(host, &MatchedRequest { method, path: asked.path(), query, header: &header })
}

/// The target of a request: that of the client's cookie, else one at random, each as often as its weight says. None:
/// nowhere.
fn choose(worker: &Worker, table: &Table, goal: &Goal, asked: &ClientRequest) -> Option<usize> {
    let targets = &goal.rule.targets;
    let known = targets.first().map(|target| &target.options.affinity).filter(|affinity| affinity.is_on);
    if let Some(ticket) = known.and_then(|affinity| asked.cookie(&affinity.name)).and_then(Ticket::parse) {
        let is_it = |place: &usize| {
            table.backends.backend(goal.routes[*place].goal).is_some_and(|backend| backend.id == ticket.backend)
        };
        if let Some(place) = (0..targets.len()).find(is_it) {
            return Some(place);
        }
    }
    goal.draw(worker.random())
}

/// An answer that does not begin in time is status 504; one that is not complete in time is cut off.
async fn within(timeout: Option<Duration>, passed: impl Future<Output = Response<Answer>>) -> Response<Answer> {
    let Some(limit) = timeout else { return passed.await };
    let until = Instant::now() + limit;
    let Ok(mut response) = timeout_at(until, passed).await else { return page(StatusCode::GATEWAY_TIMEOUT) };
    response.body_mut().cut_off_at(until);
    response
}
