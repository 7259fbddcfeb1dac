//! Drills, and the Secrets and ConfigMaps without which a restored set would not start.

use serde_json::{Value, json};

use crate::sets;

#[test]
fn a_drill_proves_a_backup_in_isolation_and_leaves_nothing() {
    let cluster = &sets::cluster("drills", 1);
    let apply = |kind: &str, name: &str, spec: Value| {
        let object = json!({"apiVersion": "stead.local/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        cluster.apply(&object.to_string());
    };
    cluster.kubectl("create secret generic key --from-literal RESTIC_PASSWORD=x").ok();
    cluster.kubectl("create secret generic pw --from-literal PW=sesame").ok();
    cluster.kubectl("create configmap settings --from-literal MODE=fast").ok();
    cluster.kubectl("create service clusterip db --clusterip None").ok();
    let url = format!("local:{}/restic", cluster.dir.display());
    apply(
        "BackupRepository",
        "disk",
        json!({"url": url, "namespaces": ["default"], "secretRef": {"namespace": "default", "name": "key"}}),
    );
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "kept"},
        "provisioner": "stead.local/directory", "reclaimPolicy": "Retain"});
    cluster.apply(&class.to_string());
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(2);
    set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = json!("kept");
    set["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
        json!([{"secretRef": {"name": "pw"}}, {"configMapRef": {"name": "settings"}}]);
    sets::roll_out(cluster, &set);

    // The copy has started once more than the original. The first attempt of the check fails.
    let check =
        "test ${#PW}$MODE = 6fast && test $(wget -qO- db-0.db.default/owners | wc -l) = 2 && ! mkdir /data/once";
    let drill = json!({"command": ["sh", "-c", check]});
    apply("SetBackup", "near", json!({"statefulSet": "db", "drill": drill}));
    cluster.eventually(&format!("ls data/sandbox/drill-*/lock && kill -9 {}", cluster.pid()));
    cluster.start("").ok();
    cluster.wait("setbackup/near", "jsonpath={.status.lastProvenRestoreTime}");

    let schedule = |times: &str| json!({"statefulSet": "db", "repository": "disk", "schedule": times, "drill": drill});
    apply("SetBackup", "far", schedule("@every 3s"));
    cluster.wait("setbackup/far", "jsonpath={.status.lastScheduleTime}");
    apply("SetBackup", "far", schedule("@every 24h"));
    cluster.wait("setbackup/far", "jsonpath={.status.lastProvenRestoreTime}");
    cluster.stead("status").says("drills default/far: last proven restore 20");
    cluster.kubectl("get --raw /metrics").says(r#"stead_backup_drill_failing{namespace="default",schedule="far"} 0"#);

    apply(
        "SetBackup",
        "near",
        json!({"statefulSet": "db", "drill": {"command": ["sh", "-c", "seq 9999 >&2; cat /data/table"], "timeoutSeconds": 25}}),
    );
    let said = cluster.stead("backup --drill near").fails();
    assert!(said.contains("check failed in pod") && said.contains("/data/table"), "{said}");
    cluster.eventually("! ls data/sandbox/*");

    // No sandbox has this resource of the node.
    cluster
        .kubectl(r#"patch node node-0 --subresource status -p '{"status": {"capacity": {"example.com/key": "9"}}}'"#)
        .ok();
    let mut large = sets::manifest(cluster, "large", &[]);
    large["spec"]["replicas"] = json!(1);
    large["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"limits": {"example.com/key": 1}});
    large["spec"]["volumeClaimTemplates"] = set["spec"]["volumeClaimTemplates"].clone();
    sets::roll_out(cluster, &large);
    cluster.stead("backup sts/large").ok();
    let said = cluster.stead("drill sts/large 2>&1").says("has started");
    cluster.stead("backups sts/large").says(" started ");
    cluster.eventually("stead backups sts/db --from disk --data-dir data | grep ' passed '");
    assert!(said.contains("it runs in a namespace") && !said.contains("proven"), "{said}");
    large["spec"]["replicas"] = json!(2);
    sets::roll_out(cluster, &large);
    apply(
        "SetBackup",
        "pair",
        json!({"statefulSet": "large", "repository": "disk", "drill": {"command": ["false"], "timeoutSeconds": 15}}),
    );
    cluster.wait("setbackup/pair", "jsonpath={.status.storedDrillResult}=Inconclusive");
    let doubt = "backup pair, whose drill has failed, perhaps only because it had no sandbox";
    assert!(cluster.stead("status").out.contains(doubt));
    // As after a lost site, only the repository knows of the drill now.
    cluster.kubectl("delete setbackup pair").ok();
    cluster.stead("restore sts/large --dry-run").says(doubt);
    cluster.stead("backups sts/large").says(" inconclusive ");
    cluster.eventually("! kubectl get namespaces,pv | grep drill-");
    assert_eq!(sets::take_log(cluster, "db"), "", "no drill has written to the node's directory");

    cluster.kubectl("delete secret pw").ok();
    apply("SetBackup", "bare", json!({"statefulSet": "db"}));
    cluster.wait("setbackup/bare", "condition=Ready");
    let said = cluster.stead("backup --drill bare").fails();
    assert!(said.contains(r#"secret "pw" not found; the backup does not have it"#), "{said}");
    apply(
        "SetRestore",
        "copy",
        json!({"repository": "disk", "backup": cluster.value("setbackup far", "{.status.drill.backup}")}),
    );
    cluster.wait("setrestore/copy", "condition=Ready");
    assert_eq!(cluster.value("secret pw", "{.data.PW}"), "c2VzYW1l");
    assert!(!cluster.kubectl("get setbackups,setrestores,configmaps,events -o json").ok().contains("c2VzYW1l"));
}

#[test]
fn a_drill_that_waits_is_explained_and_can_unseal_its_pods() {
    let cluster = &sets::cluster("sealed-drill", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    set["spec"]["template"]["spec"]["containers"][0]["readinessProbe"]["exec"]["command"][2] = json!("/dev/unsealed");
    cluster.apply(&set.to_string());
    cluster.eventually("kubectl exec db-0 -- touch /dev/unsealed");
    cluster.stead("protect sts/db --schedule @yearly --check 'test -e /data/owners'").ok();
    cluster.eventually("stead why sts/db --data-dir data | grep 'db-0 of the drill is not ready: Readiness probe'");
    cluster.stead("sandbox delete $(cd data/sandbox && echo drill-*)").ok();
    cluster.event("its sandbox was deleted");
    cluster
        .stead("protect sts/db --schedule @yearly --check 'test -e /data/owners' --prepare 'touch /dev/unsealed'")
        .ok();
    cluster.event("was proven");
}
