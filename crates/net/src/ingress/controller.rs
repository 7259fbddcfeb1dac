//! Reads the controller's own ConfigMaps: its settings with the objects that they name, and its ports for TCP and UDP.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::ConfigMap;
use stead_api::{Key, KindName, Object};
use stead_kinds::ingress::config::{Config, NAME, NAMESPACE};
use stead_kinds::ingress::options::Reference;
use stead_kinds::ingress::snippet::{Directive, HeaderAction};
use stead_store::Snapshot;

use super::rules::{CLASSES, CONFIG_MAPS, SECRETS, certificate};
use super::{BackendKey, Certificate, PortRef};
use crate::proxy::Protocol;

/// The ConfigMaps of ports, as minikube and the Helm chart name them.
const PORT_MAPS: [(&str, Protocol); 4] = [
    ("tcp-services", Protocol::Tcp),
    ("ingress-nginx-tcp", Protocol::Tcp),
    ("udp-services", Protocol::Udp),
    ("ingress-nginx-udp", Protocol::Udp),
];

#[derive(Default)]
pub struct Controller {
    pub config: Arc<Config>,
    /// The objects that it has looked for.
    pub references: BTreeSet<Key>,
    pub(super) certificate: Option<Arc<Certificate>>,
    pub(super) ports: BTreeMap<(Protocol, u16), Port>,
    pub(super) problems: Vec<(Key, String)>,
}

/// `namespace/service:port:PROXY:PROXY`
pub(super) struct Port {
    pub backend: BackendKey,
    pub reads_proxy_header: bool,
    pub sends_proxy_header: bool,
}

pub fn key() -> Key {
    Key::new(CONFIG_MAPS, NAMESPACE, NAME)
}

/// Whether an object may be one of the controller's own.
pub fn is_own(key: &Key) -> bool {
    key.kind == CONFIG_MAPS && *key.namespace == *NAMESPACE
}

pub fn has_ports(snapshot: &Snapshot) -> bool {
    PORT_MAPS.iter().any(|(name, _)| snapshot.find(CONFIG_MAPS, NAMESPACE, name).is_some())
}

impl Controller {
    pub fn of(snapshot: &Snapshot) -> Controller {
        let mut own = Controller::default();
        if !snapshot.list(CLASSES, "").any(|class| stead_kinds::ingress::is_own_class(class)) {
            return own;
        }
        own.references.insert(key());
        let (mut config, problems) = Config::parse(&data(snapshot.get(&key())));
        own.problems.extend(problems.into_iter().map(|problem| (key(), problem)));
        for (action, named) in [
            (HeaderAction::SetResponse, &config.headers.for_clients),
            (HeaderAction::SetForPod, &config.headers.for_pods),
        ] {
            config.http_snippet.directives.extend(headers(action, own.find(snapshot, CONFIG_MAPS, named.as_ref())));
        }
        own.certificate = own
            .find(snapshot, SECRETS, config.tls.default_certificate.as_ref())
            .and_then(|secret| certificate(secret))
            .map(Arc::new);
        for (name, protocol) in PORT_MAPS {
            let key = Key::new(CONFIG_MAPS, NAMESPACE, name);
            for (number, target) in data(snapshot.get(&key)) {
                match port(protocol, &number, target.trim()) {
                    Ok((number, port)) => drop(own.ports.insert((protocol, number), port)),
                    Err(why) => own.problems.push((key.clone(), format!("port \"{number}\" is not served: {why}"))),
                }
            }
            own.references.insert(key);
        }
        Controller { config: Arc::new(config), ..own }
    }

    fn find<'a>(
        &mut self,
        snapshot: &'a Snapshot,
        kind: KindName,
        named: Option<&Reference>,
    ) -> Option<&'a Arc<Object>> {
        let wanted = Key::new(kind, named?.namespace.as_deref().unwrap_or(NAMESPACE), &named?.name);
        let found = snapshot.get(&wanted);
        if found.is_none() {
            self.problems.push((key(), format!("{kind} \"{}/{}\" not found", wanted.namespace, wanted.name)));
        }
        self.references.insert(wanted);
        found
    }

    pub(super) fn default_backend(&self) -> Option<BackendKey> {
        let named = self.config.default_backend.as_ref()?;
        Some(BackendKey::new(named.namespace.as_deref().unwrap_or(NAMESPACE), &named.name, PortRef::First))
    }
}

fn data(map: Option<&Arc<Object>>) -> BTreeMap<String, String> {
    map.and_then(|map| map.view::<ConfigMap>().data.clone()).unwrap_or_default()
}

pub(super) fn headers(action: HeaderAction, map: Option<&Arc<Object>>) -> Vec<Directive> {
    data(map)
        .iter()
        .map(|(name, value)| Directive::Header(action, name.to_ascii_lowercase(), value.trim().into()))
        .collect()
}

fn port(protocol: Protocol, number: &str, target: &str) -> Result<(u16, Port), &'static str> {
    let number = match number.parse() {
        Ok(80 | 443) if protocol == Protocol::Tcp => return Err("Ingresses have it"),
        Ok(number @ 1..) => number,
        _ => return Err("it is not a number from 1 to 65535"),
    };
    let mut fields = target.split(':');
    let ((namespace, name), port) = fields
        .next()
        .and_then(|service| service.split_once('/'))
        .zip(fields.next())
        .ok_or("its value is not namespace/service:port")?;
    let by_number = if protocol == Protocol::Udp { PortRef::Udp } else { PortRef::Number };
    let backend = BackendKey::new(namespace, name, port.parse().map_or_else(|_| PortRef::Name(port.into()), by_number));
    let mut flag = || match fields.next().unwrap_or_default() {
        "" => Ok(false),
        word if word.eq_ignore_ascii_case("PROXY") && protocol == Protocol::Tcp => Ok(true),
        _ => Err("only PROXY may follow the port, and only for TCP"),
    };
    Ok((number, Port { backend, reads_proxy_header: flag()?, sends_proxy_header: flag()? }))
}
