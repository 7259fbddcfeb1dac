//! Sends requests without a body, such as GET, to pods over plain HTTP/1.1, on the task of the client's connection.
//!
//! hyper's client runs each connection in a task of its own, behind two channels, which was a third of the proxy's work for a short
//! response. All other requests still use it (`pool.rs`). `httparse` parses the head here as it does in hyper; the framing follows
//! RFC 9112, section 6.3. A connection is used again only if its response has ended exactly where its framing says.

use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use hyper::ext::ReasonPhrase;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

use super::bodies::Answer;
use super::limits::Seat;
use super::pool::Pool;

const HEADERS_MAX: usize = 100;
/// The limit of a response's head, and of the lines around its chunks. hyper's is the same.
const HEAD_BYTES_MAX: usize = 408 << 10;
const HEAD_READ_BYTES: usize = 8 << 10;
const BODY_READ_BYTES: usize = 64 << 10;

pub struct Connection {
    stream: TcpStream,
    pub address: SocketAddr,
    unread: BytesMut,
    /// Kept with the connection, because moving a timer costs less than setting one.
    timer: Pin<Box<Sleep>>,
    /// When its last request was sent. `None` for a new one.
    pub used_at: Option<Instant>,
}

/// Why there is no response.
#[derive(Debug, PartialEq)]
pub enum Failure {
    /// The pod has closed the connection without a byte of a response.
    Closed,
    Malformed,
    Late,
}

/// What is left of a body.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Framing {
    Length(u64),
    UntilClosed,
    /// Before the size of a chunk, within its data, before the line end behind it, and behind the last chunk.
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailers,
}

/// A response whose body is still on its connection.
pub struct Head {
    pub response: Response<()>,
    framing: Framing,
    is_reusable: bool,
}

impl Connection {
    pub fn new(stream: TcpStream, address: SocketAddr) -> Box<Connection> {
        Box::new(Connection {
            stream,
            address,
            unread: BytesMut::new(),
            timer: Box::pin(sleep(Duration::ZERO)),
            used_at: None,
        })
    }

    /// Whether the pod has neither closed it nor sent anything unasked. It takes a system call only if the socket has become readable.
    pub fn is_quiet(&self) -> bool {
        self.stream.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Sends a request and reads the head of its response. `room` is an empty map for the headers.
    pub async fn exchange(
        &mut self,
        request: &[u8],
        is_head: bool,
        within: Duration,
        room: &mut HeaderMap,
    ) -> Result<Head, Failure> {
        let Connection { stream, unread, timer, used_at, .. } = self;
        timer.as_mut().reset(*used_at.insert(Instant::now()) + within);
        let exchange = async {
            stream.write_all(request).await.map_err(|_| Failure::Closed)?;
            loop {
                if unread.capacity() - unread.len() < HEAD_READ_BYTES / 2 {
                    unread.reserve(HEAD_READ_BYTES);
                }
                if !stream.read_buf(unread).await.is_ok_and(|length| length > 0) {
                    return Err(if unread.is_empty() { Failure::Closed } else { Failure::Malformed });
                }
                if let Some(head) = parse_head(unread, is_head, room)? {
                    return Ok(head);
                }
            }
        };
        tokio::select! {
            biased;
            head = exchange => head,
            () = timer => Err(Failure::Late),
        }
    }
}

/// Takes the final response's head from the buffer, if it is complete. Informational responses before it are dropped.
fn parse_head(unread: &mut BytesMut, is_head: bool, room: &mut HeaderMap) -> Result<Option<Head>, Failure> {
    loop {
        let (mut headers, mut parsed) =
            ([const { MaybeUninit::uninit() }; HEADERS_MAX], httparse::Response::new(&mut []));
        let outcome =
            httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, unread, &mut headers);
        let length = match outcome.map_err(|_| Failure::Malformed)? {
            httparse::Status::Complete(length) => length,
            httparse::Status::Partial if unread.len() > HEAD_BYTES_MAX => return Err(Failure::Malformed),
            httparse::Status::Partial => return Ok(None),
        };
        let head = match parsed.code {
            Some(100 | 102..=199) => None,
            _ => Some(final_head(&parsed, &unread[..length], is_head, std::mem::take(room)).ok_or(Failure::Malformed)?),
        };
        unread.advance(length);
        if head.is_some() {
            return Ok(head);
        }
    }
}

fn final_head(parsed: &httparse::Response, text: &[u8], is_head: bool, mut headers: HeaderMap) -> Option<Head> {
    let status = StatusCode::from_u16(parsed.code?).ok().filter(|status| !status.is_informational())?;
    // One copy, which all values share.
    let shared = Bytes::copy_from_slice(text);
    let (mut length, mut is_chunked, mut is_reusable) = (None, None, parsed.version == Some(1));
    for field in &*parsed.headers {
        let name = HeaderName::from_bytes(field.name.as_bytes()).ok()?;
        let mut words = field.value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
        if name == header::CONTENT_LENGTH {
            for word in words.clone() {
                let number: u64 = str::from_utf8(word).ok().filter(|word| !word.starts_with('+'))?.parse().ok()?;
                length = Some(Some(number).filter(|number| length.is_none_or(|other| other == *number))?);
            }
        } else if name == header::TRANSFER_ENCODING {
            is_chunked = Some(words.next_back()?.eq_ignore_ascii_case(b"chunked"));
        } else if name == header::CONNECTION {
            is_reusable &= !words.any(|word| word.eq_ignore_ascii_case(b"close"));
        }
        let start = if field.value.is_empty() { 0 } else { field.value.as_ptr().addr() - text.as_ptr().addr() };
        headers.append(name, HeaderValue::from_maybe_shared(shared.slice(start..start + field.value.len())).ok()?);
    }
    let framing = match (is_chunked, length) {
        _ if is_head || [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&status) => Framing::Length(0),
        // Whoever sends both may mean another end than we would find.
        (Some(_), Some(_)) => return None,
        (Some(true), None) => Framing::ChunkSize,
        (None, Some(length)) => Framing::Length(length),
        (_, None) => Framing::UntilClosed,
    };
    let mut response = Response::new(());
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    if let Some(reason) = parsed.reason.filter(|reason| Some(*reason) != status.canonical_reason()) {
        response.extensions_mut().insert(ReasonPhrase::try_from(reason.as_bytes()).ok()?);
    }
    Some(Head { response, framing, is_reusable })
}

impl Head {
    /// The response with its body. `silence` is how long the pod may pause in it.
    pub fn with_body(
        self,
        mut connection: Box<Connection>,
        pool: &Rc<Pool>,
        silence: Duration,
        seat: Option<Seat>,
    ) -> Response<Answer> {
        let Head { response, framing, is_reusable } = self;
        let answer = if framing == Framing::Length(connection.unread.len() as u64) {
            let whole = Answer::text(Bytes::copy_from_slice(&connection.unread));
            connection.unread.clear();
            if is_reusable {
                pool.keep_direct(connection);
            }
            whole
        } else {
            let pool = is_reusable.then(|| Rc::clone(pool));
            Answer::Direct(Box::new(Body {
                connection: Some(connection),
                framing,
                pool,
                silence,
                until: None,
                is_waiting: false,
                _seat: seat,
            }))
        };
        response.map(|()| answer)
    }
}

/// A body that has not arrived with its head.
pub struct Body {
    /// Only `drop` takes it.
    connection: Option<Box<Connection>>,
    framing: Framing,
    /// `None` if the connection cannot be used again.
    pool: Option<Rc<Pool>>,
    silence: Duration,
    /// When all of it has to be there, if that is limited.
    pub until: Option<Instant>,
    is_waiting: bool,
    _seat: Option<Seat>,
}

impl Body {
    /// How many bytes are left, if the pod has said so.
    pub fn left(&self) -> Option<u64> {
        if let Framing::Length(left) = self.framing { Some(left) } else { None }
    }

    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        let Some(Connection { stream, unread, timer, .. }) = self.connection.as_deref_mut() else {
            return Poll::Ready(Ok(None));
        };
        if self.until.is_some_and(|until| until <= Instant::now()) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        loop {
            let data =
                self.framing.take(unread).ok_or_else(|| io::Error::other("the chunks of a response are malformed"))?;
            if !data.is_empty() || self.framing == Framing::Length(0) {
                return Poll::Ready(Ok(Some(data).filter(|data| !data.is_empty())));
            }
            if unread.capacity() - unread.len() < HEAD_READ_BYTES {
                unread.reserve(BODY_READ_BYTES);
            }
            let Poll::Ready(length) = pin!(stream.read_buf(unread)).poll(cx)? else {
                if !std::mem::replace(&mut self.is_waiting, true) {
                    let end = Instant::now() + self.silence;
                    timer.as_mut().reset(self.until.map_or(end, |until| until.min(end)));
                }
                ready!(timer.as_mut().poll(cx));
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            };
            self.is_waiting = false;
            match (length, self.framing) {
                (0, Framing::UntilClosed) => return Poll::Ready(Ok(None)),
                (0, _) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                _ => {}
            }
        }
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        if let Some((mut connection, pool)) = self.connection.take().zip(self.pool.as_ref())
            && self.framing == Framing::Length(0)
            && connection.unread.is_empty()
        {
            connection.unread = BytesMut::new();
            pool.keep_direct(connection);
        }
    }
}

impl Framing {
    /// Takes the next data from the buffer. It is empty if more has to be read, and at the end, which is `Length(0)`. `None`: malformed.
    fn take(&mut self, unread: &mut BytesMut) -> Option<Bytes> {
        loop {
            let mut data =
                |left: u64| unread.split_to(unread.len().min(usize::try_from(left).unwrap_or(usize::MAX))).freeze();
            let (length, next) = match *self {
                Framing::UntilClosed => return Some(data(u64::MAX)),
                Framing::Length(left) => {
                    return Some(data(left)).inspect(|data| *self = Framing::Length(left - data.len() as u64));
                }
                Framing::Chunk(0) => (0, Framing::ChunkEnd),
                Framing::Chunk(left) => {
                    return Some(data(left)).inspect(|data| *self = Framing::Chunk(left - data.len() as u64));
                }
                Framing::ChunkEnd if unread.len() < 2 => break,
                Framing::ChunkEnd => unread.starts_with(b"\r\n").then_some((2, Framing::ChunkSize))?,
                // httparse would take a line without digits for the last chunk.
                Framing::ChunkSize if unread.first().is_some_and(|first| !first.is_ascii_hexdigit()) => return None,
                Framing::ChunkSize => match httparse::parse_chunk_size(unread).ok()? {
                    httparse::Status::Complete((length, 0)) => (length, Framing::Trailers),
                    httparse::Status::Complete((length, size)) => (length, Framing::Chunk(size)),
                    httparse::Status::Partial => break,
                },
                // Clients that want trailers say so, and their requests do not come here.
                Framing::Trailers => {
                    match httparse::parse_headers(unread, &mut [httparse::EMPTY_HEADER; HEADERS_MAX]).ok()? {
                        httparse::Status::Complete((length, _)) => (length, Framing::Length(0)),
                        httparse::Status::Partial => break,
                    }
                }
            };
            unread.advance(length);
            *self = next;
        }
        (unread.len() <= HEAD_BYTES_MAX).then(Bytes::new)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Status, body and what is left over of a response that arrives in pieces of this length. `None` if it is malformed or incomplete.
    fn read(text: &[u8], piece: usize, is_head: bool) -> Option<(u16, String, usize)> {
        let (mut unread, mut head, mut body) = (BytesMut::new(), None, Vec::new());
        for piece in text.chunks(piece) {
            unread.extend_from_slice(piece);
            head = if head.is_some() { head } else { parse_head(&mut unread, is_head, &mut HeaderMap::new()).ok()? };
            while let Some(head) = &mut head
                && let Some(data) = Some(head.framing.take(&mut unread)?).filter(|data| !data.is_empty())
            {
                body.extend_from_slice(&data);
            }
        }
        let head = head.filter(|head| [Framing::Length(0), Framing::UntilClosed].contains(&head.framing))?;
        Some((head.response.status().as_u16(), String::from_utf8_lossy(&body).into(), unread.len()))
    }

    const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, Chunked\r\nEmpty:\r\n\r\n3;a=b\r\nhel\r\n2\r\nlo\r\n0\r\nSum: 1\r\n\r\n";

    #[test]
    fn a_body_ends_where_its_framing_says_however_it_arrives() {
        for (text, is_head, expected) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello!!", false, Some((200, "hello", 2))),
            ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", true, Some((200, "", 0))),
            ("HTTP/1.1 304 Same\r\nContent-Length: 5\r\n\r\n", false, Some((304, "", 0))),
            ("HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.0 404 No\r\n\r\ngone", false, Some((404, "gone", 0))),
            (CHUNKED, false, Some((200, "hello", 0))),
            ("HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nhello", false, None),
            ("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab", false, None),
            ("HTTP/1.1 200 OK\r\nContent-Length: +1\r\n\r\na", false, None),
            ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", false, None),
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nab\r\n0\r\n\r\n", false, None),
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n\r\n\r\n", false, None),
            ("HTTP/1.1 101 Switching Protocols\r\n\r\n", false, None),
        ] {
            let expected = expected.map(|(status, body, left)| (status, body.to_owned(), left));
            (1..=text.len())
                .for_each(|piece| assert_eq!(read(text.as_bytes(), piece, is_head), expected, "{text:?} by {piece}"));
        }
    }

    proptest! {
        #[test]
        fn a_damaged_response_reads_the_same_in_any_pieces(changes: [(prop::sample::Index, u8); 2], piece in 1..40usize) {
            let mut text = CHUNKED.as_bytes().to_vec();
            changes.iter().for_each(|(at, byte)| *at.get_mut(&mut text) = *byte);
            prop_assert_eq!(read(&text, piece, false), read(&text, text.len(), false));
        }
    }
}
