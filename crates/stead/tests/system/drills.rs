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

    let original = "wget -qO- db-0.db.default/owners";
    cluster.kubectl(&format!("exec db-1 -- {original}")).says("db-0");
    let check = format!("test ${{#PW}}$MODE = 6fast && test $(wget -qO- db-0.db/owners | wc -l) = 2 && ! {original}");
    let drill = json!({"command": ["sh", "-c", check]});
    apply("SetBackup", "near", json!({"statefulSet": "db", "drill": drill}));
    cluster.eventually(&format!("kubectl get namespaces | grep drill- && kill -9 {}", cluster.pid()));
    cluster.start("").ok();
    cluster.wait("setbackup/near", "jsonpath={.status.lastProvenRestoreTime}");

    let schedule = |times: &str| json!({"statefulSet": "db", "repository": "disk", "schedule": times, "drill": drill});
    apply("SetBackup", "far", schedule("@every 3s"));
    cluster.wait("setbackup/far", "jsonpath={.status.lastScheduleTime}");
    apply("SetBackup", "far", schedule("@every 24h"));
    cluster.wait("setbackup/far", "jsonpath={.status.lastProvenRestoreTime}");
    cluster.stead("status").says("drills default/far: last proven restore 20");
    cluster.kubectl("get --raw /metrics").says(r#"stead_backup_drill_failing{namespace="default",schedule="far"} 0"#);

    apply("SetBackup", "near", json!({"statefulSet": "db", "drill": {"command": ["cat", "/data/table"]}}));
    let said = cluster.stead("backup --drill near").fails();
    assert!(said.contains("check failed in pod") && said.contains("/data/table"), "{said}");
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
