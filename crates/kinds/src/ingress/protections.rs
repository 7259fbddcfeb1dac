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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snippet_protects_unless_all_its_directives_are_known_not_to() {
        for snippet in [
            "",
            "more_set_headers \"Content-Security-Policy: default-src 'self'; deny all\"; # deny all;",
            "proxy_set_header Upgrade $http_upgrade;\nproxy_read_timeout 1h;",
        ] {
            assert!(!protects("configuration-snippet", snippet), "{snippet}");
        }
        for snippet in [
            "deny all;",
            "gzip on;deny all;",
            "gzip on; # note\nreturn 403;",
            "add_header a b#; deny all;",
            "add_header a b'; deny all; #';",
            "location /a { internal; }",
            "proxy_set_header X-User \"\";",
            "proxy_set_header X-Forwarded-User \"\";",
            "add_header a \"b;",
            "gzip on",
        ] {
            assert!(protects("server-snippet", snippet), "{snippet}");
        }
    }
}
