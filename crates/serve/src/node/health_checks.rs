//! Tells load balancers whether a node has pods of a Service: each `healthCheckNodePort` answers on every address of
//! the machine, and for the node whose address was asked (N-10).
//!
//! The answers follow what the rules of Services are made from. A port is open as long as its Service asks for it.
//! Upstream: pkg/proxy/healthcheck/service_health.go

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{Response, StatusCode};
use http_body_util::Full;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use stead_io::logging::warn;
use stead_io::{accept, task};
use stead_net::catalog::ServiceKey;
use stead_net::proxy::{HealthCheck, PortUser};
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinSet};

use crate::node::events::warn_of;
use crate::plane_thread::PlaneHandle;

/// The header with the number of endpoints, by which load balancers can share out their traffic.
const WEIGHT: &str = "X-Load-Balancing-Endpoint-Weight";
/// The maximum number of connections to one port. Further ones are closed at once.
const CONNECTIONS_MAX: usize = 64;
/// How long a client may take for the head of a request.
const HEAD: Duration = Duration::from_secs(30);

/// The open ports.
pub struct HealthChecks {
    runtime: Handle,
    nodes: Arc<BTreeMap<IpAddr, String>>,
    /// Whether the kernel has the rules that the answers stand for.
    are_rules_applied: Arc<AtomicBool>,
    ports: BTreeMap<ServiceKey, OpenPort>,
    /// The Services whose port is somebody else's.
    refused: BTreeSet<ServiceKey>,
}

struct OpenPort {
    check: Arc<ArcSwap<HealthCheck>>,
    task: AbortHandle,
}

impl Drop for OpenPort {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl HealthChecks {
    /// `nodes` are those of this machine, by address.
    pub fn new(runtime: Handle, nodes: BTreeMap<IpAddr, String>) -> HealthChecks {
        HealthChecks {
            runtime,
            nodes: Arc::new(nodes),
            are_rules_applied: Arc::default(),
            ports: BTreeMap::new(),
            refused: BTreeSet::new(),
        }
    }

    /// Opens and closes ports, and changes what they answer.
    pub fn set(&mut self, wanted: &BTreeMap<ServiceKey, HealthCheck>, are_rules_applied: bool, plane: &PlaneHandle) {
        self.are_rules_applied.store(are_rules_applied, Ordering::Relaxed);
        self.ports.retain(|key, open| wanted.get(key).is_some_and(|check| check.port == open.check.load().port));
        self.refused.retain(|key| wanted.contains_key(key));
        for (key, check) in wanted {
            if let Some(open) = self.ports.get(key) {
                if **open.check.load() != *check {
                    open.check.store(Arc::new(check.clone()));
                }
                continue;
            }
            match self.open(key, check) {
                Ok(open) => {
                    self.ports.insert(key.clone(), open);
                    self.refused.remove(key);
                }
                Err(error) if self.refused.insert(key.clone()) => {
                    let ServiceKey { namespace, name } = key;
                    let message =
                        format!("failed to start healthcheck \"{namespace}/{name}\" on port {}: {error}", check.port);
                    warn(format_args!("{message}"));
                    let service =
                        PortUser { kind: "Service", namespace: namespace.to_string(), name: name.to_string() };
                    warn_of(plane, &service, "FailedToStartServiceHealthcheck", &message);
                }
                Err(_) => {}
            }
        }
    }

    /// Whether a port that a Service asks for is somebody else's.
    pub fn is_incomplete(&self) -> bool {
        !self.refused.is_empty()
    }

    fn open(&self, key: &ServiceKey, check: &HealthCheck) -> std::io::Result<OpenPort> {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, check.port))?;
        listener.set_nonblocking(true)?;
        let _runtime = self.runtime.enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let check = Arc::new(ArcSwap::from_pointee(check.clone()));
        let answers = Answers {
            service: key.clone(),
            check: Arc::clone(&check),
            nodes: Arc::clone(&self.nodes),
            are_rules_applied: Arc::clone(&self.are_rules_applied),
        };
        Ok(OpenPort { check, task: task::spawn_on(&self.runtime, serve(listener, Arc::new(answers))).abort_handle() })
    }
}

/// What the port of one Service answers.
struct Answers {
    service: ServiceKey,
    check: Arc<ArcSwap<HealthCheck>>,
    nodes: Arc<BTreeMap<IpAddr, String>>,
    are_rules_applied: Arc<AtomicBool>,
}

impl Answers {
    /// The answer at this address of the machine. An address that belongs to no node stands for all of them, as it does
    /// for node ports.
    fn at(&self, address: Option<IpAddr>) -> Response<Full<Bytes>> {
        let check = self.check.load();
        let count = match address.and_then(|address| self.nodes.get(&address)) {
            Some(node) => check.endpoints.get(node).copied().unwrap_or(0),
            None => check.endpoints.values().sum(),
        };
        let is_healthy = self.are_rules_applied.load(Ordering::Relaxed);
        let ServiceKey { namespace, name } = &self.service;
        // Names of objects need no escapes.
        let body = format!(
            "{{\n\t\"service\": {{\n\t\t\"namespace\": \"{namespace}\",\n\t\t\"name\": \"{name}\"\n\t}},\n\t\"localEndpoints\": {count},\n\t\"serviceProxyHealthy\": {is_healthy}\n}}"
        );
        let status = if count > 0 && is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let response = Response::builder().status(status).header(CONTENT_TYPE, "application/json");
        let response = response.header(X_CONTENT_TYPE_OPTIONS, "nosniff").header(WEIGHT, count);
        response.body(Full::new(body.into())).expect("the headers are valid")
    }
}

/// Accepts connections until it is aborted, which ends them, too.
async fn serve(listener: tokio::net::TcpListener, answers: Arc<Answers>) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = accept::next(&listener).await;
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            continue;
        }
        let answers = Arc::clone(&answers);
        connections.spawn(async move {
            let address = stream.local_addr().ok().map(|address| address.ip());
            let service = service_fn(move |_| {
                let response = answers.at(address);
                async move { Ok::<_, Infallible>(response) }
            });
            let mut builder = Builder::new();
            builder.timer(TokioTimer::new()).header_read_timeout(HEAD).title_case_headers(true);
            // An error ends the connection. There is nobody else to report it to.
            let _ = builder.serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(endpoints: &[(&str, usize)]) -> Answers {
        let endpoints = endpoints.iter().map(|(node, count)| ((*node).to_owned(), *count)).collect();
        Answers {
            service: ServiceKey { namespace: "shop".into(), name: "web".into() },
            check: Arc::new(ArcSwap::from_pointee(HealthCheck { port: 31000, endpoints })),
            nodes: Arc::new(
                [([10, 244, 0, 1].into(), "n1".to_owned()), ([10, 244, 1, 1].into(), "n2".to_owned())].into(),
            ),
            are_rules_applied: Arc::new(AtomicBool::new(true)),
        }
    }

    #[test]
    fn n_10_each_node_answers_for_itself() {
        let answers = answers(&[("n1", 2)]);
        let ask = |address: [u8; 4]| answers.at(Some(address.into()));
        let there = ask([10, 244, 0, 1]);
        assert_eq!((there.status().as_u16(), &there.headers()[WEIGHT]), (200, &"2".parse().unwrap()));
        let elsewhere = ask([10, 244, 1, 1]);
        assert_eq!((elsewhere.status().as_u16(), &elsewhere.headers()[WEIGHT]), (503, &"0".parse().unwrap()));
        assert_eq!(ask([127, 0, 0, 1]).status().as_u16(), 200);
        answers.are_rules_applied.store(false, Ordering::Relaxed);
        assert_eq!(ask([10, 244, 0, 1]).status().as_u16(), 503);
    }

    #[tokio::test]
    async fn n_10_the_answer_has_the_words_of_kube_proxy() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(serve(listener, Arc::new(answers(&[("n2", 1)]))));
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET /healthz HTTP/1.1\r\nHost: lb\r\nConnection: close\r\n\r\n").await.unwrap();
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let head: Vec<&str> = head.lines().filter(|line| !line.starts_with("Date: ")).collect();
        let expected = [
            "HTTP/1.1 200 OK",
            "Content-Type: application/json",
            "X-Content-Type-Options: nosniff",
            "X-Load-Balancing-Endpoint-Weight: 1",
        ];
        assert_eq!(head[..4], expected);
        assert_eq!(
            body,
            "{\n\t\"service\": {\n\t\t\"namespace\": \"shop\",\n\t\t\"name\": \"web\"\n\t},\n\t\"localEndpoints\": 1,\n\t\"serviceProxyHealthy\": true\n}"
        );
        server.abort();
    }
}
