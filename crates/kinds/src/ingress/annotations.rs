//! The annotations that the built-in ingress controller supports, each with a function that sets its option.

use super::options::{Options, Protocol, SameSite, VerifyClient};
use super::pattern;
use super::upstream::{Replacement, Searched, unquoted};
use super::values::*;

/// Sets an option from the value of an annotation. The error completes the sentence "… is not a number".
pub(super) type Setter = fn(&mut Options, &str) -> Result<(), &'static str>;

pub(super) fn setter(name: &str) -> Option<Setter> {
    ANNOTATIONS.iter().find(|(known, _)| *known == name).map(|(_, set)| *set)
}

pub(super) const POD_SETTER: Setter = |o, v| put(&mut o.pod, filled(v)?);

pub(super) const ANNOTATIONS: &[(&str, Setter)] = &[
    ("affinity", |o, v| match v {
        "cookie" => put(&mut o.affinity.is_on, true),
        _ => Err("\"cookie\", the only kind of affinity"),
    }),
    ("affinity-mode", |o, v| {
        let is_persistent = one_of(v, &[("balanced", false), ("persistent", true)]);
        put(&mut o.affinity.persistent, is_persistent.ok_or("\"balanced\" or \"persistent\"")?)
    }),
    ("affinity-canary-behavior", |o, v| {
        let is_sticky = one_of(v, &[("sticky", true), ("legacy", false)]);
        put(&mut o.affinity.canary_sticky, is_sticky.ok_or("\"sticky\" or \"legacy\"")?)
    }),
    ("session-cookie-name", |o, v| put(&mut o.affinity.name, token(v)?)),
    ("session-cookie-expires", |o, v| put(&mut o.affinity.expires, Some(number(v)?))),
    ("session-cookie-max-age", |o, v| put(&mut o.affinity.max_age, Some(number(v)?))),
    ("session-cookie-path", |o, v| put(&mut o.affinity.path, attribute(v)?)),
    ("session-cookie-domain", |o, v| put(&mut o.affinity.domain, attribute(v)?)),
    ("session-cookie-samesite", |o, v| {
        let known = [("none", SameSite::None), ("lax", SameSite::Lax), ("strict", SameSite::Strict)];
        let given = one_of(&v.to_ascii_lowercase(), &known).ok_or("None, Lax or Strict")?;
        put(&mut o.affinity.same_site, Some(given))
    }),
    ("session-cookie-conditional-samesite-none", |o, v| put(&mut o.affinity.conditional_same_site_none, boolean(v)?)),
    ("session-cookie-secure", |o, v| put(&mut o.affinity.secure, boolean(v)?)),
    ("session-cookie-change-on-failure", |o, v| put(&mut o.affinity.change_on_failure, boolean(v)?)),
    // Obsolete: selected the digest in the cookie, and has no effect.
    ("session-cookie-hash", |_, _| Ok(())),
    ("rewrite-target", |o, v| put(&mut o.rewrite_target, filled(v)?.as_deref().map(Into::into))),
    ("use-regex", |o, v| put(&mut o.use_regex, boolean(v)?)),
    ("app-root", |o, v| put(&mut o.app_root, Some(path(v)?))),
    ("permanent-redirect", |o, v| put(&mut o.redirect.permanent, Some(url(v)?))),
    ("permanent-redirect-code", |o, v| put(&mut o.redirect.permanent_code, redirect_code(v)?)),
    ("temporal-redirect", |o, v| put(&mut o.redirect.temporal, Some(url(v)?))),
    ("temporal-redirect-code", |o, v| put(&mut o.redirect.temporal_code, redirect_code(v)?)),
    ("ssl-redirect", |o, v| put(&mut o.ssl_redirect, boolean(v)?)),
    ("force-ssl-redirect", |o, v| put(&mut o.force_ssl_redirect, boolean(v)?)),
    ("preserve-trailing-slash", |o, v| put(&mut o.preserve_trailing_slash, boolean(v)?)),
    ("auth-type", |o, v| {
        o.basic_auth.is_digest = one_of(v, &[("basic", false), ("digest", true)]).ok_or("\"basic\" or \"digest\"")?;
        put(&mut o.basic_auth.is_on, true)
    }),
    ("auth-secret", |o, v| put(&mut o.basic_auth.secret, Some(reference(v)?))),
    ("auth-secret-type", |o, v| {
        let is_map = one_of(v, &[("auth-file", false), ("auth-map", true)]);
        put(&mut o.basic_auth.is_map, is_map.ok_or("\"auth-file\" or \"auth-map\"")?)
    }),
    ("auth-realm", |o, v| put(&mut o.basic_auth.realm, header_value(v)?)),
    ("auth-url", |o, v| put(&mut o.external_auth.url, Some(url(v)?))),
    ("auth-method", |o, v| put(&mut o.external_auth.method, Some(token(v)?))),
    ("auth-signin", |o, v| put(&mut o.external_auth.signin, Some(url(v)?))),
    ("auth-signin-redirect-param", |o, v| put(&mut o.external_auth.signin_parameter, Some(token(v)?))),
    ("auth-response-headers", |o, v| put(&mut o.external_auth.response_headers, each(v, token)?)),
    ("auth-tls-secret", |o, v| put(&mut o.client_certificate.authorities, Some(reference(v)?))),
    ("auth-tls-verify-client", |o, v| {
        let known = [
            ("on", VerifyClient::Required),
            ("off", VerifyClient::Off),
            ("optional", VerifyClient::Optional),
            ("optional_no_ca", VerifyClient::Reported),
        ];
        let given = one_of(v, &known).ok_or("\"on\", \"off\", \"optional\" or \"optional_no_ca\"")?;
        put(&mut o.client_certificate.verify, given)
    }),
    ("auth-tls-verify-depth", |o, v| put(&mut o.client_certificate.depth, number(v)?)),
    ("auth-tls-error-page", |o, v| put(&mut o.client_certificate.error_page, Some(url(v)?))),
    ("auth-tls-pass-certificate-to-upstream", |o, v| put(&mut o.client_certificate.pass_on, boolean(v)?)),
    ("auth-tls-match-cn", |o, v| {
        let pattern = v.starts_with("CN=").then(|| pattern::header(v).ok()).flatten();
        put(&mut o.client_certificate.subject, Some(pattern.ok_or("CN= and a regular expression")?))
    }),
    ("satisfy", |o, v| {
        put(&mut o.satisfy_any, one_of(v, &[("any", true), ("all", false)]).ok_or("\"any\" or \"all\"")?)
    }),
    ("enable-cors", |o, v| put(&mut o.cors.is_on, boolean(v)?)),
    ("cors-allow-origin", |o, v| put(&mut o.cors.origins, each(v, header_value)?)),
    ("cors-allow-methods", |o, v| put(&mut o.cors.methods, header_value(v)?)),
    ("cors-allow-headers", |o, v| put(&mut o.cors.headers, header_value(v)?)),
    ("cors-expose-headers", |o, v| put(&mut o.cors.expose, header_value(v)?)),
    ("cors-allow-credentials", |o, v| put(&mut o.cors.credentials, boolean(v)?)),
    ("cors-max-age", |o, v| put(&mut o.cors.max_age, number(v)?)),
    ("canary", |o, v| put(&mut o.canary.is_on, boolean(v)?)),
    ("canary-weight", |o, v| put(&mut o.canary.weight, number(v)?)),
    ("canary-weight-total", |o, v| put(&mut o.canary.weight_total, number::<u32>(v)?.max(1))),
    ("canary-by-header", |o, v| put(&mut o.canary.header, Some(token(v)?))),
    ("canary-by-header-value", |o, v| put(&mut o.canary.header_value, filled(v)?)),
    ("canary-by-header-pattern", |o, v| {
        pattern::header(v).map_err(|_| "a regular expression that is understood")?;
        put(&mut o.canary.header_pattern, filled(v)?)
    }),
    ("canary-by-cookie", |o, v| put(&mut o.canary.cookie, Some(token(v)?))),
    ("limit-rps", |o, v| put(&mut o.limits.per_second, limit(v)?)),
    ("limit-rpm", |o, v| put(&mut o.limits.per_minute, limit(v)?)),
    ("limit-connections", |o, v| put(&mut o.limits.connections, limit(v)?)),
    ("limit-burst-multiplier", |o, v| put(&mut o.limits.burst, number::<u32>(v)?.max(1))),
    ("limit-whitelist", |o, v| put(&mut o.limits.exempt, each(v, range)?)),
    ("limit-allowlist", |o, v| put(&mut o.limits.exempt, each(v, range)?)),
    ("whitelist-source-range", |o, v| put(&mut o.allowed, each(v, range)?)),
    ("allowlist-source-range", |o, v| put(&mut o.allowed, each(v, range)?)),
    ("denylist-source-range", |o, v| put(&mut o.denied, each(v, range)?)),
    ("proxy-body-size", |o, v| put(&mut o.body_max, Some(size(v)?).filter(|size| *size > 0))),
    ("proxy-connect-timeout", |o, v| put(&mut o.connect_timeout, seconds(v)?)),
    ("proxy-send-timeout", |o, v| put(&mut o.send_timeout, seconds(v)?)),
    ("proxy-read-timeout", |o, v| put(&mut o.read_timeout, seconds(v)?)),
    ("proxy-next-upstream-tries", |o, v| {
        // As in ingress-nginx, 0 means no limit.
        put(&mut o.tries, Some(number(v)?).filter(|tries| *tries > 0).unwrap_or(u32::MAX))
    }),
    ("backend-protocol", |o, v| {
        let known = [
            ("HTTP", Protocol::Http),
            ("HTTPS", Protocol::Https),
            ("AUTO_HTTP", Protocol::AsClient),
            ("GRPC", Protocol::Grpc),
            ("GRPCS", Protocol::Grpcs),
        ];
        put(&mut o.protocol, one_of(&v.to_ascii_uppercase(), &known).ok_or("HTTP, HTTPS, AUTO_HTTP, GRPC or GRPCS")?)
    }),
    ("proxy-ssl-secret", |o, v| put(&mut o.proxy_ssl.secret, Some(reference(v)?))),
    ("proxy-ssl-verify", |o, v| put(&mut o.proxy_ssl.verifies, switch(v)?)),
    ("proxy-ssl-verify-depth", |o, v| put(&mut o.proxy_ssl.depth, number::<usize>(v)?.max(1))),
    ("proxy-ssl-name", |o, v| {
        let is_name = !v.is_empty() && v.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        put(&mut o.proxy_ssl.name, Some(is_name.then(|| v.to_owned()).ok_or("a host name")?))
    }),
    ("proxy-ssl-server-name", |o, v| put(&mut o.proxy_ssl.sends_name, switch(v)?)),
    ("upstream-vhost", |o, v| put(&mut o.upstream_vhost, Some(header_value(v)?.as_str().into()))),
    ("x-forwarded-prefix", |o, v| put(&mut o.forwarded_prefix, Some(header_value(v)?.as_str().into()))),
    ("custom-headers", |o, v| put(&mut o.custom_headers, Some(reference(v)?))),
    ("server-alias", |o, v| put(&mut o.aliases, each(v, host)?)),
    ("upstream-hash-by", |o, v| put(&mut o.balancing.hash_by, Some(variables(v)?))),
    ("upstream-hash-by-subset", |o, v| put(&mut o.balancing.uses_subsets, boolean(v)?)),
    ("upstream-hash-by-subset-size", |o, v| put(&mut o.balancing.subset_size, number::<usize>(v)?.max(1))),
    ("load-balance", |o, v| {
        put(
            &mut o.balancing.by_latency,
            one_of(v, &[("round_robin", false), ("ewma", true)]).ok_or("\"round_robin\" or \"ewma\"")?,
        )
    }),
    ("service-upstream", |o, v| put(&mut o.balancing.by_service, boolean(v)?)),
    ("auth-always-set-cookie", |o, v| put(&mut o.external_auth.always_sets_cookie, boolean(v)?)),
    ("auth-cache-key", |o, v| put(&mut o.external_auth.cache_key, Some(variables(v)?).filter(|key| !key.is_empty()))),
    ("auth-cache-duration", |o, v| put(&mut o.external_auth.cache_lifetimes, each(v, lifetime)?)),
    ("auth-proxy-set-headers", |o, v| put(&mut o.external_auth.headers_from, Some(reference(v)?))),
    ("auth-request-redirect", |o, v| put(&mut o.external_auth.request_redirect, Some(variables(v)?))),
    ("enable-global-auth", |o, v| put(&mut o.skips_global_auth, !boolean(v)?)),
    ("client-body-buffer-size", |o, v| put(&mut o.buffering.request_memory, size(v)?)),
    ("proxy-request-buffering", |o, v| put(&mut o.buffering.of_requests, switch(v)?)),
    ("proxy-buffering", |o, v| put(&mut o.buffering.of_responses, switch(v)?)),
    ("proxy-buffers-number", |o, v| put(&mut o.buffering.buffers, number(v)?)),
    ("proxy-buffer-size", |o, v| put(&mut o.buffering.buffer_size, size(v)?)),
    ("proxy-max-temp-file-size", |o, v| put(&mut o.buffering.response_file, size(v)?)),
    ("connection-proxy-header", |o, v| put(&mut o.connection_header, Some(token(v)?))),
    ("proxy-http-version", |o, v| {
        put(&mut o.speaks_http_10, one_of(v, &[("1.0", true), ("1.1", false)]).ok_or("\"1.0\" or \"1.1\"")?)
    }),
    ("proxy-next-upstream", |o, v| o.retries.set(v)),
    ("proxy-next-upstream-timeout", |o, v| put(&mut o.retries.within, Some(time(v)?).filter(|time| !time.is_zero()))),
    ("custom-http-errors", |o, v| put(&mut o.error_pages.statuses, each(v, status)?)),
    ("default-backend", |o, v| put(&mut o.error_pages.service, Some(token(v)?))),
    ("disable-proxy-intercept-errors", |o, v| put(&mut o.error_pages.spares_pods, boolean(v)?)),
    ("enable-access-log", |o, v| put(&mut o.is_unlogged, !boolean(v)?)),
    ("enable-rewrite-log", |o, v| put(&mut o.logs_rewrites, boolean(v)?)),
    ("from-to-www-redirect", |o, v| put(&mut o.redirects_www, boolean(v)?)),
    ("relative-redirects", |o, v| put(&mut o.relative_redirects, boolean(v)?)),
    ("use-port-in-redirects", |o, v| put(&mut o.port_in_redirects, boolean(v)?)),
    ("limit-rate", |o, v| put(&mut o.rate_kib, number(v)?)),
    ("limit-rate-after", |o, v| put(&mut o.rate_after_kib, number(v)?)),
    ("mirror-target", |o, v| put(&mut o.mirror.target, Some(url(v)?))),
    ("mirror-host", |o, v| put(&mut o.mirror.host, Some(variables(v)?))),
    ("mirror-request-body", |o, v| put(&mut o.mirror.omits_body, !switch(v)?)),
    ("proxy-cookie-domain", |o, v| put(&mut o.cookie_domain, Replacement::parse(v)?)),
    ("proxy-cookie-path", |o, v| put(&mut o.cookie_path, Replacement::parse(v)?)),
    ("proxy-redirect-from", |o, v| put(&mut o.location.from, Searched::parse(v)?)),
    ("proxy-redirect-to", |o, v| put(&mut o.location.to, (v != "off").then(|| unquoted(v).into()))),
    ("proxy-ssl-ciphers", |o, v| o.proxy_ssl.policy.set_ciphers(v)),
    ("proxy-ssl-protocols", |o, v| o.proxy_ssl.policy.set_versions(v)),
    ("ssl-ciphers", |o, v| o.tls.set_ciphers(v)),
    ("ssl-prefer-server-ciphers", |o, v| put(&mut o.tls.prefers_own_order, boolean(v)?)),
    ("ssl-passthrough", |o, v| put(&mut o.passthrough, boolean(v)?)),
];

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::ingress::options::PREFIX;

    fn parse(pairs: &[(&str, &str)]) -> (Options, Vec<String>) {
        let annotations = pairs.iter().map(|(name, value)| (format!("{PREFIX}{name}"), *value)).collect();
        Options::parse(&annotations)
    }

    #[test]
    fn annotations_become_options() {
        let (options, problems) = parse(&[
            ("affinity", "cookie"),
            ("affinity-mode", "persistent"),
            ("session-cookie-name", "route"),
            ("session-cookie-samesite", "strict"),
            ("session-cookie-expires", "172800"),
            ("proxy-body-size", "8m"),
            ("proxy-read-timeout", "3600"),
            ("whitelist-source-range", "10.0.0.0/8, 192.0.2.7"),
        ]);
        assert_eq!(problems, Vec::<String>::new());
        assert!(options.affinity.is_on && options.affinity.persistent);
        assert_eq!((options.affinity.name.as_str(), options.affinity.expires), ("route", Some(172_800)));
        assert_eq!(options.affinity.same_site, Some(SameSite::Strict));
        assert_eq!((options.body_max, options.read_timeout), (Some(8 << 20), Duration::from_secs(3600)));
        let allowed = |address: &str| options.allowed.iter().any(|range| range.contains(address.parse().unwrap()));
        assert!(allowed("10.1.2.3") && allowed("192.0.2.7") && !allowed("192.0.2.8") && !allowed("::1"));
        assert_eq!(parse(&[("proxy-body-size", "0")]).0.body_max, None);
    }

    #[test]
    fn what_is_not_understood_is_told_and_changes_nothing() {
        let (options, problems) = parse(&[
            ("affinity", "ip"),
            ("proxy-read-timeout", "1h"),
            ("server-snippet", "gzip on;"),
            ("session-cookie-path", "/; Domain=example.com"),
            ("canary-weight", "10"),
        ]);
        assert_eq!(options.affinity, Options::default().affinity);
        assert_eq!(
            problems,
            [
                "annotation \"nginx.ingress.kubernetes.io/affinity\": \"ip\" is not \"cookie\", the only kind of affinity; it has no effect",
                "annotation \"nginx.ingress.kubernetes.io/proxy-read-timeout\": \"1h\" is not a number of seconds; it has no effect",
                "annotation \"nginx.ingress.kubernetes.io/server-snippet\": these directives have no effect: gzip",
                "annotation \"nginx.ingress.kubernetes.io/session-cookie-path\": \"/; Domain=example.com\" is not an attribute of a cookie; it has no effect",
                "the canary annotations need nginx.ingress.kubernetes.io/canary: \"true\"; they have no effect",
            ]
        );
    }

    #[test]
    fn nobody_comes_past_a_guard_that_is_not_understood() {
        for (name, value) in [
            ("auth-type", "ntlm"),
            ("auth-tls-match-cn", "anna"),
            ("denylist-source-range", "x"),
            ("configuration-snippet", "auth_request /a;"),
            ("enable-modsecurity", "true"),
            ("modsecurity-snippet", "SecRuleEngine On"),
            ("auth-uri", "http://a"),
            ("limit-rps", "1/s"),
            ("force-ssl-redirect", "yes"),
            ("auth-tls-verify-client", "on"),
            ("proxy-ssl-verify", "on"),
            ("backend-protocol", "TLS"),
        ] {
            let (options, problems) = parse(&[(name, value)]);
            assert!(options.is_closed && problems[0].ends_with("; all requests are refused"), "{problems:?}");
        }
        assert!(!parse(&[("enable-modsecurity", "false"), ("auth-cache-key", "$remote_user")]).0.is_closed);
        assert!(parse(&[("auth-type", "basic")]).0.is_closed, "without a Secret nobody has a password");
        assert!(!parse(&[("auth-type", "basic"), ("auth-secret", "users")]).0.is_closed);
    }
}
