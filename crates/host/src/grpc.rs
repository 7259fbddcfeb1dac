//! gRPC calls without TLS, each on a connection of its own.

pub mod server;
pub mod socket;

use std::error::Error;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};

/// A message follows a flag for compression and its length.
const PREFIX_BYTES: usize = 5;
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
    let response = send(stream, url, agent, request).await.map_err(RpcError::unavailable)?;
    let body = only_message(response).await.map_err(RpcError::unavailable)??;
    decode(&body)
}

/// Passes on each message of a streaming response, until that ends.
async fn follow<R: Message + Default>(response: Response<Incoming>, mut each: impl FnMut(R)) -> Result<(), RpcError> {
    let mut body = response.into_body();
    let mut buffer = Vec::new();
    while let Some(frame) = body.frame().await {
        buffer.extend_from_slice(&frame.map_err(RpcError::unavailable)?.into_data().unwrap_or_default());
        while let Some(&[_, length @ ..]) = buffer.first_chunk::<PREFIX_BYTES>() {
            let end = PREFIX_BYTES + u32::from_be_bytes(length) as usize;
            if end > MESSAGE_BYTES_MAX {
                return Err(RpcError::unavailable(format!("a message has more than {MESSAGE_BYTES_MAX} bytes")));
            }
            let Some(message) = buffer.get(..end) else { break };
            each(decode(message)?);
            buffer.drain(..end);
        }
    }
    Ok(())
}

fn decode<R: Message + Default>(prefixed: &[u8]) -> Result<R, RpcError> {
    R::decode(prefixed.get(PREFIX_BYTES..).unwrap_or_default())
        .map_err(|error| RpcError { code: "Internal", message: error.to_string() })
}

async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    url: &str,
    agent: &str,
    request: &impl Message,
) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>> {
    let body = [&[0][..], &(request.encoded_len() as u32).to_be_bytes(), &request.encode_to_vec()].concat();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let request = Request::post(url)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", agent)
        .body(Full::new(Bytes::from(body)))?;
    Ok(sender.send_request(request).await?)
}

async fn only_message(response: Response<Incoming>) -> Result<Result<Bytes, RpcError>, Box<dyn Error + Send + Sync>> {
    let (head, body) = response.into_parts();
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
