//! What course notes have people type, with `stead` in the place of `minikube`.

use crate::cluster::Cluster;
use crate::images;

const API: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  replicas: 2
  selector: {matchLabels: {app: api}}
  template:
    metadata: {labels: {app: api}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: api, image: 'stead.local/demo:1', args: [counter, --dir, /tmp]}
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec: {type: NodePort, selector: {app: api}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: nobody}
spec: {type: NodePort, selector: {app: nobody}, ports: [{port: 80}]}
";

#[test]
fn notes_for_minikube_work() {
    let cluster = Cluster::new("minikube");
    let started = cluster.sh(&format!("stead start {} --driver=docker --cpus 4", cluster.flags()));
    assert!(
        started.err.contains("--driver docker changes nothing: containers run on this machine itself"),
        "{started}"
    );
    started.says("stead is up: ");
    cluster.apply(API);
    let url = cluster.stead("service api --url --wait 60").ok();
    let ip = cluster.stead("ip").ok();
    assert!(url.starts_with(&format!("http://{}:3", ip.trim())) && url.lines().count() == 1, "{url}");
    cluster.kubectl("rollout status deployment/api --timeout=90s").ok();
    let get = "curl -s --fail --max-time 3 \"$(stead service api --url --data-dir data)\"";
    cluster.sh(&format!("for i in $(seq 50); do {get} && exit; sleep 0.1; done; exit 1")).says("has counted");
    cluster.stead("service api --https").says(&format!("| default | api | 80 | {} |", url.trim()));
    cluster.stead("service list").says("| default | api | 80 |");
    let missing = cluster.stead("service none --url --wait 0").fails();
    assert!(missing.contains("SVC_NOT_FOUND: Service 'none' was not found in 'default' namespace."), "{missing}");
    let unserved = cluster.stead("service nobody --url --wait 0").fails();
    assert!(unserved.contains("no running pod for service nobody found"), "{unserved}");

    cluster.stead("addons enable ingress").says("The 'ingress' addon is enabled");
    cluster.kubectl("create ingress api --rule 'shop.example/*=api:80'").ok();
    let site = format!("curl -s --max-time 3 http://shop.example/ --resolve shop.example:80:{}", ip.trim());
    let is_served = format!("for i in $(seq 50); do {site} | grep 'has counted' && exit; sleep 0.1; done; exit 1");
    cluster.sh(&is_served).ok();
    cluster.stead("addons disable ingress").says("The 'ingress' addon is disabled");
    cluster.sh(&format!("while {site} | grep 'has counted'; do sleep 0.1; done")).ok();
    cluster.stead("addons enable ingress").ok();
    cluster.sh(&is_served).ok();

    cluster.stead("addons enable metrics-server").says("The 'metrics-server' addon is enabled");
    cluster.stead("addons disable default-storageclass").says("addon is disabled");
    cluster.stead("addons list").says("| default-storageclass |").lines().for_each(|line| {
        assert!(!line.contains("default-storageclass") || line.contains("disabled"), "{line}");
    });
    cluster.stead("addons enable default-storageclass").ok();
    cluster.kubectl("get storageclass").says("standard (default)");
    cluster.stead("addons enable dashboard").says("The 'dashboard' addon is enabled");

    let shell = cluster.sh("stead ssh --data-dir data 'echo \"$((6 * 7))\"; exit 7'");
    assert_eq!((shell.code, shell.out.as_str()), (7, "42\n"), "{shell}");
    assert!(cluster.sh("stead ssh --data-dir data node-7").fails().contains("Node node-7 does not exist"));
    cluster.stead("logs -n 500").says("the API server listens on");
    cluster.sh("timeout 30 stead logs --follow --data-dir data | head -1").says("INFO");
    cluster.sh("stead kubectl --data-dir data -- get pods -l app=api -o name").says("pod/api-");
    cluster.stead("update-context").says("Current context is \"stead\"");
    cluster.stead("stop").says("stead is down");
}

/// Stands for a docker that has one image.
const DOCKER: &str = "#!/bin/sh
case \"$*\" in
'image inspect -- web:1') ;;
'save -- web:1') cat web.tar ;;
*) exit 1 ;;
esac
";

#[test]
fn images_come_from_docker_by_their_name() {
    let cluster = Cluster::up("image-name");
    let archive = images::archive(&cluster.dir, &images::busybox("web:1"));
    std::fs::rename(archive, cluster.dir.join("web.tar")).expect("a file can be renamed");
    std::fs::write(cluster.dir.join("bin/docker"), DOCKER).expect("the scratch directory is writable");
    cluster.sh("chmod +x bin/docker").ok();
    cluster.stead("image load web:1").says("loaded docker.io/library/web:1");
    cluster.stead("image ls").says("docker.io/library/web:1 ");
    let missing = cluster.stead("image load other:1").fails();
    assert!(missing.contains("load other:1"), "{missing}");
}

#[test]
fn nodes_come_and_go_while_pods_run() {
    let cluster = Cluster::up("node-add");
    cluster.apply(API);
    cluster.kubectl("rollout status deployment/api --timeout=90s").ok();
    let first = cluster.kubectl("get pods -l app=api -o jsonpath='{.items[*].metadata.uid}'").ok();
    cluster.stead("node add").says("Successfully added node-1");
    cluster.stead("node list").says("node-1\t10.");
    assert_eq!(cluster.kubectl("get pods -l app=api -o jsonpath='{.items[*].metadata.uid}'").ok(), first);
    cluster.kubectl("scale deployment api --replicas 4").ok();
    cluster.kubectl("rollout status deployment/api --timeout=90s").ok();
    cluster.kubectl("get pods -o wide").says(" node-1 ");
    assert!(cluster.stead("node delete node-0").fails().contains("only node-1, the last node, can be deleted"));
    cluster.stead("node delete node-1").says("Node node-1 was successfully deleted.");
    assert_eq!(cluster.kubectl("get nodes -o name").ok(), "node/node-0\n");
    cluster.kubectl("rollout status deployment/api --timeout=90s").ok();
    assert_eq!(cluster.value("pods -l app=api", "{.items[*].spec.nodeName}"), ["node-0"; 4].join(" "));
}

/// A cluster with a name, whose data is outside the test's directory.
struct Named<'a> {
    scratch: &'a Cluster,
    name: String,
}

impl Drop for Named<'_> {
    fn drop(&mut self) {
        let gone = self.scratch.sh(&format!("stead delete -p {}", self.name));
        if gone.code != 0 && !gone.err.contains("holds no cluster") {
            eprintln!("{gone}");
        }
    }
}

#[test]
fn clusters_with_names_live_side_by_side() {
    let scratch = Cluster::up("profile");
    let name = format!("test-{}", std::process::id());
    let named = Named { scratch: &scratch, name: name.clone() };
    scratch.sh(&format!("stead start -p {name}")).says(&format!("(context {name}, "));
    scratch.kubectl(&format!("--context {name} get nodes")).ok();
    scratch.kubectl("--context stead get nodes").ok();
    scratch.sh("stead profile list").says(&format!("| {name} |"));
    let status = format!("stead profile list -o json | tr '}}' '\\n' | grep -F '\"{name}\"'");
    scratch.sh(&status).says("\"Status\":\"Running\"");
    scratch.sh(&format!("stead -p {name} stop")).says("stead is down");
    scratch.sh(&status).says("\"Status\":\"Stopped\"");
    drop(named);
    scratch.sh(&status).fails();
    assert!(!scratch.kubectl("config get-contexts -o name").ok().contains(&name));
}
