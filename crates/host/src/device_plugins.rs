//! Device plugins register at `device-plugins/kubelet.sock` and report their devices. `allocation.rs` gives those to
//! containers.
//!
//! Guarantee: a resource that a plugin has once registered stays known. While its plugin is away the node has none of
//! it, so a container waits rather than starts without its device.
//! Upstream: pkg/kubelet/cm/devicemanager.

mod allocation;
mod messages;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use stead_node::action::{DeviceCount, Observation};

use self::messages::{DeviceList, Options, Registration};
use crate::grpc::{server, socket};
use crate::host::Inner;
use crate::host::locks::Locks;
use crate::{mount, record};

const VERSION: &str = "v1beta1";
const RECORD: &str = "device-plugins.json";
/// A plugin may register before it listens. The kubelet waits as long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(100);

pub(crate) struct DevicePlugins {
    host: Arc<Inner>,
    state: Mutex<State>,
    /// One allocation of each resource at a time.
    locks: Locks,
}

#[derive(Default)]
struct State {
    is_started: bool,
    resources: BTreeMap<String, Resource>,
}

#[derive(Clone, Default)]
struct Resource {
    plugin: Option<Arc<Plugin>>,
    device_count: usize,
    healthy: BTreeSet<String>,
}

struct Plugin {
    socket: PathBuf,
    options: Options,
}

impl DevicePlugins {
    pub fn open(host: Arc<Inner>) -> io::Result<Arc<DevicePlugins>> {
        let path = host.paths.data.join(RECORD);
        record::remove_if_damaged::<Vec<String>>(&path)?;
        let names: Vec<String> = record::read(&path)?.unwrap_or_default();
        let resources = names.into_iter().map(|name| (name, Resource::default())).collect();
        let state = Mutex::new(State { is_started: false, resources });
        let plugins = DevicePlugins { host, state, locks: Locks::default() };
        plugins.report(&plugins.state());
        Ok(Arc::new(plugins))
    }

    /// Begins to take registrations, once. Plugins register again when they see their sockets go.
    pub fn start(self: &Arc<Self>) -> io::Result<()> {
        let mut state = self.state();
        if state.is_started {
            return Ok(());
        }
        for entry in fs::read_dir(self.directory())?.flatten() {
            if entry.file_type()?.is_socket() {
                record::remove_file(&entry.path())?;
            }
        }
        let directory = mount::DirFd::open(&self.directory())?;
        let listener = UnixListener::bind(format!("{}/kubelet.sock", directory.path()))?;
        let plugins = Arc::downgrade(self);
        thread::Builder::new().name("device-plugins".into()).spawn(move || {
            for connection in listener.incoming() {
                let Some(plugins) = plugins.upgrade() else { return };
                let Ok(connection) = connection else {
                    thread::sleep(RETRY);
                    continue;
                };
                let serve = move || server::serve(&connection, &connection, |asked| plugins.register(asked));
                let _ = thread::Builder::new().spawn(serve);
            }
        })?;
        state.is_started = true;
        Ok(())
    }

    fn register(self: &Arc<Self>, asked: Registration) -> Result<(), String> {
        let Registration { version, endpoint, resource } = asked;
        if version != VERSION {
            let supported = format!("Supported version is [{VERSION:?}]");
            return Err(format!("requested API version {version:?} is not supported by kubelet. {supported}"));
        }
        if !stead_kinds::pod_spec::resources::is_extended(&resource)
            || !stead_api::names::qualified_name(&resource).is_empty()
        {
            return Err(format!("the ResourceName {resource:?} is invalid"));
        }
        let plugin = Arc::new(Plugin::connect(self.directory().join(endpoint.trim_start_matches('/')))?);
        let mut state = self.state();
        if !state.resources.contains_key(&resource) {
            let names: Vec<&String> = state.resources.keys().chain([&resource]).collect();
            record::write_durably(&self.host.paths.data.join(RECORD), &names).map_err(|error| error.to_string())?;
        }
        state.resources.entry(resource.clone()).or_default().plugin = Some(Arc::clone(&plugin));
        let plugins = Arc::clone(self);
        let follow = move || plugins.follow(&resource, &plugin);
        thread::Builder::new().spawn(follow).map(drop).map_err(|error| error.to_string())
    }

    fn follow(&self, name: &str, plugin: &Arc<Plugin>) {
        let update = |now: Resource| {
            let mut state = self.state();
            // A later registration replaces this one.
            if state.resources[name].plugin.as_ref().is_some_and(|current| Arc::ptr_eq(current, plugin)) {
                state.resources.insert(name.to_owned(), now);
                self.report(&state);
            }
        };
        let outcome = socket::follow(&plugin.socket, &method("ListAndWatch"), |list: DeviceList| {
            let device_count = list.devices.len();
            let healthy = list.devices.into_iter().filter(|one| one.health == "Healthy").map(|one| one.id).collect();
            update(Resource { plugin: Some(Arc::clone(plugin)), device_count, healthy });
        });
        if let Err(error) = outcome {
            tracing::info!("the device plugin of {name} has gone: {error}");
        }
        update(Resource::default());
    }

    fn report(&self, state: &State) {
        let mut counts = BTreeMap::new();
        for (name, resource) in &state.resources {
            counts.insert(name.clone(), DeviceCount { all: resource.device_count, healthy: resource.healthy.len() });
        }
        if !counts.is_empty() {
            self.host.report(Observation::Devices(counts));
        }
    }

    fn directory(&self) -> PathBuf {
        self.host.paths.kubelet().join("device-plugins")
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Plugin {
    fn connect(socket: PathBuf) -> Result<Plugin, String> {
        let begun = Instant::now();
        loop {
            match socket::call(&socket, &method("GetDevicePluginOptions"), &(), CONNECT_TIMEOUT) {
                Ok(options) => return Ok(Plugin { socket, options }),
                Err(error) if error.code == "Unavailable" && begun.elapsed() < CONNECT_TIMEOUT => thread::sleep(RETRY),
                Err(error) => return Err(format!("failed to get device plugin options: {error}")),
            }
        }
    }
}

fn method(name: &str) -> String {
    format!("{VERSION}.DevicePlugin/{name}")
}
