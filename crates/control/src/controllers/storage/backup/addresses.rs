//! The addresses of a set's pods: a SetBackup records them, and a SetRestore under the old name gives them back.

use std::collections::BTreeMap;

use stead_api::{Key, Object};
use stead_kinds::statefulset::addresses::{Return, held_by, in_use_by, is_of_nodes, restored};
use stead_kinds::stead::set_backup::{BackupStatus, PodAddress};

use crate::controllers::workloads::statefulset::set::Set;
use crate::facts::names::{IP_ADDRESS, POD};
use crate::plan::{Note, Plan, View};

/// In the range of one node. A reservation needs no pod, so a tenant could otherwise leave a node without addresses.
const RESERVED_MAX: usize = 128;

pub fn record(set: &Set, ordinals: &[i64]) -> Vec<PodAddress> {
    let mut addresses = Vec::new();
    for &ordinal in ordinals {
        let key = Key::new(POD, set.namespace(), &set.pod_name(ordinal));
        let in_use = set.view.at(&key).and_then(|pod| in_use_by(pod)).map(|ip| ip.to_string());
        let reserved = || held_by(set.view.snapshot, &key).first().map(|address| address.key.name.to_string());
        addresses.extend(in_use.or_else(reserved).map(|address| PodAddress { pod: key.name.to_string(), address }));
    }
    addresses
}

/// Reserves those that are free.
pub fn reserve(view: &View, restore: &Object, saved: &BackupStatus, plan: &mut Plan) {
    let range = view.cluster.pod_cidr;
    let mut outcome = Return::plan(view.snapshot, range, &saved.addresses_in(&restore.key.namespace));
    let reserved = &view.index.addresses.reserved;
    let mut counts = BTreeMap::new();
    for (pod, ip) in outcome.granted.clone() {
        if is_of_nodes(range, ip) && !reserved.contains(ip.to_bits().into()) {
            let first = i64::from(ip.to_bits() & !0xff);
            let count = counts.entry(first).or_insert_with(|| reserved.count_in(&(first..first + 256)));
            *count += 1;
            if *count > RESERVED_MAX {
                outcome.refuse(&pod, ip, "half of its node's addresses are reserved");
            }
        }
    }
    // An earlier set of this name may have left reservations.
    let mut earlier = BTreeMap::new();
    for (pod, ip) in &outcome.granted {
        let same = view.get(IP_ADDRESS, "", &ip.to_string()).map(|address| &**address);
        earlier.extend(held_by(view.snapshot, pod).into_iter().chain(same).map(|address| (&address.key, address)));
    }
    for address in earlier.into_values() {
        plan.delete(address);
    }
    for (pod, ip) in &outcome.granted {
        plan.create(IP_ADDRESS, restored(pod, *ip));
    }
    if !outcome.refusals.is_empty() {
        plan.note(Note::warning(&restore.key, "AddressTaken", outcome.refusals.join("; ")));
    }
}

/// The message about the pods that go without their old addresses.
pub fn lacking(view: &View, restore: &Object, saved: &BackupStatus) -> Option<String> {
    let mut pods = Vec::new();
    for (pod, ip) in saved.addresses_in(&restore.key.namespace) {
        if !held_by(view.snapshot, &pod).iter().any(|address| address.key.name.parse() == Ok(ip)) {
            pods.push(format!("{} ({ip})", pod.name));
        }
    }
    (!pods.is_empty()).then(|| format!("the old address is not free for {}", pods.join(", ")))
}
