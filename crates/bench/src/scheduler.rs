//! The scheduler alone: the control plane in this process, with nodes and pods as objects, no sockets, no disk and no
//! other controller, except the volume controller for claims that wait for their pods.
//!
//! Pods are made by ordinary requests, and counted when they are bound: admission, storing, binding and the Events are
//! in the time. That is the processor's: the plane is one thread that never waits, so others at work on the machine
//! change nothing.

mod workloads;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use jiff::Timestamp;
use stead_api::request::target;
use stead_api::{Key, Request, Target, User, Verb};
use stead_apiserver::{Cluster, Reply};
use stead_control::names::{
    CLAIM, CSI_NODE, DIRECTORY_PROVISIONER, NAMESPACE, NODE, POD, SERVICE_ACCOUNT, STORAGE_CLASS, VOLUME,
};
use stead_control::{ALL as CONTROLLERS, Controller};
use stead_json::{Value, json};
use stead_plane::Plane;
use stead_store::Record;
use workloads::{ONE_NODE, Pod, Workload, node};

use crate::process::ticks;

/// How many pods are made at once, as by a busy client.
const BATCH: usize = 100;
const DRIVER: &str = "ebs.csi.aws.com";
/// In what the kernel counts.
const TICK: Duration = Duration::from_millis(10);
/// How often one comes that comes meanwhile.
const MEANWHILE: Duration = Duration::from_millis(200);

/// `[--percent N] [WORKLOAD…]`: all workloads or those that are named, with a share of their nodes and pods.
pub fn run(args: &[String]) -> Result<()> {
    let (percent, names) = match args {
        [flag, percent, names @ ..] if flag == "--percent" => (percent.parse()?, names),
        names => (100, names),
    };
    // As the plane's thread in a server.
    let is_chosen = |workload: &&Workload| names.is_empty() || names.iter().any(|name| name == workload.name);
    let chosen: Vec<&Workload> = workloads::ALL.iter().filter(is_chosen).collect();
    let all = || workloads::ALL.iter().map(|workload| workload.name).collect::<Vec<_>>().join(" ");
    ensure!(!chosen.is_empty(), "there is no such workload; there are {}", all());
    println!(
        "{:<36} {:>7} {:>7} {:>12} {:>10} {:>7}",
        "workload", "nodes", "pods", "pods/second", "threshold", "ratio"
    );
    for workload in chosen {
        let workload = workload.sized(percent);
        let rate = measure(&workload)?;
        let Workload { name, nodes, pods, threshold, .. } = workload;
        println!("{name:<36} {nodes:>7} {pods:>7} {rate:>12.0} {threshold:>10} {:>7.1}", rate / f64::from(threshold));
    }
    Ok(())
}

fn measure(workload: &Workload) -> Result<f64> {
    let mut cluster = InProcess::of(workload)?;
    let before = (0..workload.before).map(|index| {
        let mut pod = workload.before_like.manifest(&format!("before-{index}"));
        pod["spec"]["nodeName"] = json!(format!("scheduler-perf-{:05}", index % workload.nodes));
        pod
    });
    for pods in before.collect::<Vec<_>>().chunks(BATCH) {
        cluster.create("sched-0", pods)?;
    }
    let pods: Vec<Value> = (0..workload.pods).map(|index| workload.like.manifest(&format!("pod-{index}"))).collect();
    let started = worked()?;
    let mut others = 0;
    for pods in pods.chunks(BATCH) {
        cluster.create("sched-1", pods)?;
        let so_far = worked()?.saturating_sub(started);
        let is_due = |others: u32| so_far > MEANWHILE * others;
        while let Some(like) = workload.meanwhile.filter(|_| is_due(others)) {
            cluster.create("default", &[like.manifest(&format!("other-{others}"))])?;
            others += 1;
        }
    }
    let took = worked()?.saturating_sub(started).max(TICK);
    let bound = cluster.bound("sched-1");
    ensure!(bound == workload.pods, "{}: {bound} of {} pods were bound", workload.name, workload.pods);
    Ok(bound as f64 / took.as_secs_f64())
}

/// How long the processor has worked for this process.
fn worked() -> Result<Duration> {
    Ok(TICK * u32::try_from(ticks(&[std::process::id()])?)?)
}

struct InProcess {
    plane: Plane,
    user: Arc<User>,
}

impl InProcess {
    fn of(workload: &Workload) -> Result<InProcess> {
        let mut records = Records::default();
        for namespace in ["default", "sched-0", "sched-1"] {
            let labels = json!({"kubernetes.io/metadata.name": namespace});
            records.add(
                NAMESPACE,
                "",
                namespace,
                json!({"apiVersion": "v1", "kind": "Namespace",
                "metadata": {"labels": labels}, "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}}),
            );
            records.add(SERVICE_ACCOUNT, namespace, "default", json!({"apiVersion": "v1", "kind": "ServiceAccount"}));
        }
        let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "value": 10});
        records.add("priorityclasses.scheduling.k8s.io", "", "high", class);
        records.add(NODE, "", ONE_NODE, node(ONE_NODE, "90000", "90", "90Gi"));
        for index in 0..workload.nodes {
            let node = workload.node(index);
            let name = node["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            records.add(NODE, "", &name, node);
            if let Some(count) = workload.volumes_max {
                let spec = json!({"drivers": [{"name": DRIVER, "nodeID": name, "allocatable": {"count": count}}]});
                records.add(
                    CSI_NODE,
                    "",
                    &name,
                    json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "spec": spec}),
                );
            }
        }
        for (namespace, prefix, count, like) in [
            ("sched-0", "before", workload.before, workload.before_like),
            ("sched-1", "pod", workload.pods, workload.like),
        ] {
            for name in (0..count).map(|index| format!("{prefix}-{index}")) {
                match like {
                    Pod::WithVolume => records.bound_claim(namespace, &name),
                    Pod::WithWaitingClaim => records.waiting_claim(namespace, &name),
                    _ => {}
                }
            }
        }
        let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": DIRECTORY_PROVISIONER,
            "volumeBindingMode": "WaitForFirstConsumer"});
        records.add(STORAGE_CLASS, "", "local", class);
        let cluster = Cluster {
            service_cidr: "10.96.0.0/16".parse().expect("a range"),
            pod_cidr: "10.244.0.0/16".parse().expect("a range"),
            service_cidr_v6: None,
            balancer_cidrs: Vec::new(),
            node_ports: 30000..=32767,
            has_service_accounts: true,
            sandbox: None,
            domain: "cluster.local".into(),
            ca_pem: String::new(),
        };
        let revision = records.0.len() as u64;
        let plane = Plane::restore_with(controllers(workload), 1, cluster, revision, records.0)?;
        let user = User { name: "admin".into(), groups: vec!["system:masters".into()], ..User::default() };
        let mut cluster = InProcess { plane, user: Arc::new(user) };
        cluster.step(Vec::new())?;
        Ok(cluster)
    }

    fn create(&mut self, namespace: &str, pods: &[Value]) -> Result<()> {
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        let requests = pods.iter().map(|pod| self.request(Verb::Create, &path, pod.clone()));
        let requests = requests.collect::<Result<Vec<Request>>>()?;
        self.step(requests)
    }

    fn request(&self, verb: Verb, path: &str, body: Value) -> Result<Request> {
        match target(path) {
            Target::Resource(resource) => Ok(Request::of(Arc::clone(&self.user), verb, resource, body)),
            Target::Path(_) => bail!("{path} is no resource"),
        }
    }

    /// Steps until nothing is left to do now. Nodes are quick: a pod that is to end is gone at once.
    fn step(&mut self, mut requests: Vec<Request>) -> Result<()> {
        loop {
            let now = Timestamp::now();
            let numbered = std::mem::take(&mut requests).into_iter().map(|request| (0, request));
            let batch = self.plane.step(now, numbered.collect());
            let written: Vec<Key> = batch.keys().filter(|key| key.kind == POD).cloned().collect();
            let released = batch.synced();
            for (_, reply) in released.replies {
                if let Reply::Failure { status, .. } = reply {
                    bail!("refused: {}", status.message);
                }
            }
            for key in written {
                let Some(pod) = released.head.store.snapshot.get(&key).filter(|pod| pod.meta.is_deleting()) else {
                    continue;
                };
                let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": pod.meta.uid}});
                let path = format!("/api/v1/namespaces/{}/pods/{}", key.namespace, key.name);
                requests.push(self.request(Verb::Delete, &path, options)?);
            }
            if requests.is_empty() && self.plane.wake_at().is_none_or(|at| at > now) {
                return Ok(());
            }
        }
    }

    fn bound(&self, namespace: &str) -> usize {
        let head = self.plane.head();
        let pods = head.store.snapshot.list(POD, namespace);
        pods.filter(|pod| pod.field("spec.nodeName").is_some_and(|node| !node.is_empty())).count()
    }
}

/// What is there before the plane starts.
#[derive(Default)]
struct Records(Vec<Record>);

impl Records {
    fn add(&mut self, kind: &'static str, namespace: &str, name: &str, mut object: Value) {
        let number = self.0.len() + 1;
        let metadata = &mut object["metadata"];
        metadata["name"] = json!(name);
        metadata["uid"] = json!(format!("uid-{number}"));
        metadata["resourceVersion"] = json!(number.to_string());
        metadata["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
        if !namespace.is_empty() {
            metadata["namespace"] = json!(namespace);
        }
        self.0.push(Record { key: Key::new(kind, namespace, name), json: object.to_string().into() });
    }

    fn waiting_claim(&mut self, namespace: &str, name: &str) {
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "status": {"phase": "Pending"},
            "spec": {"storageClassName": "local", "volumeMode": "Filesystem", "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Gi"}}}});
        self.add(CLAIM, namespace, name, claim);
    }

    fn bound_claim(&mut self, namespace: &str, name: &str) {
        let volume = format!("{namespace}-{name}");
        let size = json!({"storage": "1Gi"});
        let modes = json!(["ReadOnlyMany"]);
        self.add(
            VOLUME,
            "",
            &volume,
            json!({"apiVersion": "v1", "kind": "PersistentVolume", "spec": {
            "accessModes": modes, "capacity": size, "csi": {"driver": DRIVER, "volumeHandle": volume},
            "claimRef": {"namespace": namespace, "name": name}}}),
        );
        self.add(
            CLAIM,
            namespace,
            name,
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "true"}},
            "spec": {"accessModes": modes, "resources": {"requests": size}, "volumeName": volume}}),
        );
    }
}

fn controllers(workload: &Workload) -> &'static [Controller] {
    let of = |c: &Controller| Controller { ..*c };
    let binds = |c: &Controller| workload.like == Pod::WithWaitingClaim && c.name == "persistentvolume-controller";
    let alone: Vec<Controller> =
        CONTROLLERS.iter().filter(|c| c.name == "default-scheduler" || binds(c)).map(of).collect();
    // It lives as long as the process, of which there is one for a measurement.
    Vec::leak(alone)
}
