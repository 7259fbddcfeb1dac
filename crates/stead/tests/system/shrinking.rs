//! Nodes with little disk, and clusters with fewer nodes than before.

use std::process::{Child, Command};

use crate::cluster::{Cluster, Outcome, binary};
use crate::nodes::SPREAD;
use crate::stopping::id;

/// The processes of a node's pods.
fn processes(cluster: &Cluster, node: &str) -> usize {
    let groups = format!("find /sys/fs/cgroup -path '*stead-{}/{node}/*' -name cgroup.procs", id(cluster));
    cluster.sh(&format!("{groups} -exec cat {{}} + 2>/dev/null | sort -u | wc -l")).ok().trim().parse().unwrap()
}

#[test]
fn what_a_node_that_is_left_out_ran_is_ended_before_anything_takes_its_place() {
    let cluster = Cluster::new("shrinking");
    cluster.start("--nodes 2").says("stead is up: ");
    cluster.apply(SPREAD);
    cluster.kubectl("rollout status statefulset/spread --timeout=90s").ok();
    let find = "get pods -o jsonpath='{.items[?(@.spec.nodeName==\"node-1\")].metadata.name}'";
    let pod = cluster.kubectl(find).ok();
    let count = || cluster.kubectl(&format!("exec {pod} -- /stead demo get http://localhost:8080/")).ok();
    assert!(count().contains("has counted"));
    assert!(processes(&cluster, "node-1") > 0);

    cluster.sh(&format!("kill -9 {}", cluster.pid())).ok();
    cluster.start("--nodes 1").says("stead is up: ");
    cluster.wait(&format!("pod/{pod}"), "jsonpath={.status.containerStatuses[0].state.terminated.reason}");
    assert_eq!(processes(&cluster, "node-1"), 0);
    let back = "a start with `stead up --nodes 2` brings it back, with its pods and volumes";
    cluster.wait("node/node-1", "condition=Ready=false");
    cluster.kubectl("describe node node-1").says(back);
    cluster.kubectl(&format!("events --for pod/{pod}")).says(back);
    cluster.stead("status").says(back);

    // An administrator says that the node is gone for good: the pod's successor waits for the volume, and says where
    // that is.
    cluster.kubectl("taint node node-1 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute").ok();
    cluster.wait(&format!("pod/{pod}"), "condition=PodScheduled=false");
    cluster.wait(&format!("pod/{pod}"), "jsonpath={.status.phase}=Pending");
    let uid = cluster.value(&format!("pod {pod}"), "{.metadata.uid}");
    let told = format!(
        "until kubectl get events -o name --field-selector reason=NodeNotStarted,involvedObject.uid={uid} | grep -q .; \
         do sleep 0.2; done"
    );
    cluster.sh(&told).ok();
    cluster.stead("down").ok();

    // Not even the control plane alone leaves anything running.
    cluster.start("--no-node").says("stead is up: ");
    cluster.wait("node/node-0", "condition=Ready=false");
    cluster.stead("down").ok();
    cluster.start("--nodes 2").says("stead is up: ");
    cluster.kubectl("taint node node-1 node.kubernetes.io/out-of-service-").ok();
    cluster.kubectl("rollout status statefulset/spread --timeout=90s").ok();
    assert_eq!(cluster.value(&format!("pod {pod}"), "{.spec.nodeName}"), "node-1", "where its data is");
}

/// A disk of 400 MiB that only this cluster sees, with its data on it.
struct SmallDisk {
    cluster: Cluster,
    /// Holds the mount namespace.
    holder: Child,
}

impl SmallDisk {
    fn new(name: &str) -> SmallDisk {
        let cluster = Cluster::new(name);
        std::fs::create_dir(cluster.data()).unwrap();
        let hold = "mount -t tmpfs -o size=400m,mode=755 disk \"$0\" && touch \"$0/mounted\" && exec sleep 100000";
        let mut holder = Command::new("unshare");
        holder.args(["--mount", "--propagation", "private", "sh", "-c", hold]).arg(cluster.data());
        let disk = SmallDisk { holder: holder.spawn().unwrap(), cluster };
        let mounted =
            format!("until [ -e /proc/{}/root{}/mounted ]; do sleep 0.05; done", disk.holder.id(), disk.data());
        disk.cluster.sh(&mounted).ok();
        disk
    }

    fn data(&self) -> String {
        self.cluster.data().display().to_string()
    }

    /// A command that sees the disk.
    fn sh(&self, command: &str) -> Outcome {
        let file = self.cluster.dir.join("command");
        std::fs::write(&file, command).unwrap();
        self.cluster.sh(&format!("nsenter --mount=/proc/{}/ns/mnt bash {}", self.holder.id(), file.display()))
    }

    /// Without a word on when the disk is short.
    fn start(&self) {
        let flags = self.cluster.flags();
        let flags = flags.split("--eviction-hard").next().unwrap();
        self.sh(&format!("{} up {flags}", binary().display())).says("stead is up: ");
    }

    fn stead(&self, verb: &str) -> Outcome {
        self.sh(&format!("{} {verb} --data-dir {}", binary().display(), self.data()))
    }

    /// Leaves so many MiB free.
    fn fill(&self, file: &str, free: u32) {
        let free_now = format!("$(df --output=avail -k {} | tail -1)", self.data());
        self.sh(&format!("fallocate -l $(( ({free_now} - {free} * 1024) * 1024 )) {file}")).ok();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The data directory itself stays, for it is a mount: that goes with the holder.
        self.stead(&format!("delete --kubeconfig {}", self.cluster.kubeconfig().display()));
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

const CLAIM: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
";

const ON_SMALL_DISK: &str = "
apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: stead.local/demo:1
    args: [counter, --dir, /data]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, SOURCE}]
";

#[test]
fn a_full_disk_costs_only_those_who_filled_it() {
    let disk = SmallDisk::new("small-disk");
    let cluster = &disk.cluster;
    disk.start();
    cluster.apply(CLAIM);
    let pod = |name: &str, source: &str| cluster.apply(&ON_SMALL_DISK.replace("NAME", name).replace("SOURCE", source));
    pod("db", "persistentVolumeClaim: {claimName: db}");
    pod("writer", "emptyDir: {}");
    cluster.kubectl("wait pod/db pod/writer --for=condition=Ready --timeout=60s").ok();
    let is_short = "jsonpath={.status.conditions[?(@.type==\"DiskPressure\")].status}=True";

    // Little is left: the node takes no new pods, and keeps those that it has.
    disk.stead("down --keep-containers").ok();
    let volume = disk.sh(&format!("ls -d {}/nodes/node-0/volumes/*", disk.data())).ok();
    disk.fill(&format!("{}/filled", volume.trim()), 25);
    disk.start();
    cluster.wait("node/node-0", is_short);
    disk.stead("status").says("of the disk are free; with less than 40 MiB the node takes no new pods");
    pod("late", "emptyDir: {}");
    cluster.wait("pod/late", "condition=PodScheduled=false");
    assert_eq!(cluster.value("pod db writer", "{.items[*].status.phase}"), "Running Running");

    // Too little: who holds what would go with him has to go; the database holds nothing of that kind.
    let uid = cluster.value("pod writer", "{.metadata.uid}");
    disk.fill(&format!("{}/nodes/node-0/sandboxes/{uid}/volumes/data/filled", disk.data()), 3);
    cluster.wait("pod/writer", "jsonpath={.status.reason}=Evicted");
    let message = cluster.value("pod writer", "{.status.message}");
    assert!(message.starts_with("The node was low on resource: ephemeral-storage."), "{message}");
    assert_eq!(cluster.value("pod db", "{.status.phase}"), "Running");
    assert_eq!(cluster.value("pod db", "{.status.containerStatuses[0].restartCount}"), "0");
}
