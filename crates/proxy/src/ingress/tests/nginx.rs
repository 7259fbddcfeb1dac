//! The differential test: nginx, set up as ingress-nginx sets it up, and Stead get the same requests and responses, and
//! the pod and the client must see the same. [`comparable`] leaves out the differences that `docs/ingress.md` lists.
//! `STEAD_CASES` asks for more cases.

use super::scripted::{Message, Process, Scripted, curl, exchange};
use super::*;

const CASES: u64 = 400;
/// Later seeds that have found a difference.
const ONCE_DIFFERENT: [u64; 4] = [858, 2282, 2486, 3002];
const SNIPPET: &str = r#"
    add_header X-Asked "$request_method $scheme $host $arg_a $cookie_b $remote_user";
    add_header X-Always "$status" always;
    proxy_hide_header X-Secret;
    proxy_set_header X-Mixed-Case "";
    set $mark "";
    if ($http_accept ~* (JSON)) { set $mark "is-$1"; }
    proxy_set_header x-mark $mark;
    if ($request_method = DELETE) { return 410; }
    rewrite ^/old/(\w+)$ /new/$1 permanent;
    rewrite ^/a/b$ /inner?x=1 break;
    rewrite ^/again$ /a/b? last;"#;
const SERVER_SNIPPET: &str = r#"
    location ~* ^/OLD { deny all; }
    location ^~ /old/page { return 302 https://b.test$uri; }
    location = /a/b { default_type text/plain; return 200 "exact\n"; }
    rewrite ^/again$ /a/b;"#;

type Annotations = &'static [(&'static str, &'static str)];

/// A host, its annotations, and the directives that they stand for.
const HOSTS: &[(&str, Annotations, &str)] = &[
    ("plain", &[], ""),
    ("streamed", &[("proxy-request-buffering", "off")], "proxy_request_buffering off;"),
    (
        "buffered",
        &[("proxy-buffering", "on"), ("client-body-buffer-size", "1k")],
        "proxy_buffering on; client_body_buffer_size 1k;",
    ),
    ("small", &[("proxy-body-size", "1k")], "client_max_body_size 1k;"),
    ("retried", &[("proxy-next-upstream", "http_503 http_404")], "proxy_next_upstream http_503 http_404;"),
    ("rewritten", &[("rewrite-target", "/to?b=2")], "rewrite / /to?b=2 break;"),
    ("moved", &[("rewrite-target", "https://b.test/x")], "rewrite / https://b.test/x break;"),
    (
        "below",
        &[
            ("proxy-redirect-from", "/"),
            ("proxy-redirect-to", "/wiki/"),
            ("proxy-cookie-path", "/ /wiki/"),
            ("proxy-cookie-domain", "inner $host"),
        ],
        "proxy_redirect / /wiki/; proxy_cookie_path / /wiki/; proxy_cookie_domain inner $host;",
    ),
    (
        "secured",
        &[("proxy-redirect-from", "~^http://[^/]+(.*)"), ("proxy-redirect-to", "https://$host$1")],
        "proxy_redirect ~^http://[^/]+(.*) https://$host$1;",
    ),
    ("snippet", &[("configuration-snippet", SNIPPET)], SNIPPET),
    ("server", &[("server-snippet", SERVER_SNIPPET)], ""),
];
const TO_POD: [(&str, &str); 14] = [
    ("Host", "$http_host"),
    ("Upgrade", "$http_upgrade"),
    ("Connection", "''"),
    ("Proxy", "''"),
    ("x-request-id", "$request_id"),
    ("x-real-ip", "$remote_addr"),
    ("x-forwarded-for", "$remote_addr"),
    ("x-forwarded-host", "$http_host"),
    ("x-forwarded-port", "$public_port"),
    ("x-forwarded-proto", "$scheme"),
    ("x-forwarded-scheme", "$scheme"),
    ("x-scheme", "$scheme"),
    ("x-original-forwarded-for", "$http_x_forwarded_for"),
    ("x-original-forwarded-host", "$http_x_forwarded_host"),
];

struct Pair {
    _nginx: Process,
    stage: Stage,
    pod: Arc<Scripted>,
    differences: Vec<String>,
}

impl Pair {
    fn start() -> Pair {
        let mut stage = Stage::new();
        let pod = Scripted::start(&mut stage);
        let [http, https, one, two] = [20, 21, 8, 9].map(|last| stage.address(last));
        let headers = TO_POD.map(|(name, value)| format!("proxy_set_header {name} {value};")).concat();
        let mut servers = String::new();
        for (host, annotations, directives) in HOSTS {
            stage.ingress(host, annotations, json!({}));
            let outer = if *host == "server" { SERVER_SNIPPET } else { "" };
            servers += &format!(
                "server {{ server_name {host}; listen {http}; listen {https} ssl http2; {outer}
                location / {{ {headers} {directives} proxy_pass http://pods; }} }}"
            );
        }
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};"))
            .concat();
        let config = format!(
            "daemon off; master_process off; pid pid; error_log stderr emerg; events {{}}
            http {{ {paths} access_log off; ssl_certificate crt; ssl_certificate_key key; port_in_redirect off;
            default_type text/html; map $scheme $public_port {{ http 80; https 443; }}
            proxy_http_version 1.1; proxy_buffering off; proxy_redirect off; proxy_buffer_size 4k;
            upstream pods {{ server {one} max_fails=0; server {two} max_fails=0; keepalive 320; }} {servers} }}"
        );
        std::fs::write(stage.file("conf"), config).unwrap();
        stage.sh("openssl req -x509 -newkey ed25519 -nodes -subj /CN=a -keyout key -out crt");
        Pair { _nginx: stage.spawn("nginx -e stderr -p . -c conf", https), stage, pod, differences: Vec::new() }
    }

    /// Returns whether the pod was asked.
    fn compare(&mut self, case: &str, is_https: bool, client: impl Fn(SocketAddr) -> Message) -> bool {
        let servers = if is_https {
            [self.stage.address(21), self.stage.https]
        } else {
            [self.stage.address(20), self.stage.http]
        };
        let [nginx, stead] = servers.map(|server| {
            let mut lines = comparable("client", &client(server));
            lines.extend(
                self.pod
                    .seen()
                    .iter()
                    .enumerate()
                    .flat_map(|(count, request)| comparable(&format!("pod {count}"), request)),
            );
            lines
        });
        assert!(nginx.len() > 1, "nginx does not answer {case:.300}");
        if nginx != stead {
            let only = |one: &[String], other: &[String]| {
                format!("{:?}", Vec::from_iter(one.iter().filter(|line| !other.contains(line))))
            };
            self.differences.push(format!(
                "{case:.400}\n  nginx: {:.300}\n  Stead: {:.300}",
                only(&nginx, &stead),
                only(&stead, &nginx)
            ));
        }
        nginx.iter().any(|line| line.starts_with("pod"))
    }
}

fn comparable(side: &str, message: &Message) -> Vec<String> {
    let is_own_page =
        side == "client" && message.header("x-pod").is_none() && message.header("content-type") != Some("text/plain");
    let mut fields = Vec::new();
    for (name, value) in message.head.iter().skip(1).filter_map(|line| line.split_once(':')) {
        let lower = name.to_ascii_lowercase();
        let value = match &*lower {
            // nginx needs a module to leave out its `Server`.
            "server" if value.contains("nginx") => continue,
            "date" | "connection" | "transfer-encoding" if side == "client" => continue,
            "content-length" | "content-type" if is_own_page => continue,
            "x-request-id" => &value.len().to_string(),
            _ => value.trim(),
        };
        fields.push((
            if ["x-mixed-case", "soapaction"].contains(&&*lower) { name.into() } else { lower },
            value.to_owned(),
        ));
    }
    // Fields of one name keep their order.
    fields.sort_by(|a, b| a.0.cmp(&b.0));
    let body = if is_own_page { "" } else { &message.body };
    let lines =
        message.head.first().cloned().into_iter().chain(fields.iter().map(|(name, value)| format!("{name}: {value}")));
    let lines = lines.map(|line| {
        "\"<>`\u{e9}".chars().fold(line, |line, letter| line.replace(letter, &format!("%{:02X}", letter as u8)))
    });
    lines
        .chain([format!("{} bytes, {:x}", body.len(), stead_net::ingress::digest(body))])
        .map(|line| format!("{side}: {line}"))
        .collect()
}

struct Draw(u64);

impl Draw {
    fn of<T: Copy>(&mut self, all: &[T]) -> T {
        self.0 = stead_net::ingress::digest(&self.0.to_string());
        all[(self.0 % all.len() as u64) as usize]
    }

    fn some(&mut self, all: &[&str]) -> Vec<String> {
        all.iter()
            .filter(|_| self.of(&[true, false, false, false]))
            .flat_map(|lines| lines.lines())
            .map(str::to_owned)
            .collect()
    }

    fn body(&mut self) -> String {
        (0..self.of(&[0, 1, 200, 20_000])).map(|line| format!("GET /<{line}> HTTP/1.1\r\n\r\n")).collect()
    }

    fn request(&mut self, version: &str, body_file: &str) -> Vec<String> {
        let path = self.of(&[
            "/",
            "/a/b",
            "/a/b",
            "/again",
            "/old/page",
            "/old/x",
            "/a%20b/%2F/c",
            "/a//b;x=1",
            "/{\"a\"}|^[]",
            "/<b>`",
            "/grüße",
        ]);
        let query = self.of(&["", "", "?", "?a=1&b=%20+", "?query=up{job=\"db\"}", "?q=a<b>c`", "?q=ü&&=%"]);
        let method = self.of(&[
            "-XGET",
            "-XGET",
            "-I",
            "-XPOST",
            "-XPOST",
            "-XPUT",
            "-XPATCH",
            "-XDELETE",
            "-XOPTIONS",
            "-XPROPFIND",
        ]);
        let (scheme, host) = (if version == "--http2" { "https" } else { "http" }, self.of(HOSTS).0);
        let url = format!("{scheme}://{host}{}", self.of(&["", "", ":8080"]));
        let mut words =
            [version, method, &url, "--request-target", &format!("{path}{query}")].map(str::to_owned).to_vec();
        if method != "-I" && self.of(&[true, false]) {
            let body = self.body();
            std::fs::write(body_file, &body).unwrap();
            words.extend(["--data-binary".into(), format!("@{body_file}")]);
            // Unbuffered, nginx tells the length of a body that it happens to have whole. curl never ends an empty
            // chunked one.
            if version != "--http1.0" && host != "streamed" && !body.is_empty() {
                words.extend(self.some(&["-HTransfer-Encoding: chunked", "-HExpect: 100-continue"]));
            }
        }
        let long: String = (0..3).map(|number| format!("X-Long-{number}: {}\n", "a".repeat(6000))).collect();
        let headers = self.some(&[
            "Accept: application/json",
            "Cookie: a=1; b=2",
            "X-MIXED-case: a",
            "SOAPAction: \"a\"",
            "X-Twice: 1\nX-Twice: 2",
            "X-Empty;",
            "X-Name: Jürgen",
            "X_Under: 1",
            "X.Dot: 1",
            "X-Forwarded-For: 192.0.2.1, 192.0.2.2",
            "X-Forwarded-Host: b\nX-Forwarded-Proto: ftp\nX-Real-IP: 192.0.2.1",
            "Proxy: http://b",
            "Proxy-Authorization: Basic YTpi",
            "Authorization: Basic YTpi",
            "Range: bytes=0-1",
            "If-None-Match: \"b\"",
            &many(),
            &long,
        ]);
        words.extend(headers.iter().map(|header| format!("-H{header}")));
        words
    }

    fn response(&mut self) -> String {
        let status = self.of(&[
            "200 OK",
            "200 OK",
            "200",
            "201 Created",
            "204 No Content",
            "302 Found",
            "304 Not Modified",
            "404 Gone Fishing",
            "503 Busy",
            "599 Odd",
        ]);
        let location = self.of(&["Location: /login?a=b", "Location: http://inner:8080/a", "Refresh: 5; url=/next"]);
        let headers = self.some(&[
            location,
            "Content-Type: text/csv",
            "Set-Cookie: a=1; Path=/app; Domain=.inner; HttpOnly\nSet-Cookie: b=2;path=/",
            "Server: pod",
            "X-Accel-Buffering: no\nX-Pad: a",
            "Keep-Alive: timeout=5",
            "X-Secret: a",
            "X-MIXED-case: a",
            "X_Under: 1",
            "X-Name: Jürgen",
            "Proxy-Authenticate: Basic",
            "ETag: \"a\"",
            &many(),
        ]);
        let body = self.body();
        let end = match self.of(&[0, 1, 2]) {
            _ if status.starts_with("204") || status.starts_with("304") => "\r\n".into(),
            0 => format!("Connection: close\r\n\r\n{body}"),
            1 if !body.is_empty() => {
                format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len())
            }
            _ => format!("Content-Length: {}\r\n\r\n{body}", body.len()),
        };
        [vec![format!("HTTP/1.1 {status}\r\nX-Pod: 1")], headers, vec![end]].concat().join("\r\n")
    }
}

fn many() -> String {
    (0..150).map(|number| format!("X-{number}: a\n")).collect()
}

#[test]
#[ignore = "needs nginx"]
fn generated_exchanges_look_the_same_at_both_ends() {
    let (mut pair, cases) = (Pair::start(), std::env::var("STEAD_CASES").map_or(CASES, |count| count.parse().unwrap()));
    let forwarded = (0..cases).chain(ONCE_DIFFERENT).filter(|seed| {
        let mut draw = Draw(*seed);
        let version = draw.of(&["--http1.0", "--http1.1", "--http2"]);
        let (words, response) = (draw.request(version, &pair.stage.file("body")), draw.response());
        let case = format!("seed {seed}, {:?}: {}", &response[..25], words.join(" "));
        *pair.pod.response.lock().unwrap() = response;
        pair.compare(&case, version == "--http2", |server| curl(server, &words))
    });
    assert!(forwarded.count() as u64 > cases / 2);
    assert!(pair.differences.is_empty(), "{}", pair.differences.join("\n"));
}

#[test]
#[ignore = "needs nginx"]
fn requests_that_curl_does_not_write_look_the_same() {
    let mut pair = Pair::start();
    pair.pod.answers("200 OK\r\nX-Pod: 1", "");
    for request in [
        "GET http://plain/a?b HTTP/1.1|@|",
        "|GET  /a  HTTP/1.1|@|",
        "GET /caf\u{e9} HTTP/1.1|@|",
        "GET /a HTTP/1.1\n@A:b\nC:  d  \n\n",
        "GET /a b HTTP/1.1|@|",
        "GET /%00 HTTP/1.1|@|",
        "GET /../a HTTP/1.1|@|",
        "GET / HTTP/1.1|Connection: close||",
        "GET / HTTP/1.1|@Host: b||",
        "GET / HTTP/1.1|@A : b||",
        "GET / HTTP/1.1|@A: b| c||",
        "GET / HTTP/1.1|@Keep-Alive: 1|TE: gzip||",
        "OPTIONS * HTTP/1.1|@|",
        "TRACE / HTTP/1.1|@|",
        "POST / HTTP/1.1|@|",
        "POST / HTTP/1.1|@Content-Length: -1||",
        "POST / HTTP/1.1|@Content-Length: 1|Content-Length: 2||ab",
        "POST / HTTP/1.0|@Transfer-Encoding: chunked||0||",
        "POST / HTTP/1.1|@Transfer-Encoding: chunked||x|",
        "POST /< HTTP/1.1|Host: plain|Transfer-Encoding: chunked||4;a=b|/<||0|T: /<||GET /> HTTP/1.1|@|",
        "PUT /< HTTP/1.1|Host: plain|Content-Length: 4||/<|GET /` HTTP/1.1|Host: plain||GET /> HTTP/1.1|@|",
    ] {
        let bytes: Vec<u8> = request
            .replace('@', "Host: plain|Connection: close|")
            .replace('|', "\r\n")
            .chars()
            .map(|letter| letter as u8)
            .collect();
        pair.compare(request, false, |server| {
            let all = exchange(server, &bytes);
            Message::of_response(&all[all.rfind("HTTP/1.").unwrap_or(0)..])
        });
    }
    assert!(pair.differences.is_empty(), "{}", pair.differences.join("\n"));
}
