//! The client with which a machine calls its API server.

pub mod identity_file;

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow};
use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use http::HeaderValue;
use http::header::AUTHORIZATION;
use stead_api::{Request, Status, Verb};
use stead_apiserver::Reply;
use stead_io::client::{Outbound, Peer};
use stead_io::task;
use stead_io::tls_client::{ClientIdentity, Trust};
use stead_json::Value;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::api_client::{self, ANSWER_BYTES_MAX, path_of};
use crate::config::Joined;
use crate::plane_thread::Forwarder;

/// In the data directory: `HOST:PORT` of the cluster's other servers as last known, one in a line.
const SERVERS: &str = "servers";
const ANSWER_WAIT: Duration = Duration::from_secs(30);
/// A lost renewal has to be repeated well before the Lease runs out.
const LEASE_WAIT: Duration = Duration::from_secs(4);
const CALLS_MAX: usize = 16;

pub struct Link {
    /// The name of this machine's node.
    pub name: String,
    /// The server that this machine has joined, and all that it can ask, the current one first.
    joined: ArcSwap<String>,
    servers: Mutex<Vec<String>>,
    pub(crate) trust: ArcSwap<Trust>,
    pub(crate) outbound: Outbound,
    pub(crate) token: Option<HeaderValue>,
    pub(crate) certificate: ArcSwapOption<ClientIdentity>,
    pub(crate) resolved: ArcSwapOption<Ipv4Addr>,
}

impl Link {
    pub(crate) fn new(server: &str, name: &str, trust: Trust) -> Link {
        Link {
            name: name.into(),
            joined: ArcSwap::from_pointee(server.into()),
            servers: Mutex::new(vec![server.into()]),
            trust: ArcSwap::from_pointee(trust),
            outbound: Outbound::default(),
            token: None,
            certificate: ArcSwapOption::empty(),
            resolved: ArcSwapOption::empty(),
        }
    }

    pub(crate) fn open(dir: &Path, joined: &Joined) -> Result<Link> {
        let link = Link::new(&joined.server, &joined.name, Trust::Bundle(joined.authority.as_bytes().into()));
        link.use_identity(&identity_file::read(dir)?);
        link.servers()
            .extend(std::fs::read_to_string(dir.join(SERVERS)).unwrap_or_default().lines().map(str::to_owned));
        Ok(link)
    }

    /// `pem` has a certificate and its key.
    pub(crate) fn use_identity(&self, pem: &str) {
        self.certificate.store(Some(Arc::new(ClientIdentity { certificate: pem.into(), key: pem.into() })));
    }

    fn servers(&self) -> std::sync::MutexGuard<'_, Vec<String>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `HOST:PORT` of the server that is asked at the moment.
    pub(crate) fn server(&self) -> String {
        self.servers()[0].clone()
    }

    /// Asks the next server from now on. Returns how many there are.
    pub(crate) fn switch(&self) -> usize {
        let mut servers = self.servers();
        servers.rotate_left(1);
        servers.len()
    }

    /// Takes the servers that the cluster has now, and keeps them for the next start.
    pub(crate) fn learn(&self, dir: &Path, mut others: Vec<String>) -> Result<()> {
        let joined = self.joined.load().to_string();
        others.retain(|other| *other != joined);
        let mut servers = self.servers();
        let mut all: Vec<String> = std::iter::once(joined).chain(others.iter().cloned()).collect();
        let current = all.iter().position(|one| *one == servers[0]).unwrap_or(0);
        all.rotate_left(current);
        if std::mem::replace(&mut *servers, all) == *servers {
            return Ok(());
        }
        drop(servers);
        stead_io::files::write_private(&dir.join(SERVERS), others.join("\n").as_bytes())
    }

    /// Asks this server from now on, in place of the one that the machine has joined.
    pub(crate) fn turn_to(&self, server: &str) {
        self.joined.store(Arc::new(server.into()));
        *self.servers() = vec![server.into()];
    }

    pub fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.server())
    }

    /// HTTP/1.1, where a call that times out takes its connection with it. The server's certificate has this name
    /// however it is reached.
    pub fn peer(&self) -> Peer {
        Peer {
            server_name: Some("kubernetes".into()),
            identity: self.certificate.load_full(),
            only_http1: true,
            ..Peer::of_url(Trust::clone(&self.trust.load()))
        }
    }

    pub fn server_address(&self) -> Option<Ipv4Addr> {
        self.resolved.load().as_deref().copied()
    }

    pub(crate) async fn call(&self, verb: Verb, path: &str, body: &Value) -> Result<Value> {
        let answer = self.exchange(verb, path, body, ANSWER_WAIT).await.map_err(|status| anyhow!(status.message))?;
        Ok(serde_json::from_slice(&answer)?)
    }

    async fn exchange(&self, verb: Verb, path: &str, body: &Value, within: Duration) -> Result<Bytes, Status> {
        let (method, mut headers, body) = api_client::encode(verb, body)?;
        headers.extend(self.token.clone().map(|token| (AUTHORIZATION, token)));
        let url = self.url(path).parse().map_err(|_| Status::bad_request(format!("{} is no URL", self.url(path))))?;
        let answer = self.outbound.exchange(&self.peer(), (method, url, headers), body, within, ANSWER_BYTES_MAX).await;
        let (code, _, body) = answer.map_err(|failure| Status::unavailable(failure.why()))?;
        api_client::outcome(code, body)
    }

    /// Sends the server what this process asks of its plane.
    pub(crate) fn forwarder(self: &Arc<Self>, runtime: &Handle) -> Forwarder {
        let link = Arc::clone(self);
        let runtime = runtime.clone();
        Box::new(move |request, answer| {
            let link = Arc::clone(&link);
            task::spawn_on(&runtime, async move {
                answer(link.perform(&request).await.map_or_else(Reply::failure, |body| Reply::json(200, body)))
            });
        })
    }

    async fn perform(&self, request: &Request) -> Result<Bytes, Status> {
        static CALLS: Semaphore = Semaphore::const_new(CALLS_MAX);
        let resource = request.resource().ok_or_else(Status::no_such_path)?;
        let (_turn, within) =
            if resource.plural == "leases" { (None, LEASE_WAIT) } else { (CALLS.acquire().await.ok(), ANSWER_WAIT) };
        self.exchange(request.verb, &path_of(resource), &request.body, within).await
    }
}
