//! The client with which a machine calls its API server.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method};
use stead_api::request::PatchType;
use stead_api::{Request, Resource, Status, Verb};
use stead_apiserver::Reply;
use stead_json::Value;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::config::Joined;
use crate::outbound::tls_client::{Shown, Trust};
use crate::outbound::{Outbound, Peer};
use crate::plane_thread::ask::Ask;

const ANSWER_WAIT: Duration = Duration::from_secs(30);
/// A lost renewal has to be repeated well before the Lease runs out.
const LEASE_WAIT: Duration = Duration::from_secs(4);
const ANSWER_BYTES_MAX: usize = 8 << 20;
const CALLS_MAX: usize = 16;
const RENEWALS_KEPT: usize = 32;

pub struct Link {
    /// The name of this machine's node.
    pub name: String,
    server: String,
    trust: Trust,
    pub(super) outbound: Outbound,
    pub(super) token: Option<HeaderValue>,
    pub(super) certificate: ArcSwapOption<Shown>,
    pub(super) resolved: ArcSwapOption<Ipv4Addr>,
    /// The `renewTime` of the last renewals, and when each was sent by the clock of the fence.
    renewals: Mutex<VecDeque<(Value, i64)>>,
}

impl Link {
    pub(super) fn new(server: &str, name: &str, trust: Trust) -> Link {
        Link {
            name: name.into(),
            server: server.into(),
            trust,
            outbound: Outbound::default(),
            token: None,
            certificate: ArcSwapOption::empty(),
            resolved: ArcSwapOption::empty(),
            renewals: Mutex::default(),
        }
    }

    pub(super) fn open(dir: &Path, joined: &Joined) -> Result<Link> {
        let link = Link::new(&joined.server, &joined.name, Trust::Bundle(joined.authority.as_bytes().into()));
        link.use_identity(&super::identity::read(dir)?);
        Ok(link)
    }

    /// `pem` has a certificate and its key.
    pub(super) fn use_identity(&self, pem: &str) {
        self.certificate.store(Some(Arc::new(Shown { certificate: pem.into(), key: pem.into() })));
    }

    pub fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.server)
    }

    /// HTTP/1.1, where a call that times out takes its connection with it. The server's certificate has this name however it is reached.
    pub fn peer(&self) -> Peer {
        Peer {
            server_name: Some("kubernetes".into()),
            shown: self.certificate.load_full(),
            only_http1: true,
            ..Peer::of_url(self.trust.clone())
        }
    }

    pub fn server_address(&self) -> Option<Ipv4Addr> {
        self.resolved.load().as_deref().copied()
    }

    pub(super) async fn call(&self, verb: Verb, path: &str, body: &Value) -> Result<Value> {
        let answer = self.exchange(verb, path, body, ANSWER_WAIT).await.map_err(|status| anyhow!(status.message))?;
        Ok(serde_json::from_slice(&answer)?)
    }

    async fn exchange(&self, verb: Verb, path: &str, body: &Value, within: Duration) -> Result<Bytes, Status> {
        let (method, content_type) = match verb {
            Verb::Get => (Method::GET, "application/json"),
            Verb::Create => (Method::POST, "application/json"),
            Verb::Update => (Method::PUT, "application/json"),
            Verb::Delete => (Method::DELETE, "application/json"),
            Verb::Patch(PatchType::Merge) => (Method::PATCH, "application/merge-patch+json"),
            Verb::Patch(PatchType::Strategic) => (Method::PATCH, "application/strategic-merge-patch+json"),
            _ => return Err(Status::method_not_allowed()),
        };
        let own = [(CONTENT_TYPE, content_type), (USER_AGENT, "kubelet/stead")]
            .map(|(name, value)| (name, HeaderValue::from_static(value)));
        let headers: HeaderMap =
            own.into_iter().chain(self.token.clone().map(|token| (AUTHORIZATION, token))).collect();
        let url = self.url(path).parse().map_err(|_| Status::bad_request(format!("{} is no URL", self.url(path))))?;
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let answer = self.outbound.exchange(&self.peer(), (method, url, headers), body, within, ANSWER_BYTES_MAX).await;
        let (code, _, body) = answer.map_err(|failure| Status::unavailable(failure.why()))?;
        if code.is_success() {
            return Ok(body);
        }
        let status: Value = serde_json::from_slice(&body).unwrap_or_default();
        Err(Status::new(
            code.as_u16(),
            status["reason"].as_str().unwrap_or_default().to_owned(),
            status["message"].as_str().unwrap_or(code.as_str()),
        ))
    }

    /// Sends the server what this process asks of its plane.
    pub(super) fn forward(self: &Arc<Self>, asks: Receiver<Ask>, runtime: &Handle) -> std::io::Result<()> {
        let (link, runtime) = (Arc::clone(self), runtime.clone());
        let work = move || {
            for ask in asks {
                let (Ask::Request(request, answer), link) = (ask, Arc::clone(&link)) else { continue };
                runtime.spawn(async move {
                    answer(link.perform(&request).await.map_or_else(Reply::failure, |body| Reply::json(200, body)))
                });
            }
        };
        std::thread::Builder::new().name("link".into()).spawn(work).map(drop)
    }

    async fn perform(&self, request: &Request) -> Result<Bytes, Status> {
        static CALLS: Semaphore = Semaphore::const_new(CALLS_MAX);
        let resource = request.resource().ok_or_else(Status::no_such_path)?;
        let (_turn, within) = if resource.plural == "leases" {
            let mut renewals = self.renewals.lock().unwrap_or_else(PoisonError::into_inner);
            renewals.push_front((request.body["spec"]["renewTime"].clone(), stead_host::fence::now()));
            renewals.truncate(RENEWALS_KEPT);
            (None, LEASE_WAIT)
        } else {
            (CALLS.acquire().await.ok(), ANSWER_WAIT)
        };
        self.exchange(request.verb, &path_of(resource), &request.body, within).await
    }

    /// When this process sent the renewal that a Lease shows. It tells so once.
    pub(super) fn take_renewal(&self, lease: &Value) -> Option<i64> {
        let mut renewals = self.renewals.lock().unwrap_or_else(PoisonError::into_inner);
        let place = renewals.iter().rposition(|(time, _)| *time == lease["spec"]["renewTime"])?;
        renewals.drain(place..).next().map(|(_, sent)| sent)
    }
}

fn path_of(resource: &Resource) -> String {
    let Resource { group, version, namespace, plural, name, subresource, .. } = resource;
    let parts = [
        if group.is_empty() { "api" } else { "apis" },
        group,
        version,
        if namespace.is_empty() { "" } else { "namespaces" },
        namespace,
        plural,
        name,
        subresource,
    ];
    parts.into_iter().filter(|part| !part.is_empty()).flat_map(|part| ["/", part]).collect()
}
