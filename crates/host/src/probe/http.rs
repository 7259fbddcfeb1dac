//! HTTP requests of probes and hooks: a GET request that follows redirects to the same host.
//!
//! Guarantees: the timeout covers everything, including redirects. Certificates are not verified and proxies not used.
//! At most [`BODY_BYTES_MAX`] of the body are read.
//! Upstream: pkg/probe/http, and the behaviour of Go's HTTP client.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};

use crate::probe::dial_error;
use crate::probe::url::{Url, is_absolute};

pub const BODY_BYTES_MAX: usize = 10 << 10;
const HEAD_BYTES_MAX: u64 = 1 << 20;
const REQUESTS_MAX: usize = 10;
/// Headers that the client sets itself. Those of the probe are ignored.
const OWN_HEADERS: [&str; 5] = ["host", "user-agent", "content-length", "transfer-encoding", "trailer"];
const PLAIN_ANSWER: &str = "http: server gave HTTP response to HTTPS client";

#[derive(Debug, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    pub body: String,
    location: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// The request failed. The text is that of Go's client, beginning with the URL.
    Failed(String),
    /// An HTTPS request got a plain HTTP response.
    Plain(String),
    /// The response ended after its headers.
    Body(String),
}

/// Sends the request and follows redirects to the same host.
pub fn get(url: &Url, headers: &[(String, String)], agent: &str, timeout: Duration) -> Result<Answer, NoAnswer> {
    let until = Instant::now() + timeout;
    let first = url;
    let mut url = url.clone();
    let mut host = value(headers, "host").filter(|host| !host.is_empty());
    let mut referer = None;
    let mut asked = 0;
    loop {
        asked += 1;
        let request = request(&url, host, headers, agent, referer.as_deref());
        let request = request.map_err(|why| NoAnswer::Failed(format!("Get \"{url}\": {why}")))?;
        let answer = ask(&url, &request, until)?;
        let is_redirect = matches!(answer.status, 301 | 302 | 303 | 307 | 308);
        let Some(place) = answer.location.as_deref().filter(|place| is_redirect && !place.is_empty()) else {
            return Ok(answer);
        };
        let Some(next) = url.join(place) else {
            return Err(NoAnswer::Failed(format!("Get \"{url}\": failed to parse Location header {place:?}")));
        };
        if next.host != first.host {
            return Ok(answer);
        }
        if asked >= REQUESTS_MAX {
            return Err(NoAnswer::Failed(format!("Get {place:?}: stopped after {REQUESTS_MAX} redirects")));
        }
        // A custom `Host` header is kept only for relative redirects.
        host = host.filter(|_| !is_absolute(place) && !place.starts_with("//"));
        referer = (!url.https || next.https).then(|| url.to_string());
        url = next;
    }
}

fn value<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
}

fn request(
    url: &Url,
    host: Option<&str>,
    headers: &[(String, String)],
    agent: &str,
    referer: Option<&str>,
) -> Result<Vec<u8>, String> {
    let authority = url.authority();
    let mut all =
        vec![("Host", host.unwrap_or(&authority)), ("User-Agent", value(headers, "user-agent").unwrap_or(agent))];
    // An empty value removes the default header.
    all.retain(|(_, value)| !value.is_empty());
    let accept = value(headers, "accept");
    if accept.is_none() {
        all.push(("Accept", "*/*"));
    }
    let is_sent = |name: &str| {
        let own = OWN_HEADERS.iter().any(|own| name.eq_ignore_ascii_case(own));
        !(own || name.eq_ignore_ascii_case("accept") && accept == Some(""))
    };
    all.extend(headers.iter().filter(|(name, _)| is_sent(name)).map(|(name, value)| (name.as_str(), value.as_str())));
    if let Some(referer) = referer.filter(|_| value(headers, "referer").is_none()) {
        all.push(("Referer", referer));
    }
    all.push(("Connection", "close"));
    let mut request = format!("GET {} HTTP/1.1\r\n", url.target);
    for (name, value) in all {
        if name.contains(['\r', '\n']) || value.contains(['\r', '\n']) {
            return Err(format!("net/http: invalid header field value for {name:?}"));
        }
        request += &format!("{name}: {value}\r\n");
    }
    Ok((request + "\r\n").into_bytes())
}

fn ask(url: &Url, request: &[u8], until: Instant) -> Result<Answer, NoAnswer> {
    let late = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
    let failed = |e: io::Error| {
        let why = match e.kind() {
            io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => late.to_owned(),
            io::ErrorKind::UnexpectedEof => "EOF".to_owned(),
            _ => e.to_string(),
        };
        let text = format!("Get \"{url}\": {why}");
        if why == PLAIN_ANSWER { NoAnswer::Plain(text) } else { NoAnswer::Failed(text) }
    };
    let socket = Timed { socket: connect(url, until).map_err(failed)?, until };
    let mut stream: BufReader<Box<dyn Stream>> = BufReader::new(match url.https {
        true => Box::new(over_tls(url, socket).map_err(failed)?),
        false => Box::new(socket),
    });
    stream.get_mut().write_all(request).and_then(|()| stream.get_mut().flush()).map_err(failed)?;
    let head = head(&mut stream).map_err(failed)?;
    let mut body = Vec::new();
    match head.read_body(&mut stream, &mut body) {
        Ok(()) => {}
        Err(e) if matches!(e.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) => {
            let late = "context deadline exceeded (Client.Timeout or context cancellation while reading body)";
            return Err(NoAnswer::Body(late.into()));
        }
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Err(NoAnswer::Body("unexpected EOF".into())),
        Err(e) => return Err(NoAnswer::Body(e.to_string())),
    }
    Ok(Answer { status: head.status, location: head.location, body: String::from_utf8_lossy(&body).into_owned() })
}

fn connect(url: &Url, until: Instant) -> io::Result<TcpStream> {
    let all = (url.host.as_str(), url.port()).to_socket_addrs();
    let all: Vec<SocketAddr> = all.map(Iterator::collect).unwrap_or_default();
    let mut last = io::Error::other(format!("dial tcp: lookup {}: no such host", url.host));
    for address in all {
        match TcpStream::connect_timeout(&address, left(until)?) {
            Ok(socket) => return Ok(socket),
            Err(e) if e.kind() == io::ErrorKind::TimedOut => last = e,
            Err(e) => last = io::Error::other(dial_error(address, &e)),
        }
    }
    Err(last)
}

fn left(until: Instant) -> io::Result<Duration> {
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}

trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

/// A socket on which no operation continues beyond the deadline.
struct Timed {
    socket: TcpStream,
    until: Instant,
}

impl Read for Timed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.set_read_timeout(Some(left(self.until)?))?;
        self.socket.read(buffer)
    }
}

impl Write for Timed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.set_write_timeout(Some(left(self.until)?))?;
        self.socket.write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn over_tls(url: &Url, mut socket: Timed) -> io::Result<StreamOwned<ClientConnection, Timed>> {
    // A host name that is invalid in TLS is replaced by the address.
    let name = ServerName::try_from(url.host.clone());
    let name = name.or_else(|_| Ok::<_, io::Error>(ServerName::from(socket.socket.peer_addr()?.ip())))?;
    let mut client = ClientConnection::new(crate::tls::unverified(), name).map_err(io::Error::other)?;
    while client.wants_write() {
        client.write_tls(&mut socket)?;
    }
    socket.socket.set_read_timeout(Some(left(socket.until)?))?;
    let mut first = [0];
    // No TLS message starts like an HTTP response.
    if socket.socket.peek(&mut first)? == 1 && first == *b"H" {
        return Err(io::Error::other(PLAIN_ANSWER));
    }
    client.complete_io(&mut socket).map_err(|error| stead_tls::explained(error, &url.host))?;
    Ok(StreamOwned::new(client, socket))
}

struct Head {
    status: u16,
    location: Option<String>,
    length: Option<u64>,
    is_chunked: bool,
}

/// Reads the status line and headers. Skips interim responses (100 Continue).
fn head(stream: &mut impl BufRead) -> io::Result<Head> {
    let mut stream = stream.take(HEAD_BYTES_MAX);
    loop {
        let first = line(&mut stream)?;
        let mut words = first.split(' ');
        let is_http = words.next().is_some_and(|version| version.starts_with("HTTP/1."));
        let status = words.next().and_then(|code| code.parse().ok()).filter(|_| is_http);
        let broken = || format!("net/http: HTTP/1.x transport connection broken: malformed HTTP response {first:?}");
        let status = status.ok_or_else(|| io::Error::other(broken()))?;
        let mut head = Head { status, location: None, length: None, is_chunked: false };
        loop {
            let field = line(&mut stream)?;
            if field.is_empty() {
                break;
            }
            let Some((name, value)) = field.split_once(':') else { continue };
            let value = value.trim();
            match name.to_ascii_lowercase().as_str() {
                "location" => head.location = head.location.or_else(|| Some(value.to_owned())),
                "content-length" => head.length = value.parse().ok(),
                "transfer-encoding" => head.is_chunked = value.eq_ignore_ascii_case("chunked"),
                _ => {}
            }
        }
        if !(100..200).contains(&status) || status == 101 {
            return Ok(head);
        }
    }
}

fn line(stream: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    if stream.read_until(b'\n', &mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']).to_owned())
}

impl Head {
    /// Reads at most [`BODY_BYTES_MAX`] and does not wait for the rest.
    fn read_body(&self, stream: &mut impl BufRead, body: &mut Vec<u8>) -> io::Result<()> {
        if matches!(self.status, 101 | 204 | 304) {
            return Ok(());
        }
        if self.is_chunked {
            while body.len() < BODY_BYTES_MAX {
                let size = line(&mut stream.take(HEAD_BYTES_MAX))?;
                let size = size.split(';').next().unwrap_or_default().trim();
                let size =
                    u64::from_str_radix(size, 16).map_err(|_| io::Error::other("invalid byte in chunk length"))?;
                if size == 0 {
                    return Ok(());
                }
                read_exactly(stream, size, body)?;
                if body.len() < BODY_BYTES_MAX {
                    line(&mut stream.take(HEAD_BYTES_MAX))?;
                }
            }
            return Ok(());
        }
        match self.length {
            Some(length) => read_exactly(stream, length, body),
            None => match stream.take(BODY_BYTES_MAX as u64).read_to_end(body) {
                // Many servers close TLS connections without a close_notify alert.
                Err(e) if e.kind() != io::ErrorKind::UnexpectedEof => Err(e),
                _ => Ok(()),
            },
        }
    }
}

fn read_exactly(stream: &mut impl BufRead, length: u64, body: &mut Vec<u8>) -> io::Result<()> {
    let wanted = length.min((BODY_BYTES_MAX - body.len()) as u64);
    match stream.take(wanted).read_to_end(body)? as u64 {
        read if read < wanted => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
