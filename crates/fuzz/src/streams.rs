//! The sessions of `exec` and `port-forward`. The first byte of an input chooses the protocol and the size of reads.

use std::time::Duration;

use stead_stream::handshake::{PortForwardProtocol, RemoteCommandProtocol};
use stead_stream::{Options, Outcome, PortForward, RemoteCommand, Streams};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

/// Longer than all timeouts of a session. The clock is simulated.
const END_WITHIN: Duration = Duration::from_secs(24 * 3600);

pub fn spdy(input: &[u8]) -> bool {
    session(input, async |socket, choice| match choice & 1 {
        0 => execute(socket, RemoteCommandProtocol::Spdy { status_json: true, resize: choice & 2 > 0 }).await,
        _ => forward(socket, PortForwardProtocol::Spdy).await,
    })
}

pub fn websocket(input: &[u8]) -> bool {
    session(input, async |socket, choice| {
        let base64 = choice & 4 > 0;
        match choice & 3 {
            0 => {
                execute(socket, RemoteCommandProtocol::WebSocket { close_signal: true, status_json: true, base64 })
                    .await
            }
            1 => forward(socket, PortForwardProtocol::WebSocket { base64 }).await,
            _ => forward(socket, PortForwardProtocol::SpdyInWebSocket).await,
        }
    })
}

/// A session ends after its client has left. Returns whether data has come through.
fn session(input: &[u8], serve: impl AsyncFnOnce(DuplexStream, u8) -> Vec<u8>) -> bool {
    let Some((choice, sent)) = input.split_first() else { return false };
    let (client, server) = tokio::io::duplex(if choice & 8 > 0 { 7 } else { 4096 });
    let (mut from, mut to) = tokio::io::split(client);
    let client = async move {
        let mut sink = tokio::io::sink();
        let exchange = async { tokio::join!(to.write_all(sent), tokio::io::copy(&mut from, &mut sink)) };
        drop(tokio::time::timeout(Duration::from_secs(1), exchange).await);
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let ((), received) =
        runtime.block_on(async { tokio::join!(client, tokio::time::timeout(END_WITHIN, serve(server, *choice))) });
    !received.unwrap().is_empty()
}

async fn execute(socket: DuplexStream, protocol: RemoteCommandProtocol) -> Vec<u8> {
    let (streams, mut received) = (Streams { stdin: true, tty: true, ..Streams::default() }, Vec::new());
    if let Ok(mut command) = RemoteCommand::start(socket, protocol, streams, &Options::default()).await {
        drop(command.stdin.take().unwrap().read_to_end(&mut received).await);
        drop(command.finish(&Outcome::Success).await);
    }
    received
}

async fn forward(socket: DuplexStream, protocol: PortForwardProtocol) -> Vec<u8> {
    let (mut session, mut received) = (PortForward::start(socket, protocol, &[80], &Options::default()), Vec::new());
    while let Some(mut connection) = session.next().await {
        drop(connection.stream.read_to_end(&mut received).await);
    }
    received
}

/// Opens streams of these types, and sends a terminal size on each. The headers are in stored blocks of zlib, which
/// mutations can change.
fn spdy_frames(types: &[&str]) -> Vec<u8> {
    let number = |number: usize| u32::try_from(number).unwrap().to_be_bytes();
    let sized = |bytes: &[u8]| [&number(bytes.len()), bytes].concat();
    let mut frames = Vec::new();
    for (index, kind) in types.iter().enumerate() {
        let headers = ["streamtype", kind, "port", "80", "requestid", "0"].map(|text| sized(text.as_bytes())).concat();
        let (id, length) = (number(index * 2 + 1), u16::try_from(headers.len() + 4).unwrap());
        let zlib: &[u8] = if index == 0 { &[0x78, 1, 0] } else { &[0] };
        let body =
            [&id, &[0; 6][..], zlib, &length.to_le_bytes(), &(!length).to_le_bytes(), &number(3), &headers].concat();
        frames.extend([&[0x80, 3, 0, 1], &*sized(&body), &id, &sized(br#"{"Width":1,"Height":2}"#)].concat());
    }
    frames
}

pub fn spdy_sessions() -> Vec<Vec<u8>> {
    vec![
        [vec![2], spdy_frames(&["error", "stdin", "resize"])].concat(),
        [vec![1], spdy_frames(&["error", "data"])].concat(),
    ]
}

pub fn websocket_sessions() -> Vec<Vec<u8>> {
    let frame = |first: u8, data: &[u8]| {
        let length = u8::try_from(data.len()).unwrap();
        let length: &[u8] = if length < 126 { &[0x80 | length] } else { &[0xfe, 0, length] };
        [&[first], length, &[0; 4], data].concat()
    };
    let fragments = [frame(2, b"\0a"), frame(0x89, b"ping"), frame(0x80, b"b")].concat();
    vec![
        [vec![0], fragments.clone(), frame(0x82, b"\x04{\"Width\":1}"), frame(0x82, &[255, 0])].concat(),
        [vec![1], fragments].concat(),
        [vec![4], frame(0x81, b"0YWI=")].concat(),
        [vec![2], frame(0x82, &spdy_frames(&["error", "data"]))].concat(),
    ]
}
