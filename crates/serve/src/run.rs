//! Starts and stops the server.
//!
//! Start: check the machine, take the lock, listen, restore the store, create the initial objects, publish, serve, and
//! then report `ready`. No request is executed before the restored state is published. Stop: the node agents first; the
//! rest ends with the process.

use std::fs::File;
use std::io::Write;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::{Context, Result};
use stead_io::files::make_dirs;
use stead_io::logging::warn;
use stead_io::task;
use stead_store_disk::exported;
use stead_store_etcd::Error;
use tokio::sync::mpsc;

use crate::audit::Audit;
use crate::auth::certificates::{self, Certificates, Follow};
use crate::config::{Config, Options};
use crate::down::{Containers, Down, finish, told_to_stop};
use crate::http::listen;
use crate::machines::taken_out::TakenOut;
use crate::nodes::Nodes;
use crate::plane_parts::{PlaneParts, open_plane};
use crate::plane_thread::PlaneHandle;
use crate::preflight::preflight;
use crate::process::{bind_admin, leave_terminal, new_runtime, start_anew, take_lock};
use crate::server::new_server;
use crate::servers::{self, Membership};
use crate::{Role, Server, recovery, settings};

/// Runs the server until it is told to stop. Errors before it is ready are reported to the process that started it.
///
/// `follow`: updates the users' kubeconfigs.
pub fn run(options: &Options, follow: Follow) -> Result<()> {
    set_oom_score(&options.data_dir);
    stead_io::clock::keep_steady();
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
        // After a failure the init system would start it again without end.
        Err(error) if error.is::<TakenOut>() && options.notify.is_none() && crate::process::is_service() => {
            tracing::warn!("{error}");
            tell_init();
            Ok(())
        }
        Err(error) => {
            starter.tell(&format!("error {error:#}"));
            Err(error)
        }
    }
}

/// Takes the kubelet's score, which is below that of every pod. Without `CAP_SYS_RESOURCE` the kernel refuses that.
/// A sandbox and its pods are the first that the kernel kills.
fn set_oom_score(dir: &Path) {
    let score = if stead_io::user::is_sandbox(dir) { "1000" } else { "-999" };
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", score) {
        tracing::debug!("the server keeps its OOM score: {error}");
    }
}

type UntilStopped = Box<dyn FnOnce() -> Result<()>>;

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
    crate::preflight::enter_if_rootless(options)?;
    let nodes_wanted = crate::preflight::wants_nodes(options);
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
    let watched = crate::alerts::start(dir, crate::admin::problems::RULES)?;
    let runtime = new_runtime()?;
    crate::config::node_flags::check_taints_are_kept(options)?;
    let is_imported = dir.join(exported::FILE).exists();
    if nodes_wanted {
        recovery::shared_storage::refuse_beside_original(dir)?;
    }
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

    crate::joined::returning::finish(dir, &config)?;
    crate::node::prepare_volume_disk(options, &config)?;
    let audit = Audit::open_or_resume(&options.audit, dir)?;
    let parts = PlaneParts::open(dir, &config)?;
    let thread = match config.etcd {
        Some(_) => {
            PlaneThread::AmongServers(servers::start(&config, parts.clone(), own_etcd.clone(), runtime.handle())?)
        }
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
    let url = format!("https://127.0.0.1:{}", config.api_port);
    let pki = parts.keys.pki;
    let (server, down) = new_server(role, plane, &pki, parts.front_proxy, &url, started, audit);
    let _ = server.admin.data_dir.set(dir.clone());
    crate::remote_effects::start(&server, runtime.handle());
    let timeline = runtime.block_on(recovery::timeline::announce(&server, dir))?;
    if server.role.servers().is_some() && server.role.own_etcd().is_none() {
        // Only the objects tell on which timeline an etcd of the user is.
        if let Some(rival) = runtime.block_on(recovery::rivals::find(dir))? {
            anyhow::bail!(rival.objection());
        }
    }
    let config = match runtime.block_on(crate::machines::own_node::register(&server, config.clone(), options)) {
        Err(error) if error.is::<TakenOut>() => {
            stay_out(&server, &config, dir, &runtime)?;
            return Err(error);
        }
        registered => registered?,
    };
    runtime.block_on(crate::machines::restored::begin_roll_call(&server, dir, is_imported))?;
    runtime.block_on(recovery::renewal::renew_if_copied(&server, &config, dir))?;
    runtime.block_on(crate::audit_lapse::record(&server, &options.audit, dir));
    let site = runtime.block_on(options.site.apply(&server, &config, &pki))?;
    let _ = server.admin.settings.set(settings::in_force(&Options { site, ..options.clone() }, &config));
    crate::auth::oidc::start(&server, &config, runtime.handle())?;
    let certificates = Arc::new(Certificates::open(dir, &config, &pki, &crate::site::api_url(&server, &config))?);
    let _ = server.certificates.set(Arc::clone(&certificates));
    let guard = runtime.enter();
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let is_rootless = stead_host::rootless::is_inside();
    if is_rootless
        && config.sandbox.is_none()
        && config.nodes > 0
        && let Err(error) = crate::admin::forwards::start(dir, config.node_ip(0))
    {
        tracing::warn!("open the ports of Ingresses and Services on localhost: {error:#}");
    }
    if (is_rootless || config.bind_address().is_loopback()) && config.nodes > 0 {
        let address = if is_rootless { std::net::Ipv4Addr::UNSPECIFIED } else { config.node_ip(0) };
        let of_pods = listen::bind_early(address, config.api_port).context("listen for the pods")?;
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
            let judge = recovery::dispute::judge(dir, &config);
            task::spawn_on(
                runtime.handle(),
                crate::own_etcd::keeper::run(Arc::clone(own), Arc::clone(&server), Arc::clone(servers), judge),
            );
        }
    }
    task::spawn_on(runtime.handle(), listen::api(Arc::clone(&server), listener, certificates));
    if config.nodes > 0 {
        task::spawn_on(runtime.handle(), crate::machines::server_marks::keep(Arc::clone(&server), config.clone()));
        crate::site::holder::start(&server, &config, runtime.handle());
    }
    task::spawn_on(runtime.handle(), crate::fills::keep(Arc::clone(&server)));
    task::spawn_on(runtime.handle(), crate::sandboxes::sweep(dir.clone()));
    task::spawn_on(runtime.handle(), listen::admin(Arc::clone(&server), admin_socket));
    task::spawn_on(runtime.handle(), recovery::rivals::watch(Arc::clone(&server), dir.clone(), timeline));
    task::spawn_on(runtime.handle(), recovery::restore_notes::keep(Arc::clone(&server), dir.clone()));
    recovery::given_up::save_in_background(&server, &config, dir);
    let _ = watched.set(Arc::downgrade(&server));
    tracing::info!("the API server listens on {url}");
    Ok(Running { plane: thread, runtime, server, nodes, down, _lock: lock })
}

/// Does what a server that was taken out in its absence has missed.
fn stay_out(server: &Server, config: &Config, dir: &Path, runtime: &tokio::runtime::Runtime) -> Result<()> {
    if let Role::OneOfSeveral { servers, own_etcd: Some(etcd) } = &server.role {
        let judge = recovery::dispute::judge(dir, config);
        runtime.block_on(crate::own_etcd::keeper::finish_departure(etcd, server, servers, &judge));
        recovery::given_up::save_all(server, config, dir);
    }
    if crate::config::has_remains(config) {
        crate::node::sweep(dir)?;
    }
    Ok(())
}

/// What the main thread allocates stays in pages that no other thread can fill. Those of a thread that has ended pass
/// to the others.
fn on_own_thread<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("start".into()).spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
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
        let stopped = self.nodes.stop(containers);
        let own_etcd = self.server.role.own_etcd();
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
