//! `Config`: the settings of the built-in ingress controller, from the ConfigMap that ingress-nginx reads.

use std::collections::BTreeMap;
use std::time::Duration;

use super::config_keys::{DEFAULTS_OF_ANNOTATIONS, KEYS};
use super::options::{ExternalAuth, IpRange, Options, Reference};
use super::read::{Problem, read_snippet};
use super::snippet::Snippet;
use super::template::Template;
use super::upstream::Searched;

pub const NAMESPACE: &str = "ingress-nginx";
pub const NAME: &str = "ingress-nginx-controller";

/// Where certificate authorities look over plain HTTP before a host has a certificate (RFC 8555, 8.3).
pub const ACME_CHALLENGES: &str = "/.well-known/acme-challenge/";
const REQUEST_FORMAT: &str = "$remote_addr - $remote_user [$time_local] \"$request\" $status $body_bytes_sent \
    \"$http_referer\" \"$http_user_agent\" $request_length $request_time [$proxy_upstream_name] \
    [$proxy_alternative_upstream_name] $upstream_addr $upstream_response_length $upstream_response_time \
    $upstream_status $req_id";
const STREAM_FORMAT: &str = "[$remote_addr] [$time_local] $protocol $status $bytes_sent $bytes_received $session_time";
const COMPRESSED_TYPES: &str = "application/atom+xml application/javascript application/x-javascript application/json \
    application/rss+xml application/vnd.ms-fontobject application/x-font-ttf \
    application/x-web-app-manifest+json application/xhtml+xml application/xml font/opentype \
    image/svg+xml image/x-icon text/css text/javascript text/plain text/x-component";

#[derive(Clone, Debug)]
pub struct Config {
    /// The options of an Ingress without annotations.
    pub defaults: Options,
    pub global_auth: ExternalAuth,
    /// For all requests, for all hosts, and for all paths.
    pub http_snippet: Snippet,
    pub server_snippet: Snippet,
    pub location_snippet: Snippet,
    pub tenants: Tenants,
    pub connections: Connections,
    pub forwarding: Forwarding,
    pub headers: Headers,
    pub blocked: Blocked,
    pub tls: Tls,
    pub pool: Pool,
    pub streams: Streams,
    pub log: Log,
    pub gzip: Compression,
    pub brotli: Compression,
    /// The beginnings of paths without a redirect to HTTPS, and without authentication.
    pub plain_paths: Vec<String>,
    pub open_paths: Vec<String>,
    pub redirect_code: u16,
    /// The statuses for too many requests in a time, and at once.
    pub limit_statuses: (u16, u16),
    /// What tells clients apart for limits, if not their address.
    pub limit_key: Option<Template>,
    pub retries_non_idempotent: bool,
    pub default_backend: Option<Reference>,
}

/// What the authors of Ingresses may do.
#[derive(Clone, Debug, Default)]
pub struct Tenants {
    pub cross_namespaces: bool,
    pub forbids_snippets: bool,
    /// From 0 for "Low" to 3 for "Critical".
    pub risk_max: Option<u8>,
    pub forbidden_words: Vec<String>,
    /// The headers that `custom-headers` may set, or all if empty.
    pub response_headers: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connections {
    pub head_timeout: Duration,
    pub body_timeout: Option<Duration>,
    pub idle_timeout: Duration,
    pub requests_max: u32,
    pub streams_max: u32,
    pub head_bytes_max: u32,
    pub threads: Option<usize>,
    pub per_thread: usize,
}

/// What a proxy in front may tell about its clients.
#[derive(Clone, Debug, Default)]
pub struct Forwarding {
    pub uses_headers: bool,
    pub uses_address_header: bool,
    pub appends_address: bool,
    pub address_header: Option<String>,
    pub host_header: Option<String>,
    /// All if empty.
    pub trusted: Vec<IpRange>,
    pub uses_proxy_protocol: bool,
    pub proxy_protocol_timeout: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Headers {
    /// ConfigMaps with headers.
    pub for_clients: Option<Reference>,
    pub for_pods: Option<Reference>,
    pub hidden: Vec<String>,
    pub passes_server: bool,
    pub names_server: bool,
    pub allows_underscores: bool,
    pub allows_any_name: bool,
    pub tells_uri: bool,
    pub omits_request_id: bool,
    pub default_type: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Blocked {
    pub ranges: Vec<IpRange>,
    pub agents: Vec<Searched>,
    pub referers: Vec<Searched>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    pub omits_hsts: bool,
    pub hsts_seconds: u64,
    pub hsts_omits_subdomains: bool,
    pub hsts_preload: bool,
    pub omits_http2: bool,
    pub omits_tickets: bool,
    pub omits_cache: bool,
    pub record_bytes: Option<usize>,
    pub rejects_unknown_names: bool,
    pub default_certificate: Option<Reference>,
}

/// The limits of kept connections to pods.
#[derive(Clone, Copy, Debug)]
pub struct Pool {
    pub idle_max: usize,
    pub idle_timeout: Duration,
    pub requests_max: u32,
    pub age_max: Duration,
}

#[derive(Clone, Copy, Debug)]
pub struct Streams {
    pub idle_timeout: Duration,
    pub tries_next: bool,
    /// 0 is no limit.
    pub tries: u32,
    pub tries_within: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Log {
    pub is_off: bool,
    pub omits_requests: bool,
    pub omits_streams: bool,
    /// Whether it has the requests that no rule matches.
    pub has_unmatched: bool,
    pub skipped: Vec<Searched>,
    pub request_format: Template,
    pub stream_format: Template,
    pub escapes_json: bool,
    pub escapes_nothing: bool,
    pub uses_syslog: bool,
    pub syslog: (String, u16),
}

#[derive(Clone, Debug)]
pub struct Compression {
    pub is_on: bool,
    pub level: u32,
    pub bytes_min: u64,
    pub types: String,
    pub except_agents: Option<Searched>,
}

impl Default for Config {
    fn default() -> Config {
        let mut defaults = Options::default();
        (defaults.retries.after_sending, defaults.tls.prefers_own_order) = (true, true);
        let compression = |level: u32, bytes_min: u64| Compression {
            is_on: false,
            level,
            bytes_min,
            types: COMPRESSED_TYPES.into(),
            except_agents: None,
        };
        let seconds = Duration::from_secs;
        Config {
            defaults,
            global_auth: ExternalAuth::default(),
            http_snippet: Snippet::default(),
            server_snippet: Snippet::default(),
            location_snippet: Snippet::default(),
            tenants: Tenants::default(),
            connections: Connections {
                head_timeout: seconds(75),
                body_timeout: None,
                idle_timeout: seconds(75),
                requests_max: u32::MAX,
                streams_max: 128,
                head_bytes_max: 400 << 10,
                threads: None,
                per_thread: 16_384,
            },
            forwarding: Forwarding { proxy_protocol_timeout: seconds(5), ..Forwarding::default() },
            headers: Headers::default(),
            blocked: Blocked::default(),
            tls: Tls { hsts_seconds: 31_536_000, ..Tls::default() },
            pool: Pool { idle_max: 320, idle_timeout: seconds(60), requests_max: 10_000, age_max: seconds(3600) },
            streams: Streams { idle_timeout: seconds(600), tries_next: true, tries: 3, tries_within: seconds(600) },
            log: Log {
                request_format: REQUEST_FORMAT.into(),
                stream_format: STREAM_FORMAT.into(),
                syslog: (String::new(), 514),
                ..Log::default()
            },
            gzip: compression(1, 256),
            brotli: compression(4, 20),
            plain_paths: vec![ACME_CHALLENGES.into()],
            open_paths: vec![ACME_CHALLENGES.into()],
            redirect_code: 308,
            limit_statuses: (503, 503),
            limit_key: None,
            retries_non_idempotent: false,
            default_backend: None,
        }
    }
}

impl Config {
    /// The settings, and what is wrong with them.
    pub fn parse(data: &BTreeMap<String, String>) -> (Config, Vec<String>) {
        let (mut config, mut of_auth, mut problems) = (Config::default(), Options::default(), Vec::new());
        for (key, value) in data {
            let (key, value) = (key.as_str(), value.trim());
            let outcome = match (key, KEYS.iter().find(|(known, _)| *known == key)) {
                _ if value.is_empty() && !key.ends_with("-locations") => Ok(()),
                (_, Some((_, set))) => {
                    set(&mut config, value).map_err(|expected| Problem::of_value(key, value, expected))
                }
                ("http-snippet", _) => read_snippet(&mut config.http_snippet, key, value),
                ("server-snippet", _) => read_snippet(&mut config.server_snippet, key, value),
                ("location-snippet", _) => read_snippet(&mut config.location_snippet, key, value),
                _ if key.starts_with("global-auth-") => of_auth.set(&key["global-".len()..], value),
                _ if DEFAULTS_OF_ANNOTATIONS.iter().any(|beginning| key.starts_with(beginning)) => {
                    config.defaults.set(key, value)
                }
                _ => super::verdicts::judge(key, value),
            };
            if let Err(Problem { text, closes }) = outcome {
                config.defaults.is_closed |= closes;
                problems.push(format!("setting \"{key}\"{text}"));
            }
        }
        let unknown = config.log.request_format.own_variables().chain(config.log.stream_format.own_variables());
        problems.extend(unknown.map(|name| format!("the log's variable {name:?} is empty unless a snippet sets it")));
        (Config { global_auth: of_auth.external_auth, ..config }, problems)
    }

    /// The setting that forbids an annotation.
    pub(super) fn forbids(&self, name: &str, value: &str) -> Option<&'static str> {
        let tenants = &self.tenants;
        [
            (tenants.forbids_snippets && name.ends_with("-snippet"), "allow-snippet-annotations"),
            (tenants.risk_max.is_some_and(|most| risk(name) > most), "annotations-risk-level"),
            (tenants.forbidden_words.iter().any(|word| value.contains(word)), "annotation-value-word-blocklist"),
        ]
        .into_iter()
        .find_map(|(forbids, setting)| forbids.then_some(setting))
    }
}

/// As the manual of ingress-nginx rates annotations.
fn risk(name: &str) -> u8 {
    const HIGH: &str = "auth-signin auth-tls-error-page auth-tls-match-cn auth-url mirror-host mirror-target \
        modsecurity-transaction-id proxy-ssl-name server-alias upstream-hash-by";
    const MEDIUM: &str = "affinity-mode allowlist-source-range app-root auth-cache-duration auth-cache-key \
        auth-proxy-set-headers auth-realm auth-request-redirect auth-response-headers auth-secret \
        auth-signin-redirect-param auth-tls-secret auth-tls-verify-client canary-by-cookie \
        canary-by-header canary-by-header-pattern canary-by-header-value cors-allow-headers \
        cors-allow-methods cors-allow-origin cors-expose-headers custom-headers denylist-source-range \
        fastcgi-index fastcgi-params-configmap force-ssl-redirect opentelemetry-operation-name \
        permanent-redirect preserve-trailing-slash proxy-body-size proxy-cookie-domain \
        proxy-cookie-path proxy-next-upstream proxy-redirect-from proxy-redirect-to proxy-ssl-ciphers \
        proxy-ssl-secret rewrite-target session-cookie-domain session-cookie-expires \
        session-cookie-max-age session-cookie-name session-cookie-path temporal-redirect \
        x-forwarded-prefix";
    let is_in = |names: &str| names.split(' ').any(|known| known == name);
    [(name.ends_with("-snippet"), 3), (is_in(HIGH), 2), (is_in(MEDIUM), 1)]
        .into_iter()
        .find_map(|(is_it, risk)| is_it.then_some(risk))
        .unwrap_or(0)
}
