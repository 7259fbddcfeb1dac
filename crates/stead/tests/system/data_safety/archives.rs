//! `stead backup`, `restore` and `delete`.

use std::fs::{self, File};
use std::path::Path;

use serde_json::json;

use super::{database, enter, has_rows, write};
use crate::cluster::Cluster;
use crate::sets::cluster;

#[test]
fn an_archive_has_all_data_or_says_what_it_lacks() {
    cluster("archives", 1).tells(&[
        ("static volumes", static_volumes),
        ("finished work", finished_work),
        ("refused claims", refused_claims),
        ("earlier releases", earlier_releases),
        ("deletion", deletion),
    ]);
}

fn static_volumes(cluster: &Cluster) {
    enter(cluster, "static");
    cluster.sh("mkdir ssd").ok();
    for (name, claim, source) in [
        ("ssd", "data-db-0", format!("hostPath: {{path: {}/ssd}}", cluster.dir.display())),
        ("nas", "files", "nfs: {server: nas.test, path: /}".into()),
    ] {
        cluster.apply(&format!("apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: {name}}}\n\
            spec: {{capacity: {{storage: 1Gi}}, accessModes: [ReadWriteOnce], claimRef: {{namespace: static, name: {claim}}}, {source}}}"));
    }
    cluster.apply("apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: files}\nspec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}");
    ["db", "cache"].iter().for_each(|name| database(cluster, name, &[], |_| {}));
    cluster.kubectl("annotate pvc data-cache-0 stead.local/exclude-from-backup=true").ok();
    cluster.sh("mkdir ssd/layer && touch ssd/layer/file && setfacl -dm u:7:r ssd/layer && setfattr -n trusted.overlay.opaque -v y ssd/layer").ok();
    let attributes = || cluster.sh("getfattr -Rd -m - ssd | sort").ok();
    let (before, backup) = (attributes(), "backup --volumes --to kept --keep 1 2>&1");
    cluster.stead(backup).says("nas (claim static/files) is left out: it is on the NFS server nas.test");
    cluster.stead("repository add disk local:$PWD/repository").ok();
    let refusal = cluster.stead("protect sts/db --to disk").fails();
    assert!(refusal.contains("has not provisioned claim static/data-db-0; `stead protect cluster`"), "{refusal}");
    let gaps = cluster.stead("protect cluster --to disk").says("The backups lack claim static/files");
    assert!(!gaps.contains("data-db-0"), "{gaps}");
    cluster.kubectl("delete backuprepository disk").ok();
    let refusal = cluster.stead("disk add fast ssd").fails();
    assert!(refusal.contains("is in the volume of claim static/data-db-0"), "{refusal}");
    let listed = cluster
        .sh("mv kept/* kept/stead-20200101T000000Z.tar.gz; cp kept/* static.tgz; stead backup --verify static.tgz")
        .says("ssd (claim static/data-db-0): 3 files");
    assert!(listed.contains("(claim static/data-cache-0) is left out"), "{listed}");

    // As if its disk were not mounted.
    cluster.sh("rm -r ssd/*").ok();
    cluster.stead(backup).says("stays: no later archive has files of volume ssd");
    cluster.stead("status").says("kept: last success 20");
    cluster.sh("kubectl delete namespace static && kubectl delete pv ssd").ok();
    cluster.stead("restore static.tgz -n static 2>&1").says("data-cache-0 created empty");
    has_rows(cluster, "db", "first");
    assert_eq!((attributes(), cluster.value("pvc files", "{.status.phase}")), (before, "Bound".into()));

    write(cluster, "db", "newer");
    cluster.sh("stead restore static.tgz --data-dir other 2>&1").says("ssd has files and stays as it is");
    let refusal = cluster.sh("stead up --data-dir other --api-port 0").fails();
    assert!(refusal.contains("the storage of these claims: static/data-db-0, static/files."), "{refusal}");
    has_rows(cluster, "db", "newer");
    cluster.sh("kubectl delete namespace static && rm -r ssd other && stead restore static.tgz --data-dir other && cat ssd/rows").says("first");
}

fn finished_work(cluster: &Cluster) {
    enter(cluster, "jobs");
    cluster.sh("kubectl run once --image box:1 --restart Never -- true && kubectl create job done --image box:1 -- true && kubectl create job waits --image box:1 -- nothing").ok();
    cluster.wait("job/done", "condition=Complete");
    cluster.wait("pod/once", "jsonpath={.status.phase}=Succeeded");
    cluster.sh("stead backup --data-dir data jobs.tar && kubectl delete namespace jobs").ok();
    cluster.stead("restore jobs.tar -n jobs 2>&1").says("pods/once is left out: it had finished");
    assert_eq!(cluster.kubectl("get jobs -o name").ok(), "job.batch/waits\n");
    cluster.kubectl("delete job waits").ok();
}

fn refused_claims(cluster: &Cluster) {
    enter(cluster, "shop");
    database(cluster, "db", &[], |set| set["metadata"]["labels"] = json!({"tier": "back"}));
    cluster.sh("stead backup --data-dir data --volumes shop.tar && kubectl delete sts,pvc --all").ok();
    database(cluster, "db", &[], |_| {});
    write(cluster, "db", "other");
    let restore = "restore shop.tar -n shop -l tier=back";
    assert!(cluster.stead(restore).fails().contains("another claim has its name"));
    cluster.sh("kubectl delete sts,pvc --all && kubectl create quota none --hard persistentvolumeclaims=0").ok();
    assert!(cluster.stead(restore).fails().contains("no workload was created"));
    assert_eq!(cluster.kubectl("get sts,pvc -o name").ok(), "");
    cluster.kubectl("delete quota none").ok();
    cluster.stead(restore).ok();
    cluster.stead(restore).ok();
    has_rows(cluster, "db", "first");
}

/// They archived the directory of `/-/backup`, which had no manifest, and they did not notice a missing volume.
fn earlier_releases(cluster: &Cluster) {
    enter(cluster, "old");
    database(cluster, "db", &[], |_| {});
    let prepared = stead_client::Client::new(&cluster.data()).get("/-/backup?volumes=true").unwrap();
    let directory = Path::new(prepared["directory"].as_str().unwrap());
    let archive = |name: &str| {
        let mut writer = stead_file_tree::archive::Writer::new(File::create(cluster.dir.join(name)).unwrap());
        writer.tree(directory).and_then(|()| writer.finish()).unwrap();
    };
    fs::remove_file(directory.join("backup.json")).unwrap();
    archive("old.tar");
    fs::remove_dir_all(
        directory.join("nodes/node-0/volumes").join(cluster.value("pvc data-db-0", "{.spec.volumeName}")),
    )
    .unwrap();
    archive("hollow.tar");
    cluster.sh("stead backup --verify old.tar").says("(claim old/data-db-0): 2 files");
    assert!(cluster.sh("stead backup --verify hollow.tar").fails().contains("lacks volumes that its objects name"));
    assert!(cluster.sh("sed s/first/fir5t/ old.tar | stead backup --verify -").fails().contains("damaged"));
    cluster.kubectl("delete namespace old").ok();
    cluster.stead("restore hollow.tar -n old").fails();
    cluster.stead("restore old.tar -n old").ok();
    has_rows(cluster, "db", "first");
    cluster.sh("stead restore old.tar --data-dir whole && cat whole/nodes/*/volumes/*/rows").says("first");
}

fn deletion(cluster: &Cluster) {
    cluster.sh("mkdir data/backup-nightly && stead down --keep-containers --data-dir data").ok();
    cluster.start("").ok();
    // `set -m` gives the job control of an interactive shell.
    let typed = "script -qec \"bash -c 'set -m; stead delete --data-dir data 2>&1 | cat'\" /dev/null";
    cluster.feed(typed, "n\n").says("nothing was deleted");
    let on_terminal = |answer: &str| cluster.feed("script -qec 'stead delete --data-dir data' /dev/null", answer);
    let refused = on_terminal("n\n");
    let listed: Vec<&str> = refused.out.lines().filter(|line| line.starts_with("  ")).map(str::trim).collect();
    assert!(refused.code == 1 && listed.len() == 3 && listed[0].ends_with("backup-nightly"), "{refused}");
    assert!(listed.contains(&"the volume of claim old/data-db-0 (policy Delete)"), "{refused}");
    on_terminal("y\n").says("is forgotten");
    cluster.start("--no-node").ok();
    cluster.sh("mkdir data/own").ok();
    cluster.feed(&typed.replace("set -m; ", ""), "n\n").says("is forgotten");
}
