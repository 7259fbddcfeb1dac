//! Connects the crate `transfer-io` to this process: its objects, its nodes and the other machines.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Shutdown};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use anyhow::{Context, Result, ensure};
use http::Response;
use http::request::Parts;
use ring::hmac;
use stead_api::{Key, Object, Request, Status, Verb};
use stead_client::routes::sessions::volume_session_in;
use stead_control::names::{NODE, VOLUME};
use stead_host::Host;
use stead_json::{Value, json};
use stead_kinds::machine::has_joined;
use stead_kinds::persistentvolume::replicas::{Replicas, is_replicated};
use stead_pki::Pki;
use stead_store::Snapshot;
use stead_transfer_io::replicas::Keeper;
use stead_transfer_io::repository::{access_for_volume, fill_volume};
use stead_transfer_io::{Route, Server as _, Transfers};
use tokio::runtime::Handle;

use crate::Server;
use crate::bodies::Out;
use crate::config::Config;
use crate::mailbox::Mailbox;
use crate::peers::routes::VOLUME_SECRETS;
use crate::peers::{PREFIX, Remote, pipe, remote};
use crate::plane_thread::{Answer, PlaneHandle};

/// The secret of a volume that waits for a backup. That of a replicated one is named by its term.
const REPOSITORY: &str = "repository";
/// DRBD takes 63 characters.
const SECRET_BYTES: usize = 24;

pub struct Volumes {
    server: Weak<Server>,
    plane: PlaneHandle,
    hosts: BTreeMap<String, Arc<Host>>,
    data_dir: PathBuf,
    runtime: Handle,
    transfers: Arc<Transfers>,
}

/// Dropping this ends the threads of the replicas. On a single machine it never wakes.
pub struct ReplicaThread {
    is_stopping: Arc<Mailbox<bool>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for ReplicaThread {
    fn drop(&mut self) {
        self.is_stopping.tell(|is_stopping| *is_stopping = true);
        self.thread.take().map(JoinHandle::join);
    }
}

pub fn start(server: &Arc<Server>, config: &Config, data_dir: &Path, runtime: &Handle) -> Result<ReplicaThread> {
    let plane = server.plane.clone();
    let hosts = server.hosts.get().cloned().unwrap_or_default();
    let volumes = Arc::new(Volumes {
        server: Arc::downgrade(server),
        plane,
        hosts,
        data_dir: data_dir.into(),
        runtime: runtime.clone(),
        transfers: Arc::default(),
    });
    let _ = server.machines.volumes.set(Arc::clone(&volumes));
    let transfers = Arc::clone(&volumes.transfers);
    server.plane.listen(Box::new(move |_, keys| {
        if keys.iter().any(|key| stead_transfer::jobs::KINDS.contains(&key.kind)) {
            transfers.jobs.wake();
        }
    }));
    let is_stopping = Arc::new(Mailbox::<bool>::default());
    if config.nodes == 0 {
        return Ok(ReplicaThread { is_stopping, thread: None });
    }
    let teller = Arc::clone(&is_stopping);
    let inbox = Arc::clone(&is_stopping);
    let mut keeper = Keeper::new(volumes, config.node_name(0));
    server.plane.listen(Box::new(move |head, keys| {
        let matters = |key: &Key| {
            [NODE, VOLUME].contains(&key.kind)
                && head.store.snapshot.get(key).is_some_and(|one| has_joined(one) || is_replicated(one))
        };
        if keys.iter().any(matters) {
            teller.tell(|_| {});
        }
    }));
    let thread = stead_io::vital_thread::spawn("replicas", move || while inbox.take(keeper.update()) != Some(true) {})?;
    Ok(ReplicaThread { is_stopping, thread: Some(thread) })
}

pub fn of(server: &Server) -> Result<Arc<Volumes>, Status> {
    server.machines.volumes.get().cloned().ok_or_else(|| Status::unavailable("the node is starting"))
}

pub fn serve_session(server: &Server, route: Route, parts: Parts) -> Result<Response<Out>, Status> {
    let volumes: Arc<dyn stead_transfer_io::Server> = of(server)?;
    pipe::accept(parts, move |socket| stead_transfer_io::serve_session(&volumes, route, socket))
}

/// The route and the node in the path with which a command asks for a session.
pub fn session_in(path: &str) -> Option<(Route, &str)> {
    let (route, node) = volume_session_in(path)?;
    Some((Route::named(route)?, node))
}

/// Gives a command of this machine a session with the machine of a node.
pub async fn serve_command(server: &Server, route: Route, node: &str, parts: Parts) -> Result<Response<Out>, Status> {
    server.role.catch_up().await?;
    if Remote::find(server, node).is_none() {
        return serve_session(server, route, parts);
    }
    let far = connect(server, node, route).await.map_err(|error| Status::unavailable(format!("{error:#}")))?;
    let far = far.ok_or_else(Status::no_such_path)?;
    pipe::accept(parts, move |near| {
        std::thread::scope(|scope| {
            scope.spawn(|| pass_on(&near, &far));
            pass_on(&far, &near);
        });
        Ok(())
    })
}

/// Both ends notice an error by the end of their connection.
pub(crate) fn pass_on(mut from: &UnixStream, mut to: &UnixStream) {
    let _ = std::io::copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Both);
}

/// A node that is no other machine is looked for on this one.
async fn connect(server: &Server, node: &str, route: Route) -> Result<Option<UnixStream>> {
    if let Some(why) = bar_from_transfers(server, node) {
        anyhow::bail!(why);
    }
    if let Some(remote) = Remote::find(server, node) {
        let url = remote.url(&format!("{PREFIX}{}", route.name()));
        return pipe::open_if_served(&server.outbound, &remote.peer, &url).await;
    }
    let (near, far) = UnixStream::pair()?;
    let volumes: Arc<dyn stead_transfer_io::Server> = of(server)?;
    std::thread::Builder::new()
        .name("volumes".into())
        .spawn(move || stead_transfer_io::serve_session(&volumes, route, far))?;
    Ok(Some(near))
}

/// Orders and the secrets of volumes are the two ways in which a machine gets the key of a repository.
fn bar_from_transfers(server: &Server, node: &str) -> Option<String> {
    stead_kinds::machine::bar_from_transfers(server.plane.head().store.snapshot.find(NODE, "", node)?)
}

/// A node gets a secret only while one of its own volumes needs it.
pub fn secret_for(server: &Server, node: &str, volume: &str, what: &str) -> Result<Value, Status> {
    let volumes = of(server)?;
    let head = server.plane.head();
    let is_its = |volume: &&Arc<Object>| match what {
        REPOSITORY => stead_node::node_of_directory(volume).as_deref() == Some(node),
        _ => Replicas::of(volume).is_some_and(|replicas| replicas.is_member(node)),
    };
    head.store.snapshot.find(VOLUME, "", volume).filter(is_its).ok_or_else(Status::no_such_path)?;
    if let Some(why) = bar_from_transfers(server, node).filter(|_| what == REPOSITORY) {
        return Err(Status::unavailable(why));
    }
    volumes.secret(volume, what).map_err(|error| Status::unavailable(format!("{error:#}")))
}

impl Volumes {
    fn server(&self) -> Result<Arc<Server>> {
        self.server.upgrade().context("the server is shutting down")
    }

    fn secret(&self, volume: &str, what: &str) -> Result<Value> {
        if let Some(link) = self.server()?.role.link() {
            return self.runtime.block_on(link.call(
                Verb::Get,
                &format!("{PREFIX}{VOLUME_SECRETS}/{volume}/{what}"),
                &Value::Null,
            ));
        }
        let snapshot = self.snapshot();
        let volume = snapshot.find(VOLUME, "", volume).context("the volume is gone")?;
        if what == REPOSITORY {
            return Ok(stead_json::to_value(&access_for_volume(&snapshot, volume)?)?);
        }
        let replicas = Replicas::of(volume).context("the volume has no replicas")?;
        ensure!(replicas.term.to_string() == what, "the volume has other replicas by now");
        // All servers have this key.
        let key = hmac::Key::new(hmac::HMAC_SHA256, &Pki::open(&self.data_dir.join("pki"))?.token_key);
        let secret = hmac::sign(&key, format!("replicas {} {} {what}", volume.meta.uid, replicas.id).as_bytes());
        Ok(json!(secret.as_ref()[..SECRET_BYTES].iter().map(|byte| format!("{byte:02x}")).collect::<String>()))
    }

    pub fn fill_from_repository(&self, host: &Host, volume: &Object, to: &Path) -> Result<()> {
        fill_volume(
            self,
            host,
            &serde_json::from_slice(&self.secret(&volume.key.name, REPOSITORY)?.to_bytes())?,
            volume,
            to,
        )
    }
}

fn wait_for_reply(ask: impl FnOnce(Answer)) -> Result<()> {
    let (sender, reply) = sync_channel(1);
    ask(Box::new(move |reply| drop(sender.send(reply))));
    reply
        .recv()
        .context("the server is shutting down")?
        .status()
        .map_or(Ok(()), |refusal| Err(anyhow::anyhow!("{}", refusal.message)))
}

impl stead_transfer_io::Server for Volumes {
    fn snapshot(&self) -> Snapshot {
        self.plane.head().store.snapshot.clone()
    }

    fn leads(&self) -> bool {
        !self.plane.is_following()
    }

    fn write_as_leader(&self, request: Request) -> Result<()> {
        wait_for_reply(|answer| self.plane.ask(request, answer))
    }

    fn write(&self, request: Request) -> Result<()> {
        wait_for_reply(|answer| self.plane.ask_leader(request, answer))
    }

    fn hosts(&self) -> &BTreeMap<String, Arc<Host>> {
        &self.hosts
    }

    fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    fn copy_settings(&self, to: &Path) -> Result<()> {
        crate::config::copy_settings(&self.data_dir, to)
    }

    fn fetch_image(&self, image: &str) -> Result<()> {
        let own = self.hosts.values().next().context("this server has no node")?;
        crate::peers::images::fetch_for_sandbox(&self.server()?, &self.runtime, own, image)
    }

    fn connect(&self, node: &str, route: Route) -> Result<Option<UnixStream>> {
        self.runtime.block_on(connect(&*self.server()?, node, route))
    }

    fn transfers(&self) -> &Transfers {
        &self.transfers
    }

    fn address_of(&self, node: &str) -> Option<Ipv4Addr> {
        let node = self.snapshot().find(NODE, "", node)?.clone();
        if has_joined(&node) {
            Some(*remote::endpoint(&node)?.ip())
        } else {
            self.server().ok()?.role.link()?.server_address()
        }
    }

    fn replica_secret(&self, volume: &str, term: u64) -> Result<String> {
        self.secret(volume, &term.to_string())?
            .as_str()
            .map(str::to_owned)
            .context("the server's answer is not understood")
    }
}
