//! `Rules`: one Ingress, decoded, with what its annotations name beside it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::api::networking::v1 as networking;
use stead_api::{Key, KindName, Object};
use stead_kinds::ingress::config::Config;
use stead_kinds::ingress::options::{Protocol, Reference, VerifyClient};
use stead_kinds::ingress::snippet::HeaderAction;
use stead_kinds::ingress::{self, Options};
use stead_store::Snapshot;

use super::backend::{BackendKey, PortRef};
use super::route::{BackendTls, ClientTrust, Settings};
use super::table::Certificate;

pub(super) const CLASSES: KindName = "ingressclasses.networking.k8s.io";
pub(super) const SECRETS: KindName = "secrets";
pub(super) const CONFIG_MAPS: KindName = "configmaps";

pub(super) struct Rules {
    /// The older Ingress wins where two have the same path.
    pub order: (Option<Timestamp>, Key),
    pub settings: Arc<Settings>,
    /// Those of all rules, with or without paths, and their aliases.
    pub hosts: BTreeSet<String>,
    /// The host, empty for any, and the path.
    pub paths: Vec<(String, networking::HTTPIngressPath)>,
    pub default: Option<BackendKey>,
    pub has_rules: bool,
    /// The hosts of the `tls` section; an empty list of hosts means all.
    pub tls_hosts: Vec<Vec<String>>,
    pub certificates: Vec<(String, Arc<Certificate>)>,
    /// Secrets and ConfigMaps that it names, whether they exist or not.
    pub references: BTreeSet<Key>,
}

impl Rules {
    /// None: another controller serves the Ingress.
    pub fn of(object: &Arc<Object>, snapshot: &Snapshot, config: &Config) -> Option<Rules> {
        if !ingress::is_served(object, |class| snapshot.find(CLASSES, "", class).map(|class| &**class)) {
            return None;
        }
        let typed = object.view::<networking::Ingress>();
        let spec = typed.spec.clone().unwrap_or_default();
        let mut references = BTreeSet::new();
        let mut settings = settings(object, snapshot, config, &mut references);
        let (mut hosts, mut paths) = (BTreeSet::new(), Vec::new());
        for rule in spec.rules.iter().flatten() {
            let host = rule.host.clone().unwrap_or_default();
            let aliases = settings.options.aliases.iter().filter(|_| !host.is_empty());
            for host in [&host].into_iter().chain(aliases) {
                hosts.insert(host.clone());
                let all = rule.http.iter().flat_map(|http| &http.paths);
                paths.extend(all.map(|path| (host.clone(), path.clone())));
            }
        }
        let mut certificates = Vec::new();
        for tls in spec.tls.iter().flatten() {
            let Some(name) = tls.secret_name.as_deref().filter(|name| !name.is_empty()) else { continue };
            let key = Key::new(SECRETS, &object.key.namespace, name);
            let certificate = snapshot.get(&key).and_then(|secret| certificate(secret)).map(Arc::new);
            if certificate.is_none() {
                let text = "has no tls.crt and tls.key: clients are shown a self-signed certificate";
                settings.missing.push(format!("Secret \"{name}\" {text}"));
            }
            if let Some(Err(why)) = certificate.as_ref().map(|own| stead_tls::check_identity(&own.chain, &own.key)) {
                settings.missing.push(format!(
                    "Secret \"{name}\" is not used, and clients are shown the default certificate: {why}"
                ));
            }
            if let Some(certificate) = certificate {
                let named = tls.hosts.as_deref().unwrap_or_default();
                let hosts = hosts.iter().filter(|host| !host.is_empty() && named.is_empty());
                certificates.extend(named.iter().chain(hosts).map(|host| (host.clone(), Arc::clone(&certificate))));
            }
            references.insert(key);
        }
        let settings = Arc::new(settings);
        Some(Rules {
            order: (object.meta.creation_timestamp, object.key.clone()),
            settings,
            hosts,
            paths,
            default: spec.default_backend.as_ref().and_then(|backend| backend_key(&object.key, backend)),
            has_rules: spec.rules.as_ref().is_some_and(|rules| !rules.is_empty()),
            tls_hosts: spec.tls.into_iter().flatten().map(|tls| tls.hosts.unwrap_or_default()).collect(),
            certificates,
            references,
        })
    }

    pub fn has_tls(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        let is_it = |named: &String| named == host || named.strip_prefix("*.").is_some_and(|rest| Some(rest) == parent);
        self.tls_hosts.iter().any(|hosts| hosts.is_empty() || hosts.iter().any(is_it))
    }

    pub fn backend(&self, path: &networking::HTTPIngressPath) -> Option<BackendKey> {
        backend_key(&self.settings.ingress, &path.backend)
    }
}

/// None for a backend that is no Service.
fn backend_key(ingress: &Key, backend: &networking::IngressBackend) -> Option<BackendKey> {
    let service = backend.service.as_ref()?;
    let port = service.port.as_ref()?;
    let port = match (&port.name, port.number) {
        (Some(name), _) if !name.is_empty() => PortRef::Name(name.clone()),
        (_, number) => PortRef::Number(number?),
    };
    Some(BackendKey::new(&ingress.namespace, &service.name, port))
}

fn settings(object: &Object, snapshot: &Snapshot, config: &Config, references: &mut BTreeSet<Key>) -> Settings {
    let (options, problems) = Options::read(&object.meta.annotations, config);
    // The right to create Ingresses here must not give access to the Secrets of another namespace.
    let mut look = |kind: KindName, reference: &Reference| {
        let is_own = reference.namespace.as_deref().is_none_or(|namespace| *namespace == *object.key.namespace);
        if !is_own && !config.tenants.cross_namespaces {
            return None;
        }
        let key = Key::new(kind, reference.namespace.as_deref().unwrap_or(&object.key.namespace), &reference.name);
        let found = snapshot.get(&key).cloned();
        references.insert(key);
        found
    };
    let mut settings = Settings::new(object.key.clone(), options.clone());
    // The API has warned of the others, and does not know the controller's settings.
    settings.missing.extend(problems.into_iter().filter(|problem| problem.contains("by the controller's")));
    if config.defaults.is_closed {
        settings.close("A protection in the controller's ConfigMap cannot be applied");
    }
    if let Some(reference) = &options.external_auth.headers_from {
        match look(CONFIG_MAPS, reference) {
            Some(map) => settings
                .options
                .external_auth
                .snippet
                .directives
                .extend(super::controller::headers(HeaderAction::SetForPod, Some(&map))),
            None => settings.close(&format!("ConfigMap \"{}\" is not there", reference.name)),
        }
    }
    settings.mirror = options.mirror.target.as_ref().map(|url| {
        let protocol = if url.starts_with("https:") { Protocol::Https } else { Protocol::Http };
        Arc::new(Settings::new(object.key.clone(), Options { protocol, ..Options::default() }))
    });
    if let Some(reference) = options.basic_auth.secret.as_ref().filter(|_| options.basic_auth.is_on) {
        settings.users =
            look(SECRETS, reference).map(|secret| users_of(&secret, options.basic_auth.is_map)).unwrap_or_default();
        if settings.users.is_empty() {
            settings.close(&format!("Secret \"{}\" has no users", reference.name));
        }
    }
    let clients = &options.client_certificate;
    if let Some(reference) = clients.authorities.as_ref().filter(|_| clients.verify != VerifyClient::Off) {
        let trust = |secret: Arc<Object>| {
            Some(ClientTrust {
                authorities: file(&secret, "ca.crt")?.into(),
                revoked: file(&secret, "ca.crl").map(Arc::from),
            })
        };
        settings.client_authorities = look(SECRETS, reference).and_then(trust);
        if settings.client_authorities.is_none() {
            settings.options.closes_hosts = true;
            settings.close(&format!("Secret \"{}\" has no ca.crt", reference.name));
        }
    }
    if matches!(options.protocol, Protocol::Https | Protocol::Grpcs | Protocol::AsClient) {
        let secret = options.proxy_ssl.secret.as_ref().and_then(|reference| look(SECRETS, reference));
        let authorities = secret.as_ref().and_then(|secret| file(secret, "ca.crt"));
        match &options.proxy_ssl.secret {
            Some(named) if options.proxy_ssl.verifies && authorities.is_none() => {
                settings.close(&format!("Secret \"{}\" has no ca.crt", named.name))
            }
            Some(named) if secret.is_none() => settings
                .missing
                .push(format!("Secret \"{}\" is not there: the backend is shown no certificate", named.name)),
            _ => {}
        }
        let (authorities, own) =
            (authorities.unwrap_or_default().into(), secret.and_then(|secret| certificate(&secret)));
        settings.backend_tls = Some(Arc::new(BackendTls { options: options.proxy_ssl, authorities, own }));
    }
    if let Some(reference) = &options.custom_headers {
        let map = look(CONFIG_MAPS, reference);
        if map.is_none() {
            settings
                .missing
                .push(format!("ConfigMap \"{}\" is not there: answers have no headers of it", reference.name));
        }
        let data = map.and_then(|map| map.view::<ConfigMap>().data.clone());
        settings.headers.extend(data.into_iter().flatten());
        let allowed = &config.tenants.response_headers;
        if let Some((name, _)) = settings
            .headers
            .iter()
            .find(|(name, _)| !allowed.is_empty() && !allowed.iter().any(|one| one.eq_ignore_ascii_case(name)))
        {
            settings.close(&format!("Header \"{name}\" is not in the controller's global-allowed-response-headers"));
            settings.headers.clear();
        }
    }
    settings
}

/// `user:digest` in each line below `auth`, or a key for each user.
fn users_of(secret: &Object, is_map: bool) -> BTreeMap<String, String> {
    let secret = secret.view::<Secret>();
    let data = secret.data.iter().flatten();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if is_map {
        return data.map(|(user, digest)| (user.clone(), text(&digest.0))).collect();
    }
    let file = data.filter(|(name, _)| *name == "auth").map(|(_, file)| text(&file.0)).collect::<String>();
    let lines =
        file.lines().map(str::trim).filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(':'));
    lines.map(|(user, digest)| (user.to_owned(), digest.to_owned())).collect()
}

fn file(secret: &Object, name: &str) -> Option<Vec<u8>> {
    Some(secret.view::<Secret>().data.as_ref()?.get(name)?.0.clone())
}

pub(super) fn certificate(secret: &Object) -> Option<Certificate> {
    Some(Certificate { secret: secret.key.clone(), chain: file(secret, "tls.crt")?, key: file(secret, "tls.key")? })
}
