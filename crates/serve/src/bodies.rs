//! Bodies of responses.

mod generated;

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use http_body::{Body as HttpBody, Frame};
use hyper::body::Incoming;
use stead_json::json;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

pub use self::generated::PIECE_TIME_MAX;
use self::generated::{Generated, Pieces, Stalled};

/// The Cache-Control header of most responses: another user may not be allowed to see them.
pub const NOT_CACHED: &str = "no-cache, private";

/// The events of a watch.
pub trait Events: Send {
    /// The next chunk, or `None` at the end.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>>;
}

/// A response body: empty, complete, a watch, or a stream.
pub enum Out {
    Pieces(std::vec::IntoIter<Bytes>, u64),
    /// Generated while it is sent.
    Generated(Generated),
    /// Pieces from a channel. The last one is `None`.
    Packed(mpsc::Receiver<Option<Bytes>>),
    /// A watch with its permit, which limits the number of watches.
    Watch(Box<dyn Events>, OwnedSemaphorePermit),
    Stream(mpsc::Receiver<Bytes>),
    /// The body of a proxied response.
    Passed(Incoming),
    /// A body with a value that is dropped when the body ends.
    Followed(Box<Out>, Box<dyn Send>),
}

impl HttpBody for Out {
    type Data = Bytes;
    /// The proxied server or the client has aborted the connection. The client must not take the partial body for the
    /// whole.
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            Out::Pieces(pieces, left) => Poll::Ready(pieces.next().map(|piece| {
                *left -= piece.len() as u64;
                Ok(Frame::data(piece))
            })),
            Out::Generated(generated) => {
                Poll::Ready(generated.next().map_err(Into::into).transpose().map(|piece| piece.map(Frame::data)))
            }
            Out::Packed(pieces) => pieces.poll_recv(cx).map(|next| match next {
                Some(piece) => piece.map(|piece| Ok(Frame::data(piece))),
                None => Some(Err(Stalled.into())),
            }),
            Out::Watch(watch, _) => watch.poll_next(cx).map(|next| next.map(|piece| Ok(Frame::data(piece)))),
            Out::Stream(receiver) => receiver.poll_recv(cx).map(|next| next.map(|piece| Ok(Frame::data(piece)))),
            Out::Followed(out, _) => Pin::new(&mut **out).poll_frame(cx),
            Out::Passed(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Out::Followed(out, _) => out.is_end_stream(),
            Out::Pieces(_, left) => *left == 0,
            Out::Passed(body) => body.is_end_stream(),
            Out::Generated(_) | Out::Packed(_) | Out::Watch(..) | Out::Stream(_) => false,
        }
    }

    fn size_hint(&self) -> http_body::SizeHint {
        match self {
            Out::Pieces(_, left) => http_body::SizeHint::with_exact(*left),
            Out::Passed(body) => body.size_hint(),
            Out::Generated(_) | Out::Packed(_) | Out::Watch(..) | Out::Stream(_) | Out::Followed(..) => {
                http_body::SizeHint::default()
            }
        }
    }
}

impl Out {
    /// A body of a single piece is sent with its length, others are generated while they are sent.
    pub fn generated(mut pieces: Pieces) -> Out {
        match (pieces.next(), pieces.next()) {
            (Some(first), Some(second)) => {
                Out::Generated(Generated::new(Box::new([first, second].into_iter().chain(pieces))))
            }
            (first, _) => Out::pieces(first.into_iter().collect()),
        }
    }

    pub fn pieces(pieces: Vec<Bytes>) -> Out {
        let total = pieces.iter().map(|p| p.len() as u64).sum();
        Out::Pieces(pieces.into_iter(), total)
    }
}

pub(crate) fn refusal(code: http::StatusCode, why: &str) -> Response<Out> {
    let mut response = json_response(json!({"message": why}));
    *response.status_mut() = code;
    response
}

pub(crate) fn json_response(value: stead_json::Value) -> Response<Out> {
    let mut response = Response::new(Out::pieces(vec![Bytes::from(value.to_string())]));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
