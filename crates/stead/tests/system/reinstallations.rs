//! An application is installed again, and the server lists no backup of its earlier claims.

use serde_json::json;

use crate::cluster::Cluster;
use crate::plans::{agree, refused};
use crate::replaced_claims::{RETAIN, advice, install, install_set};
use crate::sets;

/// A cluster whose set has a file `orders`, and no backup.
pub fn unprotected(name: &str) -> Cluster {
    let cluster = sets::cluster(name, 1);
    install(&cluster);
    cluster.kubectl("-n shop exec db-0 -- touch /data/orders").ok();
    cluster
}

fn retain(cluster: &Cluster) -> String {
    let volume = cluster.value("pvc data-db-0 -n shop", "{.spec.volumeName}");
    cluster.kubectl(&format!("patch pv {volume} -p '{RETAIN}'")).ok();
    volume
}

fn reinstall(cluster: &Cluster) {
    cluster.kubectl("delete namespace shop").ok();
    install(cluster);
}

fn add_static_volumes(cluster: &Cluster, names: [&str; 2]) {
    for name in names {
        std::fs::create_dir_all(cluster.dir.join(name)).unwrap();
        let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "storageClassName": "standard", "hostPath": {"path": cluster.dir.join(name)}});
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec});
        cluster.apply(&volume.to_string());
        cluster.wait(&format!("pv/{name}"), "jsonpath={.status.phase}=Available");
    }
}

pub fn rotate(cluster: &Cluster) -> String {
    // Archives are named after their second.
    cluster.eventually("! ls kept/stead-$(date -u +%Y%m%dT%H%M%SZ).tar.gz");
    cluster.stead("backup --volumes --to ./kept --keep 1 2>&1").ok()
}

pub fn follow(cluster: &Cluster, command: &str) {
    cluster.sh(&format!("{command} --yes --data-dir data")).ok();
}

/// Backs up the empty claims, which no restore may then take unasked.
fn back_up_empty(cluster: &Cluster) {
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.stead("status").says("shop/db survives a restart; ");
    cluster.stead("backups sts/db -n shop").says("a claim may be empty");
    assert!(refused(cluster, "restore sts/db -n shop --yes").contains("claim shop/data-db-0 may be EMPTY"));
}

#[track_caller]
fn is_empty_and_asked(cluster: &Cluster) {
    cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/orders");
    assert!(advice(cluster, "kubectl").contains(" pvc data-db-0 stead.local/"));
}

pub fn has_orders_and_no_problem(cluster: &Cluster) {
    cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/orders");
    cluster.eventually("stead status --check --data-dir data");
}

#[test]
fn a_retained_volume_keeps_the_empty_claim_from_counting_as_safe() {
    let cluster = &unprotected("beside-retained");
    let full = retain(cluster);
    reinstall(cluster);
    back_up_empty(cluster);
    is_empty_and_asked(cluster);

    cluster.sh("kubectl -n shop scale sts db --replicas 0 && kubectl -n shop wait pods --all --for delete").ok();
    cluster.stead("backup ns/shop --to disk").ok();
    assert_eq!(advice(cluster, "stead volume adopt"), format!("stead volume adopt {full}"));
    cluster.stead("status").says("shop/data-db-0 survives a restart; ");
    refused(cluster, "restore sts/db -n shop --yes");
    cluster.kubectl("-n shop scale sts db --replicas 2").ok();
    cluster.eventually("kubectl -n shop wait pod/db-1 --for condition=Ready");
    cluster.stead("backup sts/db -n shop --to disk").ok();

    // The question outlasts a restore of the empty claim.
    cluster.kubectl("-n shop delete sts/db pvc/data-db-0 pvc/data-db-1").ok();
    agree(cluster, "restore sts/db -n shop --yes");
    cluster.wait("sts/db -n shop", "condition=RolloutComplete");
    cluster.stead("status").says(&format!("`stead volume adopt {full}`"));

    cluster.stead(&format!("volume adopt {full} --yes")).ok();
    has_orders_and_no_problem(cluster);
}

#[test]
fn the_question_returns_with_the_empty_data() {
    let cluster = &unprotected("empty-again");
    let full = retain(cluster);
    reinstall(cluster);
    back_up_empty(cluster);
    let empty = cluster.value("pvc data-db-0 -n shop", "{.spec.volumeName}");
    let adopt = |volume: &str| cluster.stead(&format!("volume adopt {volume} --yes 2>&1")).ok();
    adopt(&full);
    has_orders_and_no_problem(cluster);
    assert!(adopt(&empty).contains("may lack its data"));
    is_empty_and_asked(cluster);
    assert_eq!(advice(cluster, "stead volume adopt"), format!("stead volume adopt {full}"));
    adopt(&full);
    has_orders_and_no_problem(cluster);

    // Only the undo has the orders then.
    agree(cluster, "restore sts/db -n shop --yes");
    is_empty_and_asked(cluster);
    let undo = advice(cluster, "stead restore");
    assert!(!cluster.sh(&format!("{undo} --yes --data-dir data 2>&1")).ok().contains("may be EMPTY"));
    has_orders_and_no_problem(cluster);

    // One undo has the empty data, and the other is older than the volume that this retains.
    adopt(&empty);
    is_empty_and_asked(cluster);
    assert_eq!(advice(cluster, "stead "), format!("stead volume adopt {full}"));
}

#[test]
fn the_question_returns_when_a_single_claim_is_overwritten() {
    let cluster = &unprotected("overwritten");
    let full = retain(cluster);
    reinstall(cluster);
    back_up_empty(cluster);
    // After this restore, the adoption cannot tell from when its data is.
    agree(cluster, "restore sts/db -n shop --yes");
    cluster.stead(&format!("volume adopt {full} --yes")).ok();
    has_orders_and_no_problem(cluster);
    cluster.sh("kubectl -n shop scale sts db --replicas 0 && kubectl -n shop wait pods --all --for delete").ok();
    cluster.stead("restore local:$PWD/repository -n shop --claim data-db-0 --overwrite").ok();
    cluster.kubectl("-n shop scale sts db --replicas 2").ok();
    is_empty_and_asked(cluster);
    let status = cluster.stead("status").out;
    assert!(!status.contains("`stead volume adopt") && !status.contains("--before"), "all of that is empty: {status}");
}

#[test]
fn a_volume_that_its_owner_reserves_by_name_answers_by_its_data() {
    let cluster = &unprotected("reserved-by-name");
    let full = retain(cluster);
    reinstall(cluster);
    let empty = retain(cluster);
    let install_on = |volume: &str| {
        cluster.kubectl("delete namespace shop").ok();
        cluster.eventually(&format!("kubectl get pv {volume} -o yaml | grep -q stead.local/data-start"));
        cluster.wait(&format!("pv/{volume}"), "jsonpath={.status.phase}=Released");
        reserve(cluster, volume);
        install(cluster);
    };
    install_on(&full);
    has_orders_and_no_problem(cluster);
    install_on(&empty);
    is_empty_and_asked(cluster);
}

/// Deletes the application, and the files of a volume that it leaves.
fn empty_by_hand(cluster: &Cluster, volume: &str) {
    cluster.kubectl("delete namespace shop").ok();
    cluster.wait(&format!("pv/{volume}"), "jsonpath={.status.phase}=Released");
    let directory = cluster.value(&format!("pv {volume}"), "{.spec.hostPath.path}");
    assert!(directory.starts_with(cluster.dir.to_str().unwrap()), "{directory}");
    cluster.sh(&format!("rm {directory}/* && mkdir {directory}/left-by-a-sub-path && touch {directory}/.history")).ok();
}

fn reserve(cluster: &Cluster, volume: &str) {
    cluster.kubectl(&format!(r#"patch pv {volume} -p '{{"spec": {{"claimRef": {{"uid": null}}}}}}'"#)).ok();
}

#[test]
fn a_volume_that_was_emptied_by_hand_does_not_pass_for_the_earlier_data() {
    let cluster = &unprotected("emptied-by-hand");
    let both_are_asked = || {
        cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/orders");
        assert!(advice(cluster, "kubectl").contains(" pvc data-db-0 data-db-1 stead.local/"));
    };
    let volume = &retain(cluster);
    rotate(cluster);
    let full = cluster.sh("ls kept").ok().trim().to_owned();
    empty_by_hand(cluster, volume);
    reserve(cluster, volume);
    install(cluster);
    assert_eq!(&cluster.value("pvc data-db-0 -n shop", "{.spec.volumeName}"), volume);
    both_are_asked();
    assert!(rotate(cluster).contains(&format!("{full} stays: claim")));
    follow(cluster, &advice(cluster, "stead restore"));
    has_orders_and_no_problem(cluster);

    empty_by_hand(cluster, volume);
    install(cluster);
    cluster.stead(&format!("volume adopt {volume} --yes")).ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test -d /data/left-by-a-sub-path");
    both_are_asked();
}

#[test]
fn a_claim_that_names_an_emptied_static_volume_is_in_question() {
    let cluster = &sets::cluster("named-and-emptied", 1);
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data-db-0", "namespace": "shop"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeName": "first"}});
    let install_on_first = || {
        add_static_volumes(cluster, ["first", "second"]);
        cluster.kubectl("create namespace shop").ok();
        cluster.apply(&claim.to_string());
        cluster.wait("pvc/data-db-0 -n shop", "jsonpath={.status.phase}=Bound");
        install_set(cluster);
    };
    install_on_first();
    cluster.kubectl("-n shop exec db-0 -- touch /data/orders").ok();
    rotate(cluster);
    has_orders_and_no_problem(cluster);
    empty_by_hand(cluster, "first");
    cluster.kubectl("delete pv --all").ok();
    install_on_first();
    assert!(advice(cluster, "kubectl -n").contains(" pvc data-db-0 "));
}

#[test]
fn the_advice_for_a_static_volume_brings_it_back() {
    let cluster = &on_static_volumes("static-retained");
    cluster.stead("repository add disk local:$PWD/repository").ok();
    assert!(cluster.stead("backup sts/db -n shop --to disk").fails().contains("Stead has not provisioned claim"));
    add_static_volumes(cluster, ["third", "fourth"]);
    reinstall(cluster);
    let status = cluster.stead("status").out;
    for patch in status.split('`').filter(|text| text.starts_with("kubectl patch pv")) {
        cluster.sh(patch).ok();
    }
    assert!(status.contains(&advice(cluster, "kubectl patch")), "{status}");
    cluster.sh("kubectl -n shop delete pvc --all --wait=false && kubectl -n shop delete pods --all").ok();
    has_orders_and_no_problem(cluster);
}

#[test]
fn a_claim_that_starts_beside_an_orphan_is_in_question() {
    let cluster = &unprotected("beside-orphan");
    let full = retain(cluster);
    cluster.sh(&format!("kubectl delete namespace shop && kubectl delete pv {full}")).ok();
    cluster.eventually(&format!("kubectl -n kube-node-lease get leases -o yaml | grep -q {full}"));
    install(cluster);
    back_up_empty(cluster);
    is_empty_and_asked(cluster);
    cluster.stead(&format!("volume adopt {full} --yes")).ok();
    has_orders_and_no_problem(cluster);
}

#[test]
fn a_snapshot_of_the_earlier_claim_asks_until_it_is_deleted() {
    let cluster = &unprotected("beside-snapshot");
    let snapshot = json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
        "metadata": {"name": "by-hand", "namespace": "shop"}, "spec": {"source": {"persistentVolumeClaimName": "data-db-0"}}});
    cluster.apply(&snapshot.to_string());
    cluster.wait("volumesnapshot/by-hand -n shop", "jsonpath={.status.readyToUse}=true");
    cluster.sh("kubectl -n shop scale sts db --replicas 0 && kubectl -n shop delete pvc data-db-0").ok();
    cluster.kubectl("-n shop scale sts db --replicas 2").ok();
    cluster.eventually("kubectl -n shop wait pod/db-1 --for condition=Ready");
    cluster.apply(&snapshot.to_string().replace("by-hand", "of-empty"));
    cluster.wait("volumesnapshot/of-empty -n shop", "jsonpath={.status.readyToUse}=true");
    assert!(refused(cluster, "restore pvc/data-db-0 -n shop --yes").contains("may be EMPTY in snapshot of-empty"));
    back_up_empty(cluster);
    assert_eq!(advice(cluster, "stead restore"), "stead restore pvc/data-db-0 -n shop --backup by-hand");
    is_empty_and_asked(cluster);
    cluster.kubectl("-n shop delete volumesnapshot by-hand").ok();
    cluster.stead("status --check").ok();
}

#[test]
fn the_last_archive_of_the_earlier_claim_stays() {
    let cluster = &unprotected("beside-archive");
    let back_up = || rotate(cluster);
    back_up();
    let full = cluster.sh("ls kept").ok().trim().to_owned();
    cluster.stead("status --check").ok();
    cluster.kubectl("delete namespace shop").ok();
    back_up();
    assert!(back_up().contains(&format!("{full} stays for now")));
    install(cluster);
    let said = back_up();
    assert!(said.contains(&format!("{full} stays: claim shop/data-db-")), "{said}");
    cluster.sh("kubectl -n shop scale sts db --replicas 0 && kubectl -n shop wait pods --all --for delete").ok();
    assert!(back_up().contains(&format!("{full} stays: claim")));
    cluster.kubectl("-n shop scale sts db --replicas 2").ok();

    follow(cluster, &advice(cluster, "stead restore"));
    has_orders_and_no_problem(cluster);
    assert!(back_up().contains(&format!("{full} stays for now")));
    assert_eq!(cluster.sh("ls kept").ok().lines().count(), 2);
}

#[test]
fn the_status_names_the_archive_after_a_second_reinstallation() {
    let cluster = &unprotected("named-archive");
    cluster.stead("backup --volumes 'the orders.tar'").ok();
    reinstall(cluster);
    back_up_empty(cluster);
    reinstall(cluster);
    let status = cluster.stead("status").out;
    follow(cluster, status.split("If it had stayed empty, `").nth(1).expect(&status).split('`').next().unwrap());
    has_orders_and_no_problem(cluster);
}

#[test]
fn a_repository_that_only_a_command_has_named_shows_the_reinstallation() {
    let cluster = &unprotected("beside-unlisted");
    cluster.sh("RESTIC_PASSWORD=secret stead backup --to local:$PWD/repository --data-dir data").ok();
    cluster.stead("status --check").ok();
    reinstall(cluster);
    cluster.sh(&advice(cluster, "kubectl")).ok();
    cluster.stead("status --check").ok();
}

/// Like [`unprotected`], on the static volumes `first` and `second`.
pub fn on_static_volumes(name: &str) -> Cluster {
    let cluster = sets::cluster(name, 1);
    add_static_volumes(&cluster, ["first", "second"]);
    install(&cluster);
    cluster.kubectl("-n shop exec db-0 -- touch /data/orders").ok();
    cluster
}

fn reinstall_on_empty_directories(cluster: &Cluster) {
    cluster.sh("kubectl delete namespace shop && kubectl delete pv --all && rm -r first second").ok();
    add_static_volumes(cluster, ["first", "second"]);
    install(cluster);
}

#[test]
fn the_files_that_a_static_volume_keeps_do_not_pass_for_those_of_the_backup() {
    let cluster = &on_static_volumes("static-kept");
    rotate(cluster);
    let full = cluster.sh("ls kept").ok().trim().to_owned();
    let restore = |accident: &str, what: &str| {
        cluster.sh(&format!("kubectl delete namespace shop && {accident}")).ok();
        let ended = cluster.stead(&format!("restore {what} -n shop 2>&1"));
        assert_eq!(
            cluster.kubectl("wait sts/db -n shop --for condition=RolloutComplete --timeout 90s").code,
            0,
            "{ended}"
        );
        ended
    };
    let named = &format!("sts/db --backup {full} --yes");
    let archive = &format!("kept/{full}");
    assert!(restore("true", "sts/db --yes").ok().contains("EXCEPT for volume first"));
    has_orders_and_no_problem(cluster);
    let ended = restore("true", named);
    assert!(ended.code == 1 && ended.out.contains("may have changed since that backup"), "{ended}");
    has_orders_and_no_problem(cluster);

    reinstall_on_empty_directories(cluster);
    for (accident, what) in [("kubectl delete pv --all", named), ("true", named), ("true", archive)] {
        let ended = restore(accident, what);
        assert!(ended.code == 1 && ended.out.contains("may not come from"), "{ended}");
        assert!(rotate(cluster).contains(&format!("{full} stays")));
        advice(cluster, "kubectl -n");
    }
    assert!(cluster.stead(&format!("restore {archive} -n shop")).fails().contains("NOT restored for claim data-db-0"));
    for what in [archive, named] {
        assert!(!restore("rm first/* second/*", what).ok().contains("EXCEPT"));
        has_orders_and_no_problem(cluster);
    }
}

#[test]
fn files_that_are_all_younger_than_the_backup_fail_its_restore() {
    let cluster = &on_static_volumes("static-all-new");
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup --to disk").ok();
    cluster.stead("backup --volumes whole.tar.gz").ok();
    // No record of a claim or a volume shows this.
    cluster.sh("kubectl delete namespace shop && rm first/* second/* && touch first/new second/new").ok();
    let said = cluster.stead("restore sts/db -n shop --from disk --yes").fails();
    assert!(said.contains("may not come from"), "{said}");
    cluster.wait("sts/db -n shop", "condition=RolloutComplete");
    advice(cluster, "kubectl -n");

    let said = cluster.sh("stead restore whole.tar.gz --data-dir again").fails();
    assert!(said.contains("first") && said.contains("are younger than the backup"), "{said}");
    let touch = said.split('`').find(|text| text.starts_with("touch")).expect(&said);
    cluster.sh(&touch.replace("FILE", "first/new second/new")).ok();
    cluster.sh("stead restore whole.tar.gz --data-dir again && test ! -e first/orders && rm -r again").ok();
}

#[test]
fn the_archives_of_earlier_claims_on_one_static_volume_stay_without_a_note_of_them() {
    let cluster = &on_static_volumes("static-unnoted");
    rotate(cluster);
    rotate(cluster);
    let full = cluster.sh("ls kept").ok().trim().to_owned();
    for _ in 0..2 {
        reinstall_on_empty_directories(cluster);
        cluster.sh("echo damaged > data/archived-claims.json").ok();
        rotate(cluster);
        assert!(rotate(cluster).contains(&format!("{full} stays: claim")));
        assert!(cluster.stead("status --check").out.contains(&full));
    }
    assert_eq!(cluster.sh("ls kept").ok().lines().count(), 3, "one for each installation");
}

#[test]
fn a_volume_that_is_always_empty_does_not_lead_away_from_the_adopted_data() {
    let cluster = &sets::cluster("always-empty", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    set["spec"]["volumeClaimTemplates"].as_array_mut().unwrap().push(sets::claim("spare"));
    sets::roll_out(cluster, &set);
    let full = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.sh(&format!("kubectl patch $(kubectl get pv -o name) -p '{RETAIN}' && kubectl delete sts,pvc --all")).ok();
    sets::roll_out(cluster, &set);
    cluster.stead(&format!("volume adopt {full} --yes")).ok();
    sets::complete(cluster, "db");
    cluster.eventually("stead status --data-dir data | grep 'claim spare-db-0 was made anew'");
    cluster.stead("status").says("can also REPLACE the pod's other claims");
    cluster.sh(&advice(cluster, "kubectl")).ok();
    cluster.stead("status --check").ok();
}

#[test]
fn the_question_outlasts_the_loss_of_the_data_directory() {
    let cluster = &unprotected("lost-notes");
    rotate(cluster);
    reinstall(cluster);
    rotate(cluster);
    cluster.stead("delete --yes").ok();
    let plan = cluster.stead("recover --from ./kept --dry-run").says("if you add `--from ");
    cluster.sh(plan.lines().last().unwrap()).ok();
    crate::images::load(cluster, &crate::images::busybox("box:1"));
    cluster.wait("sts/db -n shop", "condition=RolloutComplete");
    follow(cluster, &advice(cluster, "stead restore"));
    has_orders_and_no_problem(cluster);
}

#[test]
fn a_recovery_does_not_pass_over_a_lost_static_directory() {
    let cluster = &on_static_volumes("static-lost");
    let recover = || cluster.stead("recover --yes --lost none");
    recover().says("does not check the files on static volumes");
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-0"]}]});
    let patch = json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
    cluster.sh(&format!("kubectl patch pv first -p '{patch}' && rm -r first")).ok();
    let ended = recover();
    assert!(ended.code == 1 && ended.out.contains("is missing on node node-0"), "{ended}");
}

#[test]
fn the_archive_of_a_restore_stays_while_its_user_reads_the_plan() {
    let cluster = &unprotected("archive-in-use");
    rotate(cluster);
    cluster.kubectl("-n shop exec db-0 -- rm /data/orders").ok();
    let answer = "for _ in $(seq 900); do [ -e rotated ] && break; sleep 0.1; done; echo yes";
    std::thread::scope(|scope| {
        scope.spawn(|| {
            cluster.sh(&format!("({answer}) | script -qefc 'stead restore sts/db -n shop --data-dir data' plan")).ok()
        });
        cluster.eventually("grep 'Take these steps' plan");
        let said = rotate(cluster);
        cluster.sh("touch rotated").ok();
        assert!(said.contains("a restore has it in its plan"), "{said}");
    });
    has_orders_and_no_problem(cluster);
}
