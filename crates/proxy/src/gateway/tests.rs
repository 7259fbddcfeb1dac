//! Gateways on loopback, in front of small servers that stand for pods.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use http::{HeaderMap, Method};
use stead_io::client::{Outbound, Peer};
use stead_io::tls_client::Trust;
use stead_json::{Value, json};
use stead_kinds::gateway::{CLASSES, GATEWAYS, HTTP_ROUTES};
use stead_net::fixture::Cluster;

use super::*;
use crate::ingress::tests::{header, pod, pod_of};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 1);

struct Stage {
    cluster: Cluster,
    router: Router,
    sockets: GatewaySockets,
}

impl Stage {
    /// Service `web` has pods web-0 and web-1, Service `api` has api-0.
    fn new() -> Stage {
        let first = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = first.local_addr().unwrap().port();
        pod("web-0", first);
        pod("web-1", TcpListener::bind(("127.0.0.2", port)).unwrap());
        pod("api-0", TcpListener::bind(("127.0.0.3", port)).unwrap());
        let mut cluster = Cluster::new();
        cluster.put(CLASSES, "", "stead", json!({"spec": {"controllerName": "stead.local/gateway"}}));
        for (service, pods) in
            [("web", vec![("web-0", "127.0.0.1"), ("web-1", "127.0.0.2")]), ("api", vec![("api-0", "127.0.0.3")])]
        {
            cluster.service(service, json!({"clusterIP": "10.96.0.9", "ports": [{"name": "http", "port": 80}]}));
            let endpoint = |(pod, ip): &(&str, &str)| json!({"addresses": [ip], "targetRef": {"kind": "Pod", "name": pod}, "conditions": {"ready": true}});
            let body = json!({"metadata": {"labels": {"kubernetes.io/service-name": service}}, "addressType": "IPv4",
                "ports": [{"name": "http", "port": port}], "endpoints": pods.iter().map(endpoint).collect::<Vec<_>>()});
            cluster.put("endpointslices.discovery.k8s.io", "default", service, body);
        }
        let sockets = GatewaySockets::new(None).unwrap();
        Stage { cluster, router: Router::default(), sockets }
    }

    fn gateway(&mut self, listeners: Value) {
        let body = json!({"spec": {"gatewayClassName": "stead", "listeners": listeners},
            "status": {"addresses": [{"type": "IPAddress", "value": ADDRESS}]}});
        self.cluster.put(GATEWAYS, "default", "gw", body);
    }

    fn route(&mut self, name: &str, hosts: Value, rules: Value) {
        let spec = json!({"parentRefs": [{"name": "gw"}], "hostnames": hosts, "rules": rules});
        self.cluster.put(HTTP_ROUTES, "default", name, json!({"spec": spec}));
        self.router.follow(self.cluster.head());
        self.sockets.show(self.router.table(), Ipv4Addr::LOCALHOST, |_| true).unwrap();
    }

    fn socket(&self, port: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.sockets.open_ports.iter().find(|(place, _)| place.1 == port).unwrap().1.1.bound)
            .into()
    }

    /// The whole answer to a request; the connection ends with it.
    fn ask(&self, host: &str, line: &str, more: &str) -> String {
        let mut stream = TcpStream::connect(self.socket(80)).unwrap();
        let (headers, body) = more.split_once("\n\n").unwrap_or((more, ""));
        let headers: String = headers.lines().map(|line| format!("{line}\r\n")).collect();
        write!(stream, "{line} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n{body}").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }
}

fn status(answer: &str) -> &str {
    answer.split(' ').nth(1).unwrap_or_default()
}

fn rule(path: &str, more: Value) -> Value {
    let mut rule = json!({"matches": [{"path": {"type": "PathPrefix", "value": path}}], "backendRefs": [{"name": "web", "port": 80}]});
    rule.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    rule
}

#[test]
fn requests_pass_the_filters_of_their_rule() {
    let mut stage = Stage::new();
    stage.gateway(json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    let pairs = |name: &str, value: &str| json!([{"name": name, "value": value}]);
    let change = json!([{"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": pairs("x-a", "1"), "remove": ["x-b"]}},
        {"type": "ResponseHeaderModifier", "responseHeaderModifier": {"add": pairs("x-c", "3")}}]);
    let rewrite = json!([{"type": "URLRewrite", "urlRewrite": {"hostname": "inner.test", "path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/new"}}}]);
    let redirect = json!([{"type": "RequestRedirect", "requestRedirect": {"scheme": "https", "statusCode": 301}}]);
    stage.route("a", json!(["a.test"]), json!([
        rule("/headers", json!({"filters": change})),
        rule("/old", json!({"filters": rewrite})),
        rule("/away", json!({"filters": redirect, "backendRefs": []})),
        rule("/gone", json!({"backendRefs": [{"name": "none", "port": 80}]})),
        rule("/slow", json!({"timeouts": {"request": "100ms"}, "filters": [{"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplaceFullPath", "replaceFullPath": "/silent"}}}]})),
    ]));
    let answer = stage.ask("a.test", "GET /headers", "x-a: 0\nx-b: 2");
    assert!(answer.contains("x-a: 1\r\n") && !answer.contains("x-b: 2"), "{answer}");
    assert_eq!(header(&answer, "x-c"), Some("3"));
    let answer = stage.ask("a.test", "GET /old/x?y=1", "");
    assert!(answer.contains("GET /new/x?y=1 HTTP/1.1") && answer.contains("host: inner.test"), "{answer}");
    for (path, expected) in [
        ("//old/a", "/new/a"),
        ("/x/../old/a", "/new/a"),
        ("/old/%2e%2e/old/a", "/new/a"),
        ("/old%2Fa", "/new/a"),
        ("/old/a%2Fb", "/new/a%2Fb"),
    ] {
        let answer = stage.ask("a.test", &format!("GET {path}"), "");
        assert!(answer.contains(&format!("GET {expected} HTTP")), "{path}: {answer}");
    }
    let answer = stage.ask(
        "a.test",
        "GET /headers",
        "connection: x-a\nx_a: forged\nx_b: forged\nx_real_ip: forged\napi_key: own",
    );
    assert!(answer.contains("x-a: 1\r") && answer.contains("api_key: own") && !answer.contains("forged"), "{answer}");
    let answer = stage.ask("a.test", "GET /away/x", "");
    assert_eq!((status(&answer), header(&answer, "location")), ("301", Some("https://a.test/away/x")));
    for (path, expected) in [("/gone", "500"), ("/none", "404"), ("/slow", "504")] {
        assert_eq!(status(&stage.ask("a.test", &format!("GET {path}"), "")), expected, "{path}");
    }
    assert_eq!(status(&stage.ask("b.test", "GET /headers", "")), "404");
}

#[test]
fn weights_spread_clients_and_a_session_keeps_its_pod() {
    let mut stage = Stage::new();
    stage.gateway(json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    let both = json!([{"name": "web", "port": 80, "weight": 0}, {"name": "api", "port": 80, "weight": 5}]);
    let session =
        json!({"sessionName": "shop", "cookieConfig": {"lifetimeType": "Permanent"}, "absoluteTimeout": "1h"});
    stage.route(
        "a",
        json!([]),
        json!([rule("/weights", json!({"backendRefs": both})), rule("/", json!({"sessionPersistence": session}))]),
    );
    assert!((0..8).all(|_| pod_of(&stage.ask("a.test", "GET /weights", "")) == "api-0"));
    let first = stage.ask("a.test", "GET /", "");
    let cookie = header(&first, "set-cookie").unwrap();
    assert!(cookie.starts_with("shop=") && cookie.contains("Max-Age=3600"), "{cookie}");
    let (home, cookie) = (pod_of(&first), cookie.split(';').next().unwrap());
    assert!((0..6).all(|_| pod_of(&stage.ask("a.test", "GET /", &format!("cookie: {cookie}"))) == home));
}

#[test]
fn an_answer_that_takes_too_long_is_cut_off() {
    let mut stage = Stage::new();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            head.extend(byte);
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100000\r\n\r\n").unwrap();
        // It says a little all the time, until nobody listens.
        while stream.write_all(b".").is_ok() {
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    stage.cluster.service("slow", json!({"clusterIP": "10.96.0.8", "ports": [{"name": "http", "port": 80}]}));
    stage.cluster.slice("slow", &format!("http:{port}/TCP"), "127.0.0.1");
    stage.gateway(json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    let slow = json!({"timeouts": {"request": "300ms"}, "backendRefs": [{"name": "slow", "port": 80}]});
    stage.route("a", json!([]), json!([rule("/", slow)]));
    let answer = stage.ask("a.test", "GET /", "");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.len() < 1000, "{answer}");
}

#[test]
fn a_copy_of_a_request_has_its_body() {
    let mut stage = Stage::new();
    let (told, heard) = std::sync::mpsc::channel();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut seen = Vec::new();
        while !seen.ends_with(b"hello") {
            let mut piece = [0; 512];
            let length = stream.read(&mut piece).unwrap();
            assert_ne!(length, 0, "{}", String::from_utf8_lossy(&seen));
            seen.extend(&piece[..length]);
        }
        told.send(String::from_utf8_lossy(&seen).into_owned()).unwrap();
    });
    stage.cluster.service("shadow", json!({"clusterIP": "10.96.0.8", "ports": [{"name": "http", "port": 80}]}));
    stage.cluster.slice("shadow", &format!("http:{port}/TCP"), "127.0.0.1");
    stage.gateway(json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    let mirror = json!([{"type": "RequestMirror", "requestMirror": {"backendRef": {"name": "shadow", "port": 80}}}]);
    stage.route("a", json!([]), json!([rule("/", json!({"filters": mirror}))]));
    let answer = stage.ask("a.test", "POST /x", "content-length: 5\n\nhello");
    assert!(answer.ends_with("hello"), "{answer}");
    let copy = heard.recv_timeout(Duration::from_secs(10)).unwrap();
    assert!(copy.starts_with("POST /x HTTP/1.1"), "{copy}");
}

#[test]
fn each_listener_has_its_own_certificate() {
    let mut stage = Stage::new();
    let mut trusted = Vec::new();
    let encode = |text: String| base64::Engine::encode(&base64::engine::general_purpose::STANDARD, text);
    for host in ["one.test", "two.test"] {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::new(vec![host.to_owned()]).unwrap().self_signed(&key).unwrap();
        let data = json!({"tls.crt": encode(certificate.pem()), "tls.key": encode(key.serialize_pem())});
        stage.cluster.put("secrets", "default", host, json!({"type": "kubernetes.io/tls", "data": data}));
        trusted.push(certificate.pem());
    }
    let listener = |host: &str| json!({"name": host.replace('.', "-"), "port": 443, "protocol": "HTTPS", "hostname": host, "tls": {"certificateRefs": [{"name": host}]}});
    stage.gateway(json!([listener("one.test"), listener("two.test")]));
    stage.route("a", json!([]), json!([rule("/", json!({}))]));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let ask = |trust: &str, name: &str, host: &str| {
        let address = Some(stage.socket(443).to_string());
        let peer = Peer { address, only_http1: true, ..Peer::of_url(Trust::bundle(trust.as_bytes())) };
        let headers = HeaderMap::from_iter([(http::header::HOST, host.parse().unwrap())]);
        let request = (Method::GET, format!("https://{name}/").parse().unwrap(), headers);
        let answer = runtime.block_on(Outbound::default().exchange(
            &peer,
            request,
            bytes::Bytes::new(),
            Duration::from_secs(10),
            1 << 20,
        ));
        answer.map(|(status, ..)| status.as_u16()).ok()
    };
    assert_eq!(ask(&trusted[0], "one.test", "one.test"), Some(200));
    assert_eq!(ask(&trusted[1], "two.test", "two.test"), Some(200));
    assert_eq!(ask(&trusted[0], "two.test", "two.test"), None);
    assert_eq!(ask(&trusted[0], "one.test", "two.test"), Some(421), "the connection was made for another listener");
    assert_eq!(ask(&trusted[0], "one.test", "three.test"), Some(404));
}

#[test]
fn credentials_for_a_proxy_do_not_reach_the_pod() {
    let mut stage = Stage::new();
    stage.gateway(json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    stage.route("a", json!(["a.test"]), json!([rule("/", json!({}))]));
    let answer = stage.ask("a.test", "GET /", "proxy-authorization: Basic YTpi\nx-a: 1");
    assert!(answer.contains("x-a: 1") && !answer.contains("YTpi"), "{answer}");
}

#[test]
fn a_write_that_a_pod_has_read_is_not_repeated() {
    let mut stage = Stage::new();
    stage.gateway(json!([{"name": "http", "port": 80, "protocol": "HTTP"}]));
    stage.route("a", json!(["a.test"]), json!([rule("/", json!({"backendRefs": [{"name": "api", "port": 80}]}))]));
    for (method, expected) in [("GET", "200"), ("PUT", "502"), ("DELETE", "502"), ("POST", "502")] {
        // Both requests share a connection, so that one worker has them and keeps its connection to the pod.
        let second = format!("{method} /once HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n");
        let mut stream = TcpStream::connect(stage.socket(80)).unwrap();
        write!(stream, "GET /last HTTP/1.1\r\nhost: a.test\r\n\r\n{second}").unwrap();
        let answers = std::io::read_to_string(stream).unwrap();
        assert_eq!(status(&answers[answers.rfind("HTTP/1.1 ").unwrap()..]), expected, "{method}: {answers}");
    }
}
