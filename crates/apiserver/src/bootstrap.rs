//! Creates the initial objects of a cluster.
//!
//! Contract: they are created through the same write path as user requests. Existing objects are not changed, except
//! for those that the server maintains: the default roles (unless their autoupdate annotation is off) and the endpoints
//! of the Service `kubernetes`.

pub(crate) mod default_roles;

mod component_roles;
mod delegation;
mod installer;
mod joining;
mod services;

use std::net::Ipv4Addr;
use std::sync::Arc;

use installer::{AUTOUPDATE, Installer, RBAC};
use stead_api::time::rfc3339;
use stead_api::{User, Verb};
use stead_json::{Value, json};
use stead_kinds::site::{self, Site};
use stead_kinds::{defaulting, gateway, ingress};

use crate::Context;
use crate::auth::legacy_tokens;
pub use delegation::{CONFIG_MAP as DELEGATION, FRONT_PROXY};

/// The component in whose name a server writes its own settings.
pub const INSTALLER: &str = "stead-bootstrap";

/// What the shell knows and the objects need.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// Where the API server listens, for the EndpointSlice of Service default/kubernetes.
    pub api_address: Ipv4Addr,
    /// The same for the other servers of the cluster.
    pub more_api_addresses: Vec<Ipv4Addr>,
    /// Where other machines reach the proxies of the servers.
    pub listen_addresses: Vec<Ipv4Addr>,
    pub api_port: u16,
    /// The address of the Service kube-system/kube-dns.
    pub dns_ip: Ipv4Addr,
    /// PEM of the CA that signs the client certificate for proxied requests.
    pub front_proxy_ca: String,
    /// Whether this server serves `metrics.k8s.io` itself, unless a metrics server does.
    pub tells_usage: bool,
}

/// Creates the initial objects that are missing. Called at every start.
///
/// # Panics
/// When an initial object is refused: they are constants of this file, so that is a mistake in it.
pub fn bootstrap(ctx: &mut Context, facts: &Bootstrap) {
    let mut installer = Installer { user: Arc::new(User::controller(INSTALLER)), ctx };
    for name in ["default", "kube-system", "kube-public", "kube-node-lease"] {
        installer.missing("", "namespaces", "", json!({"metadata": {"name": name}}));
    }
    make_roles(&mut installer);
    make_classes(&mut installer);
    make_ingress_class(&mut installer);
    make_gateway_classes(&mut installer);
    make_snapshot_class(&mut installer);
    make_services(&mut installer, facts);
    make_ranges(&mut installer);
    note_listen_addresses(&mut installer, facts);
    make_cluster_info(&mut installer, facts);
    delegation::make(&mut installer, facts);
    installer.missing("", "configmaps", "kube-system", legacy_tokens::tracking(installer.ctx.now));
    let now = rfc3339(installer.ctx.now);
    for service in services::api_services(&now) {
        installer.with_status("apiregistration.k8s.io", "apiservices", service);
    }
    make_usage(&mut installer, facts, &now);
}

/// Updates the objects that contain the cluster's CAs or its servers' addresses while the server runs. Deleted
/// ConfigMaps are not created again.
pub fn tell_authorities(ctx: &mut Context, facts: &Bootstrap) {
    let mut installer = Installer { user: Arc::new(User::controller(INSTALLER)), ctx };
    make_endpoints(&mut installer, facts);
    note_listen_addresses(&mut installer, facts);
    if installer.ctx.store.snapshot().find("configmaps", "kube-public", "cluster-info").is_some() {
        make_cluster_info(&mut installer, facts);
    }
    if installer.ctx.store.snapshot().find("configmaps", "kube-system", delegation::CONFIG_MAP).is_some() {
        delegation::make(&mut installer, facts);
    }
}

/// The APIService of `metrics.k8s.io`. One that refers to another server is not changed.
fn make_usage(installer: &mut Installer, facts: &Bootstrap, now: &str) {
    let service = services::usage(now);
    if facts.tells_usage {
        return installer.with_status("apiregistration.k8s.io", "apiservices", service);
    }
    let stored = installer.stored("apiregistration.k8s.io", "apiservices", "", &service);
    if stored.is_some_and(|stored| stored["spec"]["service"].is_null()) {
        let gone = installer.ask(Verb::Delete, "apiregistration.k8s.io", "apiservices", "", service);
        gone.unwrap_or_else(|status| panic!("a local APIService stays: {status}"));
    }
}

fn make_roles(installer: &mut Installer) {
    let metadata = |name: &str| {
        json!({"name": name, "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
            "annotations": {AUTOUPDATE: "true"}})
    };
    for (name, rules) in [default_roles::cluster_roles(), joining::cluster_roles(), component_roles::cluster_roles()]
        .into_iter()
        .flatten()
    {
        let mut role = json!({"metadata": metadata(name), "rules": rules});
        if let Some(into) = default_roles::aggregated_into(name) {
            role["metadata"]["labels"][default_roles::aggregation_label(into)] = json!("true");
        }
        // After its creation, the aggregation controller maintains the rules of an aggregated role.
        let field = if default_roles::AGGREGATED.contains(&name) {
            let selector = json!({"matchLabels": {default_roles::aggregation_label(name): "true"}});
            role["aggregationRule"] = json!({"clusterRoleSelectors": [selector]});
            "aggregationRule"
        } else {
            "rules"
        };
        installer.kept(RBAC, "clusterroles", "", field, role);
    }
    for (name, groups) in default_roles::BINDINGS {
        let subjects: Vec<Value> =
            groups.iter().map(|group| json!({"apiGroup": RBAC, "kind": "Group", "name": group})).collect();
        let mut binding =
            json!({"metadata": metadata(name), "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": name}});
        defaulting::put_list(&mut binding, "subjects", subjects);
        match groups.is_empty() {
            true => installer.kept(RBAC, "clusterrolebindings", "", "subjects", binding),
            false => installer.missing(RBAC, "clusterrolebindings", "", binding),
        }
    }
    let account = json!({"kind": "ServiceAccount", "name": "directory-provisioner", "namespace": "kube-system"});
    let binding = json!({"metadata": {"name": "stead:directory-provisioner"}, "subjects": [account],
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": "stead:directory-provisioner"}});
    installer.missing(RBAC, "clusterrolebindings", "", binding);
    for (name, subject) in component_roles::cluster_bindings() {
        let binding = json!({"metadata": metadata(name), "subjects": [subject],
            "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": name}});
        installer.missing(RBAC, "clusterrolebindings", "", binding);
    }
    for (name, role, group) in joining::CLUSTER_BINDINGS {
        let binding = json!({"metadata": {"name": name},
            "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": group}],
            "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": role}});
        installer.missing(RBAC, "clusterrolebindings", "", binding);
    }
    for local in joining::locals().into_iter().chain(component_roles::locals()) {
        let mut role = json!({"metadata": metadata(local.name), "rules": local.rules});
        role["metadata"]["namespace"] = json!(local.namespace);
        installer.kept(RBAC, "roles", local.namespace, "rules", role.clone());
        let binding = json!({"metadata": role["metadata"], "subjects": local.subjects,
            "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": local.name}});
        installer.missing(RBAC, "rolebindings", local.namespace, binding);
    }
}

fn make_classes(installer: &mut Installer) {
    // A local directory exists on one node, so the claim waits until its pod is scheduled. Expansion costs nothing.
    let standard = json!({"metadata": {"name": "standard",
            "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "stead.local/directory", "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true});
    installer.missing("storage.k8s.io", "storageclasses", "", standard);
    let critical = [
        (
            "system-node-critical",
            2_000_001_000,
            "Used for system critical pods that must not be moved from their current node.",
        ),
        (
            "system-cluster-critical",
            2_000_000_000,
            "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
        ),
    ];
    for (name, value, description) in critical {
        let class = json!({"metadata": {"name": name}, "value": value, "description": description});
        installer.missing("scheduling.k8s.io", "priorityclasses", "", class);
    }
}

/// Says on namespace `kube-system` that the cluster has had its IngressClass.
const HAS_INGRESS_CLASS: &str = "stead.local/ingress-class";

/// The class of the built-in Ingress controller. It is made once: whoever deletes it turns the controller off, also for
/// later starts.
fn make_ingress_class(installer: &mut Installer) {
    let system = json!({"metadata": {"name": "kube-system"}});
    let Some(mut system) = installer.stored("", "namespaces", "", &system) else { return };
    if !system["metadata"]["annotations"][HAS_INGRESS_CLASS].is_null() {
        return;
    }
    let class = ingress_class(installer.ctx.store.snapshot());
    installer.missing("networking.k8s.io", "ingressclasses", "", class);
    system["metadata"]["annotations"][HAS_INGRESS_CLASS] = json!("nginx");
    // Refused, it is asked for again at the next start.
    let _ = installer.ask(Verb::Update, "", "namespaces", "", system);
}

/// It has the labels and annotations with which Helm adopts an existing object, for the release name and namespace in
/// the manual of ingress-nginx. Otherwise that chart could not be installed.
pub fn ingress_class(snapshot: &stead_store::Snapshot) -> Value {
    let has_default = {
        let mut classes = snapshot.list("ingressclasses.networking.k8s.io", "");
        classes.any(|class| class.meta.annotation(ingress::DEFAULT_CLASS) == Some("true"))
    };
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "nginx",
            "labels": {"app.kubernetes.io/managed-by": "Helm"},
            "annotations": {ingress::DEFAULT_CLASS: (!has_default).to_string(),
                "meta.helm.sh/release-name": "ingress-nginx", "meta.helm.sh/release-namespace": "ingress-nginx"}},
        "spec": {"controller": ingress::CONTROLLER}})
}

pub fn snapshot_class() -> Value {
    json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotClass", "metadata": {"name": "standard",
            "annotations": {"snapshot.storage.kubernetes.io/is-default-class": "true"}},
        "driver": "stead.local/directory", "deletionPolicy": "Delete"})
}

/// Says on namespace `kube-system` that the cluster has had its GatewayClasses.
const HAS_GATEWAY_CLASSES: &str = "stead.local/gateway-classes";

/// The classes of the built-in controller of Gateways, made once like the IngressClass.
fn make_gateway_classes(installer: &mut Installer) {
    let system = json!({"metadata": {"name": "kube-system"}});
    let Some(mut system) = installer.stored("", "namespaces", "", &system) else { return };
    if !system["metadata"]["annotations"][HAS_GATEWAY_CLASSES].is_null() {
        return;
    }
    for class in gateway::classes() {
        // An installed definition may refuse it, and the class may be there.
        let _ = installer.ask(Verb::Create, gateway::GROUP, "gatewayclasses", "", class);
    }
    system["metadata"]["annotations"][HAS_GATEWAY_CLASSES] = json!("stead,example");
    let _ = installer.ask(Verb::Update, "", "namespaces", "", system);
}

/// Says on namespace `kube-system` that the cluster has had its VolumeSnapshotClass.
const HAS_SNAPSHOT_CLASS: &str = "stead.local/snapshot-class";

/// The default class of snapshots, made once like the IngressClass.
fn make_snapshot_class(installer: &mut Installer) {
    let system = json!({"metadata": {"name": "kube-system"}});
    let Some(mut system) = installer.stored("", "namespaces", "", &system) else { return };
    if !system["metadata"]["annotations"][HAS_SNAPSHOT_CLASS].is_null() {
        return;
    }
    // An installed definition may refuse it, and the class may be there.
    let _ = installer.ask(Verb::Create, "snapshot.storage.k8s.io", "volumesnapshotclasses", "", snapshot_class());
    system["metadata"]["annotations"][HAS_SNAPSHOT_CLASS] = json!("standard");
    let _ = installer.ask(Verb::Update, "", "namespaces", "", system);
}

fn note_listen_addresses(installer: &mut Installer, facts: &Bootstrap) {
    if Site::of(installer.ctx.store.snapshot()).listen_addresses != facts.listen_addresses
        && let Some(mut system) =
            installer.stored("", "namespaces", "", &json!({"metadata": {"name": site::NAMESPACE}}))
    {
        let texts: Vec<String> = facts.listen_addresses.iter().map(ToString::to_string).collect();
        system["metadata"]["annotations"][site::LISTEN_ADDRESSES] = json!(texts.join(","));
        let _ = installer.ask(Verb::Update, "", "namespaces", "", system);
    }
}

/// The ServiceCIDR, for clients that read the range.
fn make_ranges(installer: &mut Installer) {
    let cidrs: Vec<String> = installer.ctx.cluster.service_ranges().map(|range| range.to_string()).collect();
    let now = rfc3339(installer.ctx.now);
    let range = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": cidrs},
        "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": now, "reason": "",
            "message": "Kubernetes Service CIDR is ready"}]}});
    installer.with_status("networking.k8s.io", "servicecidrs", range.clone());
    // A cluster may get its second range later.
    installer.current("networking.k8s.io", "servicecidrs", "", &["spec"], range);
}

/// The ConfigMap `cluster-info`, which joining machines trust after a bootstrap token has signed it, as with `kubeadm
/// init`.
fn make_cluster_info(installer: &mut Installer, facts: &Bootstrap) {
    use base64::Engine;
    let authority = base64::engine::general_purpose::STANDARD.encode(&installer.ctx.cluster.ca_pem);
    let kubeconfig = format!(
        "apiVersion: v1\nclusters:\n- cluster:\n    certificate-authority-data: {authority}\n    server: \
         https://{}:{}\n  name: \"\"\ncontexts: null\ncurrent-context: \"\"\nkind: Config\npreferences: {{}}\nusers: null\n",
        Site::of(installer.ctx.store.snapshot()).address.unwrap_or(facts.api_address),
        facts.api_port
    );
    let mut map = json!({"metadata": {"name": "cluster-info", "namespace": "kube-public"}, "data": {}});
    if let Some(stored) = installer.stored("", "configmaps", "kube-public", &map) {
        map["data"] = stored["data"].clone();
    }
    map["data"]["kubeconfig"] = json!(kubeconfig);
    installer.current("", "configmaps", "kube-public", &["data"], map);
}

/// The endpoints of the Service `kubernetes`.
fn make_endpoints(installer: &mut Installer, facts: &Bootstrap) {
    let addresses = || std::iter::once(&facts.api_address).chain(&facts.more_api_addresses).map(ToString::to_string);
    let ready: Value =
        addresses().map(|address| json!({"addresses": [address], "conditions": {"ready": true}})).collect();
    let slice = json!({"metadata": {"name": "kubernetes", "namespace": "default",
            "labels": {"kubernetes.io/service-name": "kubernetes"}},
        "addressType": "IPv4",
        "endpoints": ready,
        "ports": [{"name": "https", "port": facts.api_port, "protocol": "TCP"}]});
    installer.current("discovery.k8s.io", "endpointslices", "default", &["endpoints", "ports"], slice);
    let endpoints = json!({"metadata": {"name": "kubernetes", "namespace": "default",
            "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"}},
        "subsets": [{"addresses": addresses().map(|address| json!({"ip": address})).collect::<Value>(),
            "ports": [{"name": "https", "port": facts.api_port, "protocol": "TCP"}]}]});
    installer.current("", "endpoints", "default", &["subsets"], endpoints);
}

fn make_services(installer: &mut Installer, facts: &Bootstrap) {
    let first = installer.ctx.cluster.service_cidr.usable().next();
    let labels = json!({"component": "apiserver", "provider": "kubernetes"});
    let kubernetes = json!({"metadata": {"name": "kubernetes", "namespace": "default", "labels": labels},
        "spec": {"type": "ClusterIP", "clusterIP": first,
            "ports": [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": facts.api_port}]}});
    installer.missing("", "services", "default", kubernetes);
    make_endpoints(installer, facts);
    // The nodes serve this address themselves, so the Service has no selector and no endpoints.
    let dns = json!({"metadata": {"name": "kube-dns", "namespace": "kube-system",
            "labels": {"k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS"}},
        "spec": {"type": "ClusterIP", "clusterIP": facts.dns_ip.to_string(), "ports": [
            {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 53},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP", "targetPort": 53}]}});
    installer.missing("", "services", "kube-system", dns);
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::fixture::Server;

    pub(crate) fn facts(port: u16) -> Bootstrap {
        Bootstrap {
            api_address: Ipv4Addr::new(192, 0, 2, 7),
            more_api_addresses: Vec::new(),
            listen_addresses: Vec::new(),
            api_port: port,
            dns_ip: Ipv4Addr::new(10, 96, 0, 10),
            front_proxy_ca: "FRONT".into(),
            tells_usage: true,
        }
    }

    #[test]
    fn an_empty_cluster_gets_its_objects_once() {
        let mut server = Server::empty();
        bootstrap(&mut server.ctx(), &facts(6443));
        let revision = server.store.snapshot().revision();
        let service = server.get("/api/v1/namespaces/default/services/kubernetes");
        assert_eq!(service["spec"]["clusterIP"], "10.96.0.1");
        assert_eq!(server.get("/api/v1/namespaces/kube-system/services/kube-dns")["spec"]["clusterIP"], "10.96.0.10");
        assert_eq!(crate::admission::default_storage_class(server.store.snapshot()).as_deref(), Some("standard"));
        bootstrap(&mut server.ctx(), &facts(6443));
        assert_eq!(server.store.snapshot().revision(), revision, "a second start writes nothing");
        let class = "/apis/networking.k8s.io/v1/ingressclasses/nginx";
        assert_eq!(server.get(class)["spec"]["controller"], "k8s.io/ingress-nginx");
        assert_eq!(server.ask(&format!("DELETE {class}"), Value::Null).0, 200);
        bootstrap(&mut server.ctx(), &facts(6443));
        assert_eq!(server.ask(&format!("GET {class}"), Value::Null).0, 404, "who deletes it does not want it back");

        let edit = server.get("/apis/rbac.authorization.k8s.io/v1/clusterroles/edit");
        assert_eq!(edit["metadata"]["labels"]["rbac.authorization.k8s.io/aggregate-to-admin"], "true");
        let local = server.get("/apis/apiregistration.k8s.io/v1/apiservices/v1.apps");
        assert_eq!(local["status"]["conditions"][0]["reason"], "Local");
        let trust = server.get("/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication");
        assert_eq!(trust["data"]["requestheader-client-ca-file"], "FRONT");
        assert_eq!(trust["data"]["requestheader-allowed-names"], r#"["front-proxy-client"]"#);
        let range = server.get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes");
        assert_eq!(range["spec"]["cidrs"], json!(["10.96.0.0/16"]));

        let usage = "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.metrics.k8s.io";
        assert_eq!(server.get(usage)["status"]["conditions"][0]["reason"], "Local");
        let silent = Bootstrap { tells_usage: false, ..facts(6443) };
        bootstrap(&mut server.ctx(), &silent);
        assert_eq!(server.ask(&format!("GET {usage}"), Value::Null).0, 404, "nobody tells any more");
        let others = json!({"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": {"group": "metrics.k8s.io", "version": "v1beta1",
            "groupPriorityMinimum": 100, "versionPriority": 100, "service": {"namespace": "default", "name": "metrics"}}});
        server.make("/apis/apiregistration.k8s.io/v1/apiservices", others);
        bootstrap(&mut server.ctx(), &silent);
        bootstrap(&mut server.ctx(), &facts(6443));
        assert_eq!(server.get(usage)["spec"]["service"]["name"], "metrics", "another server's stays");

        bootstrap(&mut server.ctx(), &facts(7443));
        let slice = server.get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes");
        assert_eq!(slice["ports"][0]["port"], 7443);
    }
}
