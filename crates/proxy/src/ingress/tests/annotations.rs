//! Annotations and client behaviour that plain nginx cannot be compared with.

use std::time::Instant;

use super::scripted::{Scripted, curl, until};
use super::*;

#[test]
fn a_client_that_stops_sending_gets_its_answer_and_one_that_leaves_later_is_noticed() {
    let mut stage = Stage::new();
    stage.ingress("a.test", &[], json!({}));
    for (path, pause, expected) in [("/", 0, "HTTP/1.1 200"), ("/silent", 1500, "")] {
        let mut stream = TcpStream::connect(stage.http).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nhost: a.test\r\n\r\n").unwrap();
        std::thread::sleep(Duration::from_millis(pause));
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(format!("{:.12}", std::io::read_to_string(stream).unwrap()), expected);
    }
    until(|| stage.state.shared.metrics.text().contains("status=\"499\"} 1"));
}

#[test]
fn an_upload_without_room_on_the_disk_is_streamed_whole() {
    let mut stage = Stage::new();
    let pod = Scripted::start(&mut stage);
    stage.ingress("a.test", &[("client-body-buffer-size", "1k"), ("enable-access-log", "false")], json!({}));
    std::fs::remove_dir(&stage.state.shared.directory).unwrap();
    let body: String = (0..100_000).map(|number| number.to_string()).collect();
    assert_eq!(
        stage.status(
            "a.test",
            "PUT /",
            &format!("transfer-encoding: chunked\n\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len())
        ),
        200
    );
    assert!(pod.seen()[0].body == body);
    // The refusal reaches a client that reads only after it has sent everything.
    assert_eq!(
        stage.status("a.test", "PUT /", &format!("content-length: {}\n\n{}", 30 * body.len(), body.repeat(30))),
        413
    );
}

#[test]
fn paths_are_matched_with_lookarounds_and_rewritten_by_their_groups() {
    let mut stage = Stage::new();
    stage.ingress("a.test", &[], json!({}));
    stage.path("shop", "a.test/shop/((?!admin).*)", &[("rewrite-target", "/$1"), ("x-forwarded-prefix", "/$host")]);
    stage.path("api", "a.test/api(/|$)(.*)", &[("rewrite-target", "/$2")]);
    stage.path("v2", "a.test/v2", &[("rewrite-target", "/?version=2")]);
    stage.path("same", "a.test/same", &[("rewrite-target", "/same")]);
    stage.path("costly", "a.test/c/((?=x)x+x+)+\\1y", &[("whitelist-source-range", "203.0.113.1")]);
    for (asked, passed) in [
        ("/SHOP/a%20b?q=1", "/a%20b?q=1"),
        ("/shop/", "/"),
        ("/shop/admin", "/shop/admin"),
        ("/same/x", "/same/x"),
        ("/api/users/7?q=1", "/users/7?q=1"),
        ("/API", "/"),
        ("/v2/x%20y?q=1", "/?version=2&q=1"),
    ] {
        assert!(stage.ask("a.test", &format!("GET {asked}"), "").contains(&format!("GET {passed} HTTP")), "{asked}");
    }
    assert!(stage.ask("a.test", "GET /shop/", "").contains("x-forwarded-prefix: /a.test"));
    stage.answers(&[
        ("a.test/c/xxxxy", 403),
        (&format!("a.test/c/{}", "x".repeat(60)), 500),
        (&format!("a.test/{}", "b".repeat(5000)), 200),
    ]);
}

#[test]
fn error_pages_come_from_the_default_backend() {
    let mut stage = Stage::new();
    let pod = Scripted::start(&mut stage);
    stage.cluster.service("errors", json!({"clusterIP": "10.96.0.8", "ports": [{"name": "http", "port": 8080}]}));
    let slice = json!({"metadata": {"labels": {"kubernetes.io/service-name": "errors"}}, "addressType": "IPv4",
        "ports": [{"name": "http", "port": stage.port}], "endpoints": [{"addresses": ["127.0.0.1"]}]});
    stage.cluster.put("endpointslices.discovery.k8s.io", "default", "errors", slice);
    let both = [("default-backend", "errors"), ("custom-http-errors", "404, 413")];
    stage.ingress("a.test", &both, json!({}));
    stage.ingress("b.test", &[both[0], both[1], ("disable-proxy-intercept-errors", "true")], json!({}));
    pod.answers("404 Not Found", "the pod's");
    let page = stage.ask("a.test", "POST /x", "accept: text/csv\ncontent-length: 1\n\na");
    for line in ["POST / ", "x-code: 404", "x-format: text/csv", "x-original-uri: /x", "x-service-name: web"] {
        assert!(page.contains(line), "{page}");
    }
    assert!(stage.ask("b.test", "GET /", "").ends_with("the pod's"));
    assert!(stage.ask("b.test", "PUT /", "content-length: 9999999").contains("x-code: 413"));
    stage.pods(&[]);
    let page = stage.ask("a.test", "GET /x", "");
    assert!(page.contains("GET /x ") && page.contains("x-code: 503"), "{page}");
}

#[test]
#[ignore = "needs curl"]
fn a_digest_is_good_once_and_challenges_need_no_login() {
    let mut stage = Stage::new();
    stage.secret("users", &[("auth", &format!("user:shop:{:.32}", stage.sh("printf user:shop:word | md5sum")))]);
    let login = [("auth-type", "digest"), ("auth-secret", "users"), ("auth-realm", "shop")];
    stage.ingress("a.test", &login, json!({}));
    stage.path("acme", "a.test/.well-known/acme-challenge/token", &login);
    let ask = |user: &str| {
        stage.sh(&format!("curl -sv --noproxy '*' --digest -u {user} -HHost:a.test '{}/a?b,c' 2>&1", stage.http))
    };
    let trace = ask("user:word");
    assert!(trace.contains("200 OK") && !ask("user:wrong").contains("200 OK"), "{trace}");
    let replayed = &trace.lines().find(|line| line.starts_with("> Authorization")).unwrap()[2..];
    assert!(stage.ask("a.test", "GET /a?b,c", replayed).contains("stale=true"));
    stage.answers(&[
        ("a.test/.well-known/acme-challenge/token", 200),
        ("a.test/.well-known/acme-challenge/other", 401),
        ("a.test/.well-known/acme-challenge/token/../../../a", 401),
    ]);
}

#[test]
fn snippets_restrict_access_and_only_the_owner_of_a_host_decides_for_it() {
    let mut stage = Stage::new();
    let snippet = |text| [("configuration-snippet", text)];
    stage.path(
        "root",
        "a.test/app",
        &[("server-snippet", "location = /robots.txt { return 204; } more_set_headers 'X-A: $uri';")],
    );
    stage.path(
        "near",
        "a.test/near",
        &snippet("allow 127.0.0.0/8; deny all; more_clear_input_headers X-User-*; more_clear_headers X-A;"),
    );
    stage.path("far", "a.test/far", &snippet("rewrite ^ /x break; allow 203.0.113.1; deny all;"));
    stage.path("detour", "a.test/detour", &snippet("rewrite ^ /far last;"));
    stage.path("loop", "a.test/loop", &snippet("rewrite ^ /loop last;"));
    stage.answers(&[
        ("a.test/robots.txt", 204),
        ("a.test/near", 200),
        ("a.test/far", 403),
        ("a.test/detour", 403),
        ("a.test/loop", 500),
    ]);
    assert_eq!(header(&stage.ask("a.test", "GET /app/a", ""), "x-a"), Some("/app/a"));
    assert_eq!(header(&stage.ask("a.test", "GET /app/%0d%0ab:c", ""), "x-a"), None);
    let answer = stage.ask("a.test", "GET /near", "x-user-name: a");
    assert!(!answer.contains("x-user") && !answer.contains("x-a:"), "{answer}");
    stage.path("large", "a.test/large", &[("configuration-snippet", &"set $a a$a$a;".repeat(99))]);
    stage.answers(&[("a.test/large", 500)]);
    let guest = json!({"metadata": {"annotations": {"nginx.ingress.kubernetes.io/server-snippet": "return 302 https://b.test/$http_cookie;"}},
        "spec": {"ingressClassName": "nginx", "rules": [{"host": "a.test"}]}});
    stage.cluster.put(INGRESSES, "guest", "a", guest);
    stage.show();
    stage.answers(&[("a.test/app", 503)]);
}

#[test]
fn pods_are_chosen_by_key_latency_or_service() {
    let mut stage = Stage::new();
    stage.settings(&[("worker-processes", "1")]);
    let pods = |stage: &Stage| {
        BTreeSet::from_iter((0..12).map(|_| pod_of(&stage.ask("a.test", "GET /?user=a", "")).to_owned()))
    };
    let key = ("upstream-hash-by", "$arg_user-$host");
    for (annotations, count) in [(&[key][..], 1), (&[key, ("upstream-hash-by-subset", "true")], 2)] {
        stage.ingress("a.test", annotations, json!({}));
        assert_eq!(pods(&stage).len(), count);
    }
    stage.ingress("a.test", &[("load-balance", "ewma")], json!({}));
    let slow = stage.ask("a.test", "GET /silent", "");
    assert!(!pods(&stage).contains(pod_of(&slow)));
    stage.cluster.service("direct", json!({"clusterIP": "127.0.0.2", "ports": [{"port": stage.port}]}));
    let direct =
        json!({"rules": [], "defaultBackend": {"service": {"name": "direct", "port": {"number": stage.port}}}});
    stage.ingress("a.test", &[("service-upstream", "true")], direct);
    assert_eq!(pods(&stage), ["web-1".into()].into());
    // A named pod wins over the Service, which could lead to any pod.
    stage.cluster.service("web", json!({"clusterIP": "127.0.0.2", "ports": [{"name": "http", "port": stage.port}]}));
    let pinned = json!({"metadata": {"annotations": {"stead.local/ingress-pod": "web-0", "nginx.ingress.kubernetes.io/service-upstream": "true"}},
        "spec": {"ingressClassName": "nginx", "defaultBackend": {"service": {"name": "web", "port": {"name": "http"}}}}});
    stage.cluster.put(INGRESSES, "default", "a.test", pinned);
    stage.show();
    assert_eq!(pods(&stage), ["web-0".into()].into());
}

#[test]
#[ignore = "needs curl"]
fn a_response_is_slowed_and_www_is_redirected() {
    let mut stage = Stage::new();
    let pod = Scripted::start(&mut stage);
    stage.ingress(
        "a.test",
        &[
            ("limit-rate", "100"),
            ("from-to-www-redirect", "true"),
            ("proxy-http-version", "1.0"),
            ("connection-proxy-header", "keep-alive"),
        ],
        json!({}),
    );
    pod.answers("200 OK", &"a".repeat(60 << 10));
    let begun = Instant::now();
    assert_eq!(curl(stage.http, &["a.test"]).body.len(), 60 << 10);
    assert!(begun.elapsed() >= Duration::from_millis(500));
    let seen = &pod.seen()[0];
    assert_eq!((&*seen.head[0], seen.header("connection")), ("GET / HTTP/1.0", Some("keep-alive")));
    assert_eq!(curl(stage.http, &["www.a.test/a?b"]).header("location"), Some("http://a.test/a?b"));
}
