//! A data directory that is moved, copied or restored, and whose files are missing or damaged.

use crate::cluster::Cluster;

const COUNTER: &str = "---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: c}
spec:
  serviceName: c
  selector: {matchLabels: {app: c}}
  template:
    metadata: {labels: {app: c}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: c, image: 'stead.local/demo:1', args: [counter, --dir, /data], volumeMounts: [{name: data, mountPath: /data}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
";

const OTHER: &str = "---
apiVersion: v1
kind: Pod
metadata: {name: other}
spec:
  securityContext: {runAsUser: 4711, runAsGroup: 4711}
  containers:
  - {name: c, image: 'stead.local/demo:1', args: [counter, --dir, /data], volumeMounts: [{name: data, mountPath: /data}]}
  volumes: [{name: data, emptyDir: {}}]
";

/// A running cluster with a counter that has counted once.
fn counting(name: &str) -> Cluster {
    let cluster = Cluster::up(name);
    cluster.apply(COUNTER);
    cluster.kubectl("rollout status statefulset/c --timeout=90s").ok();
    counts(&cluster, 1);
    cluster
}

#[track_caller]
fn counts(cluster: &Cluster, visits: u32) {
    cluster.wait("pod/c-0", "condition=Ready");
    let visit = cluster.kubectl("exec c-0 -- /stead demo get http://localhost:8080/").ok();
    assert_eq!(visit, format!("c-0 has counted {visits}\n"));
}

/// A data directory that has another name beside its own, until this is dropped.
struct Moved<'a>(&'a Cluster, &'a str);

impl Moved<'_> {
    fn to<'a>(cluster: &'a Cluster, place: &'a str) -> Moved<'a> {
        cluster.sh(&format!("mv data '{place}'")).ok();
        Moved(cluster, place)
    }

    fn start(&self) {
        let own = self.0.data().display().to_string();
        let flags = self.0.flags().replace(&own, &format!("'{}'", self.1));
        self.0.sh(&format!("stead up {flags}")).says("stead is up: ");
    }
}

impl Drop for Moved<'_> {
    fn drop(&mut self) {
        let Moved(cluster, place) = self;
        let back = cluster.sh(&format!("stead down --data-dir '{place}'; mv '{place}' data"));
        assert!(back.code == 0 || std::thread::panicking(), "{back}");
    }
}

#[test]
fn volumes_move_with_the_data_directory() {
    let cluster = counting("moved");
    cluster.stead("down").ok();
    // Another test's start would take a stopped cluster that has moved for deleted, and remove its logs.
    cluster.sh(r#"find /var/lib/stead-clusters -lname "$PWD/data/*" -delete"#).ok();
    // What mount options, shells and JSON take for their own.
    let moved = Moved::to(&cluster, r#"moved, to: "\ü" = x"#);
    moved.start();
    counts(&cluster, 2);
    assert!(!cluster.data().exists(), "nothing is made where the data was");
    let logs = cluster.kubectl("logs c-0 --previous").ok();
    assert!(logs.contains("c-0 listens"), "what the container said at the old place: {logs:?}");
    drop(moved);
    cluster.start("").says("stead is up: ");
    counts(&cluster, 3);
}

/// As an init system stops and starts the server, which leaves containers alone.
#[test]
fn containers_run_on_while_their_directory_is_moved() {
    let cluster = counting("carried");
    let pid = cluster.pid();
    cluster.sh(&format!("kill {pid}; while [ -e /proc/{pid} ]; do sleep 0.05; done")).ok();
    let moved = Moved::to(&cluster, "aside");
    moved.start();
    counts(&cluster, 2);
    assert_eq!(cluster.value("pod c-0", "{.status.containerStatuses[0].restartCount}"), "0");
    // What it is started again from has moved, too.
    let running = "aside/nodes/node-0/sandboxes/*/containers/c/0/running.json";
    cluster.sh(&format!("kill -9 $(grep -o '[0-9]*' {running} | head -1)")).ok();
    cluster.wait("pod/c-0", "jsonpath={.status.containerStatuses[0].restartCount}=1");
    counts(&cluster, 3);
    assert!(!cluster.data().exists(), "nothing is made where the data was");
}

/// The backup was made while the cluster ran, and takes its place while the containers run on.
#[test]
fn a_backup_takes_the_place_of_what_runs() {
    let cluster = counting("restored");
    // What is pinned and mounted there cannot be copied, and need not be.
    cluster.sh("cp --archive --one-file-system data backup; ls backup/cluster.json").ok();
    counts(&cluster, 2);
    let pid = cluster.pid();
    cluster.sh(&format!("kill {pid}; while [ -e /proc/{pid} ]; do sleep 0.05; done; mv data old; mv backup data")).ok();
    cluster.start("").says("stead is up: ");
    cluster.wait("pod/c-0", "jsonpath={.status.containerStatuses[0].restartCount}=1");
    counts(&cluster, 2);
    counts(&cluster, 3);
    assert_eq!(cluster.sh("cat old/nodes/node-0/volumes/*/*").ok().trim(), "2", "nobody writes there any more");
    // No mount of the containers is left; earlier releases had pins of the network there, too.
    cluster.sh("umount old/run/netns/* 2> /dev/null; rm -r old").ok();
}

#[test]
fn a_volume_that_is_missing_is_no_new_one() {
    let cluster = counting("missing");
    let volume = cluster.value("pvc data-c-0", "{.spec.volumeName}");
    // As earlier releases stored it.
    cluster.kubectl(&format!("annotate pv {volume} stead.local/directory-made-")).ok();
    cluster.stead("down").ok();
    cluster.sh("mv data/nodes/node-0/volumes aside").ok();
    cluster.start("").says("stead is up: ");
    let mut events = cluster.shell("kubectl get events --watch -o jsonpath='{.reason} {.message}{\"\\n\"}'");
    let mut events = events.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let said = std::io::BufReader::new(events.stdout.take().unwrap());
    let failed = std::io::BufRead::lines(said).map_while(Result::ok).find(|line| line.starts_with("FailedMount "));
    events.kill().unwrap();
    events.wait().unwrap();
    let failed = failed.expect("the pod's event comes");
    let directory = cluster.data().join("nodes/node-0/volumes").join(&volume);
    assert!(failed.contains(&format!("MountVolume.SetUp failed for volume \"{volume}\" : ")), "{failed}");
    assert!(failed.contains(&format!("{} is not a directory", directory.display())), "{failed}");
    assert!(!directory.exists());
    cluster.sh("rmdir data/nodes/node-0/volumes && mv aside data/nodes/node-0/volumes").ok();
    counts(&cluster, 2);
}

#[test]
fn damaged_records_cost_a_restart_and_not_the_start() {
    let cluster = counting("damaged");
    let images = "data/images/names.json data/images/configs/*.json";
    let pod = "data/nodes/node-0/sandboxes/*";
    let records = format!("{images} {pod}/sandbox.json {pod}/containers/c/*/{{container,running,config}}.json");
    let files = format!("{records} {pod}/{{hosts,hostname,resolv.conf,volumes.json}} {pod}/containers/c/lock");
    let damages = [
        format!("truncate --size 0 {records}"),
        format!("for f in {records}; do echo '{{\"id\": 7' > $f; done"),
        format!("for f in {files}; do rm $f && mkdir $f; done"),
        format!("rm -r data/images/layers/*; kill -9 $(grep -ho '[0-9]*' {pod}/containers/c/*/running.json | head -1)"),
    ];
    for (visits, damage) in (2..).zip(damages) {
        cluster.sh(&format!("kill -9 {}; {damage}", cluster.pid())).ok();
        cluster.start("").says("stead is up: ");
        // Until the agent has looked, the status is that of before.
        let is_new = "until kubectl exec c-0 -- /stead demo get http://localhost:8080/healthz; do sleep 0.2; done";
        cluster.sh(is_new).ok();
        counts(&cluster, visits);
    }
}

#[test]
fn other_users_of_the_machine_see_nothing_of_a_cluster() {
    let cluster = counting("closed");
    let id = cluster.sh("grep -o '\"id\": \"[0-9a-f]*' data/cluster.json | cut -d'\"' -f4").ok();
    let run = format!("/run/stead/{}", id.trim());
    let closed = ["data/nodes/node-0", "data/images", "data/store", "data/run", &run];
    let look = |directory: &str| {
        let seen = cluster.sh(&format!("setpriv --reuid 65534 --regid 65534 --clear-groups ls '{directory}'"));
        assert!(seen.fails().contains("Permission denied"), "{directory}");
    };
    closed.into_iter().for_each(look);
    // As an earlier release made them.
    cluster.sh(&format!("kill -9 {} && chmod 755 data/nodes/node-0 data/images {run}", cluster.pid())).ok();
    cluster.start("").says("stead is up: ");
    closed.into_iter().for_each(look);
    let readable = format!("find data {run} -type f -readable 2> /dev/null; true");
    let found = cluster.sh(&format!("setpriv --reuid 65534 --regid 65534 --clear-groups sh -c '{readable}'")).ok();
    assert_eq!(found, "", "nobody else reads a file");
    // Whoever a container runs as, it has what is its own.
    cluster.apply(OTHER);
    cluster.wait("pod/other", "condition=Ready");
    cluster.kubectl("exec other -- /stead demo get http://localhost:8080/").says("other has counted 1");
    counts(&cluster, 2);
}

#[test]
fn a_repaired_store_that_lost_a_claim_keeps_the_data_of_its_volume() {
    let cluster = counting("repair");
    cluster.kubectl("create configmap note --from-literal=text=first-text").ok();
    cluster.kubectl("patch configmap note -p '{\"data\":{\"text\":\"second-text\"}}'").ok();
    cluster.stead("repair --yes").fails();
    cluster.stead("down").ok();
    cluster.stead("repair --yes").says("the store is not damaged");
    let damage = r"s/second-text/second-test/; s/\(persistentvolumeclaims\x00default\x00data-c-0\){/\1[/g";
    cluster.sh(&format!("LC_ALL=C sed -i '{damage}' data/store/log-* && cp -a data/store damaged")).ok();
    crate::lifecycle::one_line(cluster.start(""), "`stead repair --dry-run` shows what can be saved");
    let report = cluster.stead("repair --dry-run").says("configmaps/default/note goes back to an earlier version");
    assert!(
        report.contains("persistentvolumeclaims/default/data-c-0 is lost") && report.contains("gets the policy Retain"),
        "{report}"
    );
    cluster.sh("diff -r damaged data/store").ok();

    cluster.stead("repair --yes").says("the store is repaired");
    cluster.sh("diff -r damaged data/store.damaged-1").ok();
    cluster.start("").says("stead is up");
    assert_eq!(cluster.value("configmap note", "{.data.text}"), "first-text");
    // A StatefulSet creates a missing claim together with the pod.
    cluster.kubectl("delete pod c-0").ok();
    cluster.kubectl("rollout status statefulset/c --timeout=90s").ok();
    counts(&cluster, 2);
}

#[test]
fn a_copied_data_directory_expires_only_its_own_backups() {
    let cluster = Cluster::new("copied-backups");
    let back_up = || {
        cluster.start("--no-node").ok();
        cluster.stead("repository add disk local:$PWD/repository --credentials keys").ok();
        cluster.stead("backup --to disk --keep 1").ok();
        let count = cluster.stead("backup --list").ok().matches("| cluster-").count();
        cluster.stead("down").ok();
        count
    };
    cluster.sh("echo RESTIC_PASSWORD=x > keys").ok();
    assert_eq!(back_up(), 1);
    cluster.sh("mv data original && cp -a original data").ok();
    assert_eq!([back_up(), back_up()], [2, 2]);
}
