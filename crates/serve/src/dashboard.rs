//! `stead dashboard`: serves the page on loopback, and forwards its API requests with the credentials of the person who
//! started it.
//!
//! Guarantees: nothing is forwarded without the token of a session. The token is no cookie, so neither another site nor
//! another port of this machine can make the browser send it.

mod page;
mod sessions;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Result;
use http::header::{
    ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, COOKIE, HOST, ORIGIN, REFERRER_POLICY,
    SEC_WEBSOCKET_PROTOCOL, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use stead_io::client::{Outbound, Peer};
use stead_io::task;
use stead_json::{Value, json};

use self::page::Page;
use self::sessions::Sessions;
use crate::bodies::Out;
use crate::forward::{Authorization, forward};

/// Browsers cannot set the headers of a WebSocket, so the page sends its token and asks for tables as subprotocols.
const SESSION_PROTOCOL: &str = "stead.session.";
const TABLE_PROTOCOL: &str = "stead.table";
/// The page repeats a request that got no response, and cannot know whether the first one arrived.
const IDEMPOTENCY_KEY: &str = "idempotency-key";
const MANIFEST_BYTES_MAX: usize = 16 << 20;

/// The API server, and how the user signs in there.
pub struct Upstream {
    pub url: String,
    pub peer: Peer,
    pub token: Option<String>,
    /// What the page shows to a user who may not see all namespaces.
    pub namespace: String,
}

pub struct Dashboard {
    upstream: Upstream,
    outbound: Outbound,
    page: Page,
    sessions: Sessions,
}

impl Dashboard {
    pub fn new(upstream: Upstream) -> Result<Dashboard> {
        Ok(Dashboard { upstream, outbound: Outbound::default(), page: Page::unpack()?, sessions: Sessions::default() })
    }

    /// A code that signs one browser tab in.
    pub fn invite(&self) -> Result<String> {
        self.sessions.invite(Instant::now())
    }

    /// Calls `ready` once the API server has accepted the credentials, and serves until the process ends.
    pub fn serve(self: &Arc<Self>, listener: std::net::TcpListener, ready: impl FnOnce() -> Result<()>) -> Result<()> {
        listener.set_nonblocking(true)?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            self.try_credentials().await?;
            ready()?;
            loop {
                let (stream, _) = stead_io::accept::next(&listener).await;
                let dashboard = Arc::clone(self);
                let service = hyper::service::service_fn(move |request| Arc::clone(&dashboard).answer(request));
                let mut builder = hyper::server::conn::http1::Builder::new();
                task::spawn(
                    builder.timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).with_upgrades(),
                );
            }
        })
    }

    fn authorization(&self) -> Result<Option<HeaderValue>> {
        Ok(self.upstream.token.as_ref().map(|token| format!("Bearer {token}").parse()).transpose()?)
    }

    async fn try_credentials(&self) -> Result<()> {
        let Upstream { url, peer, .. } = &self.upstream;
        let mut request = Request::get(format!("{url}/api")).body(stead_io::client::whole(bytes::Bytes::new()))?;
        request.headers_mut().extend(self.authorization()?.map(|value| (AUTHORIZATION, value)));
        let answer = self.outbound.send(peer, request, Some(std::time::Duration::from_secs(30))).await;
        let status =
            answer.map_err(|failure| anyhow::anyhow!("{failure}; `stead up` starts a cluster that is down"))?.status();
        anyhow::ensure!(status.is_success(), "{url} does not accept the credentials of the kubeconfig: {status}");
        Ok(())
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Out>, Infallible> {
        let mut response =
            self.route(request).await.unwrap_or_else(|error| refusal(StatusCode::BAD_GATEWAY, &error.to_string()));
        for (name, value) in
            [(X_CONTENT_TYPE_OPTIONS, "nosniff"), (REFERRER_POLICY, "no-referrer"), (CACHE_CONTROL, "no-store")]
        {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        Ok(response)
    }

    async fn route(&self, request: Request<Incoming>) -> Result<Response<Out>> {
        if let Some(file) = self.page.file(request.uri().path())? {
            return Ok(file);
        }
        let (mut parts, body) = request.into_parts();
        let protocol = take_own_protocols(&mut parts.headers)?;
        let bearer = parts.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let secret = bearer.or_else(|| protocol.as_ref()?.strip_prefix(SESSION_PROTOCOL)).unwrap_or_default();
        if parts.method == Method::POST
            && parts.uri.path() == "/session"
            && let Some(token) = self.sessions.open(secret, Instant::now())?
        {
            return Ok(json_response(&json!({"token": token, "namespace": self.upstream.namespace})));
        }
        if !self.sessions.is_open(secret, Instant::now()) {
            return Ok(refusal(StatusCode::UNAUTHORIZED, "You are not signed in"));
        }

        // The page has no parser of YAML.
        if parts.uri.path() == "/objects" {
            let text = http_body_util::BodyExt::collect(http_body_util::Limited::new(body, MANIFEST_BYTES_MAX)).await;
            let text =
                text.map_err(|_| anyhow::anyhow!("a manifest may have {} MiB", MANIFEST_BYTES_MAX >> 20))?.to_bytes();
            let objects = stead_api::document::parse_manifest(&String::from_utf8_lossy(&text));
            return Ok(objects
                .map_or_else(|why| refusal(StatusCode::BAD_REQUEST, &why), |objects| json_response(&json!(objects))));
        }
        if let Some(key) = parts.headers.remove(IDEMPOTENCY_KEY)
            && !self.sessions.admit_write(key.to_str()?, Instant::now())
        {
            let message = "The request was sent, but its answer was lost. Check the result before you try again.";
            // Not a conflict: the page takes that for the API server's word on the object.
            return Ok(refusal(StatusCode::BAD_GATEWAY, message));
        }
        for name in [HOST, COOKIE, ORIGIN] {
            parts.headers.remove(name);
        }
        if let Some(own) = self.authorization()? {
            parts.extensions.insert(Authorization(own));
        }
        let url = format!("{}{}", self.upstream.url, parts.uri.path_and_query().map_or("/", |path| path.as_str()));
        let mut response = forward(&self.outbound, self.upstream.peer.clone(), url.parse()?, (parts, body)).await?;
        // What a pod answers through the proxy subresource must not run as a part of this page.
        response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
        if let Some(protocol) = protocol
            && response.headers().get(SEC_WEBSOCKET_PROTOCOL).is_none_or(HeaderValue::is_empty)
        {
            // A browser closes the socket unless the server chooses one of its protocols.
            response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, protocol.parse()?);
        }
        Ok(response)
    }
}

/// Leaves the subprotocols that are meant for the API server. Returns that of the session.
fn take_own_protocols(headers: &mut HeaderMap) -> Result<Option<String>> {
    let Some(offered) = headers.remove(SEC_WEBSOCKET_PROTOCOL) else { return Ok(None) };
    let (own, others): (Vec<&str>, Vec<&str>) =
        offered.to_str()?.split(',').map(str::trim).partition(|one| one.starts_with("stead."));
    if !others.is_empty() {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, others.join(", ").parse()?);
    }
    if own.contains(&TABLE_PROTOCOL) {
        headers.insert(ACCEPT, HeaderValue::from_static("application/json;as=Table;v=v1;g=meta.k8s.io"));
    }
    Ok(own.into_iter().find(|one| one.starts_with(SESSION_PROTOCOL)).map(str::to_owned))
}

fn json_response(body: &Value) -> Response<Out> {
    page::response("application/json", body.to_string())
}

fn refusal(code: StatusCode, message: &str) -> Response<Out> {
    let mut response = json_response(&json!({"kind": "Status", "code": code.as_u16(), "message": message}));
    *response.status_mut() = code;
    response
}
