//! A cluster with two disks, one for its data directory and one for its volumes.
//!
//! The disks are files on an XFS. A reflink copy of such a file has exactly what has reached the disk, which is how a
//! power cut is made.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use stead_client::Client;
use stead_json::Value;

use crate::cluster::{Cluster, binary};

pub const STORE: &str = "data";
pub const VOLUMES: &str = "data/nodes/node-0/volumes";
/// On the disk of the data directory. Its node is cordoned, except during a move.
pub const OTHER_VOLUMES: &str = "data/nodes/node-1/volumes";
const WAIT: Duration = Duration::from_secs(120);

pub struct Machine {
    pub cluster: Cluster,
    pub file_system: &'static str,
}

impl Machine {
    pub fn new(file_system: &'static str) -> Machine {
        let machine = Machine { cluster: Cluster::new(&format!("model-{file_system}")), file_system };
        machine.sh("mkdir test disks data && truncate -s 8G disks.img && mkfs.xfs -q disks.img && mount -o loop disks.img disks");
        machine
            .cluster
            .feed("cc -static -O1 -Wall -Wextra -Werror -o test/writer -x c -", include_str!("writer.c"))
            .ok();
        machine.replace_disks();
        machine.up();
        machine.sh("kubectl create namespace m && kubectl wait --for=create node/node-1 && kubectl cordon node-1 && echo RESTIC_PASSWORD=x > key");
        machine.cluster.apply("apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: now}\nprovisioner: stead.local/directory");
        machine
    }

    #[track_caller]
    pub fn sh(&self, command: &str) -> String {
        self.cluster.sh(command).ok()
    }

    pub fn path(&self, inner: &str) -> PathBuf {
        self.cluster.dir.join(inner)
    }

    pub fn up(&self) {
        // A node that has been short of disk space would take no pods for five minutes.
        self.sh(&format!("stead up --nodes 2 {}", self.cluster.flags().replace("10Mi", "0%")));
    }

    pub fn down(&self) {
        self.cluster.stead("down").ok();
    }

    pub fn server(&self) -> Option<i32> {
        Client::new(&self.cluster.data()).status().ok()?.pid.try_into().ok()
    }

    pub fn replace_disks(&self) {
        let mebibytes = 320 + (binary().metadata().unwrap().len() >> 19);
        // Otherwise a filler takes all chunks for data, and so small a btrfs turns read-only for lack of metadata.
        let options = if self.file_system == "btrfs" { "--mixed" } else { "" };
        self.unmount(STORE);
        self.sh(&format!("cd disks; for disk in store volumes; do rm -f $disk; truncate -s {mebibytes}M $disk; mkfs.{} {options} -q $disk || exit; done", self.file_system));
        self.mount(STORE);
        self.mount(VOLUMES);
    }

    pub fn mount(&self, place: &str) {
        // The mount namespace of another test may still have the disk as it was before a power cut.
        let options = if self.file_system == "xfs" { "loop,nouuid" } else { "loop" };
        let disk = if place == STORE { "store" } else { "volumes" };
        self.sh(&format!("mkdir -p {place} && mount -o {options} disks/{disk} {place}"));
    }

    pub fn unmount(&self, place: &str) {
        self.sh(&format!("! mountpoint -q {place} || umount --lazy {place}"));
    }

    /// Forgets what has not reached the disks. Nothing may run on them.
    pub fn lose_caches(&self) {
        self.sh("cd disks; for disk in store volumes; do cp --reflink=always $disk cut && mv cut $disk || exit; done");
        self.unmount(STORE);
        self.mount(STORE);
        self.mount(VOLUMES);
    }

    /// An object of the test's namespace, by the plural of its kind. Null if it does not exist.
    pub fn get(&self, plural: &str, name: &str) -> Value {
        let group = match plural {
            "setbackups" | "setrestores" => "apis/stead.local",
            "volumesnapshots" => "apis/snapshot.storage.k8s.io",
            _ => "api",
        };
        Client::new(&self.cluster.data()).get(&format!("/{group}/v1/namespaces/m/{plural}/{name}")).unwrap_or_default()
    }

    pub fn directory_of_claim(&self, name: &str) -> Result<PathBuf, String> {
        let claim = self.get("persistentvolumeclaims", name);
        let volume = claim["spec"]["volumeName"].as_str().filter(|_| claim["status"]["phase"] == "Bound");
        volume.map(|volume| self.path(VOLUMES).join(volume)).ok_or(format!("claim {name} is not bound"))
    }

    pub fn directory_of_snapshot(&self, name: &str) -> Result<PathBuf, String> {
        let status = &self.get("volumesnapshots", name)["status"];
        let content = status["boundVolumeSnapshotContentName"].as_str().filter(|_| status["readyToUse"] == true);
        content.map(|content| self.path(VOLUMES).join(content)).ok_or(format!("snapshot {name} is not ready: {status}"))
    }

    pub fn directories_of_backup(&self, name: &str) -> Result<Vec<PathBuf>, String> {
        let status = &self.get("setbackups", name)["status"];
        let volumes = status["volumes"].as_array().filter(|_| status["phase"] == "Ready");
        let volumes = volumes.ok_or(format!("backup {name} is {}: {}", status["phase"], status["message"]))?;
        volumes.iter().map(|volume| self.directory_of_snapshot(volume["snapshot"].as_str().unwrap())).collect()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let kinds = "pod,pvc,pv,volumesnapshot,volumesnapshotcontent,setbackup,setrestore";
            eprintln!(
                "{}",
                self.cluster.sh(&format!(
                    "kubectl -n m get {kinds}; kubectl -n m events | tail -20; ls -a {VOLUMES}; tail data/stead.log; \
                     df {VOLUMES}; for pid in $(pgrep -x writer); do grep -q {} /proc/$pid/mountinfo && \
                     ps -o pid,stat,time,wchan:32 $pid && cat /proc/$pid/{{stack,cgroup}}; done",
                    self.cluster.dir.file_name().unwrap().display()
                ))
            );
        }
        self.cluster.sh(&format!(
            "rm -rf {{{STORE},{VOLUMES}}}/.filler; stead down --grace-period 0 --data-dir data; umount --lazy {VOLUMES}; \
             stead delete --data-dir data; umount --lazy data disks"
        ));
    }
}

/// Waits for a result, or says that a rule is broken.
#[track_caller]
pub fn eventually<T>(rule: &str, mut look: impl FnMut() -> Result<T, String>) -> T {
    let begin = Instant::now();
    loop {
        match look() {
            Ok(found) => return found,
            Err(why) => assert!(begin.elapsed() < WAIT, "{rule}: {why}"),
        }
        std::thread::sleep(Duration::from_millis(25));
    }
}
