//! The rules of a route in the form that requests are served by, and what is wrong with them.
//!
//! A rule with something that is not supported keeps its requests and answers them with status 500, so that they do not
//! fall to a more open rule. The same goes for the share of a missing Service. The route's status says so.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use stead_api::{Key, Object};
use stead_kinds::gateway::{BACKEND_TLS, Cors, Filter, HeaderChange, Redirect, Reference, Rewrite, RuleSpec, Session};
use stead_kinds::ingress::options::{Affinity, Options, Protocol, SameSite};
use stead_store::Snapshot;

use super::attach::{Route, RouteKind};
use super::grant::is_granted;
use super::listener::Fault;
use super::matcher::Match;
use crate::ingress::{BackendKey, PortRef};

/// A timeout of zero lets a pod take as long as it likes.
const NO_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Clone, Debug, Default)]
pub struct Rule {
    pub filters: Filters,
    pub targets: Vec<Target>,
    /// How long the answer may take.
    pub timeout: Option<Duration>,
}

/// Where a part of the requests goes.
#[derive(Clone, Debug)]
pub struct Target {
    pub weight: u32,
    /// None: nowhere, so that the client gets status 500.
    pub backend: Option<BackendKey>,
    pub filters: Filters,
    pub options: Options,
}

/// What happens to a request on its way, and to its answer.
#[derive(Clone, Debug, Default)]
pub struct Filters {
    pub request: HeaderChange,
    pub response: HeaderChange,
    pub redirect: Option<Redirect>,
    pub rewrite: Option<Rewrite>,
    pub mirrors: Vec<Mirror>,
    pub cors: Option<Cors>,
}

/// A Service that gets a copy of some requests: `share.0` of `share.1`.
#[derive(Clone, Debug)]
pub struct Mirror {
    pub backend: BackendKey,
    pub protocol: Protocol,
    pub share: (u32, u32),
}

/// A route that has been looked at.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// Each rule with its matches, in their order.
    pub rules: Vec<(Arc<Rule>, Vec<Match>)>,
    /// Why rules lead nowhere, one for each.
    pub dropped: Vec<Fault>,
    /// The first thing that it names and that is not there or not allowed.
    pub unresolved: Option<Fault>,
    /// The Services that it names, whether they exist or not.
    pub services: BTreeSet<Key>,
}

impl Rules {
    pub fn of(route: &Route, snapshot: &Snapshot) -> Rules {
        let mut look = BackendResolver { route, snapshot, unresolved: None, services: BTreeSet::new() };
        let mut rules = Rules::default();
        for (place, spec) in route.spec().rules.iter().enumerate() {
            let matches = Match::all(route.kind, &spec.matches);
            match look.rule(spec, &matches) {
                Ok(rule) => rules.rules.push((Arc::new(rule), matches)),
                Err(why) => {
                    let message =
                        format!("rule {}: {}", spec.name.as_deref().unwrap_or(&place.to_string()), why.message);
                    rules.rules.push((Arc::default(), matches));
                    rules.dropped.push(Fault { message, ..why });
                }
            }
        }
        Rules { unresolved: look.unresolved, services: look.services, ..rules }
    }
}

struct BackendResolver<'a> {
    route: &'a Route,
    snapshot: &'a Snapshot,
    unresolved: Option<Fault>,
    services: BTreeSet<Key>,
}

fn unsupported(what: impl std::fmt::Display) -> Fault {
    Fault::new("UnsupportedValue", format!("{what} is not supported"))
}

impl BackendResolver<'_> {
    fn rule(&mut self, spec: &RuleSpec, matches: &[Match]) -> Result<Rule, Fault> {
        if let Some(text) = matches.iter().find_map(Match::unknown_expression) {
            return Err(Fault::new("UnsupportedValue", format!("{text} is no regular expression that is understood")));
        }
        if spec.retry.is_some() {
            return Err(unsupported("retry"));
        }
        let filters = self.filters(&spec.filters)?;
        let timeouts =
            [&spec.timeouts.request, &spec.timeouts.backend_request].map(|text| text.as_deref().map(duration));
        let limits = timeouts.into_iter().flatten().flatten();
        let timeout = limits.filter(|limit| !limit.is_zero()).min();
        let affinity = spec.session_persistence.as_ref().map(|session| affinity(session, matches)).transpose()?;
        let mut targets = Vec::new();
        for reference in &spec.backend_refs {
            let found = self.backend(&reference.to);
            let (backend, protocol) =
                found.map_or((None, Protocol::Http), |(backend, protocol)| (Some(backend), protocol));
            let own = self.filters(&reference.filters)?;
            if own.redirect.is_some() || own.rewrite.is_some() || own.cors.is_some() {
                return Err(unsupported("a RequestRedirect, URLRewrite or CORS filter of a single backend"));
            }
            let rewrite = filters.rewrite.as_ref();
            let mut options = Options {
                // How much a client may send is the application's to say.
                body_max: None,
                protocol,
                upstream_vhost: rewrite.and_then(|rewrite| rewrite.hostname.as_deref()).map(Into::into),
                pod: self.route.pod.clone(),
                affinity: affinity.clone().unwrap_or_default(),
                ..Options::default()
            };

            if timeouts_are_given(spec) {
                let silence = timeout.unwrap_or(NO_TIMEOUT);
                (options.read_timeout, options.send_timeout) = (silence, silence);
            }
            targets.push(Target { weight: reference.weight.unwrap_or(1), backend, filters: own, options });
        }
        Ok(Rule { filters, targets, timeout })
    }

    fn filters(&mut self, specs: &[Filter]) -> Result<Filters, Fault> {
        let mut filters = Filters::default();
        for filter in specs {
            match &*filter.kind {
                "RequestHeaderModifier" => filters.request = filter.request_header_modifier.clone(),
                "ResponseHeaderModifier" => filters.response = filter.response_header_modifier.clone(),
                "RequestRedirect" => filters.redirect = Some(filter.request_redirect.clone()),
                "URLRewrite" => filters.rewrite = Some(filter.url_rewrite.clone()),
                "CORS" => filters.cors = Some(filter.cors.clone()),
                "RequestMirror" => {
                    let mirror = &filter.request_mirror;
                    let share = match (mirror.percent, mirror.fraction) {
                        (Some(percent), _) => (percent, 100),
                        (None, Some(fraction)) => (fraction.numerator, fraction.denominator.max(1)),
                        (None, None) => (1, 1),
                    };
                    let found = self.backend(&mirror.backend_ref);
                    filters.mirrors.extend(found.map(|(backend, protocol)| Mirror { backend, protocol, share }));
                }
                other => return Err(unsupported(format_args!("filter {other}"))),
            }
        }
        let (request, response) = (&filters.request, &filters.response);
        let mut headers = request.set.iter().chain(&request.add).chain(&response.set).chain(&response.add);
        if let Some(header) =
            headers.find(|header| header.value.contains(|letter: char| letter.is_ascii_control() && letter != '\t'))
        {
            return Err(unsupported(format_args!("a control character in header {}", header.name)));
        }
        if filters.redirect.is_some() && filters.rewrite.is_some() {
            return Err(Fault::new("IncompatibleFilters", "RequestRedirect and URLRewrite exclude each other"));
        }
        Ok(filters)
    }

    /// The Service that is named, if it may be.
    fn backend(&mut self, to: &Reference) -> Option<(BackendKey, Protocol)> {
        match self.resolve(to) {
            Ok(found) => Some(found),
            Err(fault) => {
                self.unresolved.get_or_insert(fault);
                None
            }
        }
    }

    fn resolve(&mut self, to: &Reference) -> Result<(BackendKey, Protocol), Fault> {
        let kind = to.kind.as_deref().unwrap_or("Service");
        if kind != "Service" || to.group.as_deref().is_some_and(|group| !group.is_empty()) {
            return Err(Fault::new(
                "InvalidKind",
                format!("backend {} is a {kind}, only Services are supported", to.name),
            ));
        }
        let own = &self.route.key.namespace;
        let namespace = to.namespace.as_deref().unwrap_or(own);
        let key = Key::new("services", namespace, &to.name);
        self.services.insert(key.clone());
        if !is_granted(self.snapshot, (self.route.kind.name(), own), ("Service", &key)) {
            let message = format!("no ReferenceGrant in namespace {namespace} allows Service {}", to.name);
            return Err(Fault::new("RefNotPermitted", message));
        }
        let missing = |what: String| Fault::new("BackendNotFound", what);
        let Some(service) = self.snapshot.get(&key) else {
            return Err(missing(format!("there is no Service {namespace}/{}", to.name)));
        };
        let Some(number) = to.port else { return Err(missing(format!("backend {} has no port", to.name))) };
        let typed = service.view::<Service>();
        let spec = typed.spec.as_ref();
        let is_elsewhere = spec.is_some_and(|spec| spec.type_.as_deref() == Some("ExternalName"));
        if is_elsewhere {
            // Its name could lead around what the ReferenceGrant guards.
            let message = format!("Service {namespace}/{} is of type ExternalName, which is not supported", to.name);
            return Err(Fault::new("InvalidKind", message));
        }
        // Plain text must not go where its owner has asked for TLS.
        let asks_for_tls = |policy: &&Arc<Object>| {
            let targets = policy.value()["spec"]["targetRefs"].as_array().cloned().unwrap_or_default();
            targets.iter().any(|target| target["kind"] == "Service" && target["name"] == *to.name)
        };
        if let Some(policy) = self.snapshot.list(BACKEND_TLS, namespace).find(asks_for_tls) {
            let message =
                format!("Service {} has the BackendTLSPolicy {}, which is not supported", to.name, policy.key.name);
            return Err(Fault::new("UnsupportedProtocol", message));
        }
        let wanted = if self.route.kind == RouteKind::Udp { PortRef::Udp } else { PortRef::Number }(number.into());
        let Some(port) = crate::ingress::backend::find_port(&typed, &wanted) else {
            return Err(missing(format!("Service {namespace}/{} has no port {number}", to.name)));
        };
        let protocol = match port.app_protocol.as_deref() {
            Some("kubernetes.io/h2c") => Protocol::Grpc,
            _ if self.route.kind == RouteKind::Grpc => Protocol::Grpc,
            Some("kubernetes.io/wss") if self.route.kind == RouteKind::Http => {
                return Err(Fault::new("UnsupportedProtocol", format!("port {number} speaks kubernetes.io/wss")));
            }
            _ => Protocol::Http,
        };
        Ok((BackendKey::new(namespace, &to.name, wanted), protocol))
    }
}

/// Whether the rule itself says how long an answer may take, be it for ever.
fn timeouts_are_given(spec: &RuleSpec) -> bool {
    spec.timeouts.request.is_some() || spec.timeouts.backend_request.is_some()
}

/// The cookie that leads a client back to its pod.
fn affinity(session: &Session, matches: &[Match]) -> Result<Affinity, Fault> {
    if session.kind.as_deref().is_some_and(|kind| kind != "Cookie") {
        return Err(unsupported("sessionPersistence of type Header"));
    }
    if session.idle_timeout.is_some() {
        return Err(unsupported("sessionPersistence.idleTimeout"));
    }
    let is_permanent = session.cookie_config.lifetime_type.as_deref() == Some("Permanent");
    let limit = session.absolute_timeout.as_deref().and_then(duration);
    if limit.is_some() && !is_permanent {
        return Err(unsupported("sessionPersistence.absoluteTimeout without cookieConfig.lifetimeType Permanent"));
    }
    // One path alone can be the cookie's.
    let path = match matches {
        [one] => one.path.literal().unwrap_or("/"),
        _ => "/",
    };
    Ok(Affinity {
        is_on: true,
        persistent: true,
        name: session.session_name.clone().unwrap_or_else(|| "GATEWAYCOOKIE".to_owned()),
        max_age: limit.map(|limit| i64::try_from(limit.as_secs()).unwrap_or(i64::MAX)),
        path: Some(path.to_owned()),
        same_site: Some(SameSite::Lax),
        ..Affinity::default()
    })
}

/// `1h30m`, `500ms`. None: it is no duration, which the schema refuses.
fn duration(text: &str) -> Option<Duration> {
    let (mut sum, mut rest) = (Duration::ZERO, text);
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let number: u64 = rest[..digits].parse().ok()?;
        rest = &rest[digits..];
        let letters = rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len());
        let milliseconds = match &rest[..letters] {
            "h" => 3_600_000,
            "m" => 60_000,
            "s" => 1000,
            "ms" => 1,
            _ => return None,
        };
        sum += Duration::from_millis(number.checked_mul(milliseconds)?);
        rest = &rest[letters..];
    }
    Some(sum)
}
