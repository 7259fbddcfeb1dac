//! Answers a request to the Ingress proxy: finds the rule, then refuses, redirects or forwards the request.
//!
//! Status codes and the order of the checks are nginx's.

use std::borrow::Cow;
use std::rc::Rc;

use http::header::{HOST, HeaderName, HeaderValue, LOCATION, STRICT_TRANSPORT_SECURITY};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use stead_net::ingress::{Route, Table, path};

use super::bodies::Answer;
use super::worker::{Peer, Worker};
use super::{auth, client_certificate, cors, forward};

/// A year, as ingress-nginx has it.
const HSTS: HeaderValue = HeaderValue::from_static("max-age=31536000; includeSubDomains");

/// A request as rules see it.
pub struct ClientRequest<'a> {
    pub peer: &'a Peer,
    pub parts: Parts,
    /// As the client names it, with its port.
    pub authority: HeaderValue,
    /// Decoded and without detours, where that is another than what the client wrote.
    pub path: Option<String>,
}

pub async fn answer(worker: &Rc<Worker>, peer: &Peer, request: Request<Incoming>) -> Response<Answer> {
    let (parts, body) = request.into_parts();
    let Some(mut asked) = ClientRequest::new(peer, parts) else { return page(StatusCode::BAD_REQUEST) };
    let table = worker.table();
    let Some(route) = table.find(&asked.host(), asked.path()) else {
        return page(if asked.path() == "/healthz" { StatusCode::OK } else { StatusCode::NOT_FOUND });
    };
    let options = &route.settings.options;
    let origin = asked.parts.headers.get(http::header::ORIGIN).filter(|_| options.cors.is_on).cloned();
    let mut answer = match turned(route, &asked) {
        Some(answer) => answer,
        None => admitted(worker, &table, route, &mut asked, body).await,
    };
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        return answer;
    }
    let headers = answer.headers_mut();
    if options.cors.is_on {
        cors::allow(&options.cors, origin.as_ref(), headers);
    }
    if peer.is_https && route.has_tls {
        headers.insert(STRICT_TRANSPORT_SECURITY, HSTS);
    }
    for (name, value) in &route.settings.headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name.as_str()), HeaderValue::from_str(value)) {
            headers.insert(name, value);
        }
    }
    answer
}

/// Answers that take no look at who asks.
fn turned(route: &Route, asked: &ClientRequest) -> Option<Response<Answer>> {
    let options = &route.settings.options;
    if route.settings.is_closed {
        return Some(page(StatusCode::SERVICE_UNAVAILABLE));
    }
    let length = asked.parts.headers.get(http::header::CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    if options.body_max.is_some_and(|most| length.is_some_and(|length| length > most)) {
        return Some(page(StatusCode::PAYLOAD_TOO_LARGE));
    }
    let scheme = if asked.peer.is_https { "https" } else { "http" };
    if let Some(root) = options.app_root.as_deref().filter(|_| asked.path() == "/") {
        return Some(moved(302, &format!("{scheme}://{}{root}", asked.authority())));
    }
    if options.cors.is_on && asked.parts.method == Method::OPTIONS {
        return Some(empty(StatusCode::NO_CONTENT));
    }
    let redirect = &options.redirect;
    let redirects = [(&redirect.temporal, redirect.temporal_code), (&redirect.permanent, redirect.permanent_code)];
    if let Some((to, code)) = redirects.into_iter().find_map(|(to, code)| Some((to.as_ref()?, code))) {
        return Some(moved(code, &filled(to, asked)));
    }
    if !asked.peer.is_https && (options.force_ssl_redirect || (options.ssl_redirect && route.has_tls)) {
        let uri = asked.uri();
        let uri = if options.preserve_trailing_slash { uri } else { uri.strip_suffix('/').unwrap_or(uri) };
        return Some(moved(308, &format!("https://{}{uri}", asked.host())));
    }
    None
}

async fn admitted(
    worker: &Rc<Worker>,
    table: &Table,
    route: &Route,
    asked: &mut ClientRequest<'_>,
    body: Incoming,
) -> Response<Answer> {
    let (options, address) = (&route.settings.options, asked.peer.address);
    let Some(seat) = worker.shared.limits.enter(&route.settings.ingress, address, &options.limits) else {
        return page(StatusCode::SERVICE_UNAVAILABLE);
    };
    let is_in = |ranges: &[stead_kinds::ingress::options::IpRange]| ranges.iter().any(|range| range.contains(address));
    let is_welcome = !is_in(&options.denied) && (options.allowed.is_empty() || is_in(&options.allowed));
    let is_enough = options.satisfy_any && is_welcome && !(options.allowed.is_empty() && options.denied.is_empty());
    if !is_welcome && !options.satisfy_any {
        return page(StatusCode::FORBIDDEN);
    }
    if let Some(answer) = client_certificate::refuse(worker, &route.settings, asked) {
        return answer;
    }
    let has_authentication = options.basic_auth.is_on || options.external_auth.url.is_some();
    if !is_enough
        && has_authentication
        && let Err(answer) = Box::pin(auth::admit(worker, &route.settings, asked)).await
    {
        return answer;
    }
    if !is_welcome && !has_authentication {
        return page(StatusCode::FORBIDDEN);
    }
    forward::forward(worker, table, route, asked, body, seat).await
}

impl<'a> ClientRequest<'a> {
    /// None: its host or its path is none.
    pub fn new(peer: &'a Peer, parts: Parts) -> Option<ClientRequest<'a>> {
        let authority = authority(&parts)?;
        let path = match path::normalize(parts.uri.path())? {
            Cow::Borrowed(_) => None,
            Cow::Owned(path) => Some(path),
        };
        Some(ClientRequest { peer, parts, authority, path })
    }

    pub fn authority(&self) -> &str {
        self.authority.to_str().unwrap_or_default()
    }

    /// In small letters, without the port and the dot at the end.
    pub fn host(&self) -> Cow<'_, str> {
        host(self.authority())
    }

    /// The path that rules are held against.
    pub fn path(&self) -> &str {
        self.path.as_deref().unwrap_or(self.parts.uri.path())
    }

    /// Path and query as the client wrote them.
    pub fn uri(&self) -> &str {
        self.parts.uri.path_and_query().map_or("/", |uri| uri.as_str())
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.parts.headers.get(name)?.to_str().ok()
    }

    pub fn cookie(&self, name: &str) -> Option<&str> {
        cookie(&self.parts.headers, name)
    }
}

pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let all = headers.get_all(http::header::COOKIE).iter().filter_map(|line| line.to_str().ok());
    let mut pairs = all.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(known, _)| *known == name).map(|(_, value)| value)
}

/// Puts what was asked for in the place of nginx's variables.
pub fn filled(text: &str, asked: &ClientRequest) -> String {
    if !text.contains('$') {
        return text.to_owned();
    }
    let escaped = || path::encode(asked.uri()).replace('&', "%26");
    // The longer names first, since the shorter begin them.
    let mut out = text.replace("$escaped_request_uri", &escaped());
    out = out.replace("$request_uri", asked.uri()).replace("$http_host", asked.authority());
    out = out.replace("$best_http_host", asked.authority()).replace("$host", &asked.host());
    out.replace("$scheme", if asked.peer.is_https { "https" } else { "http" })
}

/// The host that is asked for; HTTP/1.0 clients may name none.
fn authority(parts: &Parts) -> Option<HeaderValue> {
    if let Some(authority) = parts.uri.authority() {
        return HeaderValue::from_str(authority.as_str()).ok();
    }
    let mut named = parts.headers.get_all(HOST).iter();
    let first = named.next().cloned().unwrap_or(HeaderValue::from_static(""));
    (named.next().is_none() && first.to_str().is_ok()).then_some(first)
}

fn host(authority: &str) -> Cow<'_, str> {
    let end = match authority.rfind(':') {
        Some(colon) if !authority[colon..].contains(']') => colon,
        _ => authority.len(),
    };
    let host = authority[..end].trim_end_matches('.');
    match host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => Cow::Owned(host.to_ascii_lowercase()),
        false => Cow::Borrowed(host),
    }
}

pub fn empty(status: StatusCode) -> Response<Answer> {
    let mut response = Response::new(Answer::Whole(None));
    *response.status_mut() = status;
    response
}

/// An answer of the proxy itself.
pub fn page(status: StatusCode) -> Response<Answer> {
    if status == StatusCode::OK {
        return empty(status);
    }
    let mut response = Response::new(Answer::text(format!(
        "<html>\n<head><title>{status}</title></head>\n<body>\n<center><h1>{status}</h1></center>\n<hr><center>stead</center>\n\
         </body>\n</html>\n"
    )));
    *response.status_mut() = status;
    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("text/html"));
    response
}

pub fn moved(code: u16, to: &str) -> Response<Answer> {
    let mut response = page(StatusCode::from_u16(code).unwrap_or(StatusCode::FOUND));
    match HeaderValue::from_str(to) {
        Ok(to) => drop(response.headers_mut().insert(LOCATION, to)),
        Err(_) => return page(StatusCode::BAD_REQUEST),
    }
    response
}
