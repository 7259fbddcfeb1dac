//! `--into-namespace`: makes a backup look as if its namespace had had another name.
//!
//! Guarantee: no object of a built-in kind gets anything that the original may still use: its volumes, ports,
//! addresses, host names, or its place in a repository. No Service leads to the original.

use std::collections::BTreeSet;

use stead_api::Key;
use stead_backup_format::archive::Contents;
use stead_control::facts::list;
use stead_control::names::{
    CLAIM, CRON_JOB, DIRECTORY_PROVISIONER, ENDPOINT_SLICE, ENDPOINTS, INGRESS, NAMESPACE, POD, SERVICE, SET_BACKUP,
    SNAPSHOT_CONTENT, VOLUME,
};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::pod::confinement::{SHARED_VOLUMES, written_volume};
use stead_planner::selection::is_schedule;

use super::claims::PROVISIONED_BY;

/// Where workloads have the spec of their pods.
const POD_SPECS: [&str; 3] = ["/spec", "/spec/template/spec", "/spec/jobTemplate/spec/template/spec"];

pub fn renamed(backup: &Contents, from: &str, to: &str) -> Contents {
    let mut copy = backup.clone();
    if from == to {
        return copy;
    }
    copy.renamed_from = Some(from.into());
    copy.objects.remove(&Key::new(NAMESPACE, "", to));
    let rename = |reference: &mut Value| {
        if reference["namespace"] == from {
            reference["namespace"] = json!(to);
        }
    };
    let addresses = addresses_in(backup, from);
    for (mut key, mut object) in std::mem::take(&mut copy.objects) {
        match key.kind {
            NAMESPACE if *key.name == *from => {
                key = Key::new(NAMESPACE, "", to);
                object["metadata"]["name"] = json!(to);
                object["metadata"]["labels"]["kubernetes.io/metadata.name"] = json!(to);
            }
            VOLUME => rename(&mut object["spec"]["claimRef"]),
            SNAPSHOT_CONTENT => rename(&mut object["spec"]["volumeSnapshotRef"]),
            "rolebindings.rbac.authorization.k8s.io" => items(&mut object, "subjects").for_each(rename),
            _ => {}
        }
        if *key.namespace == *from {
            key = Key::new(key.kind, to, &key.name);
            rename(&mut object["metadata"]);
            if key.kind == SERVICE {
                redirect_alias(&mut object["spec"], from, to);
            }
            drop_endpoints(key.kind, &mut object, from, &addresses);
        }
        copy.objects.insert(key, object);
    }
    // The files of a static volume go into a provisioned one.
    for entry in copy.manifest.volumes.iter_mut().filter(|entry| entry.member.is_some()) {
        if entry.path.take().is_some()
            && let Some(volume) = copy.objects.get_mut(&Key::new(VOLUME, "", &entry.name))
        {
            volume["metadata"]["annotations"] = json!({PROVISIONED_BY: DIRECTORY_PROVISIONER});
            volume["spec"]["persistentVolumeReclaimPolicy"] = json!("Delete");
            remove(&mut volume["spec"], &["local", "mountOptions"]);
        }
    }
    copy
}

/// Those of a namespace's pods and Services.
fn addresses_in<'a>(backup: &'a Contents, namespace: &str) -> BTreeSet<&'a str> {
    let mut addresses = BTreeSet::new();
    for (key, object) in backup.objects.iter().filter(|(key, _)| *key.namespace == *namespace) {
        if [POD, SERVICE].contains(&key.kind) {
            let shown =
                list(&object["status"]["podIPs"]).iter().chain(list(&object["status"]["loadBalancer"]["ingress"]));
            let given = list(&object["spec"]["clusterIPs"]).iter().chain(list(&object["spec"]["externalIPs"]));
            addresses.extend(shown.map(|one| &one["ip"]).chain(given).filter_map(Value::as_str));
        }
    }
    addresses
}

/// An ExternalName for a Service of the original becomes one for its copy.
fn redirect_alias(spec: &mut Value, from: &str, to: &str) {
    let Some(name) = spec["externalName"].as_str() else { return };
    let mut labels = Vec::from_iter(name.split('.'));
    if let Some(index) = labels.windows(2).rposition(|pair| pair == [from, "svc"]) {
        labels[index] = to;
        spec["externalName"] = json!(labels.join("."));
    }
}

/// A program such as Patroni writes the endpoints of its Service itself, so the backup has those of the original.
fn drop_endpoints(kind: &str, object: &mut Value, original: &str, addresses: &BTreeSet<&str>) {
    let is_of_original = |endpoint: &Value| {
        let mut ips = list(&endpoint["addresses"]).iter().chain([&endpoint["ip"]]).filter_map(Value::as_str);
        endpoint["targetRef"]["namespace"] == original || ips.any(|ip| addresses.contains(ip))
    };
    if kind == ENDPOINT_SLICE {
        remove_items(object, "endpoints", is_of_original);
    } else if kind == ENDPOINTS {
        let fields = ["addresses", "notReadyAddresses"];
        for subset in items(object, "subsets") {
            for field in fields {
                remove_items(subset, field, is_of_original);
            }
        }
        remove_items(object, "subsets", |subset| fields.iter().all(|field| list(&subset[*field]).is_empty()));
    }
}

fn remove_items(value: &mut Value, field: &str, is_unwanted: impl Fn(&Value) -> bool) {
    if let Some(items) = value.get_mut(field).and_then(Value::as_array_mut) {
        items.retain(|item| !is_unwanted(item));
    }
}

pub fn uses_host_network(object: &Value) -> bool {
    POD_SPECS.iter().filter_map(|path| object.pointer(path)).any(|pod| pod["hostNetwork"] == true)
}

/// Why a copy must not have this object.
pub fn reason_to_leave_out(kind: &str, object: &Value) -> Option<&'static str> {
    let pods = || POD_SPECS.iter().filter_map(|path| object.pointer(path));
    if kind == SET_BACKUP && is_schedule(object) {
        Some("a copy runs no schedule of backups")
    } else if kind == INGRESS || kind.ends_with(".gateway.networking.k8s.io") {
        Some("it could take the original's requests")
    } else if uses_host_network(object) {
        Some("its pods could take the original's ports on their machines")
    } else if pods().any(|pod| written_volume(pod, SHARED_VOLUMES).is_some()) {
        Some("its pods could write to the original's files, in a hostPath or nfs volume; apply it with another path")
    } else {
        None
    }
}

/// Takes from a new object what is the original's. Returns what people have to know of that.
pub fn set_apart(kind: &str, object: &mut Value) -> Vec<&'static str> {
    let mut notes = Vec::new();
    match kind {
        CLAIM => {
            remove(&mut object["spec"], &["volumeName", "selector"]);
        }
        CRON_JOB => {
            object["spec"]["suspend"] = json!(true);
            notes.push("suspended");
        }
        SERVICE => {
            let pinned = ["metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs"];
            let mut count = remove(&mut object["metadata"]["annotations"], &pinned);
            count += remove(&mut object["spec"], &["loadBalancerIP", "externalIPs"]);
            count += items(&mut object["spec"], "ports").map(|port| remove(port, &["nodePort"])).sum::<usize>();
            notes.extend((count > 0).then_some("without the original's node ports and addresses"));
        }
        _ => {}
    }
    let mut host_ports = 0;
    for path in POD_SPECS {
        let Some(pod) = object.pointer_mut(path) else { continue };
        for field in ["containers", "initContainers"] {
            let ports = items(pod, field).flat_map(|container| items(container, "ports"));
            host_ports += ports.map(|port| remove(port, &["hostPort", "hostIP"])).sum::<usize>();
        }
    }
    notes.extend((host_ports > 0).then_some("without host ports"));
    notes
}

fn items<'a>(value: &'a mut Value, field: &'static str) -> impl Iterator<Item = &'a mut Value> {
    value.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Returns how many of the fields it had.
fn remove(value: &mut Value, fields: &[&str]) -> usize {
    let count = fields.iter().filter(|field| !value[**field].is_null()).count();
    fields.iter().for_each(|field| put(value, field, None));
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_service_of_a_copy_leads_to_the_original() {
        let outside = json!({"addresses": [{"ip": "192.0.2.1"}]});
        let objects = [
            (POD, json!({"status": {"podIPs": [{"ip": "10.244.0.5"}]}})),
            (SERVICE, json!({"spec": {"externalName": "shop.shop.svc.cluster.local"}})),
            (ENDPOINTS, json!({"subsets": [{"addresses": [{"ip": "10.244.0.5"}]}, outside]})),
            (
                ENDPOINT_SLICE,
                json!({"endpoints": [{"addresses": ["10.244.0.5"]}, {"targetRef": {"namespace": "shop"}}]}),
            ),
        ];
        let objects = objects.map(|(kind, object)| (Key::new(kind, "shop", "db"), object)).into();
        let copy = renamed(&Contents { objects, ..Contents::default() }, "shop", "copy").objects;
        let get = |kind| &copy[&Key::new(kind, "copy", "db")];
        assert_eq!(get(SERVICE)["spec"]["externalName"], "shop.copy.svc.cluster.local");
        assert_eq!(get(ENDPOINTS)["subsets"], json!([outside]));
        assert_eq!(get(ENDPOINT_SLICE)["endpoints"], json!([]));
    }

    #[test]
    fn the_pods_of_a_copy_may_read_their_machine_but_take_nothing_of_it() {
        let job = |is_read_only: bool| {
            let main = json!({"ports": [{"hostPort": 80}], "volumeMounts": [{"name": "a", "readOnly": is_read_only}]});
            let pod = json!({"containers": [main], "volumes": [{"name": "a", "hostPath": {"path": "/srv"}}]});
            json!({"spec": {"jobTemplate": {"spec": {"template": {"spec": pod}}}}})
        };
        assert!(reason_to_leave_out(CRON_JOB, &job(false)).is_some());
        let mut reader = job(true);
        assert_eq!(reason_to_leave_out(CRON_JOB, &reader), None);
        assert_eq!(set_apart(CRON_JOB, &mut reader), ["suspended", "without host ports"]);
        assert!(reader["spec"]["suspend"] == true && !reader.to_string().contains("hostPort"));
    }
}
