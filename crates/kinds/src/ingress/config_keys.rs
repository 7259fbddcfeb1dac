//! The keys of the controller's ConfigMap, each with a function that sets its setting.

use super::config::Config;
use super::upstream::Searched;
use super::values::*;

type Setter = fn(&mut Config, &str) -> Result<(), &'static str>;

/// The beginnings of the annotations whose defaults the ConfigMap may set, under the same name.
pub(super) const DEFAULTS_OF_ANNOTATIONS: &[&str] = &[
    "proxy-",
    "upstream-hash-by",
    "limit-rate",
    "client-body-buffer-size",
    "ssl-ciphers",
    "ssl-redirect",
    "force-ssl-redirect",
    "load-balance",
    "service-upstream",
    "custom-http-errors",
    "disable-proxy-intercept-errors",
    "whitelist-source-range",
    "allowlist-source-range",
    "denylist-source-range",
    "relative-redirects",
    "use-port-in-redirects",
    "preserve-trailing-slash",
    "app-root",
];

pub(super) const KEYS: &[(&str, Setter)] = &[
    ("allow-cross-namespace-resources", |c, v| put(&mut c.tenants.cross_namespaces, boolean(v)?)),
    ("allow-snippet-annotations", |c, v| put(&mut c.tenants.forbids_snippets, !boolean(v)?)),
    ("annotations-risk-level", |c, v| {
        put(
            &mut c.tenants.risk_max,
            Some(
                one_of(v, &[("Low", 0), ("Medium", 1), ("High", 2), ("Critical", 3)])
                    .ok_or("Low, Medium, High or Critical")?,
            ),
        )
    }),
    ("annotation-value-word-blocklist", |c, v| put(&mut c.tenants.forbidden_words, each(v, header_value)?)),
    ("global-allowed-response-headers", |c, v| put(&mut c.tenants.response_headers, each(v, token)?)),
    ("client-header-timeout", |c, v| put(&mut c.connections.head_timeout, seconds(v)?)),
    ("client-body-timeout", |c, v| put(&mut c.connections.body_timeout, Some(seconds(v)?))),
    ("keep-alive", |c, v| put(&mut c.connections.idle_timeout, time(v)?)),
    ("keep-alive-requests", |c, v| put(&mut c.connections.requests_max, number(v)?)),
    ("http2-max-concurrent-streams", |c, v| put(&mut c.connections.streams_max, number::<u32>(v)?.max(1))),
    ("large-client-header-buffers", |c, v| put(&mut c.connections.head_bytes_max, head_bytes(v)?)),
    ("http2-max-header-size", |c, v| put(&mut c.connections.head_bytes_max, head_bytes(v)?)),
    ("worker-processes", |c, v| put(&mut c.connections.threads, (v != "auto").then(|| number(v)).transpose()?)),
    ("max-worker-connections", |c, v| put(&mut c.connections.per_thread, limit(v)?.unwrap_or(u32::MAX) as usize)),
    ("use-forwarded-headers", |c, v| put(&mut c.forwarding.uses_headers, boolean(v)?)),
    ("enable-real-ip", |c, v| put(&mut c.forwarding.uses_address_header, boolean(v)?)),
    ("compute-full-forwarded-for", |c, v| put(&mut c.forwarding.appends_address, boolean(v)?)),
    ("forwarded-for-header", |c, v| put(&mut c.forwarding.address_header, Some(token(v)?))),
    ("forwarded-host-header", |c, v| put(&mut c.forwarding.host_header, Some(token(v)?))),
    ("proxy-real-ip-cidr", |c, v| put(&mut c.forwarding.trusted, each(v, range)?)),
    ("use-proxy-protocol", |c, v| put(&mut c.forwarding.uses_proxy_protocol, boolean(v)?)),
    ("proxy-protocol-header-timeout", |c, v| put(&mut c.forwarding.proxy_protocol_timeout, time(v)?)),
    ("add-headers", |c, v| put(&mut c.headers.for_clients, Some(reference(v)?))),
    ("proxy-set-headers", |c, v| put(&mut c.headers.for_pods, Some(reference(v)?))),
    ("hide-headers", |c, v| put(&mut c.headers.hidden, each(&v.to_ascii_lowercase(), token)?)),
    ("allow-backend-server-header", |c, v| put(&mut c.headers.passes_server, boolean(v)?)),
    ("server-tokens", |c, v| put(&mut c.headers.names_server, boolean(v)?)),
    ("enable-underscores-in-headers", |c, v| put(&mut c.headers.allows_underscores, boolean(v)?)),
    ("ignore-invalid-headers", |c, v| put(&mut c.headers.allows_any_name, !boolean(v)?)),
    ("proxy-add-original-uri-header", |c, v| put(&mut c.headers.tells_uri, boolean(v)?)),
    ("generate-request-id", |c, v| put(&mut c.headers.omits_request_id, !boolean(v)?)),
    ("default-type", |c, v| put(&mut c.headers.default_type, Some(header_value(v)?))),
    ("block-cidrs", |c, v| put(&mut c.blocked.ranges, each(v, range)?)),
    ("block-user-agents", |c, v| put(&mut c.blocked.agents, searched(v)?)),
    ("block-referers", |c, v| put(&mut c.blocked.referers, searched(v)?)),
    ("hsts", |c, v| put(&mut c.tls.omits_hsts, !boolean(v)?)),
    ("hsts-max-age", |c, v| put(&mut c.tls.hsts_seconds, number(v)?)),
    ("hsts-include-subdomains", |c, v| put(&mut c.tls.hsts_omits_subdomains, !boolean(v)?)),
    ("hsts-preload", |c, v| put(&mut c.tls.hsts_preload, boolean(v)?)),
    ("use-http2", |c, v| put(&mut c.tls.omits_http2, !boolean(v)?)),
    ("ssl-protocols", |c, v| c.defaults.tls.set_versions(v)),
    ("ssl-ecdh-curve", |c, v| c.defaults.tls.set_curves(v)),
    ("ssl-session-tickets", |c, v| put(&mut c.tls.omits_tickets, !boolean(v)?)),
    ("ssl-session-cache", |c, v| put(&mut c.tls.omits_cache, !boolean(v)?)),
    ("ssl-buffer-size", |c, v| put(&mut c.tls.record_bytes, Some(size(v)?.clamp(512, 16 << 10) as usize))),
    ("ssl-reject-handshake", |c, v| put(&mut c.tls.rejects_unknown_names, boolean(v)?)),
    ("default-ssl-certificate", |c, v| put(&mut c.tls.default_certificate, Some(reference(v)?))),
    ("default-backend-service", |c, v| put(&mut c.default_backend, Some(reference(v)?))),
    ("upstream-keepalive-connections", |c, v| put(&mut c.pool.idle_max, number(v)?)),
    ("upstream-keepalive-timeout", |c, v| put(&mut c.pool.idle_timeout, time(v)?)),
    ("upstream-keepalive-requests", |c, v| put(&mut c.pool.requests_max, number(v)?)),
    ("upstream-keepalive-time", |c, v| put(&mut c.pool.age_max, time(v)?)),
    ("proxy-stream-timeout", |c, v| put(&mut c.streams.idle_timeout, time(v)?)),
    ("proxy-stream-next-upstream", |c, v| put(&mut c.streams.tries_next, boolean(v)?)),
    ("proxy-stream-next-upstream-tries", |c, v| put(&mut c.streams.tries, number(v)?)),
    ("proxy-stream-next-upstream-timeout", |c, v| put(&mut c.streams.tries_within, time(v)?)),
    ("disable-access-log", |c, v| put(&mut c.log.is_off, boolean(v)?)),
    ("disable-http-access-log", |c, v| put(&mut c.log.omits_requests, boolean(v)?)),
    ("disable-stream-access-log", |c, v| put(&mut c.log.omits_streams, boolean(v)?)),
    ("enable-access-log-for-default-backend", |c, v| put(&mut c.log.has_unmatched, boolean(v)?)),
    ("skip-access-log-urls", |c, v| put(&mut c.log.skipped, searched(v)?)),
    ("log-format-upstream", |c, v| put(&mut c.log.request_format, v.into())),
    ("log-format-stream", |c, v| put(&mut c.log.stream_format, v.into())),
    ("log-format-escape-json", |c, v| put(&mut c.log.escapes_json, boolean(v)?)),
    ("log-format-escape-none", |c, v| put(&mut c.log.escapes_nothing, boolean(v)?)),
    ("enable-syslog", |c, v| put(&mut c.log.uses_syslog, boolean(v)?)),
    ("syslog-host", |c, v| put(&mut c.log.syslog.0, header_value(v)?)),
    ("syslog-port", |c, v| put(&mut c.log.syslog.1, number(v)?)),
    ("use-gzip", |c, v| put(&mut c.gzip.is_on, boolean(v)?)),
    ("gzip-level", |c, v| put(&mut c.gzip.level, number::<u32>(v)?.clamp(1, 9))),
    ("gzip-min-length", |c, v| put(&mut c.gzip.bytes_min, size(v)?)),
    ("gzip-types", |c, v| put(&mut c.gzip.types, v.into())),
    ("gzip-disable", |c, v| {
        put(&mut c.gzip.except_agents, Searched::parse(&format!("~*{}", v.replace("msie6", r"MSIE [4-6]\.")))?)
    }),
    ("enable-brotli", |c, v| put(&mut c.brotli.is_on, boolean(v)?)),
    ("brotli-level", |c, v| put(&mut c.brotli.level, number::<u32>(v)?.min(11))),
    ("brotli-min-length", |c, v| put(&mut c.brotli.bytes_min, size(v)?)),
    ("brotli-types", |c, v| put(&mut c.brotli.types, v.into())),
    ("no-tls-redirect-locations", |c, v| put(&mut c.plain_paths, each(v, path)?)),
    ("no-auth-locations", |c, v| put(&mut c.open_paths, each(v, path)?)),
    ("http-redirect-code", |c, v| put(&mut c.redirect_code, redirect_code(v)?)),
    ("limit-req-status-code", |c, v| put(&mut c.limit_statuses.0, status(v)?)),
    ("limit-conn-status-code", |c, v| put(&mut c.limit_statuses.1, status(v)?)),
    ("limit-conn-zone-variable", |c, v| put(&mut c.limit_key, Some(variables(v)?))),
    ("retry-non-idempotent", |c, v| put(&mut c.retries_non_idempotent, boolean(v)?)),
];

/// `4 8k`: a number of buffers and their size.
fn head_bytes(text: &str) -> Result<u32, &'static str> {
    let (count, each) = text.split_once(' ').unwrap_or(("1", text));
    Ok(number::<u64>(count)?.saturating_mul(size(each.trim())?).clamp(8 << 10, 16 << 20) as u32)
}

fn searched(text: &str) -> Result<Vec<Searched>, &'static str> {
    Ok(each(text, Searched::parse)?.into_iter().flatten().collect())
}
