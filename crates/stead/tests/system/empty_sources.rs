//! A claim gets the backup, the snapshot or the volume of a claim that had itself started empty.

use serde_json::json;

use crate::cluster::Cluster;
use crate::plans::agree;
use crate::replaced_claims::{RETAIN, advice, install, protected};
use crate::sets;

#[test]
fn a_restore_of_an_earlier_empty_claim_answers_nothing() {
    let cluster = &protected("empty-restored");
    let lose_claim = |file: &str| {
        cluster.sh("kubectl -n shop delete pvc data-db-0 --wait=false && kubectl -n shop delete pod db-0").ok();
        cluster.eventually(&format!("kubectl -n shop exec db-0 -- test ! -e /data/{file}"));
        cluster.wait("pod/db-0 -n shop", "condition=Ready");
    };
    lose_claim("orders");
    cluster.kubectl("-n shop exec db-0 -- touch /data/nothing").ok();
    cluster.stead("backup sts/db -n shop").ok();
    let empty = cluster.sh("kubectl -n shop get setbackups -o name | grep -o 'db-local.*'").ok();
    lose_claim("nothing");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.stead("restore sts/db -n shop --dry-run").says("but may be EMPTY too");

    for accident in ["true", "kubectl -n shop delete sts/db pvc/data-db-0"] {
        cluster.sh(accident).ok();
        cluster.stead(&format!("restore sts/db -n shop --backup {} --yes", empty.trim())).says("may be EMPTY in");
        cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/nothing");
        cluster.stead("status").says("If it had stayed empty, `stead restore");
    }
    let status = cluster.stead("status").out;
    let way_back = status.split("If it had stayed empty, `").nth(1).unwrap().split('`').next().unwrap();
    cluster.sh(&format!("{way_back} --yes --data-dir data")).ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/orders");
    cluster.eventually("stead status --check --data-dir data");
}

/// The claim of the first member after a reinstallation, which has only the file `nothing`, and a local backup of it.
fn reinstalled(name: &str) -> (Cluster, String) {
    let cluster = protected(name);
    cluster.kubectl("delete namespace shop").ok();
    install(&cluster);
    cluster.kubectl("-n shop annotate pvc data-db-1 stead.local/may-start-empty=true").ok();
    cluster.kubectl("-n shop exec db-0 -- touch /data/nothing").ok();
    cluster.stead("backup sts/db -n shop").ok();
    let backup = cluster.value("setbackups -n shop", "{.items[0].metadata.name}");
    (cluster, backup)
}

/// Returns the retained volume of the first member.
fn lose_first_claim(cluster: &Cluster, file: &str) -> String {
    let volume = cluster.value("pvc data-db-0 -n shop", "{.spec.volumeName}");
    cluster.kubectl(&format!("patch pv {volume} -p '{RETAIN}'")).ok();
    cluster.sh("kubectl -n shop delete pvc data-db-0 --wait=false && kubectl -n shop delete pod db-0").ok();
    cluster.eventually(&format!("kubectl -n shop exec db-0 -- test ! -e /data/{file}"));
    volume
}

#[track_caller]
fn is_still_asked(cluster: &Cluster) {
    cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/nothing");
    assert!(advice(cluster, "kubectl").contains(" pvc data-db-0 "));
}

#[test]
fn no_restore_of_an_unanswered_reinstallation_answers_it() {
    let (cluster, empty) = &reinstalled("reinstallation-restored");
    cluster.stead("backup --to disk").ok();
    let of_cluster = "stead backups -o json --data-dir data | jq -r 'last(.. | .name? // empty)'";
    let of_cluster = cluster.sh(of_cluster).ok().trim().to_owned();
    let snapshot = json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
        "metadata": {"name": "by-hand", "namespace": "shop"}, "spec": {"source": {"persistentVolumeClaimName": "data-db-0"}}});
    cluster.apply(&snapshot.to_string());
    cluster.wait("volumesnapshot/by-hand -n shop", "jsonpath={.status.readyToUse}=true");
    lose_first_claim(cluster, "nothing");
    cluster.stead(&format!("restore sts/db -n shop --backup {empty} --yes")).ok();
    is_still_asked(cluster);
    lose_first_claim(cluster, "nothing");
    agree(cluster, "restore pvc/data-db-0 -n shop --backup by-hand --yes");
    is_still_asked(cluster);
    cluster.kubectl("-n shop delete sts/db pvc/data-db-0 pvc/data-db-1").ok();
    let restore = json!({"apiVersion": "stead.local/v1", "kind": "SetRestore",
        "metadata": {"name": "db", "namespace": "shop"}, "spec": {"backup": empty}});
    cluster.apply(&restore.to_string());
    is_still_asked(cluster);

    cluster.kubectl("delete namespace shop").ok();
    cluster.stead(&format!("restore ns/shop --backup {of_cluster} --yes")).ok();
    is_still_asked(cluster);
    cluster.wait("sts/db -n shop", "condition=RolloutComplete");
    cluster.sh(&advice(cluster, "kubectl")).ok();
    cluster.stead("backup sts/db -n shop --to disk").ok();
    lose_first_claim(cluster, "nothing");
    cluster.sh(&advice(cluster, "stead volume adopt").replace("adopt", "adopt --yes --data-dir data")).ok();
    cluster.eventually("stead status --check --data-dir data");
}

#[test]
fn a_claim_that_its_owner_creates_from_a_snapshot_or_a_volume_is_as_doubtful_as_that_data() {
    let cluster = &protected("made-by-hand");
    let take = |name: &str| {
        let snapshot = json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
            "metadata": {"name": name, "namespace": "shop"}, "spec": {"source": {"persistentVolumeClaimName": "data-db-0"}}});
        cluster.apply(&snapshot.to_string());
        cluster.wait(&format!("volumesnapshot/{name} -n shop"), "jsonpath={.status.readyToUse}=true");
        json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": name})
    };
    let make_anew = |field: &str, source: serde_json::Value| {
        cluster.sh("kubectl -n shop scale sts db --replicas 0 && kubectl -n shop delete pvc data-db-0").ok();
        let mut claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data-db-0", "namespace": "shop"}, "spec": sets::claim("data")["spec"]});
        claim["spec"][field] = source;
        cluster.apply(&claim.to_string());
        cluster.kubectl("-n shop scale sts db --replicas 2").ok();
    };
    let free = |volume: &str| {
        cluster.wait(&format!("pv/{volume}"), "jsonpath={.status.phase}=Released");
        cluster.kubectl(&format!(r#"patch pv {volume} -p '{{"spec": {{"claimRef": null}}}}'"#)).ok();
        json!(volume)
    };
    let is_answered = || {
        cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/orders");
        assert!(!cluster.stead("status").out.contains("made anew"));
    };
    let of_orders = take("orders");
    let full = lose_first_claim(cluster, "orders");
    cluster.kubectl("-n shop exec db-0 -- touch /data/nothing").ok();
    let of_nothing = take("nothing");
    let empty = lose_first_claim(cluster, "nothing");

    make_anew("dataSource", of_nothing);
    is_still_asked(cluster);
    make_anew("dataSource", of_orders);
    is_answered();
    make_anew("volumeName", free(&empty));
    is_still_asked(cluster);
    make_anew("volumeName", free(&full));
    is_answered();
}

#[test]
fn an_answer_does_not_accept_the_empty_data_that_its_claim_gets_later() {
    let cluster = &protected("answer-outdated");
    lose_first_claim(cluster, "orders");
    cluster.kubectl("-n shop exec db-0 -- touch /data/nothing").ok();
    let volume = lose_first_claim(cluster, "nothing");
    cluster.kubectl("-n shop exec db-0 -- touch /data/nothing").ok();
    let back_up = || {
        cluster.wait("sts/db -n shop", "condition=RolloutComplete");
        cluster.stead("backup sts/db -n shop").ok();
        cluster.sh("stead backups sts/db -n shop -o json --data-dir data | jq -j 'last(.. | .name? // empty)'").ok()
    };
    let fill_and_accept = || {
        cluster.kubectl("-n shop exec db-0 -- mv /data/nothing /data/copied").ok();
        cluster.sh(&advice(cluster, "kubectl")).ok();
        let accepted = back_up();
        cluster.stead(&format!("restore sts/db -n shop --backup {accepted} --yes")).ok();
        cluster.eventually("stead status --check --data-dir data");
    };
    let empty = back_up();
    fill_and_accept();
    cluster.stead(&format!("restore sts/db -n shop --backup {empty} --yes")).ok();
    is_still_asked(cluster);
    fill_and_accept();
    cluster.stead(&format!("volume adopt {volume} --yes")).ok();
    is_still_asked(cluster);
}

#[test]
fn only_the_undo_that_has_the_empty_data_is_called_empty() {
    let cluster = &protected("undo-of-empty");
    lose_first_claim(cluster, "orders");
    let undo = |said: &str| {
        let command = said.lines().find_map(|line| line.strip_prefix("To undo this:")).expect(said);
        cluster.sh(&format!("{command} --yes 2>&1")).ok()
    };
    let restored = cluster.stead("restore sts/db -n shop --yes").ok();
    let emptied = undo(&restored);
    assert!(emptied.contains("may be EMPTY"), "{emptied}");
    let filled = undo(&emptied);
    assert!(!filled.contains("may be EMPTY"), "{filled}");
}

#[test]
fn no_adoption_of_an_empty_volume_answers_for_its_claim() {
    let (cluster, _) = &reinstalled("empty-adopted");
    let unmarked = lose_first_claim(cluster, "nothing");
    cluster.kubectl("-n shop exec db-0 -- touch /data/nothing /data/marked").ok();
    let marked = lose_first_claim(cluster, "nothing");
    let adopt = |volume: &str| {
        let said = cluster.stead(&format!("volume adopt {volume} --yes 2>&1")).ok();
        assert!(said.contains("lack"), "{said}");
        is_still_asked(cluster);
    };
    for volume in [&unmarked, &marked, &unmarked, &marked] {
        adopt(volume);
    }
    cluster.sh("kubectl -n shop scale sts db --replicas 0 && kubectl -n shop delete pvc data-db-0").ok();
    cluster.wait(&format!("pv/{marked}"), "jsonpath={.status.phase}=Released");
    cluster.stead(&format!("volume adopt {unmarked}")).ok();
    cluster.kubectl("-n shop scale sts db --replicas 2").ok();
    is_still_asked(cluster);

    // Of these orphans, only the first is in a backup.
    cluster.kubectl(&format!("delete pv {marked}")).ok();
    adopt(&marked);
    cluster.kubectl(&format!("delete pv {unmarked}")).ok();
    adopt(&unmarked);

    let status = cluster.stead("status").out;
    let way_back =
        status.split('`').rfind(|text| text.starts_with("stead restore") && text.contains("--before")).expect(&status);
    cluster.sh(&format!("{way_back} --yes --data-dir data")).ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/orders");
    cluster.eventually("stead status --check --data-dir data");
}
