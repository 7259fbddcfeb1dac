//! The two sides of a comparison, each with one node in a network that leads nowhere: Stead, and Kubernetes with
//! containerd and runc.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::cluster::repository;
use crate::conda;
use crate::images::{self, Image};
use crate::place::Place;
use crate::runtime_packages;

const LINK: &str = "ip link add eth0 up type veth peer name nowhere && ip link set nowhere up
    ip address add 192.168.77.2/24 dev eth0 && ip route add default via 192.168.77.1";

pub struct Side {
    pub place: Place,
    /// The parent of all of Kubernetes' processes.
    peer: Option<Child>,
}

impl Side {
    fn new(name: &str, all_images: &[Image]) -> Side {
        let place = Place::new(name);
        place.sh(LINK).ok();
        for image in all_images {
            images::archive(&place.scratch.dir, image);
        }
        Side { place, peer: None }
    }

    pub fn stead(name: &str, all_images: &[Image]) -> Side {
        let side = Side::new(name, all_images);
        side.sh("stead up --data-dir $PWD/data --service-cidr 10.96.0.0/16 --pod-cidr 10.244.0.0/16 \\
                --eviction-hard 'memory.available<100Mi,nodefs.available<10Mi'
            for image in *.tar; do stead image load --data-dir $PWD/data $image; done");
        side
    }

    pub fn kubernetes(name: &str, all_images: &[Image]) -> Side {
        let mut side = Side::new(name, all_images);
        let runtime = runtime_packages::unpack(&side.place.scratch);
        let mut path = format!("{runtime}/usr/bin:{runtime}/usr/sbin:");
        for (package, program) in [("kubernetes-server=1.34", "kube-apiserver"), ("kubernetes-node=1.34", "kubelet")] {
            let program = conda::program(package, program);
            path += &format!("{}:", Path::new(&program).parent().unwrap().display());
        }
        let log = File::create(side.dir().join("peer.log")).unwrap();
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", side.place.network()));
        command.args(["unshare", "--pid", "--kill-child", "--mount-proc", "bash"]);
        command.arg(repository().join("crates/stead/tests/system/kubelet/peer.sh"));
        command.arg(side.cgroup()).arg(format!("{runtime}/usr/lib/cni"));
        command.env("PATH", path + &std::env::var("PATH").unwrap()).env("KUBECONFIG", side.place.scratch.kubeconfig());
        command.current_dir(side.dir()).stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log);
        side.peer = Some(command.spawn().unwrap());
        side.sh("until [ -e started ] && kubectl get node/node-0 serviceaccount/default; do sleep 1; done
            kubectl wait node/node-0 --for=condition=Ready --timeout=90s");
        side
    }

    pub fn dir(&self) -> &Path {
        &self.place.scratch.dir
    }

    fn cgroup(&self) -> String {
        format!("peer{}x{}", std::process::id(), self.place.scratch.api_port)
    }

    /// Runs commands that have to succeed. They are one group, so that none of them reads the others as its input.
    #[track_caller]
    pub fn sh(&self, script: &str) -> String {
        self.place.sh(&format!("set -e; {{\n{script}\n}} < /dev/null")).ok()
    }

    #[track_caller]
    pub fn get(&self, what: &str) -> Value {
        serde_json::from_str(&self.sh(&format!("kubectl get {what}"))).unwrap()
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let state =
                "kubectl get pods; kubectl get events | grep Warning | tail -n 20; tail -n 8 *.log data/stead.log";
            eprintln!("{}", self.place.sh(state));
        }
        if let Some(mut peer) = self.peer.take() {
            let _ = peer.kill();
            let _ = peer.wait();
            // A cgroup can be removed once its processes have ended.
            self.place.sh(&format!(
                "for group in /sys/fs/cgroup/{{,*/}}{}; do
                    while [ -d $group ]; do find $group -depth -type d -delete || sleep 0.2; done
                done",
                self.cgroup()
            ));
        }
        // The kubelet puts a loop device of its own on each block volume.
        self.place.sh(
            "for device in $(losetup -nO NAME,BACK-FILE | awk -v dir=$PWD/ 'index($2, dir) == 1 {print $1}'); do
                for holder in $(losetup -nO NAME -j $device); do losetup -d $holder; done
                losetup -d $device
            done",
        );
    }
}
