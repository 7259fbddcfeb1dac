//! The annotations and settings of ingress-nginx that set no option: those that Stead does not need, and those that it
//! refuses.

use super::read::Problem;

/// `docs/ingress.md` says why their purpose is met without them.
const NEEDLESS: &[&str] = &[
    "proxy-busy-buffers-size",
    "client-header-buffer-size",
    "http2-max-field-size",
    "grpc-buffer-size-kb",
    "map-hash-bucket-size",
    "server-name-hash-max-size",
    "server-name-hash-bucket-size",
    "proxy-headers-hash-max-size",
    "proxy-headers-hash-bucket-size",
    "variables-hash-bucket-size",
    "variables-hash-max-size",
    "ssl-session-cache-size",
    "access-log-params",
    "enable-multi-accept",
    "max-worker-open-files",
    "reuse-port",
    "enable-aio-write",
    "worker-cpu-affinity",
    "worker-shutdown-timeout",
    "enable-serial-reloads",
    "auth-keepalive",
    "auth-keepalive-requests",
    "auth-keepalive-timeout",
    "auth-keepalive-share-vars",
    "http2-push-preload",
    "http2-max-requests",
    "use-geoip",
    "access-log-path",
    "http-access-log-path",
    "stream-access-log-path",
    "error-log-path",
    "nginx-status-ipv4-whitelist",
    "nginx-status-ipv6-whitelist",
    "disable-ipv6",
    "disable-ipv6-dns",
    "ssl-dh-param",
    "proxy-ssl-location-only",
    "strict-validate-path-type",
    "forwarded-for-proxy-protocol-header",
    "proxy-stream-responses",
];

/// A reason and its names. `*` stands for any ending.
const REFUSED: &[(&str, &[&str])] = &[
    ("Stead has no Lua", &["lua-shared-dicts"]),
    (
        "Stead has no ModSecurity",
        &["enable-modsecurity", "enable-owasp-core-rules", "enable-owasp-modsecurity-crs", "modsecurity-*"],
    ),
    ("Stead has no tracing", &["enable-opentelemetry", "opentelemetry-*", "otel-*", "otlp-*", "jaeger-*"]),
    ("Stead has no FastCGI", &["fastcgi-*"]),
    ("it is free-form configuration of nginx", &["main-snippet", "stream-snippet"]),
    ("it needs MaxMind's databases", &["use-geoip2", "geoip2-autoreload-in-minutes"]),
    ("Stead has no OCSP stapling and no early data", &["enable-ocsp", "ssl-early-data"]),
    (
        "each machine makes its own ticket keys, and replaces them every six hours",
        &["ssl-session-ticket-key", "ssl-session-timeout"],
    ),
    ("use `stead up --listen-address`", &["bind-address"]),
    ("use `stead up --log-level`", &["error-log-level", "debug-connections", "enable-auth-access-log"]),
];

pub(super) fn judge(name: &str, value: &str) -> Result<(), Problem> {
    let is_meant =
        |known: &&str| known.strip_suffix('*').map_or(*known == name, |beginning| name.starts_with(beginning));
    match REFUSED.iter().find(|(_, names)| names.iter().any(is_meant)) {
        Some(_) if value == "false" => Ok(()),
        Some((why, _)) => Err(Problem::new(name, value, &format!(" is not supported: {why}"))),
        None if NEEDLESS.contains(&name) => Ok(()),
        None => Err(Problem::new(name, value, " is not supported")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingress::{annotations, config_keys};

    #[test]
    fn the_manual_has_the_verdict_of_each_name() {
        let manual = include_str!("../../../../docs/ingress.md");
        let working = annotations::ANNOTATIONS.iter().map(|one| one.0).chain(config_keys::KEYS.iter().map(|one| one.0));
        let refused = REFUSED.iter().flat_map(|one| one.1).copied();
        for (verdict, names) in
            [("| works", working.collect()), ("| not needed", NEEDLESS.to_vec()), ("| refused", refused.collect())]
        {
            for name in names {
                assert!(
                    manual.lines().any(|line| line.starts_with(verdict) && line.contains(&format!("`{name}`"))),
                    "{name}"
                );
            }
        }
    }
}
