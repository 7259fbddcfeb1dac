//! A network namespace for the clusters of one test, which may change routes, rules and kernel settings in it.

use std::fs;
use std::process::{Child, Command};

use crate::cluster::{Cluster, Outcome};
use crate::images;

/// A network with loopback alone, for as long as this lives, and the clusters in it.
pub struct Place {
    /// Lends its directory and environment; it is never started itself.
    pub scratch: Cluster,
    holder: Child,
}

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: web, image: 'box:1', command: [sh, -c, 'mkdir -p /w; hostname > /w/index.html; exec httpd -f -p 80 -h /w']}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
";

impl Place {
    pub fn new(name: &str) -> Place {
        let scratch = Cluster::new(name);
        let holder = Command::new("unshare").args(["--net", "sleep", "infinity"]).spawn().expect("unshare is there");
        let place = Place { scratch, holder };
        let is_apart = format!(
            "until [ \"$(readlink /proc/{}/ns/net)\" != \"$(readlink /proc/self/ns/net)\" ]; do :; done",
            place.holder.id()
        );
        place.scratch.sh(&is_apart).ok();
        place.sh("ip link set lo up").ok();
        place
    }

    /// The file of the network namespace.
    pub fn network(&self) -> String {
        format!("/proc/{}/ns/net", self.holder.id())
    }

    /// A shell in this network.
    pub fn sh(&self, script: &str) -> Outcome {
        self.scratch.feed(&format!("nsenter -t {} --net bash -s", self.holder.id()), script)
    }

    /// `stead up` with nothing chosen but the port.
    pub fn up(&self, name: &str, port: u16, more: &str) -> Outcome {
        let flags = "--eviction-hard nodefs.available\\<10Mi";
        self.sh(&format!(
            "stead up --data-dir $PWD/{name} --kubeconfig $PWD/{name}.config --api-port {port} {flags} {more}"
        ))
    }

    pub fn kubectl(&self, name: &str, arguments: &str) -> Outcome {
        self.sh(&format!("kubectl --kubeconfig {name}/kubeconfig {arguments}"))
    }

    pub fn value(&self, name: &str, object: &str, path: &str) -> String {
        self.kubectl(name, &format!("get {object} -o jsonpath='{path}'")).ok()
    }

    /// A pod that answers under a Service, on a cluster that is up.
    pub fn serve(&self, name: &str) {
        self.sh(&format!("cat > pod.yaml <<'Y'\n{POD}\nY\nkubectl --kubeconfig {name}/kubeconfig apply -f pod.yaml"))
            .ok();
        self.is_served(name);
    }

    /// The pod runs, and is found by the Service's name and address from itself.
    pub fn is_served(&self, name: &str) {
        self.kubectl(name, "wait pod web --for=condition=Ready --timeout=60s").ok();
        let ask = "exec web -- sh -c 'for i in $(seq 50); do timeout 2 wget -qO- http://web.default.svc.cluster.local && exit; sleep 0.1; done; exit 1'";
        self.kubectl(name, ask).says("web");
    }

    pub fn load_image(&self, name: &str) {
        // It has the C library, without which BusyBox looks no names up.
        let archive = images::archive(&self.scratch.dir, &images::nginx(&["box:1"]));
        self.sh(&format!("stead image load --data-dir $PWD/{name} {}", archive.display())).ok();
    }

    pub fn fact(&self, name: &str, fact: &str) -> String {
        let text = fs::read_to_string(self.scratch.dir.join(name).join("cluster.json")).expect("it has a description");
        let facts: serde_json::Value = serde_json::from_str(&text).expect("it is JSON");
        facts[fact].as_str().unwrap_or_default().to_owned()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let all = "for d in */cluster.json; do [ -e $d ] || continue; d=$PWD/${d%/*}; stead delete --data-dir $d --kubeconfig $d.config; done";
        let gone = self.sh(all);
        if std::thread::panicking() {
            eprintln!("{gone}");
        }
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
