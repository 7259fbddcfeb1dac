//! Reads the server's frames into the mirror, and connects again whenever they stop.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http_body_util::BodyExt;
use stead_api::Verb;
use stead_api::request::PatchType;
use stead_apiserver::Head;
use stead_json::{Value, json};
use stead_kinds::machine::{AUTHORITY, ENDPOINT, SERVER, TUNNEL};
use stead_node::feed;
use stead_pki::Pki;
use stead_store::Store;
use tokio::sync::mpsc;

use crate::config::{Config, Joined};
use crate::link::Link;
use crate::peers::PREFIX;
use crate::peers::routes::FEED;
use crate::plane_thread::PlaneHandle;

/// The server sends something every three seconds.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(500);
const FRAME_BYTES_MAX: usize = 1 << 30;
const TRIM_EVERY: Duration = Duration::from_secs(60);

pub enum News {
    FirstFrame,
    /// The server is at an earlier revision than the mirror: it was restored from a backup.
    WentBack,
    Removed,
}

pub struct Follower {
    pub link: Arc<Link>,
    pub plane: PlaneHandle,
    pub pki: Pki,
    pub dir: std::path::PathBuf,
    pub config: Config,
    pub joined: Joined,
    pub teller: mpsc::Sender<News>,
}

impl Follower {
    pub async fn run(self) {
        let mut store = Store::default();
        loop {
            let error = match self.follow(&mut store).await {
                Ok(last) => return drop(self.teller.send(last).await),
                Err(error) => error,
            };
            let meanwhile = match store.snapshot().revision() {
                0 => "containers run on, but none is started and DNS does not answer",
                _ => "pods, Services and DNS go on as last known",
            };
            let text = format!("no connection to the server ({error:#}); {meanwhile}. {}", self.advice());
            if self.plane.set_outage(Some(text.clone())) {
                tracing::warn!("{text}");
            }
            tokio::time::sleep(RETRY / self.link.switch() as u32).await;
        }
    }

    fn advice(&self) -> String {
        let pem = crate::link::identity_file::read(&self.dir).unwrap_or_default();
        match stead_pki::validity::Validity::of_pem(pem.as_bytes()).filter(|own| own.until < stead_io::clock::now()) {
            Some(own) => format!(
                "This machine's certificate expired at {}. If its clock is right, run `stead down` here, and on a server \
                 `kubectl delete node {}` and `stead token create --print-join-command`. That command brings it back with its volumes",
                own.until, self.joined.name
            ),
            None => "If the server has a new address, run `stead reconnect HOST:PORT`".into(),
        }
    }

    async fn follow(&self, store: &mut Store) -> Result<News> {
        let request = http::Request::get(self.link.url(&format!(
            "{PREFIX}{FEED}/{}?instance={}",
            self.joined.uid,
            self.config.instance().unwrap_or_default()
        )))
        .body(stead_io::client::whole(bytes::Bytes::new()))?;
        let answer = self.link.outbound.send(&self.link.peer(), request, Some(SILENCE_MAX)).await;
        let mut answer = answer.map_err(|failure| anyhow::anyhow!(failure.why()))?;
        if answer.status() == http::StatusCode::GONE {
            return Ok(News::Removed);
        }
        ensure!(answer.status() != http::StatusCode::CONFLICT, stead_kinds::machine::twin_refusal(&self.joined.name));
        ensure!(answer.status().is_success(), "it answers {}", answer.status());
        self.introduce().await?;
        let (mut line, mut trim_at) = (Vec::new(), Instant::now());
        loop {
            let piece = tokio::time::timeout(SILENCE_MAX, answer.frame())
                .await
                .ok()
                .context("it is silent")?
                .and_then(Result::ok)
                .context("it has closed the connection")?;
            for part in piece.data_ref().into_iter().flat_map(|data| data.split_inclusive(|byte| *byte == b'\n')) {
                line.extend_from_slice(part);
                ensure!(line.len() <= FRAME_BYTES_MAX, "a frame has more than {FRAME_BYTES_MAX} bytes");
                if line == b"\n" {
                    line.clear();
                    if trim_at <= Instant::now() {
                        stead_allocator::trim();
                        trim_at = Instant::now() + TRIM_EVERY;
                    }
                } else if line.ends_with(b"\n") {
                    let (frame, known): (Value, _) =
                        (serde_json::from_slice(&std::mem::take(&mut line))?, store.snapshot().revision());
                    if frame["revision"].as_u64() < Some(known) {
                        return Ok(News::WentBack);
                    }
                    self.publish(store, &frame)?;
                    if known == 0 {
                        let _ = self.teller.send(News::FirstFrame).await;
                    }
                }
            }
        }
    }

    /// Writes into the Node where this machine is now: at the address from which it reaches the server.
    async fn introduce(&self) -> Result<()> {
        let mut addresses = tokio::net::lookup_host(self.link.server()).await?;
        let server = addresses
            .find_map(|address| if let SocketAddr::V4(four) = address { Some(four) } else { None })
            .context("it has no IPv4 address")?;
        self.link.resolved.store(Some(Arc::new(*server.ip())));
        // This sends nothing; it only asks the routing table.
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect(server)?;
        let endpoint = SocketAddr::new(socket.local_addr()?.ip(), self.config.api_port).to_string();
        let annotations =
            json!({ENDPOINT: endpoint, AUTHORITY: &*self.pki.ca_pem(), TUNNEL: self.joined.wants_tunnel.to_string()});
        let patch = json!({"metadata": {"uid": self.joined.uid, "annotations": annotations}});
        self.link
            .call(Verb::Patch(PatchType::Merge), &format!("/api/v1/nodes/{}", self.joined.name), &patch)
            .await
            .map(drop)
    }

    fn publish(&self, store: &mut Store, frame: &Value) -> Result<()> {
        let before = self.plane.head();
        let keys = feed::apply(store, &before.registry, frame).context("a frame is malformed")?;
        if keys.iter().any(|key| key.kind == "nodes") {
            let servers = store.snapshot().list("nodes", "").filter(|node| node.meta.annotation(SERVER).is_some());
            let servers = servers.filter_map(|node| Some(crate::peers::remote::endpoint(node)?.to_string()));
            if let Err(error) = self.link.learn(&self.dir, servers.collect()) {
                tracing::warn!("{error:#}; the next start may not know all servers");
            }
        }
        self.plane.mirror(Head { store: store.head().clone(), ..Head::clone(&before) }, &keys);
        if self.plane.set_outage(None) {
            tracing::info!("connected to the server");
        }
        Ok(())
    }
}
