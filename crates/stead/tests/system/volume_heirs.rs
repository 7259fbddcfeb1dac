//! Which backups count for a claim that was made anew, and has got the data of an earlier one.

use crate::cluster::Cluster;
use crate::plans::agree;
use crate::volume_identity::{runs_with, with_database};

/// Deletes the claim, and has the set start on an empty one.
fn empty_database(cluster: &Cluster) {
    cluster.sh("kubectl cordon node-1 && kubectl delete pvc data-db-0 --wait=false && kubectl delete pod db-0").ok();
    cluster.eventually("kubectl exec db-0 -- test ! -e /data/day");
}

#[test]
fn the_backups_before_a_restored_one_are_of_the_same_claim() {
    let cluster = &with_database("own-backups");
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    for _ in 0..2 {
        cluster.stead("backup sts/db --to disk").ok();
    }
    cluster.kubectl("delete sts/db pvc/data-db-0").ok();
    cluster.stead("restore sts/db --yes").ok();
    runs_with(cluster, "node-0", "monday");
    let listed = cluster.stead("backups sts/db").ok();
    assert!(!listed.contains("of an earlier claim"), "{listed}");

    cluster.sh("kubectl delete pvc data-db-0 --wait=false && kubectl delete pod db-0").ok();
    cluster.eventually("[ $(stead backups sts/db --data-dir data | grep -c 'of an earlier claim') = 2 ]");
}

#[test]
fn a_plan_names_the_older_backup_with_the_same_name() {
    let cluster = &with_database("namesakes");
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    let restic = "RESTIC_PASSWORD=x restic --no-cache -r restic";
    for _ in 0..2 {
        cluster.stead("backup --to disk").ok();
    }
    let names = cluster.sh(&format!("{restic} snapshots --json | grep -o 'name=cluster-[^\"]*' | sort -u")).ok();
    for name in names.lines() {
        cluster.sh(&format!("{restic} tag --tag {name} --remove {name} --add name=twin")).ok();
    }
    cluster.stead("restore sts/db --backup twin --dry-run").says("also has the name twin; --backup ");
}

#[test]
fn an_adopted_volume_gets_its_backups_back_from_the_empty_claim_that_followed_it() {
    let cluster = &with_database("adopt-retained");
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    let first = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.eventually(&format!("kubectl get pv {first} -o json | grep token"));
    cluster
        .kubectl(&format!(r#"patch pv {first} -p '{{"spec": {{"persistentVolumeReclaimPolicy": "Retain"}}}}'"#))
        .ok();
    cluster.stead("backup sts/db --to disk").ok();
    cluster.sh("kubectl exec db-0 -- sh -c 'echo tuesday > /data/day'").ok();
    cluster.stead("backup sts/db").ok();
    empty_database(cluster);
    cluster.stead("backup sts/db --to disk").ok();
    let advice = format!("`stead volume adopt {first}` uses it");
    cluster.stead("restore sts/db --dry-run").says(&advice);
    cluster.stead("backup --to disk").ok();
    cluster.stead(&format!("volume adopt {first} --yes")).ok();
    runs_with(cluster, "node-0", "tuesday");
    cluster.sh("RESTIC_PASSWORD=x stead recover --from local:$PWD/restic --dry-run --data-dir new").says(&advice);
    assert!(!cluster.stead("restore sts/db --yes").says("also has the newer").contains("stead volume adopt"));
    runs_with(cluster, "node-0", "tuesday");
}

#[test]
fn an_adopted_volume_goes_back_to_its_local_backup() {
    let cluster = &with_database("adopt-local");
    let first = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster
        .kubectl(&format!(r#"patch pv {first} -p '{{"spec": {{"persistentVolumeReclaimPolicy": "Retain"}}}}'"#))
        .ok();
    cluster.stead("backup sts/db").ok();
    empty_database(cluster);
    cluster.stead("backup sts/db").ok();
    assert_eq!(cluster.stead("backups sts/db").ok().matches("of an earlier claim").count(), 1);
    cluster.stead(&format!("volume adopt {first} --yes")).ok();
    runs_with(cluster, "node-0", "monday");
    agree(cluster, "restore sts/db --yes");
    runs_with(cluster, "node-0", "monday");
}

#[test]
fn the_local_backup_of_a_restored_claim_is_not_doubted_after_the_claim_is_gone() {
    let cluster = &with_database("local-heir");
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    cluster.stead("backup sts/db --to disk").ok();
    let lose_and_restore = |day: &str| {
        cluster.kubectl("delete sts/db pvc/data-db-0").ok();
        cluster.stead("restore sts/db --yes").ok();
        cluster.eventually(&format!("kubectl exec db-0 -- grep {day} /data/day"));
    };
    lose_and_restore("monday");
    cluster.sh("kubectl exec db-0 -- sh -c 'echo tuesday > /data/day'").ok();
    cluster.stead("backup sts/db").ok();
    lose_and_restore("tuesday");
}

#[test]
fn a_recovery_prefers_the_data_before_a_restored_local_backup_to_an_empty_claim() {
    let cluster = &with_database("heir");
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    cluster.stead("backup --to disk").ok();
    cluster.sh("kubectl exec db-0 -- sh -c 'echo tuesday > /data/day'").ok();
    cluster.stead("backup sts/db").ok();
    let local = cluster.value("setbackups", "{.items[0].metadata.name}");
    empty_database(cluster);
    cluster.stead("backup --to disk").ok();
    cluster.stead(&format!("restore sts/db --backup {local} --yes")).ok();
    runs_with(cluster, "node-0", "tuesday");

    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.sh(&format!("stead down --data-dir data && rm -r data/nodes/node-0/volumes/{volume}")).ok();
    cluster.start("").ok();
    cluster.eventually("stead recover --dry-run --data-dir data | grep 'restore claim'");
    let plan = agree(cluster, "recover --onto node-0 --yes");
    runs_with(cluster, "node-0", "monday");
    let advice = plan.split('`').find(|text| text.starts_with("stead restore pvc/")).unwrap();
    cluster.sh(&format!("{advice} --yes --data-dir data")).says("To undo this");
    runs_with(cluster, "node-0", "tuesday");

    cluster.sh(&format!("stead down --data-dir data && rm -r data/nodes/node-0/volumes/{volume}")).ok();
    cluster.start("").ok();
    cluster.eventually("stead recover --dry-run --data-dir data | grep 'restore claim'");
    assert!(!cluster.sh(&format!("{advice} --yes --data-dir data")).ok().contains("To undo this"));
    runs_with(cluster, "node-0", "tuesday");
}

#[test]
fn the_repetition_of_a_killed_adoption_keeps_the_backups_of_its_orphan() {
    let cluster = &with_database("adopt-again");
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    let first = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    let identity = format!("data/nodes/node-0/volumes/.identities/{first}");
    cluster.eventually(&format!("kubectl get pv {first} -o json | grep token"));
    cluster.stead("backup sts/db --to disk").ok();
    // A lost store leaves such directories of snapshots.
    cluster.sh("cd data/nodes/node-0/volumes && mkdir snapcontent-x && echo friday > snapcontent-x/day").ok();
    cluster.stead("volume adopt snapcontent-x --claim data-db-0 --yes").ok();
    runs_with(cluster, "node-0", "friday");
    cluster.stead("backup sts/db --to disk").ok();
    cluster.kubectl(&format!("delete pv {first}")).ok();

    // The adoption gives a given-up copy a new token.
    cluster.sh(&format!("jq -c '.givenUp = true' {identity} > marked && mv marked {identity}")).ok();
    let token = cluster.sh(&format!("jq -j .token {identity}")).ok();
    cluster.kubectl(r#"patch pvc data-db-0 -p '{"metadata": {"finalizers": ["example.com/hold"]}}'"#).ok();
    let kill_adoption = |condition: &str| {
        let adopt = format!("stead volume adopt {first} --yes --data-dir data");
        cluster.sh(&format!("{adopt} & until {condition}; do sleep 0.1; done; kill -9 $!")).ok();
    };
    kill_adoption(&format!("! grep -q '\"token\":\"{token}' {identity}"));
    let note = format!("kubectl get pv {first} -o json | grep restored-data");
    kill_adoption(&format!("! {note} | grep -qF '{}'", cluster.sh(&note).ok().trim()));
    cluster.kubectl("delete pvc data-db-0 --wait=false").ok();
    cluster.kubectl(r#"patch pvc data-db-0 --type merge -p '{"metadata": {"finalizers": null}}'"#).ok();
    cluster.kubectl("delete pod db-0 --ignore-not-found").ok();
    runs_with(cluster, "node-0", "monday");
    cluster.stead("restore sts/db --yes").says("also has the newer");
    runs_with(cluster, "node-0", "monday");
}

#[test]
fn an_orphan_of_unknown_origin_inherits_no_backup_of_adopted_data() {
    let cluster = &with_database("adopt-unknown");
    cluster.stead("backup sts/db").ok();
    let first = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.sh("cd data/nodes/node-0/volumes && mkdir pvc-x pvc-y").ok();
    for directory in ["pvc-x", &first, "pvc-y"] {
        cluster.stead(&format!("volume adopt {directory} --claim data-db-0 --yes")).ok();
    }
    cluster.stead("restore sts/db --dry-run").says("data that you have since given up");
}

#[test]
fn a_volume_that_is_adopted_again_keeps_the_local_backups_of_its_last_claim() {
    let cluster = &with_database("adopt-twice");
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    let first = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.eventually(&format!("kubectl get pv {first} -o json | grep token"));
    cluster
        .kubectl(&format!(r#"patch pv {first} -p '{{"spec": {{"persistentVolumeReclaimPolicy": "Retain"}}}}'"#))
        .ok();
    cluster.stead("backup sts/db --to disk").ok();
    let lose_and_adopt = |day: &str| {
        empty_database(cluster);
        cluster.stead(&format!("volume adopt {first} --yes")).ok();
        runs_with(cluster, "node-0", day);
    };
    lose_and_adopt("monday");
    cluster.sh("kubectl exec db-0 -- sh -c 'echo tuesday > /data/day'").ok();
    cluster.stead("backup sts/db").ok();
    lose_and_adopt("tuesday");
    let plan = cluster.stead("restore sts/db --dry-run").ok();
    assert!(plan.contains("data-db-0, from backup db-local-") && !plan.contains("given up"), "{plan}");
}
