//! The proxy on loopback, in front of small servers that stand for pods.

mod annotations;
mod certificates;
mod nginx;
mod protections;
mod scripted;
mod settings;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;

use http::{HeaderMap, Method};
use stead_io::client::{Outbound, Peer};
use stead_io::tls_client::{ClientIdentity, Trust};
use stead_json::{Value, json};
use stead_net::fixture::Cluster;

use super::*;

/// Answers with the pod's name, the request's head and its body, until the listener is closed.
pub fn pod(name: &'static str, listener: TcpListener) {
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || while answer(name, &stream).is_some() {});
        }
    });
}

fn answer(name: &str, mut stream: &TcpStream) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head).ok()? == 0 {
            return None;
        }
    }
    if head.contains("upgrade: echo") {
        stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n").ok()?;
        let mut word = [0; 5];
        reader.read_exact(&mut word).ok()?;
        stream.write_all(&word).ok()?;
        return None;
    }
    if head.starts_with("GET /silent") {
        std::thread::sleep(Duration::from_secs(3));
    }
    // Answers only when it has everything.
    let mut chunk = String::from(if head.contains("transfer-encoding: chunked") { "" } else { "0\r\n\r\n" });
    while !chunk.ends_with("0\r\n\r\n") {
        if reader.read_line(&mut chunk).ok()? == 0 {
            return None;
        }
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    let text = format!("{name}\n{head}{}", String::from_utf8_lossy(&body));
    stream.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{text}", text.len()).as_bytes()).ok()?;
    if head.starts_with("GET /last ") {
        // Hangs up on the next request.
        reader.read_line(&mut head).ok()?;
        return None;
    }
    Some(())
}

/// A proxy and the cluster whose Ingresses it serves.
struct Stage {
    cluster: Cluster,
    router: Router,
    state: ProxyState,
    http: SocketAddr,
    https: SocketAddr,
    port: u16,
}

impl Drop for Stage {
    fn drop(&mut self) {
        self.state.threads = None;
        // The log's thread may write once more.
        while std::fs::remove_dir_all(&self.state.shared.directory)
            .is_err_and(|error| error.kind() == std::io::ErrorKind::DirectoryNotEmpty)
        {}
    }
}

impl Stage {
    /// Service `web` has pod web-0 at 127.0.0.1 and web-1 at 127.0.0.2.
    fn new() -> Stage {
        let listen = |address: &str| TcpListener::bind(address).unwrap();
        let first = listen("127.0.0.1:0");
        let port = first.local_addr().unwrap().port();
        pod("web-0", first);
        pod("web-1", listen(&format!("127.0.0.2:{port}")));
        let mut cluster = Cluster::new();
        let class = json!({"spec": {"controller": "k8s.io/ingress-nginx"}});
        cluster.put("ingressclasses.networking.k8s.io", "", "nginx", class);
        cluster.service("web", json!({"clusterIP": "10.96.0.9", "ports": [{"name": "http", "port": 80}]}));
        let directory = std::env::temp_dir().join(format!("stead-proxy-{}-{port}", std::process::id()));
        std::fs::create_dir(&directory).unwrap();
        let mut state = ProxyState::new(None, &directory, &Arc::default()).unwrap();
        state.open(Ipv4Addr::LOCALHOST, &Table::default(), false).unwrap();
        let [http, https] =
            [HTTP, HTTPS].map(|port| (Ipv4Addr::LOCALHOST, state.ports[&(Protocol::Tcp, port)].bound).into());
        let mut stage = Stage { cluster, router: Router::default(), state, http, https, port };
        stage.pods(&[("web-0", "127.0.0.1"), ("web-1", "127.0.0.2")]);
        stage
    }

    fn pods(&mut self, pods: &[(&str, &str)]) {
        let endpoint = |(pod, ip): &(&str, &str)| json!({"addresses": [ip], "targetRef": {"kind": "Pod", "name": pod}, "conditions": {"ready": true}});
        let body = json!({"metadata": {"labels": {"kubernetes.io/service-name": "web"}}, "addressType": "IPv4",
            "ports": [{"name": "http", "port": self.port}], "endpoints": pods.iter().map(endpoint).collect::<Vec<_>>()});
        self.cluster.put("endpointslices.discovery.k8s.io", "default", "web", body);
        self.show();
    }

    fn show(&mut self) {
        self.router.follow(self.cluster.head());
        self.state.show(self.router.table());
        self.state.open(Ipv4Addr::LOCALHOST, self.router.table(), false).unwrap();
    }

    /// An Ingress for a host, with these annotations and more in its spec.
    fn ingress(&mut self, host: &str, annotations: &[(&str, &str)], more: Value) {
        let annotations: stead_json::Map =
            annotations.iter().map(|(k, v)| (format!("nginx.ingress.kubernetes.io/{k}"), json!(v))).collect();
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let mut spec = json!({"ingressClassName": "nginx", "rules": [{"host": host, "http": {"paths": paths}}]});
        if let Some(more) = more.as_object() {
            spec.as_object_mut().unwrap().extend(more.clone());
        }
        let body = json!({"metadata": {"annotations": annotations}, "spec": spec});
        self.cluster.put("ingresses.networking.k8s.io", "default", host, body);
        self.show();
    }

    /// The whole answer to a request; the connection ends with it.
    fn ask(&self, host: &str, line: &str, more: &str) -> String {
        let mut stream = TcpStream::connect(self.http).unwrap();
        let (headers, body) = more.split_once("\n\n").unwrap_or((more, ""));
        let headers: String = headers.lines().map(|line| format!("{line}\r\n")).collect();
        write!(stream, "{line} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n{body}").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    fn status(&self, host: &str, line: &str, more: &str) -> u16 {
        self.ask(host, line, more).split(' ').nth(1).unwrap().parse().unwrap()
    }
}

/// hyper moves the future of each request into its connection: one of several kilobytes took a measurable part of a
/// request's time.
#[test]
fn a_request_carries_little_room() {
    const BYTES_MAX: usize = 4500;
    type Asked = http::Request<hyper::body::Incoming>;
    fn size<'a, F: Future>(_: impl FnOnce(&'a Rc<worker::Worker>, &'a Rc<worker::Peer>, Asked) -> F) -> usize {
        size_of::<F>()
    }
    assert!(size(answer::answer) <= BYTES_MAX, "{} bytes", size(answer::answer));
}

/// The first line of the body, which is the pod's name.
pub fn pod_of(answer: &str) -> &str {
    answer.split_once("\r\n\r\n").unwrap().1.lines().next().unwrap_or_default()
}

pub fn header<'a>(answer: &'a str, name: &str) -> Option<&'a str> {
    let head = answer.split_once("\r\n\r\n").unwrap().0;
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

#[test]
fn a_request_reaches_a_pod_and_a_cookie_leads_back_to_it() {
    let mut stage = Stage::new();
    stage.ingress("a.test", &[("affinity", "cookie"), ("affinity-mode", "persistent")], json!({}));
    let first = stage.ask("a.test:80", "GET /x?y=1", "");
    let cookie = header(&first, "set-cookie").unwrap().split(';').next().unwrap().to_owned();
    let home = pod_of(&first).to_owned();
    assert!(first.contains("GET /x?y=1 HTTP/1.1") && first.contains("x-forwarded-host: a.test:80"), "{first}");
    for _ in 0..6 {
        let again = stage.ask("a.test", "GET /", &format!("cookie: other=1; {cookie}"));
        assert_eq!((pod_of(&again), header(&again, "set-cookie")), (&*home, None));
    }
    let pods: std::collections::BTreeSet<String> =
        (0..8).map(|_| pod_of(&stage.ask("a.test", "GET /", "")).to_owned()).collect();
    assert_eq!(pods.len(), 2, "new clients are spread");
    assert_eq!(stage.status("b.test", "GET /", ""), 404);
    assert_eq!(stage.status("b.test", "GET /healthz", ""), 200);
}

#[test]
fn failures_have_the_status_codes_of_nginx() {
    let mut stage = Stage::new();
    let limits = [("proxy-body-size", "10"), ("proxy-read-timeout", "1"), ("proxy-connect-timeout", "1")];
    stage.ingress("a.test", &limits, json!({}));
    assert_eq!(stage.status("a.test", "POST /", "content-length: 10\n\n0123456789"), 200);
    assert_eq!(stage.status("a.test", "POST /", "content-length: 11\n\n"), 413);
    assert_eq!(stage.status("a.test", "POST /", "transfer-encoding: chunked\n\nb\r\n0123456789a\r\n0\r\n\r\n"), 413);
    assert_eq!(stage.status("a.test", "GET /silent", ""), 504);
    assert_eq!(stage.status("a.test", "GET /..", ""), 400);
    // Nobody listens at the first address: the next pod is asked.
    stage.pods(&[("web-2", "127.0.0.3"), ("web-1", "127.0.0.2")]);
    assert!((0..4).all(|_| pod_of(&stage.ask("a.test", "GET /", "")) == "web-1"));
    stage.pods(&[("web-2", "127.0.0.3")]);
    assert_eq!(stage.status("a.test", "GET /", ""), 502);
    stage.pods(&[]);
    assert_eq!(stage.status("a.test", "GET /", ""), 503);
    // An ExternalName does not lead to the machine's loopback, where web-1 listens.
    let own = json!([{"name": "http", "port": stage.port}]);
    stage.cluster.service("web", json!({"type": "ExternalName", "externalName": "127.0.0.2", "ports": own}));
    stage.ingress(
        "b.test",
        &[],
        json!({"defaultBackend": {"service": {"name": "web", "port": {"name": "http"}}}, "rules": []}),
    );
    assert_eq!(stage.status("b.test", "GET /", ""), 503);
}

#[test]
fn connections_are_switched_to_other_protocols() {
    let mut stage = Stage::new();
    stage.ingress("a.test", &[], json!({}));
    let mut stream = TcpStream::connect(stage.http).unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nhost: a.test\r\nconnection: Upgrade\r\nupgrade: echo\r\n\r\n").unwrap();
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(reader.read_line(&mut head).unwrap(), 0, "{head}");
    }
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    stream.write_all(b"hello").unwrap();
    let mut word = [0; 5];
    reader.read_exact(&mut word).unwrap();
    assert_eq!(&word, b"hello");
}

#[test]
fn who_may_not_come_is_turned_away_or_led_elsewhere() {
    let mut stage = Stage::new();
    let to = |stage: &Stage, host: &str, path: &str| {
        let answer = stage.ask(host, &format!("GET {path}"), "");
        format!("{} {}", answer.split(' ').nth(1).unwrap(), header(&answer, "location").unwrap_or_default())
    };
    stage.ingress("tls.test", &[], json!({"tls": [{"hosts": ["tls.test"]}]}));
    assert_eq!(to(&stage, "tls.test", "/a?b=c"), "308 https://tls.test/a?b=c");
    stage.ingress("moved.test", &[("permanent-redirect", "https://new.test$request_uri")], json!({}));
    assert_eq!(to(&stage, "moved.test", "/a"), "301 https://new.test/a");
    stage.ingress("root.test", &[("app-root", "/shop")], json!({}));
    assert_eq!(to(&stage, "root.test", "/"), "302 http://root.test/shop");
    stage.ingress("range.test", &[("whitelist-source-range", "10.0.0.0/8")], json!({}));
    assert_eq!(stage.status("range.test", "GET /", ""), 403);
    stage.cluster.put("secrets", "default", "users", json!({"data": {"auth": "d2Fsa2VyOntQTEFJTn1wYXNz"}}));
    stage.ingress("auth.test", &[("auth-type", "basic"), ("auth-secret", "users"), ("auth-realm", "shop")], json!({}));
    let refused = stage.ask("auth.test", "GET /", "");
    assert!(
        refused.starts_with("HTTP/1.1 401") && header(&refused, "www-authenticate") == Some("Basic realm=\"shop\"")
    );
    let welcome = stage.ask("auth.test", "GET /", "authorization: Basic d2Fsa2VyOnBhc3M=");
    assert!(welcome.starts_with("HTTP/1.1 200") && !welcome.contains("d2Fsa2VyOnBhc3M"), "{welcome}");
    stage.ingress("cors.test", &[("enable-cors", "true")], json!({}));
    let answer = stage.ask("cors.test", "OPTIONS /", "origin: http://other.test");
    assert!(answer.starts_with("HTTP/1.1 204") && header(&answer, "access-control-allow-origin") == Some("*"));
}

#[test]
fn https_has_the_certificate_of_its_secret_and_speaks_http_2() {
    let mut stage = Stage::new();
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::new(vec!["tls.test".to_owned()]).unwrap().self_signed(&key).unwrap();
    let encode = |text: String| base64::Engine::encode(&base64::engine::general_purpose::STANDARD, text);
    let data = json!({"tls.crt": encode(certificate.pem()), "tls.key": encode(key.serialize_pem())});
    stage.cluster.put("secrets", "default", "own", json!({"type": "kubernetes.io/tls", "data": data}));
    stage.ingress("tls.test", &[], json!({"tls": [{"hosts": ["tls.test"], "secretName": "own"}]}));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let ask = |trust: Trust, only_http1: bool| {
        let peer = Peer { address: Some(stage.https.to_string()), only_http1, ..Peer::of_url(trust) };
        let outbound = Outbound::default();
        let request = (Method::GET, "https://tls.test/".parse().unwrap(), HeaderMap::new());
        let within = Duration::from_secs(10);
        runtime.block_on(outbound.exchange(&peer, request, bytes::Bytes::new(), within, 1 << 20))
    };
    for only_http1 in [false, true] {
        let (status, headers, body) = ask(Trust::bundle(certificate.pem().as_bytes()), only_http1).unwrap();
        assert_eq!(
            (status.as_u16(), headers["strict-transport-security"].to_str().unwrap()),
            (200, "max-age=31536000; includeSubDomains")
        );
        let body = String::from_utf8_lossy(&body);
        assert!(body.contains("x-forwarded-proto: https") && body.contains("host: tls.test"), "{body}");
    }
    let others = Trust::bundle(rcgen::generate_simple_self_signed(vec!["x".into()]).unwrap().cert.pem().as_bytes());
    assert!(ask(others, true).is_err());
}

/// Status and body of the answer to a request over HTTPS with a certificate and its key, or without.
fn ask_with(stage: &Stage, host: &str, own: Option<(&rcgen::Certificate, &rcgen::KeyPair)>) -> (u16, String) {
    let identity = own.map(|(certificate, key)| {
        Arc::new(ClientIdentity { certificate: certificate.pem(), key: key.serialize_pem() })
    });
    let peer = Peer { address: Some(stage.https.to_string()), identity, ..Peer::of_url(Trust::Anyone) };
    let forged = [("ssl-client-verify", "SUCCESS"), ("ssl-client-cert", "forged")];
    let headers = forged.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
    let request = (Method::GET, format!("https://{host}/").parse().unwrap(), headers);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let outbound = Outbound::default();
    let exchange = outbound.exchange(&peer, request, bytes::Bytes::new(), Duration::from_secs(10), 1 << 20);
    let (status, _, body) = runtime.block_on(exchange).unwrap();
    (status.as_u16(), String::from_utf8_lossy(&body).into_owned())
}

#[test]
fn clients_show_a_certificate_where_the_ingress_asks_for_one() {
    use rcgen::{CertificateParams, DnType, IsCa, Issuer, KeyPair};
    let authority_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = params.self_signed(&authority_key).unwrap();
    let issuer = Issuer::new(params, &authority_key);
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.distinguished_name.push(DnType::OrganizationName, "Example, Inc");
    params.distinguished_name.push(DnType::CommonName, "anna");
    let (own, forged) = (params.signed_by(&key, &issuer).unwrap(), params.self_signed(&key).unwrap());

    let mut stage = Stage::new();
    let pem = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, authority.pem());
    stage.cluster.put("secrets", "default", "ca", json!({"data": {"ca.crt": pem}}));
    stage.cluster.put("secrets", "default", "broken", json!({"data": {"ca.crt": "eA=="}}));
    let wanted = [("auth-tls-secret", "default/ca")];
    stage.ingress("strict.test", &wanted, json!({}));
    stage.ingress("anna.test", &[wanted[0], ("auth-tls-match-cn", "CN=anna")], json!({}));
    stage.ingress("bob.test", &[wanted[0], ("auth-tls-match-cn", "CN=bob")], json!({}));
    stage.ingress("page.test", &[wanted[0], ("auth-tls-error-page", "http://help.test/")], json!({}));
    stage.ingress("pass.test", &[wanted[0], ("auth-tls-pass-certificate-to-upstream", "true")], json!({}));
    stage.ingress("free.test", &[wanted[0], ("auth-tls-verify-client", "optional_no_ca")], json!({}));
    stage.ingress("broken.test", &[("auth-tls-secret", "broken")], json!({}));

    let (mine, others) = (Some((&own, &key)), Some((&forged, &key)));
    let status = |host: &str, own| ask_with(&stage, host, own).0;
    assert_eq!(
        (status("strict.test", mine), status("strict.test", others), status("strict.test", None)),
        (200, 400, 400)
    );
    assert_eq!((status("anna.test", mine), status("bob.test", mine)), (200, 403));
    assert_eq!((status("page.test", mine), status("page.test", None), status("broken.test", mine)), (200, 302, 503));
    assert_eq!(stage.status("strict.test", "GET /", ""), 400, "over HTTP nobody has a certificate");

    let told = ask_with(&stage, "strict.test", mine).1;
    assert!(told.contains("ssl-client-verify: SUCCESS\r") && !told.contains("forged"), "{told}");
    assert!(told.contains("ssl-client-subject-dn: O=Example\\, Inc,CN=anna\r"), "{told}");
    assert!(ask_with(&stage, "pass.test", mine).1.contains("ssl-client-cert: -----BEGIN%20CERTIFICATE-----%0A"));
    assert!(ask_with(&stage, "free.test", others).1.contains("ssl-client-verify: FAILED:"));
    assert!(ask_with(&stage, "free.test", None).1.contains("ssl-client-verify: NONE"));
}

/// A pod that speaks HTTP/2 alone, as gRPC servers do: it tells the version and the scheme, and ends with trailers.
fn grpc_pod(listener: TcpListener) {
    use http_body_util::{BodyExt, Full};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    listener.set_nonblocking(true).unwrap();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((stream, _)) = listener.accept().await {
                let service = hyper::service::service_fn(|request: http::Request<hyper::body::Incoming>| async move {
                    let text = format!("{:?} {}", request.version(), request.uri());
                    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
                    let body = Full::new(bytes::Bytes::from(text)).with_trailers(async { Some(Ok(trailers)) });
                    Ok::<_, std::convert::Infallible>(http::Response::new(body))
                });
                let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(connection.serve_connection(TokioIo::new(stream), service));
            }
        });
    });
}

#[test]
fn grpc_pods_get_http_2() {
    let mut stage = Stage::new();
    grpc_pod(TcpListener::bind(("127.0.0.4", stage.port)).unwrap());
    stage.pods(&[("grpc", "127.0.0.4")]);
    stage.ingress("grpc.test", &[("backend-protocol", "GRPC")], json!({}));
    for _ in 0..2 {
        let answer = stage.ask("grpc.test", "GET /a.B/C", "te: trailers");
        assert!(answer.contains("HTTP/2.0 http://grpc.test/a.B/C"), "{answer}");
    }
}
