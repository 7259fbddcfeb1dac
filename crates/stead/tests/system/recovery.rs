//! `stead recover` brings a site back from each loss, and no restore or recovery leaves two clusters.

use serde_json::json;

use crate::cluster::Cluster;
use crate::own_etcd::voters;
use crate::rack::Rack;
use crate::sets;

const PASSWORD: &str = "export RESTIC_PASSWORD=secret";
const REPOSITORY: &str = "local:$PWD/repository";
const ROWS_PER_ROUND: usize = 100;

fn three_servers(name: &str) -> Rack {
    let rack = Rack::bare(name);
    let invitation = rack.cluster.sh(&rack.up("a", "--ha --node-name a")).ok();
    for machine in ["b", "c"] {
        rack.join(machine, &invitation);
    }
    rack
}

/// The built-in image needs no loading after the loss of a site.
fn create_set(cluster: &Cluster, replicas: usize) {
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(replicas);
    set["spec"]["podManagementPolicy"] = json!("Parallel");
    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "db"}}});
    set["spec"]["template"]["spec"] = json!({
        "terminationGracePeriodSeconds": 1,
        "affinity": {"podAntiAffinity": {
            "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": term}]}},
        "containers": [{"name": "main", "image": "stead.local/demo:1", "command": ["sleep", "9999"],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]});
    sets::roll_out(cluster, &set);
}

fn back_up(cluster: &Cluster, machine: &str) {
    cluster
        .sh(&format!(
            "{PASSWORD}; mkdir -p repository; on {machine} stead backup --to {REPOSITORY} --data-dir {machine}"
        ))
        .ok();
}

fn destroy(rack: &Rack, machines: &[&str]) {
    for machine in machines {
        rack.power_off(machine);
    }
    for machine in machines {
        rack.cluster.sh(&format!("on {machine} stead delete --data-dir {machine}")).ok();
    }
}

/// Runs the command that the plan ends with.
#[track_caller]
fn recover(cluster: &Cluster, machine: &str, flags: &str) -> String {
    let plan = cluster.sh(&format!("{PASSWORD}; on {machine} stead recover --dry-run {flags} --data-dir {machine}"));
    let plan = plan.says("loses:");
    let follow = |plan: &str| cluster.sh(&format!("{PASSWORD}; on {machine} {}", plan.lines().last().unwrap()));
    let first = follow(&plan);
    for step in first.out.lines().filter_map(|line| line.strip_prefix("done: ")) {
        assert!(plan.contains(step), "{step:?} was not in the plan:\n{plan}");
    }
    // The volumes of a stopped server are known only after its start.
    let done =
        if first.err.contains("were not taken") { first.out.clone() + &follow(&first.out).ok() } else { first.ok() };
    println!("{done}");
    done
}

#[test]
fn a_site_loses_a_node_a_server_two_servers_and_everything() {
    let rack = three_servers("recovery");
    let cluster = &rack.cluster;
    rack.join("d", &cluster.sh("on a stead token create --print-join-command --data-dir a").ok());
    cluster.kubectl("wait nodes --all --for condition=Ready").ok();
    create_set(cluster, 4);
    let rounds: [(&[&str], &str); 4] = [(&["d"], "a"), (&["a"], "b"), (&["b", "c"], "a"), (&["a", "b", "c", "d"], "d")];
    for (round, (lost, survivor)) in rounds.into_iter().enumerate() {
        let append =
            format!("seq {ROWS_PER_ROUND} | sed s/^/$pod-/ | kubectl exec -i $pod -- sh -c 'cat >> /data/rows'");
        cluster.sh(&format!("for pod in db-0 db-1 db-2 db-3; do {append} || exit; done")).ok();
        back_up(cluster, "b");
        destroy(&rack, lost);
        rack.connect(survivor, true);
        rack.ask(survivor);
        let done = recover(cluster, survivor, &format!("--from {REPOSITORY}"));
        let is_site_lost = lost.contains(&survivor);
        assert!(
            done.contains(if is_site_lost { "done: restore the cluster" } else { "done: restore claim" }),
            "{done}"
        );
        for machine in lost.iter().filter(|_| !is_site_lost) {
            rack.connect(machine, true);
            rack.join(machine, done.lines().find(|line| line.starts_with("stead join")).unwrap());
        }
        for pod in ["db-0", "db-1", "db-2", "db-3"] {
            cluster.eventually(&format!("kubectl exec {pod} -- true"));
            let rows = cluster.sh(&format!("kubectl exec {pod} -- cat /data/rows | grep -c ^{pod}-")).ok();
            assert_eq!(rows.trim(), (ROWS_PER_ROUND * (round + 1)).to_string(), "{pod} after the loss of {lost:?}");
        }
    }
    cluster.sh("on d stead recover --data-dir d").says("nothing to recover");
}

#[test]
fn old_servers_that_boot_first_save_their_writes() {
    let rack = three_servers("recovery-old-side");
    let cluster = &rack.cluster;
    cluster.sh("kubectl create configmap common && kubectl create configmap dropped").ok();
    rack.power_off("b");
    rack.power_off("c");
    recover(cluster, "a", "--lost none");
    cluster.sh("kubectl create configmap kept && stead down --data-dir a").ok();
    rack.connect("b", true);
    rack.connect("c", true);
    cluster.sh("on b stead up --data-dir b & on c stead up --data-dir c; wait").ok();
    cluster.eventually("via b create configmap order --from-literal count=26");
    let mut claim = sets::claim("apart");
    claim["apiVersion"] = json!("v1");
    claim["kind"] = json!("PersistentVolumeClaim");
    cluster.feed("via b create -f -", &claim.to_string()).ok();
    cluster.sh("via b delete configmap dropped && on a stead up --data-dir a").ok();
    voters(cluster, "a", 3);
    cluster.eventually("stead status --data-dir b | grep b/given-up/");
    cluster.event("has given up API writes");
    cluster.sh("via b get configmap kept && ! grep common b/given-up/* && grep default/dropped b/given-up/*").ok();
    assert_eq!(cluster.kubectl("apply -f b/given-up").ok(), "configmap/order created\n");

    // A script recovers a server that is only cut off.
    rack.connect("c", false);
    cluster.eventually("kubectl create configmap of-majority || kubectl get configmap of-majority");
    cluster.eventually("stead status --data-dir c | grep 'no quorum'");
    cluster.sh("on c stead recover --data-dir c && via c create configmap of-script").says("runs the cluster alone");
    rack.connect("c", true);
    cluster.eventually("via c get configmap of-majority && grep of-script c/given-up/*");
    voters(cluster, "c", 3);

    // etcd refuses the data of one member.
    cluster.sh("stead down --data-dir c && truncate -s 5000 c/etcd/data/member/snap/db").ok();
    assert!(recover(cluster, "c", "").contains("done: take the objects from"));
    voters(cluster, "a", 3);
}

#[test]
fn a_restored_server_makes_no_second_cluster() {
    let rack = three_servers("recovery-restored");
    let cluster = &rack.cluster;
    back_up(cluster, "a");
    destroy(&rack, &["a"]);
    rack.connect("a", true);
    cluster.eventually("via b create configmap later");
    let restore = format!("{PASSWORD}; on a stead restore {REPOSITORY} --data-dir a");
    assert!(cluster.sh(&restore).fails().contains("would become a second one"));
    let advice = format!("{PASSWORD}; on a stead recover --dry-run --from {REPOSITORY} --data-dir a");
    cluster.sh(&advice).says("run `stead recover --lost a --from");

    rack.connect("a", false);
    cluster.sh(&restore).ok();
    rack.connect("a", true);
    assert!(cluster.sh("on a stead up --data-dir a").fails().contains("would become a second one"));

    rack.connect("a", false);
    cluster.sh("on a stead up --data-dir a && kubectl create configmap apart").ok();
    rack.connect("a", true);
    cluster.eventually("stead status --data-dir a | grep 'would become a second one'");
    cluster.kubectl("create configmap refused").fails();
    recover(cluster, "a", "");
    cluster.eventually("kubectl get configmap later && grep apart a/given-up/*");
}

#[test]
fn a_single_machine_gets_back_its_store_and_a_volume() {
    let rack = Rack::bare("recovery-single");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "")).ok();
    create_set(cluster, 1);
    cluster.kubectl("exec db-0 -- sh -c 'echo order > /data/rows'").ok();
    cluster.sh("mkdir archives && stead backup --volumes --to archives --data-dir a").ok();
    for (loss, flags, step) in [
        (
            "for file in a/store/*log*; do echo damage | dd of=$file bs=1 seek=3000 conv=notrunc; done",
            "",
            "repair the store",
        ),
        ("rm -r a/store", "", "run the cluster on this server alone"),
        ("rm -r a/nodes/*/volumes/pvc-*", "", "restore claim default/data-db-0"),
        ("on a stead delete --data-dir a", "--from archives", "restore the server"),
    ] {
        cluster.sh(&format!("on a stead down --data-dir a && {loss}")).ok();
        assert!(cluster.sh(&format!("on a stead recover {flags} --data-dir a")).fails().contains("were not taken"));
        assert!(recover(cluster, "a", flags).contains(&format!("done: {step}")), "{loss}");
        cluster.eventually("kubectl exec db-0 -- cat /data/rows | grep order");
    }
}

#[test]
fn a_recovery_says_what_the_ranges_of_another_cluster_mean_for_it() {
    let cluster = &Cluster::up("recover-beside");
    cluster.kubectl("create configmap old").ok();
    cluster.stead("backup all.tar --volumes").ok();
    cluster.stead("delete --yes").ok();
    let recover = "stead recover --from all.tar --lost node-0 --data-dir new";
    let plan = || cluster.sh(&format!("{recover} --dry-run"));
    // On the old port, the recovery would take it for the lost server.
    let flags = cluster.flags().replace(&format!("--api-port {}", cluster.api_port), "--api-port 0");
    let start_other = || cluster.sh(&format!("stead up {flags}")).ok();

    start_other();
    plan().says("the cluster will not start, because 10.");
    cluster.stead("down").ok();
    plan().says("needs other ranges to run beside this one");

    // A start removes what a cluster without a data directory has left on the machine.
    start_other();
    cluster.sh("stead down --keep-containers --data-dir data && mv data/cluster.json kept.json").ok();
    // The kernel removes the link of the server's DNS a little after its process.
    cluster.eventually("! ip link show s$(jq -r .id kept.json)dns");
    let said = plan().ok();
    cluster.sh("mv kept.json data/cluster.json").ok();
    assert!(!said.contains("on this machine,") && !said.contains("other ranges"), "{said}");

    start_other();
    let refusal = cluster.sh(&format!("{recover} --yes")).fails();
    assert!(refusal.contains("get it running with `stead up`") && refusal.contains("is in use"), "{refusal}");
    cluster.sh("stead delete --yes --data-dir data && mv new data").ok();
    cluster.start("").ok();
    cluster.kubectl("get configmap old").ok();
}

#[test]
fn no_script_takes_a_backup_unasked_while_newer_data_may_be_out_of_reach() {
    let rack = Rack::bare("recovery-unseen");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "")).ok();
    create_set(cluster, 1);
    cluster.sh("mkdir old && stead backup --volumes --to old --data-dir a").ok();
    cluster.sh("mkdir new && stead backup --volumes --to new --data-dir a").ok();
    rack.join("b", &cluster.sh("on a stead token create --print-join-command --data-dir a").ok());
    rack.power_off("b");
    cluster.sh("on a stead down --data-dir a && rm -r a/nodes/*/volumes/pvc-* && on a stead up --data-dir a").ok();
    let stops_because = |lost: &str, why: &str| {
        let stopped = cluster.sh(&format!("on a stead recover --yes --lost {lost} --data-dir a"));
        assert!(stopped.code != 0 && stopped.out.contains(why) && !stopped.out.contains("done:"), "{stopped}");
    };
    stops_because("none", "node b has not listed its disk");
    cluster.sh("mv new unmounted").ok();
    stops_because("b", "a place that cannot be read may have a newer backup");
    assert!(recover(cluster, "a", "--lost none").contains("done: restore claim default/data-db-0"));
}

#[test]
fn the_replacement_of_a_single_server_stops_when_the_original_returns() {
    let rack = Rack::bare("recovery-replaced");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "--listen-address 192.168.1.1")).ok();
    cluster.eventually("kubectl get nodes -o wide | grep -F 192.168.1.1");
    create_set(cluster, 1);
    cluster.kubectl("create service clusterip db --clusterip None").ok();
    cluster.sh("stead backup --volumes all.tar --data-dir a").ok();
    cluster.sh("kubectl exec db-0 -- sh -c 'echo late > /data/rows' && kubectl create configmap late-setting").ok();
    rack.connect("a", false);
    recover(cluster, "b", "--from all.tar");
    cluster.sh("via b create configmap new").ok();
    cluster.eventually("via b exec db-0 -- true && stead status --check --data-dir b");
    rack.connect("a", true);
    cluster.eventually("stead status --data-dir b | grep 'would become a second one'");
    cluster.sh("on a stead down --data-dir a").ok();
    cluster.eventually("via b get configmap new");

    rack.ask("b");
    let joined = rack.join("a", &cluster.sh("on b stead token create --print-join-command --data-dir b").ok());
    assert!(joined.contains("`stead volume adopt DIRECTORY --node a`"), "{joined}");
    cluster.sh("grep late-setting a/given-up/* && ! cmp a/pki/ca.key b/pki/ca.key").ok();
    cluster.eventually("on b stead volume list --data-dir b | grep diverged");
    cluster.sh("on b stead volume adopt pvc- --node a --data-dir b").ok();
    cluster.eventually("kubectl exec db-0 -- cat /data/rows | grep late");
}

#[test]
fn a_second_recovery_from_the_same_backup_knows_the_first() {
    let rack = Rack::bare("recovery-twice");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "")).ok();
    create_set(cluster, 1);
    cluster.sh(&format!("{PASSWORD}; stead repository add disk {REPOSITORY} --data-dir a")).ok();
    back_up(cluster, "a");
    let original = cluster.value("namespace kube-system", "{.metadata.uid}");
    // Its data directory stays, so the recovered cluster gets other ranges of addresses.
    cluster.sh("on a stead down --data-dir a").ok();
    rack.connect("a", false);
    recover(cluster, "b", &format!("--from {REPOSITORY}"));
    rack.ask("b");
    cluster.eventually("kubectl exec db-0 -- true && ls repository/stead-machines/*");
    cluster.sh("on b stead backup sts/db --to disk --data-dir b").ok();
    let again = |flags: &str| {
        cluster.sh(&format!("{PASSWORD}; on c stead recover --yes --from {REPOSITORY} {flags} --data-dir c"))
    };
    let refused = again("");
    assert!(refused.code != 0 && refused.out.contains("the cluster still runs at 192.168.1.2"), "{refused}");
    destroy(&rack, &["b"]);
    let refused = again(&format!("--cluster {original}"));
    assert!(refused.code != 0 && refused.out.contains("has replaced this one, and has NEWER backups"), "{refused}");
    again("").ok();
}

#[test]
fn a_machine_that_joined_after_the_backup_keeps_its_newer_data() {
    let rack = Rack::bare("recovery-later");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "")).ok();
    create_set(cluster, 1);
    cluster.kubectl("create service clusterip db --clusterip None").ok();
    cluster.sh(&format!("{PASSWORD}; stead repository add disk {REPOSITORY} --data-dir a")).ok();
    back_up(cluster, "a");
    rack.join("b", &cluster.sh("on a stead token create --print-join-command --data-dir a").ok());
    cluster.eventually("ls repository/stead-machines/*");
    cluster.sh("stead volume move data-db-0 --to b --data-dir a").ok();
    cluster.eventually("kubectl exec db-0 -- sh -c 'echo late > /data/rows'");
    cluster.sh("on a stead down --data-dir a && rm -r a/store").ok();
    recover(cluster, "a", &format!("--from {REPOSITORY}"));
    cluster.eventually("kubectl get node b && kubectl exec db-0 -- cat /data/rows | grep late");
    destroy(&rack, &["a"]);
    rack.connect("a", true);
    assert!(recover(cluster, "a", &format!("--from {REPOSITORY}")).contains("node b joined after the backup"));
    cluster.eventually("kubectl exec db-0 -- cat /data/rows | grep late");
    cluster.eventually("stead status --check --data-dir a");
}

#[test]
fn a_recovered_server_keeps_the_ranges_of_its_running_nodes() {
    let rack = Rack::bare("recovery-ranges");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "")).ok();
    rack.join("b", &cluster.sh("on a stead token create --print-join-command --data-dir a").ok());
    back_up(cluster, "a");
    let ranges = || cluster.value("nodes", "{.items[*].spec.podCIDR}");
    let before = ranges();
    // The new server finds the old data directory, as on the same machine.
    cluster.sh("on a stead down --data-dir a").ok();
    rack.connect("a", false);
    recover(cluster, "c", &format!("--from {REPOSITORY}"));
    rack.ask("c");
    assert_eq!(ranges(), before);
}
