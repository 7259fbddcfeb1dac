//! Decisions of the Gateway API as tables: objects in, routes or reasons out.

use std::borrow::Cow;

use stead_json::{Value, json};
use stead_kinds::gateway::{BACKEND_TLS, CLASSES, GATEWAYS, GRANTS, GRPC_ROUTES, HTTP_ROUTES, PathChange, Redirect};

use super::*;
use crate::fixture::Cluster;

const ADDRESS: [u8; 4] = [10, 64, 0, 1];

/// A cluster with a class of this server and Services `web` and `api`, each with one pod.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.put(CLASSES, "", "stead", json!({"spec": {"controllerName": "stead.local/gateway"}}));
    for (name, address) in [("web", "10.244.0.1"), ("api", "10.244.0.2")] {
        cluster.service(name, json!({"clusterIP": "10.96.0.9", "ports": [{"name": "http", "port": 80}]}));
        cluster.slice(name, "http:8080/TCP", address);
    }
    cluster
}

fn gateway(cluster: &mut Cluster, listeners: Value) {
    let body = json!({"spec": {"gatewayClassName": "stead", "listeners": listeners},
        "status": {"addresses": [{"type": "IPAddress", "value": "10.64.0.1"}]}});
    cluster.put(GATEWAYS, "default", "gw", body);
}

fn route(cluster: &mut Cluster, name: &str, hosts: Value, rules: Value) {
    let spec = json!({"parentRefs": [{"name": "gw"}], "hostnames": hosts, "rules": rules});
    cluster.put(HTTP_ROUTES, "default", name, json!({"spec": spec}));
}

fn to(service: &str) -> Value {
    json!([{"name": service, "port": 80}])
}

/// Where requests such as `GET host/path?query header=value` go: the pods' addresses, or a status.
fn lead(table: &Table, line: &str) -> String {
    let mut words = line.split(' ');
    let (method, place) = (words.next().unwrap(), words.next().unwrap());
    let headers: Vec<(&str, &str)> = words.filter_map(|word| word.split_once('=')).collect();
    let (host, uri) = place.split_at(place.find('/').unwrap());
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    let header = |name: &str| headers.iter().find(|(known, _)| *known == name).map(|(_, value)| Cow::Borrowed(*value));
    let group =
        table.by_address.get(&(ADDRESS.into(), 80, crate::proxy::Protocol::Tcp)).expect("the Gateway has listeners");
    let Some(listener) = group.listener(host) else { return "no listener".into() };
    let Some(found) = listener.hosts.find(host, &MatchedRequest { method, path, query, header: &header }) else {
        return "404".into();
    };
    if found.goal.routes.is_empty() {
        return "500".into();
    }
    let pods = |route: &std::sync::Arc<crate::ingress::Route>| match table.backends.backend(route.goal) {
        Some(backend) => backend.ready.iter().map(|pod| pod.address.ip().to_string()).collect::<Vec<_>>().join(","),
        None => "500".to_owned(),
    };
    found.goal.routes.iter().map(pods).collect::<Vec<_>>().join(" ")
}

fn check(cluster: &Cluster, lines: &[(&str, &str)]) {
    let mut router = Router::default();
    assert!(router.follow(cluster.head()));
    for (line, expected) in lines {
        assert_eq!(lead(router.table(), line), *expected, "{line}");
    }
}

const WEB: &str = "10.244.0.1";
const API: &str = "10.244.0.2";

#[test]
fn the_most_specific_match_gets_the_request() {
    let mut cluster = cluster();
    gateway(&mut cluster, json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    let exact = json!([{"path": {"type": "Exact", "value": "/one"}}]);
    let method = json!([{"path": {"type": "PathPrefix", "value": "/two"}, "method": "POST"}]);
    let header = json!([{"path": {"type": "PathPrefix", "value": "/two"}, "headers": [{"name": "v", "value": "2"}]}]);
    let query = json!([{"queryParams": [{"name": "a b", "value": "1"}]}]);
    let pattern = json!([{"path": {"type": "RegularExpression", "value": "/v[0-9]+/.*"}}]);
    route(
        &mut cluster,
        "a",
        json!([]),
        json!([{"backendRefs": to("web")}, {"matches": exact, "backendRefs": to("api")},
        {"matches": method, "backendRefs": to("api")}, {"matches": header, "backendRefs": to("api")},
        {"matches": query, "backendRefs": to("api")}, {"matches": pattern, "backendRefs": to("api")}]),
    );
    check(
        &cluster,
        &[
            ("GET a.test/one", API),
            ("GET a.test/one/", WEB),
            ("GET a.test/two", WEB),
            ("POST a.test/two/x", API),
            ("GET a.test/two v=2", API),
            ("GET a.test/twofold v=2", WEB),
            ("GET a.test/?x=1&a+b=1", API),
            ("GET a.test/?a%20b=2", WEB),
            ("GET a.test/v12/x", API),
            ("GET a.test/x/v12/x", WEB),
        ],
    );
}

#[test]
fn hosts_of_listeners_and_routes_have_to_meet() {
    let mut cluster = cluster();
    gateway(
        &mut cluster,
        json!([{"name": "one", "port": 80, "protocol": "HTTP", "hostname": "one.test"},
        {"name": "wild", "port": 80, "protocol": "HTTP", "hostname": "*.wild.test"}]),
    );
    route(&mut cluster, "a", json!(["*.test"]), json!([{"backendRefs": to("web")}]));
    route(&mut cluster, "b", json!(["deep.a.wild.test"]), json!([{"backendRefs": to("api")}]));
    check(
        &cluster,
        &[
            ("GET one.test/", WEB),
            ("GET two.test/", "no listener"),
            ("GET wild.test/", "no listener"),
            ("GET x.y.wild.test/", WEB),
            ("GET deep.a.wild.test/", API),
        ],
    );
    let route_of = |cluster: &Cluster, name: &str| {
        Route::of(cluster.head().snapshot.find(HTTP_ROUTES, "default", name).unwrap()).unwrap()
    };
    route(&mut cluster, "c", json!(["other.com"]), json!([]));
    let snapshot = &cluster.head().snapshot;
    let judged = Gateway::of(snapshot.find(GATEWAYS, "default", "gw").unwrap(), snapshot).unwrap();
    let reason = |name: &str, change: Value| {
        let reference = stead_json::from_value(change).unwrap();
        attach(&route_of(&cluster, name), &reference, &judged, snapshot).err().map(|fault| fault.reason)
    };
    assert_eq!(reason("a", json!({"name": "gw", "sectionName": "one"})), None);
    assert_eq!(reason("a", json!({"name": "gw", "sectionName": "two"})), Some("NoMatchingParent"));
    assert_eq!(reason("a", json!({"name": "gw", "port": 81})), Some("NoMatchingParent"));
    assert_eq!(reason("c", json!({"name": "gw"})), Some("NoMatchingListenerHostname"));
}

#[test]
fn a_request_belongs_to_the_listener_with_the_closest_hostname() {
    let mut cluster = cluster();
    let listener = |name: &str, host: Value| json!({"name": name, "port": 80, "protocol": "HTTP", "hostname": host});
    let listeners =
        [("any", Value::Null), ("wild", json!("*.test")), ("deep", json!("*.a.test")), ("one", json!("b.a.test"))];
    gateway(&mut cluster, listeners.map(|(name, host)| listener(name, host)).to_vec().into());
    let mut router = Router::default();
    router.follow(cluster.head());
    let group = &router.table().by_address[&(ADDRESS.into(), 80, crate::proxy::Protocol::Tcp)];
    for (host, expected) in [("x.org", "any"), ("x.test", "wild"), ("x.a.test", "deep"), ("b.a.test", "one")] {
        assert_eq!(group.listener(host).map(|listener| &*listener.name), Some(expected), "{host}");
    }
}

#[test]
fn what_another_namespace_has_needs_its_grant() {
    let mut cluster = cluster();
    gateway(
        &mut cluster,
        json!([{"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "All"}}}]),
    );
    let spec = json!({"parentRefs": [{"name": "gw", "namespace": "default"}],
        "rules": [{"backendRefs": [{"name": "web", "namespace": "default", "port": 80}, {"name": "gone", "port": 80}]}]});
    cluster.put(HTTP_ROUTES, "shop", "a", json!({"spec": spec}));
    check(&cluster, &[("GET a.test/", "500 500")]);
    let reason = |cluster: &Cluster| {
        let route = Route::of(cluster.head().snapshot.find(HTTP_ROUTES, "shop", "a").unwrap()).unwrap();
        Rules::of(&route, &cluster.head().snapshot).unresolved.map(|fault| fault.reason)
    };
    assert_eq!(reason(&cluster), Some("RefNotPermitted"));
    let from = json!([{"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "shop"}]);
    let grant = |name: &str| json!({"spec": {"from": from, "to": [{"group": "", "kind": "Service", "name": name}]}});
    cluster.put(GRANTS, "default", "other", grant("api"));
    check(&cluster, &[("GET a.test/", "500 500")]);
    cluster.put(GRANTS, "default", "own", grant("web"));
    check(&cluster, &[("GET a.test/", "10.244.0.1 500")]);
    assert_eq!(reason(&cluster), Some("BackendNotFound"));
    let policy = json!({"spec": {"targetRefs": [{"group": "", "kind": "Service", "name": "web"}]}});
    cluster.put(BACKEND_TLS, "default", "tls", policy);
    check(&cluster, &[("GET a.test/", "500 500")]);
    assert_eq!(reason(&cluster), Some("UnsupportedProtocol"));
}

#[test]
fn listeners_say_why_they_are_not_served() {
    let mut cluster = cluster();
    let tls = |name: &str| json!({"certificateRefs": [{"name": name}]});
    cluster.put("secrets", "default", "bad", json!({"data": {"tls.crt": "SGVsbG8=", "tls.key": "SGVsbG8="}}));
    gateway(
        &mut cluster,
        json!([
            {"name": "good", "port": 80, "protocol": "HTTP"},
            {"name": "tcp", "port": 81, "protocol": "SCTP"},
            {"name": "a", "port": 82, "protocol": "HTTP"}, {"name": "b", "port": 82, "protocol": "HTTPS", "tls": tls("bad")},
            {"name": "missing", "port": 443, "protocol": "HTTPS", "tls": tls("gone")},
            {"name": "kinds", "port": 83, "protocol": "HTTP", "allowedRoutes": {"kinds": [{"kind": "TCPRoute"}]}},
        ]),
    );
    let snapshot = &cluster.head().snapshot;
    let judged = Gateway::of(snapshot.find(GATEWAYS, "default", "gw").unwrap(), snapshot).unwrap();
    let lines = judged.listeners.iter().map(|listener| {
        let faults = [&listener.refused, &listener.conflict, &listener.unresolved];
        let reasons: Vec<&str> = faults.into_iter().flatten().map(|fault| fault.reason).collect();
        format!("{} {} {}", listener.spec.name, reasons.join(","), listener.is_ready())
    });
    assert_eq!(
        lines.collect::<Vec<_>>(),
        [
            "good  true",
            "tcp UnsupportedProtocol false",
            "a ProtocolConflict false",
            "b ProtocolConflict,InvalidCertificateRef false",
            "missing InvalidCertificateRef false",
            "kinds InvalidRouteKinds false",
        ]
    );
}

#[test]
fn calls_are_found_by_service_and_method() {
    let mut cluster = cluster();
    gateway(&mut cluster, json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    let call = |method: Value, service: &str| json!({"matches": [{"method": method}], "backendRefs": to(service)});
    let rules = json!([
        call(json!({"service": "a.B", "method": "C"}), "api"),
        call(json!({"service": "a.B"}), "web"),
        call(json!({"method": "Ping"}), "api")
    ]);
    cluster.put(GRPC_ROUTES, "default", "a", json!({"spec": {"parentRefs": [{"name": "gw"}], "rules": rules}}));
    check(&cluster, &[("POST x/a.B/C", API), ("POST x/a.B/D", WEB), ("POST x/z.Y/Ping", API), ("POST x/z.Y/D", "404")]);
}

#[test]
fn a_rule_with_something_unsupported_keeps_its_requests_from_other_rules() {
    let mut cluster = cluster();
    let filter = json!([{"type": "ExtensionRef", "extensionRef": {"group": "a", "kind": "b", "name": "c"}}]);
    gateway(&mut cluster, json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    let at = |kind: &str, path: &str| json!([{"path": {"type": kind, "value": path}}]);
    let rules = json!([{"matches": at("PathPrefix", "/admin"), "filters": filter, "backendRefs": to("api")},
            {"matches": at("RegularExpression", "/user/(?!login).*"), "backendRefs": to("api")},
            {"matches": at("PathPrefix", "/a%20b"), "backendRefs": to("api")}, {"backendRefs": to("web")}]);
    route(&mut cluster, "a", json!([]), rules);
    check(&cluster, &[("GET x/admin/a", "500"), ("GET x/user/a", "500"), ("GET x/other", WEB)]);
    let snapshot = &cluster.head().snapshot;
    let rules = Rules::of(&Route::of(snapshot.find(HTTP_ROUTES, "default", "a").unwrap()).unwrap(), snapshot);
    assert!(rules.rules[2].1[0].path.matcher.matches("/a b"));
    assert_eq!(rules.dropped[0], Fault::new("UnsupportedValue", "rule 0: filter ExtensionRef is not supported"));
}

#[test]
fn the_table_follows_its_pods_and_ends_with_its_class() {
    let mut cluster = cluster();
    gateway(&mut cluster, json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    route(&mut cluster, "a", json!([]), json!([{"backendRefs": to("web")}]));
    let mut router = Router::default();
    router.follow(cluster.head());
    let first = std::sync::Arc::clone(&router.table().by_address[&(ADDRESS.into(), 80, crate::proxy::Protocol::Tcp)]);
    cluster.slice_named("web-1", "web", "http:8080/TCP", "10.244.0.7");
    assert!(router.follow(cluster.head()));
    assert_eq!(lead(router.table(), "GET a.test/"), "10.244.0.7");
    assert!(
        std::sync::Arc::ptr_eq(&first, &router.table().by_address[&(ADDRESS.into(), 80, crate::proxy::Protocol::Tcp)]),
        "only the backend is new"
    );
    cluster.put("secrets", "default", "other", json!({}));
    assert!(!router.follow(cluster.head()));
    cluster.delete("services", "default", "web");
    assert!(router.follow(cluster.head()));
    assert_eq!(lead(router.table(), "GET a.test/"), "500");
    cluster.put(
        CLASSES,
        "",
        "stead",
        json!({"metadata": {"generation": 2}, "spec": {"controllerName": "example.com/other"}}),
    );
    assert!(router.follow(cluster.head()) && router.table().is_empty());
}

#[test]
fn paths_are_replaced_as_the_specification_says() {
    let prefix = |new: &str| PathChange { replace_prefix_match: Some(new.into()), replace_full_path: None };
    for (path, rule, new, expected) in [
        ("/foo/bar", "/foo", "/xyz", "/xyz/bar"),
        ("/foo/bar", "/foo", "/xyz/", "/xyz/bar"),
        ("/foo/bar", "/foo/", "/xyz", "/xyz/bar"),
        ("/foo", "/foo", "/xyz", "/xyz"),
        ("/foo/", "/foo", "/xyz", "/xyz/"),
        ("/foo/bar", "/foo", "", "/bar"),
        ("/foo/", "/foo", "", "/"),
        ("/foo", "/foo", "/", "/"),
        ("/%66oo/bar", "/foo", "/xyz", "/xyz/bar"),
    ] {
        assert_eq!(changed(&prefix(new), path, Some(rule)), expected, "{path} {rule} {new}");
    }
    let arrival = Arrival { is_https: false, host: "a.test", port: 8080, path: "/x", query: Some("y=1") };
    let to = |redirect: Redirect| location(&redirect, &arrival, Some("/"));
    assert_eq!(to(Redirect::default()), "http://a.test:8080/x?y=1");
    assert_eq!(to(Redirect { scheme: Some("https".into()), ..Redirect::default() }), "https://a.test/x?y=1");
    let elsewhere =
        Redirect { hostname: Some("b.test".into()), port: Some(80), path: Some(prefix("/z")), ..Redirect::default() };
    assert_eq!(to(elsewhere), "http://b.test/z/x?y=1");
}

#[test]
fn the_hostname_of_a_refused_listener_does_not_fall_to_another() {
    let mut cluster = cluster();
    let own = json!({"name": "own", "port": 80, "protocol": "example.com/guarded", "hostname": "admin.test"});
    gateway(&mut cluster, json!([{"name": "http", "port": 80, "protocol": "HTTP"}, own]));
    route(&mut cluster, "a", json!([]), json!([{"backendRefs": to("web")}]));
    check(&cluster, &[("GET admin.test/", "404"), ("GET other.test/", WEB)]);
}
