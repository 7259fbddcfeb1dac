//! Unary gRPC calls without TLS, each on a connection of its own.

use std::error::Error;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{HeaderMap, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};

/// gRPC's own default.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// The names of the status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The status of a call that failed.
#[derive(Debug, thiserror::Error)]
#[error("rpc error: code = {code} desc = {message}")]
pub struct RpcError {
    /// One of [`CODES`].
    pub code: &'static str,
    pub message: String,
}

impl RpcError {
    pub fn unavailable(cause: impl ToString) -> RpcError {
        RpcError { code: "Unavailable", message: cause.to_string() }
    }
}

/// Calls the method at `url`. The connection ends with the runtime.
pub async fn call<R: Message + Default>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    url: &str,
    agent: &str,
    request: &impl Message,
) -> Result<R, RpcError> {
    // A message follows a flag for compression and its length.
    let body = [&[0][..], &(request.encoded_len() as u32).to_be_bytes(), &request.encode_to_vec()].concat();
    let response = exchange(stream, url, agent, body.into()).await.map_err(RpcError::unavailable)??;
    R::decode(response.get(5..).unwrap_or_default())
        .map_err(|error| RpcError { code: "Internal", message: error.to_string() })
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    url: &str,
    agent: &str,
    body: Bytes,
) -> Result<Result<Bytes, RpcError>, Box<dyn Error + Send + Sync>> {
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let request = Request::post(url)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", agent)
        .body(Full::new(body))?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, MESSAGE_BYTES_MAX).collect().await?;
    let text = |name: &str| {
        let of = |map: &HeaderMap| {
            Some(percent_encoding::percent_decode(map.get(name)?.as_bytes()).decode_utf8_lossy().into_owned())
        };
        body.trailers().and_then(of).or_else(|| of(&head.headers))
    };
    match text("grpc-status").and_then(|code| code.parse::<usize>().ok()) {
        None => Err(format!("unexpected HTTP status code received from server: {}", head.status).into()),
        Some(0) => Ok(Ok(body.to_bytes())),
        Some(code) => Ok(Err(RpcError {
            code: CODES.get(code).unwrap_or(&"Unknown"),
            message: text("grpc-message").unwrap_or_default(),
        })),
    }
}
