//! A rule of an Ingress in the form that requests are held against.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::HTTPIngressPath;
use stead_api::Key;
use stead_kinds::ingress::options::{Canary, ProxySsl};
use stead_kinds::ingress::{Options, pattern};

/// One path of one host.
#[derive(Debug)]
pub struct Route {
    /// `_` for any.
    pub host: Box<str>,
    /// A digest of its Ingress, host and path.
    pub id: u64,
    /// As the Ingress has it, `/` if it has none.
    pub path: Box<str>,
    pub matcher: Matcher,
    pub settings: std::sync::Arc<Settings>,
    pub goal: Goal,
    /// Where error pages come from.
    pub fallback: Option<Box<Route>>,
    /// The Ingresses whose `server-snippet` holds for it.
    pub server_snippets: Vec<Arc<Settings>>,
    /// The variant that some requests get.
    pub canary: Option<Variant>,
    /// Whether any Ingress of the host has a `tls` section for it.
    pub has_tls: bool,
    /// The Ingress that verifies client certificates: the route's own, or another of its host.
    pub verified_by: Option<Arc<Settings>>,
    /// A protection of the path, the Ingress or the host cannot be applied: all requests get 503.
    pub is_closed: bool,
}

/// Where a route leads: a place in the table's list of backends. None: to no Service, so that it is answered with 503.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Goal(pub Option<usize>);

/// The canary of a route.
#[derive(Debug)]
pub struct Variant {
    pub goal: Goal,
    pub rules: Canary,
    pub pattern: Option<pattern::Pattern>,
}

/// What holds for all paths of an Ingress.
#[derive(Debug)]
pub struct Settings {
    pub ingress: Key,
    pub options: Options,
    /// The users of basic authentication and the digests of their passwords.
    pub users: BTreeMap<String, String>,
    /// The certificate authorities of clients. None: clients need no certificate.
    pub client_authorities: Option<ClientTrust>,
    pub backend_tls: Option<Arc<BackendTls>>,
    /// How the server of `mirror-target` is reached.
    pub mirror: Option<Arc<Settings>>,
    /// Headers for every answer.
    pub headers: Vec<(String, String)>,
    /// Something that is to keep requests away is missing or not understood: all get 503.
    pub is_closed: bool,
    /// What it names and is not there, in words.
    pub missing: Vec<String>,
}

/// `ca.crt` and `ca.crl` of an `auth-tls-secret`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTrust {
    pub authorities: Arc<[u8]>,
    pub revoked: Option<Arc<[u8]>>,
}

/// The `proxy-ssl-*` annotations, and the contents of their Secret.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendTls {
    pub options: ProxySsl,
    pub authorities: Arc<[u8]>,
    pub own: Option<super::Certificate>,
}

#[derive(Clone, Debug)]
pub enum Matcher {
    /// Everything.
    Any,
    Exact(Box<str>),
    /// Whole elements of the path: `/a` is the beginning of `/a/b` and not of `/ab`. Without the slash at its end.
    Prefix(Box<str>),
    Pattern(pattern::Pattern),
    /// An expression that is not understood stands for all paths with its beginning, in any case.
    Unknown(Box<str>),
}

impl Settings {
    /// Settings that need no other object.
    pub(crate) fn new(ingress: Key, options: Options) -> Settings {
        Settings {
            ingress,
            is_closed: options.is_closed,
            options,
            users: BTreeMap::new(),
            client_authorities: None,
            backend_tls: None,
            mirror: None,
            headers: Vec::new(),
            missing: Vec::new(),
        }
    }

    pub(super) fn close(&mut self, why: &str) {
        self.is_closed = true;
        self.missing.push(format!("{why}: all requests are refused"));
    }
}

impl Variant {
    /// Whether a request gets the variant: by its header, else by its cookie, else by chance.
    pub fn is_for<'a>(
        &self,
        header: impl Fn(&str) -> Option<&'a str>,
        cookie: impl Fn(&str) -> Option<&'a str>,
        chance: u64,
    ) -> bool {
        let rules = &self.rules;
        let said = |value: &str| [("always", true), ("never", false)].into_iter().find(|(word, _)| *word == value);
        if let Some(value) = rules.header.as_deref().and_then(header) {
            match (&rules.header_value, &self.pattern) {
                (Some(wanted), _) if value == wanted => return true,
                (None, Some(pattern)) if pattern.is_match(value) == Ok(true) => return true,
                (None, None) if said(value).is_some() => return said(value).is_some_and(|(_, is_for)| is_for),
                _ => {}
            }
        }
        let by_cookie = rules.cookie.as_deref().and_then(cookie).and_then(said);
        let total = u64::from(rules.weight_total.max(1));
        by_cookie.map_or(chance % total < u64::from(rules.weight), |(_, is_for)| is_for)
    }
}

impl Matcher {
    pub(super) fn of(path: &HTTPIngressPath, uses_patterns: bool) -> Matcher {
        let text = path.path.as_deref().unwrap_or_default();
        let is_exact = path.path_type == "Exact";
        if uses_patterns && pattern::is_pattern(text) {
            return pattern::path(text, is_exact)
                .map_or_else(|_| Matcher::Unknown(pattern::beginning(text).into()), Matcher::Pattern);
        }
        Matcher::literal(text, is_exact)
    }

    /// Requests are compared decoded, so the path of the rule is decoded, too.
    pub(crate) fn literal(path: &str, is_exact: bool) -> Matcher {
        let text = &*super::path::decode(path);
        match text.trim_end_matches('/') {
            _ if is_exact => Matcher::Exact(text.into()),
            "" => Matcher::Any,
            prefix => Matcher::Prefix(prefix.into()),
        }
    }

    pub fn matches(&self, path: &str) -> bool {
        match self {
            Matcher::Any => true,
            Matcher::Exact(text) => path == &**text,
            Matcher::Prefix(text) => {
                path.strip_prefix(&**text).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            // A path that is too costly to judge stays with this rule, and the proxy refuses it.
            Matcher::Pattern(pattern) => pattern.is_match(path).unwrap_or(true),
            Matcher::Unknown(beginning) => {
                path.get(..beginning.len()).is_some_and(|own| own.eq_ignore_ascii_case(beginning))
            }
        }
    }
}

impl Route {
    /// A route for all paths.
    pub(crate) fn to(goal: Goal, settings: Arc<Settings>) -> Route {
        let verified_by = settings.client_authorities.as_ref().map(|_| Arc::clone(&settings));
        let is_closed = settings.is_closed;
        Route {
            path: "/".into(),
            matcher: Matcher::Any,
            settings,
            goal,
            canary: None,
            host: "_".into(),
            id: 0,
            fallback: None,
            server_snippets: Vec::new(),
            has_tls: false,
            verified_by,
            is_closed,
        }
    }

    /// The path of the affinity's cookie: as much of the rule's as is no expression.
    pub fn cookie_path(&self) -> &str {
        let Matcher::Pattern(_) = self.matcher else { return &self.path };
        let text = self.path.trim_start_matches('^');
        let end = text.find(['(', '[', '{', '*', '+', '?', '|', '$', '\\']).unwrap_or(text.len());
        // A letter before a count is not there for sure.
        let is_counted = text[end..].starts_with(['*', '+', '?', '{']);
        let literal = text[..end]
            .char_indices()
            .next_back()
            .filter(|_| is_counted)
            .map_or(&text[..end], |(last, _)| &text[..last]);
        if literal.is_empty() { "/" } else { literal }
    }
}
