//! The built-in Ingress proxy beside nginx, in turn before the same server, under `wrk`. It runs on the cluster's
//! machine.
//!
//! nginx does the same work as the Ingress: it finds the server by a cookie, keeps its connections to it, and sets the
//! same headers.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use stead_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::beside::{Daemon, Scratch, median, output};
use crate::client::Target;
use crate::crud::{make_namespace, remove_namespace};
use crate::plan::Plan;
use crate::process::{resident, ticks};

const NAMESPACE: &str = "stead-bench-ingress";
const HOST: &str = "bench.example";
const SERVER_PORT: u16 = 18080;
/// For HTTP and HTTPS.
const NGINX_PORTS: [u16; 2] = [18081, 18443];
const ROUNDS: usize = 7;
/// The connections that warm a proxy up, and those whose memory is measured.
const IDLE_CONNECTIONS: [usize; 2] = [3000, 13_000];

pub async fn run(target: &Target, plan: &Plan) -> Result<()> {
    ensure!(!plan.pids.is_empty(), "ingress needs --pid N");
    let endpoints = target.connect().await?.get("/api/v1/namespaces/default/endpoints/kubernetes").await?;
    let address = endpoints["subsets"][0]["addresses"][0]["ip"].as_str().context("the cluster has no node")?;
    let files = Scratch::new("ingress")?;
    let [key, certificate] = ["key", "crt"].map(|name| files.0.join(name).display().to_string());
    let new_key = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench.example -addext subjectAltName=DNS:bench.example -addext basicConstraints=CA:FALSE";
    output(&[Vec::from_iter(new_key.split(' ')), vec!["-keyout", &key, "-out", &certificate]].concat()).await?;
    let server = format!("server {{ listen {address}:{SERVER_PORT}; return 200 'ok'; }}");
    let _server = nginx(&files, ("server", "1"), &server, &format!("{address}:{SERVER_PORT}")).await?;
    let proxy = nginx(
        &files,
        ("proxy", "auto"),
        &proxy_settings(&files.write("access.log", "")?, address, &certificate, &key),
        &format!("{address}:{}", NGINX_PORTS[0]),
    )
    .await?;
    make_ingress(target, address, &certificate, &key).await?;
    let cookie = format!("Cookie: {}", first_cookie(address).await?);
    let sides = [("Stead", [80, 443], plan.pids.clone()), ("nginx", NGINX_PORTS, proxy.pids())];
    let tls = trusting(&certificate)?;
    for (name, [http, https], pids) in &sides {
        let (http, https) = (format!("{address}:{http}"), format!("{address}:{https}"));
        let plain = idle_bytes(pids, async || ask(dial(&http).await?).await).await?;
        println!("{:<34} {plain:>12} bytes", format!("an idle connection, {name}"));
        let connect = async || ask(tls.connect(HOST.try_into()?, dial(&https).await?).await?).await;
        println!("{:<34} {:>12} bytes", format!("an idle TLS connection, {name}"), idle_bytes(pids, connect).await?);
    }
    for (index, scheme) in ["http", "https"].into_iter().enumerate() {
        let mut runs = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for ((_, ports, pids), runs) in sides.iter().zip(&mut runs) {
                runs.push(wrk(&format!("{scheme}://{address}:{}/", ports[index]), &cookie, plan.seconds, pids).await?);
            }
        }
        for ((name, ..), runs) in sides.iter().zip(&runs) {
            let [rate, p50, p99, cost] = [0, 1, 2, 3].map(|figure| median(runs.iter().map(|run| run[figure])));
            println!(
                "{:<34} {rate:>12.0} {p50:>10.2} {p99:>10.2}   {cost:.1} µs a request",
                format!("{scheme}, {name}")
            );
        }
        let ratio = median(runs[0].iter().zip(&runs[1]).map(|(own, other)| own[0] / other[0]));
        println!("{:<34} {ratio:>12.2}", format!("{scheme}, Stead to nginx"));
    }
    remove_namespace(target, NAMESPACE).await
}

async fn nginx(files: &Scratch, (name, workers): (&str, &str), servers: &str, address: &str) -> Result<Daemon> {
    let settings = format!(
        "daemon off; pid {dir}/{name}.pid; error_log stderr; worker_processes {workers}; events {{ worker_connections 16384; }}
        worker_rlimit_nofile 16384; http {{ access_log off; keepalive_requests 1000000000; {servers} }}",
        dir = files.0.display()
    );
    Daemon::start(&["nginx", "-c", &files.write(name, &settings)?], address).await
}

/// Both proxies write an access log with the same fields.
const LOG_FORMAT: &str = "$remote_addr - $remote_user [$time_local] \"$request\" $status $body_bytes_sent \
    \"$http_referer\" \"$http_user_agent\" $request_length $request_time [$proxy_host] [] $upstream_addr \
    $upstream_response_length $upstream_response_time $upstream_status $request_id";

fn proxy_settings(log: &str, address: &str, certificate: &str, key: &str) -> String {
    let headers = "Connection '', Host $http_host, X-Request-ID $request_id, X-Real-IP $remote_addr, X-Forwarded-For $remote_addr, \
        X-Forwarded-Host $http_host, X-Forwarded-Port $server_port, X-Forwarded-Proto $scheme, X-Forwarded-Scheme $scheme, X-Scheme $scheme";
    let headers: String = headers.split(", ").map(|header| format!("proxy_set_header {header}; ")).collect();
    let [http, https] = NGINX_PORTS;
    format!(
        "log_format usual '{LOG_FORMAT}';
        upstream pods {{ hash $cookie_route; server {address}:{SERVER_PORT}; keepalive 320; keepalive_requests 1000000000; }}
        server {{ access_log {log} usual buffer=64k;
        listen {address}:{http}; listen {address}:{https} ssl; ssl_certificate {certificate}; ssl_certificate_key {key};
        ssl_protocols TLSv1.2 TLSv1.3; location / {{ proxy_pass http://pods; proxy_http_version 1.1; {headers} }} }}"
    )
}

async fn make_ingress(target: &Target, address: &str, certificate: &str, key: &str) -> Result<()> {
    make_namespace(target, NAMESPACE).await?;
    let keys = json!({"tls.crt": std::fs::read_to_string(certificate)?, "tls.key": std::fs::read_to_string(key)?});
    let annotations = [("affinity", "cookie"), ("session-cookie-name", "route"), ("ssl-redirect", "false")];
    let annotations: stead_json::Value = annotations
        .into_iter()
        .map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value)))
        .collect();
    let path =
        json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}});
    let objects = [
        ("api", "v1", "secrets", json!({"kind": "Secret", "type": "kubernetes.io/tls", "stringData": keys})),
        ("api", "v1", "services", json!({"kind": "Service", "spec": {"ports": [{"name": "http", "port": 80}]}})),
        (
            "apis",
            "discovery.k8s.io/v1",
            "endpointslices",
            json!({"kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"labels": {"kubernetes.io/service-name": "web"}},
            "ports": [{"name": "http", "port": SERVER_PORT}], "endpoints": [{"addresses": [address]}]}),
        ),
        (
            "apis",
            "networking.k8s.io/v1",
            "ingresses",
            json!({"kind": "Ingress", "metadata": {"annotations": annotations},
            "spec": {"tls": [{"hosts": [HOST], "secretName": "web"}], "rules": [{"host": HOST, "http": {"paths": [path]}}]}}),
        ),
    ];
    let mut connection = target.connect().await?;
    for (root, version, plural, mut object) in objects {
        (object["apiVersion"], object["metadata"]["name"]) = (json!(version), json!("web"));
        connection.create(&format!("/{root}/{version}/namespaces/{NAMESPACE}/{plural}"), &object).await?;
    }
    Ok(())
}

async fn dial(address: &str) -> Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    // Otherwise the request after a handshake waits for a delayed acknowledgement.
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Sends one request, and returns the connection with the answer.
async fn ask<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S) -> Result<(S, String)> {
    let mut answer = Vec::with_capacity(1024);
    stream.write_all(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes()).await?;
    stream.read_buf(&mut answer).await?;
    Ok((stream, String::from_utf8(answer)?))
}

fn trusting(certificate: &str) -> Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificate)?)?;
    let builder = ClientConfig::builder_with_provider(stead_tls::provider());
    Ok(Arc::new(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth())
        .into())
}

/// Waits until the Ingress is served.
async fn first_cookie(address: &str) -> Result<String> {
    for _ in 0..100 {
        let answer = async { ask(TcpStream::connect((address, 80)).await?).await }
            .await
            .map(|(_, answer)| answer)
            .unwrap_or_default();
        if let Some(cookie) = answer.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next()) {
            return Ok(cookie.into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    anyhow::bail!("the Ingress does not answer at {address}")
}

/// What one more connection takes that has had a request. They come in small groups.
async fn idle_bytes<S>(pids: &[u32], connect: impl AsyncFn() -> Result<(S, String)>) -> Result<u64> {
    let (mut open, mut kilobytes) = (Vec::new(), Vec::new());
    for count in IDLE_CONNECTIONS {
        for number in 0..count {
            open.push(connect().await?.0);
            if number % 50 == 0 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        tokio::time::sleep(Duration::from_secs(4)).await;
        kilobytes.push(pids.iter().map(|pid| resident(*pid)).sum::<Result<u64>>()?);
    }
    Ok(kilobytes[1].saturating_sub(kilobytes[0]) * 1024 / IDLE_CONNECTIONS[1] as u64)
}

/// Requests per second, median and 99th percentile in milliseconds, and the proxy's processor time for a request in
/// microseconds.
async fn wrk(url: &str, cookie: &str, seconds: u64, pids: &[u32]) -> Result<[f64; 4]> {
    let (before, host, length) = (ticks(pids)?, format!("Host: {HOST}"), format!("-d{seconds}"));
    let text = output(&["wrk", "-t1", "-c64", &length, "--latency", "-H", &host, "-H", cookie, url]).await?;
    ensure!(!text.contains("Non-2xx") && !text.contains("Socket errors"), "not all requests were answered:\n{text}");
    let value = |name: &str| {
        text.lines().find_map(|line| line.trim().strip_prefix(name)).map(str::trim).with_context(|| text.clone())
    };
    let milliseconds = |name: &str| -> Result<f64> {
        let time = value(name)?;
        let (number, unit) = time.split_at(time.find(char::is_alphabetic).unwrap_or(time.len()));
        Ok(number.parse::<f64>()?
            * [("us", 1e-3), ("ms", 1.0)].iter().find(|known| known.0 == unit).map_or(1e3, |known| known.1))
    };
    let rate: f64 = value("Requests/sec:")?.parse()?;
    Ok([
        rate,
        milliseconds("50%")?,
        milliseconds("99%")?,
        (ticks(pids)? - before) as f64 * 1e4 / (rate * seconds as f64),
    ])
}
