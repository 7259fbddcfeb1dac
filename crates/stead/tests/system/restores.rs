//! Parts of a backup: a namespace, a copy of one, the data of a claim and single files.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::sets;

const REPOSITORY: &str = "local:$PWD/restic --credentials key";
const SOURCES: [&str; 2] = ["all.tar", REPOSITORY];
const DEFINITIONS: &str = "---
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: databases.example.test},
 spec: {group: example.test, scope: Namespaced, names: {kind: Database, plural: databases},
  versions: [{name: v2, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 7, globalDefault: true}";

#[test]
fn parts_of_a_backup_come_back() {
    let cluster = sets::cluster("restores", 1);
    back_up_a_shop(&cluster);
    cluster.tells(&[
        ("single files", single_files),
        ("copies", copies),
        ("only the data", only_the_data),
        ("a lost namespace", lost_namespace),
        ("a volume disk", volume_disk),
        ("unchanged files", unchanged_files),
        ("unreadable volumes", unreadable_volumes),
    ]);
}

#[test]
fn a_namespace_comes_back_as_its_operator_knew_it() {
    let cluster = sets::cluster("restored-status", 1);
    let schema = "subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}";
    cluster.apply(&DEFINITIONS.replace("schema: {openAPIV3Schema: {type: object}}", schema));
    let database = json!({"apiVersion": "example.test/v2", "kind": "Database", "metadata": {"name": "db"}});
    cluster.kubectl("create namespace shop").ok();
    cluster.eventually(&format!("echo '{database}' | kubectl create -n shop -f -"));
    cluster.kubectl(r#"patch -n shop database db --type merge -p '{"spec": {"members": 2}}'"#).ok();
    cluster
        .kubectl(r#"patch -n shop database db --type merge --subresource status -p '{"status": {"primary": "db-1"}}'"#)
        .ok();
    cluster.kubectl("create -n shop service nodeport chosen --tcp 80 --node-port 30007").ok();
    cluster.kubectl("create -n shop service nodeport drawn --tcp 80").ok();
    let drawn = cluster.value("-n shop service drawn", "{.spec.ports[0].nodePort}");
    cluster.stead("backup all.tar --volumes").ok();
    cluster.kubectl("delete namespace shop").ok();
    for port in ["30007", drawn.trim()] {
        cluster.kubectl(&format!("create service nodeport at-{port} --tcp 80 --node-port {port}")).ok();
    }
    let said = refuses(&cluster, "restore all.tar -n shop", "services/chosen refused");
    assert!(said.contains("services/drawn created with other node ports"), "{said}");
    assert_eq!(cluster.value("-n shop database db", "{.status.primary} {.metadata.generation}"), "db-1 2");

    cluster.kubectl("create role maker --verb create --resource databases").ok();
    cluster.kubectl("create rolebinding maker --role maker --user tenant").ok();
    let forge =
        "kubectl --as tenant create --raw '/apis/example.test/v2/namespaces/default/databases?restored=true' -f -";
    assert!(cluster.feed(forge, &database.to_string()).fails().contains("only an administrator"));
}

#[test]
fn a_deleted_claim_waits_for_its_clone() {
    let cluster = sets::cluster("late-clone", 1);
    let claim = |name: &str, source: Value| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}, "dataSource": source});
        apply(&cluster, "v1", "PersistentVolumeClaim", name, spec);
    };
    let run = |name: &str, script: &str| {
        let container = json!({"name": "main", "image": "stead.local/demo:1", "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
        let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": name}});
        apply(
            &cluster,
            "v1",
            "Pod",
            name,
            json!({"restartPolicy": "Never", "containers": [container], "volumes": [volume]}),
        );
        cluster.eventually(&format!("kubectl get pod {name} | grep Completed"));
    };
    claim("old", Value::Null);
    run("old", "echo rows > /data/table");
    for name in ["new", "unused"] {
        claim(name, json!({"kind": "PersistentVolumeClaim", "name": "old"}));
    }
    cluster.kubectl("delete pod/old pvc/old --wait=false").ok();
    cluster.event("it stays until its clone new is made");
    run("new", "grep rows /data/table");
    cluster.sh("kubectl get pvc old && kubectl delete pvc unused && kubectl wait pvc/old --for delete").ok();
}

fn apply(cluster: &Cluster, version: &str, kind: &str, name: &str, spec: Value) {
    cluster.apply(&json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string());
}

#[track_caller]
fn refuses(cluster: &Cluster, command: &str, why: &str) -> String {
    let said = cluster.stead(command).fails();
    assert!(said.contains(why), "expected {why:?} in {said}");
    said
}

#[track_caller]
fn in_pod(cluster: &Cluster, pod: &str, script: &str) -> String {
    cluster.eventually(&format!("kubectl exec {pod} -- true"));
    cluster.kubectl(&format!("exec {pod} -- sh -ec 'cd /data; {script}'")).ok()
}

/// A custom resource owns a Secret and a set. The second replica has a static volume.
fn back_up_a_shop(cluster: &Cluster) {
    cluster
        .sh("mkdir ssd && echo RESTIC_PASSWORD=x > key && kubectl create secret generic key --from-env-file key")
        .ok();
    let url = format!("local:{}/restic", cluster.dir.display());
    let repository = json!({"url": url, "secretRef": {"namespace": "default", "name": "key"}});
    apply(cluster, "stead.local/v1", "BackupRepository", "disk", repository);
    cluster.sh("kubectl create namespace shop && kubectl config set-context --current --namespace shop").ok();
    cluster.apply(DEFINITIONS);
    cluster.wait("crd/databases.example.test", "condition=Established");
    cluster.apply("---\n{apiVersion: example.test/v2, kind: Database, metadata: {name: db}}");
    let owner = json!({"apiVersion": "example.test/v2", "kind": "Database", "name": "db", "controller": true,
        "uid": cluster.value("database db", "{.metadata.uid}")});
    let owned = json!({"name": "db", "ownerReferences": [owner]});
    cluster.apply(
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": owned, "data": {"a": "b25jZQ=="}}).to_string(),
    );
    cluster.apply(
        "---\n{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
        metadata: {name: token, annotations: {kubernetes.io/service-account.name: default}}}",
    );
    let ssd = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
        "claimRef": {"namespace": "shop", "name": "data-db-1"}, "hostPath": {"path": cluster.dir.join("ssd")}});
    apply(cluster, "v1", "PersistentVolume", "ssd", ssd);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["metadata"] = owned;
    set["spec"]["replicas"] = json!(2);
    set["spec"]["template"]["spec"]["priorityClassName"] = json!("high");
    set["spec"]["template"]["spec"]["volumes"] = json!([{"name": "log", "emptyDir": {}}]);
    sets::roll_out(cluster, &set);
    for pod in ["db-0", "db-1"] {
        in_pod(cluster, pod, "mkdir cache t; echo first > t/rows; touch cache/page; ln t/rows u; ln -s /nowhere link");
    }
    for command in [
        "annotate pvc data-db-0 'stead.local/exclude-paths-from-backup=cache/*'",
        "annotate pvc data-db-1 'stead.local/exclude-paths-from-backup=**'",
        r#"patch serviceaccount default -p '{"imagePullSecrets": [{"name": "registry"}]}'"#,
        "create service nodeport front --tcp 80",
        "create rolebinding 'a b?' --clusterrole view --serviceaccount shop:default",
        "create clusterrolebinding shop --clusterrole view --serviceaccount shop:default",
    ] {
        cluster.kubectl(command).ok();
    }
    for (name, spec) in [
        ("yearly", json!({"statefulSet": "db", "schedule": "@every 8760h"})),
        ("stored", json!({"statefulSet": "db", "ordinal": 0, "repository": "disk"})),
        ("near", json!({"statefulSet": "db", "ordinal": 0})),
    ] {
        apply(cluster, "stead.local/v1", "SetBackup", name, spec);
    }
    cluster.wait("setbackup/stored setbackup/near", "condition=Ready");
    assert!(cluster.value("setbackup stored", "{.status.message}").contains("without cache/*"));
    cluster.sh("ls data/nodes/*/volumes/snapcontent-*/cache").says("page");
    for source in SOURCES {
        let said = cluster.stead(&format!("backup --volumes {source} 2>&1")).says("without cache/*");
        assert!(said.contains("no path is excluded"), "{said}");
    }
    for pod in ["db-0", "db-1"] {
        in_pod(cluster, pod, "echo second > t/rows; touch newer");
    }
}

fn single_files(cluster: &Cluster) {
    refuses(cluster, "backup all.tar --claim shop/data-db-0", "--extract");
    for source in ["all.tar", REPOSITORY, &format!("{REPOSITORY} --backup stored")] {
        let extract = format!("backup --extract {source} --claim shop/data-db-0 --to out");
        refuses(cluster, &format!("{extract} --path link/x"), "has no link/x");
        cluster.stead(&format!("{extract} --path /t/rows --path cache --path link")).ok();
        refuses(cluster, &extract, "exists");
        let found = cluster.sh("(cd out/data-db-0; find * | sort; cat t/rows; ls -A ..) | xargs; rm -r out").ok();
        assert_eq!(found, "cache link t t/rows first data-db-0\n", "{source}");
    }
    refuses(cluster, "backup --extract all.tar --claim shop/data-db-0 --to out --path u", "hard link to \"t/rows\"");
}

fn copies(cluster: &Cluster) {
    for source in SOURCES {
        let restore = format!("restore {source} -n shop --into-namespace copy 2>&1");
        cluster.stead(&restore).says("yearly is left out");
        assert_eq!(in_pod(cluster, "-n copy db-0", "cat t/rows; ls cache"), "first\n");
        assert_eq!(in_pod(cluster, "-n copy db-1", "cat t/rows; ls cache; rm t/rows"), "first\npage\n");
        assert_eq!(cluster.value("-n copy rolebinding 'a b?'", "{.subjects[0].namespace}"), "copy");
        cluster.wait("-n copy setbackup/near", "condition=Ready");
        cluster.stead(&restore).says("services/front exists");
        cluster.kubectl("delete namespace copy").ok();
        assert_eq!(in_pod(cluster, "db-1", "cat t/rows"), "second\n");
    }
}

fn only_the_data(cluster: &Cluster) {
    let said = cluster.stead("backup list").err;
    assert!(said.contains("none of the data on the volumes") && said.contains("stead backup --list"), "{said}");
    refuses(cluster, "restore all.tar --claim data-db-0 --keep-volumes", "--namespace");
    refuses(cluster, "restore all.tar -n shop --claim data-db-0 --overwrite", "pod db-0 uses it");
    cluster.sh("kubectl scale sts db --replicas 0 && kubectl wait pod/db-0 --for delete").ok();
    refuses(cluster, "restore all.tar -n shop --claim data-db-0", "--overwrite deletes them");
    refuses(cluster, "restore all.tar -n shop --claim data-db-1 --overwrite", "is static");
    let volume = format!("data/nodes/node-0/volumes/{}", cluster.value("pvc data-db-0", "{.spec.volumeName}"));
    cluster.sh("sed s/first/fir5t/ all.tar > bad.tar").ok();
    refuses(cluster, "restore bad.tar -n shop --claim data-db-0 --overwrite", "damaged");
    cluster.sh(&format!("cat {volume}/t/rows")).says("second");
    for (source, owner) in [
        ("all.tar --claim data-db-1 --into-claim data-db-0", "db-1\n"),
        (&format!("{REPOSITORY} --backup stored --claim data-db-0"), "db-0\n"),
    ] {
        cluster.stead(&format!("restore {source} -n shop --overwrite")).ok();
        assert_eq!(cluster.sh(&format!("cat {volume}/owners")).ok(), owner);
    }
    cluster.kubectl("scale sts db --replicas 1").ok();
    assert_eq!(in_pod(cluster, "db-0", "cat t/rows; test ! -e newer"), "first\n");
    cluster.eventually("! find data -maxdepth 4 | grep stead-work");
}

fn lost_namespace(cluster: &Cluster) {
    cluster.kubectl("delete namespace/shop crd/databases.example.test priorityclass/high clusterrolebinding/shop").ok();
    // The first attempt ends between the Secret and its owner.
    cluster.sh("kubectl create namespace shop && kubectl create quota none --hard persistentvolumeclaims=0").ok();
    let said = refuses(cluster, "restore all.tar -n shop", "secrets/db created");
    assert!(!said.contains("databases.example.test/db"), "{said}");
    cluster.kubectl("delete quota none").ok();
    let said = cluster.stead("restore all.tar -n shop 2>&1").says("pods/db-0 is left to its controller");
    assert!(said.contains("clusterrolebindings.rbac.authorization.k8s.io/shop is left out"), "{said}");
    let owner = cluster.value("database db", "{.metadata.uid}");
    for owned in ["secret db", "sts db"] {
        assert_eq!(cluster.value(owned, "{.metadata.ownerReferences[*].uid}"), owner);
    }
    assert_eq!(cluster.value("secret db", "{.data.a}"), "b25jZQ==");
    assert_eq!(cluster.value("serviceaccount default", "{.imagePullSecrets[*].name}"), "registry");
    assert_eq!(cluster.value("priorityclass high", "{.value}{.globalDefault}"), "7");
    cluster.wait("secret/token", "jsonpath={.data.token}");
    assert_eq!(in_pod(cluster, "db-0", "cat t/rows"), "first\n");
}

fn volume_disk(cluster: &Cluster) {
    let restore = "stead restore --data-dir other --volume-disk 300Mi";
    cluster.sh(&format!("head -c -2000 all.tar | {restore} -")).fails();
    assert_eq!(cluster.sh("ls -A other").ok(), "");
    let found = cluster.sh(&format!("{restore} all.tar && stat -fc %T other/nodes/node-0/volumes/pvc-*/t/rows"));
    cluster.sh("stead down --data-dir data && stead delete --yes --data-dir other").ok();
    cluster.start("").ok();
    assert_eq!(found.ok(), "xfs\n");
}

/// The second backup does not copy them. Neither does the third, although the repository has lost them by then.
fn unchanged_files(cluster: &Cluster) {
    cluster
        .sh("cd ssd; echo same > odd; chown 7:8 odd; chmod 4750 odd; setfattr -n user.a -v b odd; touch -d @5.5 odd")
        .ok();
    cluster.eventually("[ $(($(date +%s) - $(stat -c %Z ssd/odd))) -gt 1 ]");
    let describe = |directory: &str| {
        cluster.sh(&format!("cd {directory}; stat -c '%n %A %u %g %y %h' . *; getfattr -d odd; cat odd")).ok()
    };
    cluster.stead(&format!("backup --to {REPOSITORY}")).ok();
    for before in ["true", "rm -r out restic/snapshots/* restic/index/* restic/data/*/*"] {
        cluster.sh(&format!("{before} && stead backup --data-dir data --to {REPOSITORY}")).ok();
        cluster.sh("test -s data/nodes/node-0/ledgers/ssd/*").ok();
        cluster.stead(&format!("backup --extract {REPOSITORY} --claim shop/data-db-1 --to out")).ok();
        assert_eq!(describe("out/data-db-1"), describe("ssd"));
    }
    cluster.sh("rm -r out").ok();
}

fn unreadable_volumes(cluster: &Cluster) {
    let backup = format!("backup --to {REPOSITORY}");
    cluster.sh("mkdir -p ssd/$(printf 'd/%.0s' $(seq 260))").ok();
    let said = refuses(cluster, &backup, "is incomplete: it lacks claim shop/data-db-1\n");
    assert!(said.contains("is in more than 256 directories"), "{said}");
    cluster.sh("rm -r ssd/d; echo third > ssd/t/rows; mv data/nodes/node-0/volumes/pvc-* lost").ok();
    let said = refuses(cluster, &backup, "is incomplete: it lacks claim shop/data-db-0\n");
    let name = said.split(' ').rfind(|word| word.starts_with("cluster-")).unwrap();
    let extract = format!("backup --extract {REPOSITORY} --backup {name} --to out --claim shop/data-db");
    refuses(cluster, &format!("{extract}-0"), "is missing");
    cluster.stead(&format!("{extract}-1")).ok();
    cluster.sh("cat out/data-db-1/t/rows").says("third");
}
