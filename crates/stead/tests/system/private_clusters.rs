//! A cluster for each test: `stead run`, `--config`, `--apply`, `--controllers`, and checkpoints.

use crate::cluster::{Cluster, repository};
use crate::place::Place;
use crate::sets::{self, files, fill};

#[test]
fn private_clusters_run_side_by_side_and_always_go() {
    let place = Place::new("run");
    let sh = |script: &str| place.sh(&format!("set -e; export TMPDIR=$PWD/tmp; mkdir -p tmp\n{script}"));
    let run = format!("stead run --apply {}/examples/counter --wait", repository().display());
    // Each waits until the others are there.
    let meet = "'kubectl get pod counter-2 -o jsonpath={.status.hostIP} > ip$0; until [ -s ip1 -a -s ip2 -a -s ip3 ]; do sleep 0.1; done'";
    sh(&format!("for n in 1 2 3; do {run} -- sh -c {meet} $n & done; wait; grep -h . ip? | sort -u | wc -l; rmdir tmp; [ ! -e config ]")).says("3");
    assert_eq!(sh("stead run --no-node sh -c 'exit 7'").code, 7);
    assert!(sh("stead run --nodes x true").fails().contains("no number of nodes"));
    for (signal, code) in [("TERM", 143), ("KILL", 137)] {
        let command = "sh -c 'echo $$ > began; exec sleep 170 > /dev/null 2>&1'";
        assert_eq!(
            sh(&format!("{run} -- {command} & until [ -s began ]; do sleep 0.1; done; kill -{signal} $!; wait $!"))
                .code,
            code
        );
        sh("rm began; rmdir tmp; ! grep $PWD/tmp /proc/mounts").ok();
    }
    assert_eq!(place.sh("nft list tables; ip -o link show type veth").ok(), "");
}

#[test]
fn a_file_has_the_flags_and_everything_is_on_loopback() {
    let place = Place::new("config");
    let settings = r"\xef\xbb\xbfdata-dir: ../a\r\napi-port: 0\r\nnodes: 5\r\nbind-address: 127.0.0.1\r\nlisten-address: 127.0.0.1\r\ntls-san: [stead.test]\r\napply: [counter]\r\nwait: true\r\neviction-hard: nodefs.available<1Mi\r\n";
    let example = repository().join("examples/counter");
    place
        .sh(&format!(
            "mkdir app; cp -r {} app; printf '{settings}' > app/stead.yaml; stead up --config app/stead.yaml -n 1",
            example.display()
        ))
        .says("applied 2");
    assert_eq!(place.kubectl("a", "--tls-server-name stead.test get nodes -o name").ok(), "node/node-0\n");
    assert_eq!(place.sh(r"ss -Hltn | awk '{print $4}' | grep -v '^127\.\|^10\.'").out, "");
    place
        .sh("curl -sk --noproxy '*' https://$(kubectl get service kubernetes -o jsonpath={.spec.clusterIP})/livez")
        .says("ok");
    place.sh("kubectl create ingress front --rule '/*=counter:8080' && kubectl expose service counter --name lb --type LoadBalancer").ok();
    place
        .sh("for port in 80 8080; do until curl -sfm 2 --noproxy '*' http://127.0.0.1:$port/; do sleep 0.2; done; done")
        .says("counter-");
    assert!(
        place
            .sh("echo 'node: 1' > typo.yaml; stead up --config typo.yaml")
            .fails()
            .contains("typo.yaml: there is no flag node;")
    );
}

#[test]
fn without_controllers_objects_stay_as_they_are_written() {
    let cluster = &Cluster::new("envtest");
    let manifests = "{apiVersion: example.com/v1, kind: Shop, metadata: {name: a, namespace: new}}\n---
{apiVersion: v1, kind: List, items: [{apiVersion: v1, kind: Namespace, metadata: {name: new}}]}\n---
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: shops.example.com}, spec: {group: example.com,
  scope: Namespaced, names: {plural: shops, kind: Shop}, versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}";
    cluster.feed("iconv -t UTF-16 > all.yaml", manifests).ok();
    cluster.start("--no-node --controllers none --apply all.yaml").says("applied 3");
    cluster.sh("kubectl create deployment web --image none && kubectl run bare --image none").ok();
    assert_eq!(cluster.kubectl("get pods,rs,sa,events -o name").ok(), "pod/bare\n");
    cluster.stead("down").ok();
    assert!(cluster.start("--controllers jobs").fails().contains("there is no controller jobs; there are namespace,"));
    cluster.start("--controllers '*,-replicaset'").ok();
    cluster.eventually("kubectl get rs | grep web");
    assert_eq!(cluster.kubectl("get pods -o name").ok(), "pod/bare\n");
}

#[test]
fn a_reset_takes_objects_and_volumes_back() {
    let cluster = &sets::cluster("reset", 2);
    sets::roll_out(cluster, &sets::manifest(cluster, "db", &[]));
    let written = fill(cluster, "db-0", 1);
    // A node that starts anew would not give it this address by chance.
    cluster.kubectl("delete pod db-2").ok();
    sets::ready(cluster, "db");
    let addresses = sets::of_pods(cluster, "db", "status.podIP");
    cluster.stead("checkpoint seeded").ok();
    assert!(cluster.stead("checkpoint seeded").fails().contains("--delete"));
    let volumes = || cluster.sh("ls data/nodes/*/volumes").ok();
    cluster.sh("mkdir data/nodes/node-0/volumes/not-ours").ok();
    let before = volumes();
    cluster.kubectl("exec db-0 -- rm -r /data/files").ok();
    let later = fill(cluster, "db-0", 2);
    cluster.sh("kubectl scale sts db --replicas 4 && kubectl rollout status sts db").ok();
    let revision = cluster.kubectl("create configmap later -o jsonpath={.metadata.resourceVersion}").ok();

    cluster.sh("head -c -2000 data/checkpoints/seeded.tar > data/checkpoints/cut.tar").ok();
    cluster.stead("reset cut").fails();
    assert_eq!(files(cluster, "db-0"), later);

    // It fails after it has replaced the store, and before the second node's volumes.
    let obstacle = "data/nodes/node-1/sandboxes/.busy";
    cluster.sh(&format!("touch {obstacle} && mount --bind /dev/null {obstacle} && stead reset seeded --data-dir data; code=$?; umount {obstacle}; exit $code")).fails();
    assert!(cluster.start("").fails().contains("`stead reset seeded` completes it"));
    for _ in 0..2 {
        println!("{}", cluster.stead("reset seeded --wait").ok());
        cluster.kubectl("exec db-2 -- true").ok();
        assert_eq!(sets::of_pods(cluster, "db", "status.podIP"), addresses);
        assert_eq!((files(cluster, "db-0"), volumes()), (written.clone(), before.clone()));
    }
    cluster.kubectl("get configmap later").fails();
    cluster
        .kubectl(&format!("get --raw '/api/v1/configmaps?watch=1&resourceVersion={revision}'"))
        .says("too old resource version");
    cluster.stead("checkpoint --delete cut").ok();
    assert_eq!(cluster.sh("stead checkpoint --data-dir data | cut -f1").ok(), "seeded\n");
}

#[test]
fn a_job_can_believe_the_result() {
    let place = Cluster::new("believed");
    let crash = "{apiVersion: v1, kind: Pod, metadata: {name: app}, spec: {containers: [{name: main,
        image: 'stead.local/demo:1', command: [sh, -c, 'sleep 0.3; echo step $((3 + 4)) failed; exit 3']}]}}";
    std::fs::write(place.dir.join("app.yaml"), crash).unwrap();
    let run = format!("TMPDIR=$PWD stead run --service-cidr 10.{0}.0.0/17 --pod-cidr 10.{0}.128.0/17", place.network);
    let said = place.sh(&format!("{run} --apply app.yaml --wait --wait-timeout 15s --artifacts kept -- true")).fails();
    assert!(said.contains("| step 7 failed"), "{said}");
    place
        .sh("grep 'step 7' kept/logs/default/app/* && grep Started kept/objects/events.json && ls kept/stead.log")
        .ok();

    // The user who typed sudo has the kubeconfig, and with it these commands.
    let script = "id -u; kubectl config set-context --current --namespace default; stead node add; stead checkpoint one; \
        stead reset one; stead volume list; stead backup home/saved.tar; stead logs | grep listens; stead down";
    place.sh("mkdir -m 777 home").ok();
    let said = place.sh(&format!("SUDO_UID=65534 SUDO_GID=65534 {run} -- sh -ec '{script}'")).says("stead is down");
    assert!(said.starts_with("65534\n"), "{said}");
    place.sh("stead backup --verify home/saved.tar && stat -c %u home/saved.tar").says("65534");

    let command = "setsid sleep 200 & echo $! > pid; wait";
    for signal in ["KILL", "TERM"] {
        let start = format!("rm -f pid; {run} --no-node -- sh -c '{command}' & until [ -s pid ]; do sleep 0.1; done");
        place.sh(&format!("{start}; kill -{signal} $!")).ok();
        place.eventually("! kill -0 $(cat pid) && ! ls | grep stead-run");
    }

    let registries = "configs: {nas: {auth: {username: ci, password: 123456}}}";
    let said =
        place.sh(&format!("echo '{registries}' > r.yaml; {run} --no-node --private-registry r.yaml true")).fails();
    assert!(said.contains("configs.nas.auth.password has to be text"), "{said}");
}

#[test]
fn the_url_of_a_local_service_names_the_node_of_its_pod() {
    let cluster = Cluster::new("local-url");
    cluster.start("--nodes 2").ok();
    cluster.wait("node/node-1", "create");
    cluster.kubectl(r#"run app --image stead.local/demo:1 --overrides '{"spec": {"nodeName": "node-1"}}' -- counter --dir /tmp"#).ok();
    cluster
        .kubectl(
            r#"expose pod app --type NodePort --port 8080 --overrides '{"spec": {"externalTrafficPolicy": "Local"}}'"#,
        )
        .ok();
    cluster.eventually("curl -sfm 2 $(stead service app --url --data-dir data)/healthz");
}
