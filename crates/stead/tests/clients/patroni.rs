//! Patroni with Kubernetes as its store: three PostgreSQL pods elect a leader, fail over, switch over, and lose
//! nothing.
//!
//! Patroni is Debian's, with a client of the API of its own: leases by resourceVersion on an Endpoints object, labels
//! patched on pods.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::rack::Rack;
use crate::{debian, install};

/// A leader's lease runs out after 20 s; the rest is for a busy machine.
const FAILOVER_SECONDS_MAX: u64 = 90;
/// The members make a database and copy it twice, while other tests build their images.
const FIRST_START_SECONDS_MAX: &str = "300";

const IMAGE: &str = "test/patroni:1";
const PACKAGES: [&str; 2] = ["patroni", "postgresql"];

fn settings() -> Value {
    let path = format!("PATH=/usr/sbin:/usr/bin:{}/bin", crate::images::postgres_home());
    json!({"Env": [path, "LANG=C.UTF-8", "HOME=/tmp"]})
}

fn manifest() -> String {
    std::fs::read_to_string(install::sources("patroni").join("patroni.yaml")).expect("it is in the repository")
}

fn start(cluster: &Cluster, manifest: &str) {
    cluster.apply(manifest);
    let wait = "kubectl wait sts/pg --for=jsonpath={.status.readyReplicas}=3 --timeout=1h";
    // If the time runs out, the next step fails with the members' logs.
    cluster.shell_within(FIRST_START_SECONDS_MAX, wait).output().expect("the shell starts");
    let first = replicates(cluster, 1);
    query(cluster, &first, "create table numbers (number int primary key)").ok();
    writes_on(cluster);
}

/// Three commands make the cluster. The writer is on a fourth machine, which knows only the site's address.
#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn patroni_behind_one_address_outlives_each_of_its_machines() {
    let rack = Rack::bare("patroni-machines");
    let cluster = &rack.cluster;
    let invitation = cluster.sh(&rack.up("a", "--ha --node-name a --site-address 192.168.1.100")).ok();
    ["b", "c"].iter().for_each(|machine| drop(rack.join(machine, &invitation)));
    let image = debian::archive(&cluster.dir, &[IMAGE], &PACKAGES, None, settings());
    cluster.sh(&format!("stead image load {} --data-dir a", image.display())).ok();
    let apart = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
        [{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"cluster-name": "pg"}}}]}});
    let placed = manifest()
        .replace("      serviceAccountName:", &format!("      affinity: {apart}\n      serviceAccountName:"))
        .replace("spec: {ports:", "spec: {type: LoadBalancer, ports:");
    let (without_writer, _) = placed.rsplit_once("---").unwrap();
    cluster.apply(without_writer);
    query(cluster, &replicates(cluster, 1), "create table numbers (number int primary key)").ok();
    let _writer = OutsideWriter::start(cluster, &cluster.value("service pg", "{.status.loadBalancer.ingress[0].ip}"));
    writes_on(cluster);
    for (machine, other) in [("a", "b"), ("b", "c"), ("c", "a")] {
        let pod = cluster.value(&format!("pods --field-selector spec.nodeName={machine}"), "{.items[0].metadata.name}");
        rack.ask(other);
        rack.power_off(machine);
        cluster.eventually("kubectl create configmap alive-$RANDOM --request-timeout 10s");
        cluster.sh(&format!("on {machine} stead delete --data-dir {machine} && kubectl delete node {machine}")).ok();
        writes_on(cluster);
        cluster.sh(&format!("kubectl delete pvc data-{pod} --wait=false && kubectl delete pod {pod} --force")).ok();
        rack.connect(machine, true);
        rack.join(
            machine,
            &cluster
                .sh(&format!("on {other} stead token create --server --print-join-command --data-dir {other}"))
                .ok(),
        );
        cluster.wait("pods -l cluster-name=pg", "condition=Ready");
        replicates(cluster, 1);
    }
    writes_on(cluster);
    nothing_is_lost(cluster);
}

/// Notes the accepted numbers in the file `accepted`.
struct OutsideWriter(std::process::Child);

impl OutsideWriter {
    fn start(cluster: &Cluster, address: &str) -> OutsideWriter {
        let psql = format!("timeout 5 psql -q postgres://postgres:secret@{address}?connect_timeout=2");
        let script = format!(
            "for n in $(seq 9999); do {psql} -c \"insert into numbers values ($n)\" 2>/dev/null && echo $n; sleep 0.1; done"
        );
        let mut command = std::process::Command::new("nsenter");
        command.args(["--net=net-d", "sh", "-c", &script]).current_dir(&cluster.dir);
        OutsideWriter(command.stdout(std::fs::File::create(cluster.dir.join("accepted")).unwrap()).spawn().unwrap())
    }
}

impl Drop for OutsideWriter {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn patroni_keeps_a_leader_and_what_was_written() {
    let cluster = Cluster::up("patroni");
    debian::load(&cluster, IMAGE, &PACKAGES, settings());
    start(&cluster, &manifest());
    its_copies_run_beside_it(&cluster);
    a_leader_without_place_is_replaced(&cluster);
    a_dead_server_is_replaced(&cluster);
    a_switchover_is_obeyed(&cluster);
    the_control_plane_may_die(&cluster);
    it_is_updated_resized_rolled_back_and_shrunk(&cluster);
    nothing_is_lost(&cluster);
    it_has_a_leader_after_a_restore(&cluster);
}

/// Members that are a megabyte of WAL behind the position in their Endpoints refuse to lead.
fn it_has_a_leader_after_a_restore(cluster: &Cluster) {
    cluster.stead("backup sts/pg").ok();
    let before = cluster.value("endpoints pg", "{.metadata.annotations.optime}");
    query(cluster, &leader(cluster), "create table later as select generate_series(1, 100000); drop table numbers")
        .ok();
    let optime = "kubectl get endpoints pg -o jsonpath={.metadata.annotations.optime}";
    cluster.eventually(&format!("[ $({optime}) -gt $(({before} + 2000000)) ]"));
    let step = "give endpoints/pg, in which the members coordinate, the state of that time";
    let said = cluster.stead("restore sts/pg --yes").says(step);
    cluster.eventually("kubectl exec pg-0 -- psql postgres://postgres:secret@pg -c 'insert into numbers values (0)'");
    let undo = said.lines().find_map(|line| line.strip_prefix("To undo this:")).unwrap();
    cluster.sh(&format!("{undo} --yes")).says(step);
    cluster.eventually("kubectl exec pg-0 -- psql postgres://postgres:secret@pg -c 'delete from later' | grep 100000");
}

/// How many members follow, how many of them have all that was accepted, and the term. A copy being taken would count
/// as a follower, too.
const FOLLOWERS: &str = "select count(*), count(*) filter (where sync_state = 'sync'), (select timeline_id from pg_control_checkpoint()) \
    from pg_stat_replication where state = 'streaming' and application_name in ('pg-0', 'pg-1', 'pg-2')";

/// Waits for something; if it does not come, the members' logs say why.
#[track_caller]
fn eventually<T>(cluster: &Cluster, what: &str, mut seen: impl FnMut() -> Result<T, String>) -> T {
    let end = Instant::now() + Duration::from_secs(FAILOVER_SECONDS_MAX);
    loop {
        match seen() {
            Ok(value) => return value,
            Err(_) if Instant::now() < end => std::thread::sleep(Duration::from_millis(200)),
            Err(last) => {
                let logs =
                    cluster.sh("for pod in pg-0 pg-1 pg-2; do echo \"--- $pod\"; kubectl logs $pod --tail=40; done");
                panic!("not in time: {what}; last: {last}\n{logs}");
            }
        }
    }
}

/// Who leads, by the annotation that Patroni keeps; nobody before there is one.
fn leader(cluster: &Cluster) -> String {
    cluster.kubectl("get endpoints pg --ignore-not-found -o jsonpath='{.metadata.annotations.leader}'").ok()
}

fn query(cluster: &Cluster, pod: &str, sql: &str) -> crate::cluster::Outcome {
    cluster.kubectl(&format!("exec {pod} -- psql -qAt -h /tmp -U postgres -c \"{sql}\""))
}

/// Waits until one pod leads and the others follow it in its term, and answers the leader.
#[track_caller]
fn replicates(cluster: &Cluster, term: u32) -> String {
    eventually(cluster, "one leads and two follow", || {
        let leader = leader(cluster);
        let leaders = cluster.kubectl("get pods -l 'cluster-name=pg,role in (master,primary)' -o name").ok();
        if leader.is_empty() || leaders != format!("pod/{leader}\n") {
            return Err(format!("leader {leader:?}, labelled {leaders:?}"));
        }
        let routed = cluster.value("endpoints pg", "{.subsets[*].addresses[*].ip}");
        if routed != cluster.value(&format!("pod {leader}"), "{.status.podIP}") {
            return Err(format!("the Service leads to {routed:?}"));
        }
        let said = query(cluster, &leader, FOLLOWERS);
        let mut figures = said.out.trim().split('|').map(str::parse::<u32>);
        match (figures.next(), figures.next(), figures.next()) {
            (Some(Ok(2)), Some(Ok(1)), Some(Ok(now))) if now >= term => Ok(leader),
            _ => Err(said.to_string()),
        }
    })
}

fn accepted(cluster: &Cluster) -> Vec<u32> {
    let said = cluster.sh("cat accepted || kubectl logs writer").ok();
    said.lines().filter_map(|line| line.parse().ok()).collect()
}

/// The writer, which goes through the Service, gets on.
#[track_caller]
fn writes_on(cluster: &Cluster) {
    let before = accepted(cluster).len();
    eventually(cluster, "numbers are accepted", || {
        let now = accepted(cluster).len();
        if now > before + 5 { Ok(()) } else { Err(format!("{now} after {before}")) }
    });
}

fn its_copies_run_beside_it(cluster: &Cluster) {
    let first = leader(cluster);
    let before = accepted(cluster).len();
    let write =
        r#"psql postgres://postgres:secret@pg -c "update numbers set number = -number returning 1" | grep rows"#;
    cluster.stead(&format!("protect sts/pg --schedule @yearly --check '{write}'")).ok();
    // The copy recovers from a crash and fails over, with the processor time that the original leaves.
    let is_proven = "stead status --data-dir data | grep 'a restore was proven'";
    let wait = format!("until {is_proven}; do sleep 2; done > /dev/null");
    assert!(cluster.shell_within("300", &wait).status().unwrap().success(), "{}", cluster.stead("why sts/pg"));
    cluster.stead("sandbox create copy sts/pg").ok();
    cluster.eventually(&format!("kubectl --context sandbox-copy exec pg-0 -- {write}"));
    cluster.stead("sandbox delete copy").ok();
    assert_eq!(replicates(cluster, 1), first);
    assert!(accepted(cluster)[before..].windows(2).all(|pair| pair[1] == pair[0] + 1), "a write has failed");
}

/// The leader's pod is taken by force, and its node takes no other: another pod leads when the lease has run out.
fn a_leader_without_place_is_replaced(cluster: &Cluster) {
    let old = leader(cluster);
    cluster.kubectl("cordon node-0").ok();
    cluster.kubectl(&format!("delete pod {old} --force --grace-period=0")).ok();
    eventually(cluster, "another leads", || {
        let now = leader(cluster);
        if now.is_empty() || now == old { Err(now) } else { Ok(()) }
    });
    writes_on(cluster);
    cluster.kubectl("uncordon node-0").ok();
    assert_ne!(replicates(cluster, 2), old, "the old leader comes back as a follower");
}

/// The leader's server is killed: Patroni gives the lease away at once, and a new term begins. Under whom is Patroni's
/// choice: the old leader may be back before a follower has found out.
fn a_dead_server_is_replaced(cluster: &Cluster) {
    let old = replicates(cluster, 2);
    cluster.kubectl(&format!("exec {old} -- sh -c 'kill -9 $(head -1 /data/pg/postmaster.pid)'")).ok();
    replicates(cluster, 3);
    writes_on(cluster);
}

fn a_switchover_is_obeyed(cluster: &Cluster) {
    let old = replicates(cluster, 3);
    let synchronous = eventually(cluster, "a synchronous follower is named", || {
        let named = cluster.value("endpoints pg-sync", "{.metadata.annotations.sync_standby}");
        if named.is_empty() { Err(named) } else { Ok(named) }
    });
    let control = "patronictl -c /etc/patroni/own/patroni.yaml";
    let command = format!("exec {old} -- {control} switchover pg --leader {old} --candidate {synchronous} --force");
    cluster.kubectl(&command).says("Successfully switched over to");
    assert_eq!(replicates(cluster, 4), synchronous);
    cluster.kubectl(&format!("exec {old} -- {control} list")).says("| Leader");
    writes_on(cluster);
}

/// Stead is killed and comes back: the leader stays, in the same term, and goes on serving.
fn the_control_plane_may_die(cluster: &Cluster) {
    let leader = replicates(cluster, 4);
    let state = |cluster: &Cluster| {
        let sql = "select timeline_id from pg_control_checkpoint()";
        (cluster.value("endpoints pg", "{.metadata.annotations.transitions}"), query(cluster, &leader, sql).ok())
    };
    let before = state(cluster);
    for _ in 0..3 {
        cluster.sh(&format!("kill -9 {}", cluster.pid())).ok();
        cluster.start("").says("stead is up: ");
        writes_on(cluster);
    }
    assert_eq!(replicates(cluster, 4), leader, "no failover without need");
    assert_eq!(state(cluster), before);
}

/// X-05, X-06, X-18: every version of every pod is replayed afterwards, so that no moment is missed.
fn it_is_updated_resized_rolled_back_and_shrunk(cluster: &Cluster) {
    let pods = "/api/v1/namespaces/default/pods?labelSelector=cluster-name=pg";
    cluster.wait("sts/pg", "condition=Available");
    let before: Value = serde_json::from_str(&cluster.kubectl(&format!("get --raw '{pods}'")).ok()).unwrap();
    for change in [
        "set env sts/pg RELEASE=2",
        "set resources sts/pg --requests=memory=128Mi",
        "rollout undo sts/pg --to-revision=1",
        "annotate sts pg stead.local/remove-pod=pg-1",
    ] {
        cluster.kubectl(change).ok();
        cluster.kubectl("wait sts/pg --for=condition=RolloutComplete --timeout=170s").ok();
        writes_on(cluster);
    }
    cluster.kubectl("get events").says("to hand over");
    cluster.kubectl("get events").says("in place");

    let since = before["metadata"]["resourceVersion"].as_str().unwrap();
    let events = cluster.kubectl(&format!("get --raw '{pods}&watch=1&timeoutSeconds=2&resourceVersion={since}'")).ok();
    let named = |pod: &Value| (pod["metadata"]["name"].to_string(), pod.clone());
    let mut members: BTreeMap<_, _> = before["items"].as_array().unwrap().iter().map(named).collect();
    assert!(events.matches("\"DELETED\"").count() >= 7, "{events}");
    for event in events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        members.extend([named(&event["object"])]);
        let up = members
            .values()
            .filter(|pod| {
                pod["metadata"]["deletionTimestamp"].is_null() && pod["status"]["containerStatuses"][0]["ready"] == true
            })
            .count();
        let leaders = members
            .values()
            .filter(|pod| matches!(pod["metadata"]["labels"]["role"].as_str(), Some("master" | "primary")))
            .count();
        assert!(up >= 2 && leaders <= 1, "{up} members are up and {leaders} lead after {event}");
    }
}

/// Every number that was accepted is there, on the leader and on the followers.
fn nothing_is_lost(cluster: &Cluster) {
    let accepted = accepted(cluster);
    println!("{} writes were acknowledged", accepted.len());
    cluster.kubectl("delete pod writer --ignore-not-found").ok();
    let leader = leader(cluster);
    let there = |pod: &str| -> Vec<u32> {
        let said = query(cluster, pod, "select number from numbers order by number").ok();
        said.lines().filter_map(|line| line.parse().ok()).collect()
    };
    for pod in ["pg-0", "pg-2"] {
        eventually(cluster, &format!("{pod} of leader {leader} has every number"), || {
            let there = there(pod);
            let lost: Vec<&u32> = accepted.iter().filter(|number| there.binary_search(number).is_err()).collect();
            if lost.is_empty() && !there.is_empty() { Ok(()) } else { Err(format!("{lost:?} are lost")) }
        });
    }
}
