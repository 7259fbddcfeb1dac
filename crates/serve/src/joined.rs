//! The process on a machine that has joined: the node, Service rules and DNS of a server, around a mirror in place of
//! the control plane.
//!
//! Guarantees: the mirror is in memory only. So after a restart nothing is started from objects that may be outdated:
//! the process waits for the server, while its containers run on.

pub mod as_server;
mod follow;
mod identity;
mod membership;
pub mod port;
pub mod returning;

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_apiserver::{Head, Issuer};
use stead_io::task;
use stead_pki::Pki;
use stead_pki::front_proxy::FrontProxy;
use tokio::sync::mpsc;

use self::follow::News;
pub use self::membership::{Invitation, join, leave, new_token, reconnect};
pub(crate) use self::membership::{prepare_directory, sign_in};
use crate::config::neighbours::Neighbours;
use crate::config::{Config, Options, flags, node_flags};
use crate::down::{Containers, Down};
use crate::http::listen;
use crate::link::Link;
use crate::machines::REMOVED_GRACE;
use crate::machines::taken_out::{self, WayBack};
use crate::nodes::Nodes;
use crate::plane_thread::PlaneHandle;
use crate::{Role, Server, settings};

/// How long a start waits for the server before it reports that the process runs.
const FIRST_FRAME_WAIT: Duration = Duration::from_secs(3);

pub(crate) struct Running {
    runtime: tokio::runtime::Runtime,
    server: Arc<Server>,
    config: Config,
    dir: PathBuf,
    nodes: Option<Nodes>,
    kubelet_certificate: Arc<port::Port>,
    news: mpsc::Receiver<News>,
    down: mpsc::Receiver<Down>,
    _lock: File,
}

pub(crate) fn start(options: &Options) -> Result<Running> {
    let dir = &options.data_dir;
    crate::preflight::preflight(options, true)?;
    stead_io::files::make_dirs(&dir.join("run"), 0o700)?;
    let lock = crate::process::take_lock(dir)?;
    if options.notify.is_some() {
        crate::process::leave_terminal(dir)?;
    }
    let config = settle(options)?;
    returning::finish(dir, &config)?;
    crate::node::prepare_volume_disk(options, &config)?;
    let listener = crate::process::bind_api(config.bind_address(), config.api_port)?;
    // For the kubelet's endpoints at the node's own address. Set after binding, so that a port in use is still refused.
    rustix::net::sockopt::set_socket_reuseport(&listener, true)?;
    let joined = config.joined.as_ref().context("this machine has not joined")?;
    let pki = Pki::open(&dir.join("pki"))?;
    let link = Arc::new(Link::open(dir, joined)?);
    let runtime = crate::process::new_runtime()?;
    let empty = Head {
        store: Default::default(),
        registry: stead_kinds::Registry::with([]).into(),
        issuer: Issuer::of_domain(&config.domain),
    };
    let (plane, _) = PlaneHandle::new(empty, 0, true);
    let (server, down) = crate::server::new_server(
        Role::Joined(Arc::clone(&link)),
        &plane,
        &pki,
        Arc::new(FrontProxy::open(&dir.join("pki"))?),
        &link.url(""),
        Instant::now(),
        None,
    );
    let _ = server
        .admin
        .settings
        .set(settings::in_force(options, &config).into_iter().filter(|(flag, _)| is_for_nodes(flag)).collect());
    let _ = server.admin.data_dir.set(dir.clone());
    plane.set_outage(Some("waiting for the server".into()));
    plane.set_following(true);
    plane.forward_through(link.forwarder(runtime.handle()));

    let guard = runtime.enter();
    let (teller, news) = mpsc::channel(1);
    listener.set_nonblocking(true)?;
    let kubelet_certificate = Arc::new(port::Port::open(&pki, &joined.authority)?);
    let port = Arc::new(port::Port::open(&pki, &joined.caller_authority)?);
    task::spawn_on(
        runtime.handle(),
        listen::api(Arc::clone(&server), tokio::net::TcpListener::from_std(listener)?, port),
    );
    task::spawn_on(runtime.handle(), listen::admin(Arc::clone(&server), crate::process::bind_admin(dir)?));
    task::spawn_on(
        runtime.handle(),
        identity::keep(Arc::clone(&link), dir.clone(), plane.clone(), Arc::clone(&kubelet_certificate)),
    );
    task::spawn_on(
        runtime.handle(),
        follow::Follower { link, plane, pki, dir: dir.clone(), config: config.clone(), joined: joined.clone(), teller }
            .run(),
    );
    drop(guard);

    let mut running = Running {
        runtime,
        server,
        config,
        dir: dir.clone(),
        nodes: None,
        kubelet_certificate,
        news,
        down,
        _lock: lock,
    };
    if let Ok(Some(news)) =
        running.runtime.block_on(async { tokio::time::timeout(FIRST_FRAME_WAIT, running.news.recv()).await })
    {
        running.take(news)?;
    }
    Ok(running)
}

/// Refuses the flags that only a server has.
pub fn check_flags(options: &Options) -> Result<()> {
    let dir = &options.data_dir;
    if let Some(flag) = settings::of_options(options).into_keys().find(|flag| !is_for_nodes(flag)) {
        bail!("{flag} is for the server: {} belongs to a machine that has joined another", dir.display());
    }
    ensure!(options.api_port != Some(0), "a machine that has joined needs a fixed --api-port");
    Ok(())
}

fn settle(options: &Options) -> Result<Config> {
    let dir = &options.data_dir;
    check_flags(options)?;
    let neighbours = Neighbours::of_machine()?;
    ensure!(
        Config::load(dir)?.is_some(),
        "{} is a copy of another node's directory, and cannot run beside it",
        dir.display()
    );
    node_flags::check_taints_are_kept(options)?;
    let config = Config::settle(options, &[], "")?;
    config.save(dir)?;
    neighbours.add(&config, dir)?;
    Ok(config)
}

impl Running {
    pub fn until_stopped(mut self) -> Result<()> {
        let down = loop {
            let event = self.runtime.block_on(async {
                tokio::select! {
                    down = crate::down::told_to_stop(&mut self.down) => Ok(down),
                    Some(news) = self.news.recv() => Err(news),
                }
            });
            match event {
                Ok(down) => break down?,
                Err(news) => self.take(news)?,
            }
        };
        let containers = down.as_ref().map_or(Containers::Keep, |down| down.containers);
        self.runtime.block_on(self.server.site.hand_over(containers));
        let stopped = self.stop(containers);
        crate::down::finish(self.runtime, down, stopped)
    }

    fn take(&mut self, news: News) -> Result<()> {
        match news {
            News::FirstFrame => {
                taken_out::forget(&self.dir);
                let nodes = self.nodes.insert(Nodes::start(
                    &self.server,
                    &self.config,
                    &self.dir,
                    self.runtime.handle(),
                    None,
                )?);
                nodes.serve_kubelets(&self.server, &self.kubelet_certificate, self.runtime.handle())?;
                crate::proxies::start(
                    &self.server,
                    &self.dir,
                    self.config.node_ip(0),
                    self.config.balancer_cidrs.first().copied(),
                );
                crate::site::holder::start(&self.server, &self.config, self.runtime.handle());
                tracing::info!("this machine is a node of {}", self.server.admin.url);
                Ok(())
            }
            // Agent, rules and DNS all count on revisions that grow.
            News::WentBack => Err(crate::process::start_anew()),
            News::Removed => {
                self.stop(Containers::Stop { within: Some(REMOVED_GRACE) })?;
                bail!(taken_out::note(&self.dir, WayBack::JoinAsNode))
            }
        }
    }

    fn stop(&mut self, containers: Containers) -> Result<()> {
        match (&mut self.nodes, containers) {
            (Some(nodes), _) => nodes.stop(containers),
            (None, Containers::Keep) => Ok(()),
            (None, Containers::Stop { .. }) => crate::node::sweep(&self.dir),
        }
    }
}

fn is_for_nodes(flag: &str) -> bool {
    flags::named(flag).is_ok_and(|flag| flag.is_for_nodes)
}
