//! Tests of the routing table of Ingresses.

use expect_test::{Expect, expect};
use stead_json::{Value, json};
use stead_kinds::ingress::options::{Affinity, SameSite};

use super::*;
use crate::fixture::Cluster;

const INGRESSES: &str = "ingresses.networking.k8s.io";
const CLASSES: &str = "ingressclasses.networking.k8s.io";

fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    class(&mut cluster, "nginx", "k8s.io/ingress-nginx");
    for name in ["web", "api"] {
        cluster.service(name, json!({"clusterIP": "10.96.0.9", "ports": [{"name": "http", "port": 80}]}));
    }
    pods(&mut cluster, "web", &["web-0", "web-1"]);
    pods(&mut cluster, "api", &["api-x"]);
    cluster
}

fn class(cluster: &mut Cluster, name: &str, controller: &str) {
    cluster.put(CLASSES, "", name, json!({"spec": {"controller": controller}}));
}

/// The Service's only slice; a pod in brackets terminates.
fn pods(cluster: &mut Cluster, service: &str, pods: &[&str]) {
    let endpoint = |(nth, pod): (usize, &&str)| {
        let name = pod.trim_matches(['(', ')']);
        let leaves = name.len() < pod.len();
        json!({"addresses": [format!("10.244.0.{}", nth + 1)], "targetRef": {"kind": "Pod", "name": name},
            "conditions": {"ready": !leaves, "serving": true, "terminating": leaves}})
    };
    for pod in pods.iter().map(|pod| pod.trim_matches(['(', ')'])).filter(|pod| pod.starts_with("web-")) {
        let owner =
            json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "1", "controller": true}]);
        let labels = json!({"apps.kubernetes.io/pod-index": pod.rsplit('-').next()});
        cluster.put("pods", "default", pod, json!({"metadata": {"labels": labels, "ownerReferences": owner}}));
    }
    let body = json!({"metadata": {"labels": {"kubernetes.io/service-name": service}}, "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080}], "endpoints": pods.iter().enumerate().map(endpoint).collect::<Vec<_>>()});
    cluster.put("endpointslices.discovery.k8s.io", "default", service, body);
}

fn backend(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

/// An Ingress with rules like `example.com/a=web`; `!` before the path makes it Exact.
fn ingress(cluster: &mut Cluster, name: &str, rules: &[&str], annotations: &[(&str, &str)]) {
    static GENERATION: std::sync::atomic::AtomicI64 = std::sync::atomic::AtomicI64::new(1);
    let rule = |text: &&str| {
        let (place, service) = text.split_once('=').expect("host/path=service");
        let (host, path) = place.split_at(place.find('/').expect("a path"));
        let (host, kind) = host.strip_suffix('!').map_or((host, "Prefix"), |host| (host, "Exact"));
        json!({"host": host, "http": {"paths": [{"path": path, "pathType": kind, "backend": backend(service)}]}})
    };
    let annotations: stead_json::Map =
        annotations.iter().map(|(k, v)| (format!("nginx.ingress.kubernetes.io/{k}"), json!(v))).collect();
    let generation = GENERATION.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let body = json!({"metadata": {"annotations": annotations, "generation": generation},
        "spec": {"ingressClassName": "nginx", "rules": rules.iter().map(rule).collect::<Vec<_>>()}});
    cluster.put(INGRESSES, "default", name, body);
}

fn check(cluster: &Cluster, router: &mut Router, expected: Expect) {
    router.follow(cluster.head());
    expected.assert_eq(&router.table().to_string());
    let mut fresh = Router::default();
    fresh.follow(cluster.head());
    assert_eq!(router.table().to_string(), fresh.table().to_string(), "following heads gives another table");
}

#[test]
fn a_table_follows_ingresses_and_pods() {
    let (mut cluster, mut router) = (cluster(), Router::default());
    check(&cluster, &mut router, expect![[""]]);
    assert!(router.table().is_empty());
    ingress(&mut cluster, "shop", &["shop.example.com/=web", "*.example.com/api=api"], &[]);
    check(
        &cluster,
        &mut router,
        expect![[r#"
        shop.example.com/ shop -> web-0=10.244.0.1:8080 web-1=10.244.0.2:8080
        *.example.com/api shop -> api-x=10.244.0.1:8080
    "#]],
    );
    let before = std::sync::Arc::clone(router.table());
    pods(&mut cluster, "web", &["web-0", "(web-1)"]);
    check(
        &cluster,
        &mut router,
        expect![[r#"
        shop.example.com/ shop -> web-0=10.244.0.1:8080 (web-1=10.244.0.2:8080)
        *.example.com/api shop -> api-x=10.244.0.1:8080
    "#]],
    );
    let api = |table: &Table| {
        std::sync::Arc::clone(table.backend(table.find("a.example.com", "/api").unwrap().goal).unwrap())
    };
    assert!(std::sync::Arc::ptr_eq(&api(&before), &api(router.table())), "a pod changes only its own backend");
    cluster.put("secrets", "default", "other", json!({}));
    assert!(!router.follow(cluster.head()), "nobody names that Secret");
    cluster.delete(INGRESSES, "default", "shop");
    check(&cluster, &mut router, expect![[""]]);
}

#[test]
fn an_external_name_stands_for_its_server() {
    let (mut cluster, mut router) = (cluster(), Router::default());
    cluster.service("far", json!({"type": "ExternalName", "externalName": "www.example.org"}));
    ingress(&mut cluster, "one", &["a.com/=far", "b.com/=web"], &[]);
    router.follow(cluster.head());
    let external =
        |host| router.table().backend(router.table().find(host, "/").unwrap().goal).unwrap().external.clone();
    assert_eq!((external("a.com"), external("b.com")), (Some(("www.example.org".into(), 80)), None));
}

#[test]
fn only_our_classes_are_served() {
    let (mut cluster, mut router) = (cluster(), Router::default());
    class(&mut cluster, "other", "example.com/x");
    let of = |class: Value, annotations: Value| json!({"metadata": {"annotations": annotations}, "spec": {"ingressClassName": class, "defaultBackend": backend("web")}});
    cluster.put(INGRESSES, "default", "theirs", of(json!("other"), json!({})));
    cluster.put(INGRESSES, "default", "nobodys", of(Value::Null, json!({})));
    check(&cluster, &mut router, expect![[""]]);
    cluster.put(INGRESSES, "default", "old", of(Value::Null, json!({"kubernetes.io/ingress.class": "nginx"})));
    check(
        &cluster,
        &mut router,
        expect![[r#"
        default/ old -> web-0=10.244.0.1:8080 web-1=10.244.0.2:8080
    "#]],
    );
    cluster.delete(CLASSES, "", "nginx");
    check(&cluster, &mut router, expect![[""]]);
}

#[test]
fn hosts_and_paths_are_chosen_by_how_exact_they_are() {
    let mut cluster = cluster();
    let rules = ["a.com/=root", "a.com/foo=foo", "a.com/foo/bar=bar", "a.com!/foo=exact", "*.b.com/x=wild", "/all=any"];
    ingress(&mut cluster, "one", &rules, &[]);
    let mut router = Router::default();
    router.follow(cluster.head());
    let found = |host: &str, path: &str| {
        let route = router.table().find(host, path)?;
        let kind = if matches!(route.matcher, Matcher::Exact(_)) { "exact " } else { "" };
        Some(format!("{kind}{}", route.path))
    };
    let found = |host, path| found(host, path).unwrap_or_default();
    assert_eq!(found("a.com", "/foo"), "exact /foo");
    assert_eq!(found("a.com", "/foo/"), "/foo");
    assert_eq!(found("a.com", "/foo/bar/baz"), "/foo/bar");
    assert_eq!(found("a.com", "/foobar"), "/");
    assert_eq!(found("x.b.com", "/x"), "/x");
    assert_eq!(found("x.b.com", "/all"), "", "a host that has rules does not fall back");
    assert_eq!((found("b.com", "/x"), found("y.x.b.com", "/x")), (String::new(), String::new()), "a star is one label");
    assert_eq!(found("elsewhere", "/all/of/it"), "/all");
}

#[test]
fn rewrite_target_makes_a_path_an_expression() {
    let mut cluster = cluster();
    ingress(&mut cluster, "one", &["a.com/api(/|$)(.*)=web"], &[("rewrite-target", "/$2")]);
    let mut router = Router::default();
    router.follow(cluster.head());
    assert_eq!(router.table().find("a.com", "/api/x").unwrap().cookie_path(), "/api");
    assert!(router.table().find("a.com", "/apix").is_none());
}

#[test]
fn the_older_ingress_wins_and_a_canary_is_a_variant_of_it() {
    let (mut cluster, mut router) = (cluster(), Router::default());
    ingress(&mut cluster, "a", &["a.com/=web"], &[]);
    ingress(&mut cluster, "b", &["a.com/=api"], &[]);
    ingress(&mut cluster, "c", &["a.com/=api"], &[("canary", "true"), ("canary-weight", "10")]);
    check(
        &cluster,
        &mut router,
        expect![[r#"
        a.com/ a -> web-0=10.244.0.1:8080 web-1=10.244.0.2:8080 canary: api-x=10.244.0.1:8080
    "#]],
    );
}

#[test]
fn a_canary_is_chosen_by_header_then_cookie_then_weight() {
    let rules = |value: Option<&str>| stead_kinds::ingress::options::Canary {
        is_on: true,
        weight: 20,
        header: Some("x-canary".into()),
        header_value: value.map(str::to_owned),
        cookie: Some("beta".into()),
        ..Default::default()
    };
    let variant = |value| Variant { goal: Goal(None), rules: rules(value), pattern: None };
    let is_for = |variant: Variant, header, cookie, chance| variant.is_for(|_| header, |_| cookie, chance);
    assert!(is_for(variant(None), Some("always"), Some("never"), 99));
    assert!(!is_for(variant(None), Some("never"), Some("always"), 0));
    assert!(is_for(variant(None), Some("other"), Some("always"), 99));
    assert!(is_for(variant(Some("yes")), Some("yes"), None, 99));
    assert!(!is_for(variant(Some("yes")), Some("always"), None, 99));
    assert_eq!((0..100).filter(|chance| is_for(variant(None), None, None, *chance)).count(), 20);
}

fn web(pods: &[&str]) -> (Cluster, Router) {
    let (mut cluster, mut router) = (cluster(), Router::default());
    self::pods(&mut cluster, "web", pods);
    ingress(&mut cluster, "a", &["a.com/=web"], &[]);
    router.follow(cluster.head());
    (cluster, router)
}

fn behind(router: &Router) -> &Backend {
    router.table().backend(router.table().find("a.com", "/").unwrap().goal).unwrap()
}

#[test]
fn a_cookie_leads_back_to_the_pod_after_it_was_replaced() {
    for persistent in [false, true] {
        let affinity = Affinity { is_on: true, persistent, ..Affinity::default() };
        let (mut cluster, mut router) = web(&["web-0", "web-1", "web-2"]);
        let choice = behind(&router).sticky(&affinity, None, (1, 42), &[]).unwrap();
        assert_eq!(&*choice.endpoint.pod, "web-1");
        let ticket = Ticket::parse(&choice.ticket.unwrap().to_string());
        let mut pod = |pods: &[&str]| {
            self::pods(&mut cluster, "web", pods);
            router.follow(cluster.head());
            let choice = behind(&router).sticky(&affinity, ticket, (0, 7), &[]).unwrap();
            assert_eq!(choice.ticket, None, "the cookie stays");
            choice.endpoint.pod.to_string()
        };
        assert_eq!(pod(&["web-0", "(web-1)", "web-2"]), "web-1", "a terminating pod keeps its clients");
        assert_ne!(pod(&["web-2", "web-0"]), "web-1");
        assert_eq!(pod(&["web-2", "web-0", "web-1"]), "web-1", "at another address");
    }
}

#[test]
fn a_terminating_pod_gets_no_new_clients_and_a_made_up_cookie_reaches_nothing_special() {
    let (_cluster, router) = web(&["web-0", "(web-1)"]);
    for persistent in [false, true] {
        let affinity = Affinity { is_on: true, persistent, ..Affinity::default() };
        let id = behind(&router).id;
        for (turn, ticket) in
            [None, Some(Ticket { key: 6, backend: 1 }), Some(Ticket { key: 6, backend: !id })].into_iter().enumerate()
        {
            let choice = behind(&router).sticky(&affinity, ticket, (turn, 99 + turn as u64), &[]).unwrap();
            assert_eq!((&*choice.endpoint.pod, choice.ticket.is_some()), ("web-0", true));
        }
    }
    let gone = Affinity { is_on: true, persistent: true, ..Affinity::default() };
    let choice = behind(&router).sticky(&gone, Some(Ticket { key: 6, backend: behind(&router).id }), (0, 1), &[]);
    assert!(choice.unwrap().ticket.is_some(), "a pod of a Deployment does not come back: its clients get another");
}

#[test]
fn a_failed_pod_keeps_its_clients_unless_the_ingress_says_otherwise() {
    let (_cluster, router) = web(&["web-0", "web-1"]);
    let backend = behind(&router);
    for persistent in [false, true] {
        let mut affinity = Affinity { is_on: true, persistent, ..Affinity::default() };
        let first = backend.sticky(&affinity, None, (0, 5), &[]).unwrap();
        let failed = [first.endpoint.identity];
        let again = backend.sticky(&affinity, first.ticket, (0, 5), &failed).unwrap();
        assert_eq!(again.endpoint.pod, first.endpoint.pod);
        affinity.change_on_failure = true;
        let other = backend.sticky(&affinity, first.ticket, (0, 5), &failed).unwrap();
        assert!(other.endpoint.pod != first.endpoint.pod && other.ticket.is_some());
    }
}

#[test]
fn few_clients_move_when_pods_are_added() {
    let affinity = Affinity { is_on: true, ..Affinity::default() };
    let (_a, three) = web(&["web-0", "web-1", "web-2"]);
    let (_b, four) = web(&["web-0", "web-1", "web-2", "web-3"]);
    let pod = |router: &Router, key| {
        let ticket = Some(Ticket { key, backend: behind(router).id });
        behind(router).sticky(&affinity, ticket, (0, 0), &[]).unwrap().endpoint.pod.clone()
    };
    let moved = (0..1000).filter(|key| pod(&three, *key) != pod(&four, *key)).count();
    assert!((150..350).contains(&moved), "{moved} of 1000");
}

#[test]
fn cookies_have_the_attributes_that_are_asked_for() {
    let ticket = Ticket { key: 1, backend: 2 };
    let plain = Affinity::default();
    let made = |affinity: &Affinity, is_https, agent| set_cookie(affinity, ticket, "/shop", None, (is_https, agent));
    let value = "INGRESSCOOKIE=0000000000000001.0000000000000002";
    assert_eq!(made(&plain, false, ""), format!("{value}; Path=/shop; HttpOnly"));
    let all = Affinity {
        max_age: Some(60),
        domain: Some("example.com".into()),
        path: Some("/".into()),
        same_site: Some(SameSite::None),
        conditional_same_site_none: true,
        ..plain
    };
    let most = format!("{value}; Path=/; Max-Age=60; Domain=example.com; Secure; HttpOnly");
    assert_eq!(made(&all, true, "Mozilla/5.0 Chrome/120.0 Safari/537.36"), format!("{most}; SameSite=None"));
    assert_eq!(made(&all, true, "Mozilla/5.0 Chrome/60.0 Safari/537.36"), most);
}

#[test]
fn a_host_without_paths_has_a_route_for_its_redirect() {
    let mut cluster = cluster();
    let annotations = json!({"nginx.ingress.kubernetes.io/permanent-redirect": "https://new.example/"});
    let spec = json!({"ingressClassName": "nginx", "rules": [{"host": "retired.example"}]});
    cluster.put(INGRESSES, "default", "old", json!({"metadata": {"annotations": annotations}, "spec": spec}));
    check(
        &cluster,
        &mut Router::default(),
        expect![[r#"
        retired.example/ old -> nowhere
    "#]],
    );
}
