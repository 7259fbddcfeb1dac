//! Tests of HTTP probes.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread::JoinHandle;

use super::*;

const SECONDS: Duration = Duration::from_secs(10);

/// Starts a server that gives one of the answers to each connection, and returns the requests.
fn serve(answers: Vec<String>) -> (Url, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let thread = std::thread::spawn(move || {
        let asked = answers.into_iter().map(|answer| {
            let (mut connection, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            let length = connection.read(&mut request).unwrap();
            connection.write_all(answer.replace("PORT", &port.to_string()).as_bytes()).unwrap();
            String::from_utf8_lossy(&request[..length]).replace(&port.to_string(), "PORT")
        });
        asked.collect()
    });
    (Url::new(false, "127.0.0.1", port, "/first"), thread)
}

fn redirect(code: u16, place: &str) -> String {
    format!("HTTP/1.1 {code} Moved\r\nLocation: {place}\r\nContent-Length: 4\r\n\r\ngone")
}

const OK: &str = "HTTP/1.1 200 OK\r\n\r\nfine";

fn header(name: &str, value: &str) -> (String, String) {
    (name.into(), value.into())
}

fn ask(answers: &[&str], headers: &[(String, String)]) -> (Result<Answer, NoAnswer>, Vec<String>) {
    let (url, server) = serve(answers.iter().map(|answer| (*answer).to_owned()).collect());
    let answer = get(&url, headers, "kube-probe/1.36", SECONDS).map_err(|e| match e {
        NoAnswer::Failed(why) => NoAnswer::Failed(why.replace(&url.port().to_string(), "PORT")),
        other => other,
    });
    (answer, server.join().unwrap())
}

#[test]
fn redirects_are_followed_on_the_same_host_with_the_headers() {
    let answers = [&redirect(302, "/login?x"), &redirect(307, "http://127.0.0.1:PORT/last"), OK];
    let (answer, asked) = ask(&answers, &[header("X-A", "b"), header("Host", "web.test")]);
    assert_eq!(answer.unwrap(), Answer { status: 200, body: "fine".into(), location: None });
    let common = "User-Agent: kube-probe/1.36\r\nAccept: */*\r\nX-A: b\r\n";
    assert_eq!(
        asked,
        [
            format!("GET /first HTTP/1.1\r\nHost: web.test\r\n{common}Connection: close\r\n\r\n"),
            format!(
                "GET /login?x HTTP/1.1\r\nHost: web.test\r\n{common}Referer: http://127.0.0.1:PORT/first\r\nConnection: close\r\n\r\n"
            ),
            format!(
                "GET /last HTTP/1.1\r\nHost: 127.0.0.1:PORT\r\n{common}Referer: http://127.0.0.1:PORT/login?x\r\nConnection: close\r\n\r\n"
            ),
        ]
    );
}

#[test]
fn redirects_to_other_hosts_or_without_location_are_returned() {
    let (answer, _) = ask(&[&redirect(301, "https://elsewhere.test/")], &[]);
    let answer = answer.unwrap();
    assert_eq!((answer.status, answer.body.as_str()), (301, "gone"));
    let (answer, _) = ask(&["HTTP/1.1 302 Found\r\nContent-Length: 0\r\n\r\n"], &[]);
    assert_eq!(answer.unwrap().status, 302);
}

#[test]
fn redirects_end_after_ten_requests() {
    let circle = redirect(302, "/again");
    let (answer, asked) = ask(&[circle.as_str(); 10], &[]);
    assert_eq!(answer, Err(NoAnswer::Failed("Get \"/again\": stopped after 10 redirects".into())));
    assert_eq!(asked.len(), 10);
}

#[test]
fn headers_of_the_probe_override_the_defaults() {
    let headers = [header("user-agent", "me"), header("accept", ""), header("Content-Length", "7")];
    let (_, asked) = ask(&[OK], &headers);
    assert_eq!(asked[0], "GET /first HTTP/1.1\r\nHost: 127.0.0.1:PORT\r\nUser-Agent: me\r\nConnection: close\r\n\r\n");
}

#[test]
fn bodies_are_read_in_every_encoding_up_to_the_limit() {
    let body = |answer: &str| ask(&[answer], &[]).0.map(|answer| answer.body);
    let early = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    assert_eq!(body(&format!("{early}3\r\nabc\r\n2;x\r\nde\r\n0\r\n\r\n")), Ok("abcde".into()));
    let long = "x".repeat(BODY_BYTES_MAX);
    // The announced length is larger than what arrives, but nobody waits for the rest.
    assert_eq!(body(&format!("HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n{long}")), Ok(long.clone()));
    assert_eq!(body(&format!("{early}99999\r\n{long}")), Ok(long));
    let short = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc";
    assert_eq!(body(short), Err(NoAnswer::Body("unexpected EOF".into())));
    let malformed = "net/http: HTTP/1.x transport connection broken: malformed HTTP response \"hello\"";
    assert_eq!(body("hello"), Err(NoAnswer::Failed(format!("Get \"http://127.0.0.1:PORT/first\": {malformed}"))));
}

#[test]
fn silent_servers_time_out_and_missing_ones_refuse_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let ask = || match get(&Url::new(false, "127.0.0.1", port, "/"), &[], "", Duration::from_millis(50)) {
        Err(NoAnswer::Failed(why)) => why,
        other => panic!("{other:?}"),
    };
    assert!(ask().contains("context deadline exceeded"));
    drop(listener);
    assert!(ask().ends_with(&format!("dial tcp 127.0.0.1:{port}: connect: connection refused")));
}

#[test]
fn certificates_are_not_verified_and_plain_http_servers_are_recognised() {
    let own = rcgen::generate_simple_self_signed(["elsewhere.test".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(stead_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key)
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = Url::new(true, "127.0.0.1", listener.local_addr().unwrap().port(), "/");
    let server = std::thread::spawn(move || {
        let (socket, _) = listener.accept().unwrap();
        let mut stream = StreamOwned::new(rustls::ServerConnection::new(Arc::new(config)).unwrap(), socket);
        let _ = stream.read(&mut [0; 4096]).unwrap();
        // Closes the connection without a TLS alert, as many servers do.
        stream.write_all(OK.as_bytes()).unwrap();
        stream.flush().unwrap();
    });
    assert_eq!(get(&url, &[], "", SECONDS).unwrap().body, "fine");
    server.join().unwrap();

    let (plain, server) = serve(vec![OK.into()]);
    let answer = get(&Url { https: true, ..plain.clone() }, &[], "", SECONDS);
    let url = format!("https://127.0.0.1:{}/first", plain.port());
    assert_eq!(answer, Err(NoAnswer::Plain(format!("Get \"{url}\": {PLAIN_ANSWER}"))));
    server.join().unwrap();
}
