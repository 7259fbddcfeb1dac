//! Starts and stops the server.
//!
//! Start: check the machine, take the lock, listen, restore the store, create the initial objects, publish, serve, and
//! then report `ready`. No request is executed before the restored state is published. Stop: the node agents first; the
//! rest ends with the process.

use std::fs::{self, File};
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_api::User;
use stead_apiserver::{Bootstrap, Cluster};
use stead_disk::disk::{Disk, Restored};
use stead_disk::encryption::Encryption;
use stead_disk::{exported, restore};
use stead_io::files::make_dirs;
use stead_io::logging::warn;
use stead_io::{clock, task};
use stead_pki::Pki;
use stead_pki::front_proxy::FrontProxy;
use stead_pki::token;
use stead_plane::Plane;
use stead_replication::Error;
use tokio::sync::mpsc;

use crate::admin::{Admin, Containers, Down};
use crate::audit::Audit;
use crate::auth::certificates::{self, Certificates, Follow};
use crate::config::{Config, Options};
use crate::http::listen;
use crate::node::Nodes;
use crate::plane_thread::effects::Keys;
use crate::plane_thread::{self, PlaneHandle};
use crate::preflight::preflight;
use crate::servers::{self, Membership};
use crate::store::journal::Journal;
use crate::{Role, Server, settings};

/// How long the lock of a killed server may still exist: the kernel needs some time to end a large process.
const DYING_WAIT: Duration = Duration::from_secs(2);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// Runs the server until it is told to stop. Errors before it is ready are reported to the process that started it.
///
/// `follow`: updates the users' kubeconfigs.
pub fn run(options: &Options, follow: Follow) -> Result<()> {
    avoid_oom_killer();
    let mut starter = Starter::connect(options.notify.as_deref());
    let started = match Config::read(&options.data_dir) {
        Ok(Some(Config { joined: Some(_), .. })) => {
            crate::joined::start(options).map(|node| Box::new(|| node.until_stopped()) as UntilStopped)
        }
        _ => start(options, follow, &mut starter).map(|server| Box::new(|| server.until_stopped()) as UntilStopped),
    };
    match started {
        Ok(until_stopped) => {
            starter.tell("ready");
            drop(starter);
            tell_init();
            until_stopped()
        }
        Err(error) => {
            starter.tell(&format!("error {error:#}"));
            Err(error)
        }
    }
}

/// Takes the kubelet's score, which is below that of every pod. Without `CAP_SYS_RESOURCE` the kernel refuses that.
fn avoid_oom_killer() {
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", "-999") {
        tracing::debug!("the server keeps its OOM score: {error}");
    }
}

type UntilStopped = Box<dyn FnOnce() -> Result<()>>;

/// How long the response to `stead down` may take on a busy machine.
const ANSWERS_LEAVE: Duration = Duration::from_secs(10);
/// How long other connections can take to end.
const CONNECTIONS_END: Duration = Duration::from_millis(200);

/// The process that started the server and waits until it is ready.
struct Starter(Option<UnixStream>);

impl Starter {
    fn connect(name: Option<&str>) -> Starter {
        let address = name.and_then(|name| SocketAddr::from_abstract_name(name).ok());
        Starter(address.and_then(|address| UnixStream::connect_addr(&address).ok()))
    }

    fn tell(&mut self, word: &str) {
        if let Some(stream) = &mut self.0 {
            let _ = writeln!(stream, "{}", word.replace('\n', " "));
        }
    }
}

/// Notifies the init system (sd_notify) that the API is ready.
fn tell_init() {
    let Some(place) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let address = match place.as_encoded_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(&place),
    };
    let sent = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address));
    if let Err(error) = sent {
        warn(format_args!("NOTIFY_SOCKET could not be told: {error}"));
    }
}

enum PlaneThread {
    Alone(PlaneHandle, JoinHandle<()>),
    AmongServers(Membership),
}

/// A started server.
struct Running {
    /// Before the runtime, which it needs until it is dropped.
    plane: PlaneThread,
    runtime: tokio::runtime::Runtime,
    server: Arc<Server>,
    nodes: Nodes,
    down: mpsc::Receiver<Down>,
    /// Held until the process ends.
    _lock: File,
}

fn start(options: &Options, follow: Follow, starter: &mut Starter) -> Result<Running> {
    let started = Instant::now();
    let kept_nodes = || {
        Config::read(&options.data_dir)
            .ok()
            .flatten()
            .map(|kept| kept.nodes)
            .filter(|_| !rustix::process::geteuid().is_root())
    };
    let nodes_wanted = !options.no_node && options.nodes.or_else(kept_nodes) != Some(0);
    settings::check_domain(options)?;
    preflight(options, nodes_wanted)?;
    let dir = &options.data_dir;
    make_dirs(&dir.join("run"), 0o700)?;
    let lock = take_lock(dir)?;
    if nodes_wanted {
        stead_host::check_overlay(&dir.join("run"))?;
    }
    if options.notify.is_some() {
        leave_terminal(dir)?;
    }
    let runtime = new_runtime()?;
    crate::config::node_flags::check_taints_are_kept(options)?;
    let is_imported = dir.join(exported::FILE).exists();
    let own_etcd = crate::own_etcd::start::start(options, &runtime, &mut |why| {
        starter.tell(why);
        starter.tell("ready");
        tell_init();
    })?;
    let options = &match &own_etcd {
        Some(own) => Options { is_ha: true, etcd: own.options(), node_name: Some(own.name()), ..options.clone() },
        None => options.clone(),
    };
    runtime.block_on(servers::settings::prepare(options))?;
    let (config, listener) = crate::config::settle(options, nodes_wanted)?;

    crate::node::prepare_volume_disk(options, &config)?;
    let audit = Audit::open(&options.audit)?;
    let parts = PlaneParts::open(dir, &config)?;
    let thread = match config.etcd {
        Some(_) => PlaneThread::AmongServers(servers::start(&config, parts.clone(), runtime.handle())?),
        None => {
            on_own_thread(|| open_plane(&config, &parts)).map(|(plane, thread)| PlaneThread::Alone(plane, thread))?
        }
    };
    let (plane, role) = match &thread {
        PlaneThread::Alone(plane, _) => (plane, Role::Single),
        PlaneThread::AmongServers(Membership { servers, .. }) => {
            (servers.plane(), Role::OneOfSeveral { servers: Arc::clone(servers), own_etcd })
        }
    };
    let (url, pki) = (format!("https://127.0.0.1:{}", config.api_port), parts.keys.pki);
    let (server, down) = new_server(role, plane, &pki, parts.front_proxy, &url, started, audit);
    let _ = server.admin.data_dir.set(dir.clone());
    crate::plane_thread::remote_effects::start(&server, runtime.handle());
    let config = runtime.block_on(crate::machines::own_node::register(&server, config, dir))?;
    runtime.block_on(crate::machines::restored::begin_roll_call(&server, dir, is_imported))?;
    let site = runtime.block_on(options.site.apply(&server, &config, &pki))?;
    let _ = server.admin.settings.set(settings::in_force(&Options { site, ..options.clone() }, &config));
    crate::auth::oidc::start(&server, &config, runtime.handle())?;
    let certificates = Arc::new(Certificates::open(dir, &config, &pki, &crate::site::api_url(&server, &config))?);
    let _ = server.certificates.set(Arc::clone(&certificates));
    let guard = runtime.enter();
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    if config.bind_address().is_loopback() && config.nodes > 0 {
        let of_pods = listen::bind_early(config.node_ip(0), config.api_port).context("listen for the pods")?;
        task::spawn(listen::api(
            Arc::clone(&server),
            tokio::net::TcpListener::from_std(of_pods)?,
            Arc::clone(&certificates),
        ));
    }
    let admin_socket = bind_admin(dir)?;
    drop(guard);
    let mut nodes = Nodes::start(&server, &config, dir, runtime.handle(), None)?;
    nodes.serve_kubelets(&server, &certificates, runtime.handle())?;
    let guard = runtime.enter();
    crate::outbound::aggregator::start(&server);
    drop(guard);
    if config.nodes > 0 {
        crate::proxies::start(&server, dir, config.node_ip(0), config.balancer_cidrs.first().copied());
    }
    crate::registry::start(&server, dir, runtime.handle());
    task::spawn_on(runtime.handle(), certificates::keep(Arc::clone(&certificates), Arc::downgrade(&server), follow));
    if let Role::OneOfSeveral { servers, own_etcd } = &server.role {
        task::spawn_on(
            runtime.handle(),
            Arc::clone(servers).follow_keys(Arc::clone(&server), Arc::clone(&certificates)),
        );
        if let Some(own) = own_etcd {
            task::spawn_on(
                runtime.handle(),
                crate::own_etcd::keeper::run(Arc::clone(own), Arc::clone(&server), Arc::clone(servers)),
            );
        }
    }
    task::spawn_on(runtime.handle(), listen::api(Arc::clone(&server), listener, certificates));
    if config.nodes > 0 {
        crate::site::holder::start(&server, &config, runtime.handle());
    }
    task::spawn_on(runtime.handle(), listen::admin(Arc::clone(&server), admin_socket));
    tracing::info!("the API server listens on {url}");
    Ok(Running { plane: thread, runtime, server, nodes, down, _lock: lock })
}

/// What a control plane needs of the data directory besides the store.
#[derive(Clone)]
pub(crate) struct PlaneParts {
    pub dir: PathBuf,
    pub keys: Keys,
    pub front_proxy: Arc<FrontProxy>,
    pub encryption: Option<Arc<Encryption>>,
}

impl PlaneParts {
    pub fn open(dir: &Path, config: &Config) -> Result<PlaneParts> {
        let pki = Pki::open(&dir.join("pki"))?;
        let signer = Arc::new(token::Signer::new(&pki.token_key, cluster(config, &pki).issuer())?);
        Ok(PlaneParts {
            dir: dir.into(),
            keys: Keys { pki, signer },
            front_proxy: Arc::new(FrontProxy::open(&dir.join("pki"))?),
            encryption: config.encryption()?,
        })
    }
}

/// What the main thread allocates stays in pages that no other thread can fill. Those of a thread that has ended pass to the others.
fn on_own_thread<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("start".into()).spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Opens the store and creates the control plane with its initial objects.
pub(crate) fn open_plane(config: &Config, parts: &PlaneParts) -> Result<(PlaneHandle, JoinHandle<()>)> {
    let PlaneParts { dir, keys, front_proxy, encryption } = parts.clone();
    stead_backup::checkpoint::check_no_reset(&dir)?;
    let store = dir.join("store");
    if !store.exists() && dir.join("store.redb").exists() {
        bail!("{} was written by an older Stead: start it with that one, or `stead delete` it", dir.display());
    }
    exported::import(&dir, encryption.as_ref())?;
    let (mut disk, Restored { revision, records }) = Disk::open(&store, encryption)?;
    let cluster = cluster(config, &keys.pki);
    let registry = Plane::kinds_of(revision, &records)?;
    let snapshot = restore::snapshot(revision, records, &registry)?;
    let mut restored =
        Plane::of_snapshot(config.controllers()?.leak(), stead_io::random::number()?, cluster, registry, snapshot);
    let first = restored.bootstrap(clock::now(), &facts(config, &front_proxy));
    if let Err(error) = Journal::commit(&mut disk, &first) {
        // On a full disk the server has to start, so that something can be deleted.
        ensure!(disk.reopen().is_ok() && disk.make_room(&first, &error), error);
        Journal::commit(&mut disk, &first)?;
    }
    Ok(plane_thread::start(plane_thread::Start {
        plane: restored,
        first,
        journal: Box::new(disk),
        keys,
        runs_pods: config.nodes > 0,
    })?)
}

/// The facts that the control plane's decisions depend on.
pub(crate) fn cluster(config: &Config, pki: &Pki) -> Cluster {
    Cluster {
        service_cidr: config.service_cidr,
        pod_cidr: config.pod_cidr,
        service_cidr_v6: config.ipv6.map(|ranges| ranges.services),
        balancer_cidrs: match config.nodes {
            // Nothing would answer there.
            0 => Vec::new(),
            _ => config.balancer_cidrs.clone(),
        },
        node_ports: 30000..=32767,
        has_service_accounts: config.controllers().is_ok_and(|all| {
            all.iter().any(|one| one.name == stead_control::controllers::cluster::namespace::CONTROLLER.name)
        }),
        domain: config.domain.clone(),
        ca_pem: pki.ca_pem().to_string(),
    }
}

/// The facts in the initial objects.
pub(crate) fn facts(config: &Config, front_proxy: &FrontProxy) -> Bootstrap {
    Bootstrap {
        api_address: api_address(config),
        more_api_addresses: Vec::new(),
        listen_addresses: Vec::from_iter(config.public_listen_address()),
        api_port: config.api_port,
        dns_ip: config.dns_ip,
        front_proxy_ca: front_proxy.ca_pem().to_string(),
        tells_usage: config.nodes > 0,
    }
}

/// Has the leader update the objects that name the CAs and the API's address.
pub(crate) fn update_facts(server: &Server, config: &Config, pki: &Pki) {
    match server.role.servers() {
        Some(servers) => servers.renewed(),
        None => server.plane.renewed(cluster(config, pki), facts(config, &server.front_proxy)),
    }
}

/// Replaces this process by a new one with the same flags. Containers run on.
pub(crate) fn start_anew() -> anyhow::Error {
    std::process::Command::new("/proc/self/exe").arg0("stead").args(std::env::args_os().skip(1)).exec().into()
}

pub(crate) fn new_runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .on_thread_park(stead_allocator::follow_trim)
        .enable_all()
        .build()?)
}

/// The state that connections and agents share, and the channel for `stead down`.
pub(crate) fn new_server(
    role: Role,
    plane: &PlaneHandle,
    pki: &Pki,
    front_proxy: Arc<FrontProxy>,
    url: &str,
    started: Instant,
    audit: Option<Arc<Audit>>,
) -> (Arc<Server>, mpsc::Receiver<Down>) {
    let (down, is_down) = mpsc::channel(1);
    let server = Server {
        role,
        plane: plane.clone(),
        signer: token::Signer::new(&pki.token_key, plane.head().issuer.clone())
            .unwrap_or_else(|error| panic!("the key was made by Pki::open: {error}")),
        anonymous: Arc::new(User::anonymous()),
        administrator: Arc::new(administrator()),
        admin: Admin {
            started,
            url: url.to_owned(),
            data_dir: OnceLock::new(),
            settings: OnceLock::new(),
            down,
            connections: Arc::default(),
        },
        hosts: OnceLock::new(),
        activities: OnceLock::new(),
        ends: crate::http::streams::Ends::default(),
        audit,
        outbound: stead_io::client::Outbound::default(),
        front_proxy,
        extensions: crate::outbound::aggregator::Extensions::default(),
        metrics: crate::metrics::Metrics::default(),
        fairness: crate::fairness::Fairness::follow(plane),
        meter: crate::node::metrics_api::Meter::default(),
        redirects: Arc::default(),
        ingress_metrics: Arc::default(),
        reserved: Arc::default(),
        machines: crate::machines::Machines::default(),
        site: Default::default(),
        certificates: OnceLock::new(),
        oidc: OnceLock::new(),
    };
    (Arc::new(server), is_down)
}

impl Running {
    /// Waits for `stead down` or a signal, then stops in order.
    fn until_stopped(mut self) -> Result<()> {
        let failed = async {
            match &self.plane {
                PlaneThread::AmongServers(membership) => membership.servers.failed().await,
                PlaneThread::Alone(..) => std::future::pending().await,
            }
        };
        let down = self.runtime.block_on(async {
            tokio::select! {
                down = told_to_stop(&mut self.down) => Ok(down?),
                never = crate::plane_thread::follow_trims() => match never {},
                // After `stead recover` on another server, a new start finds its way back.
                why = failed => Err(if self.server.role.own_etcd().is_some() && why == Error::WentBack.to_string() { start_anew() } else { anyhow::anyhow!(why) }),
            }
        })?;
        // Init systems restart the server with a signal, so containers keep running. Only `stead down` stops them.
        let containers = down.as_ref().map_or(Containers::Keep, |down| down.containers);
        tracing::info!(
            "the server stops, {} its containers",
            if containers == Containers::Keep { "without" } else { "with" }
        );
        self.runtime.block_on(self.server.site.hand_over(containers));
        let (stopped, own_etcd) = (self.nodes.stop(containers), self.server.role.own_etcd());
        if let Some(own) = own_etcd {
            self.runtime.block_on(crate::own_etcd::keeper::prepare_stop(own, &self.server));
        }
        match self.plane {
            PlaneThread::AmongServers(membership) => drop(membership),
            PlaneThread::Alone(plane, thread) => {
                plane.stop();
                let _ = thread.join();
            }
        }
        if let Some(own) = own_etcd {
            own.stop();
        }
        finish(self.runtime, down, stopped)
    }
}

/// Waits for `stead down`, or for a signal, which gives `None`.
pub(crate) async fn told_to_stop(down: &mut mpsc::Receiver<Down>) -> std::io::Result<Option<Down>> {
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    let mut interrupt = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
    Ok(tokio::select! {
        down = down.recv() => down,
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
    })
}

/// Answers `stead down` and ends the connections.
pub(crate) fn finish(runtime: tokio::runtime::Runtime, down: Option<Down>, stopped: Result<()>) -> Result<()> {
    if let Some(down) = down {
        let _ = down.done.send(stopped.as_ref().map_err(|error| format!("{error:#}")).copied());
        let answers = async { tokio::time::timeout(ANSWERS_LEAVE, down.connections.write()).await.is_ok() };
        runtime.block_on(answers);
    }
    runtime.shutdown_timeout(CONNECTIONS_END);
    stopped
}

/// Takes the lock of the data directory. The kernel releases it however the process ends.
pub(crate) fn take_lock(dir: &Path) -> Result<File> {
    let path = dir.join("lock");
    let lock = File::options().create(true).truncate(false).read(true).write(true).mode(0o600).open(&path)?;
    // Earlier versions allowed every user to open the file, and so to take the lock.
    let _ = lock.set_permissions(fs::Permissions::from_mode(0o600));
    let until = Instant::now() + DYING_WAIT;
    while lock.try_lock().is_err() {
        if Instant::now() < until {
            std::thread::sleep(LOCK_PAUSE);
            continue;
        }
        bail!("a cluster runs in {} already: `stead status` tells about it, `stead down` stops it", dir.display());
    }
    Ok(lock)
}

/// Starts a new session, and redirects the output to the log.
pub(crate) fn leave_terminal(dir: &Path) -> Result<()> {
    let log = File::options().create(true).append(true).mode(0o600).open(dir.join("stead.log"))?;
    let _ = log.set_permissions(fs::Permissions::from_mode(0o600));
    rustix::stdio::dup2_stdout(&log)?;
    rustix::stdio::dup2_stderr(&log)?;
    let _ = rustix::process::setsid();
    Ok(())
}

pub(crate) fn bind_admin(dir: &Path) -> Result<tokio::net::UnixListener> {
    let path = dir.join("run/api.sock");
    let _ = fs::remove_file(&path);
    // By file descriptor: a socket's path is limited to 107 bytes, which a data directory may exceed.
    let run = File::open(dir.join("run"))?;
    let short = format!("/proc/self/fd/{}/api.sock", run.as_raw_fd());
    let listener = tokio::net::UnixListener::bind(short).with_context(|| format!("listen on {}", path.display()))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

fn administrator() -> User {
    User {
        name: "kubernetes-admin".into(),
        groups: vec!["system:masters".into(), "system:authenticated".into()],
        ..User::default()
    }
}

/// The address of the API for pods: that of the first node, or loopback without nodes.
fn api_address(config: &Config) -> Ipv4Addr {
    if config.nodes == 0 { Ipv4Addr::LOCALHOST } else { config.node_ip(0) }
}
