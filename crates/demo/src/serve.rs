//! The HTTP server of all examples: a single thread, `/healthz`, and a clean exit on SIGTERM and SIGINT.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use http::header::{COOKIE, SET_COOKIE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::out::say;

/// The largest request body that is accepted.
const BODY_BYTES_MAX: usize = 1 << 20;

/// A request to an example service.
pub struct Ask {
    pub method: Method,
    pub path: String,
    pub query: String,
    /// What the client sent as its cookies.
    pub cookies: String,
    pub body: Bytes,
    /// The address that the request comes from.
    pub client: IpAddr,
}

/// Status code and body of a response.
pub type Answer = (StatusCode, String);

/// A response that may also set a cookie.
pub struct Reply {
    pub answer: Answer,
    pub cookie: Option<String>,
}

impl From<Answer> for Reply {
    fn from(answer: Answer) -> Reply {
        Reply { answer, cookie: None }
    }
}

/// Serves until SIGTERM or SIGINT. `answer` runs on the only thread, and may block to write to disk.
pub fn serve<R: Into<Reply>>(port: u16, answer: impl Fn(Ask) -> R + Send + Sync + 'static) -> Result<()> {
    run(port, Arc::new(move |ask| answer(ask).into()))
}

type Handler = Arc<dyn Fn(Ask) -> Reply + Send + Sync>;

fn run(port: u16, answer: Handler) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let listener = listen(port).await?;
        say!("{} listens on port {port}", crate::lesson::own_name());
        tokio::select! {
            () = accept(listener, answer) => {}
            _ = terminate.recv() => say!("{} was told to stop", crate::lesson::own_name()),
            _ = interrupt.recv() => say!("{} was interrupted", crate::lesson::own_name()),
        }
        Ok(())
    })
}

/// Listens on IPv6 and IPv4 if both are available.
async fn listen(port: u16) -> Result<TcpListener> {
    if let Ok(listener) = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).await {
        return Ok(listener);
    }
    TcpListener::bind(("0.0.0.0", port)).await.with_context(|| format!("listen on port {port}"))
}

async fn accept(listener: TcpListener, answer: Handler) {
    loop {
        let Ok((stream, from)) = listener.accept().await else { continue };
        let client = from.ip().to_canonical();
        let answer = Arc::clone(&answer);
        tokio::spawn(async move {
            let service = service_fn(move |request| handle(request, client, Arc::clone(&answer)));
            let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn handle(
    request: Request<Incoming>,
    client: IpAddr,
    answer: Handler,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (parts, body) = request.into_parts();
    let cookies = parts.headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let cookies = cookies.collect::<Vec<_>>().join("; ");
    let reply = match (parts.uri.path(), Limited::new(body, BODY_BYTES_MAX).collect().await) {
        ("/healthz", _) => (StatusCode::OK, "ok\n".to_owned()).into(),
        (_, Err(_)) => (StatusCode::PAYLOAD_TOO_LARGE, "too large\n".to_owned()).into(),
        (path, Ok(body)) => answer(Ask {
            method: parts.method,
            path: path.to_owned(),
            query: parts.uri.query().unwrap_or_default().to_owned(),
            cookies,
            body: body.to_bytes(),
            client,
        }),
    };
    let (code, text) = reply.answer;
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = code;
    if let Some(cookie) = reply.cookie.and_then(|cookie| HeaderValue::try_from(cookie.into_bytes()).ok()) {
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
    Ok(response)
}
