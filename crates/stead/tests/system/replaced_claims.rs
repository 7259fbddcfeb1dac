//! A claim is deleted and made anew, so that its database starts empty while backups go on.

use std::io::{Read, Write};
use std::net::TcpListener;

use serde_json::json;

use crate::cluster::Cluster;
use crate::plans::refused;
use crate::sets;

pub const RETAIN: &str = r#"{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}"#;

pub fn install(cluster: &Cluster) {
    cluster.kubectl("create namespace shop").ok();
    install_set(cluster);
}

pub fn install_set(cluster: &Cluster) {
    let mut set = sets::manifest(cluster, "db", &[]);
    set["metadata"]["namespace"] = json!("shop");
    set["spec"]["replicas"] = json!(2);
    cluster.kubectl("-n shop create service clusterip db --clusterip None").ok();
    cluster.apply(&set.to_string());
    cluster.wait("sts/db -n shop", "condition=RolloutComplete");
}

/// A cluster whose set has a file `orders`, and a backup of it.
pub fn protected(name: &str) -> Cluster {
    let cluster = sets::cluster(name, 1);
    cluster.stead("repository add disk local:$PWD/repository").ok();
    install(&cluster);
    cluster.kubectl("-n shop exec db-0 -- touch /data/orders").ok();
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster
}

/// The command that begins so, in the problem for which `stead status --check` fails.
#[track_caller]
pub fn advice(cluster: &Cluster, start: &str) -> String {
    let status = cluster.stead("status --check");
    let problem = status.out.lines().find(|line| line.starts_with("problem") && line.contains("made anew"));
    assert!(status.code == 1 && problem.is_some(), "{status}");
    problem.unwrap().split('`').find(|text| text.starts_with(start)).expect(&status.out).to_owned()
}

#[test]
fn an_emptied_member_is_a_problem_until_its_owner_accepts_it() {
    let cluster = &protected("emptied-member");
    cluster.kubectl("-n shop delete pvc data-db-0 --wait=false").ok();
    let status = cluster.stead("status --check");
    assert!(status.code == 1 && status.out.contains("is being deleted, but pod db-0 still uses it"), "{status}");
    cluster.kubectl("-n shop delete pod db-0").ok();
    cluster.eventually("kubectl -n shop exec db-0 -- touch /data/copied");
    cluster.wait("pod/db-0 -n shop", "condition=Ready");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.stead("backup sts/db -n shop").ok();

    let accept = advice(cluster, "kubectl");
    assert!(cluster.stead("why sts/db -n shop").out.contains(&accept));
    cluster.stead("status").says("shop/db survives a restart; ");
    assert!(refused(cluster, "restore sts/db -n shop --yes").contains("claim shop/data-db-0 may be EMPTY in backup"));

    assert!(cluster.sh(&accept.replace("=true", "=yes")).fails().contains("may-start-empty"));
    cluster.sh("kubectl get pv -o yaml | grep stead.local/emptied:").ok();
    cluster.sh(&accept).ok();
    cluster.eventually("! kubectl get pv -o yaml | grep stead.local/emptied:");
    // The last backup may be from before the member was filled.
    cluster.stead("status --check").says("shop/db survives a restart; ");
    refused(cluster, "restore sts/db -n shop --yes");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.stead("status --check").says("shop/db survives a restart, a mistaken delete (loses");
    assert_eq!(cluster.stead("backups sts/db -n shop").ok().matches("a claim may be empty").count(), 2);
    assert!(!cluster.stead("restore sts/db -n shop --yes").ok().contains("made anew"));
    cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/copied");
}

#[test]
fn a_reinstalled_application_gets_its_old_data_back_after_a_backup_of_the_new() {
    let cluster = &protected("reinstalled");
    cluster.kubectl("delete namespace shop").ok();
    install(cluster);
    cluster.stead("backup sts/db -n shop --to disk").ok();

    // Nobody has asked for the status, and only the repository knows the earlier claims.
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.stead(&format!("alerts set --webhook http://{} --after 1s", receiver.local_addr().unwrap())).ok();
    let received = cluster.dir.join("received");
    std::thread::spawn(move || {
        let (mut connection, _) = receiver.accept().unwrap();
        connection.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").unwrap();
        let mut request = Vec::new();
        let _ = connection.read_to_end(&mut request);
        std::fs::write(received, request).unwrap();
    });
    cluster.eventually("grep -q 'claims data-db-0, data-db-1 were made anew' received");
    cluster.stead("alerts set --webhook none").ok();
    assert!(cluster.stead("why sts/db -n shop").out.contains("data-db-0 was made anew"));

    refused(cluster, "restore sts/db -n shop --yes");
    refused(cluster, "restore ns/shop --yes");
    let of_new = cluster.value("setbackups -n shop", "{.items[0].metadata.name}");
    cluster.stead(&format!("restore sts/db -n shop --backup {of_new} --yes")).ok();
    let said = cluster.sh(&format!("{} --yes --data-dir data", advice(cluster, "stead restore"))).ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/orders");
    cluster.eventually("stead status --check --data-dir data");
    assert!(!cluster.stead("status").ok().contains("does not survive"));

    let undo = said.lines().find_map(|line| line.strip_prefix("To undo this:")).unwrap();
    cluster.sh(&format!("{undo} --yes")).ok();
    advice(cluster, "stead restore");
}

#[test]
fn a_member_may_return_empty_from_a_scale_down_only_by_the_policy_of_its_set() {
    let cluster = &protected("scaled-up");
    cluster.sh("kubectl -n shop scale sts db --replicas 0 && kubectl -n shop delete pvc data-db-1").ok();
    cluster.kubectl("-n shop scale sts db --replicas 2").ok();
    cluster.eventually("kubectl -n shop wait pod/db-1 --for condition=Ready");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    assert!(advice(cluster, "kubectl").contains(" pvc data-db-1 "));
    refused(cluster, "restore sts/db -n shop --yes");

    let policy = json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}});
    cluster.kubectl(&format!("-n shop patch sts db -p '{policy}'")).ok();
    cluster.stead("status --check").ok();
    cluster.stead("restore sts/db -n shop --yes").ok();
}

#[test]
fn a_claim_that_is_made_for_its_retained_volume_is_no_problem() {
    let cluster = &protected("adopted-again");
    let volume = cluster.value("pvc data-db-1 -n shop", "{.spec.volumeName}");
    cluster.kubectl(&format!("patch pv {volume} -p '{RETAIN}'")).ok();
    cluster.sh("kubectl -n shop scale sts db --replicas 1 && kubectl -n shop delete pvc data-db-1").ok();
    cluster.wait(&format!("pv/{volume}"), "jsonpath={.status.phase}=Released");
    cluster.stead(&format!("volume adopt {volume}")).ok();
    cluster.kubectl("-n shop scale sts db --replicas 2").ok();
    cluster.eventually("kubectl -n shop wait pod/db-1 --for condition=Ready");
    cluster.stead("status --check").ok();
}

#[test]
fn adoptions_lose_no_copy_and_revive_no_empty_backup() {
    let cluster = &protected("adopted-heir");
    let newest = "stead backups sts/db -n shop -o json --data-dir data | jq -r 'last(.. | .name? // empty)'";
    let full = cluster.sh(newest).ok().trim().to_owned();
    cluster.sh("kubectl -n shop delete pvc data-db-0 --wait=false && kubectl -n shop delete pod db-0").ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/orders");
    cluster.wait("pod/db-0 -n shop", "condition=Ready");
    cluster.stead("backup --to disk").ok();
    let empty = cluster.sh(newest).ok().trim().to_owned();
    cluster.stead(&format!("restore sts/db -n shop --backup {full} --yes")).ok();
    cluster.eventually("kubectl -n shop exec db-0 -- mv /data/orders /data/later-orders");

    cluster.sh("stead node add --data-dir data && kubectl wait node/node-1 --for condition=Ready").ok();
    let volume = cluster.value("pvc data-db-0 -n shop", "{.spec.volumeName}");
    let carry = |from: &str, to: &str| {
        let target = format!("data/nodes/{to}/volumes");
        cluster.sh(&format!("mkdir -p {target} && mv data/nodes/{from}/volumes/{volume} {target}")).ok();
        format!("volume adopt {volume} --node {to} --yes")
    };
    let check = || {
        cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/later-orders");
        cluster.stead("restore sts/db -n shop --dry-run").says(&format!("data-db-0, from backup {full}"));
        cluster.stead(&format!("restore sts/db -n shop --backup {empty} --dry-run")).says("may be EMPTY");
        cluster.stead("backups sts/db -n shop").says("a claim may be empty");
    };
    cluster.stead(&carry("node-0", "node-1")).ok();
    cluster.eventually("kubectl -n shop get pod db-0 -o wide | grep 'Running.*node-1'");
    check();

    let adopt = carry("node-1", "node-0");
    cluster.kubectl("-n shop delete pvc data-db-0 --wait=false").ok();
    assert!(cluster.stead(&adopt).fails().contains("claim shop/data-db-0 is being deleted"));
    cluster.kubectl("-n shop delete pod db-0").ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/later-orders");
    cluster.stead(&adopt).ok();
    check();
}

/// A pod with the same rows in two claims, which notes at each start what it finds in them.
fn with_two_claims(name: &str) -> Cluster {
    let cluster = sets::cluster(name, 1);
    let mut set = sets::manifest(&cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data"), sets::claim("wal")]);
    let main = &mut set["spec"]["template"]["spec"]["containers"][0];
    main["volumeMounts"].as_array_mut().unwrap().push(json!({"name": "wal", "mountPath": "/wal"}));
    let note_start = "echo $(cat /data/rows) / $(cat /wal/rows) >> /log/starts";
    main["command"][2] = json!(format!("{note_start}; {}", main["command"][2].as_str().unwrap()));
    sets::roll_out(&cluster, &set);
    cluster.kubectl("exec db-0 -- sh -c 'echo old | tee /data/rows /wal/rows'").ok();
    cluster
}

#[test]
fn neither_a_second_accident_nor_an_interrupted_adoption_leads_to_an_empty_volume() {
    let cluster = &with_two_claims("deleted-twice");
    let volumes = || cluster.value("pvc data-db-0 wal-db-0", "{..volumeName}");
    let lose_claims = |starts: u32| {
        let lost = volumes();
        cluster.kubectl(&format!("patch pv {lost} -p '{RETAIN}'")).ok();
        cluster.sh("kubectl delete pvc data-db-0 wal-db-0 --wait=false && kubectl delete pod db-0").ok();
        cluster.eventually(&format!("[ $(wc -l < log/starts) = {starts} ]"));
        cluster.wait("pod/db-0", "condition=Ready");
        Vec::from_iter(lost.split(' ').map(str::to_owned))
    };
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup sts/db --to disk").ok();
    let full = lose_claims(2);
    let empty = lose_claims(3);
    assert_eq!(cluster.stead("volume list").ok().matches("retained (started empty)").count(), 2);
    let advised = || full.iter().any(|volume| advice(cluster, "stead volume adopt").ends_with(volume));
    assert!(advised());

    // An adoption of an earlier release has left this if it was killed before it had deleted the claims.
    let reserve = r#"-p '{"spec": {"claimRef": {"uid": null, "resourceVersion": null}}}'"#;
    cluster.kubectl(&format!("patch pv {} {reserve}", full.join(" "))).ok();
    assert!(advised() && cluster.stead("status").out.contains("by an adoption that has not finished"));
    let refusal = cluster.stead(&format!("volume adopt {} --yes", empty[0])).fails();
    assert!(refusal.contains("started empty") && refusal.contains("an adoption has reserved"), "{refusal}");
    assert!(cluster.stead("restore sts/db --yes").fails().contains("an adoption has reserved"));

    cluster.stead(&format!("volume adopt {} --yes", full[1])).ok();
    cluster.eventually("[ $(wc -l < log/starts) = 4 ]");
    assert_eq!(cluster.sh("tail -1 log/starts").ok().trim(), "old / old");
    let status = cluster.stead("status").out;
    assert!(!status.contains("made anew") && !status.contains("adoption"), "{status}");
    assert_eq!(cluster.stead("volume list").ok().matches("retained (started empty)").count(), 4);
}

#[test]
fn the_claims_of_a_pod_that_were_deleted_together_come_back_together() {
    let cluster = &with_two_claims("deleted-together");
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    let adopt = format!("volume adopt {volume} --yes");

    cluster.kubectl("delete pvc data-db-0 wal-db-0 --wait=false").ok();
    assert!(cluster.stead(&adopt).fails().contains("claim default/wal-db-0 of the same pod is being deleted"));
    cluster.kubectl("delete pod db-0").ok();
    cluster.eventually("[ $(wc -l < log/starts) = 2 ]");
    cluster.stead(&adopt).says("claim default/wal-db-0 uses");
    cluster.eventually("[ $(wc -l < log/starts) = 3 ]");
    assert_eq!(cluster.sh("cat log/starts").ok().trim(), "/\n/\nold / old");
    let alone = cluster.sh("stead volume list --data-dir data | awk '/started empty.*wal-db-0/ {print $(NF-1)}'").ok();
    let said = cluster.stead(&format!("volume adopt {} --claim wal-db-0 --yes 2>&1", alone.trim())).ok();
    assert!(said.contains("claim default/data-db-0 of the same pod keeps its data"), "{said}");
}

fn kill_adoption(cluster: &Cluster, volume: &str, condition: &str) {
    let adopt = format!("stead volume adopt {volume} --yes --data-dir data");
    cluster.sh(&format!("{adopt} & until {condition}; do sleep 0.05; done; kill -9 $!")).ok();
}

#[test]
fn the_server_finishes_an_adoption_whose_command_is_killed() {
    let cluster = &with_two_claims("adoption-killed");
    let full = cluster.value("pvc data-db-0 wal-db-0", "{..volumeName}");
    cluster.kubectl(&format!("patch pv {full} -p '{RETAIN}'")).ok();
    cluster.sh("kubectl delete pvc data-db-0 wal-db-0 --wait=false && kubectl delete pod db-0").ok();
    cluster.eventually("[ $(wc -l < log/starts) = 2 ]");
    cluster.kubectl("label pvc wal-db-0 release=shop").ok();
    let hold = |list: &str| format!(r#"patch pod db-0 --type merge -p '{{"metadata": {{"finalizers": {list}}}}}'"#);
    cluster.kubectl(&hold(r#"["example.com/hold"]"#)).ok();
    cluster.kubectl(r#"patch pvc wal-db-0 -p '{"metadata": {"finalizers": ["example.com/hold"]}}'"#).ok();

    kill_adoption(cluster, full.split(' ').next().unwrap(), "kubectl get pv -o yaml | grep -q local/reservation:");
    assert!(!cluster.value("pvc wal-db-0", "{.metadata.deletionTimestamp}").is_empty());
    let status = cluster.stead("status").out;
    assert!(status.contains("gets it when its pods have stopped") && !status.contains("delete pv"), "{status}");
    cluster.kubectl(r#"patch pvc wal-db-0 --type merge -p '{"metadata": {"finalizers": null}}'"#).ok();
    // The set creates no claim while its old pod exists.
    cluster
        .eventually(&format!("[ \"$(kubectl get pvc data-db-0 wal-db-0 -o jsonpath={{..volumeName}})\" = '{full}' ]"));
    assert_eq!(cluster.value("pvc wal-db-0", "{.metadata.labels.release}"), "shop");
    cluster.kubectl(&hold("null")).ok();
    cluster.eventually("[ $(wc -l < log/starts) = 3 ]");
    assert_eq!(cluster.sh("cat log/starts").ok().trim(), "/\n/\nold / old");
    assert_eq!(cluster.stead("volume list").ok().matches("retained (started empty)").count(), 2);
    let status = cluster.stead("status").out;
    assert!(!status.contains("made anew") && !status.contains("is reserved"), "{status}");
}

#[test]
fn an_adoption_that_may_not_delete_the_claim_does_not_wait_for_the_next_accident() {
    let cluster = &with_two_claims("adoption-given-up");
    let full = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    let lose_claim = |starts: u32| {
        cluster.sh("kubectl delete pvc data-db-0 --wait=false && kubectl delete pod db-0").ok();
        cluster.eventually(&format!("[ $(wc -l < log/starts) = {starts} ]"));
        cluster.sh("tail -1 log/starts").ok().trim().to_owned()
    };
    cluster.kubectl(&format!("patch pv {full} -p '{RETAIN}'")).ok();
    lose_claim(2);
    let state = || cluster.value(&format!("pv {full}"), "{.spec.claimRef.uid} {.status}");
    let retained = state();

    let rules = json!([{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["DELETE"],
        "resources": ["persistentvolumeclaims"]}]);
    let apply = |kind: &str, spec: serde_json::Value| {
        let object = json!({"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "stop"},
            "kind": kind, "spec": spec});
        cluster.apply(&object.to_string());
    };
    let allow = |expression: &str| {
        let spec = json!({"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": expression}]});
        apply("ValidatingAdmissionPolicy", spec);
    };
    allow("false");
    apply("ValidatingAdmissionPolicyBinding", json!({"policyName": "stop", "validationActions": ["Deny"]}));
    cluster.eventually("! kubectl delete pvc data-db-0 --dry-run=server");
    assert!(cluster.stead(&format!("volume adopt {full} --yes")).fails().contains("may not be deleted"));
    assert_eq!(state(), retained);

    // The command cannot foresee a refusal that spares its own user.
    allow("!('system:serviceaccounts' in request.userInfo.groups)");
    cluster.eventually("kubectl delete pvc data-db-0 --dry-run=server");
    kill_adoption(cluster, &full, "stead status --data-dir data | grep -q 'gives that up within a minute'");
    let age = r#".metadata.annotations[] |= sub("\"until\":\"[0-9]{4}"; "\"until\":\"2020")"#;
    cluster.eventually(&format!("kubectl get pv {full} -o json | jq '{age}' | kubectl replace -f -"));
    cluster.eventually("kubectl get events | grep AdoptionGivenUp");
    cluster.eventually("! kubectl get pv -o yaml | grep stead.local/adoption-order:");
    cluster.kubectl("delete validatingadmissionpolicybinding stop").ok();
    assert_eq!(state(), retained);

    cluster.kubectl("annotate pvc data-db-0 stead.local/may-start-empty=true").ok();
    assert_eq!(lose_claim(3), "/ old");
    advice(cluster, "kubectl");
    cluster.stead(&format!("volume adopt {full} --yes")).ok();
    cluster.eventually("[ \"$(tail -1 log/starts)\" = 'old / old' ]");
    cluster.eventually("! kubectl get pv -o yaml | grep stead.local/reservation:");
}

#[test]
fn an_accident_after_a_reinstallation_leads_to_the_data_from_before_that() {
    let cluster = &protected("reinstalled-and-deleted");
    cluster.kubectl("delete namespace shop").ok();
    install(cluster);
    let empty = cluster.value("pvc data-db-0 -n shop", "{.spec.volumeName}");
    cluster.kubectl(&format!("patch pv {empty} -p '{RETAIN}'")).ok();
    cluster.kubectl("-n shop annotate pvc data-db-1 stead.local/may-start-empty=true").ok();
    cluster.sh("kubectl -n shop delete pvc data-db-0 --wait=false && kubectl -n shop delete pod db-0").ok();
    cluster.eventually("kubectl -n shop wait pod/db-0 --for condition=Ready");

    assert!(advice(cluster, "stead volume adopt").ends_with(&empty));
    let question = cluster.stead(&format!("volume adopt {empty}")).fails();
    assert!(question.contains("in the place of an earlier volume, and may lack its data"), "{question}");
    let restore = advice(cluster, "stead restore");
    cluster.sh(&format!("{restore} --yes --data-dir data")).ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/orders");
}

#[test]
fn a_backup_during_an_adoption_does_not_pass_for_one_of_the_adopted_data() {
    let cluster = &protected("backup-in-adoption");
    let newest = "stead backups sts/db -n shop -o json --data-dir data | jq -r 'last(.. | .name? // empty)'";
    let of_orders = cluster.sh(newest).ok().trim().to_owned();
    let full = cluster.value("pvc data-db-0 -n shop", "{.spec.volumeName}");
    cluster.kubectl(&format!("patch pv {full} -p '{RETAIN}'")).ok();
    cluster.sh("kubectl -n shop delete pvc data-db-0 --wait=false && kubectl -n shop delete pod db-0").ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/orders");
    let hold = |list: &str| {
        let patch = format!(r#"{{"metadata": {{"finalizers": {list}}}}}"#);
        cluster.kubectl(&format!("-n shop patch pvc data-db-0 --type merge -p '{patch}'")).ok();
    };
    hold(r#"["example.com/hold"]"#);
    kill_adoption(cluster, &full, "kubectl get pv -o yaml | grep -q local/reservation:");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    hold("null");
    cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/orders");
    cluster.stead("restore sts/db -n shop --dry-run").says(&format!("data-db-0, from backup {of_orders}"));
}

#[test]
fn a_pod_whose_claim_is_gone_is_led_to_the_retained_volume() {
    let cluster = &with_two_claims("claim-gone");
    let mut pod = sets::manifest(cluster, "db", &[])["spec"]["template"].clone();
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.kubectl(&format!("patch pv {volume} -p '{RETAIN}'")).ok();
    cluster.sh("kubectl delete sts db && kubectl delete pvc data-db-0").ok();
    let mount = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}});
    pod["spec"]["volumes"].as_array_mut().unwrap().push(mount);
    cluster.apply(
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "solo"}, "spec": pod["spec"]}).to_string(),
    );
    cluster.eventually(&format!("stead why pod/solo --data-dir data | grep 'stead volume adopt {volume}'"));
    cluster.stead(&format!("volume adopt {volume}")).ok();
    cluster.eventually("kubectl exec solo -- grep old /data/rows");
}

#[test]
fn no_way_back_leads_to_a_backup_that_a_restore_has_given_up() {
    let cluster = &protected("given-up-before");
    let good = cluster.value("setbackups -n shop", "{.items[0].metadata.name}");
    cluster.kubectl("-n shop exec db-0 -- rm /data/orders").ok();
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.stead("backup --to disk").ok();
    cluster.stead(&format!("restore sts/db -n shop --backup {good} --yes")).ok();
    let has_orders = || cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/orders");
    has_orders();
    let volume = cluster.value("pvc data-db-0 -n shop", "{.spec.volumeName}");
    let lose_claim = |policy: &str| {
        cluster.kubectl(&format!("patch pv {volume} -p '{}'", RETAIN.replace("Retain", policy))).ok();
        cluster.sh("kubectl -n shop delete pvc data-db-0 --wait=false && kubectl -n shop delete pod db-0").ok();
        cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/orders");
    };

    lose_claim("Retain");
    cluster.stead(&format!("volume adopt {volume} --yes")).ok();
    has_orders();
    cluster.stead("restore sts/db -n shop --dry-run").says(&format!("data-db-0, from backup {good}"));
    assert!(!cluster.stead("status").out.contains("the cluster's backup"));

    lose_claim("Delete");
    cluster.eventually(&format!("! kubectl get pv {volume}"));
    // As after a recovery, only the repository knows the restores of the deleted claims.
    cluster.sh("rm data/.stead-restores.json").ok();
    cluster.sh(&format!("{} --yes --data-dir data", advice(cluster, "stead restore"))).says(&good);
    has_orders();
}

#[test]
fn a_claim_that_goes_before_its_pod_is_a_problem() {
    let cluster = &protected("finalizer-removed");
    let volume = cluster.value("pvc data-db-0 -n shop", "{.spec.volumeName}");
    cluster.kubectl("-n shop delete pvc data-db-0 --wait=false").ok();
    cluster.kubectl(r#"-n shop patch pvc data-db-0 -p '{"metadata": {"finalizers": null}}'"#).ok();
    let status = cluster.stead("status --check");
    assert!(status.code == 1 && status.out.contains("still runs on claim data-db-0, which is gone"), "{status}");
    assert!(!status.out.contains("for 0 of"), "{status}");
    assert!(status.out.contains("does not survive a restart") && !status.out.contains("shop/db survives"), "{status}");
    assert!(status.out.contains(&format!("kubectl patch pv {volume}")), "{status}");
    cluster.wait(&format!("pv/{volume}"), "jsonpath={.status.phase}=Released");
    cluster.kubectl("-n shop exec db-0 -- test -e /data/orders").ok();
    cluster.stead("volume list").says("to be deleted");
    assert!(!status.out.contains("next:"), "{status}");
    assert_eq!(cluster.value(&format!("pv {volume}"), "{.metadata.deletionTimestamp}"), "");
    cluster.kubectl("-n shop delete pod db-0").ok();
    cluster.eventually(&format!("! kubectl get pv {volume} && kubectl -n shop exec db-0 -- true"));
    cluster.sh(&format!("{} --yes --data-dir data", advice(cluster, "stead restore"))).ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/orders");
}

#[test]
fn no_adoption_overtakes_an_interrupted_restore() {
    let cluster = &with_two_claims("adopt-in-restore");
    let lose_claim = |starts: u32| {
        let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
        cluster.kubectl(&format!("patch pv {volume} -p '{RETAIN}'")).ok();
        cluster.sh("kubectl delete pvc data-db-0 --wait=false && kubectl delete pod db-0").ok();
        cluster.eventually(&format!("[ $(wc -l < log/starts) = {starts} ]"));
        volume
    };
    let full = lose_claim(2);
    let marks = "stead.local/restoring=undo-1 stead.local/restore-command='stead restore sts/db'";
    cluster.kubectl(&format!("annotate pv {} {marks}", cluster.value("pvc data-db-0", "{.spec.volumeName}"))).ok();
    let adopt = format!("volume adopt {full} --yes");
    assert!(cluster.stead(&adopt).fails().contains("finish it first with `stead restore sts/db`"));

    let half = lose_claim(3);
    cluster.stead(&adopt).ok();
    cluster.eventually("[ \"$(tail -1 log/starts)\" = 'old / old' ]");
    cluster.stead("repository add disk local:$PWD/repository").ok();
    let advice = format!("delete pv {half}");
    assert!(cluster.stead("backup --to disk").fails().contains(&advice));
    cluster.kubectl(&advice).ok();
    cluster.stead("backup --to disk").ok();
}
