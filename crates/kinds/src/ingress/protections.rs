//! Which annotations keep clients away. If such an annotation cannot be applied, the Ingress refuses all requests.

/// The beginnings of their names, so that most misspelled ones count, too.
const PROTECTING: &[&str] = &[
    "auth-",
    "whitelist",
    "allowlist",
    "denylist",
    "blacklist",
    "block-",
    "proxy-real-ip-cidr",
    "limit-rp",
    "limit-connections",
    "force-ssl-redirect",
    "use-regex",
    "proxy-ssl-secret",
    "proxy-ssl-verify",
    "proxy-ssl-name",
    "modsecurity-snippet",
];

/// Authentication is no weaker without these.
const TUNING: &[&str] = &[
    "auth-always-set-cookie",
    "auth-cache-",
    "auth-keepalive",
    "auth-realm",
    "auth-request-redirect",
    "auth-signin",
    "auth-tls-error-page",
    "auth-tls-pass-certificate",
];

/// Whether an annotation, named without its prefix, may restrict access.
pub(super) fn protects(name: &str, value: &str) -> bool {
    match name {
        "configuration-snippet" | "server-snippet" | "auth-snippet" | "location-snippet" => {
            super::snippet::Snippet::parse(value).map_or(true, |snippet| snippet.decides())
        }
        "http-snippet" => ["deny", "auth_", "ssl_verify_client"].iter().any(|word| value.contains(word)),
        "enable-modsecurity" | "enable-owasp-core-rules" | "enable-owasp-modsecurity-crs" => {
            super::values::boolean(value) != Ok(false)
        }
        // The default would send plain text.
        "backend-protocol" => !value.is_empty(),
        "permanent-redirect" | "temporal-redirect" => !value.is_empty(),
        _ => begins_with_any(name, PROTECTING) && !begins_with_any(name, TUNING),
    }
}

fn begins_with_any(word: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| word.starts_with(beginning))
}
