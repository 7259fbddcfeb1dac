//! Serves `/healthz`, `/livez` and `/readyz` with their checks, `/metrics`, and the documents of the token issuer. Each
//! needs the permission to read its path.

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response, StatusCode};
use stead_api::{Request, Status, Target, Verb};
use stead_io::prometheus;
use stead_io::prometheus::Page;
use stead_json::json;

use crate::Server;
use crate::bodies::{NOT_CACHED, Out};

/// The health checks. The server only responds once its state is restored, so readiness needs no other checks than
/// liveness.
const CHECKS: [Check; 3] = [
    Check { name: "ping", is_well: |_| true },
    Check { name: "log", is_well: |_| true },
    // The store, under the name that dashboards and probes expect.
    Check { name: "etcd", is_well: |server| server.plane.outage().is_none() },
];

/// The steps of kube-apiserver's start, which scripts wait for by name. Here the store is read, the definitions are
/// loaded and the system objects exist before the first request is served.
const STARTUP: &[&str] = &[
    "informer-sync",
    "autoregister-completion",
    "poststarthook/apiservice-openapi-controller",
    "poststarthook/apiservice-registration-controller",
    "poststarthook/apiservice-status-local-available-controller",
    "poststarthook/apiservice-status-remote-available-controller",
    "poststarthook/bootstrap-controller",
    "poststarthook/crd-informer-synced",
    "poststarthook/generic-apiserver-start-informers",
    "poststarthook/kube-apiserver-autoregistration",
    "poststarthook/rbac/bootstrap-roles",
    "poststarthook/scheduling/bootstrap-system-priority-classes",
    "poststarthook/start-apiextensions-controllers",
    "poststarthook/start-apiextensions-informers",
    "poststarthook/start-apiserver-admission-initializer",
    "poststarthook/start-cluster-authentication-info-controller",
    "poststarthook/start-kube-aggregator-informers",
    "poststarthook/start-service-ip-repair-controllers",
    "poststarthook/start-system-namespaces-controller",
    "poststarthook/storage-readiness",
];

fn checks() -> impl Iterator<Item = Check> {
    CHECKS.into_iter().chain(
        STARTUP.iter().map(|name| Check { name, is_well: |server| server.plane.head().store.snapshot.revision() > 0 }),
    )
}

struct Check {
    name: &'static str,
    is_well: fn(&Server) -> bool,
}

/// Serves one of these paths to a user who may read it. `None` for other paths.
///
/// # Errors
/// 403 for everybody else.
pub fn serve_authorized(server: &Server, request: &Request) -> Result<Option<Response<Out>>, Status> {
    let Target::Path(path) = &request.target else { return Ok(None) };
    if !is_ours(path) {
        return Ok(None);
    }
    stead_apiserver::authorize_request(&server.plane.head().store.snapshot, request)?;
    if request.verb != Verb::Get {
        return Err(Status::method_not_allowed());
    }
    let answer = match path.as_str() {
        "/metrics" => {
            text(prometheus::CONTENT_TYPE, crate::metrics_page::all(server) + &crate::admin::metrics::text(server))
        }
        "/metrics/slis" => text(prometheus::CONTENT_TYPE, indicators(server)),
        "/openid/v1/jwks" => cached("application/jwk-set+json", server.signer.key_set().to_string()),
        "/.well-known/openid-configuration" => cached("application/json", issuer(server.signer.issuer().name())),
        path => return health(server, request, path).map(Some),
    };
    Ok(Some(answer))
}

fn is_ours(path: &str) -> bool {
    let first = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    matches!(first, "healthz" | "livez" | "readyz")
        || matches!(path, "/metrics" | "/metrics/slis" | "/openid/v1/jwks" | "/.well-known/openid-configuration")
}

/// `/livez`, or one check: `/livez/ping`.
fn health(server: &Server, request: &Request, path: &str) -> Result<Response<Out>, Status> {
    let mut parts = path.trim_matches('/').splitn(2, '/');
    let name = parts.next().unwrap_or_default();
    if let Some(only) = parts.next() {
        let check = checks().find(|check| check.name == only);
        let check = check.ok_or_else(Status::no_such_path)?;
        return Ok(match (check.is_well)(server) {
            true => healthy("ok".into()),
            false => unwell(format!("internal server error: {}\n", reason(server))),
        });
    }
    let excluded: Vec<&str> = request.options.params("exclude").collect();
    let is_verbose = request.options.param("verbose").is_some();
    let (said, failed) = look(server, &excluded);
    Ok(match (failed.is_empty(), is_verbose) {
        (true, false) => healthy("ok".into()),
        (true, true) => healthy(format!("{said}{name} check passed\n")),
        (false, _) => unwell(format!("{said}{name} check failed\n")),
    })
}

/// The text of all checks, and the names of the failed ones.
fn look(server: &Server, excluded: &[&str]) -> (String, Vec<&'static str>) {
    let mut said = String::new();
    let mut failed = Vec::new();
    for Check { name, is_well } in checks() {
        if excluded.contains(&name) {
            said.push_str(&format!("[+]{name} excluded: ok\n"));
        } else if is_well(server) {
            said.push_str(&format!("[+]{name} ok\n"));
        } else {
            said.push_str(&format!("[-]{name} failed: reason withheld\n"));
            failed.push(name);
        }
    }
    let unknown: Vec<String> = excluded
        .iter()
        .filter(|one| !checks().any(|check| check.name == **one))
        .map(|one| format!("\"{one}\""))
        .collect();
    if !unknown.is_empty() {
        let unknown = unknown.join(", ");
        said.push_str(&format!("warn: some health checks cannot be excluded: no matches for {unknown}\n"));
    }
    (said, failed)
}

fn reason(server: &Server) -> String {
    server.plane.outage().map_or_else(String::new, |why| why.to_string())
}

fn healthy(body: String) -> Response<Out> {
    let mut response = text("text/plain; charset=utf-8", body);
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(NOT_CACHED));
    response
}

fn unwell(body: String) -> Response<Out> {
    let mut response = healthy(body);
    *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    response
}

/// The checks as metrics.
fn indicators(server: &Server) -> String {
    let mut out = Page::default();
    out.gauge("kubernetes_healthcheck", "[STABLE] This metric records the result of all healthchecks.");
    for kind in ["healthz", "livez", "readyz"] {
        for check in &CHECKS {
            out.flag(&[("name", check.name), ("type", kind)], (check.is_well)(server));
        }
    }
    out.into_text()
}

/// A document that clients may keep for an hour.
fn cached(content_type: &'static str, body: String) -> Response<Out> {
    let mut response = text(content_type, body);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public, max-age=3600"));
    response
}

fn issuer(name: &str) -> String {
    json!({"issuer": name, "jwks_uri": format!("{name}/openid/v1/jwks"), "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"], "id_token_signing_alg_values_supported": ["ES256"]})
    .to_string()
}

fn text(content_type: &'static str, body: String) -> Response<Out> {
    let mut response = Response::new(Out::pieces(vec![Bytes::from(body)]));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
