//! Which ordinals a set has, how they differ, which addresses they keep, and when they start.

use serde_json::json;

use crate::sets::{cluster, complete, manifest, of_pods, ready, refused, roll_out, take_log};

#[test]
fn x06_x07_a_middle_member_goes_and_ordinals_differ() {
    let cluster = cluster("ordinals", 2);
    let mut set = manifest(&cluster, "db", &[("reserve-ordinals", "1-2")]);
    set["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": "Delete"});
    let with = |overrides: &str| {
        let mut set = set.clone();
        set["spec"]["template"]["metadata"]["annotations"] = json!({"stead.local/overrides": overrides});
        set
    };
    let overrides = "- ordinals: 4\n  nodeSelector: {kubernetes.io/hostname: node-1}\n  claims: {data: 2Gi}\n  \
                     containers: [{name: main, env: [{name: ROLE, value: arbiter}], resources: {limits: {cpu: 1}}}]";
    roll_out(&cluster, &with(overrides));
    assert_eq!(of_pods(&cluster, "db", "metadata.name"), "db-0 db-3 db-4");
    assert_eq!(of_pods(&cluster, "db", "spec.containers[0].env[*].value"), "arbiter");
    assert_eq!(cluster.value("pod db-4", "{.spec.nodeName} {.spec.containers[0].resources.limits.cpu}"), "node-1 1");
    roll_out(&cluster, &with(&overrides.replace("2Gi", "3Gi")));
    assert_eq!(cluster.value("pvc", "{.items[*].status.capacity.storage}"), "1Gi 1Gi 3Gi");
    for (right, wrong, why) in [
        ("main", "mian", "no container"),
        ("limits", "limit", "unknown field"),
        ("cpu: 1", "cpu: -1", "greater than or equal to 0"),
        ("2Gi", "big", "not a size"),
        ("ordinals: 4", "ordinals: [4, 3-5]", "named twice"),
        ("{limits: {cpu: 1}}", "7", "invalid type"),
    ] {
        refused(&cluster, &with(&overrides.replace(right, wrong)), why);
    }

    take_log(&cluster, "db");
    for _ in 0..2 {
        cluster.kubectl("annotate sts db stead.local/remove-pod=db-3").ok();
    }
    cluster.wait("pvc/data-db-3", "delete");
    complete(&cluster, "db");
    assert_eq!(
        (take_log(&cluster, "db"), of_pods(&cluster, "db", "metadata.name")),
        ("db-3".into(), "db-0 db-4".into())
    );
    assert!(
        cluster.kubectl("annotate sts db stead.local/remove-pod=db-9").fails().contains("one of the set's replicas")
    );
}

#[test]
fn x13_address_and_shared_volume_follow_a_pod_to_another_node() {
    let cluster = cluster("stable", 2);
    let mut set = manifest(&cluster, "db", &[]);
    set["spec"]["template"]["metadata"]["annotations"] = json!({"stead.local/stable-address": "true"});
    set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = json!("shared");
    roll_out(&cluster, &set);
    let (addresses, node) = (of_pods(&cluster, "db", "status.podIP"), cluster.value("pod db-0", "{.spec.nodeName}"));
    let first = addresses.split(' ').next().unwrap();
    cluster.kubectl(&format!("drain {node}")).ok();
    cluster.wait("sts/db", "condition=Available");
    assert_ne!(cluster.value("pod db-0", "{.spec.nodeName}"), node);
    cluster.kubectl(&format!("exec db-1 -- wget -qO- {first}/owners")).says("db-0\ndb-0\n");

    cluster.kubectl("scale sts db --replicas=0").ok();
    complete(&cluster, "db");
    cluster
        .kubectl(&format!("run thief --image=box:1 --annotations=stead.local/address={first} --command -- sleep 3600"))
        .ok();
    cluster.wait("pod/thief", "condition=Ready");
    cluster.kubectl("scale sts db --replicas=3").ok();
    complete(&cluster, "db");
    assert_eq!(of_pods(&cluster, "db", "status.podIP"), addresses);

    cluster.kubectl("delete sts,pods,pvc --all --grace-period=1").ok();
    cluster.eventually("! kubectl get ipaddresses | grep db- && ! ls -d data/nodes/*/volumes/pvc-*");
}

#[test]
fn a_restore_gives_back_the_addresses_that_are_free() {
    let cluster = &cluster("old-addresses", 2);
    let mut set = manifest(cluster, "db", &[]);
    set["spec"]["podManagementPolicy"] = json!("Parallel");
    cluster.kubectl("create service clusterip db --tcp=80").ok();
    roll_out(cluster, &set);
    let addresses = || {
        ready(cluster, "db");
        of_pods(cluster, "db", "status.podIP")
    };
    let reserve = |ip: &str, pod: &str| {
        let pod = stead_api::Key::new("pods", "default", pod);
        cluster.apply(&stead_kinds::statefulset::addresses::restored(&pod, ip.parse().unwrap()).to_string());
    };
    let old = addresses();
    let ips = Vec::from_iter(old.split(' '));
    let service = cluster.value("service db", "{.spec.clusterIP}");
    crate::set_volumes::reaches(cluster, "SetBackup", "then", json!({"statefulSet": "db"}), "Ready");
    let forge = r#"patch setbackup then --subresource status --type merge -p '{"status": {"addresses": []}}'"#;
    assert!(cluster.kubectl(forge).fails().contains("only the cluster's controllers"));

    // Two ordinals swap their addresses, and the third gets a new one.
    cluster.sh("kubectl scale sts db --replicas 0 && kubectl wait pods --all --for delete").ok();
    reserve(ips[0], "db-1");
    reserve(ips[1], "db-0");
    cluster.kubectl("scale sts db --replicas 3").ok();
    let later = addresses();
    assert!(later.starts_with(&format!("{} {} ", ips[1], ips[0])), "{later}");
    let said = cluster.stead("restore sts/db -n default --backup then --yes").ok();
    assert_eq!(addresses(), old);
    let undo = said.split_whitespace().find(|word| word.starts_with("undo-")).unwrap();
    cluster.stead(&format!("restore sts/db -n default --backup {undo} --yes")).ok();
    assert_eq!(addresses(), later);
    cluster.kubectl("create rolebinding tenant --clusterrole cluster-admin --user tenant").ok();
    let forge = "annotate volumesnapshots --all --overwrite stead.local/pod-addresses=x --as tenant";
    assert!(cluster.kubectl(forge).fails().contains("permission to create ipaddresses"));

    cluster.sh("kubectl delete sts/db service/db && kubectl delete pvc --all").ok();
    reserve(ips[2], "stranger-0");
    cluster.stead("restore sts/db -n default --backup then --yes").says("db-2 does not get its old address");
    let now = addresses();
    assert!(now.starts_with(&format!("{} {} ", ips[0], ips[1])) && now != old, "{now}");
    assert_eq!(cluster.value("service db", "{.spec.clusterIP}"), service);
}

#[test]
fn x19_workloads_start_after_their_dependencies() {
    let cluster = cluster("depends", 1);
    cluster.apply(&manifest(&cluster, "app", &[("depends-on", "deployment/api=Available")]).to_string());
    for (what, command, dependency) in [
        ("job migrate", "true", "sts/db"),
        ("deployment api", "sh -c 'trap exit TERM; sleep 3600 & wait'", "job/migrate"),
    ] {
        let annotate = format!("kubectl annotate --local -f - -o json stead.local/depends-on={dependency}");
        cluster.sh(&format!("kubectl create {what} --image=box:1 --dry-run=client -o json -- {command} | {annotate} | kubectl apply -f -")).ok();
    }
    cluster.event("Waiting for job/migrate");
    cluster.kubectl("describe sts app").says("Waiting for deployment/api=Available");
    assert_eq!(cluster.kubectl("get pods -o name").ok(), "");
    let cycle = "statefulset/db -> statefulset/app -> deployment/api -> job/migrate -> statefulset/db";
    refused(&cluster, &manifest(&cluster, "db", &[("depends-on", "sts/app")]), cycle);
    refused(&cluster, &manifest(&cluster, "db", &[("depends-on", "app")]), "is not KIND/NAME");

    cluster.apply(&manifest(&cluster, "db", &[]).to_string());
    complete(&cluster, "app");
    let scheduled = "kubectl get events --field-selector=reason=Scheduled --no-headers -o custom-columns=:metadata.resourceVersion,:involvedObject.name";
    cluster
        .sh(&format!("{scheduled} | sort -n | awk '{{print $2}}' | cut -d- -f1 | xargs"))
        .says("db db db migrate api app app app");

    cluster.kubectl("delete deployment/api pod/app-1").ok();
    cluster.wait("sts/app", "condition=Available");
}
