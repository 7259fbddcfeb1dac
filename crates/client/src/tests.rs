//! The client against real sockets, whose other ends write HTTP by hand.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;

use rustls::pki_types::PrivateKeyDer;
use stead_api::Key;
use stead_json::{Value, json};

use crate::exchange::Payload;
use crate::kubeconfig::access::Access;
use crate::routes::status::Status;
use crate::socket::{Connection, Deadline};
use crate::{Client, Error, RUN, SOCKET, requests};

const PATIENCE: Duration = Duration::from_secs(60);
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

struct Server {
    data_dir: PathBuf,
}

impl Server {
    /// Serves so many connections. The handler gets each with the head of its request.
    fn start(connections: usize, handler: impl Fn(&str, &mut UnixStream) + Send + 'static) -> Server {
        let data_dir = std::env::temp_dir().join(format!("stead-client-{:x}", stead_io::random::number().unwrap()));
        fs::create_dir_all(data_dir.join(RUN)).unwrap();
        let listener = UnixListener::bind(data_dir.join(RUN).join(SOCKET)).unwrap();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().take(connections).map(Result::unwrap) {
                handler(&read_until(&mut stream, "\r\n\r\n"), &mut stream);
            }
        });
        Server { data_dir }
    }

    fn answering(code: u16, body: Value) -> Server {
        Server::start(1, move |_, stream| answer(stream, code, &body))
    }

    fn writing(text: String) -> Server {
        Server::start(1, move |_, stream| stream.write_all(text.as_bytes()).unwrap())
    }

    fn client(&self) -> Client<'_> {
        Client::new(&self.data_dir).within(PATIENCE)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.data_dir).unwrap();
    }
}

fn read_until(stream: &mut dyn Read, end: &str) -> String {
    let mut text = String::new();
    let mut byte = [0];
    while !text.ends_with(end) {
        stream.read_exact(&mut byte).unwrap();
        text.push(byte[0].into());
    }
    text
}

fn answer(stream: &mut dyn Write, code: u16, body: &Value) {
    let text = format!("HTTP/1.1 {code} X\r\nContent-Length: {}\r\n\r\n{body}", body.to_string().len());
    stream.write_all(text.as_bytes()).unwrap();
}

#[test]
fn a_patch_by_key_has_its_path_type_and_body() {
    let server = Server::start(1, |head, stream| {
        assert!(head.starts_with("PATCH /apis/apps/v1/namespaces/n/statefulsets/a%2Fb HTTP/1.1\r\n"));
        assert!(head.contains("content-type: application/merge-patch+json") && head.contains("content-length: 7"));
        assert_eq!(read_until(stream, "}"), r#"{"a":1}"#);
        answer(stream, 200, &json!({}));
    });
    server.client().patch_object(&Key::new("statefulsets.apps", "n", "a/b"), &json!({"a": 1})).unwrap();
}

#[test]
fn each_failure_has_its_own_error() {
    let failure = |server: Server| server.client().get("/").unwrap_err();
    let refused = failure(Server::answering(409, json!({"reason": "Conflict", "message": "too late"})));
    assert_eq!(refused.to_string(), "too late");
    assert!(matches!(refused, Error::Refused(status) if status.code == 409 && status.reason == "Conflict"));
    assert_eq!(failure(Server::answering(500, json!("text"))).to_string(), "the server refused");
    assert_eq!(failure(Server::writing(String::new())).to_string(), "the server ended before it answered");
    assert_eq!(failure(Server::writing("hello\r\n\r\n".into())).to_string(), "the server's answer is not HTTP");
    assert!(matches!(failure(Server::writing(format!("{CHUNKED}2\r\n{{}}\r\n"))), Error::Transport(_)));
    assert!(matches!(failure(Server::writing(format!("{CHUNKED}1\r\nx\r\n0\r\n\r\n"))), Error::Undecodable(_)));
    assert!(matches!(Client::new("/dev/null".as_ref()).get("/"), Err(Error::NotRunning { .. })));
    assert!(Server::answering(403, json!({})).client().is_up());
    assert!(!Server::writing(String::new()).client().is_up());
}

#[test]
fn the_timeout_covers_the_head_and_the_body() {
    for beginning in ["", CHUNKED] {
        let server = Server::start(1, move |_, stream| {
            let _ = stream.write_all(beginning.as_bytes());
            let _ = io::copy(stream, &mut io::sink());
        });
        assert!(matches!(server.client().within(Duration::from_millis(50)).get("/"), Err(Error::Timeout(_))));
    }
}

#[test]
fn a_watch_gives_each_line_before_the_next_is_written_also_inside_tokio() {
    // More than the budget of a task.
    const LINES: usize = 300;
    let (confirm, confirmed) = mpsc::channel();
    let server = Server::start(1, move |_, stream| {
        stream.write_all(CHUNKED.as_bytes()).unwrap();
        for _ in 0..LINES {
            stream.write_all(b"2\r\nx\n\r\n").unwrap();
            confirmed.recv().unwrap();
        }
        stream.write_all(b"0\r\n\r\n").unwrap();
    });
    let other = Server::start(LINES, |_, stream| answer(stream, 200, &json!({})));
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let mut lines = BufReader::new(server.client().open("/").unwrap()).lines();
        for _ in 0..LINES {
            assert_eq!(lines.next().unwrap().unwrap(), "x");
            assert!(other.client().is_up());
            confirm.send(()).unwrap();
        }
        assert!(lines.next().is_none());
    });
}

#[test]
fn only_a_stream_may_be_larger_than_the_limit() {
    const BYTES: usize = 65 << 20;
    let server = Server::start(2, |_, stream| {
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {BYTES}\r\n\r\n").unwrap();
        let _ = stream.write_all(&vec![0; BYTES]);
    });
    assert_eq!(server.client().get("/").unwrap_err().to_string(), "the server's answer has more than 64 MiB");
    assert_eq!(io::copy(&mut server.client().open("/").unwrap(), &mut io::sink()).unwrap(), BYTES as u64);
}

#[test]
fn an_upload_sends_what_it_has_while_its_source_is_silent() {
    let (source, feed) = UnixStream::pair().unwrap();
    source.set_read_timeout(Some(PATIENCE)).unwrap();
    let server = Server::start(1, move |_, stream| {
        for _ in 0..100 {
            (&feed).write_all(b"abc").unwrap();
            assert_eq!(read_until(stream, "c\r\n"), "3\r\nabc\r\n");
        }
        feed.shutdown(std::net::Shutdown::Both).unwrap();
        assert_eq!(read_until(stream, "\r\n\r\n"), "0\r\n\r\n");
        answer(stream, 200, &json!({"output": "loaded"}));
    });
    assert_eq!(server.client().load_images("a", Box::new(source)).unwrap(), "loaded");
}

#[test]
fn an_upload_whose_source_fails_is_not_completed() {
    let (sender, received) = mpsc::channel();
    let server = Server::start(1, move |_, stream| sender.send(io::read_to_string(stream).unwrap()).unwrap());
    let source = b"abc".chain(fs::File::open(&server.data_dir).unwrap());
    let outcome = server.client().upload("/", Box::new(source));
    assert!(matches!(outcome, Err(Error::Transport(error)) if error.kind() == io::ErrorKind::IsADirectory));
    assert_eq!(received.recv().unwrap(), "3\r\nabc\r\n");
}

#[test]
fn a_server_that_stops_reading_is_heard() {
    let server = Server::start(2, |_, stream| answer(stream, 413, &json!({})));
    assert_eq!(server.client().upload("/", Box::new(io::repeat(0))).unwrap_err().code(), Some(413));
    assert_eq!(server.client().create("/", &"x".repeat(1 << 20)).unwrap_err().code(), Some(413));
}

#[test]
fn tls_carries_the_token_and_an_early_refusal() {
    let own = rcgen::generate_simple_self_signed(["kubernetes".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let builder = rustls::ServerConfig::builder_with_provider(stead_tls::provider());
    let config = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![own.cert.der().clone()], key).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let access = Access {
        context: String::new(),
        server: format!("https://{}", listener.local_addr().unwrap()),
        server_name: Some("kubernetes".into()),
        authority: Some(own.cert.pem()),
        skips_verification: false,
        certificate: None,
        key: None,
        token: Some("secret\n".into()),
        namespace: String::new(),
    };
    std::thread::spawn(move || {
        let (socket, _) = listener.accept().unwrap();
        socket.set_nodelay(true).unwrap();
        let mut stream = rustls::StreamOwned::new(rustls::ServerConnection::new(config.into()).unwrap(), socket);
        let head = read_until(&mut stream, "\r\n\r\n");
        io::copy(&mut (&mut stream).take(1 << 20), &mut io::sink()).unwrap();
        answer(&mut stream, 403, &json!(head));
    });
    let connection = Connection::tls("".as_ref(), &access, Deadline::after(Some(PATIENCE))).unwrap();
    let body = Payload::Stream { source: Box::new(io::repeat(0)), is_flushed: false };
    let response = requests::send(connection, hyper::Request::put("/"), body).unwrap();
    assert_eq!(response.status(), 403);
    assert!(response.into_body().json::<String>().unwrap().contains("authorization: Bearer secret\r\n"));
}

#[test]
fn an_upgrade_leaves_the_first_bytes_to_the_caller() {
    let server = Server::start(6, |head, stream| match head.split(' ').nth(1).unwrap() {
        "/-/status" => answer(stream, 200, &json!({})),
        "/-/machines/old" => answer(stream, 404, &json!({})),
        "/-/machines/down" => {
            answer(stream, 503, &json!({"message": "unreachable"}));
            io::copy(stream, &mut io::sink()).unwrap();
        }
        _ => {
            stream.write_all(b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: stead\r\n\r\nhello ").unwrap();
            let name = read_until(stream, "!");
            stream.write_all(name.as_bytes()).unwrap();
        }
    });
    assert!(server.client().maintenance_session("old").unwrap().is_none());
    assert_eq!(server.client().maintenance_session("down").unwrap_err().to_string(), "unreachable");
    let mut socket = server.client().maintenance_session("a").unwrap().unwrap();
    assert_eq!([socket.read_timeout().unwrap(), socket.write_timeout().unwrap()], [None, None]);
    socket.write_all(b"you!").unwrap();
    assert_eq!(io::read_to_string(socket).unwrap(), "hello you!");
}

#[test]
fn the_status_has_the_fields_that_earlier_commands_read() {
    let expected = json!({"server": "", "uptime": "", "pid": 0, "memoryMegabytes": 0, "runsDrills": false,
        "restoresInPlace": false,
        "containersSince": {}, "backups": [], "retainedBackups": [], "paused": {}, "machines": [], "node": null,
        "servers": null, "etcd": null, "addresses": [], "notes": [], "uptimeSeconds": 0, "settings": null,
        "service": false, "trouble": null});
    assert_eq!(json!(Status::default()).to_string(), expected.to_string());
}

#[test]
fn answers_of_other_releases_are_understood() {
    let status = Status::of(&json!({"pid": 7, "new": 1, "notes": 3, "waiting": true, "trouble": "why",
        "etcd": {"members": [{"name": "a", "state": "rests", "own": true}]}}));
    assert!(status.pid == 7 && status.is_waiting && !status.etcd_members()[0].votes());
    assert_eq!(status.all_problems()[0].text, "why");
    assert!(Status::of(&json!({"etcd": {"members": 1}})).etcd.is_some());

    let steps = ["ok", "slow"].map(|outcome| json!({"name": "dns", "outcome": outcome, "detail": ""}));
    let server = Server::answering(200, json!({"paths": [{"service": "s", "steps": steps}]}));
    let read = &server.client().explain("svc", "n", "s").unwrap().paths[0].steps;
    assert_eq!(format!("{:<5}{:<5}", read[0].outcome, read[1].outcome), "ok   slow ");
    assert_eq!(json!(read), json!(steps));

    let verdicts = ["Drain", "Flood"].map(|hazard| json!({"hazard": hazard, "outcome": "Lost", "why": ""}));
    let subject = json!({"kind": "", "namespace": "", "name": "", "verdicts": verdicts, "claims": [], "steps": []});
    assert_eq!(
        Server::answering(200, json!({"items": [subject]})).client().safety().unwrap().items[0].verdicts.len(),
        1
    );
}
