//! The node's side of CSI: drivers register (`csi/registration.rs`) and mount volumes for pods (`csi/volumes.rs`).
//!
//! Drivers know the kubelet's directory as `/var/lib/kubelet`. Each node has its own, `<data>/kubelet`, which is bound
//! to `<run>/<node>/kubelet` as a shared mount. Host paths and the paths that drivers name are translated to the
//! latter.
//!
//! Guarantees: what drivers mount never appears below the data directory, so that copying or deleting that cannot touch
//! their volumes. A node that never had a driver has neither the mount nor a thread.

mod messages;
mod registration;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use prost::Message;
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use stead_node::action::{CsiDriver, CsiState, KUBELET_DIRECTORIES, Observation, in_kubelet_root};

use crate::grpc::RpcError;
use crate::grpc::socket::call;
use crate::host::Inner;
use crate::host::locks::Locks;
use crate::{mount, record};
use messages::NodeRpc;
use volumes::Publication;

/// As long as the kubelet waits for a driver.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Csi {
    host: Arc<Inner>,
    state: Mutex<State>,
    /// One call for each volume at a time, as the specification asks.
    locks: Locks,
}

#[derive(Default)]
struct State {
    is_started: bool,
    drivers: BTreeMap<String, Arc<Driver>>,
    publications: Vec<Publication>,
    abnormal: BTreeSet<(String, String)>,
    reported: Option<CsiState>,
}

/// A registered driver.
struct Driver {
    name: String,
    socket: PathBuf,
    abilities: Vec<i32>,
    info: CsiDriver,
}

impl Driver {
    fn can(&self, ability: NodeRpc) -> bool {
        self.abilities.contains(&(ability as i32))
    }

    fn call(&self, method: &str, request: &impl Message) -> Result<(), RpcError> {
        call(&self.socket, &format!("csi.v1.Node/{method}"), request, CALL_TIMEOUT)
    }
}

impl Csi {
    /// Continues where an earlier server has stopped.
    pub fn open(host: Arc<Inner>) -> io::Result<Arc<Csi>> {
        let csi = Arc::new(Csi { host, state: Mutex::default(), locks: Locks::default() });
        if csi.host.paths.kubelet_files().exists() {
            record::remove_if_damaged::<Vec<Publication>>(&csi.record_path())?;
            csi.state().publications = record::read(&csi.record_path())?.unwrap_or_default();
            csi.start()?;
        }
        Ok(csi)
    }

    /// Mounts the kubelet directory and begins to look for drivers, once.
    pub fn start(self: &Arc<Csi>) -> io::Result<()> {
        let mut state = self.state();
        if state.is_started {
            return Ok(());
        }
        let (files, root) = (self.host.paths.kubelet_files(), self.host.paths.kubelet());
        KUBELET_DIRECTORIES.iter().try_for_each(|name| fs::create_dir_all(files.join(name)))?;
        if !mount::is_mount_point(&root)? {
            fs::create_dir_all(&root)?;
            mount_bind(&files, &root)?;
            // Leaves the peer group of the data directory's file system.
            mount_change(&root, MountPropagationFlags::PRIVATE)?;
        }
        mount_change(&root, MountPropagationFlags::SHARED)?;
        registration::watch(self, root.join("plugins_registry"))?;
        state.is_started = true;
        Ok(())
    }

    pub fn is_started(&self) -> bool {
        self.state().is_started
    }

    /// Where a path that a pod or a driver names is on this machine.
    pub fn translate(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        in_kubelet_root(path).map_or_else(|| path.to_owned(), |rest| self.host.paths.kubelet().join(rest))
    }

    fn record_path(&self) -> PathBuf {
        self.host.paths.data.join("csi.json")
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn driver(&self, name: &str) -> io::Result<Arc<Driver>> {
        let missing =
            || io::Error::other(format!("driver name {name} not found in the list of registered CSI drivers"));
        self.state().drivers.get(name).cloned().ok_or_else(missing)
    }

    /// Tells the agent the state, if it has changed.
    fn report(&self) {
        let mut state = self.state();
        let persistent = state.publications.iter().filter(|one| !one.is_inline);
        let now = CsiState {
            drivers: state.drivers.iter().map(|(name, driver)| (name.clone(), driver.info.clone())).collect(),
            in_use: persistent.map(|one| (one.driver.clone(), one.handle.clone())).collect(),
            abnormal: state.abnormal.clone(),
        };
        if state.reported.replace(now.clone()).as_ref() != Some(&now) {
            self.host.report(Observation::Csi(now));
        }
    }
}
