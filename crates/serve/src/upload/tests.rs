//! Clients that read nothing before they have sent everything, over connections of memory.

use std::convert::Infallible;
use std::sync::LazyLock;

use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::*;

static PASSING: LazyLock<RequestMemory> = LazyLock::new(|| RequestMemory::of_machine(true));

/// Answers with the length of what was read or with the refusal's text; `/refused` is answered before anything is read.
fn serve() -> DuplexStream {
    let (client, server) = tokio::io::duplex(64 << 10);
    let service = service_fn(|request: Request<Incoming>| async {
        let (parts, body) = request.into_parts();
        let upload = Upload::new(&parts.headers, body);
        let refused = Status::new(403, "Forbidden", "not for you");
        let read = if parts.uri.path() == "/refused" { Err(refused) } else { upload.read(&PASSING).await };
        let (code, text) = match read {
            Ok((bytes, _)) => (200, bytes.len().to_string()),
            Err(status) => (status.code, status.message),
        };
        let mut response = Response::new(Full::new(Bytes::from(text)));
        *response.status_mut() = StatusCode::from_u16(code).unwrap();
        Ok::<_, Infallible>(response)
    });
    tokio::spawn(async move {
        let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(server), service).await;
    });
    client
}

/// Sends all of it, then reads until this was said.
async fn ask(client: &mut DuplexStream, head: &str, body: &[u8], last: &str) -> String {
    client.write_all(head.as_bytes()).await.unwrap();
    client.write_all(body).await.unwrap();
    let mut said = Vec::new();
    while !String::from_utf8_lossy(&said).ends_with(last) {
        assert_ne!(client.read_buf(&mut said).await.unwrap(), 0, "closed after {}", String::from_utf8_lossy(&said));
    }
    String::from_utf8_lossy(&said).into_owned()
}

const TOO_LARGE: &str = "Request entity too large: limit is 3145728";

#[tokio::test]
async fn who_sends_too_much_reads_why_and_may_go_on() {
    let mut client = serve();
    let body = vec![b'x'; 20 << 20];
    for (path, code, text) in [("/", "413", TOO_LARGE), ("/refused", "403", "not for you")] {
        let head = format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
        let said = ask(&mut client, &head, &body, text).await;
        assert!(said.starts_with(&format!("HTTP/1.1 {code} ")), "{said}");
    }
    // The same connection serves what comes next.
    let said = ask(&mut client, "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 3\r\n\r\n", b"abc", "\r\n\r\n3").await;
    assert!(said.starts_with("HTTP/1.1 200 "), "{said}");
    // Without a length nobody knows before.
    let chunk = [format!("{:x}\r\n", body.len()).as_bytes(), &body[..], b"\r\n0\r\n\r\n"].concat();
    let head = "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n";
    let said = ask(&mut client, head, &chunk, TOO_LARGE).await;
    assert!(said.starts_with("HTTP/1.1 413 "), "{said}");
}

#[tokio::test]
async fn who_waits_for_the_word_to_go_on_gets_the_answer_instead() {
    for (length, first) in [(20 << 20, "HTTP/1.1 413 "), (3, "HTTP/1.1 100 ")] {
        let mut client = serve();
        let head = format!("POST / HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: {length}\r\n\r\n");
        client.write_all(head.as_bytes()).await.unwrap();
        let mut said = [0; 13];
        client.read_exact(&mut said).await.unwrap();
        assert_eq!(std::str::from_utf8(&said).unwrap(), first);
    }
}

#[tokio::test]
async fn who_never_ends_is_cut_off() {
    let mut client = serve();
    client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n").await.unwrap();
    let chunk = [b"100000\r\n", &vec![b'x'; 1 << 20][..], b"\r\n"].concat();
    let mut sent = 0;
    while client.write_all(&chunk).await.is_ok() {
        sent += 1;
        assert!(sent < 2 * (IGNORED_BYTES_MAX >> 20), "it goes on for ever");
    }
    assert!(sent > (BODY_BYTES_MAX >> 20));
}

#[tokio::test]
async fn over_http2_the_answer_comes_whole() {
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(serve())).await.unwrap();
    tokio::spawn(connection);
    let body = Full::new(Bytes::from(vec![b'x'; 20 << 20]));
    let response = sender.send_request(Request::post("http://a/").body(body).unwrap()).await.unwrap();
    assert_eq!(response.status(), 413);
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), TOO_LARGE);
}
