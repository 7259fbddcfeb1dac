//! The controller's ConfigMaps, the access log and the metrics.

use std::net::UdpSocket;

use super::scripted::{Scripted, curl, exchange, until};
use super::*;

const GET: &str = "GET / HTTP/1.0\r\nhost: a.test\r\n\r\n";

fn stage() -> Stage {
    let mut stage = Stage::new();
    stage.ingress("a.test", &[], json!({}));
    stage
}

#[test]
#[ignore = "needs curl"]
fn only_a_trusted_proxy_tells_who_the_client_is() {
    let mut stage = stage();
    stage.ingress("b.test", &[("force-ssl-redirect", "true"), ("whitelist-source-range", "192.0.2.7")], json!({}));
    let told = "x-forwarded-for: 203.0.113.1, 192.0.2.7, 10.0.0.1\nx-forwarded-proto: https\nx-forwarded-host: c.test";
    stage.settings(&[("use-forwarded-headers", "true"), ("proxy-real-ip-cidr", "10.0.0.0/8")]);
    assert_eq!(stage.status("b.test", "GET /", told), 308);
    stage.settings(&[
        ("use-forwarded-headers", "true"),
        ("proxy-real-ip-cidr", "10.0.0.0/8,127.0.0.1"),
        ("compute-full-forwarded-for", "true"),
    ]);
    let answer = stage.ask("b.test", "GET /", told);
    for line in ["x-real-ip: 192.0.2.7", "10.0.0.1, 127.0.0.1", "\nhost: c.test", "x-scheme: https"] {
        assert!(answer.contains(line), "{answer}");
    }
    stage.settings(&[("use-proxy-protocol", "true")]);
    for header in [
        &b"PROXY TCP4 192.0.2.7 192.0.2.1 9 443\r\n"[..],
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\xc0\0\x02\x01\0\x09\x01\xbb",
    ] {
        let answer = exchange(stage.http, [header, GET.as_bytes()].concat());
        assert!(answer.contains("x-real-ip: 192.0.2.7") && answer.contains("x-scheme: https"), "{answer}");
    }
    assert_eq!(exchange(stage.http, GET), "");
    assert_eq!(curl(stage.https, &["--haproxy-protocol", "https://a.test"]).head[0], "200");
}

#[test]
fn settings_change_what_clients_and_pods_get() {
    let mut stage = stage();
    stage.config_map("headers", &[("X-Of", "$ingress_name")]);
    stage.ingress("b.test", &[("configuration-snippet", "deny all;")], json!({}));
    stage.ingress("c.test", &[("force-ssl-redirect", "true")], json!({}));
    for (key, value, host, expected) in [
        ("add-headers", "ingress-nginx/headers", "a", "x-of: a.test"),
        ("proxy-set-headers", "ingress-nginx/headers", "a", "x-of: a.test"),
        ("enable-underscores-in-headers", "true", "a", "a_b: c"),
        ("proxy-add-original-uri-header", "true", "a", "x-original-uri: /"),
        ("server-tokens", "true", "a", "server: stead"),
        ("proxy-body-size", "1", "a", " 413 "),
        ("block-user-agents", "~*BOT", "a", " 403 "),
        ("block-cidrs", "127.0.0.0/8", "a", " 403 "),
        ("block-cidrs", "wrong", "a", " 503 "),
        ("enable-modsecurity", "true", "a", " 503 "),
        ("whitelist-source-range", "192.0.2.1", "a", " 403 "),
        ("location-snippet", "return 418;", "a", " 418 "),
        ("server-snippet", "return 418;", "none", " 418 "),
        ("default-backend-service", "default/web", "none", " 200 "),
        ("allow-snippet-annotations", "false", "b", " 503 "),
        ("annotations-risk-level", "High", "b", " 503 "),
        ("annotation-value-word-blocklist", "deny", "b", " 503 "),
        ("http-redirect-code", "301", "c", " 301 "),
        ("use-port-in-redirects", "true", "c", "c.test:443"),
        ("no-tls-redirect-locations", "/", "c", " 200 "),
    ] {
        for data in [&[][..], &[(key, value)]] {
            stage.settings(data);
            let answer =
                stage.ask(&format!("{host}.test"), "PUT /", "user-agent: robot\na_b: c\ncontent-length: 2\n\nab");
            assert_eq!(answer.contains(expected), !data.is_empty(), "{key}: {answer}");
        }
    }
    stage.settings(&[("keep-alive-requests", "2"), ("use-gzp", "true")]);
    assert_eq!(exchange(stage.http, GET.replace("1.0", "1.1").repeat(2)).matches("connection: close").count(), 1);
    assert_eq!(stage.router.table().unserved()[0].1, "setting \"use-gzp\" is not supported; it has no effect");
}

#[test]
#[ignore = "needs curl"]
fn responses_are_compressed_for_clients_that_ask() {
    let mut stage = stage();
    let (pod, text) = (Scripted::start(&mut stage), "text ".repeat(20_000));
    stage.settings(&[("use-gzip", "true"), ("enable-brotli", "true")]);
    for (kind, accepted, used) in [
        ("text/html; charset=utf-8", "gzip, br", Some("br")),
        ("text/css", "br;q=0, gzip", Some("gzip")),
        ("text/css", "zstd", None),
        ("image/png", "gzip", None),
    ] {
        pod.answers(&format!("200 OK\r\nContent-Type: {kind}"), &text);
        let response = curl(stage.http, &["--compressed", &format!("-HAccept-Encoding: {accepted}"), "a.test"]);
        assert_eq!((response.header("content-encoding"), response.body == text), (used, true));
    }
}

#[test]
fn requests_are_logged_and_counted() {
    let mut stage = stage();
    let log = |stage: &Stage| std::fs::read_to_string(stage.file("ingress.log")).unwrap_or_default();
    stage.ask("a.test", "GET /x", "user-agent: \"a\"");
    until(|| log(&stage).ends_with('\n'));
    for part in
        ["127.0.0.1 - - [", "] \"GET /x HTTP/1.1\" 200 ", r#" "-" "\x22a\x22" "#, " [default-web-80] [] 127.0.0."]
    {
        assert!(log(&stage).contains(part), "{}", log(&stage));
    }
    let syslog = UdpSocket::bind("127.0.0.1:0").unwrap();
    syslog.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let port = syslog.local_addr().unwrap().port().to_string();
    stage.settings(&[
        ("log-format-upstream", r#"{"path":"$uri"}"#),
        ("log-format-escape-json", "true"),
        ("skip-access-log-urls", "/health"),
        ("enable-syslog", "true"),
        ("syslog-host", "127.0.0.1"),
        ("syslog-port", &port),
    ]);
    stage.answers(&[("a.test/health", 200), ("a.test/%22%0A", 200)]);
    let mut line = [0; 200];
    let length = syslog.recv(&mut line).unwrap();
    assert!(line[..length].ends_with(br#"nginx: {"path":"/\"\u000A"}"#));
    let series = r#"ingress="a.test",method="GET",namespace="default",path="/",service="web",status="200"} 3"#;
    assert!(stage.state.shared.metrics.text().contains(series));
    stage.ingress("a.test", &[("use-regex", "true")], json!({"rules": []}));
    assert!(!stage.state.shared.metrics.text().contains(series));
}

#[test]
fn tcp_and_udp_ports_lead_to_services() {
    let mut stage = stage();
    stage.config_map(
        "tcp-services",
        &[("5432", "default/web:80"), ("5433", "default/web:http:PROXY:PROXY"), ("80", "default/web:80")],
    );
    stage.config_map("udp-services", &[("53", "default/web:http")]);
    let [plain, proxied, udp] = [(Protocol::Tcp, 5432), (Protocol::Tcp, 5433), (Protocol::Udp, 53)]
        .map(|port| (Ipv4Addr::LOCALHOST, stage.state.ports[&port].bound));
    assert_eq!(stage.router.table().unserved()[0].1, "port \"80\" is not served: Ingresses have it");
    stage.pods(&[("gone", "127.0.0.3"), ("web-1", "127.0.0.2")]);
    for (port, sent) in
        [(plain, "a\r\n\r\n"), (plain, "b\r\n\r\n"), (proxied, "PROXY TCP4 192.0.2.7 127.0.0.1 9 5433\r\n\r\n")]
    {
        let mut stream = TcpStream::connect(port).unwrap();
        stream.write_all(sent.as_bytes()).and_then(|()| stream.shutdown(std::net::Shutdown::Write)).unwrap();
        assert!(std::io::read_to_string(stream).unwrap().ends_with(&format!("web-1\n{sent}")));
    }
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    for address in ["127.0.0.4", "127.0.0.5"] {
        let (pod, mut datagram) = (UdpSocket::bind((address, stage.port)).unwrap(), [0; 4]);
        [&pod, &client].iter().for_each(|socket| socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap());
        stage.pods(&[("dns-0", address)]);
        client.send_to(b"ping", udp).unwrap();
        pod.send_to(b"pong", pod.recv_from(&mut datagram).unwrap().1).unwrap();
        assert_eq!((client.recv(&mut datagram).unwrap(), &datagram), (4, b"pong"));
    }
}
