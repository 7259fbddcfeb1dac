//! Registers the drivers whose sockets appear in `plugins_registry`, forgets those whose sockets go, and asks them for
//! the health of volumes.
//!
//! Upstream: pkg/kubelet/pluginmanager.

use std::collections::BTreeMap;
use std::error::Error;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use stead_node::action::CsiDriver;

use super::messages::{NodeCapabilities, NodeInfo, NodeRpc, PluginInfo, RegistrationStatus, VolumeAt, VolumeStats};
use super::{Csi, Driver, call};

/// One driver that hangs delays the others by this much.
const TIMEOUT: Duration = Duration::from_secs(15);
/// A socket exists a moment before somebody listens on it. The wait doubles with each failure.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const HEALTH_EVERY: Duration = Duration::from_secs(60);

/// When a socket was made, and its path. A driver that restarts makes a new one under the same path.
type Socket = ((i64, i64), PathBuf);

/// Starts the thread, which ends some time after the node.
pub fn watch(csi: &Arc<Csi>, directory: PathBuf) -> io::Result<()> {
    let changes = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    inotify::add_watch(&changes, &directory, WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE)?;
    let csi = Arc::downgrade(csi);
    let follow = move || {
        let (mut known, mut retry, mut checked) = (BTreeMap::new(), RETRY_FIRST, None::<Instant>);
        while let Some(csi) = csi.upgrade() {
            let wait = if csi.scan(&directory, &mut known) { HEALTH_EVERY } else { retry };
            if checked.is_none_or(|at| at.elapsed() >= HEALTH_EVERY) {
                csi.check_health();
                checked = Some(Instant::now());
            }
            drop(csi);
            let _ = poll(&mut [PollFd::new(&changes, PollFlags::IN)], Timespec::try_from(wait).ok().as_ref());
            let has_changed = rustix::io::read(&changes, &mut [0; 4096]).is_ok();
            retry = if has_changed { RETRY_FIRST } else { (retry * 2).min(HEALTH_EVERY) };
        }
    };
    std::thread::Builder::new().name("csi-drivers".into()).spawn(follow).map(drop)
}

impl Csi {
    /// Returns whether all sockets are registered.
    fn scan(&self, directory: &Path, known: &mut BTreeMap<Socket, Arc<Driver>>) -> bool {
        let socket = |entry: fs::DirEntry| {
            let meta = entry.metadata().ok().filter(|meta| meta.file_type().is_socket())?;
            Some(((meta.ctime(), meta.ctime_nsec()), entry.path()))
        };
        let sockets: Vec<Socket> = fs::read_dir(directory).into_iter().flatten().flatten().filter_map(socket).collect();
        known.retain(|socket, _| sockets.contains(socket));
        for socket in &sockets {
            if !known.contains_key(socket) {
                match self.register(&socket.1) {
                    Ok(driver) => drop(known.insert(socket.clone(), Arc::new(driver))),
                    Err(error) => tracing::info!("the plugin at {} is not registered: {error}", socket.1.display()),
                }
            }
        }
        // Of two sockets of one driver the newer one counts.
        self.state().drivers = known.values().map(|driver| (driver.name.clone(), Arc::clone(driver))).collect();
        self.report();
        known.len() == sockets.len()
    }

    fn register(&self, socket: &Path) -> Result<Driver, Box<dyn Error>> {
        let plugin = call(socket, "pluginregistration.Registration/GetInfo", &(), TIMEOUT)?;
        let driver = self.introduce(plugin, socket);
        let status = RegistrationStatus {
            plugin_registered: driver.is_ok(),
            error: driver.as_ref().err().map(ToString::to_string).unwrap_or_default(),
        };
        let told = call::<()>(socket, "pluginregistration.Registration/NotifyRegistrationStatus", &status, TIMEOUT);
        driver.and_then(|driver| Ok(told.map(|()| driver)?))
    }

    fn introduce(&self, plugin: PluginInfo, socket: &Path) -> Result<Driver, Box<dyn Error>> {
        if plugin.kind != "CSIPlugin" {
            return Err(format!("no handler registered for plugin type: {}", plugin.kind).into());
        }
        if !plugin.supported_versions.iter().any(|version| version.trim_start_matches('v').starts_with("1.")) {
            return Err(format!("none of the versions {:?} is supported; 1.x is", plugin.supported_versions).into());
        }
        crate::record::check_name(&plugin.name)?;
        let socket = if plugin.endpoint.is_empty() { socket.to_owned() } else { self.translate(&plugin.endpoint) };
        let node: NodeInfo = call(&socket, "csi.v1.Node/NodeGetInfo", &(), TIMEOUT)?;
        if node.node_id.is_empty() {
            return Err("the driver has no id for this node".into());
        }
        let offered: NodeCapabilities = call(&socket, "csi.v1.Node/NodeGetCapabilities", &(), TIMEOUT)?;
        Ok(Driver {
            name: plugin.name,
            socket,
            abilities: offered.capabilities.into_iter().filter_map(|one| Some(one.rpc?.value)).collect(),
            info: CsiDriver {
                node_id: node.node_id,
                volumes_max: node.max_volumes_per_node,
                topology: node.accessible_topology.unwrap_or_default().segments,
            },
        })
    }

    fn check_health(&self) {
        let publications = self.state().publications.clone();
        let abnormal = publications.into_iter().filter(|one| self.marker(one).exists()).filter_map(|one| {
            let driver = self.driver(&one.driver).ok().filter(|driver| driver.can(NodeRpc::Condition))?;
            let request = VolumeAt { volume_id: one.handle, path: one.target };
            let stats: VolumeStats = call(&driver.socket, "csi.v1.Node/NodeGetVolumeStats", &request, TIMEOUT).ok()?;
            let condition = stats.volume_condition.filter(|condition| condition.abnormal)?;
            Some((one.pod, format!("Volume {}: {}", one.name, condition.message)))
        });
        let abnormal = abnormal.collect();
        self.state().abnormal = abnormal;
        self.report();
    }
}
