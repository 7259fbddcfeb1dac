//! Gives devices to containers. A container keeps its devices across its restarts and those of the server.
//!
//! The records are on the pod's tmpfs, so the end of the sandbox and a reboot free the devices.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use prost::Message;
use serde::{Deserialize, Serialize};
use stead_node::action::{ContainerRef, ContainerSpec, DeviceRequest};

use super::messages::{Choice, Choices, Grant, Grants, Ids, IdsOfContainers};
use super::{DevicePlugins, Plugin, Resource, method};
use crate::grpc::socket;
use crate::record;

const CALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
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
        let key = &spec.container;
        let mut grant = Grant::default();
        for request in &spec.device_requests {
            let name = &request.resource;
            let _turn = self.locks.lock(name);
            let Some(resource) = self.state().resources.get(name).cloned() else { continue };
            let mut of_pod = self.allocations(&key.pod, name)?;
            if !of_pod.contains_key(&key.name) {
                of_pod.insert(key.name.clone(), self.allocate_anew(key, request, &resource)?);
                record::write(&self.record_path(&key.pod, name), &of_pod)?;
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
            for allocation in self.allocations(&pod, name)?.into_values() {
                if pod == key.pod && allocation.is_reusable {
                    reusable.extend(allocation.ids);
                } else {
                    available.retain(|id| !allocation.ids.contains(id));
                }
            }
        }
        if available.len() < *count {
            let numbers = format!("Requested: {count}, Available: {}", available.len());
            return Err(io::Error::other(format!("requested number of devices unavailable for {name}. {numbers}")));
        }
        // The scheduler counts on a pod taking the devices of its init containers again.
        let mut ids: Vec<String> = available.iter().filter(|id| reusable.contains(id)).take(*count).cloned().collect();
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
        let needs_pre_start = plugin.options.needs_pre_start;
        Ok(Allocation { ids, is_reusable: *is_reusable, needs_pre_start, grant: grant.encode_to_vec() })
    }

    fn allocations(&self, pod: &str, resource: &str) -> io::Result<Allocations> {
        Ok(record::read(&self.record_path(pod, resource))?.unwrap_or_default())
    }

    fn record_path(&self, pod: &str, resource: &str) -> PathBuf {
        self.host.paths.pod_run(pod).join(format!("devices-{}", crate::image::sha256(resource.as_bytes())))
    }
}

impl Resource {
    fn plugin(&self, name: &str) -> io::Result<&Plugin> {
        self.plugin.as_deref().ok_or_else(|| io::Error::other(format!("cannot allocate unregistered device {name}")))
    }
}

impl Plugin {
    fn call<R: Message + Default>(&self, name: &str, request: &impl Message) -> io::Result<R> {
        socket::call(&self.socket, &method(name), request, CALL_TIMEOUT)
            .map_err(|error| io::Error::other(format!("device plugin {name} rpc failed with err: {error}")))
    }
}
