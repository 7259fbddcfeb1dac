//! Objects follow the disks, and data without a claim is listed and can be adopted.

use serde_json::json;

use crate::cluster::Cluster;
use crate::sets;

pub fn with_database(name: &str) -> Cluster {
    let cluster = sets::cluster(name, 2);
    let mut set = sets::manifest(&cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    cluster.kubectl("cordon node-1").ok();
    sets::roll_out(&cluster, &set);
    cluster.sh("kubectl uncordon node-1 && kubectl exec db-0 -- sh -c 'echo monday > /data/day'").ok();
    cluster
}

#[track_caller]
pub fn runs_with(cluster: &Cluster, node: &str, day: &str) {
    cluster
        .eventually(&format!("kubectl get pod db-0 -o wide | grep 'Running .* {node} ' && kubectl exec db-0 -- true"));
    cluster.kubectl("exec db-0 -- cat /data/day").says(day);
}

/// Waits until `stead status` advises this command of `stead volume`, and returns its arguments.
#[track_caller]
pub fn advice(cluster: &Cluster, verb: &str) -> String {
    let find = format!("stead status --data-dir data | grep '^problem' | grep -o 'volume {verb} pvc-[^`]*'");
    cluster.eventually(&find);
    cluster.sh(&find).ok().lines().next().unwrap().to_owned()
}

#[test]
fn a_diverged_copy_is_a_problem_until_it_is_dismissed_or_taken() {
    let cluster = &sets::cluster("diverged", 2);
    cluster.kubectl("create service clusterip db --clusterip None").ok();
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data"), sets::claim("wal")]);
    cluster.kubectl("cordon node-1").ok();
    sets::roll_out(cluster, &set);
    cluster.sh("kubectl uncordon node-1 && kubectl exec db-0 -- sh -c 'echo monday > /data/day'").ok();
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.eventually("[ $(ls data/nodes/node-0/volumes/.identities | wc -l) = 2 ]");
    cluster.stead("down").ok();
    cluster
        .sh(&format!("cd data/nodes && cp -a node-0/volumes node-1 && echo friday > node-1/volumes/{volume}/day"))
        .ok();
    cluster.start("").ok();
    let adopt = advice(cluster, "adopt");
    cluster.stead("status --check").fails();
    assert!(cluster.stead(&format!("volume dismiss {volume} --node node-0")).fails().contains("nothing was changed"));
    let dismiss = advice(cluster, "dismiss");
    cluster.stead(&dismiss).ok();
    cluster.eventually(&format!("! stead status --data-dir data | grep '{dismiss}'"));
    runs_with(cluster, "node-0", "monday");
    cluster.stead("backup sts/db").ok();
    cluster.stead(&adopt).ok();
    runs_with(cluster, "node-1", "friday");
    cluster.stead("status").says("does not survive a lost machine, a lost site, a mistaken delete");
    cluster.stead("status -o json").says("data that you have since given up");
    assert!(!cluster.stead("volume list -o json").ok().contains(r#""lastBackup": ""#));
    cluster.stead("backup sts/db").ok();
    cluster.eventually("stead status --check --data-dir data");
    cluster.stead(&format!("volume adopt {volume} --node node-0")).ok();
    runs_with(cluster, "node-0", "monday");
    cluster.stead("restore sts/db --yes").says("also has the newer");
    runs_with(cluster, "node-0", "monday");

    let wal = cluster.value("pvc wal-db-0", "{.spec.volumeName}");
    let take = |volume: &str, node: &str| format!("stead volume adopt {volume} --node {node} --data-dir data");
    cluster.sh(&format!("{} & {} && wait $!", take(&volume, "node-1"), take(&wal, "node-0"))).ok();
    let nodes = cluster.value(&format!("pv {volume} {wal}"), "{..values[0]}");
    assert!(["node-0 node-0", "node-1 node-1"].contains(&nodes.trim()), "{nodes}");
}

#[test]
fn a_resumed_restore_keeps_the_copy_that_was_chosen_meanwhile() {
    let cluster = &with_database("resumed-choice");
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.eventually(&format!("test -e data/nodes/node-0/volumes/.identities/{volume}"));
    cluster.stead("down").ok();
    cluster
        .sh(&format!("cd data/nodes && cp -a node-0/volumes node-1 && echo friday > node-1/volumes/{volume}/day"))
        .ok();
    cluster.start("").ok();
    let adopt = advice(cluster, "adopt");
    runs_with(cluster, "node-0", "monday");
    cluster.stead("backup sts/db").ok();
    let first_run = cluster.stead("restore sts/db --yes").ok();
    // This is what a kill leaves before the release of the volume.
    let name = first_run.split_whitespace().find(|word| word.starts_with("undo-")).unwrap();
    cluster.kubectl(&format!("annotate pv {volume} stead.local/restoring={name} stead.local/restore-command=x")).ok();
    cluster.stead(&format!("{adopt} 2>&1")).says("its pods wait for `x`");
    let stopped = cluster.stead("restore sts/db --yes");
    assert!(stopped.code != 0 && stopped.out.contains("a time that you have given up"), "{stopped}");
    let agreed = stopped.out.lines().last().unwrap();
    let second_run = cluster.sh(&format!("{agreed} 2>&1")).says("has changed since the interrupted restore");
    runs_with(cluster, "node-1", "monday");
    let advice = second_run.split('`').find(|text| text.starts_with("stead restore pvc/")).unwrap();
    cluster.sh(&format!("{advice} --yes --data-dir data")).ok();
    runs_with(cluster, "node-1", "friday");
}

#[test]
fn restored_objects_start_no_pod_on_a_copy_that_was_given_up() {
    let cluster = &with_database("given-up");
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.eventually(&format!("test -e data/nodes/node-0/volumes/.identities/{volume}"));
    cluster.sh("stead backup objects.tar --data-dir data && stead down --data-dir data").ok();
    cluster
        .sh(&format!("cd data/nodes && cp -a node-0/volumes node-1 && echo friday > node-1/volumes/{volume}/day"))
        .ok();
    cluster.start("").ok();
    cluster.stead(&advice(cluster, "adopt")).ok();
    runs_with(cluster, "node-1", "friday");
    cluster.eventually(&format!("grep givenUp data/nodes/node-0/volumes/.identities/{volume}"));
    cluster.sh("echo RESTIC_PASSWORD=x > key && stead repository add disk local:$PWD/restic --credentials key --data-dir data").ok();
    cluster.stead("backup sts/db --to disk").ok();

    // Either of the two records of the choice is enough: the mark on the copy, or the note on the server.
    let identity = format!("data/nodes/node-0/volumes/.identities/{volume}");
    for forget in [
        format!("sed -i 's/,\"givenUp\":true//' {identity} && ! grep givenUp {identity}"),
        "rm data/.stead-restores.json".into(),
    ] {
        cluster.stead("down").ok();
        cluster.sh(&forget).ok();
        cluster.stead("restore objects.tar --keep-volumes").ok();
        cluster.start("").ok();
        cluster.eventually("stead status --data-dir data | grep 'was given up for another; .* --node node-1'");
        cluster.kubectl("exec db-0 -- true").fails();
        cluster.stead("status -o json").says("its pods wait until it is known which copy");
        cluster.stead("recover --dry-run").says("claim default/data-db-0: its pods wait");
        assert!(cluster.stead("volume move data-db-0 --to node-1").fails().contains("was given up"));
        let refused =
            cluster.stead("restore sts/db --from local:$PWD/restic --credentials key --no-undo --yes").fails();
        assert!(refused.contains("cannot be restored yet: its pods wait"), "{refused}");
        let backup = json!({"apiVersion": "stead.local/v1", "kind": "SetBackup", "metadata": {"name": "b"}, "spec": {"statefulSet": "db"}});
        cluster.apply(&backup.to_string());
        cluster.eventually("kubectl get setbackup b -o json | grep 'was given up'");
        cluster.stead(&advice(cluster, "adopt")).ok();
        runs_with(cluster, "node-1", "friday");
        cluster.wait("setbackup/b", "condition=Ready");
        cluster.eventually("! stead status --data-dir data | grep 'volume adopt'");
        cluster.sh(&format!("test -e data/nodes/node-0/volumes/{volume}/day")).ok();
        let listed = cluster.stead("backups sts/db --from local:$PWD/restic --credentials key").ok();
        assert!(listed.contains("a restore takes it") && !listed.contains("given up"), "{listed}");
    }
    cluster.stead(&format!("volume adopt {volume} --node node-0")).ok();
    runs_with(cluster, "node-0", "monday");
}

#[test]
fn the_copy_that_a_claim_has_kept_or_got_back_is_not_given_up() {
    let cluster = &with_database("kept");
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    let identity = format!("data/nodes/node-0/volumes/.identities/{volume}");
    let token = || {
        cluster.eventually(&format!("test -e {identity}"));
        cluster.sh(&format!("jq -j .token {identity}")).ok()
    };
    let goes_on_with = |objects: &str| {
        cluster.stead("down").ok();
        cluster.stead(&format!("restore {objects} --keep-volumes")).ok();
        cluster.start("").ok();
        runs_with(cluster, "node-0", "monday");
    };
    let lost = token();
    cluster.stead("backup before.tar --volumes").ok();
    cluster.sh(&format!("stead down --data-dir data && rm -r data/nodes/node-0/volumes/{volume}")).ok();
    cluster.start("").ok();
    cluster.eventually("stead recover --from before.tar --yes --data-dir data | grep 'done: restore claim'");
    runs_with(cluster, "node-0", "monday");
    assert_ne!(token(), lost);
    goes_on_with("before.tar");

    // Earlier releases kept the token in such a recovery, and yet noted it as left.
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    cluster.stead("backup kept.tar").ok();
    let now = jiff::Timestamp::now();
    cluster
        .kubectl(&format!(
            "annotate --overwrite pvc data-db-0 'stead.local/restored-data={now} at {now} leaving {}'",
            token()
        ))
        .ok();
    cluster.stead("backup after.tar").ok();
    goes_on_with("after.tar");

    // This server has taken that note back, also for objects from before it.
    goes_on_with("kept.tar");

    // If none has, Stead asks. The backups since that note stay current.
    cluster.sh("stead repository take-over --data-dir data && stead backup sts/db --to disk --data-dir data").ok();
    cluster.stead("down").ok();
    cluster
        .sh("jq 'map(select(.restore.left))' data/.stead-restores.json > old && mv old data/.stead-restores.json")
        .ok();
    cluster.stead("restore kept.tar --keep-volumes").ok();
    cluster.start("").ok();
    cluster.stead(&advice(cluster, "adopt")).ok();
    runs_with(cluster, "node-0", "monday");
    let listed = cluster.stead("backups sts/db").says("a restore takes it");
    assert!(!listed.contains("given up"), "{listed}");
    goes_on_with("kept.tar");
}

#[test]
fn objects_are_not_restored_unasked_if_the_record_of_choices_is_damaged() {
    let cluster = &with_database("damaged-notes");
    cluster.sh("stead down --data-dir data && echo half > data/.stead-restores.new").ok();
    cluster.start("").ok();
    cluster.eventually("! [ -e data/.stead-restores.new ]");
    runs_with(cluster, "node-0", "monday");
    cluster.sh("mkdir archives && stead backup --volumes --to archives --data-dir data").ok();
    cluster.sh("stead down --data-dir data && echo damage > data/.stead-restores.json").ok();
    let refused = cluster.sh("stead restore archives/*.tar.gz --keep-volumes --data-dir data").fails();
    assert!(refused.contains(".stead-restores.json is damaged") && refused.contains("remove that file"), "{refused}");

    cluster.sh("rm -r data/store").ok();
    assert!(cluster.stead("status").fails().contains("`stead recover` helps"));
    let stopped = cluster.stead("recover --yes");
    assert!(stopped.code != 0 && stopped.out.contains("record of earlier restores is damaged"), "{stopped}");
    cluster.sh(stopped.out.lines().last().unwrap()).ok();
    runs_with(cluster, "node-0", "monday");

    let stopped = cluster.stead("restore sts/db --yes");
    assert!(stopped.code != 0 && stopped.out.contains(".stead-restores.json is damaged"), "{stopped}");
    cluster.sh(stopped.out.lines().last().unwrap()).ok();
    cluster.stead("restore sts/db --yes").ok();
}

#[test]
fn the_server_spreads_a_choice_whose_command_was_killed() {
    let cluster = &with_database("spread");
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    cluster.stead("backup sts/db --to disk").ok();
    let chosen = jiff::Timestamp::now();
    cluster.stead("backup sts/db --to disk").ok();
    // This is all that such a command leaves.
    let note = format!("{chosen} at {}", jiff::Timestamp::now());
    cluster.kubectl(&format!("annotate pvc data-db-0 'stead.local/restored-data={note}'")).ok();
    cluster.eventually(&format!("grep {chosen} data/.stead-restores.json"));
    cluster.eventually("kubectl get backuprepository disk -o json | grep restoresDigest");
    cluster.sh("kubectl delete sts db && kubectl delete pvc --all && rm data/.stead-restores.json").ok();
    cluster.stead("restore sts/db --dry-run").says("which has data that you have since given up");
}

#[test]
fn a_claim_that_was_made_anew_after_the_objects_were_saved_goes_on_with_its_data() {
    let cluster = &with_database("made-anew");
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    cluster.stead("backup --to disk").ok();
    let write = |day: &str| cluster.eventually(&format!("kubectl exec db-0 -- sh -c 'echo {day} > /data/day'"));
    let has = |day: &str| cluster.eventually(&format!("kubectl exec db-0 -- cat /data/day | grep {day}"));
    cluster.sh("kubectl delete sts db --cascade=foreground && kubectl delete pvc,pv --all").ok();
    cluster.stead("restore sts/db -n default --yes").ok();
    write("tuesday");
    cluster.stead("backup sts/db --to disk").ok();
    write("wednesday");
    let current = cluster.value("pvc data-db-0", "{.spec.volumeName}");

    cluster.sh("stead down --data-dir data && rm -r data/store").ok();
    let recover = "RESTIC_PASSWORD=x stead recover --from local:$PWD/restic --lost none --yes --data-dir data";
    let stopped = cluster.sh(recover);
    let advice = format!("stead volume adopt {current}");
    assert!(stopped.code != 0 && stopped.err.contains(&advice), "{stopped}");

    cluster.stead(&format!("volume adopt {current} --yes")).ok();
    has("wednesday");
    cluster.eventually("stead backup all.tar --volumes --data-dir data");

    // The second time, its owner takes the backup all the same, and regrets that.
    cluster.sh("stead down --data-dir data && rm -r data/store").ok();
    let stopped = cluster.sh(recover);
    let backup = stopped.err.split("add --backup ").nth(1).unwrap().split(' ').next().unwrap();
    cluster.sh(&format!("{recover} --backup {backup}")).ok();
    has("tuesday");
    write("rejected");
    cluster.stead("backup sts/db --to disk").ok();
    cluster.stead(&format!("volume adopt {current} --yes")).ok();
    has("wednesday");
    cluster.stead("restore sts/db --yes").says("also has the newer");
    has("tuesday");
}

#[test]
fn a_recovery_is_unfinished_while_pods_wait_for_a_restore() {
    let cluster = &with_database("pending-restore");
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.stead("backup all.tar --volumes").ok();
    let marks = "stead.local/restoring=1 'stead.local/restore-command=stead restore sts/db'";
    cluster.kubectl(&format!("annotate pv {volume} {marks}")).ok();
    cluster.sh(&format!("stead down --data-dir data && rm -r data/nodes/node-0/volumes/{volume}")).ok();
    cluster.start("").ok();
    cluster.eventually("stead recover --from all.tar --dry-run --data-dir data | grep 'restore claim'");
    let left = cluster.stead("recover --from all.tar --yes").fails();
    assert!(left.contains("left to do") && left.contains("run `stead restore sts/db`"), "{left}");
}

#[test]
fn restored_objects_start_no_pod_on_the_retained_volume_of_an_earlier_claim() {
    let cluster = &with_database("retained-anew");
    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    cluster.kubectl(&format!("patch $(kubectl get pv -o name) -p '{retain}'")).ok();
    let identities = "data/nodes/*/volumes/.identities";
    for is_restored in [true, false] {
        let earlier = cluster.value("pvc data-db-0", "{.spec.volumeName}");
        cluster.eventually(&format!("kubectl get pv {earlier} -o json | grep token"));
        cluster.sh("rm -f all.tar && stead backup all.tar --volumes --data-dir data").ok();
        cluster.sh("kubectl scale sts db --replicas 0 && kubectl delete pvc --all").ok();
        cluster.eventually(&format!("kubectl get pv {earlier} | grep Released"));
        if is_restored {
            cluster.stead("restore sts/db -n default --from all.tar --yes").ok();
        }
        cluster.kubectl("scale sts db --replicas 1").ok();
        cluster.eventually(&format!("kubectl exec db-0 -- sh -c 'echo after {earlier} > /data/day'"));
        let current = cluster.value("pvc data-db-0", "{.spec.volumeName}");
        let node = cluster.value("pod db-0", "{.spec.nodeName}");
        cluster.eventually(&format!("grep data-db-0 {identities}/{current} && grep leftBy {identities}/{earlier}"));
        cluster.stead("down").ok();
        // Its machine may have been away. Then only the restore has left a note.
        if is_restored {
            cluster.sh(&format!("sed -i 's/,\"leftBy\":\"[^\"]*\"//' {identities}/{earlier}")).ok();
        }
        cluster.stead("restore all.tar --keep-volumes").ok();
        cluster.start("").ok();
        cluster.eventually(&format!("stead status --data-dir data | grep 'given up for another; .*adopt {current}'"));
        cluster.stead("recover --yes").fails();
        cluster.stead(&format!("volume adopt {current} --yes")).ok();
        runs_with(cluster, &node, &format!("after {earlier}"));
    }
}

#[test]
fn replicas_come_from_two_histories_only_by_the_id_of_the_plan() {
    let cluster = &sets::cluster("split", 1);
    sets::roll_out(cluster, &sets::manifest(cluster, "db", &[]));
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    cluster.stead("backup sts/db --to disk").ok();
    let first = cluster.value("setbackups", "{.items[0].metadata.name}");
    cluster.stead("backup sts/db --to disk").ok();
    crate::plans::agree(cluster, &format!("restore pvc/data-db-1 -n default --backup {first} --yes"));
    let lost = cluster.value("pvc data-db-2", "{.spec.volumeName}");
    cluster.sh(&format!("stead down --data-dir data && rm -r data/nodes/node-0/volumes/{lost}")).ok();
    cluster.start("").ok();
    let stopped = cluster.stead("recover --yes");
    assert!(stopped.code != 0 && stopped.out.contains("given up for another replica"), "{stopped}");
    cluster.sh(stopped.out.lines().last().unwrap()).says("done: restore claim default/data-db-2");
    let refused = cluster.stead("restore sts/db --yes");
    assert!(refused.code != 0 && refused.out.contains("DIFFERENT moments"), "{refused}");
    cluster.stead(&format!("restore sts/db --backup {first} --yes")).ok();
    assert!(!cluster.stead("restore sts/db --dry-run").ok().contains("DIFFERENT"));
}

#[test]
fn an_adoption_that_changes_the_data_of_one_replica_warns_of_the_others() {
    let cluster = &sets::cluster("adopt-replica", 1);
    sets::roll_out(cluster, &sets::manifest(cluster, "db", &[]));
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.eventually(&format!("kubectl get pv {volume} -o json | grep token"));
    let adopt = |arguments: &str| cluster.stead(&format!("volume adopt {arguments} --yes 2>&1"));
    assert!(!adopt(&volume).ok().contains("other replicas"));
    cluster.sh("mkdir data/nodes/node-0/volumes/pvc-earlier").ok();
    cluster.eventually("stead volume list --data-dir data | grep 'orphan .*pvc-earlier'");
    adopt("pvc-earlier --claim data-db-0").says("the other replicas of sts/db");
    adopt(&volume).says("the other replicas of sts/db");
}

#[test]
fn a_node_that_passes_off_an_old_copy_has_the_real_one_set_aside_and_not_deleted() {
    let cluster = &with_database("old-copy");
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    let file = |node: &str| cluster.dir.join(format!("data/nodes/{node}/volumes/.identities/{volume}"));
    cluster.eventually(&format!("test -e {}", file("node-0").display()));
    cluster.stead("down").ok();
    cluster
        .sh(&format!("cd data/nodes && cp -a node-0/volumes node-1 && echo friday > node-1/volumes/{volume}/day"))
        .ok();
    let mut forged: serde_json::Value = serde_json::from_slice(&std::fs::read(file("node-0")).unwrap()).unwrap();
    let mut real = forged.clone();
    (real["token"], real["state"], forged["ancestors"]) = (json!("real"), json!("Received"), json!(["real"]));
    std::fs::write(file("node-0"), forged.to_string()).unwrap();
    std::fs::write(file("node-1"), real.to_string()).unwrap();
    cluster.start("").ok();
    cluster.eventually("stead volume list --data-dir data | grep 'orphan .* node-1 .* default/data-db-0'");
    cluster.stead("volume adopt $(ls data/nodes/node-1/volumes) --yes").ok();
    runs_with(cluster, "node-1", "friday");
}

#[test]
fn restored_objects_follow_a_move_and_restored_data_wins() {
    let cluster = &with_database("follow");
    cluster.stead("checkpoint monday").ok();
    cluster.stead("volume move data-db-0 --to node-1").ok();
    runs_with(cluster, "node-1", "monday");
    cluster.kubectl("exec db-0 -- sh -c 'echo tuesday > /data/day'").ok();
    cluster.stead("down").ok();
    cluster.stead("restore data/checkpoints/monday.tar --keep-volumes").ok();
    cluster.start("").ok();
    runs_with(cluster, "node-1", "tuesday");
    cluster.stead("reset monday").ok();
    runs_with(cluster, "node-0", "monday");

    // The node that the volume has moved to since the backup loses its disk.
    cluster.stead("volume move data-db-0 --to node-1").ok();
    runs_with(cluster, "node-1", "monday");
    cluster.stead("down").ok();
    cluster.sh("rm -r data/nodes/node-1/volumes/pvc-* data/nodes/node-1/volumes/.identities").ok();
    cluster.stead("restore data/checkpoints/monday.tar --keep-volumes").ok();
    cluster.start("").ok();
    cluster.eventually("stead status --data-dir data | grep 'lacks the data of claim data-db-0'");
    cluster.sh("kubectl scale sts db --replicas 0 && kubectl wait pod/db-0 --for delete").ok();
    cluster.stead("restore data/checkpoints/monday.tar -n default --claim data-db-0").ok();
    cluster.kubectl("scale sts db --replicas 1").ok();
    runs_with(cluster, "node-0", "monday");
}

#[test]
fn data_without_a_claim_is_named_and_adopted() {
    let cluster = &with_database("adopt");
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    let adopt = |flags: &str| cluster.stead(&format!("volume adopt {volume:.8} {flags}"));
    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    cluster.kubectl(&format!("patch pv {volume} -p '{retain}'")).ok();
    assert!(adopt("--claim other").fails().contains("belongs to claim default/data-db-0"));
    for (deleted, kind) in [("pvc", "retained"), ("pvc,pv", "orphan")] {
        cluster.sh(&format!("kubectl scale sts db --replicas 0 && kubectl delete {deleted} --all")).ok();
        cluster.stead("volume list").says(&format!("| {kind} | node-0 | default/data-db-0 | 1 | {volume} |"));
        adopt("--claim nowhere/data").fails();
        adopt("").says("claim default/data-db-0 uses");
        cluster.kubectl("scale sts db --replicas 1").ok();
        runs_with(cluster, "node-0", "monday");
    }

    cluster.sh(&format!("cd data/nodes/node-1/volumes && mkdir {volume} && echo friday > {volume}/day")).ok();
    assert!(adopt("").fails().contains("choose one with --node"));
    cluster.kubectl("get pv -o yaml | grep -v '^    resourceVersion' > earlier.yaml").ok();
    adopt("--node node-1").ok();
    runs_with(cluster, "node-1", "friday");
    assert!(cluster.kubectl("apply -f earlier.yaml").fails().contains("its data is on another node"));
    cluster.stead("volume list").says("| diverged | node-0 |");
    let deletion = cluster.stead("delete");
    assert!(deletion.err.contains(&format!("the volume {volume} of claim default/data-db-0")), "{deletion}");
}

#[test]
fn a_restore_names_the_orphan_of_its_claim() {
    let cluster = &with_database("orphan-beside");
    let orphan = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.stead("backup all.tar --volumes").ok();
    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    cluster
        .sh(&format!("kubectl patch $(kubectl get pv -o name) -p '{retain}' && kubectl delete sts,pvc,pv --all"))
        .ok();
    cluster.stead("restore all.tar -n default 2>&1").says("node node-0 has other data of claim default/data-db-0");

    // The orphan takes the place of the restored claim, and then gives it back.
    let policy = json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}});
    cluster.kubectl(&format!("patch sts db -p '{policy}'")).ok();
    cluster.eventually("kubectl exec db-0 -- sh -c 'echo tuesday > /data/day'");
    let restored = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    let node = cluster.value("pod db-0", "{.spec.nodeName}");
    assert!(cluster.stead(&format!("volume adopt {orphan}")).fails().contains("add --yes"));
    cluster.stead(&format!("volume adopt {orphan} --yes")).ok();
    runs_with(cluster, "node-0", "monday");
    cluster.stead(&format!("volume adopt {restored} --yes")).ok();
    runs_with(cluster, &node, "tuesday");
}

#[test]
fn a_copy_that_may_be_stale_is_neither_backed_up_nor_snapshotted() {
    let cluster = &with_database("closed");
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    let meta = json!({"name": "silent", "labels": {"stead.local/joined": "true"},
        "annotations": {"stead.local/transfers-volumes": "1"}});
    cluster.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": meta}).to_string());
    cluster.stead("backup all.tar --volumes").ok();
    cluster.stead("delete").ok();
    cluster.stead("restore all.tar").ok();
    cluster.start("").ok();
    cluster.eventually(&format!("grep Restored data/nodes/node-0/volumes/.identities/{volume}"));
    cluster.apply(
        "---\n{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: s}, \
         spec: {source: {persistentVolumeClaimName: data-db-0}}}",
    );
    let backup = "RESTIC_PASSWORD=secret stead backup --to local:$PWD/repository --data-dir data";
    let incomplete = cluster.sh(&format!("mkdir repository; {backup} 2>&1"));
    assert!(incomplete.code != 0 && incomplete.out.contains("not yet known to be the newest copy"), "{incomplete}");
    assert!(cluster.value("volumesnapshot s", "{.status.error.message}").contains("newest copy"));
    let check = cluster.stead("status --check");
    let count = check.out.lines().filter(|line| line.starts_with("problem ")).count();
    assert!(check.err.contains(&format!(" {count} problem")) && check.out.contains("all its disks mounted"), "{check}");
    cluster.kubectl("delete node silent").ok();
    cluster.sh(backup).ok();
}
