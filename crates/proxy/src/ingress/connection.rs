//! Serves a client's connection, in HTTP/1 or HTTP/2.
//!
//! An HTTP/1 connection that has been idle for a second gives up its parser and buffers, some twenty kilobytes, and
//! gets new ones with its next request. One timer for each connection does that and ends it after its timeout, so a
//! request costs no timer of its own.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use stead_io::accept::Stream;
use stead_io::task;
use stead_kinds::ingress::config::{Config, Connections};
use tokio::time::{Instant, sleep, timeout_at};

use super::bodies::Answer;
use super::targets::Scanner;
use super::wire::{Signals, Wire};

/// How often a connection is looked at, and how often while one response goes on and on.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOK_RARELY: Duration = Duration::from_secs(10);
/// Of a request and of a response, as in nginx.
pub const HEADERS_MAX: usize = 1000;
const PING_EVERY: Duration = Duration::from_secs(75);
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Answers each request of a connection. What a client does wrong ends its connection; there is nobody else to tell.
pub async fn serve_connection<F: Future<Output = Result<Response<Answer>, Infallible>> + 'static>(
    stream: impl Stream,
    config: Arc<Config>,
    answer: impl Fn(Request<Incoming>) -> F + 'static,
) {
    let mut wire = Box::new(Wire::new(stream));
    let (limits, mut served) = (&config.connections, 0);
    let mut deadline = Instant::now() + limits.head_timeout;
    while wire.unread.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&wire.unread) {
        let Ok(true) = timeout_at(deadline, poll_fn(|cx| wire.poll_more(cx))).await else { return };
    }
    if wire.unread.starts_with(HTTP2_PREFACE) {
        wire.scanner = Scanner::Frame(HTTP2_PREFACE.len() as u64);
        return Box::pin(serve_http2(wire, limits, answer)).await;
    }
    loop {
        let Some(idle) = Box::pin(serve_http1(wire, limits, &answer, &mut deadline, &mut served)).await else { return };
        wire = idle;
        let Ok(true) = timeout_at(deadline, poll_fn(|cx| wire.poll_more(cx))).await else { return };
    }
}

async fn serve_http2<F: Future<Output = Result<Response<Answer>, Infallible>> + 'static>(
    wire: Box<Wire<impl Stream>>,
    limits: &Connections,
    answer: impl Fn(Request<Incoming>) -> F + 'static,
) {
    let mut builder = http2::Builder::new(task::LocalExecutor);
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams_max)
        .max_header_list_size(limits.head_bytes_max)
        .keep_alive_interval(PING_EVERY);
    let service = service_fn(|request: Request<Incoming>| {
        // In HTTP/1 hyper leaves the body out itself.
        let (is_head, response) = (request.method() == http::Method::HEAD, Box::pin(answer(request)));
        async move { response.await.map(|response| if is_head { without_body(response) } else { response }) }
    });
    let _ = builder.serve_connection(TokioIo::new(wire), service).await;
}

fn without_body(mut response: Response<Answer>) -> Response<Answer> {
    if let Some(length @ 1..) = response.body().size_hint().exact() {
        response.headers_mut().insert(http::header::CONTENT_LENGTH, length.into());
    }
    response.map(|_| Answer::Whole(None))
}

/// Returns the connection once it is idle, with what has come of the next request. `deadline` is when that has to be
/// complete.
async fn serve_http1<S: Stream, F: Future<Output = Result<Response<Answer>, Infallible>>>(
    wire: Box<Wire<S>>,
    limits: &Connections,
    answer: &impl Fn(Request<Incoming>) -> F,
    deadline: &mut Instant,
    served: &mut u32,
) -> Option<Box<Wire<S>>> {
    let (activity, served) =
        (Rc::new(Activity { signals: Arc::clone(&wire.signals), ..Activity::default() }), Cell::from_mut(served));
    let service = service_fn(|request: Request<Incoming>| {
        let open = Open::new(&activity, &request);
        served.update(|before| before.saturating_add(1));
        let is_last = served.get() >= limits.requests_max || limits.idle_timeout.is_zero();
        // The future of the answer is large. Made in here, it is not copied into this one.
        async move {
            let Ok(mut response) = answer(request).await;
            if is_last {
                response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|answer| Counted { answer, _open: open }))
        }
    });
    let mut connection = http1::Builder::new()
        .header_read_timeout(None)
        .max_headers(HEADERS_MAX)
        .max_buf_size(limits.head_bytes_max as usize)
        .preserve_header_case(true)
        .allow_multiple_spaces_in_request_line_delimiters(true)
        .serve_connection(TokioIo::new(wire), service)
        .with_upgrades();
    let (mut look, mut seen) = (pin!(sleep(LOOK_EVERY)), 0);
    loop {
        tokio::select! {
            biased;
            _ = &mut connection => break,
            () = &mut look => {}
        }
        let (now, has_moved) = (Instant::now(), std::mem::replace(&mut seen, activity.changes.get()) != seen);
        let is_busy = activity.open.get() > 0 || activity.signals.is_flushing.load(Ordering::Relaxed);
        if has_moved || is_busy {
            *deadline = now + limits.idle_timeout;
        } else if now >= *deadline {
            return None;
        } else if !activity.had_body.get() {
            let parts = connection.into_parts()?;
            let mut wire = parts.io.into_inner();
            wire.scanned = [&parts.read_buf[..], &wire.scanned].concat().into();
            return Some(wire);
        }
        look.as_mut().reset(now + if has_moved { LOOK_EVERY } else { LOOK_RARELY });
    }
    connection.into_parts()?.io.into_inner().linger().await;
    None
}

#[derive(Default)]
struct Activity {
    signals: Arc<Signals>,
    /// The requests whose responses have not ended, and how often that number has changed.
    open: Cell<u32>,
    changes: Cell<u32>,
    /// Whether the last request had a body. The rest of it may still be coming, and a new parser would take that for a
    /// request.
    had_body: Cell<bool>,
}

impl Activity {
    fn count(&self, by: i32) {
        self.open.set(self.open.get().wrapping_add_signed(by));
        self.signals.is_answering.store(self.open.get() > 0, Ordering::Relaxed);
        self.changes.set(self.changes.get().wrapping_add(1));
    }
}

/// Lives from a request's head to the end of its response.
struct Open(Rc<Activity>);

impl Open {
    fn new(activity: &Rc<Activity>, request: &Request<Incoming>) -> Open {
        activity.had_body.set(!request.body().is_end_stream());
        if let Ok(mut next) = activity.signals.after_head.lock() {
            let may_switch = request.extensions().get::<hyper::upgrade::OnUpgrade>().is_some();
            *next = Some(if may_switch {
                Scanner::Unchanged
            } else {
                Scanner::of_body(request.body().size_hint().exact())
            });
        }
        activity.count(1);
        Open(Rc::clone(activity))
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.count(-1);
    }
}

struct Counted {
    answer: Answer,
    _open: Open,
}

impl Body for Counted {
    type Data = Bytes;
    type Error = <Answer as Body>::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.answer).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.answer.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.answer.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    /// Runs a client against a connection whose answers are their paths, repeated `?N` times. Its clock moves only
    /// while both wait.
    fn with_connection(client: impl AsyncFnOnce(DuplexStream)) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build_local(Default::default());
        runtime.unwrap().block_on(async {
            let (near, far) = tokio::io::duplex(1024);
            tokio::task::spawn_local(serve_connection(far, Arc::default(), |request| async move {
                let times = request.uri().query().map_or(1, |times| times.parse().unwrap());
                let text = request.uri().path().repeat(times);
                // As a pod that answers before it has read everything.
                tokio::task::spawn_local(http_body_util::BodyExt::collect(request.into_body()));
                Ok(Response::new(Answer::text(text)))
            }));
            client(near).await;
        });
    }

    /// Sends the pieces with pauses in which the connection is idle, and returns all that comes until it is closed.
    async fn exchange(mut client: DuplexStream, pieces: &[&str]) -> String {
        for piece in pieces {
            client.write_all(piece.as_bytes()).await.unwrap();
            sleep(LOOK_RARELY * 2).await;
        }
        let mut answers = String::new();
        client.read_to_string(&mut answers).await.unwrap();
        answers
    }

    #[test]
    fn an_idle_connection_loses_no_byte_in_either_direction() {
        with_connection(async |client| {
            let pieces =
                ["P", "UT /one HTTP/1.1\r\n\r\nGET /t", "wo HTTP/1.1\r\n", "\r\n", "GET /long?9000 HTTP/1.1\r\n\r\n"];
            let answers = exchange(client, &pieces).await;
            assert_eq!(["200 OK", "/one", "/two", "/long"].map(|text| answers.matches(text).count()), [3, 1, 1, 9000]);
        });
    }

    #[test]
    fn the_late_rest_of_a_body_is_no_request() {
        with_connection(async |client| {
            let hidden = "GET /hidden HTTP/1.1\r\n\r\n";
            let head = format!("POST /one HTTP/1.1\r\nContent-Length: {}\r\n\r\n", hidden.len());
            let answers = exchange(client, &[&head, hidden, "GET /two HTTP/1.1\r\n\r\n"]).await;
            assert!(answers.contains("/two") && !answers.contains("/hidden"), "{answers}");
        });
    }

    #[test]
    fn a_head_that_trickles_in_is_cut_off() {
        with_connection(async |mut client| {
            let begun = Instant::now();
            while client.write_all(b"G").await.is_ok() {
                sleep(LOOK_EVERY * 3).await;
            }
            let head = Config::default().connections.head_timeout;
            assert!((head..head + LOOK_RARELY).contains(&begun.elapsed()), "{:?}", begun.elapsed());
        });
    }
}
