//! Runs drawn pods on one side, and collects what their processes and the API report.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};

use super::pods::Drawn;
use super::sides::Side;

/// Values by name, such as `main mount /dev`.
pub type Facts = BTreeMap<String, String>;

/// The values of these fields differ between any two runs or machines. Only their presence is compared.
const VARYING: &str = "lastTransitionTime lastHeartbeatTime startTime startedAt finishedAt containerID imageID podIP hostIP ip \
    address containerRuntimeVersion kubeletVersion images";

pub fn create(side: &Side, objects: &[Value]) {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    let mut text = list.to_string().replace("@DIR@", side.dir().to_str().unwrap());
    while let Some((_, rest)) = text.split_once("@DEVICE-") {
        let name = rest.split('@').next().unwrap();
        let device = side.sh(&format!("truncate -s 16M {name}.disk; losetup --find --show {name}.disk"));
        text = text.replace(&format!("@DEVICE-{name}@"), device.trim());
    }
    fs::write(side.dir().join("objects.json"), text).unwrap();
    side.sh("kubectl create --validate=false -f objects.json");
}

pub fn start(side: &Side, pods: &[Drawn]) {
    for pod in pods {
        fs::create_dir_all(side.dir().join("local").join(&pod.name).join("old")).unwrap();
    }
    create(side, &pods.iter().flat_map(|pod| pod.objects.clone()).collect::<Vec<_>>());
}

pub fn of_pods(side: &Side, pods: &[Drawn]) -> Vec<Facts> {
    side.sh("kubectl wait pods --all --for=condition=Ready --timeout=170s");
    let listed = side.get("pods -o json");
    let mut all = Vec::new();
    for pod in pods {
        let stored = listed["items"].as_array().unwrap().iter().find(|item| item["metadata"]["name"] == *pod.name);
        let status = &stored.unwrap()["status"];
        // `script` gives kubectl a terminal.
        let reports = side.sh(&format!(
            "script -qec 'kubectl exec {name} -c main {} -- look exec' /dev/null >&2
            kubectl exec {name} -c main -- cat /out/{{{}}}",
            pod.exec_flags,
            pod.roles.join(","),
            name = pod.name
        ));
        let mut facts = Facts::new();
        for line in reports.replace(&format!("{} ", status["podIP"].as_str().unwrap()), "POD-IP ").lines() {
            let (name, value) = line.split_once('\t').unwrap();
            // Two mounts can have one mount point.
            let known = facts.entry(name.to_owned()).or_default();
            if name.contains(" mount ") && !known.is_empty() {
                *known += &format!(", then {value}");
            } else {
                *known = value.trim().to_owned();
            }
        }
        flatten("pod status", status, &mut facts);
        all.push(facts);
    }
    all
}

pub fn of_node(side: &Side) -> Facts {
    let mut facts = Facts::new();
    flatten("node status", &side.get("node node-0 -o json")["status"], &mut facts);
    // Both sides measure in the background. The kubelet has page faults once cAdvisor has found the container, and
    // cAdvisor waits three seconds for each earlier container that has ended already.
    side.sh("until kubectl get --raw /api/v1/nodes/node-0/proxy/stats/summary > summary.json && jq -e '
            any(.pods[].volume[]?; .pvcRef) and any(.pods[].containers[]?; .cpu.usageNanoCores and .rootfs.usedBytes)
            and all(.pods[].containers[]?; .memory.pageFaults)
            and any(.pods[]; .cpu.usageNanoCores and .network) and .node.cpu.usageNanoCores' summary.json; do sleep 1; done");
    for path in side.sh("jq -r 'paths(scalars) | map(strings) | join(\".\")' summary.json").lines() {
        facts.insert(format!("summary {path}"), "present".into());
    }
    facts
}

fn flatten(path: &str, value: &Value, facts: &mut Facts) {
    match value {
        _ if VARYING.split(' ').any(|field| path.ends_with(&format!(".{field}"))) => {
            facts.insert(path.into(), "present".into());
        }
        Value::Null => {}
        Value::Object(fields) if !fields.is_empty() => {
            for (name, field) in fields {
                flatten(&format!("{path}.{name}"), field, facts);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                let name = item["type"].as_str().map_or(index.to_string(), str::to_owned);
                flatten(&format!("{path}.{name}"), item, facts);
            }
        }
        Value::String(text) => {
            let text = if text.starts_with("kube-api-access-") { "kube-api-access" } else { text };
            facts.insert(path.into(), text.into());
        }
        other => {
            facts.insert(path.into(), other.to_string());
        }
    }
}
