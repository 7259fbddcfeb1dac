//! Negotiates the upgrade of a request: selects the protocol and the response headers, or refuses.
//!
//! Contract: the result depends only on the request's headers. The first protocol in the *client's* order that the
//! server supports is selected. A refusal has the status code and message of Kubernetes; the caller determines the
//! format of the body. Rules: RFC 6455 section 4.2, behaviour rows K-07 and K-09.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{
    CONNECTION, HeaderName, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION,
    UPGRADE, USER_AGENT,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use std::time::Duration;

use crate::messages::MessageForm;
use crate::session::Options;

const STREAM_PROTOCOL_VERSION: HeaderName = HeaderName::from_static("x-stream-protocol-version");
const ACCEPTED_STREAM_PROTOCOL_VERSIONS: HeaderName = HeaderName::from_static("x-accepted-stream-protocol-versions");
const SPDY_31: &str = "SPDY/3.1";
/// Appended to the client's key before it is hashed (RFC 6455).
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// A client needs microseconds to set up its channels, but a busy machine can stop it for several time slices.
const CHANNEL_SETUP: Duration = Duration::from_millis(50);

/// The protocol of an exec or attach session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteCommandProtocol {
    /// Channels in WebSocket messages. Each message starts with the number of its channel.
    WebSocket {
        /// The client signals the end of stdin (version 5).
        close_signal: bool,
        /// The error channel carries a `Status` as JSON (versions 4 and 5), else plain text.
        status_json: bool,
        /// Text messages: the channel as a digit, then base64.
        base64: bool,
    },
    /// One SPDY stream for each of stdin, stdout, stderr, error and resize.
    Spdy {
        /// The error stream carries a `Status` as JSON (version 4), else plain text.
        status_json: bool,
        /// There is a resize stream for the terminal's size (versions 3 and 4).
        resize: bool,
    },
}

/// The protocol of a port-forward session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortForwardProtocol {
    /// SPDY frames on the connection itself.
    Spdy,
    /// SPDY frames as the payload of binary WebSocket messages.
    SpdyInWebSocket,
    /// Two channels, data and error, in WebSocket messages for each port in the request.
    WebSocket {
        /// Text messages: the channel as a digit, then base64.
        base64: bool,
    },
}

/// An accepted upgrade: respond `101 Switching Protocols` with these headers, then use this protocol.
#[derive(Clone, Debug)]
pub struct Upgrade<P> {
    pub headers: HeaderMap,
    pub protocol: P,
    /// The options for this client's session.
    pub options: Options,
}

/// A refused upgrade: the status code and message of Kubernetes, and headers for the response.
#[derive(Clone, Debug)]
pub struct Refusal {
    pub status: StatusCode,
    pub message: String,
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

/// The encodings of logs. Without a subprotocol they are sent as binary messages.
const BYTES_WEBSOCKET: &Table<MessageForm> =
    &[("", MessageForm::Binary), ("binary.k8s.io", MessageForm::Binary), ("base64.binary.k8s.io", MessageForm::Base64)];

type Table<P> = [(&'static str, P)];

const fn websocket(close_signal: bool, status_json: bool, base64: bool) -> RemoteCommandProtocol {
    RemoteCommandProtocol::WebSocket { close_signal, status_json, base64 }
}

const fn spdy(status_json: bool, resize: bool) -> RemoteCommandProtocol {
    RemoteCommandProtocol::Spdy { status_json, resize }
}

/// The empty name stands for clients without a subprotocol.
const REMOTE_COMMAND_WEBSOCKET: &Table<RemoteCommandProtocol> = &[
    ("v5.channel.k8s.io", websocket(true, true, false)),
    ("v4.channel.k8s.io", websocket(false, true, false)),
    ("v4.base64.channel.k8s.io", websocket(false, true, true)),
    ("channel.k8s.io", websocket(false, false, false)),
    ("base64.channel.k8s.io", websocket(false, false, true)),
    ("", websocket(false, false, false)),
];

const REMOTE_COMMAND_SPDY: &Table<RemoteCommandProtocol> = &[
    ("v4.channel.k8s.io", spdy(true, true)),
    ("v3.channel.k8s.io", spdy(false, true)),
    ("v2.channel.k8s.io", spdy(false, false)),
];

const PORT_FORWARD_WEBSOCKET: &Table<PortForwardProtocol> = &[
    ("SPDY/3.1+portforward.k8s.io", PortForwardProtocol::SpdyInWebSocket),
    ("v4.channel.k8s.io", PortForwardProtocol::WebSocket { base64: false }),
    ("v4.base64.channel.k8s.io", PortForwardProtocol::WebSocket { base64: true }),
    ("", PortForwardProtocol::WebSocket { base64: false }),
];

const PORT_FORWARD_SPDY: &Table<PortForwardProtocol> = &[("portforward.k8s.io", PortForwardProtocol::Spdy)];

/// Negotiates the upgrade of an exec or attach request.
pub fn remote_command(request: &HeaderMap) -> Result<Upgrade<RemoteCommandProtocol>, Refusal> {
    let mut upgrade = negotiate(request, REMOTE_COMMAND_WEBSOCKET, REMOTE_COMMAND_SPDY)?;
    upgrade.options.first_write_delay = first_write_delay(request, upgrade.protocol);
    Ok(upgrade)
}

/// How long an exec or attach session waits before it sends anything to this client.
///
/// Before Kubernetes 1.34, client-go reads from a WebSocket while it still sets up its channels. It discards what
/// arrives too early, including output and exit codes, and does not signal when it is ready
/// (kubernetes/kubernetes#131189).
fn first_write_delay(request: &HeaderMap, protocol: RemoteCommandProtocol) -> Duration {
    let agent = request.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let kubectl_minor = agent.strip_prefix("kubectl/v1.").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    // client-go asks for version 5. Other programs than kubectl do not say which client-go they use.
    let is_version_5 = matches!(protocol, RemoteCommandProtocol::WebSocket { close_signal: true, .. });
    if is_version_5 && kubectl_minor.is_none_or(|minor| minor < 34) { CHANNEL_SETUP } else { Duration::ZERO }
}

/// Negotiates the upgrade of a port-forward request.
pub fn port_forward(request: &HeaderMap) -> Result<Upgrade<PortForwardProtocol>, Refusal> {
    negotiate(request, PORT_FORWARD_WEBSOCKET, PORT_FORWARD_SPDY)
}

/// Whether the request asks for WebSocket.
pub fn is_websocket(request: &HeaderMap) -> bool {
    let asks = |name, wanted: &str| values(request, name).iter().any(|value| value.eq_ignore_ascii_case(wanted));
    asks(CONNECTION, "upgrade") && asks(UPGRADE, "websocket")
}

/// Negotiates the upgrade of a request for a log.
pub fn bytes(request: &HeaderMap) -> Result<Upgrade<MessageForm>, Refusal> {
    accept_websocket(request, BYTES_WEBSOCKET)
}

/// Negotiates the upgrade of a watch. Its encoding is determined already, so any subprotocol is accepted.
pub fn events(request: &HeaderMap, form: MessageForm) -> Result<Upgrade<MessageForm>, Refusal> {
    let mut plain = request.clone();
    let named = plain.remove(SEC_WEBSOCKET_PROTOCOL);
    let mut accepted = accept_websocket(&plain, &[("", form)])?;
    let named = named.filter(|value| value.to_str().is_ok_and(|text| !text.trim().is_empty() && !text.contains(',')));
    if let Some(named) = named {
        accepted.headers.insert(SEC_WEBSOCKET_PROTOCOL, named);
    }
    Ok(accepted)
}

fn negotiate<P: Copy>(request: &HeaderMap, websocket: &Table<P>, spdy: &Table<P>) -> Result<Upgrade<P>, Refusal> {
    let connection = values(request, CONNECTION);
    if !connection.iter().any(|v| v.eq_ignore_ascii_case("upgrade")) {
        return Err(refuse(StatusCode::BAD_REQUEST, "Upgrade request required"));
    }
    let wanted = values(request, UPGRADE);
    if wanted.iter().any(|v| v.eq_ignore_ascii_case("websocket")) {
        return accept_websocket(request, websocket);
    }
    if wanted.iter().any(|v| v.eq_ignore_ascii_case(SPDY_31)) {
        return accept_spdy(request, spdy);
    }
    Err(refuse(StatusCode::BAD_REQUEST, "unable to upgrade: missing upgrade headers in request"))
}

fn accept_websocket<P: Copy>(request: &HeaderMap, table: &Table<P>) -> Result<Upgrade<P>, Refusal> {
    if values(request, SEC_WEBSOCKET_VERSION) != ["13"] {
        let mut refusal = refuse(StatusCode::BAD_REQUEST, "missing or bad WebSocket Version");
        refusal.headers.push((SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13")));
        return Err(refusal);
    }
    let key = request
        .get(SEC_WEBSOCKET_KEY)
        .map(HeaderValue::as_bytes)
        .filter(|key| STANDARD.decode(key).is_ok_and(|nonce| nonce.len() == 16))
        .ok_or_else(|| refuse(StatusCode::BAD_REQUEST, "mismatch challenge/response"))?;
    let offered = values(request, SEC_WEBSOCKET_PROTOCOL);
    let names = if offered.is_empty() { vec![""] } else { offered.clone() };
    let (name, protocol) = first_common(&names, table).ok_or_else(|| {
        refuse(
            StatusCode::FORBIDDEN,
            format!("requested protocol(s) are not supported: {}; supports {}", list(&offered), list(&names_of(table))),
        )
    })?;
    let mut headers = upgrade_headers("websocket");
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept_value(key));
    if !name.is_empty() {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(name));
    }
    Ok(Upgrade { headers, protocol, options: Options::default() })
}

fn accept_spdy<P: Copy>(request: &HeaderMap, table: &Table<P>) -> Result<Upgrade<P>, Refusal> {
    let offered = values(request, STREAM_PROTOCOL_VERSION);
    if offered.is_empty() {
        return Err(refuse(StatusCode::BAD_REQUEST, "unable to upgrade: X-Stream-Protocol-Version is required"));
    }
    let Some((name, protocol)) = first_common(&offered, table) else {
        let accepted = names_of(table);
        let mut refusal = refuse(
            StatusCode::FORBIDDEN,
            format!(
                "unable to upgrade: unable to negotiate protocol: client supports {}, server accepts {}",
                list(&offered),
                list(&accepted)
            ),
        );
        for name in accepted {
            let value = HeaderValue::from_static(name);
            refusal.headers.push((ACCEPTED_STREAM_PROTOCOL_VERSIONS, value));
        }
        return Err(refusal);
    };
    let mut headers = upgrade_headers(SPDY_31);
    headers.insert(STREAM_PROTOCOL_VERSION, HeaderValue::from_static(name));
    Ok(Upgrade { headers, protocol, options: Options::default() })
}

fn first_common<P: Copy>(offered: &[&str], table: &Table<P>) -> Option<(&'static str, P)> {
    offered.iter().find_map(|wanted| table.iter().find(|(name, _)| name == wanted)).copied()
}

fn names_of<P>(table: &Table<P>) -> Vec<&'static str> {
    table.iter().map(|(name, _)| *name).collect()
}

/// Formats a list of strings like Go's `%v`, as in the messages of Kubernetes.
fn list(names: &[&str]) -> String {
    format!("[{}]", names.join(" "))
}

fn upgrade_headers(to: &'static str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(to));
    headers
}

fn accept_value(key: &[u8]) -> HeaderValue {
    let mut hash = sha1_smol::Sha1::new();
    hash.update(key);
    hash.update(WEBSOCKET_GUID.as_bytes());
    let text = STANDARD.encode(hash.digest().bytes());
    HeaderValue::from_bytes(text.as_bytes()).expect("base64 is a valid header value")
}

/// The comma-separated values of all headers with this name. Headers that are not text are ignored.
fn values(headers: &HeaderMap, name: HeaderName) -> Vec<&str> {
    headers
        .get_all(name)
        .iter()
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','))
        .map(str::trim)
        .filter(|value| !value.is_empty())
        .collect()
}

fn refuse(status: StatusCode, message: impl Into<String>) -> Refusal {
    Refusal { status, message: message.into(), headers: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    fn check(request: &str, expected: Expect) {
        let mut headers = HeaderMap::new();
        for line in request.lines() {
            let (name, value) = line.trim().split_once(": ").expect("test header");
            headers.append(
                HeaderName::from_bytes(name.as_bytes()).unwrap(),
                HeaderValue::from_bytes(value.as_bytes()).unwrap(),
            );
        }
        let line = |(n, v): (&HeaderName, &HeaderValue)| format!("\n{n}: {}", v.to_str().unwrap());
        let text = match remote_command(&headers) {
            Ok(upgrade) => {
                format!("{:?}{}", upgrade.protocol, upgrade.headers.iter().map(line).collect::<String>())
            }
            Err(refusal) => {
                let added: String = refusal.headers.iter().map(|(n, v)| line((n, v))).collect();
                format!("{} {}{added}", refusal.status.as_u16(), refusal.message)
            }
        };
        expected.assert_eq(&text);
    }

    #[test]
    fn the_accept_header_matches_the_example_in_the_rfc() {
        check(
            "Connection: keep-alive, Upgrade
             Upgrade: WebSocket
             Sec-WebSocket-Version: 13
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==
             Sec-WebSocket-Protocol: v9.channel.k8s.io, v5.channel.k8s.io
             Sec-WebSocket-Protocol: v4.channel.k8s.io",
            expect![[r#"
                WebSocket { close_signal: true, status_json: true, base64: false }
                connection: Upgrade
                upgrade: websocket
                sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=
                sec-websocket-protocol: v5.channel.k8s.io"#]],
        );
    }

    #[test]
    fn an_unknown_subprotocol_is_forbidden() {
        check(
            "Connection: Upgrade
             Upgrade: websocket
             Sec-WebSocket-Version: 13
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==
             Sec-WebSocket-Protocol: v9.channel.k8s.io",
            expect![
                "403 requested protocol(s) are not supported: [v9.channel.k8s.io]; supports [v5.channel.k8s.io v4.channel.k8s.io v4.base64.channel.k8s.io channel.k8s.io base64.channel.k8s.io ]"
            ],
        );
    }

    #[test]
    fn an_invalid_websocket_request_is_a_bad_request() {
        check(
            "Connection: Upgrade
             Upgrade: websocket
             Sec-WebSocket-Version: 8",
            expect![[r#"
                400 missing or bad WebSocket Version
                sec-websocket-version: 13"#]],
        );
        check(
            "Connection: Upgrade
             Upgrade: websocket
             Sec-WebSocket-Version: 13
             Sec-WebSocket-Key: short",
            expect!["400 mismatch challenge/response"],
        );
        check("Accept: */*", expect!["400 Upgrade request required"]);
        check(
            "Connection: Upgrade
             Upgrade: h2c",
            expect!["400 unable to upgrade: missing upgrade headers in request"],
        );
    }

    #[test]
    fn the_first_supported_spdy_version_of_the_client_is_selected() {
        check(
            "Connection: Upgrade
             Upgrade: SPDY/3.1
             X-Stream-Protocol-Version: v5.channel.k8s.io
             X-Stream-Protocol-Version: v3.channel.k8s.io
             X-Stream-Protocol-Version: v4.channel.k8s.io",
            expect![[r#"
                Spdy { status_json: false, resize: true }
                connection: Upgrade
                upgrade: SPDY/3.1
                x-stream-protocol-version: v3.channel.k8s.io"#]],
        );
        check(
            "Connection: Upgrade
             Upgrade: SPDY/3.1
             X-Stream-Protocol-Version: v9.channel.k8s.io",
            expect![[r#"
                403 unable to upgrade: unable to negotiate protocol: client supports [v9.channel.k8s.io], server accepts [v4.channel.k8s.io v3.channel.k8s.io v2.channel.k8s.io]
                x-accepted-stream-protocol-versions: v4.channel.k8s.io
                x-accepted-stream-protocol-versions: v3.channel.k8s.io
                x-accepted-stream-protocol-versions: v2.channel.k8s.io"#]],
        );
        check(
            "Connection: Upgrade
             Upgrade: SPDY/3.1",
            expect!["400 unable to upgrade: X-Stream-Protocol-Version is required"],
        );
    }

    #[test]
    fn only_clients_that_may_discard_early_messages_wait() {
        let (v5, v4) = ("v5.channel.k8s.io", "v4.channel.k8s.io");
        for (agent, transport, protocol, waits) in [
            ("kubectl/v1.33.4 (linux/amd64) kubernetes/74cdb42", "websocket", v5, true),
            ("manager/v0.0.0 (linux/amd64) kubernetes/$Format", "websocket", v5, true),
            ("kubectl/v1.34.0 (linux/amd64) kubernetes/f28b4c9", "websocket", v5, false),
            ("kubectl/v1.33.4 (linux/amd64) kubernetes/74cdb42", SPDY_31, v4, false),
            ("Mozilla/5.0", "websocket", v4, false),
        ] {
            let headers = [
                (USER_AGENT, agent),
                (CONNECTION, "Upgrade"),
                (UPGRADE, transport),
                (SEC_WEBSOCKET_VERSION, "13"),
                (SEC_WEBSOCKET_KEY, "AAAAAAAAAAAAAAAAAAAAAA=="),
                (SEC_WEBSOCKET_PROTOCOL, protocol),
                (STREAM_PROTOCOL_VERSION, protocol),
            ];
            let headers = HeaderMap::from_iter(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
            assert_eq!(!remote_command(&headers).unwrap().options.first_write_delay.is_zero(), waits, "{agent}");
        }
    }
}
