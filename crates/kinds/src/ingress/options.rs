//! `Options`: the options of the built-in ingress controller, decoded from the annotations of an Ingress.
//!
//! Contract: an unknown annotation or an invalid value causes a warning and has no effect. If it would restrict access,
//! all requests are refused. The names and defaults are those of ingress-nginx.

use std::net::IpAddr;
use std::time::Duration;

use super::pattern::Pattern;
use super::snippet::Snippet;
use super::template::Template;
use super::upstream::{Balancing, Buffering, ErrorPages, Mirror, Replacement, Retries};

/// The prefix of the annotations.
pub const PREFIX: &str = "nginx.ingress.kubernetes.io/";
/// The annotation for the only pod of the backend that gets requests. `*` stands for the first label of the request's
/// host.
pub const POD: &str = "stead.local/ingress-pod";

#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    pub affinity: Affinity,
    /// The path of the request to the backend. `$1` and so on are the groups of the Ingress's path.
    pub rewrite_target: Option<Template>,
    pub use_regex: bool,
    /// The target of a redirect from `/`.
    pub app_root: Option<String>,
    /// The redirect for all requests.
    pub redirect: Redirect,
    /// Whether HTTP is redirected to HTTPS for hosts with a certificate.
    pub ssl_redirect: bool,
    /// Whether HTTP is redirected to HTTPS for all hosts.
    pub force_ssl_redirect: bool,
    pub preserve_trailing_slash: bool,
    pub basic_auth: BasicAuth,
    pub external_auth: ExternalAuth,
    pub client_certificate: ClientCertificate,
    /// `satisfy: any`: an allowed address or a valid password is enough.
    pub satisfy_any: bool,
    pub cors: Cors,
    pub canary: Canary,
    pub limits: Limits,
    /// The allowed client addresses, or all if empty, and the denied ones.
    pub allowed: Vec<IpRange>,
    pub denied: Vec<IpRange>,
    /// The maximum size of a request's body. `None` means no limit.
    pub body_max: Option<u64>,
    pub connect_timeout: Duration,
    /// The maximum time between two writes of a request, and between two reads of its response.
    pub send_timeout: Duration,
    pub read_timeout: Duration,
    /// The maximum number of endpoints to try.
    pub tries: u32,
    pub protocol: Protocol,
    pub proxy_ssl: ProxySsl,
    /// The Host header of requests to the backend, instead of the client's.
    pub upstream_vhost: Option<Template>,
    pub forwarded_prefix: Option<Template>,
    /// The ConfigMap with headers for every response.
    pub custom_headers: Option<Reference>,
    /// Additional hosts with the same rules.
    pub aliases: Vec<String>,
    pub retries: Retries,
    pub balancing: Balancing,
    pub buffering: Buffering,
    pub mirror: Mirror,
    pub error_pages: ErrorPages,
    /// For the response's `Location` and `Refresh`, and for the attributes of its cookies.
    pub location: Replacement,
    pub cookie_domain: Replacement,
    pub cookie_path: Replacement,
    pub connection_header: Option<String>,
    pub speaks_http_10: bool,
    /// The KiB of a response per second, 0 for no limit, and the KiB before that limit.
    pub rate_kib: u32,
    pub rate_after_kib: u32,
    /// For the paths of the Ingress, and for all paths of its hosts.
    pub snippet: Snippet,
    pub server_snippet: Snippet,
    /// TLS between clients and the proxy.
    pub tls: stead_tls::policy::Policy,
    /// Whether clients speak TLS with the pods themselves.
    pub passthrough: bool,
    pub redirects_www: bool,
    pub relative_redirects: bool,
    pub port_in_redirects: bool,
    pub skips_global_auth: bool,
    pub is_unlogged: bool,
    pub logs_rewrites: bool,
    /// See [`POD`].
    pub pod: Option<String>,
    /// Whether all requests are refused, because an annotation that restricts access is invalid.
    pub is_closed: bool,
    /// Whether that annotation is meant for all paths of the Ingress's hosts.
    pub closes_hosts: bool,
}

/// TLS between the proxy and the backend.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProxySsl {
    /// The Secret with the backend's certificate authorities, and optionally the proxy's own certificate.
    pub secret: Option<Reference>,
    pub verifies: bool,
    /// The maximum number of intermediate certificates.
    pub depth: usize,
    /// The name that the backend's certificate must have, and whether the handshake tells it (SNI).
    pub name: Option<String>,
    pub sends_name: bool,
    pub policy: stead_tls::policy::Policy,
}

/// A reference to an object. Without a namespace it is in that of the Ingress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    pub namespace: Option<String>,
    pub name: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    #[default]
    Http,
    Https,
    Grpc,
    Grpcs,
    /// HTTP or HTTPS, as the client has come.
    AsClient,
}

/// Session affinity: requests with the same cookie go to the same pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Affinity {
    pub is_on: bool,
    pub persistent: bool,
    /// Whether clients of a canary stay with it.
    pub canary_sticky: bool,
    pub name: String,
    pub expires: Option<i64>,
    pub max_age: Option<i64>,
    pub path: Option<String>,
    pub domain: Option<String>,
    pub same_site: Option<SameSite>,
    /// Omits `SameSite=None` for browsers that would reject the cookie because of it.
    pub conditional_same_site_none: bool,
    pub secure: bool,
    pub change_on_failure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SameSite {
    None,
    Lax,
    Strict,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub permanent: Option<Template>,
    pub permanent_code: u16,
    pub temporal: Option<Template>,
    pub temporal_code: u16,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BasicAuth {
    pub is_on: bool,
    pub secret: Option<Reference>,
    /// Whether the keys of the Secret are user names (`auth-map`). Otherwise its key `auth` has a password file.
    pub is_map: bool,
    pub realm: String,
    pub is_digest: bool,
}

/// An external server that authorizes each request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExternalAuth {
    pub url: Option<Template>,
    pub method: Option<String>,
    /// The login page for unauthorized clients, and its parameter for the original URL.
    pub signin: Option<Template>,
    pub signin_parameter: Option<String>,
    /// The headers of its response that are added to the request.
    pub response_headers: Vec<String>,
    /// Whether its cookies reach the client with error responses, too.
    pub always_sets_cookie: bool,
    pub cache_key: Option<Template>,
    pub cache_lifetimes: Vec<(Vec<u16>, Duration)>,
    /// The ConfigMap with more headers for it.
    pub headers_from: Option<Reference>,
    pub request_redirect: Option<Template>,
    pub snippet: Snippet,
}

/// Verification of client certificates.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientCertificate {
    /// The Secret with the certificate authorities in `ca.crt`.
    pub authorities: Option<Reference>,
    pub verify: VerifyClient,
    /// The maximum number of intermediate certificates.
    pub depth: usize,
    /// The page to which clients without a valid certificate are redirected.
    pub error_page: Option<Template>,
    /// Whether the backend gets the certificate in a header.
    pub pass_on: bool,
    /// The pattern that the certificate's subject has to match.
    pub subject: Option<Pattern>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyClient {
    Off,
    Required,
    /// The certificate is optional but has to be valid.
    Optional,
    /// Invalid certificates are accepted. The backend gets the result in a header.
    Reported,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cors {
    pub is_on: bool,
    pub origins: Vec<String>,
    pub methods: String,
    pub headers: String,
    pub expose: String,
    pub credentials: bool,
    pub max_age: i64,
}

/// A canary gets some of the requests of another Ingress with the same host and path.
#[derive(Clone, Debug, PartialEq)]
pub struct Canary {
    pub is_on: bool,
    pub weight: u32,
    pub weight_total: u32,
    pub header: Option<String>,
    pub header_value: Option<String>,
    pub header_pattern: Option<String>,
    pub cookie: Option<String>,
}

/// Rate limits for each client address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    pub per_second: Option<u32>,
    pub per_minute: Option<u32>,
    /// The allowed burst, as a multiple of the limit.
    pub burst: u32,
    pub connections: Option<u32>,
    /// The client addresses without limits.
    pub exempt: Vec<IpRange>,
}

/// An IPv4 or IPv6 address range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpRange {
    base: IpAddr,
    len: u8,
}

impl IpRange {
    /// Parses a range such as `10.0.0.0/8`, or a single address.
    pub fn parse(text: &str) -> Option<IpRange> {
        let (base, len) = text.split_once('/').map_or((text, None), |(base, len)| (base, Some(len)));
        let base: IpAddr = base.parse().ok()?;
        let most = if base.is_ipv4() { 32 } else { 128 };
        let len = len.map_or(Some(most), |len| len.parse().ok())?;
        (len <= most).then_some(IpRange { base, len })
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let (base, address, all) = match (self.base, address) {
            (IpAddr::V4(base), IpAddr::V4(address)) => (u32::from(base).into(), u32::from(address).into(), 32),
            (IpAddr::V6(base), IpAddr::V6(address)) => (u128::from(base), u128::from(address), 128),
            _ => return false,
        };
        (base ^ address).checked_shr(all - u32::from(self.len)).unwrap_or(0) == 0
    }
}

impl Default for Options {
    fn default() -> Options {
        Options {
            affinity: Affinity::default(),
            rewrite_target: None,
            use_regex: false,
            app_root: None,
            redirect: Redirect { permanent: None, permanent_code: 301, temporal: None, temporal_code: 302 },
            ssl_redirect: true,
            force_ssl_redirect: false,
            preserve_trailing_slash: false,
            basic_auth: BasicAuth::default(),
            external_auth: ExternalAuth::default(),
            client_certificate: ClientCertificate::default(),
            satisfy_any: false,
            cors: Cors::default(),
            canary: Canary::default(),
            limits: Limits { per_second: None, per_minute: None, burst: 5, connections: None, exempt: Vec::new() },
            allowed: Vec::new(),
            denied: Vec::new(),
            body_max: Some(1 << 20),
            connect_timeout: Duration::from_secs(5),
            send_timeout: Duration::from_secs(60),
            read_timeout: Duration::from_secs(60),
            tries: 3,
            protocol: Protocol::Http,
            proxy_ssl: ProxySsl {
                secret: None,
                verifies: false,
                depth: 1,
                name: None,
                sends_name: false,
                policy: Default::default(),
            },
            upstream_vhost: None,
            forwarded_prefix: None,
            custom_headers: None,
            aliases: Vec::new(),
            retries: Retries { on_error: true, on_timeout: true, ..Retries::default() },
            balancing: Balancing { subset_size: 3, ..Balancing::default() },
            buffering: Buffering {
                of_requests: true,
                request_memory: 256 << 10,
                of_responses: false,
                buffers: 4,
                buffer_size: 4 << 10,
                response_file: 1 << 30,
            },
            mirror: Mirror::default(),
            error_pages: ErrorPages::default(),
            location: Replacement::default(),
            cookie_domain: Replacement::default(),
            cookie_path: Replacement::default(),
            connection_header: None,
            speaks_http_10: false,
            rate_kib: 0,
            rate_after_kib: 0,
            snippet: Snippet::default(),
            server_snippet: Snippet::default(),
            tls: stead_tls::policy::Policy::default(),
            passthrough: false,
            redirects_www: false,
            relative_redirects: false,
            port_in_redirects: false,
            skips_global_auth: false,
            is_unlogged: false,
            logs_rewrites: false,
            pod: None,
            is_closed: false,
            closes_hosts: false,
        }
    }
}

impl Default for Affinity {
    fn default() -> Affinity {
        Affinity {
            is_on: false,
            persistent: false,
            canary_sticky: true,
            name: "INGRESSCOOKIE".into(),
            expires: None,
            max_age: None,
            path: None,
            domain: None,
            same_site: None,
            conditional_same_site_none: false,
            secure: false,
            change_on_failure: false,
        }
    }
}

impl Default for ClientCertificate {
    fn default() -> ClientCertificate {
        ClientCertificate {
            authorities: None,
            verify: VerifyClient::Required,
            depth: 1,
            error_page: None,
            pass_on: false,
            subject: None,
        }
    }
}

impl Default for Cors {
    fn default() -> Cors {
        Cors {
            is_on: false,
            origins: vec!["*".into()],
            methods: "GET, PUT, POST, DELETE, PATCH, OPTIONS".into(),
            headers: "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,\
                      Authorization"
                .into(),
            expose: String::new(),
            credentials: true,
            max_age: 1_728_000,
        }
    }
}

impl Default for Canary {
    fn default() -> Canary {
        Canary {
            is_on: false,
            weight: 0,
            weight_total: 100,
            header: None,
            header_value: None,
            header_pattern: None,
            cookie: None,
        }
    }
}

impl Options {
    /// Whether paths that look like regular expressions are such, on all hosts of the Ingress.
    pub fn uses_patterns(&self) -> bool {
        self.use_regex || self.rewrite_target.is_some()
    }

    pub fn authenticates(&self) -> bool {
        self.basic_auth.is_on || self.external_auth.url.is_some()
    }
}
