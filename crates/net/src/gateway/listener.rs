//! Validates the listeners of Gateways. The status of a Gateway and the sockets that serve it come from the same
//! judgement, so that they cannot differ.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use stead_api::{Key, LabelSelector, Object};
use stead_kinds::gateway as kinds;
use stead_kinds::gateway::{CLASSES, CONTROLLER, GROUP, GatewayClass, GatewaySpec, ListenerSpec, Reference};
use stead_store::Snapshot;

use super::attach::RouteKind;
use super::grant::is_granted;
use crate::ingress::Certificate;

/// Why a condition is not as it should be: a reason of the specification, and words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub reason: &'static str,
    pub message: String,
}

impl Fault {
    pub fn new(reason: &'static str, message: impl Into<String>) -> Fault {
        Fault { reason, message: message.into() }
    }
}

/// What a listener does with a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Http,
    Https,
    Tcp,
    TlsPassthrough,
    TlsTerminated,
    Udp,
}

impl Mode {
    fn of(spec: &ListenerSpec) -> Option<Mode> {
        Some(match &*spec.protocol {
            "HTTP" => Mode::Http,
            "HTTPS" => Mode::Https,
            "TCP" => Mode::Tcp,
            "UDP" => Mode::Udp,
            "TLS" if spec.tls.as_ref().is_some_and(|tls| tls.mode.as_deref() == Some("Passthrough")) => {
                Mode::TlsPassthrough
            }
            "TLS" => Mode::TlsTerminated,
            _ => return None,
        })
    }

    fn kinds(self) -> &'static [RouteKind] {
        match self {
            Mode::Http | Mode::Https => &[RouteKind::Http, RouteKind::Grpc],
            Mode::Tcp => &[RouteKind::Tcp],
            Mode::TlsPassthrough | Mode::TlsTerminated => &[RouteKind::Tls],
            Mode::Udp => &[RouteKind::Udp],
        }
    }

    fn needs_certificate(self) -> bool {
        matches!(self, Mode::Https | Mode::TlsTerminated)
    }

    /// Such listeners can share a port: the client's first message names one.
    pub fn begins_with_tls(self) -> bool {
        self.needs_certificate() || self == Mode::TlsPassthrough
    }
}

/// A Gateway of a class that this server serves.
#[derive(Clone, Debug, PartialEq)]
pub struct Gateway {
    pub key: Key,
    /// Why all of it is refused.
    pub fault: Option<Fault>,
    pub listeners: Vec<Listener>,
    /// The addresses that it has been given.
    pub addresses: Vec<Ipv4Addr>,
    pub secrets: Secrets,
}

/// The Secrets that a Gateway names, whether they exist or not, each with the reason if its certificate is unusable.
type Secrets = BTreeMap<Key, Option<String>>;

#[derive(Clone, Debug, PartialEq)]
pub struct Listener {
    pub spec: ListenerSpec,
    pub mode: Mode,
    /// The kinds of routes that it takes.
    pub kinds: Vec<RouteKind>,
    /// What keeps it from being accepted: a protocol or field that is not supported.
    pub refused: Option<Fault>,
    /// Another listener that it cannot be told from.
    pub conflict: Option<Fault>,
    /// What it names and is not there, or of no use.
    pub unresolved: Option<Fault>,
    pub certificates: Vec<Arc<Certificate>>,
}

impl Gateway {
    /// None: it belongs to another controller, or is being deleted.
    pub fn of(object: &Object, snapshot: &Snapshot) -> Option<Gateway> {
        let typed = object.view::<kinds::Gateway>();
        let spec = &typed.spec;
        let class = snapshot.find(CLASSES, "", &spec.gateway_class_name)?;
        if !is_own_class(class) || object.meta.is_deleting() {
            return None;
        }
        let mut secrets = Secrets::new();
        let judge = |listener: &ListenerSpec| Listener::of(listener, &object.key, snapshot, &mut secrets);
        let mut listeners: Vec<Listener> = spec.listeners.iter().map(judge).collect();
        find_conflicts(&mut listeners);
        let addresses = typed.status.addresses.iter().filter_map(|one| one.value.as_deref()?.parse().ok()).collect();
        Some(Gateway { key: object.key.clone(), fault: fault(spec), listeners, addresses, secrets })
    }

    /// Whether requests to this listener are served.
    pub fn serves(&self, listener: &Listener) -> bool {
        self.fault.is_none() && listener.is_ready()
    }
}

/// Whether this server serves the Gateways of a class.
pub fn is_own_class(class: &Object) -> bool {
    class.view::<GatewayClass>().spec.controller_name == CONTROLLER
}

fn fault(spec: &GatewaySpec) -> Option<Fault> {
    if spec.infrastructure.parameters_ref.is_some() {
        return Some(Fault::new("InvalidParameters", "spec.infrastructure.parametersRef is not supported"));
    }
    if spec.tls.is_some() {
        return Some(Fault::new("InvalidParameters", "spec.tls is not supported: client certificates are not checked"));
    }
    let is_address = |kind: &Option<String>| kind.as_deref().is_none_or(|kind| kind == "IPAddress");
    let other = spec.addresses.iter().find(|address| !is_address(&address.kind))?;
    let kind = other.kind.as_deref().unwrap_or_default();
    Some(Fault::new("UnsupportedAddress", format!("addresses of type {kind} are not supported, only IPAddress")))
}

/// Listeners of one port are told apart by their hostnames, and all speak the same protocol.
fn find_conflicts(listeners: &mut [Listener]) {
    let specs: Vec<(bool, ListenerSpec)> =
        listeners.iter().map(|one| (one.refused.is_none(), one.spec.clone())).collect();
    for listener in listeners.iter_mut().filter(|listener| listener.refused.is_none()) {
        let own = &listener.spec;
        let others = || {
            specs.iter().filter(|(is_accepted, other)| {
                *is_accepted
                    && other.name != own.name
                    && other.port == own.port
                    && (other.protocol == "UDP") == (own.protocol == "UDP")
            })
        };
        let host = |spec: &ListenerSpec| spec.hostname.clone().unwrap_or_default();
        let has_tls = |spec: &ListenerSpec| Mode::of(spec).is_some_and(Mode::begins_with_tls);
        let of_protocol =
            others().find(|(_, other)| other.protocol != own.protocol && !(has_tls(own) && has_tls(other)));
        let of_host = others().find(|(_, other)| host(other) == host(own));
        let fault = |reason, other: &ListenerSpec, what| {
            Fault::new(reason, format!("listener {} has the same port and {what}", other.name))
        };
        listener.conflict = of_protocol
            .map(|(_, other)| fault("ProtocolConflict", other, "another protocol"))
            .or_else(|| of_host.map(|(_, other)| fault("HostnameConflict", other, "the same hostname")));
    }
}

impl Listener {
    fn of(spec: &ListenerSpec, gateway: &Key, snapshot: &Snapshot, secrets: &mut Secrets) -> Listener {
        let mut listener = Listener {
            spec: spec.clone(),
            mode: Mode::default(),
            kinds: Vec::new(),
            refused: None,
            conflict: None,
            unresolved: None,
            certificates: Vec::new(),
        };
        let Some(mode) = Mode::of(spec) else {
            let message = format!("protocol {} is not supported, only HTTP, HTTPS, TLS, TCP and UDP", spec.protocol);
            listener.refused = Some(Fault::new("UnsupportedProtocol", message));
            return listener;
        };
        listener.mode = mode;
        listener.find_kinds();
        let tls = spec.tls.clone().unwrap_or_default();
        if let Some(option) = tls.options.keys().next() {
            listener.refused = Some(Fault::new("UnsupportedValue", format!("tls.options {option} is not supported")));
        }
        if !mode.needs_certificate() {
            return listener;
        }
        for reference in &tls.certificate_refs {
            match certificate(reference, gateway, snapshot, secrets) {
                Ok(certificate) => listener.certificates.push(Arc::new(certificate)),
                Err(fault) => listener.unresolved = listener.unresolved.or(Some(fault)),
            }
        }
        if tls.certificate_refs.is_empty() {
            let fault = Fault::new("InvalidCertificateRef", "tls.certificateRefs names no Secret");
            listener.unresolved.get_or_insert(fault);
        }
        listener
    }

    fn find_kinds(&mut self) {
        let wanted = &self.spec.allowed_routes.kinds;
        if wanted.is_empty() {
            self.kinds = self.mode.kinds().to_vec();
            return;
        }
        for one in wanted {
            let is_group = one.group.as_deref().is_none_or(|group| group == GROUP);
            match self.mode.kinds().iter().copied().find(|kind| is_group && kind.name() == one.kind) {
                Some(kind) => self.kinds.push(kind),
                None => {
                    let message = format!("routes of kind {} do not suit protocol {}", one.kind, self.spec.protocol);
                    self.unresolved.get_or_insert(Fault::new("InvalidRouteKinds", message));
                }
            }
        }
    }

    /// Whether it can be served: it is accepted, and has a certificate if it needs one.
    pub fn is_ready(&self) -> bool {
        let is_good = self.refused.is_none() && self.conflict.is_none() && !self.kinds.is_empty();
        is_good && (!self.mode.needs_certificate() || !self.certificates.is_empty())
    }

    /// Whether it takes routes of a namespace.
    pub fn admits(&self, gateway: &Key, namespace: &str, snapshot: &Snapshot) -> bool {
        let wanted = &self.spec.allowed_routes.namespaces;
        match wanted.from.as_deref() {
            Some("All") => true,
            Some("Selector") => {
                let selector = LabelSelector::from_value(wanted.selector.as_ref());
                let labels = snapshot.find("namespaces", "", namespace).map(|namespace| &namespace.meta.labels);
                selector.is_ok_and(|selector| labels.is_some_and(|labels| selector.matches(labels)))
            }
            None | Some("Same") => *gateway.namespace == *namespace,
            Some(_) => false,
        }
    }
}

fn certificate(
    reference: &Reference,
    gateway: &Key,
    snapshot: &Snapshot,
    secrets: &mut Secrets,
) -> Result<Certificate, Fault> {
    let invalid = |message: String| Fault::new("InvalidCertificateRef", message);
    let (group, kind) = (reference.group.as_deref().unwrap_or_default(), reference.kind.as_deref());
    if !group.is_empty() || kind.is_some_and(|kind| kind != "Secret") {
        return Err(invalid(format!("{} is no Secret", reference.name)));
    }
    let namespace = reference.namespace.as_deref().unwrap_or(&gateway.namespace);
    let key = Key::new("secrets", namespace, &reference.name);
    let unusable = secrets.entry(key.clone()).or_default();
    if !is_granted(snapshot, ("Gateway", &gateway.namespace), ("Secret", &key)) {
        let message = format!("no ReferenceGrant in namespace {namespace} allows Secret {}", reference.name);
        return Err(Fault::new("RefNotPermitted", message));
    }
    let Some(secret) = snapshot.get(&key) else {
        return Err(invalid(format!("there is no Secret {namespace}/{}", reference.name)));
    };
    let typed = secret.view::<Secret>();
    let part = |name: &str| typed.data.as_ref().and_then(|data| Some(data.get(name)?.0.clone())).unwrap_or_default();
    let (chain, private) = (part("tls.crt"), part("tls.key"));
    stead_tls::check_identity(&chain, &private)
        .inspect_err(|why| *unusable = Some(why.clone()))
        .map_err(|why| invalid(format!("Secret {namespace}/{}: {why}", reference.name)))?;
    Ok(Certificate { secret: key, chain, key: private })
}
