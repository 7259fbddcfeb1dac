//! A client's request in the one form that routing, authentication and the pod all get.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use http::header::{HOST, HeaderValue};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, Version};
use stead_net::ingress::{Backend, Matcher, Route, path};

use super::origin::Origin;
use super::record::Outcome;
use super::worker::Peer;

pub struct ClientRequest {
    pub peer: Rc<Peer>,
    pub origin: Origin,
    pub parts: Parts,
    /// As the client names it, with its port.
    pub authority: HeaderValue,
    /// Decoded and without detours, where that is another than what the client wrote.
    path: Option<String>,
    rewritten: Option<PathAndQuery>,
    /// The random number of `X-Request-ID`.
    pub id: [u64; 2],
    pub route: Option<Arc<Route>>,
    pub backend: Option<Arc<Backend>>,
    /// The variables of snippets, and the groups of the expression that has matched last.
    pub variables: BTreeMap<String, String>,
    pub groups: Vec<String>,
    pub filled_bytes: std::cell::Cell<usize>,
    /// The user whose password was right.
    pub user: Option<String>,
    /// These replace the headers of the client and of the proxy.
    pub for_pod: Vec<super::headers::Change>,
    pub outcome: Outcome,
}

impl ClientRequest {
    /// None: its host or its path is none.
    pub fn new(peer: &Rc<Peer>, mut parts: Parts) -> Option<ClientRequest> {
        let authority = authority(&parts)?;
        let path = match path::normalize(parts.uri.path())? {
            Cow::Borrowed(_) => None,
            Cow::Owned(path) => Some(path),
        };
        super::headers::clean(&mut parts.headers, parts.version);
        Some(ClientRequest {
            peer: Rc::clone(peer),
            origin: Origin::of(peer, authority.clone()),
            parts,
            authority,
            path,
            rewritten: None,
            id: [0; 2],
            route: None,
            backend: None,
            variables: BTreeMap::new(),
            groups: Vec::new(),
            filled_bytes: 0.into(),
            user: None,
            for_pod: Vec::new(),
            outcome: Outcome::default(),
        })
    }

    /// Replaces the client's path by the one that has matched, if an application could take it for a path outside the
    /// rule. None: the result is too long.
    pub fn settle_path(&mut self, rule: &Matcher) -> Option<()> {
        let written = self.parts.uri.path();
        if let Some(matched) = self.path.as_ref().filter(|_| path::has_dot_segments(written) || !rule.matches(written))
        {
            self.parts.uri = PathAndQuery::try_from(self.with_query(&path::encode(matched))).ok()?.into();
        }
        Some(())
    }

    /// Gives the pod another path and query. None: they are invalid, or lead out of the directory that the rule names.
    pub fn rewrite(&mut self, target: String) -> Option<()> {
        let is_inside = |target: &PathAndQuery| !path::decode(target.path()).split('/').any(|segment| segment == "..");
        let target = PathAndQuery::try_from(target).ok().filter(is_inside)?;
        if self.route.as_ref().is_some_and(|route| route.settings.options.logs_rewrites) {
            tracing::info!("{}{} is rewritten to {target}", self.host(), self.uri());
        }
        (self.path, self.rewritten) = (Some(path::normalize(target.path())?.into_owned()), Some(target));
        Some(())
    }

    /// The query for the pod.
    pub fn query(&self) -> Option<&str> {
        self.target()?.query()
    }

    /// Completes a redirect to a path, unless the Ingress wants it relative.
    pub fn absolute(&self, target: String) -> String {
        match target.starts_with('/')
            && !self.route.as_ref().is_some_and(|route| route.settings.options.relative_redirects)
        {
            true => format!("{}://{}{target}", self.peer.scheme(), self.host()),
            false => target,
        }
    }

    pub fn with_query(&self, path: &str) -> String {
        self.parts.uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"))
    }

    /// The path and query for the pod.
    pub fn target(&self) -> Option<&PathAndQuery> {
        self.rewritten.as_ref().or(self.parts.uri.path_and_query())
    }

    pub fn authority(&self) -> &str {
        self.authority.to_str().unwrap_or_default()
    }

    /// In small letters, without the port and the dot at the end.
    pub fn host(&self) -> Cow<'_, str> {
        host(self.authority())
    }

    /// The path that rules are held against.
    pub fn path(&self) -> &str {
        self.path.as_deref().unwrap_or(self.parts.uri.path())
    }

    /// Path and query before a rewrite.
    pub fn uri(&self) -> &str {
        self.parts.uri.path_and_query().map_or("/", |uri| uri.as_str())
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.parts.headers.get(name)?.to_str().ok()
    }

    pub fn cookie(&self, name: &str) -> Option<&str> {
        cookie(&self.parts.headers, name)
    }
}

pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let all = headers.get_all(http::header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = all.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
    pairs.find(|(known, _)| *known == name).map(|(_, value)| value)
}

/// The host that is asked for (RFC 9112, 3.2); HTTP/1.0 clients may name none.
fn authority(parts: &Parts) -> Option<HeaderValue> {
    let mut named = parts.headers.get_all(HOST).iter();
    let found = match (parts.uri.authority(), named.next()) {
        (Some(authority), _) => HeaderValue::from_bytes(authority.as_str().as_bytes()).ok()?,
        (None, Some(first)) => first.clone(),
        (None, None) => return (parts.version == Version::HTTP_10).then_some(HeaderValue::from_static("")),
    };
    (named.next().is_none() && found.to_str().is_ok_and(is_authority)).then_some(found)
}

pub fn is_authority(text: &str) -> bool {
    let (host, port) = text.rsplit_once(':').filter(|_| !text.ends_with(']')).unwrap_or((text, ""));
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_~".contains(&byte))
    };
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => host.strip_suffix('.').unwrap_or(host).split('.').all(is_label),
    };
    is_host && port.bytes().all(|byte| byte.is_ascii_digit())
}

pub fn host(authority: &str) -> Cow<'_, str> {
    let end = match authority.rfind(':') {
        Some(colon) if !authority[colon..].contains(']') => colon,
        _ => authority.len(),
    };
    let host = authority[..end].trim_end_matches('.');
    match host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => Cow::Owned(host.to_ascii_lowercase()),
        false => Cow::Borrowed(host),
    }
}
