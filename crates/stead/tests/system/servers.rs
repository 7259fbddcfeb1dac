//! Several servers on a real etcd: they share a cluster, lose machines and their quorum, and move between the two
//! stores.

use serde_json::json;

use crate::cluster::Cluster;
use crate::images;
use crate::rack::{Rack, SERVERS, address};
use crate::sets::{manifest, of_pods, roll_out};

pub fn others(machine: &str) -> Vec<&'static str> {
    SERVERS.into_iter().filter(|other| *other != machine).collect()
}

pub fn load_image(cluster: &Cluster, machines: &str) {
    let image = images::archive(&cluster.dir, &images::busybox("box:1"));
    cluster.sh(&format!("for dir in {machines}; do stead image load {} --data-dir $dir; done", image.display())).ok();
}

#[test]
fn a_cluster_of_three_servers_outlives_the_machine_of_its_leader() {
    let rack = Rack::new("servers", 3, "");
    let cluster = &rack.cluster;
    rack.start_servers("");
    let lost = rack.leader("a");
    let join = cluster.sh(&format!("on {lost} stead token create --print-join-command --data-dir {lost}")).ok();
    cluster.sh(&format!("on d {} --node-name d --data-dir d", join.trim())).says("stead is up: node d of");
    load_image(cluster, "a");
    rack.ask(others(lost)[0]);
    cluster.wait("nodes --all", "condition=Ready");

    cluster.kubectl("create service clusterip db --clusterip=None --tcp=80").ok();
    let mut set = manifest(cluster, "db", &[("lost-volume", "CloneFromPeer")]);
    set["spec"]["template"]["metadata"]["annotations"] = json!({"stead.local/fence": "true"});
    for (replicas, node) in (1..).zip(["a", "b", "c", "d"]) {
        cluster.sh(&format!("kubectl cordon a b c d && kubectl uncordon {node}")).ok();
        set["spec"]["replicas"] = replicas.into();
        roll_out(cluster, &set);
    }
    cluster.kubectl("uncordon a b c").ok();
    cluster.tells(&[("traffic", traffic), ("streams", streams), ("ingress", ingress), ("backup", backup)]);

    let uids = of_pods(cluster, "db", "metadata.uid");
    println!("writes went on {:?} after the loss of the leader's machine", rack.lose(lost, others(lost)[0]));
    assert_ne!(rack.leader(others(lost)[0]), lost);
    cluster.eventually(
        "[ $(kubectl get endpointslice kubernetes -o jsonpath='{.endpoints[*].addresses[0]}' | wc -w) = 2 ]",
    );

    // What is cut off refuses, instead of answering with old objects.
    cluster.eventually(&format!("stead status --data-dir {lost} | grep 'trouble .*etcd'"));
    let refusal = cluster.sh(&format!("via {lost} get --raw /api/v1/configmaps")).fails();
    assert!(refusal.contains("only reads with resourceVersion=0 work"), "{refusal}");
    cluster.sh(&format!("via {lost} get --raw '/api/v1/pods?resourceVersion=0'")).says("db-3");
    cluster.sh(&format!("via {lost} get --raw '/api/v1/pods?resourceVersion=0&watch=1'")).says("ADDED");

    let pod = format!("db-{}", SERVERS.iter().position(|machine| *machine == lost).unwrap());
    cluster.eventually(&format!("grep {pod} log/db"));
    assert_eq!(of_pods(cluster, "db", "metadata.uid"), uids, "it has ended before it is replaced");
    cluster.event("so that it can start elsewhere");
    cluster.eventually(&format!("kubectl get pod {pod} -o wide | grep Running | grep -vw {lost}"));
    cluster.wait("sts/db", "condition=Available");
    assert_eq!(cluster.sh("cat log/db").ok().trim(), pod, "machine d has turned to another server in time");

    rack.connect(lost, true);
    cluster.wait("nodes --all", "condition=Ready");
    cluster.sh(&format!("via {lost} create configmap back && kubectl get configmap back")).ok();
    cluster.kubectl(&format!("delete node {lost}")).ok();
    cluster.eventually(&format!("! stead status --data-dir {lost}"));
    cluster.eventually(&format!("on {lost} stead server --data-dir {lost} 2>&1 | grep 'no longer has this node'"));
    cluster.sh(&format!("on {lost} stead up --data-dir {lost}")).ok();
    cluster.wait(&format!("node/{lost}"), "condition=Ready");
}

fn traffic(cluster: &Cluster) {
    for (from, to) in (0..4).flat_map(|from| (0..4).map(move |to| (from, to))) {
        cluster.eventually(&format!(
            "kubectl exec db-{from} -- timeout 3 wget -qO- http://db-{to}.db/owners | grep db-{to}"
        ));
    }
    assert_eq!(cluster.value("endpointslice kubernetes", "{.endpoints[*].addresses[0]}").split(' ').count(), 3);
    cluster.kubectl("exec db-3 -- sh -c 'for n in 1 2 3 4 5 6; do nc -w 3 kubernetes 443 || exit; done'").ok();
}

fn streams(cluster: &Cluster) {
    // A server that passes a connection on has admitted it for the user, and the other one must not judge it again.
    cluster.apply(
        "apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingAdmissionPolicy\nmetadata: {name: few}\nspec:\n  \
         matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CONNECT], resources: [pods/exec]}]}\n  \
         validations: [{expression: \"request.userInfo.username == 'kubernetes-admin'\"}]\n---\n\
         apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingAdmissionPolicyBinding\nmetadata: {name: few}\n\
         spec: {policyName: few, validationActions: [Deny]}",
    );
    for machine in SERVERS {
        cluster.sh(&format!("echo said-{machine} | via {machine} exec -i db-0 -- tee /proc/1/fd/1")).says("said");
        cluster.eventually(&format!("via c logs db-0 | grep said-{machine}"));
        let refusal =
            cluster.sh(&format!("via {machine} exec db-0 --as other --as-group system:masters -- true")).fails();
        assert!(refusal.contains("failed expression"), "{refusal}");
    }
    cluster.eventually("[ $(kubectl top pod --no-headers | wc -l) = 4 ]");
}

fn ingress(cluster: &Cluster) {
    cluster.kubectl("expose pod db-3 --name last --port 80").ok();
    cluster.kubectl("create ingress db --rule='/*=last:80'").ok();
    cluster.eventually("kubectl get ingress db | grep ,");
    for address in cluster.value("ingress db", "{.status.loadBalancer.ingress[*].ip}").split(' ') {
        cluster.eventually(&format!("on d curl -sm 3 {address}/owners | grep db-3"));
    }
}

fn backup(cluster: &Cluster) {
    cluster.apply("apiVersion: stead.local/v1\nkind: SetBackup\nmetadata: {name: all}\nspec: {statefulSet: db}");
    cluster.wait("setbackup/all", "condition=Ready");
    cluster.sh("for n in a b c d; do ls $n/nodes/$n/volumes | wc -l; done | xargs").says("2 2 2 2");
    cluster.kubectl("delete setbackup/all").ok();
}

#[test]
fn two_servers_do_not_restore_one_claim_at_once() {
    let rack = Rack::new("rival-restores", 1, "");
    let cluster = &rack.cluster;
    rack.start_servers("");
    load_image(cluster, "a");
    let mut set = manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    roll_out(cluster, &set);
    let write = |text: &str| cluster.kubectl(&format!("exec db-0 -- sh -c 'echo {text} > /data/rows'")).ok();
    write("morning");
    cluster.sh("on a stead backup sts/db --data-dir a").ok();
    write("evening");
    let restore = |server: &str| format!("on {server} stead restore sts/db --yes --data-dir {server}");

    cluster.sh("mkfifo answer").ok();
    let asking = "script -qfec 'on c stead restore sts/db --data-dir c' asking.log <> answer > /dev/null 2>&1 &";
    cluster.sh(asking).ok();
    cluster.eventually("grep 'Take these steps' asking.log");

    // The first restore waits for this pod to go.
    cluster.kubectl(r#"patch pod db-0 -p '{"metadata": {"finalizers": ["example.com/stay"]}}'"#).ok();
    cluster.sh("on a sh -c 'stead restore sts/db --yes --data-dir a > first.log 2>&1 & echo $! > first.pid'").ok();
    cluster.eventually("kubectl get pod db-0 -o yaml | grep deletionTimestamp");
    let refusal = cluster.sh(&restore("b")).fails();
    assert!(refusal.contains("claim default/data-db-0: another restore is under way"), "{refusal}");

    cluster.sh("kill -STOP $(cat first.pid)").ok();
    cluster.kubectl(r#"patch pod db-0 -p '{"metadata": {"finalizers": null}}'"#).ok();
    cluster.eventually(&format!("{} > second.log", restore("b")));
    cluster.eventually("kubectl exec db-0 -- grep morning /data/rows");
    write("night");

    // Neither of the overtaken commands touches the pod, its data or the undo.
    let pod = cluster.value("pod db-0", "{.metadata.uid}");
    cluster.sh("kill -CONT $(cat first.pid); echo y > answer").ok();
    for log in ["first.log", "asking.log"] {
        cluster.eventually(&format!("grep 'another restore has changed claim default/data-db-0 meanwhile' {log}"));
    }
    assert_eq!(cluster.value("pod db-0", "{.metadata.uid}"), pod);
    cluster.kubectl("exec db-0 -- cat /data/rows").says("night");
    let undone = cluster.sh("on b $(sed -n 's/^To undo this://p' second.log) --yes").ok();
    assert!(!undone.contains("given up"), "{undone}");
    cluster.eventually("kubectl exec db-0 -- grep evening /data/rows");
}

#[test]
fn every_server_answers_alike_within_the_limits_of_etcd() {
    let rack = Rack::new("servers-api", 1, "--quota-backend-bytes 120000000");
    let cluster = &rack.cluster;
    for words in
        ["user add root --no-password", "user add etcd --no-password", "user add stead --no-password", "role add stead"]
    {
        cluster.sh(&rack.etcdctl(words)).ok();
    }
    for words in
        ["user grant-role root root", "user grant-role etcd root", "user grant-role stead stead", "auth enable"]
    {
        cluster.sh(&rack.etcdctl(words)).ok();
    }
    let refusal = cluster.sh(&rack.up("a", &format!("--no-node {}", rack.etcd_flags()))).fails();
    assert!(refusal.contains("permission denied: the user of --etcd-certfile needs"), "{refusal}");
    cluster.sh(&rack.etcdctl("role grant-permission stead readwrite /stead/ --prefix")).ok();

    let keys = json!([{"name": "first", "secret": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}]);
    let encryption = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": keys}}]}]});
    std::fs::write(cluster.dir.join("encryption.yaml"), encryption.to_string()).unwrap();
    rack.start_servers("--no-node --encryption-provider-config encryption.yaml");
    rack.ask(others(rack.leader("a"))[0]);
    cluster.kubectl("create secret generic word --from-literal=key=sesame-sesame").ok();
    let stored = cluster.sh(&rack.etcdctl("get --prefix /stead/")).says("k8s:enc:aesgcm:v1:first:");
    assert!(!stored.contains("c2VzYW1lLXNlc2FtZQ") && !stored.contains("PRIVATE KEY"));
    for (flags, answer) in [
        ("--no-node", "is encrypted with the key \"first\""),
        ("--encryption-provider-config encryption.yaml", "have no node: start with --no-node"),
        ("--no-node --encryption-provider-config encryption.yaml --domain other", "--domain cannot change"),
        ("--nodes 2 --encryption-provider-config encryption.yaml", "has one node, not 2"),
    ] {
        let refusal = cluster.sh(&rack.up("d", &format!("{flags} {}", rack.etcd_flags()))).fails();
        assert!(refusal.contains(answer), "{refusal}");
    }
    cluster.tells(&[("users", users), ("custom resources", custom_resources)]);
    a_server_that_has_missed_the_log_catches_up(&rack);
    a_full_etcd_holds_writes_and_not_reads(&rack);
}

/// A follower forwards who asks, and what they ask for.
fn users(cluster: &Cluster) {
    cluster.kubectl("auth whoami").says("kubernetes-admin");
    cluster.kubectl("create serviceaccount robot").ok();
    let refusal = cluster.sh("kubectl create configmap no --token $(kubectl create token robot)").fails();
    assert!(refusal.contains("\"system:serviceaccount:default:robot\" cannot create"), "{refusal}");
    assert!(cluster.kubectl("create configmap no --as someone").fails().contains("\"someone\" cannot create"));
    for machine in SERVERS {
        let posing = r#"-H 'stead-forwarded-user: ["me",["system:masters"]]' -X POST"#;
        cluster
            .sh(&format!("on d curl -sk {posing} https://{}:6443/api/v1/namespaces", address(machine)))
            .says("system:anonymous");
    }
    cluster.kubectl("create configmap no --dry-run=server").ok();
    assert!(cluster.kubectl("get configmap no").fails().contains("NotFound"));
}

fn custom_resources(cluster: &Cluster) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"size": {"type": "string"}}}});
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": schema, "selectableFields": [{"jsonPath": ".size"}]});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"plural": "pots", "kind": "Pot"}, "versions": [version]});
    cluster.apply(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "pots.example.com"}, "spec": spec}).to_string());
    cluster.wait("crd/pots.example.com", "condition=Established");
    cluster.apply("apiVersion: example.com/v1\nkind: Pot\nmetadata: {name: clay}\nsize: large");
    SERVERS.iter().for_each(|machine| {
        drop(cluster.sh(&format!("via {machine} get pots --field-selector size=large")).says("clay"))
    });
}

/// Replaces a ConfigMap that does not compress and, as JSON, is larger than a request of etcd may be.
fn write_large(name: &str) -> String {
    let half = "head -c 500000 /dev/urandom";
    format!(
        "{{ printf '{{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{{\"name\":\"'{name}'\",\"annotations\":{{\"more\":\"'; \
         head -c 190000 /dev/urandom | base64 -w0; printf '\"}}}},\"binaryData\":{{\"a\":\"'; {half} | base64 -w0; printf '\",\"b\":\"'; {half} | base64 -w0; \
         printf '\"}}}}'; }} | curl -sS --fail-with-body -o answer --unix-socket $(cat asked)/run/api.sock -X PATCH --data-binary @- \
         -H 'Content-Type: application/apply-patch+yaml' http://stead/api/v1/namespaces/default/configmaps/{name}?fieldManager=test"
    )
}

fn a_server_that_has_missed_the_log_catches_up(rack: &Rack) {
    let cluster = &rack.cluster;
    let late = others(rack.leader("a")).into_iter().find(|machine| *machine != "a").unwrap();
    rack.ask("a");
    cluster.kubectl("create configmap short-lived").ok();
    let seen = cluster.value("configmap short-lived", "{.metadata.resourceVersion}");
    rack.connect(late, false);
    cluster.kubectl("delete configmap short-lived").ok();
    // Two bases, after which the log of the deletion is gone.
    for _ in 0..45 {
        // On a busy machine the leader can change, which refuses the write under way.
        cluster.eventually(&write_large("large"));
    }
    let oldest = rack.etcdctl("get --prefix /stead/log/ --keys-only --limit 1 | cut -sd/ -f4");
    cluster.eventually(&format!("[ $({oldest}) -gt {seen} ]"));
    rack.connect(late, true);
    let sums =
        format!("for m in a {late}; do via $m get configmaps,secrets,pots -o json | md5sum; done | uniq | wc -l");
    cluster.eventually(&format!("[ $({sums}) = 1 ]"));
    assert!(cluster.sh(&format!("via {late} get configmap short-lived")).fails().contains("NotFound"));
}

fn a_full_etcd_holds_writes_and_not_reads(rack: &Rack) {
    let cluster = &rack.cluster;
    let is_refused = |index| {
        let write = write_large(&format!("large-{index}"));
        cluster.sh(&format!("{write}; grep -q 'etcd has reached its space quota' answer")).code == 0
    };
    assert!((0..120).any(is_refused));
    cluster.kubectl("get pot clay").ok();
    rack.start_etcd("");
    cluster.eventually(&rack.etcdctl("alarm disarm"));
    cluster.eventually("kubectl create configmap room-$RANDOM");
}

#[test]
fn a_cluster_moves_into_etcd_and_back_while_its_pods_run() {
    let rack = Rack::new("servers-migrate", 1, "");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "")).ok();
    load_image(cluster, "a");
    roll_out(cluster, &manifest(cluster, "db", &[]));
    let identity =
        || (of_pods(cluster, "db", "metadata.uid"), of_pods(cluster, "db", "status.containerStatuses[0].containerID"));
    let (before, migrate) = (identity(), format!("on a stead migrate --data-dir a --to-etcd {}", rack.etcd_flags()));
    assert!(cluster.sh(&migrate).fails().contains("stop the server first"));
    cluster.sh("stead down --keep-containers --data-dir a").ok();
    assert!(cluster.sh(&rack.up("a", &rack.etcd_flags())).fails().contains("`stead migrate --to-etcd` moves it there"));
    cluster.sh(&migrate).says("objects are in etcd");
    cluster.sh("on a stead up --data-dir a").ok();
    cluster.sh(&rack.up("b", &format!("--node-name b {}", rack.etcd_flags()))).ok();
    let refusal = cluster.sh(&rack.up("c", &format!("--node-name b {}", rack.etcd_flags()))).fails();
    assert!(refusal.contains("has a node b already"), "{refusal}");
    rack.ask("b");
    assert_eq!(identity(), before);
    cluster.kubectl("exec db-2 -- cat /data/owners").says("db-2");
    cluster.kubectl("create configmap from-etcd").ok();
    cluster.sh("stead backup --data-dir b saved.tar").ok();

    cluster.sh("stead down --keep-containers --data-dir a").ok();
    assert!(cluster.sh("on a stead migrate --data-dir a --from-etcd").fails().contains("server b still runs"));
    cluster.sh("stead down --data-dir b").ok();
    cluster.sh("on a stead migrate --data-dir a --from-etcd").says("starts the cluster without etcd");
    for command in ["up", "migrate --from-etcd"] {
        let refusal = cluster.sh(&format!("on b stead {command} --data-dir b")).fails();
        assert!(refusal.contains("has moved the cluster out of this etcd"), "{refusal}");
    }
    cluster.sh("on a stead up --data-dir a").ok();
    rack.ask("a");
    assert_eq!(identity(), before);
    cluster.sh("kubectl get configmap from-etcd && kubectl delete node b").ok();
    cluster.sh("on b $(on a stead token create --print-join-command --data-dir a) --node-name b --data-dir b").ok();
    cluster.wait("nodes --all", "condition=Ready");
    cluster.sh("! grep -rqF \"$(sed -n 2p a/pki/ca.key)\" b/pki").ok();

    cluster.sh("on c stead delete --data-dir c && stead restore saved.tar --data-dir c").ok();
    assert!(cluster.sh("on c stead up --data-dir c").fails().contains("would become a second one"));
    cluster.sh("stead down --data-dir a && on c stead up --data-dir c").ok();
    cluster.sh("via c get configmap from-etcd").ok();
}
