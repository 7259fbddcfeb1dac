//! Gives devices to containers. A container keeps its devices across its restarts and those of the server.
//!
//! The records are on the pod's tmpfs, so the end of the sandbox and a reboot free the devices. A copy on disk lets
//! each pod get its own again afterwards.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use prost::Message;
use serde::{Deserialize, Serialize};
use stead_node::action::{ContainerRef, ContainerSpec, DeviceRequest};

use super::messages::{Choice, Choices, Grant, Grants, Ids, IdsOfContainers};
use super::{DevicePlugins, Plugin, Resource, method};
use crate::grpc::socket;
use crate::record;

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A finished pod frees its devices a moment after the scheduler counts them as free, and after a start of the machine
/// a plugin needs a moment to register. Failing at once would cost a container its back-off.
const DEVICE_WAIT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(100);

#[derive(Clone, Serialize, Deserialize)]
struct Allocation {
    ids: Vec<String>,
    is_reusable: bool,
    needs_pre_start: bool,
    /// An encoded [`Grant`].
    grant: Vec<u8>,
}

/// Those of one pod and one resource, by the container's name.
type Allocations = BTreeMap<String, Allocation>;

impl DevicePlugins {
    /// What all plugins together give a container that is about to start.
    pub fn allocate(&self, spec: &ContainerSpec) -> io::Result<Grant> {
        let begun = Instant::now();
        loop {
            match self.try_to_allocate(spec) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy && begun.elapsed() < DEVICE_WAIT => {
                    std::thread::sleep(RETRY)
                }
                outcome => return outcome,
            }
        }
    }

    fn try_to_allocate(&self, spec: &ContainerSpec) -> io::Result<Grant> {
        let paths = &self.host.paths;
        let key = &spec.container;
        let mut grant = Grant::default();
        for request in &spec.device_requests {
            let name = &request.resource;
            let _turn = self.locks.lock(name);
            let Some(resource) = self.state().resources.get(name).cloned() else { continue };
            let mut of_pod = read(&paths.pod_run(&key.pod), name)?;
            if !of_pod.contains_key(&key.name) {
                of_pod.insert(key.name.clone(), self.allocate_anew(key, request, &resource)?);
                let mut earlier = read(&paths.sandbox(&key.pod), name).unwrap_or_default();
                earlier.extend(of_pod.clone());
                record::write_durably(&record_path(&paths.sandbox(&key.pod), name), &earlier)?;
                record::write(&record_path(&paths.pod_run(&key.pod), name), &of_pod)?;
            }
            let allocation = &of_pod[&key.name];
            if allocation.needs_pre_start {
                resource.plugin(name)?.call::<()>("PreStartContainer", &Ids { ids: allocation.ids.clone() })?;
            }
            grant.merge(&allocation.grant[..])?;
        }
        Ok(grant)
    }

    fn allocate_anew(
        &self,
        key: &ContainerRef,
        request: &DeviceRequest,
        resource: &Resource,
    ) -> io::Result<Allocation> {
        let DeviceRequest { resource: name, count, is_reusable } = request;
        let plugin = resource.plugin(name)?;
        let mut available = resource.healthy.clone();
        let mut reusable = Vec::new();
        for pod in record::names_in(&self.host.paths.pods_run())? {
            for allocation in read(&self.host.paths.pod_run(&pod), name)?.into_values() {
                if pod == key.pod && allocation.is_reusable {
                    reusable.extend(allocation.ids);
                } else {
                    available.retain(|id| !allocation.ids.contains(id));
                }
            }
        }
        if available.len() < *count {
            let numbers = format!("Requested: {count}, Available: {}", available.len());
            return Err(unavailable(format!("requested number of devices unavailable for {name}. {numbers}")));
        }
        // The scheduler counts on a pod taking the devices of its init containers again.
        let mut ids: Vec<String> = available.iter().filter(|id| reusable.contains(id)).take(*count).cloned().collect();
        let earlier = read(&self.host.paths.sandbox(&key.pod), name).unwrap_or_default();
        if let Some(earlier) =
            earlier.get(&key.name).filter(|earlier| earlier.ids.iter().all(|id| available.contains(id)))
        {
            ids.clone_from(&earlier.ids);
        }
        let mut preferred = IdsOfContainers::default();
        if plugin.options.has_preferences && ids.len() < *count {
            let choice =
                Choice { available: Vec::from_iter(available.clone()), required: ids.clone(), count: *count as i32 };
            preferred = plugin.call("GetPreferredAllocation", &Choices { containers: vec![choice] })?;
        }
        for id in preferred.containers.iter().flat_map(|one| &one.ids).chain(&available) {
            if ids.len() < *count && available.contains(id) && !ids.contains(id) {
                ids.push(id.clone());
            }
        }
        let mut grants: Grants =
            plugin.call("Allocate", &IdsOfContainers { containers: vec![Ids { ids: ids.clone() }] })?;
        let grant =
            grants.containers.pop().ok_or_else(|| io::Error::other("no containers return in allocation response"))?;
        if !grant.cdi_devices.is_empty() || grant.annotations.keys().any(|key| key.starts_with("cdi.k8s.io/")) {
            let why = "which Stead does not read; configure it to pass device nodes and mounts";
            return Err(io::Error::other(format!("the plugin of {name} describes its devices with CDI, {why}")));
        }
        if let Some(node) = grant.nodes.iter().find(|node| !Path::new(&node.host_path).exists()) {
            return Err(io::Error::other(format!(
                "the plugin of {name} names {}, which does not exist",
                node.host_path
            )));
        }
        let needs_pre_start = plugin.options.needs_pre_start;
        Ok(Allocation { ids, is_reusable: *is_reusable, needs_pre_start, grant: grant.encode_to_vec() })
    }
}

fn read(directory: &Path, resource: &str) -> io::Result<Allocations> {
    Ok(record::read(&record_path(directory, resource))?.unwrap_or_default())
}

fn record_path(directory: &Path, resource: &str) -> PathBuf {
    directory.join(format!("devices-{}", crate::image::sha256(resource.as_bytes())))
}

fn unavailable(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::ResourceBusy, why)
}

impl Resource {
    fn plugin(&self, name: &str) -> io::Result<&Plugin> {
        self.plugin.as_deref().ok_or_else(|| unavailable(format!("cannot allocate unregistered device {name}")))
    }
}

impl Plugin {
    fn call<R: Message + Default>(&self, name: &str, request: &impl Message) -> io::Result<R> {
        socket::call(&self.socket, &method(name), request, CALL_TIMEOUT)
            .map_err(|error| io::Error::other(format!("device plugin {name} rpc failed with err: {error}")))
    }
}
