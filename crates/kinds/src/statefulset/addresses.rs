//! The IPAddress objects that reserve an address for the pod of an ordinal.
//!
//! Clustered programs keep their peers' addresses on their volumes, so a restore reserves those that the pods had at
//! the time of the data. Tenants cannot write IPAddresses, nor anything that a restore takes an address from.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use stead_api::{Cidr, Key, Object};
use stead_json::{Value, json};
use stead_store::Snapshot;

use crate::names::{IP_ADDRESS, POD};

pub const ADDRESS_CONTROLLER: &str = "stable-address-controller";
pub const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
/// On an IPAddress: the pod that a restore has given it to. If its parent is another pod of the namespace, the
/// controller hands it over.
pub const RESTORED_FOR: &str = "stead.local/restored-for";
/// On the snapshots of an undo: a JSON object with the address of each pod that used the claim.
pub const POD_ADDRESSES: &str = "stead.local/pod-addresses";

/// By pod.
pub type Addresses = BTreeMap<Key, Ipv4Addr>;

pub fn reservation(pod: &Key, ip: Ipv4Addr) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "IPAddress",
        "metadata": {"name": ip.to_string(), "labels": {MANAGED_BY: ADDRESS_CONTROLLER}},
        "spec": {"parentRef": {"resource": "pods", "namespace": &*pod.namespace, "name": &*pod.name}}})
}

/// A reservation that holds whether or not the set asks for stable addresses.
pub fn restored(pod: &Key, ip: Ipv4Addr) -> Value {
    let mut address = reservation(pod, ip);
    address["metadata"]["annotations"][RESTORED_FOR] = json!(&*pod.name);
    address
}

/// The pod for which an IPAddress is reserved.
pub fn holder(address: &Object) -> Option<Key> {
    if address.meta.label(MANAGED_BY) != Some(ADDRESS_CONTROLLER) {
        return None;
    }
    Some(Key::new(POD, address.field("spec.parentRef.namespace")?, address.field("spec.parentRef.name")?))
}

/// The IPAddresses of a pod, which need not exist.
pub fn held_by<'a>(snapshot: &'a Snapshot, pod: &Key) -> Vec<&'a Object> {
    let term = format!("spec.parentRef.name={}", pod.name);
    snapshot.indexed(IP_ADDRESS, &term).map(|one| &**one).filter(|one| holder(one).as_ref() == Some(pod)).collect()
}

/// The status of a pod that has ended still shows the address that it has given back.
pub fn in_use_by(pod: &Object) -> Option<Ipv4Addr> {
    if pod.field("spec.hostNetwork") == Some("true")
        || matches!(pod.field("status.phase"), Some("Succeeded" | "Failed"))
    {
        return None;
    }
    pod.field("status.podIP")?.parse().ok()
}

/// The address in use by a pod of a StatefulSet.
pub fn of_replica(pod: &Value) -> Option<Ipv4Addr> {
    let is_replica = pod["metadata"]["ownerReferences"].as_array()?.iter().any(|owner| owner["kind"] == "StatefulSet");
    let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    if !is_replica || has_ended || pod["spec"]["hostNetwork"] == true {
        return None;
    }
    pod["status"]["podIP"].as_str()?.parse().ok()
}

/// Whether an address is below the last sixteenth of the pod range, where each node has a /24.
pub fn is_of_nodes(range: Cidr, ip: Ipv4Addr) -> bool {
    ip.to_bits() <= range.last().to_bits() - range.size() / 16
}

/// Which pods get their old addresses.
#[derive(Default)]
pub struct Return {
    pub granted: Addresses,
    /// A sentence for each of the others. It does not say who has the address, because tenants read it.
    pub refusals: Vec<String>,
}

impl Return {
    /// `snapshot` has the cluster's pods and IPAddresses. What the pods of `wanted` have today counts as free for the
    /// others of their namespace, because they all start anew.
    pub fn plan(snapshot: &Snapshot, range: Cidr, wanted: &Addresses) -> Return {
        let mut outcome = Return::default();
        if wanted.is_empty() {
            return outcome;
        }
        let others = snapshot.list(POD, "").filter(|pod| !wanted.contains_key(&pod.key));
        let mut taken: BTreeSet<Ipv4Addr> = others.filter_map(|pod| in_use_by(pod)).collect();
        for (pod, &ip) in wanted {
            let gives_way = |other: Key| other.namespace == pod.namespace && wanted.contains_key(&other);
            let reserved = snapshot.find(IP_ADDRESS, "", &ip.to_string());
            let is_of_machine = is_of_nodes(range, ip) && matches!(ip.octets()[3], 0 | 1 | 255);
            if !range.contains(ip) {
                outcome.refuse(pod, ip, &format!("it is outside of the pod range {range}"));
            } else if is_of_machine
                || reserved.is_some_and(|one| !holder(one).is_some_and(gives_way))
                || !taken.insert(ip)
            {
                outcome.refuse(pod, ip, "it is taken");
            } else {
                outcome.granted.insert(pod.clone(), ip);
            }
        }
        outcome
    }

    pub fn refuse(&mut self, pod: &Key, ip: Ipv4Addr, why: &str) {
        self.granted.remove(pod);
        self.refusals.push(format!("pod {}/{} does not get its old address {ip}: {why}", pod.namespace, pod.name));
    }
}
