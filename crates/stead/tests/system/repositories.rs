//! Backups in restic repositories, checked with the real restic and a real S3 server.

use serde_json::{Value, json};

use crate::bucket::{Bucket, FILES, Mood, RESTIC};
use crate::cluster::Cluster;
use crate::rack::{Rack, SERVERS};
use crate::sets::{self, DESCRIBE, files, fill};
use crate::site::Site;

const PODS: [&str; 3] = ["db-0", "db-1", "db-2"];

fn object(kind: &str, name: &str, spec: Value) -> String {
    json!({"apiVersion": "stead.local/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string()
}

#[track_caller]
fn refuses(said: String, why: &str) {
    assert!(said.contains(why), "expected {why:?} in {said}");
}

#[track_caller]
fn shows(cluster: &Cluster, object: &str, text: &str) {
    cluster.eventually(&format!(
        "kubectl get {object} -o jsonpath='{{.status.phase}}: {{.status.message}}' | grep '{text}'"
    ));
}

#[test]
fn a_retained_volume_that_cannot_be_uploaded_makes_the_backup_incomplete() {
    let site = Site::up("retained-upload");
    let cluster = &site.cluster;
    let bucket = Bucket::start_with_object_lock(&site);
    site.spread(sets::manifest(cluster, "db", &[]));
    let volume = cluster.value("pvc data-db-2", "{.spec.volumeName}");
    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    cluster.kubectl(&format!("patch pv {volume} -p '{retain}'")).ok();
    cluster.sh("kubectl scale sts db --replicas 2 && kubectl delete pvc data-db-2").ok();
    shows(cluster, &format!("pv {volume}"), "Released");
    bucket.set(Mood::FullForFar);
    let backup = "on server stead backup --to s3://backups/site --credentials bucket.env --data-dir data";
    refuses(cluster.sh(backup).fails(), "is incomplete: it lacks claim default/data-db-2; node far: ");
    cluster.sh("on far stead down --data-dir far").ok();
    refuses(cluster.sh(backup).fails(), "it lacks claim default/data-db-2; node far is out of reach");
    cluster.kubectl("delete node far").ok();
    cluster.sh(backup).ok();
}

#[test]
fn a_barred_machine_gets_no_key() {
    let site = Site::up("barred");
    let cluster = &site.cluster;
    site.spread(sets::manifest(cluster, "db", &[]));
    cluster
        .sh("on server stead repository add disk local:$PWD/repository --data-dir data")
        .says("can read all backups");
    cluster.kubectl("label node far node-restriction.kubernetes.io/transfers-data=false").ok();
    let backup = "on server stead backup --to disk --data-dir data";
    refuses(cluster.sh(backup).fails(), "it lacks claim default/data-db-2; node far has the label");
    refuses(cluster.sh("on server stead backup sts/db --to disk --data-dir data").fails(), "node far has the label");
    cluster.sh("ls near/repository-cache && ! ls far/repository-cache").ok();
    cluster.sh("kubectl scale sts db --replicas 2 && kubectl delete pvc data-db-2").ok();
    cluster.eventually(backup);
}

#[test]
fn a_spread_set_goes_into_a_bucket_and_comes_back() {
    let site = Site::up("bucket");
    let cluster = &site.cluster;
    let bucket = Bucket::start_with_object_lock(&site);
    let stead = |words: &str| {
        cluster.sh(&format!("on server stead {words} s3://backups/site --credentials bucket.env --data-dir data"))
    };
    let received = || {
        std::mem::take(&mut bucket.proxy.lock().unwrap().received)
            .into_values()
            .map(|bytes| bytes >> 20)
            .collect::<Vec<_>>()
    };
    site.spread(sets::manifest(cluster, "db", &[]));
    let written = PODS.map(|pod| fill(cluster, pod, 2));
    stead("backup --to").says("3 volumes");
    assert_eq!(received(), [2, 2, 2], "each machine sends its own MiB");

    bucket.set(Mood::Flaky);
    stead("backup --keep 1 --to").says("3 volumes");
    cluster.sh("cat data/stead.log").says("only hides deleted files");
    assert_eq!(received(), [0, 0, 0], "nothing has changed");
    bucket.set(Mood::Full);
    refuses(stead("backup --keep 1 --to").fails(), "QuotaExceeded: The bucket is full");
    bucket.set(Mood::Flaky);
    assert_eq!(stead("backup --list").ok().matches("| cluster-").count(), 1);
    for (change, why) in [("s/sesame/barley/", "the password is wrong"), ("s/=secret/=guess/", "SignatureDoesNotMatch")]
    {
        refuses(cluster.sh(&format!("sed {change} bucket.env > other.env; on server stead backup --list s3://backups/site --credentials other.env")).fails(), why);
    }
    cluster.sh(&format!("{RESTIC} check --read-data")).says("no errors were found");
    let member = format!("/nodes/far/volumes/{}", cluster.value("pvc data-db-2", "{.spec.volumeName}"));
    cluster.sh(&format!("{RESTIC} restore latest --path {member} --target out")).ok();
    assert_eq!(cluster.sh(&format!("cd out{member}/files; busybox sh -c '{DESCRIBE}'")).ok(), written[2]);

    // Onto fewer machines. An incomplete backup neither displaces the complete one, nor is it restored unasked.
    bucket.set(Mood::FullForFar);
    refuses(stead("backup --keep 1 --to").fails(), "is incomplete: it lacks claim default/data-db-2; node far: ");
    bucket.set(Mood::Flaky);
    cluster.sh("on far stead leave --data-dir far").ok();
    refuses(stead("backup --keep 1 --to").fails(), "is incomplete: it lacks claim default/data-db-2");
    cluster
        .sh("kubectl delete sts db && kubectl delete pod db-2 --force --ignore-not-found && kubectl delete pvc --all")
        .ok();
    stead("restore -n default").ok();
    assert_eq!(PODS.map(|pod| files(cluster, pod)), written);
    assert!(sets::of_pods(cluster, "db", "spec.nodeName").starts_with("node-0 near "));
    assert!(bucket.proxy.lock().unwrap().faults > 10);

    bucket.set(Mood::Good);
    stead("backup --verify").says("is intact: 2 backups");
    let pack = cluster
        .sh(&format!(
            "{RESTIC} find --blob $(echo db-1 | sha256sum | cut -c1-64) --show-pack-id | grep -m1 -oP 'to pack \\K\\w+'"
        ))
        .ok();
    cluster.sh(&format!("on router curl -sf -X DELETE {FILES}/data/{}/{pack}", &pack[..2])).ok();
    cluster.sh("kubectl scale sts db --replicas 2").ok();
    refuses(stead("backup --verify").fails(), &pack[..8]);
    let whole = "on server stead restore s3://backups/site --credentials bucket.env --machines-lost --data-dir new";
    refuses(cluster.sh(whole).fails(), &pack[..8]);
    assert_eq!(cluster.sh("find new -type f; find data near -name '.stead-work*'").ok(), "");
    // The next backup does not build on the lost pack, and writes its data again.
    stead("backup --keep 1 --to").says("3 volumes");
    stead("backup --verify").says("is intact: 3 backups");
    stead("backup --list").says("last of the earlier default/data-db-");
}

#[test]
fn sets_are_backed_up_by_schedule_and_restored_in_another_cluster() {
    let cluster = &sets::cluster("repository", 2);
    let url = format!("local:{}/disk/restic", cluster.dir.display());
    let connect = |more: Value| {
        let mut spec = json!({"url": url, "secretRef": {"namespace": "default", "name": "key"}});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        cluster.apply(&object("BackupRepository", "disk", spec));
    };
    let key = "create secret generic key --from-literal RESTIC_PASSWORD=x";
    connect(json!({}));
    shows(cluster, "backuprepository disk", "Unavailable: secret default/key not found");
    cluster.kubectl(key).ok();
    sets::roll_out(cluster, &sets::manifest(cluster, "db", &[]));
    let mut written = PODS.map(|pod| fill(cluster, pod, 1));
    connect(json!({"clusterBackups": {"schedule": "@every 10s", "keep": 1}, "check": {"schedule": "@every 10s"}}));
    cluster.apply(&object(
        "SetBackup",
        "often",
        json!({"statefulSet": "db", "repository": "disk", "schedule": "@every 5s", "keepDaily": 1}),
    ));
    cluster.eventually("kubectl get setbackups | grep -oP '^often-\\S+(?=.* Ready)' > first");
    let first = cluster.sh("head -1 first").ok().trim().to_owned();
    cluster.wait(&format!("setbackup/{first}"), "delete");
    cluster.kubectl("delete setbackup often").ok();
    ["lastSuccessfulTime", "lastCheckTime"]
        .iter()
        .for_each(|field| cluster.wait("backuprepository/disk", &format!("jsonpath={{.status.{field}}}")));
    assert_eq!(cluster.value("backuprepository disk", "{.status.checkError}"), "");
    cluster.stead("status").says("backups backuprepository/disk: last success 20");
    connect(json!({}));
    cluster.eventually(&format!(
        "stead backup --list --data-dir data > list && grep 'set default/db' list && ! grep {first} list"
    ));

    // Neither its size nor its time tells of this change.
    cluster
        .kubectl(
            "exec db-1 -- sh -c 'cd /data/files; touch -r d/a /data/time; echo DB-1 > d/a; touch -r /data/time d/a'",
        )
        .ok();
    written[1] = files(cluster, "db-1");
    cluster.apply(&object("SetBackup", "last", json!({"statefulSet": "db", "repository": "disk"})));
    cluster.wait("setbackup/last", "condition=Ready");
    cluster.eventually("! ls -d data/nodes/*/volumes/snapcontent-*");
    assert!(!cluster.stead("volume list -o json").says("\"lastBackup\": \"20").contains("null"));
    cluster.sh("mv disk away").ok();
    connect(json!({"namespaces": ["default"]}));
    shows(cluster, "setbackup last", "Unavailable: .*there is no repository");
    cluster.sh("[ ! -e disk ] && mv away disk").ok();

    cluster.stead("delete").ok();
    cluster.start("").ok();
    crate::images::load(cluster, &crate::images::busybox("box:1"));
    cluster.sh(&format!("kubectl {key} && kubectl create namespace other && kubectl -n other create rolebinding t --clusterrole edit --user tenant")).ok();
    connect(json!({}));
    let restore = |name: &str, from: &str| {
        object("SetRestore", name, json!({"repository": "disk", "backup": "last", "fromNamespace": from}))
    };
    refuses(
        cluster.feed("kubectl -n other --as tenant create -f -", &restore("db", "default")).fails(),
        "fromNamespace needs the permission",
    );
    cluster.feed("kubectl -n other --as tenant create -f -", &restore("own", "other")).ok();
    shows(cluster, "-n other setrestore own", "has no backup \"last\" of namespace other");
    refuses(
        cluster
            .kubectl(
                "-n other patch setrestore own --subresource status --type merge -p '{\"status\": {\"backup\": {}}}'",
            )
            .fails(),
        "only the cluster's",
    );
    cluster.feed("kubectl -n other create -f -", &restore("db", "default")).ok();
    cluster.sh("kubectl -n other wait --for=create sts/db --timeout=90s && kubectl -n other delete setrestore db").ok();
    assert_eq!(PODS.map(|pod| files(cluster, &format!("-n other {pod}"))), written);
    let id = "$(stead backup --list --data-dir data | awk '$2 == \"last\" {print $4}')";
    cluster.stead(&format!("backup --to {url} --forget {id}")).ok();
    assert!(!cluster.stead("backup --list").ok().contains("\n| last"));
    cluster.sh(&format!("RESTIC_PASSWORD=x restic --no-cache -r {url} check --read-data")).says("no errors were found");
}

#[test]
fn a_restored_copy_leaves_the_backups_of_its_original_alone() {
    let cluster = &sets::cluster("twin", 1);
    let url = format!("local:{}/restic", cluster.dir.display());
    let list = || cluster.stead("backup --list").ok();
    let restore = |flags: &str| cluster.sh(&format!("RESTIC_PASSWORD=x stead restore {url} {flags}"));
    cluster.kubectl("create secret generic key --from-literal RESTIC_PASSWORD=x").ok();
    cluster.kubectl("annotate namespace kube-system stead.local/cluster-name=shop").ok();
    cluster.kubectl("create rolebinding t --clusterrole edit --user tenant").ok();
    sets::roll_out(cluster, &sets::manifest(cluster, "db", &[]));
    let secret = json!({"namespace": "default", "name": "key"});
    cluster.apply(&object(
        "BackupRepository",
        "disk",
        json!({"url": url, "secretRef": secret, "minimumRetention": {"keepWeekly": 1}}),
    ));
    let spec = json!({"statefulSet": "db", "repository": "disk", "schedule": "@every 3s", "keep": 1});
    cluster.apply(&object("SetBackup", "often", spec));
    cluster.wait("setbackup/often", "condition=Healthy");
    cluster.apply(&object(
        "SetBackup",
        "typo",
        json!({"statefulSet": "db", "repository": "dsk", "schedule": "@every 99h"}),
    ));
    shows(cluster, "setbackup typo", "dsk. not found");
    let forged = json!({"apiVersion": "stead.local/v1", "kind": "SetBackup", "spec": {"statefulSet": "db", "repository": "disk"},
        "metadata": {"name": "mine", "annotations": {"stead.local/schedule": "often"}}});
    refuses(cluster.feed("kubectl --as tenant create -f -", &forged.to_string()).fails(), "only its schedule may");
    refuses(cluster.stead("backup --take-over").fails(), "was not restored");
    cluster.stead(&format!("backup --keep 1 --to {url}")).ok();
    let original = format!("shop/{:.8}", cluster.value("namespace kube-system", "{.metadata.uid}"));

    cluster.stead("delete").ok();
    let killed = "stead restore stalled --data-dir data & until [ -e data/restore.unfinished ]; do sleep 0.1; done; kill -9 $!; wait";
    cluster.sh(&format!("mkfifo stalled; {killed}")).ok();
    refuses(cluster.stead("status").fails(), "has not finished");
    cluster.stead("delete").says("the unfinished restore");
    assert_eq!(cluster.sh("ls -A data").ok().trim(), "");
    cluster.sh(killed).ok();
    refuses(cluster.start("").fails(), "has not finished");
    refuses(cluster.stead("server").fails(), "has not finished");
    restore("--data-dir data 2>&1").says("repository take-over");
    refuses(cluster.start("--wait --wait-timeout 2s").fails(), "db");
    crate::images::load(cluster, &crate::images::busybox("box:1"));
    shows(cluster, "setbackup often", "Suspended: .*repository take-over");
    shows(cluster, "backuprepository disk", "Ready: .*suspended");
    let of_original = || list().matches(&original).count();
    let before = of_original();
    assert!(before >= 2 && list().contains("last, weekly"), "{}", list());
    cluster.stead(&format!("backup --keep 1 --to {url}")).ok();
    refuses(restore("--data-dir third").fails(), "choose one with --cluster");
    restore(&format!("--data-dir third --cluster {original} 2>&1")).says(&format!("of cluster {original}"));

    cluster.stead("backup --take-over").ok();
    cluster.eventually(&format!(
        "stead backup --list --data-dir data | grep -v {original} | grep -om1 'often-[0-9-]*' > first"
    ));
    cluster.eventually("stead backup --list --data-dir data > list && ! grep -f first list");
    assert_eq!(of_original(), before);

    cluster.kubectl(r#"patch backuprepository disk --type merge -p '{"spec": {"access": "AppendOnly"}}'"#).ok();
    cluster.stead(&format!("backup --keep 1 --to {url}")).ok();
    assert_eq!(list().matches("| cluster-").count(), 3);
    cluster.kubectl(r#"patch backuprepository disk --type merge -p '{"spec": {"access": "ReadOnly"}}'"#).ok();
    refuses(cluster.stead(&format!("backup --to {url}")).fails(), "read-only");
    cluster.sh(&format!("RESTIC_PASSWORD=x stead backup --prune --to {url}")).ok();
    assert_eq!(list().matches("| cluster-").count(), 2);
    assert!(!restore("--data-dir fourth 2>&1").says("of cluster shop/").contains(&original));
}

#[test]
fn pruning_from_outside_holds_expired_backups_for_a_week() {
    let cluster = &sets::cluster("append-only", 1);
    let url = format!("local:{}/restic", cluster.dir.display());
    let prune = |flags: &str| cluster.sh(&format!("RESTIC_PASSWORD=x stead repository prune {url} {flags}"));
    cluster.kubectl("create secret generic key --from-literal RESTIC_PASSWORD=x").ok();
    let secret = json!({"namespace": "default", "name": "key"});
    cluster.apply(&object(
        "BackupRepository",
        "disk",
        json!({"url": url, "secretRef": secret, "access": "AppendOnly"}),
    ));
    cluster.wait("backuprepository/disk", "condition=Ready");
    for _ in 0..2 {
        cluster.sh(&format!("RESTIC_PASSWORD=x stead backup --keep 1 --to {url} --data-dir data")).ok();
    }
    prune("--dry-run").says("held for 7 days");
    prune("--yes").says("removed 0 of 2");
    cluster.sh("touch -d '8 days ago' restic/snapshots/*").ok();
    prune("--keep 2 --yes").says("removed 0 of 2");
    prune("--yes").says("removed 1 of 2");
}

#[test]
fn the_earlier_form_of_prune_holds_the_first_backups_in_a_bucket() {
    let site = Site::up("first-hour");
    let cluster = &site.cluster;
    let _bucket = Bucket::start(&site);
    let stead = |words: &str| cluster.sh(&format!("on server stead {words} --credentials bucket.env --data-dir data"));
    stead("repository add bucket s3://backups/site").ok();
    cluster.kubectl(r#"patch backuprepository bucket --type merge -p '{"spec": {"access": "AppendOnly"}}'"#).ok();
    for _ in 0..2 {
        stead("backup --keep 1 --to s3://backups/site").ok();
    }
    stead("backup --prune --to s3://backups/site").says("removed 0 of 2");
}

/// The recipe of docs/servers.md.
#[test]
fn servers_that_have_lost_etcd_keep_their_volumes() {
    let rack = Rack::new("etcd-lost", 1, "");
    let (cluster, repository) = (&rack.cluster, "local:$PWD/restic --credentials key");
    rack.start_servers("");
    let image = crate::images::archive(&cluster.dir, &crate::images::busybox("box:1"));
    cluster
        .sh(&format!(
            "echo RESTIC_PASSWORD=x > key; for m in a b c; do stead image load {} --data-dir $m; done",
            image.display()
        ))
        .ok();
    cluster.wait("nodes --all", "condition=Ready");
    sets::roll_out(cluster, &sets::manifest(cluster, "db", &[]));
    let follower = SERVERS.into_iter().find(|one| *one != rack.leader("a")).unwrap();
    cluster.sh(&format!("stead backup --to {repository} --data-dir {follower}")).says("3 volumes");
    let newer = PODS.map(|pod| fill(cluster, pod, 1));

    rack.kill_etcd();
    cluster.sh("rm -r etcd-a; for m in a b c; do on $m stead down --keep-containers --data-dir $m & done; wait").ok();
    rack.start_etcd("");
    cluster.eventually(&rack.etcdctl("endpoint health"));
    cluster
        .sh(&format!(
            "stead restore {repository} --keep-volumes --data-dir a && on a stead migrate --to-etcd {} --data-dir a",
            rack.etcd_flags()
        ))
        .ok();
    cluster.sh("for m in a b c; do on $m stead up --data-dir $m || exit; done").ok();
    assert_eq!(PODS.map(|pod| files(cluster, pod)), newer);

    let node = cluster.value("pod db-0", "{.spec.nodeName}");
    let other = SERVERS.into_iter().find(|one| *one != node).unwrap();
    cluster.sh(&format!("stead volume move data-db-0 --to {other} --data-dir c")).says("has moved");
    assert_eq!(files(cluster, "db-0"), newer[0]);
}
