//! HTTP requests to registries, with retries.
//!
//! Guarantees: a server that stops sending is given up after a timeout. Requests that may succeed later are repeated,
//! after the time in `Retry-After` or with exponential back-off. Each step of a redirect goes through the proxy for its
//! own target, and carries only the `Authorization` header of that target.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustls::ClientConfig;
use ureq::http::{Response, StatusCode, Uri};
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, NextTimeout, TcpConnector};
use ureq::{Agent, Body, Proxy, ProxyProtocol};

use crate::image::ImageError;
use crate::image::proxy::Proxies;
use crate::image::tls::TlsConnector;
use crate::image::transport;

const REDIRECTS_MAX: usize = 10;
const EXPLANATION_BYTES_MAX: u64 = 16 << 10;

/// Timeouts and retries.
#[derive(Debug, Clone, Copy)]
pub struct RetryPolicy {
    pub connect: Duration,
    /// The longest pause between two pieces of data.
    pub read: Duration,
    /// The pause before the second attempt. It doubles with every further one.
    pub pause: Duration,
    /// If a server asks for a longer pause, the request fails, and the pod's own back-off applies.
    pub pause_max: Duration,
    pub tries: u32,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        let seconds = Duration::from_secs;
        RetryPolicy { connect: seconds(30), read: seconds(60), pause: seconds(1), pause_max: seconds(60), tries: 4 }
    }
}

/// The method of a request.
#[derive(Debug, Clone, Copy)]
pub enum Method<'a> {
    Get,
    Head,
    /// Sends a form. Redirects are not followed.
    Post(&'a [(&'a str, &'a str)]),
}

impl Method<'_> {
    pub fn name(self) -> &'static str {
        match self {
            Method::Get => "GET",
            Method::Head => "HEAD",
            Method::Post(_) => "POST",
        }
    }
}

pub type Headers<'a> = &'a [(&'static str, String)];

/// The server of a URL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    has_tls: bool,
    host: String,
    /// `None` for the usual port of the scheme.
    port: Option<u16>,
}

impl Origin {
    pub fn of(url: &str) -> Option<Origin> {
        let uri: Uri = url.parse().ok()?;
        let has_tls = uri.scheme_str()? == "https";
        let usual_port = if has_tls { 443 } else { 80 };
        let port = uri.port_u16().filter(|port| *port != usual_port);
        Some(Origin { has_tls, host: uri.host()?.to_ascii_lowercase(), port })
    }

    /// Whether `other` may get the password of this server: it is the same one, and has not dropped TLS.
    pub fn shares_login_with(&self, other: &Origin) -> bool {
        self.host == other.host && self.port == other.port && (other.has_tls || !self.has_tls)
    }
}

/// The `Authorization` header for each server.
pub type Authorizations = BTreeMap<Origin, String>;

/// A response, and the server that has given it after all redirects.
pub struct Answer {
    pub from: Origin,
    pub response: Response<Body>,
}

pub struct Client {
    tls: Arc<ClientConfig>,
    proxies: Proxies,
    /// One agent per proxy, and one for direct connections.
    agents: Mutex<BTreeMap<Option<String>, Agent>>,
    pub retry: RetryPolicy,
    only_https: bool,
    /// The limit for one request with its whole response.
    request_time_max: Option<Duration>,
}

/// A client for another server than a registry, with the same proxies and timeouts. It follows no redirect.
pub fn agent_for(server: &Uri, more_authorities: &[u8]) -> io::Result<Agent> {
    let client =
        Client::new(Arc::new(transport::trusting(more_authorities).map_err(io::Error::other)?), RetryPolicy::default());
    let proxy = client.proxies.for_server(
        server.scheme_str().unwrap_or_default(),
        server.host().unwrap_or_default(),
        server.port_u16(),
    );
    client.agent(proxy).map_err(io::Error::other)
}

/// Downloads a small document in one attempt, with the proxies of pulls. It follows redirects, but none to plain HTTP.
/// Each request may take the time `within`.
pub fn fetch_https(url: &str, tls: ClientConfig, within: Duration, bytes_max: u64) -> io::Result<Vec<u8>> {
    let once = RetryPolicy { tries: 1, ..RetryPolicy::default() };
    let client = Client { only_https: true, request_time_max: Some(within), ..Client::new(Arc::new(tls), once) };
    get_body(&client, url, bytes_max)
}

/// Downloads a file with the proxies and retries of pulls. It follows redirects, but none from HTTPS to plain HTTP.
pub fn download(url: &str, bytes_max: u64) -> io::Result<Vec<u8>> {
    let tls = Arc::new(transport::trusting(&[]).map_err(io::Error::other)?);
    let client = Client { only_https: url.starts_with("https:"), ..Client::new(tls, RetryPolicy::default()) };
    get_body(&client, url, bytes_max)
}

fn get_body(client: &Client, url: &str, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut response = client.send(Method::Get, url, &[], &Authorizations::new()).map_err(io::Error::other)?.response;
    if !response.status().is_success() {
        return Err(io::Error::other(format!("{url} answers {}", response.status())));
    }
    let body = response.body_mut().with_config().limit(bytes_max).read_to_vec();
    body.map_err(|error| io::Error::other(format!("read {url}: {error}")))
}

impl Client {
    pub fn new(tls: Arc<ClientConfig>, retry: RetryPolicy) -> Client {
        Client {
            tls,
            proxies: Proxies::from_environment(),
            agents: Mutex::default(),
            retry,
            only_https: false,
            request_time_max: None,
        }
    }

    /// Sends a request, repeating it if necessary, and returns the response whatever its status. Error messages are for
    /// users.
    pub fn send(
        &self,
        method: Method,
        url: &str,
        headers: Headers,
        authorizations: &Authorizations,
    ) -> Result<Answer, ImageError> {
        let mut pause = self.retry.pause;
        let mut tries = 1;
        loop {
            let outcome = self.follow(method, url, headers, authorizations);
            let wait = match &outcome {
                Ok(Answer { response, .. }) if is_retryable(response.status()) => {
                    Some(retry_after(response).unwrap_or(pause))
                }
                Err(error) if is_transient(error) => Some(pause),
                _ => None,
            };
            match wait.filter(|wait| tries < self.retry.tries && *wait <= self.retry.pause_max) {
                Some(wait) => std::thread::sleep(wait),
                None => {
                    let verb = match method {
                        Method::Get => "Get",
                        Method::Head => "Head",
                        Method::Post(_) => "Post",
                    };
                    let why = |e| format!("failed to do request: {verb} \"{url}\": {}", transport::describe_error(&e));
                    return outcome.map_err(|e| ImageError::Unreachable(why(e)));
                }
            }
            tries += 1;
            pause *= 2;
        }
    }

    fn follow(
        &self,
        method: Method,
        url: &str,
        headers: Headers,
        authorizations: &Authorizations,
    ) -> Result<Answer, ureq::Error> {
        let mut url = url.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let from = Origin::of(&url).ok_or_else(|| ureq::Error::BadUri(url.clone()))?;
            let mut headers = headers.to_vec();
            headers.extend(authorizations.get(&from).map(|value| ("authorization", value.clone())));
            let response = self.send_once(method, &url, &headers)?;
            let place = response.headers().get("location").and_then(|place| place.to_str().ok());
            match place.filter(|_| response.status().is_redirection() && !matches!(method, Method::Post(_))) {
                Some(place) => url = join(&url, place).ok_or_else(|| ureq::Error::BadUri(place.to_owned()))?,
                None => return Ok(Answer { from, response }),
            }
        }
        Err(ureq::Error::TooManyRedirects)
    }

    fn send_once(&self, method: Method, url: &str, headers: Headers) -> Result<Response<Body>, ureq::Error> {
        let uri: Uri = url.parse().map_err(|_| ureq::Error::BadUri(url.to_owned()))?;
        let scheme = uri.scheme_str().unwrap_or("https");
        let proxy = self.proxies.for_server(scheme, uri.host().unwrap_or_default(), uri.port_u16());
        let agent = self.agent(proxy)?;
        let headers = headers.iter().map(|(name, value)| (name, value.as_bytes()));
        match method {
            Method::Get => headers.fold(agent.get(url), |request, (name, value)| request.header(*name, value)).call(),
            Method::Head => headers.fold(agent.head(url), |request, (name, value)| request.header(*name, value)).call(),
            Method::Post(form) => headers
                .fold(agent.post(url), |request, (name, value)| request.header(*name, value))
                .send_form(form.iter().copied()),
        }
    }

    fn agent(&self, proxy: Option<&str>) -> Result<Agent, ureq::Error> {
        let mut agents = self.agents.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(agent) = agents.get(&proxy.map(str::to_owned)) {
            return Ok(agent.clone());
        }
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .https_only(self.only_https)
            .timeout_global(self.request_time_max)
            .proxy(proxy.map(parse_proxy).transpose()?)
            .timeout_connect(Some(self.retry.connect))
            .timeout_per_read(Some(self.retry.read))
            .timeout_per_write(Some(self.retry.read))
            .user_agent(concat!("stead/", env!("CARGO_PKG_VERSION")))
            .build();
        let connector = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
        let agent = Agent::with_parts(config, connector.chain(TlsConnector(Arc::clone(&self.tls))), NameResolver);
        agents.insert(proxy.map(str::to_owned), agent.clone());
        Ok(agent)
    }
}

/// Names below `localhost` are this machine (RFC 6761). The module of the C library that says so is not in a static
/// binary.
#[derive(Debug)]
struct NameResolver;

impl Resolver for NameResolver {
    fn resolve(
        &self,
        uri: &Uri,
        config: &ureq::config::Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let Some(host) = uri.host().filter(|host| host.ends_with(".localhost") && !is_in_hosts_file(host)) else {
            return DefaultResolver::default().resolve(uri, config, timeout);
        };
        let local = uri.to_string().replacen(host, "localhost", 1).parse().map_err(|_| ureq::Error::HostNotFound)?;
        DefaultResolver::default().resolve(&local, config, timeout)
    }
}

fn is_in_hosts_file(host: &str) -> bool {
    std::fs::read_to_string("/etc/hosts").is_ok_and(|text| text.split_whitespace().any(|word| word == host))
}

fn parse_proxy(url: &str) -> Result<Proxy, ureq::Error> {
    let proxy = Proxy::new(url)?;
    if !matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https) {
        return Err(io::Error::other("SOCKS proxies are not supported; name an http:// or https:// proxy").into());
    }
    // Also for plain HTTP, because a proxy may allow nothing but `CONNECT`.
    let mut tunnel = Proxy::builder(proxy.protocol()).host(proxy.host()).port(proxy.port()).force_tunnel(true);
    if let Some(username) = proxy.username() {
        tunnel = tunnel.username(username);
    }
    if let Some(password) = proxy.password() {
        tunnel = tunnel.password(password);
    }
    tunnel.build()
}

/// Statuses for which a later attempt may succeed.
fn is_retryable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504)
}

/// Whether an established connection failed or timed out. If the server cannot be reached at all, the pod's own
/// back-off applies.
fn is_transient(error: &ureq::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
    match error {
        ureq::Error::Timeout(ureq::Timeout::Connect | ureq::Timeout::Resolve) => false,
        ureq::Error::Timeout(_) => true,
        ureq::Error::Io(error) => {
            matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | TimedOut | UnexpectedEof)
        }
        _ => false,
    }
}

/// Parses `Retry-After`, which is a number of seconds or a date.
fn retry_after(answer: &Response<Body>) -> Option<Duration> {
    let text = answer.headers().get("retry-after")?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let at = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
    Some(Duration::try_from(at.duration_since(jiff::Timestamp::now())).unwrap_or(Duration::ZERO))
}

/// Resolves a `Location` header relative to the URL of the request.
fn join(base: &str, place: &str) -> Option<String> {
    if place.split_once("://").is_some_and(|(scheme, _)| !scheme.contains(['/', '?'])) {
        return Some(place.to_owned());
    }
    let (scheme, rest) = base.split_once("://")?;
    let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
    if let Some(other) = place.strip_prefix("//") {
        return Some(format!("{scheme}://{other}"));
    }
    let path = path.split(['?', '#']).next().unwrap_or_default();
    let directory = path.rsplit_once('/').map_or(String::new(), |(directory, _)| format!("{directory}/"));
    match place.strip_prefix('/') {
        Some(path) => Some(format!("{scheme}://{server}/{path}")),
        None => Some(format!("{scheme}://{server}/{directory}{place}")),
    }
}

/// Describes a failed response by its status and the registry's own error: `429 Too Many Requests: toomanyrequests: You
/// have reached …`.
pub fn explain(answer: &mut Response<Body>) -> String {
    #[derive(serde::Deserialize)]
    struct Errors {
        errors: Vec<One>,
    }
    #[derive(serde::Deserialize)]
    struct One {
        #[serde(default)]
        code: String,
        #[serde(default)]
        message: String,
    }
    let status = answer.status().to_string();
    let body = answer.body_mut().with_config().limit(EXPLANATION_BYTES_MAX).read_to_vec().unwrap_or_default();
    match serde_json::from_slice::<Errors>(&body).ok().and_then(|all| all.errors.into_iter().next()) {
        Some(one) => format!("{status}: {}: {}", one.code.to_lowercase(), one.message),
        None => status,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_stays_with_its_server_and_with_tls() {
        let shares = |own, other| Origin::of(own).unwrap().shares_login_with(&Origin::of(other).unwrap());
        assert!(shares("https://r.test/v2", "https://R.test:443/other"));
        assert!(shares("http://r.test", "https://r.test"));
        for other in ["http://r.test", "https://r.test:5000", "https://cdn.r.test", "https://r.test@cdn.test"] {
            assert!(!shares("https://r.test", other), "{other}");
        }
    }

    #[test]
    fn each_request_goes_through_a_tunnel_with_the_proxys_login() {
        let proxy = parse_proxy("http://me:p%40ss@[::1]:3128/").unwrap();
        assert!(proxy.force_tunnel());
        assert_eq!((proxy.username(), proxy.password()), (Some("me"), Some("p@ss")));
        assert_eq!((proxy.host(), proxy.port()), ("[::1]", 3128));
    }

    #[test]
    fn a_socks_proxy_is_refused() {
        assert_eq!(parse_proxy("p.test:3128").unwrap().protocol(), ProxyProtocol::Http);
        assert!(parse_proxy("socks5://p.test").unwrap_err().to_string().contains("not supported"));
    }

    #[test]
    fn locations_are_resolved_relative_to_the_request() {
        let base = "https://r.test:5000/v2/a/blobs/x?y=/z";
        for (place, joined) in [
            ("http://cdn.test/b?c", "http://cdn.test/b?c"),
            ("//cdn.test/b", "https://cdn.test/b"),
            ("/b", "https://r.test:5000/b"),
            ("/b?from=https://c", "https://r.test:5000/b?from=https://c"),
            ("b?c", "https://r.test:5000/v2/a/blobs/b?c"),
        ] {
            assert_eq!(join(base, place).unwrap(), joined);
        }
        assert_eq!(join("https://r.test", "b").unwrap(), "https://r.test/b");
    }
}
