//! Why requests do not reach pods: Services, Ingresses and DNS.

use std::collections::BTreeSet;

use stead_api::Object;
use stead_control::facts::list;
use stead_control::facts::selector::selector_of;
use stead_control::names::{INGRESS, INGRESS_CLASS, SECRET, SERVICE};
use stead_json::Value;
use stead_kinds::configmap::coredns;
use stead_kinds::ingress;

use crate::{Advice, Cluster, advice, joined, selection, text};

pub fn dns(_: &Cluster, map: &Object, _: &Value) -> Option<Advice> {
    let is_it = (&*map.key.namespace, &*map.key.name) == (coredns::NAMESPACE, coredns::NAME);
    let why = is_it.then(|| coredns::Custom::of(&map.view()).refusals.join("; ")).filter(|why| !why.is_empty())?;
    advice!("does not count in full: {why}", "correct or remove that")
}

pub fn governing_service(cluster: &Cluster, set: &Object, value: &Value) -> Option<Advice> {
    let name = value["spec"]["serviceName"].as_str().filter(|name| !name.is_empty() && !cluster.is_new(value))?;
    let Some(service) = cluster.beside(set, SERVICE, name) else {
        return advice!(
            "has the serviceName {name}, but there is no such Service, so its pods have no DNS names",
            "create a Service of that name with clusterIP: None"
        );
    };
    if !cluster.is_asked || !cluster.is_visible(service) || service.value()["spec"]["selector"].is_null() {
        return None;
    }
    let selector = selector_of(service);
    if selection::would_select(&selector, set) || cluster.pods_of(set).any(|pod| selector.matches(&pod.meta.labels)) {
        return None;
    }
    advice!(
        "has the serviceName {name}, but that Service selects {selector} and not its pods, so they have no DNS names",
        "correct the Service's selector, or give the set a headless Service of its own"
    )
}

/// The Services in the spec of an Ingress.
pub fn backends(spec: &Value) -> impl Iterator<Item = &Value> {
    let paths = list(&spec["rules"]).iter().flat_map(|rule| list(&rule["http"]["paths"]));
    paths.map(|path| &path["backend"]).chain([&spec["defaultBackend"]]).filter_map(|backend| backend.get("service"))
}

pub fn ingress(cluster: &Cluster, object: &Object, value: &Value) -> Option<Advice> {
    let (namespace, class) = (&*object.key.namespace, ingress::class_name(object).unwrap_or_default());
    let found = (!cluster.is_new(value)).then(|| cluster.snapshot.find(INGRESS_CLASS, "", &class))?;
    if found.is_none() && list(&value["status"]["loadBalancer"]["ingress"]).is_empty() {
        let classes = cluster.choices(INGRESS_CLASS, "");
        return advice!(
            "is served by nobody: there is no IngressClass \"{class}\"",
            "set ingressClassName to one of: {classes}"
        );
    }
    let missing = backends(&value["spec"]).find_map(|backend| {
        let (name, wanted) =
            (text(&backend["name"]), backend["port"].get("name").unwrap_or(&backend["port"]["number"]));
        let Some(service) = cluster.beside(object, SERVICE, name).map(|service| service.value()) else {
            return advice!(
                "leads to the Service {name}, which does not exist",
                "create it in namespace {namespace}, or correct the name"
            );
        };
        let ports = list(&service["spec"]["ports"]).iter();
        // Other controllers may take the target port, too. Stead's own does not.
        let is_foreign = !found.is_some_and(|class| ingress::is_own_class(class));
        let has_it = ports.clone().any(|port| {
            port["name"] == *wanted || port["port"] == *wanted || is_foreign && port["targetPort"] == *wanted
        });
        let ports = (!has_it && service["spec"]["type"] != "ExternalName")
            .then(|| joined(ports.map(|port| port["port"].to_string())))?;
        advice!("leads to port {wanted} of the Service {name}, which has no such port", "use one of: {ports}")
    });
    missing.or_else(|| {
        let why =
            ingress::problems(object).pop().filter(|_| found.is_some_and(|class| ingress::is_own_class(class)))?;
        advice!("does not count in full: {why}", "correct or remove that")
    })
}

pub fn certificate(cluster: &Cluster, ingress: &Object, value: &Value) -> Option<Advice> {
    let mut secrets = list(&value["spec"]["tls"]).iter().filter_map(|tls| tls["secretName"].as_str());
    let name = secrets.find(|name| cluster.beside(ingress, SECRET, name).is_none() && !cluster.is_new(value))?;
    let namespace = &*ingress.key.namespace;
    advice!(
        "has no certificate: the Secret {name} does not exist",
        "create it: kubectl -n {namespace} create secret tls {name} --cert FILE --key FILE"
    )
}

pub fn certificate_keys(cluster: &Cluster, ingress: &Object, value: &Value) -> Option<Advice> {
    for tls in list(&value["spec"]["tls"]) {
        let name = text(&tls["secretName"]);
        if let Some(secret) = cluster.beside(ingress, SECRET, name).filter(|one| cluster.is_visible(one))
            && let Some(key) = ["tls.crt", "tls.key"].into_iter().find(|key| secret.value()["data"][*key].is_null())
        {
            return advice!(
                "has no certificate: the Secret {name} lacks the key {key}",
                "make it anew with `kubectl create secret tls`"
            );
        }
    }
    None
}

pub fn passwords(cluster: &Cluster, ingress: &Object, _: &Value) -> Option<Advice> {
    let name = ingress.meta.annotation("nginx.ingress.kubernetes.io/auth-secret")?;
    if name.contains('/') || cluster.beside(ingress, SECRET, name).is_some() {
        return None;
    }
    advice!("has the auth-secret {name}, which does not exist", "create that Secret, or correct the name")
}

/// Of two Ingresses with the same host and path, the older one gets the requests.
pub fn shadowed(cluster: &Cluster, object: &Object, value: &Value) -> Option<Advice> {
    let is_canary = |one: &Object| one.meta.annotation("nginx.ingress.kubernetes.io/canary") == Some("true");
    let own = routes(value);
    for other in cluster.snapshot.list(INGRESS, &object.key.namespace) {
        let is_older =
            (other.meta.creation_timestamp, &other.key.name) < (object.meta.creation_timestamp, &object.key.name);
        if !is_older
            || is_canary(object)
            || is_canary(other)
            || ingress::class_name(other) != ingress::class_name(object)
        {
            continue;
        }
        if let Some(route) = routes(&other.value()).intersection(&own).next() {
            let name = &other.key.name;
            return advice!(
                "shares the route {route} with the Ingress {name}, and only one of them gets the requests",
                "change the host or the path of one"
            );
        }
    }
    None
}

fn routes(ingress: &Value) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for rule in list(&ingress["spec"]["rules"]) {
        for path in list(&rule["http"]["paths"]) {
            all.insert(format!("{}{} ({})", text(&rule["host"]), text(&path["path"]), text(&path["pathType"])));
        }
    }
    all
}
