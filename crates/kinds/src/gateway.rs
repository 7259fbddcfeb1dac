//! The objects of the Gateway API as their authors write them.
//!
//! Their kinds are custom resources, shipped or installed, whose schemas say what is valid. A value that does not fit
//! here therefore comes from another release's schema, and counts as missing. The few fields that are here without
//! being supported are told of in the status.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use stead_api::KindName;
use stead_json::{Value, json};

use crate::Hooks;

pub const GROUP: &str = "gateway.networking.k8s.io";
pub const CLASSES: KindName = "gatewayclasses.gateway.networking.k8s.io";
pub const GATEWAYS: KindName = "gateways.gateway.networking.k8s.io";
pub const HTTP_ROUTES: KindName = "httproutes.gateway.networking.k8s.io";
pub const GRPC_ROUTES: KindName = "grpcroutes.gateway.networking.k8s.io";
pub const TCP_ROUTES: KindName = "tcproutes.gateway.networking.k8s.io";
pub const TLS_ROUTES: KindName = "tlsroutes.gateway.networking.k8s.io";
pub const UDP_ROUTES: KindName = "udproutes.gateway.networking.k8s.io";
pub const ROUTES: [KindName; 5] = [HTTP_ROUTES, GRPC_ROUTES, TCP_ROUTES, TLS_ROUTES, UDP_ROUTES];
pub const GRANTS: KindName = "referencegrants.gateway.networking.k8s.io";
/// Other controllers do not start without this kind. Stead refuses the backends that such a policy names.
pub const BACKEND_TLS: KindName = "backendtlspolicies.gateway.networking.k8s.io";
/// Names this server in GatewayClasses and in the status of routes.
pub const CONTROLLER: &str = "stead.local/gateway";

/// The classes that each cluster gets. `example` is the one that the manual of the Gateway API uses, so that its
/// manifests work as they are.
pub fn classes() -> [Value; 2] {
    let class = |(name, description): (&str, &str)| {
        json!({"apiVersion": format!("{GROUP}/v1"), "kind": "GatewayClass", "metadata": {"name": name},
            "spec": {"controllerName": CONTROLLER, "description": description}})
    };
    [("stead", "Served by the cluster itself"), ("example", "The same, for the examples of the Gateway API")].map(class)
}

/// The typed views of these kinds, for `Object::view`; other custom resources have none.
pub(crate) fn hooks(storage: &str) -> Hooks {
    match storage {
        CLASSES => lenient::<GatewayClass>(),
        GATEWAYS => lenient::<Gateway>(),
        kind if ROUTES.contains(&kind) => lenient::<Route>(),
        GRANTS => lenient::<ReferenceGrant>(),
        _ => Hooks::NONE,
    }
}

fn lenient<T: for<'a> Deserialize<'a> + Default + Send + Sync + 'static>() -> Hooks {
    Hooks { decode: |value| Ok(Arc::new(T::deserialize(value).unwrap_or_default())), ..Hooks::NONE }
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct GatewayClass {
    pub spec: ClassSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClassSpec {
    pub controller_name: String,
    pub parameters_ref: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Gateway {
    pub spec: GatewaySpec,
    pub status: GatewayStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct GatewayStatus {
    pub addresses: Vec<Address>,
}

/// An HTTPRoute or a GRPCRoute.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Route {
    pub spec: RouteSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ReferenceGrant {
    pub spec: GrantSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewaySpec {
    pub gateway_class_name: String,
    pub listeners: Vec<ListenerSpec>,
    pub addresses: Vec<Address>,
    pub infrastructure: Infrastructure,
    /// Client certificates, which are not supported.
    pub tls: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Infrastructure {
    pub parameters_ref: Option<Value>,
}

/// `value` is missing where any address will do.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Address {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub value: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerSpec {
    pub name: String,
    pub hostname: Option<String>,
    pub port: u16,
    pub protocol: String,
    pub tls: Option<ListenerTls>,
    pub allowed_routes: AllowedRoutes,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerTls {
    pub mode: Option<String>,
    pub certificate_refs: Vec<Reference>,
    pub options: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct AllowedRoutes {
    pub namespaces: RouteNamespaces,
    pub kinds: Vec<GroupKind>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct RouteNamespaces {
    pub from: Option<String>,
    pub selector: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct GroupKind {
    pub group: Option<String>,
    pub kind: String,
}

/// A reference to another object. Its namespace defaults to that of the referring object; other defaults depend on the
/// field.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Reference {
    pub group: Option<String>,
    pub kind: Option<String>,
    pub namespace: Option<String>,
    pub name: String,
    pub port: Option<u16>,
}

/// The parent that a route asks for.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ParentRef {
    #[serde(flatten)]
    pub to: Reference,
    pub section_name: Option<String>,
}

/// What HTTPRoutes and GRPCRoutes have in common.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouteSpec {
    pub parent_refs: Vec<ParentRef>,
    pub hostnames: Vec<String>,
    pub rules: Vec<RuleSpec>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RuleSpec {
    pub name: Option<String>,
    pub matches: Vec<MatchSpec>,
    pub filters: Vec<Filter>,
    pub backend_refs: Vec<BackendRef>,
    pub timeouts: Timeouts,
    pub session_persistence: Option<Session>,
    /// Experimental, and not supported.
    pub retry: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MatchSpec {
    pub path: Option<ValueMatch>,
    pub headers: Vec<ValueMatch>,
    pub query_params: Vec<ValueMatch>,
    pub method: Option<Method>,
}

/// `type` is `Exact` if it is missing, and `PathPrefix` for paths.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ValueMatch {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub name: String,
    pub value: String,
}

/// The method of an HTTP request, or the service and method of a gRPC call.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(untagged)]
pub enum Method {
    Http(String),
    Grpc {
        #[serde(rename = "type")]
        kind: Option<String>,
        service: Option<String>,
        method: Option<String>,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Filter {
    #[serde(rename = "type")]
    pub kind: String,
    pub request_header_modifier: HeaderChange,
    pub response_header_modifier: HeaderChange,
    pub request_redirect: Redirect,
    pub url_rewrite: Rewrite,
    pub request_mirror: MirrorSpec,
    pub cors: Cors,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct HeaderChange {
    pub set: Vec<Header>,
    pub add: Vec<Header>,
    pub remove: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Header {
    pub name: String,
    pub value: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Redirect {
    pub scheme: Option<String>,
    pub hostname: Option<String>,
    pub path: Option<PathChange>,
    pub port: Option<u16>,
    pub status_code: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Rewrite {
    pub hostname: Option<String>,
    pub path: Option<PathChange>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PathChange {
    pub replace_full_path: Option<String>,
    pub replace_prefix_match: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorSpec {
    pub backend_ref: Reference,
    pub percent: Option<u32>,
    pub fraction: Option<Fraction>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub struct Fraction {
    pub numerator: u32,
    #[serde(default = "hundred")]
    pub denominator: u32,
}

fn hundred() -> u32 {
    100
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Cors {
    pub allow_origins: Vec<String>,
    pub allow_credentials: bool,
    pub allow_methods: Vec<String>,
    pub allow_headers: Vec<String>,
    pub expose_headers: Vec<String>,
    pub max_age: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct BackendRef {
    #[serde(flatten)]
    pub to: Reference,
    pub weight: Option<u32>,
    pub filters: Vec<Filter>,
}

/// Durations such as `1h30m` or `500ms`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timeouts {
    pub request: Option<String>,
    pub backend_request: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Session {
    pub session_name: Option<String>,
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub absolute_timeout: Option<String>,
    pub idle_timeout: Option<String>,
    pub cookie_config: CookieConfig,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CookieConfig {
    pub lifetime_type: Option<String>,
}

/// Who may name objects of the grant's namespace.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct GrantSpec {
    pub from: Vec<Granted>,
    pub to: Vec<Granted>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Granted {
    pub group: String,
    pub kind: String,
    pub namespace: String,
    pub name: Option<String>,
}

impl RuleSpec {
    /// What requests and copies of them are sent to.
    pub fn services(&self) -> impl Iterator<Item = &Reference> {
        let filters = self.filters.iter().chain(self.backend_refs.iter().flat_map(|backend| &backend.filters));
        let mirrors =
            filters.filter(|filter| filter.kind == "RequestMirror").map(|filter| &filter.request_mirror.backend_ref);
        self.backend_refs.iter().map(|backend| &backend.to).chain(mirrors)
    }
}
