//! The gRPC health check: a single call without TLS.
//!
//! Upstream: grpc.health.v1.Health/Check; the kubelet's gRPC prober.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use crate::grpc::{RpcError, call};

const STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];

#[derive(prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(prost::Message)]
struct HealthCheckResponse {
    #[prost(uint32, tag = "1")]
    status: u32,
}

/// Succeeds if the server reports the service as SERVING.
pub fn check(address: SocketAddr, service: &str, timeout: Duration) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|e| e.to_string())?.block_on(ask(address, service, timeout))
}

async fn ask(address: SocketAddr, service: &str, timeout: Duration) -> Result<(), String> {
    let (until, length) = (Instant::now() + timeout, format!("{}s", timeout.as_secs_f32()));
    // The same message for all connection errors, because the kubelet keeps trying until the timeout.
    let unreachable =
        || format!("timeout: failed to connect service \"{address}\" within {length}: context deadline exceeded");
    let stream = timeout_at(until, TcpStream::connect(address)).await;
    let stream = stream.ok().and_then(Result::ok).ok_or_else(unreachable)?;
    let (url, request) =
        (format!("http://{address}/grpc.health.v1.Health/Check"), HealthCheckRequest { service: service.into() });
    match timeout_at(until, call(stream, &url, super::PROBE_AGENT, &request)).await {
        Ok(Ok(HealthCheckResponse { status: 1 })) => Ok(()),
        Ok(Ok(HealthCheckResponse { status })) => {
            let name = STATUSES.get(status as usize).map_or_else(|| status.to_string(), |name| (*name).to_owned());
            Err(format!("service unhealthy (responded with {name:?})"))
        }
        Err(_) | Ok(Err(RpcError { code: "DeadlineExceeded", .. })) => {
            Err(format!("timeout: health rpc did not complete within {length}"))
        }
        Ok(Err(RpcError { code: "Unimplemented", message })) => {
            let what = "this server does not implement the grpc health protocol (grpc.health.v1.Health)";
            Err(format!("error: {what}: {message}"))
        }
        Ok(Err(error)) => Err(format!("error: health rpc probe failed: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::{BodyExt, Full};
    use hyper::{HeaderMap, Request};
    use hyper_util::rt::{TokioExecutor, TokioIo};

    use super::*;
    use http_body_util::combinators::BoxBody;
    use hyper::Response;
    use std::convert::Infallible;

    /// Runs a check against a server that returns this status, or none, with this gRPC status code.
    fn answer(status: Option<u8>, code: &'static str) -> Result<(), String> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                let (stream, _) = listener.accept().await.unwrap();
                let service = hyper::service::service_fn(|request: Request<hyper::body::Incoming>| async move {
                    assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
                    assert_eq!(request.headers()["user-agent"], "kube-probe/1.36");
                    let asked = request.into_body().collect().await.unwrap().to_bytes();
                    assert_eq!(&asked[..], b"\0\0\0\0\x04\x0a\x02db");
                    let body = status.map(|status| Bytes::from(vec![0, 0, 0, 0, 2, 8, status])).unwrap_or_default();
                    let trailers = async move {
                        let fields = [("grpc-status", code), ("grpc-message", "unknown service db")];
                        let named = |(name, value): (&'static str, &'static str)| {
                            (
                                hyper::header::HeaderName::from_static(name),
                                hyper::header::HeaderValue::from_static(value),
                            )
                        };
                        Some(Ok::<_, Infallible>(fields.into_iter().map(named).collect::<HeaderMap>()))
                    };
                    Ok::<_, Infallible>(Response::new(BoxBody::new(Full::new(body).with_trailers(trailers))))
                });
                let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                let _ = connection.serve_connection(TokioIo::new(stream), service).await;
            });
        });
        let result = check(address, "db", Duration::from_secs(10));
        server.join().unwrap();
        result
    }

    #[test]
    fn only_the_status_serving_is_healthy() {
        assert_eq!(answer(Some(1), "0"), Ok(()));
        assert_eq!(answer(Some(2), "0"), Err("service unhealthy (responded with \"NOT_SERVING\")".into()));
        let unknown = "error: health rpc probe failed: rpc error: code = NotFound desc = unknown service db";
        assert_eq!(answer(None, "5"), Err(unknown.into()));
        let other = "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): unknown service db";
        assert_eq!(answer(None, "12"), Err(other.into()));
    }

    #[test]
    fn a_server_that_does_not_answer_times_out() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let ask = || check(address, "", Duration::from_millis(100)).unwrap_err();
        assert_eq!(ask(), "timeout: health rpc did not complete within 0.1s");
        drop(listener);
        let text = format!("timeout: failed to connect service \"{address}\" within 0.1s: context deadline exceeded");
        assert_eq!(ask(), text);
    }
}
