//! The values of nginx's variables for a request.

use std::cell::RefCell;
use std::io::Write;
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Version};
use stead_io::clock;
use stead_kinds::ingress::template::{Piece, Template, Variable};
use stead_net::ingress::path;

use super::headers;
use super::request::ClientRequest;

/// For all texts of one request: `set $a $a$a` doubles one.
const FILLED_BYTES_MAX: usize = 2 << 20;

/// Whether texts have been cut short. Conditions may then have come out wrong, so the request must not go on.
pub fn are_cut(asked: &ClientRequest) -> bool {
    asked.filled_bytes.get() > FILLED_BYTES_MAX
}

pub fn filled(template: &Template, asked: &ClientRequest) -> String {
    String::from_utf8_lossy(&bytes(&template.pieces, asked)).into_owned()
}

/// None if it is empty, or has a line break.
pub fn header_value(template: &Template, asked: &ClientRequest) -> Option<HeaderValue> {
    HeaderValue::try_from(bytes(&template.pieces, asked)).ok().filter(|value| !value.is_empty())
}

fn bytes(pieces: &[Piece], asked: &ClientRequest) -> Vec<u8> {
    let (mut out, before) = (Vec::new(), asked.filled_bytes.get());
    for piece in pieces.iter().take_while(|_| !are_cut(asked)) {
        append(piece, asked, &mut out);
        asked.filled_bytes.set(before + out.len());
    }
    out
}

/// The target of a rewrite or its redirect. The client's query follows, unless the template ends with `?`.
pub fn rewritten(template: &Template, asked: &ClientRequest, is_redirect: bool) -> String {
    let (mut out, mut is_encoded) = (String::new(), is_redirect);
    for piece in &template.pieces {
        let value = bytes(std::slice::from_ref(piece), asked);
        let value = String::from_utf8_lossy(&value);
        // Paths and their groups are decoded.
        match (piece, value.find('?')) {
            (Piece::Group(_) | Piece::Builtin(Variable::Path), _) => out += &path::encode(&value),
            _ if is_encoded => out += &value.replace(' ', "%20").replace('"', "%22"),
            (Piece::Text(_), Some(mark)) => {
                out.extend([&path::encode(&value[..mark]), "?", &path::encode(&value[mark + 1..]).replace("%25", "%")]);
                is_encoded = true;
            }
            _ => out += &path::encode(&value),
        }
    }
    if !is_redirect && !out.starts_with('/') {
        out.insert(0, '/');
    }
    match asked.query().filter(|query| !query.is_empty()) {
        _ if template.ends_with('?') => out.strip_suffix('?').or(out.strip_suffix("%3F")).unwrap_or(&out).into(),
        Some(query) => format!("{out}{}{query}", if out.contains('?') { '&' } else { '?' }),
        None => out,
    }
}

pub fn append(piece: &Piece, asked: &ClientRequest, out: &mut Vec<u8>) {
    let text = match piece {
        Piece::Text(text) => Some(&**text),
        Piece::Group(number) => asked.groups.get(*number).map(String::as_str),
        Piece::Builtin(variable) => return builtin(*variable, asked, out).unwrap_or_default(),
        Piece::Header(name) => return join(&asked.parts.headers, name, out),
        Piece::ResponseHeader(name) => return join(&asked.outcome.headers, name, out),
        Piece::Cookie(name) => asked.cookie(name),
        Piece::Argument(name) => asked
            .query()
            .unwrap_or_default()
            .split('&')
            .find_map(|pair| Some(pair.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case(name))?.1)),
        Piece::Own(name) => Some(&**asked.variables.get(name).unwrap_or_else(|| {
            out.push(b'$');
            name
        })),
    };
    out.extend_from_slice(text.unwrap_or_default().as_bytes());
}

pub fn join(headers: &HeaderMap, name: &str, out: &mut Vec<u8>) {
    for (place, value) in headers.get_all(name).iter().enumerate() {
        out.extend_from_slice(if place > 0 { b", " } else { b"" });
        out.extend_from_slice(value.as_bytes());
    }
}

/// None: the request has no such value.
fn builtin(variable: Variable, asked: &ClientRequest, out: &mut Vec<u8>) -> Option<()> {
    let ClientRequest { peer, origin, outcome, parts, .. } = asked;
    let (route, backend) = (asked.route.as_deref(), asked.backend.as_deref());
    let version = match parts.version {
        Version::HTTP_10 => "HTTP/1.0",
        Version::HTTP_2 => "HTTP/2.0",
        _ => "HTTP/1.1",
    };
    let text: &str = match variable {
        Variable::Arguments => asked.query()?,
        Variable::QuestionMark => asked.query().filter(|query| !query.is_empty()).and(Some("?"))?,
        Variable::Path => asked.path(),
        Variable::RequestUri => asked.uri(),
        Variable::EscapedRequestUri => &path::encode(asked.uri()).replace('&', "%26").replace('+', "%2B"),
        Variable::RequestLine => {
            [parts.method.as_str(), " ", asked.uri(), " "]
                .iter()
                .for_each(|part| out.extend_from_slice(part.as_bytes()));
            version
        }
        Variable::Method => parts.method.as_str(),
        Variable::HttpVersion => version,
        Variable::Host => &asked.host(),
        Variable::Authority => asked.authority(),
        Variable::ForwardedHost => origin.host.to_str().ok()?,
        Variable::ServerName => &route?.host,
        Variable::Scheme => peer.scheme(),
        Variable::ForwardedScheme => origin.scheme.to_str().ok()?,
        Variable::Https => peer.is_https.then_some("on")?,
        Variable::Port => peer.port.to_str().ok()?,
        Variable::ForwardedPort => origin.port.to_str().ok()?,
        Variable::ClientAddress => origin.text.to_str().ok()?,
        Variable::ClientPort => return number(peer.address.port().into(), out),
        Variable::SocketAddress => &peer.proxy.unwrap_or(peer.address.ip()).to_string(),
        Variable::ProxiedAddress => peer.proxy.and(peer.text.to_str().ok())?,
        Variable::AddressChain => return out.write_all(super::origin::chain(&parts.headers, peer)?.as_bytes()).ok(),
        Variable::User => &asked.user.clone().or_else(|| Some(super::auth::basic_credentials(asked)?.0))?,
        Variable::RequestId if parts.headers.contains_key(headers::REQUEST_ID) => asked.header("x-request-id")?,
        Variable::RequestId | Variable::RandomId => return out.write_all(&headers::hex_digits(asked.id)).ok(),
        Variable::ConnectionUpgrade => asked.header("upgrade").and(Some("upgrade"))?,
        Variable::Namespace => &route?.settings.ingress.namespace,
        Variable::IngressName => &route?.settings.ingress.name,
        Variable::ServiceName => &backend?.service,
        Variable::ServicePort => &backend?.port,
        Variable::RulePath => &route?.path,
        Variable::UpstreamName => &backend?.label,
        Variable::CanaryName => &outcome.canary.as_ref()?.label,
        Variable::Status => return number(outcome.status.into(), out),
        Variable::BodyBytesSent => return number(outcome.body_sent, out),
        Variable::BytesSent => return number(outcome.head_sent + outcome.body_sent, out),
        Variable::BytesReceived => return number(outcome.received(), out),
        Variable::Duration => return seconds(outcome.duration, out),
        Variable::UpstreamAddress => return write!(out, "{}", outcome.pod?).ok(),
        Variable::UpstreamStatus => outcome.pod_status.as_ref()?.as_str(),
        Variable::UpstreamLength => return number(outcome.progress.as_ref()?.downloaded.get(), out),
        Variable::UpstreamDuration => return seconds(outcome.pod_duration?, out),
        Variable::UpstreamHeadDuration => return seconds(outcome.head_duration?, out),
        Variable::LocalTime => return log_time(out),
        Variable::IsoTime => &clock::now().strftime("%Y-%m-%dT%H:%M:%S+00:00").to_string(),
        Variable::UnixTime => return seconds(clock::now().as_duration().unsigned_abs(), out),
        Variable::TlsVersion => peer.is_https.then_some(if peer.is_tls12 { "TLSv1.2" } else { "TLSv1.3" })?,
        Variable::Transport => outcome.transport?.as_str(),
    };
    out.write_all(text.as_bytes()).ok()
}

fn number(value: u64, out: &mut Vec<u8>) -> Option<()> {
    write!(out, "{value}").ok()
}

fn seconds(time: Duration, out: &mut Vec<u8>) -> Option<()> {
    write!(out, "{}.{:03}", time.as_secs(), time.subsec_millis()).ok()
}

fn log_time(out: &mut Vec<u8>) -> Option<()> {
    thread_local!(static LAST: RefCell<(i64, String)> = RefCell::default());
    let now = clock::now();
    LAST.with_borrow_mut(|(second, text)| {
        if std::mem::replace(second, now.as_second()) != now.as_second() {
            *text = now.strftime("%d/%b/%Y:%H:%M:%S +0000").to_string();
        }
        out.write_all(text.as_bytes()).ok()
    })
}
