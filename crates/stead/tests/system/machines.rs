//! One cluster on three machines: they join, talk, lose the server, are lost themselves, and leave.

use serde_json::json;

use crate::cluster::Cluster;
use crate::sets::{manifest, of_pods};
use crate::site::Site;

/// Fetches the names of the pods that have started on a replica's volume.
fn fetch(from: &str, to: &str) -> String {
    format!("kubectl exec {from} -- timeout 3 wget -qO- http://{to}/owners")
}

fn site_with_set(name: &str, options: &[(&str, &str)], of_pods: &str) -> Site {
    let site = Site::up(name);
    site.cluster.kubectl("create service clusterip db --clusterip=None --tcp=80").ok();
    let mut set = manifest(&site.cluster, "db", options);
    set["spec"]["template"]["metadata"]["annotations"] = json!({format!("stead.local/{of_pods}"): "true"});
    site.spread(set);
    site
}

#[test]
fn pods_and_kubectl_reach_every_machine() {
    let site = site_with_set("machines", &[], "stable-address");
    let cluster = &site.cluster;
    cluster.stead("status").says("near at 192.168.1.2: direct");
    cluster.sh("stead status --data-dir far").says("the server at 192.168.1.1: VXLAN");
    cluster
        .sh("script -qec 'stead status --data-dir far' /dev/null")
        .says("on this machine, which has joined as node far");
    cluster.tells(&[
        ("traffic", traffic),
        ("streams", streams),
        ("rights", rights),
        ("backup", backup),
        ("first mount", first_mount),
        ("addresses", addresses),
        ("policy", policy),
    ]);
    println!("{}", cluster.sh("stead status --data-dir near").ok());
}

fn traffic(cluster: &Cluster) {
    for (from, to) in (0..3).flat_map(|from| (0..3).map(move |to| (format!("db-{from}"), format!("db-{to}")))) {
        cluster.eventually(&format!("{} | grep {to}", fetch(&from, &format!("{to}.db"))));
    }
    cluster.kubectl("exec db-2 -- dd if=/dev/zero of=/data/large bs=1000 count=5000").ok();
    cluster.kubectl("exec db-1 -- wget -qO- http://db-2.db/large | wc -c").says("5000000");
    for pod in ["db-1", "db-2"] {
        cluster.kubectl(&format!("expose pod {pod} --name to-{pod} --port 80 --type NodePort")).ok();
        let port = cluster.value(&format!("service to-{pod}"), "{.spec.ports[0].nodePort}");
        for machine in ["1.1", "1.2", "2.2"] {
            cluster.eventually(&format!("on router curl -sm 3 192.168.{machine}:{port}/owners | grep {pod}"));
        }
        cluster.sh(&fetch("db-0", &format!("to-{pod}"))).says(pod);
        cluster.kubectl(&format!("exec {pod} -- nc -w 3 kubernetes 443")).ok();
    }
}

fn streams(cluster: &Cluster) {
    for websockets in ["true", "false"] {
        cluster.sh(&format!("echo said-{websockets} | KUBECTL_REMOTE_COMMAND_WEBSOCKETS={websockets} kubectl exec -i db-2 -- tee /proc/1/fd/1")).says("said");
        cluster.eventually(&format!("kubectl logs db-2 | grep said-{websockets}"));
    }
    let upgrade = "-H 'Connection: Upgrade' -H 'Upgrade: websocket' -H 'Sec-WebSocket-Version: 13' -H 'Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=='";
    let log = cluster
        .sh(&format!(
            "curl -sim 9 --unix-socket data/run/api.sock {upgrade} http://stead/api/v1/namespaces/default/pods/db-2/log"
        ))
        .out;
    assert!(log.starts_with("HTTP/1.1 101") && log.contains("said-true"), "{log}");
    cluster.sh("kubectl cp db-2:/data/owners copied && cat copied").says("db-2");
    cluster.sh("kubectl port-forward db-2 8080:80 >/dev/null & on server curl -s --retry 9 --retry-connrefused 127.0.0.1:8080/owners; kill $!").says("db-2");
    cluster.eventually("kubectl top pod db-2 && kubectl top node far");
    cluster.kubectl("get --raw /api/v1/nodes/near/proxy/stats/summary").says("db-1");
}

fn rights(cluster: &Cluster) {
    cluster
        .sh("kubectl create secret generic unrelated && kubectl create secret generic own --from-literal=KEY=sesame")
        .ok();
    let container =
        json!({"name": "main", "image": "box:1", "command": ["env"], "envFrom": [{"secretRef": {"name": "own"}}]});
    let spec = json!({"nodeName": "far", "restartPolicy": "Never", "containers": [container]});
    cluster
        .apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader"}, "spec": spec}).to_string());
    cluster.eventually("kubectl logs reader | grep KEY=sesame");
    let feed = format!(
        "https://192.168.1.1:{}/stead/v1/feed/{}",
        cluster.api_port,
        cluster.value("node far", "{.metadata.uid}")
    );
    let seen = cluster
        .sh(&format!("on far curl -skN --cert far/node.pem {feed} | head -1"))
        .says(r#"["secrets","default","own",{"#);
    assert!(!seen.contains("unrelated"));
    cluster.sh(&format!("on near curl -sk --cert near/node.pem {feed}")).says("410");
    cluster.sh(&format!("on router curl -sk {feed}")).says("Forbidden");
    cluster
        .sh("on router curl -sk https://192.168.2.2:10250/api/v1/namespaces/default/pods/db-2/log")
        .says("Unauthorized");
    let volume = cluster.value("pvc data-db-2", "{.spec.volumeName}");
    assert!(
        cluster
            .kubectl(&format!("label pv {volume} a=b --as system:node:far --as-group system:nodes"))
            .fails()
            .contains("forbidden")
    );
    assert!(cluster.sh("stead token create --data-dir far").fails().contains("run the command there"));
}

/// A joined node may not write claims, except to report this.
fn first_mount(cluster: &Cluster) {
    let size = json!({"storage": "1Gi"});
    let path = json!({"path": cluster.dir.join("static"), "type": "DirectoryOrCreate"});
    let volume = json!({"capacity": size, "accessModes": ["ReadWriteOnce"], "hostPath": path});
    let claim = json!({"resources": {"requests": size}, "accessModes": ["ReadWriteOnce"], "storageClassName": "",
        "volumeName": "static"});
    let pod = json!({"nodeName": "far", "restartPolicy": "Never",
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "static"}}],
        "containers": [{"name": "main", "image": "box:1", "command": ["touch", "/v/file"],
            "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]});
    for (kind, spec) in [("PersistentVolume", volume), ("PersistentVolumeClaim", claim), ("Pod", pod)] {
        cluster.apply(
            &json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "static"}, "spec": spec}).to_string(),
        );
    }
    cluster.wait("pod/static", "jsonpath={.status.phase}=Succeeded");
    cluster.eventually("kubectl get pvc static -o yaml | grep stead.local/data-start");
    cluster.eventually("kubectl get pvc static -o yaml | grep stead.local/seen-files:");
    cluster.kubectl("delete pod/static pvc/static pv/static").ok();
}

/// A pod that is restored on another machine has an address from the range of its old one.
fn addresses(cluster: &Cluster) {
    let mut set = crate::sets::manifest(cluster, "moved", &[]);
    set["spec"]["replicas"] = 1.into();
    cluster.sh("kubectl uncordon near && kubectl cordon node-0 far").ok();
    crate::sets::roll_out(cluster, &set);
    let address = cluster.value("pod moved-0", "{.status.podIP}");
    cluster.apply("apiVersion: stead.local/v1\nkind: SetBackup\nmetadata: {name: moved}\nspec: {statefulSet: moved}");
    cluster.wait("setbackup/moved", "condition=Ready");
    cluster.sh("kubectl delete sts/moved pvc/data-moved-0 && kubectl cordon near && kubectl uncordon far").ok();
    cluster.apply("apiVersion: stead.local/v1\nkind: SetRestore\nmetadata: {name: moved}\nspec: {backup: moved}");
    cluster.wait("setrestore/moved", "condition=Ready");
    assert_eq!(cluster.value("pod moved-0", "{.spec.nodeName}/{.status.podIP}"), format!("far/{address}"));
    for client in ["db-0", "db-1", "db-2"] {
        cluster.eventually(&format!("{} | grep moved-0", fetch(client, &address)));
    }
}

fn backup(cluster: &Cluster) {
    cluster.apply("apiVersion: stead.local/v1\nkind: SetBackup\nmetadata: {name: all}\nspec: {statefulSet: db}");
    cluster.wait("setbackup/all", "condition=Ready");
    cluster.kubectl("cordon node-0 near").ok();
    cluster.apply("apiVersion: stead.local/v1\nkind: SetRestore\nmetadata: {name: copy}\nspec: {backup: all}");
    cluster.wait("setrestore/copy", "condition=Ready");
    assert_eq!(of_pods(cluster, "copy", "spec.nodeName"), "far far far");
    cluster
        .sh("for n in 0 1 2; do kubectl exec copy-$n -- cat /data/owners; done | xargs")
        .says("db-0 copy-0 db-1 copy-1 db-2 copy-2");
    cluster.sh("kubectl delete sts/copy setbackup/all && kubectl delete pvc -l app=copy").ok();
    cluster.eventually("[ $(ls -d */nodes/*/volumes/* | wc -l) = 3 ] && [ $(kubectl get pv,vsc -o name | wc -l) = 3 ]");
}

fn policy(cluster: &Cluster) {
    let spec =
        json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {"matchLabels": {"trusted": "yes"}}}]}]});
    cluster.apply(&json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "few"}, "spec": spec}).to_string());
    for to in ["db-1.db", "db-2.db"] {
        cluster.eventually(&format!("! {}", fetch("db-0", to)));
    }
    cluster.kubectl("label pod db-0 trusted=yes").ok();
    for to in ["db-1.db", "db-2.db"] {
        cluster.eventually(&fetch("db-0", to));
    }
}

#[test]
fn machines_outlast_the_server_leave_and_come_back() {
    let site = Site::up("machines-leave");
    let cluster = &site.cluster;
    cluster.kubectl("create service clusterip db --clusterip=None --tcp=80").ok();
    site.spread(manifest(cluster, "db", &[]));
    without_the_server(&site);

    cluster.sh("on far stead leave --data-dir far").says("node far has left");
    assert_eq!(cluster.sh("on far sh -c 'ip route; ip -o link; nft list tables' | grep -v 'eth0\\|lo:'").out, "");
    cluster.eventually("! on near ip route | grep vx");
    for (right, wrong, answer) in [
        ("--token ", "--token a", "may have expired"),
        ("sha256:", "sha256:0", "does not match"),
        ("far --data-dir far", "near --data-dir other", "has a node near already"),
        ("name far", "name new", "has the volumes of node far"),
    ] {
        let said = cluster.sh(&site.join("far").replace(right, wrong)).fails();
        assert!(said.contains(answer), "{said}");
    }
    cluster.sh(&site.join("far")).ok();
    cluster.eventually(&format!("{} | xargs | grep 'db-2 db-2'", fetch("db-1", "db-2.db")));

    cluster.kubectl("delete node near").ok();
    cluster.eventually("grep 'no longer has this node' near/stead.log");
    cluster.sh("tail -1 log/db").says("db-1");
    cluster.sh(&format!("{} --tunnel", site.join("near"))).ok();
    cluster.eventually(&fetch("db-0", "db-1.db"));
    cluster.stead("status").says("near at 192.168.1.2: VXLAN");

    assert!(cluster.stead("backup --volumes saved.tar").err.contains("other machines are not in this backup"));
    cluster.kubectl("expose pod db-2 --name later --port 80").ok();
    cluster.eventually(&fetch("db-1", "later"));
    cluster.sh("for n in $(seq 100); do printf 'apiVersion: v1\\nkind: Namespace\\nmetadata: {name: n%s}\\n---\\n' $n; done | kubectl create -f -").ok();
    cluster.sh("on server stead delete --data-dir data && on server stead restore saved.tar --data-dir data").ok();
    site.start_server();
    cluster.kubectl("expose pod db-2 --name restored --port 80").ok();
    cluster.eventually(&fetch("db-1", "restored"));
    cluster.sh(&fetch("db-1", "later")).fails();
}

fn without_the_server(site: &Site) {
    let cluster = &site.cluster;
    cluster.eventually(&fetch("db-1", "db-2.db"));
    cluster.kubectl("exec db-1 -- sh -c '(until rm /log/crash; do sleep 0.1; done; kill 1) >/dev/null 2>&1 &'").ok();
    site.signal("data", "KILL");
    cluster.eventually("stead status --data-dir far | grep 'go on as last known'");
    cluster.sh("touch log/crash").ok();
    let address = format!("$(on far dig +short db-1.db.default.svc.cluster.local @10.{}.0.10)", cluster.network);
    cluster.eventually(&format!("on far curl -sm 3 {address}/owners | xargs | grep 'db-1 db-1'"));
    site.signal("far", "KILL");
    assert!(cluster.sh("on far stead up --data-dir far").err.contains("containers run on"));
    site.start_server();
    cluster.eventually(&fetch("db-2", "db-0.db"));
    cluster.wait("pod/db-1", "jsonpath={.status.containerStatuses[0].restartCount}=1");
    assert_eq!(of_pods(cluster, "db", "status.containerStatuses[0].restartCount"), "0 1 0");

    let read = |file: &str| std::fs::read_to_string(cluster.dir.join(file)).unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_pem(
        &read("data/pki/ca.crt"),
        rcgen::KeyPair::from_pem(&read("data/pki/ca.key")).unwrap(),
    )
    .unwrap();
    let (key, mut aged) = (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
    aged.distinguished_name.push(rcgen::DnType::CommonName, "system:node:far");
    aged.distinguished_name.push(rcgen::DnType::OrganizationName, "system:nodes");
    // The server refuses a certificate from before the join.
    cluster.kubectl("annotate node far stead.local/certified-since-").ok();
    aged.not_after = (std::time::SystemTime::now() + std::time::Duration::from_secs(3600)).into();
    std::fs::write(
        cluster.dir.join("far/node.pem"),
        aged.signed_by(&key, &issuer).unwrap().pem() + &key.serialize_pem(),
    )
    .unwrap();
    cluster.sh("stead down --keep-containers --data-dir far && on far stead up --data-dir far").ok();
    cluster.eventually("openssl x509 -in far/node.pem -checkend 86400");
}

/// One machine is cut off, and on the other the agent dies.
#[test]
fn x10_the_pods_of_lost_machines_end_before_they_are_replaced() {
    let site = site_with_set("machines-lost", &[("lost-volume", "CloneFromPeer")], "fence");
    let cluster = &site.cluster;
    site.spread(manifest(cluster, "plain", &[]));
    assert!(cluster.kubectl("annotate pod plain-2 stead.local/fence=true").fails().contains("may not be added"));
    let answers = |machine: &str, pod: &str| {
        format!("on {machine} curl -sm 9 {}/owners", cluster.value(&format!("pod {pod}"), "{.status.podIP}"))
    };
    let (fenced, plain) = ([answers("near", "db-1"), answers("far", "db-2")], answers("far", "plain-2"));
    let uids = |set: &str| of_pods(cluster, set, "metadata.uid");
    let before = (uids("db"), uids("plain"));

    site.signal("near", "KILL");
    cluster.sh("on router nft 'add table cut; add chain cut out { type filter hook forward priority 0; }; add rule cut out ip saddr 192.168.2.2 drop'").ok();
    cluster.sh(&fenced.join(" && ")).ok();
    fenced.iter().for_each(|answers| cluster.eventually(&format!("! {answers}")));
    assert_eq!(uids("db"), before.0, "they have ended, and the server still waits");
    assert_eq!(cluster.sh("cat log/db").ok(), "db-2\n", "an agent stops its pod in order; a shim kills");

    cluster.event("so that it can start elsewhere");
    cluster.eventually("kubectl get pod db-2 -o wide | grep 'Running.*node-0'");
    cluster.wait("sts/db", "condition=Available");
    cluster.sh(&fetch("db-0", "db-1.db")).says("db-0");
    cluster.sh(&plain).says("plain-2");

    cluster.sh("on router nft delete table cut && on near stead up --data-dir near").ok();
    cluster.wait("sts/plain", "condition=Available");
    cluster.eventually("! kubectl get nodes -o yaml | grep stead.local/fenced");
    assert_eq!(uids("plain"), before.1);
    assert_eq!(
        cluster.sh("grep -h db- {near,far}/nodes/*/volumes/*/owners").ok(),
        "db-1\ndb-2\n",
        "the old data is kept, and nothing has started on it"
    );
}
