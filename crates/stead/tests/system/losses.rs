//! A store that is cut short or missing, has no memory left, or lies on a disk that takes nothing any more.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::Cluster;
use crate::lifecycle::one_line;
use crate::stopping::traces;

const COUNTER: &str = "---
{apiVersion: v1, kind: Pod, metadata: {name: c}, spec: {terminationGracePeriodSeconds: 5, containers: [
  {name: c, image: 'stead.local/demo:1', args: [counter, --dir, /tmp]}]}}
";

#[test]
fn a_store_that_lost_something_is_refused_until_the_loss_is_accepted() {
    let cluster = Cluster::new("lost");
    cluster.start("--no-node").says("stead is up: ");
    cluster.sh("for i in $(seq 20); do kubectl create configmap c$i --from-literal=a=$i || exit 1; done").ok();
    cluster.sh(&format!("kill -9 {}", cluster.pid())).ok();
    let (store, kept) = (cluster.data().join("store"), cluster.dir.join("kept"));
    let count = || cluster.kubectl("get configmaps -o name").ok().matches("configmap/c").count();

    // Half of its log, then none of it.
    cluster.sh("cp -a data/store kept && f=$(ls data/store/log-*) && truncate -s $(($(stat -c %s $f) / 2)) $f").ok();
    one_line(cluster.start(""), "its end is cut off or damaged");
    fs::remove_dir_all(&store).unwrap();
    one_line(cluster.start(""), "is missing or empty");
    one_line(cluster.start(""), "is missing or empty");
    // Another start was no way around it; what comes back is whole.
    let _ = fs::remove_dir_all(&store);
    fs::rename(&kept, &store).unwrap();
    cluster.start("").says("stead is up: ");
    assert_eq!(count(), 20);
    cluster.stead("down").ok();

    // What makes a cluster what it is would be made anew, and be another.
    for part in ["cluster.json", "pki"] {
        let (path, aside) = (cluster.data().join(part), cluster.dir.join("aside"));
        fs::rename(&path, &aside).unwrap();
        one_line(cluster.start(""), "is missing, but the cluster was up before");
        fs::rename(&aside, &path).unwrap();
    }

    // The user may go on without.
    fs::remove_dir_all(&store).unwrap();
    let refusal = cluster.start("").fails();
    let (witness, kubeconfig) = (cluster.data().join("store.witness"), cluster.data().join("kubeconfig"));
    let way = format!("accept the loss by removing {} and {}", witness.display(), kubeconfig.display());
    assert!(refusal.contains(&way), "{refusal}");
    fs::remove_file(witness).unwrap();
    // Earlier versions left no witness, but a kubeconfig.
    one_line(cluster.start(""), "the cluster was up before");
    fs::remove_file(kubeconfig).unwrap();
    cluster.start("").says("stead is up: ");
    assert_eq!(count(), 0);
}

/// A control group for memory, gone with the value.
struct Group(PathBuf);

impl Group {
    fn new(cluster: &Cluster, bytes: usize) -> Group {
        let is_first_version = Path::new("/sys/fs/cgroup/memory").is_dir();
        let (root, limit) = if is_first_version { ("memory", "memory.limit_in_bytes") } else { (".", "memory.max") };
        let group = Group(Path::new("/sys/fs/cgroup").join(root).join(format!("stead-test-{}", cluster.api_port)));
        let _ = fs::remove_dir(&group.0);
        fs::create_dir(&group.0).unwrap();
        fs::write(group.0.join(limit), bytes.to_string()).unwrap();
        group
    }

    /// Starts the server in the group.
    fn start(&self, cluster: &Cluster) {
        let up = format!("echo $$ > {}/cgroup.procs && stead up {}", self.0.display(), cluster.flags());
        cluster.sh(&up).says("stead is up: ");
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // Whoever is still in it goes elsewhere, and ends with the cluster.
        let leave = format!(
            "for p in $(cat {g}/cgroup.procs); do echo $p > $(dirname {g})/cgroup.procs; done; rmdir {g}",
            g = self.0.display()
        );
        let _ = Command::new("sh").args(["-c", &leave]).output();
    }
}

#[test]
fn a_store_without_memory_refuses_what_grows_and_goes_on() {
    let cluster = Cluster::new("memory");
    let group = Group::new(&cluster, 96 << 20);
    group.start(&cluster);
    cluster.kubectl("create deployment web --image=stead.local/demo:1 -- /stead demo counter --dir /tmp").ok();
    cluster.kubectl("rollout status deployment web --timeout=90s").ok();
    let pid = cluster.pid();

    cluster.sh("head -c 900000 /dev/zero | tr '\\0' x > big").ok();
    let fill = "for i in $(seq 200); do kubectl create configmap m$i --from-file=big >> made || exit 1; done";
    let refusal = cluster.sh(fill).fails();
    assert!(refusal.contains("etcdserver: mvcc: database space exceeded: "), "{refusal}");
    let made = fs::read_to_string(cluster.dir.join("made")).unwrap().lines().count();
    assert!(made > 10, "{made}");
    cluster.kubectl("get --raw /metrics").says("stead_store_full 1");

    // What is small, what the controllers and nodes do, and reads in any form go on.
    cluster.kubectl("annotate configmap m1 a=b").ok();
    let old = cluster.value("pods", "{.items[0].metadata.name}");
    cluster.kubectl(&format!("delete pod {old}")).ok();
    cluster.kubectl("rollout status deployment web --timeout=90s").ok();
    assert_ne!(cluster.value("pods", "{.items[0].metadata.name}"), old);
    let read = "for i in 1 2 3; do kubectl get --raw /api/v1/configmaps | wc -c & done; wait";
    let lengths = cluster.sh(read).ok();
    assert!(lengths.lines().all(|length| length.parse::<usize>().unwrap() > made * 900_000), "{lengths}");
    assert_eq!(cluster.pid(), pid, "it was not killed");

    // A start finds the same, and whoever makes room has it.
    cluster.sh(&format!("kill -9 {pid}")).ok();
    group.start(&cluster);
    let there = cluster.kubectl("get configmaps").ok();
    assert_eq!(there.lines().filter(|line| line.starts_with('m')).count(), made);
    cluster.kubectl("delete configmap m1 m2 m3 m4 m5 m6 m7 m8 m9 m10").ok();
    let again =
        "for i in $(seq 100); do kubectl create configmap again --from-file=big && exit; sleep 0.2; done; exit 1";
    cluster.sh(again).ok();
}

/// A disk that can be made to fail, gone with the value.
struct Disk<'a>(&'a Cluster);

impl Disk<'_> {
    fn new(cluster: &Cluster) -> Disk<'_> {
        // The built-in image is the binary: it has to fit, beside what Stead wants free.
        let megabytes = (fs::metadata(crate::cluster::binary()).unwrap().len() >> 20) * 2 + 200;
        cluster.sh(&format!("mkdir data && truncate -s {megabytes}M disk && mkfs.ext4 -q disk")).ok();
        let disk = Disk(cluster);
        disk.mount();
        disk
    }

    fn mount(&self) {
        self.0.sh("mount -o loop disk data").ok();
    }

    /// As the kernel does when the disk has met an error.
    fn fail(&self) {
        self.0.sh("sync -f data && mount -o remount,abort data && ! touch data/x").ok();
    }

    fn mend(&self) {
        // Another mount namespace may keep the aborted file system alive, and a mount of the same file would get that.
        self.0.sh("umount data && cp --sparse=always disk mended && mv mended disk").ok();
        self.mount();
    }
}

impl Drop for Disk<'_> {
    fn drop(&mut self) {
        // The cluster goes first: its own end comes later than ours.
        self.0.stead("down --grace-period 1");
        self.0.sh("umount -l data");
    }
}

#[test]
fn pods_can_be_stopped_when_the_disk_takes_nothing_any_more() {
    let cluster = Cluster::new("readonly");
    let disk = Disk::new(&cluster);
    let left = || traces(&cluster).lines().filter(|line| !line.contains(" ext4 ")).collect::<Vec<_>>().join("\n");
    cluster.start("").says("stead is up: ");
    cluster.apply(COUNTER);
    for is_killed in [false, true] {
        cluster.wait("pod/c", "condition=Ready");
        if is_killed {
            cluster.sh(&format!("kill -9 {}", cluster.pid())).ok();
        }
        disk.fail();
        let down = cluster.stead("down");
        down.says(if is_killed { "they are stopped" } else { "stead is down" });
        assert_eq!(left(), "");
        one_line(cluster.start(""), "data is read-only: see what the kernel says of it (dmesg)");
        disk.mend();
        cluster.start("").says("stead is up: ");
    }
    cluster.wait("pod/c", "condition=Ready");
    disk.fail();
    let refusal = cluster.stead(&format!("delete --kubeconfig {}", cluster.kubeconfig().display())).fails();
    let store = cluster.data().join("store");
    let named = format!("these could not be removed: {}", store.with_extension("witness").display());
    assert!(refusal.contains(&named) && refusal.contains(&format!("{} (Read-only", store.display())), "{refusal}");
    assert_eq!(left(), "");
    disk.mend();
    cluster.stead(&format!("delete --kubeconfig {}", cluster.kubeconfig().display())).ok();
    assert_eq!(fs::read_dir(cluster.data()).unwrap().count(), 0);
}
