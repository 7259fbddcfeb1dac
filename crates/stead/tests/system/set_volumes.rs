//! The volumes of a set: backed up, restored, seeded, added, lost with their node, and limited in size.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::sets::{claim, cluster, complete, manifest, of_pods, refused, roll_out};

const HOOKS: [(&str, &str); 2] =
    [("before-snapshot", "touch /data/frozen; test ! -e /log/fail"), ("after-snapshot", r#"["rm", "/data/frozen"]"#)];

fn object(kind: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": "stead.local/v1", "kind": kind, "metadata": {"name": name}});
    object["spec"] = spec;
    object
}

#[track_caller]
pub fn reaches(cluster: &Cluster, kind: &str, name: &str, spec: Value, phase: &str) {
    cluster.apply(&object(kind, name, spec).to_string());
    cluster.wait(&format!("{kind}/{name}"), &format!("jsonpath={{.status.phase}}={phase}"));
}

/// The files of a pod's volume, and the pods that have started on it.
fn data(cluster: &Cluster, pod: &str) -> String {
    cluster.kubectl(&format!("exec {pod} -- sh -c 'ls /data; cat /data/owners' | xargs")).ok().trim().to_owned()
}

#[test]
fn x09_a_set_is_backed_up_between_its_hooks_and_restored() {
    let cluster = cluster("set-backup", 2);
    cluster.kubectl("create service clusterip db --clusterip=None").ok();
    roll_out(&cluster, &manifest(&cluster, "db", &HOOKS));
    reaches(&cluster, "SetBackup", "first", json!({"statefulSet": "db"}), "Ready");
    cluster.kubectl("get setbackups").says("first db Ready 3Gi");
    cluster.sh("touch log/fail").ok();
    reaches(&cluster, "SetBackup", "failed", json!({"statefulSet": "db"}), "Failed");
    cluster.sh("rm log/fail; kubectl describe setbackup failed").says("before-snapshot failed in pod db-0");
    assert_eq!(data(&cluster, "db-1"), "owners db-1");

    reaches(&cluster, "SetRestore", "copy", json!({"backup": "first"}), "Ready");
    cluster.sh("ls data/nodes/*/volumes/snap*/frozen").ok();
    cluster.eventually("kubectl exec copy-1 -- test ! -e /data/frozen");
    assert_eq!(data(&cluster, "copy-1"), "owners db-1 copy-1");
    assert_eq!(of_pods(&cluster, "db", "metadata.name"), "db-0 db-1 db-2");
    assert_eq!(cluster.value("service copy", "{.spec.selector.app}"), "copy");
    reaches(&cluster, "SetRestore", "db", json!({"backup": "first"}), "Pending");
    let addresses = of_pods(&cluster, "db", "status.podIP");
    cluster.sh("kubectl delete sts db && kubectl delete pvc -l app=db").ok();
    cluster.wait("setrestore/db", "condition=Ready");
    cluster.eventually("kubectl exec db-2 -- test ! -e /data/frozen");
    assert_eq!(data(&cluster, "db-2"), "owners db-2 db-2");
    assert_eq!(of_pods(&cluster, "db", "status.podIP"), addresses);

    refused(
        &cluster,
        &object("SetBackup", "often", json!({"statefulSet": "db", "schedule": "daily"})),
        "spec.schedule",
    );
    reaches(
        &cluster,
        "SetBackup",
        "often",
        json!({"statefulSet": "db", "schedule": "@every 2s", "keep": 2}),
        "Scheduled",
    );
    cluster.eventually("kubectl get setbackups -o name | grep -m1 often- > oldest");
    cluster.wait("$(cat oldest)", "delete");
    cluster.kubectl("delete setbackup often").ok();
    cluster.sh("[ $(kubectl get setbackups | grep -c 'often-.*Ready') -ge 2 ]").ok();
    cluster.kubectl("delete setbackups --all").ok();
    cluster.eventually("! ls -d data/nodes/*/volumes/snap*");
}

#[test]
fn a_copy_is_kept_apart_from_its_original() {
    let cluster = &cluster("apart", 1);
    let mut set = manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(2);
    set["spec"]["template"]["spec"]["volumes"] = json!([{"name": "log", "emptyDir": {}}]);
    roll_out(cluster, &set);
    cluster.apply(
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: open}\nspec: {ingress: [{}], egress: [{}]}",
    );
    cluster.kubectl("create rolebinding db --clusterrole edit --serviceaccount default:default").ok();
    reaches(cluster, "SetBackup", "b", json!({"statefulSet": "db"}), "Ready");
    cluster.stead("backup --volumes all.tar").ok();
    let restore = object("SetRestore", "copy", json!({"backup": "b"}));
    cluster
        .sh(&format!("echo '{restore}' | kubectl create -f - 2>&1"))
        .says("stead sandbox create NAME sts/db -n default");
    cluster
        .stead("restore all.tar -n default --into-namespace other 2>&1")
        .says("stead sandbox create NAME ns/default");
    reaches(cluster, "SetRestore", "open", json!({"backup": "b", "reachOriginal": true}), "Ready");
    cluster.wait("setrestore/copy", "condition=Ready");
    cluster.kubectl("-n other rollout status sts/db").ok();
    let fetch = |from: &str, to: &str| {
        let address = cluster.value(&format!("pod {to}"), "{.status.podIP}");
        cluster.kubectl(&format!("exec {from} -- wget -qO- {address}/owners"))
    };
    for copy in ["copy-0", "-n other db-0"] {
        fetch(copy, &copy.replace('0', "1")).says("db-1");
        fetch(copy, "db-1").fails();
        fetch("db-1", copy).fails();
    }
    fetch("open-0", "db-0").says("db-0");
    fetch("open-0", "copy-0").says("copy-0");
    let account = cluster.value("pod copy-0", "{.spec.serviceAccountName}");
    cluster.kubectl(&format!("label pod db-0 a=b --as system:serviceaccount:default:{account}")).fails();
    let widen = "annotate networkpolicy open stead.local/apart-from=other --as system:serviceaccount:default:default";
    assert!(cluster.kubectl(widen).fails().contains("create networkpolicies in namespace"));

    // The separation goes with the copy's data, and comes back with it.
    reaches(cluster, "SetBackup", "of-copy", json!({"statefulSet": "copy"}), "Ready");
    cluster.sh("kubectl delete sts copy && kubectl wait pods -l app=copy --for delete").ok();
    cluster.sh("kubectl get networkpolicy copy-apart && kubectl delete pvc -l app=copy").ok();
    cluster.eventually("! kubectl get networkpolicies,serviceaccounts | grep copy-apart");
    cluster.stead("restore sts/copy -n default --yes").ok();
    complete(cluster, "copy");
    fetch("copy-0", "db-1").fails();
}

const WEB: &str = "---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: web, namespace: other},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: other}, spec: {selector: {matchLabels: {app: web}},
 template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 0,
  volumes: [{name: data, persistentVolumeClaim: {claimName: web}}],
  containers: [{name: main, image: 'box:1', command: [sleep, '3600'], volumeMounts: [{name: data, mountPath: /data}]}]}}}}";

#[test]
fn a_copy_writes_neither_to_the_files_nor_to_the_bucket_of_its_original() {
    let cluster = &cluster("archive", 1);
    let mut set = manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    let pod = &mut set["spec"]["template"]["spec"];
    cluster.sh("mkdir wal").ok();
    let log = json!({"path": cluster.dir.join("log").to_str(), "type": "DirectoryOrCreate"});
    let archive = json!({"path": cluster.dir.join("wal").to_str()});
    pod["volumes"] = json!([{"name": "log", "hostPath": log}, {"name": "wal", "hostPath": archive}]);
    let main = &mut pod["containers"][0];
    main["volumeMounts"].as_array_mut().unwrap().push(json!({"name": "wal", "mountPath": "/wal"}));
    roll_out(cluster, &set);
    cluster.kubectl("exec db-0 -- sh -c 'echo original > /wal/1'").ok();
    reaches(cluster, "SetBackup", "b", json!({"statefulSet": "db"}), "Ready");
    reaches(cluster, "SetRestore", "copy", json!({"backup": "b"}), "Ready");
    assert!(cluster.kubectl("exec copy-0 -- sh -c 'echo copy > /wal/1'").fails().contains("Read-only"));
    cluster.kubectl("exec copy-0 -- cat /wal/1").says("original");
    cluster.kubectl("exec copy-0 -- touch /log/own").ok();
    cluster.sh("test -e log/.copy.default.copy/own -a ! -e log/own").ok();
    cluster.eventually("kubectl events --for setrestore/copy | grep 'volume wal .* read-only'");

    // The bucket is in a third namespace, and also has a port on the machine.
    cluster.kubectl("create namespace storage").ok();
    cluster.kubectl("-n storage run bucket --image box:1 --port 80 -- httpd -f -h /etc").ok();
    cluster.kubectl("-n storage expose pod bucket --type NodePort").ok();
    let node = cluster.value("node node-0", "{.status.addresses[0].address}");
    let port = cluster.value("-n storage service bucket", "{.spec.ports[0].nodePort}");
    let api_port = cluster.value("endpointslice kubernetes", "{.ports[0].port}");
    let outside = ["bucket.storage 80".to_owned(), format!("{node} {port}"), format!("{node} {api_port}")];
    let connect = |pod: &str, to: &str| format!("kubectl exec {pod} -- nc -w 3 {to} -e true");
    let is_closed = |pod: &str| {
        cluster.eventually(&connect(pod, "kubernetes.default 443"));
        outside.iter().for_each(|to| drop(cluster.sh(&connect(pod, to)).fails()));
    };
    outside.iter().for_each(|to| cluster.eventually(&connect("db-0", to)));
    is_closed("copy-0");
    cluster.stead("status").says("default/copy is closed");
    cluster.kubectl("annotate networkpolicy copy-apart stead.local/apart-closed-").ok();
    outside.iter().for_each(|to| cluster.eventually(&connect("copy-0", to)));

    // A cluster that may only read a repository restores copies, whatever their names.
    set["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "log", "emptyDir": {}}, {"name": "wal", "emptyDir": {}}]);
    roll_out(cluster, &set);
    cluster.sh("echo RESTIC_PASSWORD=x > key && stead repository add disk local:$PWD/restic --credentials key --data-dir data").ok();
    cluster.stead("backup sts/db --to disk").ok();
    cluster.stead("restore disk -n default --into-namespace other 2>&1").says("apart-closed-");
    is_closed("-n other db-0");
    assert!(cluster.stead("restore disk -n default --into-namespace storage").fails().contains("--yes agrees"));
    cluster.apply(WEB);
    cluster.kubectl("-n other rollout status deployment/web").ok();
    cluster.kubectl("-n other create cronjob report --image box:1 --schedule @yearly -- true").ok();
    cluster.stead("backup --volumes all.tar").ok();
    cluster.stead("restore all.tar -n other --into-namespace storage --yes 2>&1").says("web is left out");
    cluster.kubectl("-n storage get deployment/web").fails();
    cluster.kubectl("-n storage get cronjob/report").fails();
    cluster.kubectl("-n other delete deployment/web pvc/web networkpolicy/apart-from-original").ok();
    cluster.stead("restore deploy/web -n other --from all.tar --yes").ok();
    is_closed("-n other deploy/web");
    cluster.kubectl(r#"patch backuprepository disk --type merge -p '{"spec": {"access": "ReadOnly"}}'"#).ok();
    let lose = || {
        cluster.sh("kubectl delete sts db --cascade=foreground && kubectl delete pvc/data-db-0 networkpolicy/db-apart --ignore-not-found")
    };
    cluster.stead("restore sts/db --from disk --yes").says("cut the pods of default/db off");
    is_closed("db-0");
    lose().ok();
    cluster.stead("restore sts/db --from local:$PWD/restic/ --credentials key --yes 2>&1").says("apart-closed-");
    is_closed("db-0");
    lose().ok();
    let backup = cluster.sh("stead backup --list --data-dir data | awk '$2 ~ /^db/ {print $2}'").ok();
    let mut writable: serde_json::Value = cluster.value("backuprepository disk", "{.spec}").parse().unwrap();
    writable["access"] = json!("ReadWrite");
    reaches(cluster, "BackupRepository", "writable", writable, "Ready");
    reaches(cluster, "SetRestore", "db", json!({"backup": backup.trim(), "repository": "writable"}), "Ready");
    is_closed("db-0");
}

#[test]
fn nothing_from_a_read_only_repository_runs_open_or_on_the_network_volumes_of_its_original() {
    let cluster = &cluster("read-only", 1);
    let mut set = manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    roll_out(cluster, &set);
    let nfs = "nfs: {server: 127.0.0.1, path: /files}";
    cluster.apply(&format!(
        "---\n{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: writer, labels: {{part: inline}}}}, spec: {{replicas: 0, \
         selector: {{matchLabels: {{app: w}}}}, template: {{metadata: {{labels: {{app: w}}}}, spec: {{volumes: [{{name: files, {nfs}}}], \
         containers: [{{name: main, image: 'box:1', volumeMounts: [{{name: files, mountPath: /files}}]}}]}}}}}}}}\n\
         ---\n{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: files}}, \
         spec: {{capacity: {{storage: 1Gi}}, accessModes: [ReadWriteMany], {nfs}}}}}\n\
         ---\n{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: files, labels: {{part: claim}}}}, spec: {{volumeName: files, \
         storageClassName: '', accessModes: [ReadWriteMany], resources: {{requests: {{storage: 1Gi}}}}}}}}"
    ));
    cluster.apply(
        "---\n{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: nas}, provisioner: example.com/nas, \
         parameters: {share: /files}}\n\
         ---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: later, labels: {part: class}}, \
         spec: {storageClassName: nas, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}\n\
         ---\n{apiVersion: stead.local/v1, kind: SetBackup, metadata: {name: nightly, labels: {part: schedule}}, \
         spec: {statefulSet: db, repository: disk, schedule: '@every 99h'}}",
    );
    cluster.wait("pvc/files", "jsonpath={.status.phase}=Bound");
    cluster.sh("echo RESTIC_PASSWORD=x > key && stead repository add disk local:$PWD/restic --credentials key --data-dir data").ok();
    cluster.stead("backup --to disk").ok();
    cluster.kubectl(r#"patch backuprepository disk --type merge -p '{"spec": {"access": "ReadOnly"}}'"#).ok();
    cluster
        .kubectl("patch backuprepository disk --type merge -p '{\"spec\": {\"secretRef\": {\"name\": \"gone\"}}}'")
        .ok();
    let restore =
        |flags: &str| cluster.stead(&format!("restore local:$PWD/restic --credentials key -n default {flags}"));
    assert!(cluster.stead("backup --to local:$PWD/restic --credentials key").fails().contains("read-only"));

    cluster.stead("repository add again local:$PWD/restic/ --credentials key").ok();
    assert_eq!(cluster.value("backuprepository again", "{.spec.access}"), "ReadOnly");
    cluster
        .kubectl(
            "delete backuprepository/again deployment/writer pvc/files pv/files pvc/later sc/nas setbackup/nightly",
        )
        .ok();
    assert!(restore("-l part=class").fails().contains("storageclass/nas would put new volumes"));
    assert!(restore("-l part=class --into-namespace copy").fails().contains("storageclass/nas"));
    assert!(restore("-l part=inline").fails().contains("deploy/writer would write to its original's files"));
    assert!(restore("-l part=claim").fails().contains("pvc/files would share the volume files"));

    let use_host_network = |wanted: bool| {
        let patch = json!({"spec": {"replicas": 0, "template": {"spec": {"hostNetwork": wanted}}}});
        cluster.kubectl(&format!("patch sts db -p '{patch}'")).ok();
    };
    use_host_network(true);
    cluster.kubectl("wait pod/db-0 --for delete").ok();
    assert!(restore("--claim data-db-0 --overwrite").fails().contains("sts/db uses hostNetwork"));
    let in_place = "restore pvc/data-db-0 --from local:$PWD/restic --credentials key --yes";
    assert!(cluster.stead(in_place).fails().contains("sts/db uses hostNetwork"));
    assert_eq!(cluster.kubectl("get networkpolicies -o name").ok(), "");
    use_host_network(false);
    restore("--claim data-db-0 --overwrite 2>&1").says("db-apart stead.local/apart-closed-");
    cluster.stead(in_place).says("cut the pods of default/db off");
    let run = |name: &str| {
        cluster.kubectl(&format!(
            r#"run {name} --image box:1 --dry-run=server --overrides '{{"spec": {{"hostNetwork": true}}}}'"#
        ))
    };
    assert!(run("db-1").fails().contains("a closed copy cannot use hostNetwork"));
    run("other").ok();
    assert!(restore("-l part=schedule").fails().contains("schedule nightly is left out"));
    cluster.kubectl("get setbackup nightly").fails();
}

#[test]
fn x03_x08_x15_replicas_get_their_data_from_others() {
    let cluster = cluster("set-lost", 3);
    let mut set = manifest(&cluster, "db", &HOOKS);
    set["spec"]["volumeClaimTemplates"][0]["metadata"]["annotations"] =
        json!({"stead.local/data-source": "predecessor"});
    let only = |node: &str| cluster.sh(&format!("kubectl cordon -l kubernetes.io/os && kubectl uncordon {node}")).ok();
    for replicas in 1..=3 {
        only(&format!("node-{}", replicas - 1));
        set["spec"]["replicas"] = json!(replicas);
        roll_out(&cluster, &set);
        cluster.eventually(&format!("kubectl exec db-{} -- test ! -e /data/frozen", replicas - 1));
    }
    assert_eq!(data(&cluster, "db-2"), "owners db-0 db-1 db-2");

    only("node-0 node-1 node-2");
    set["spec"]["volumeClaimTemplates"].as_array_mut().unwrap().push(claim("wal"));
    set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "wal", "mountPath": "/wal"}));
    roll_out(&cluster, &set);
    cluster.sh("for pod in db-0 db-1 db-2; do kubectl exec $pod -- touch /wal/$pod; done").ok();
    reaches(&cluster, "SetBackup", "last", json!({"statefulSet": "db"}), "Ready");

    only("node-0");
    for (ordinal, policy, wal) in [(2, "RestoreFromBackup", "db-2"), (1, "CloneFromPeer", "db-0")] {
        let volumes = cluster.value(&format!("pvc data-db-{ordinal} wal-db-{ordinal}"), "{.items[*].spec.volumeName}");
        cluster.stead("down").ok();
        cluster.start(&format!("--nodes {ordinal}")).ok();
        cluster.kubectl(&format!("delete pod db-{ordinal} --force --ignore-not-found")).ok();
        cluster.eventually(&format!("kubectl get pod db-{ordinal} | grep Pending"));
        cluster.kubectl(&format!("delete node node-{ordinal} --ignore-not-found")).ok();
        cluster.kubectl(&format!("annotate sts db stead.local/lost-volume={policy}")).ok();
        cluster.wait("sts/db", "condition=Available");
        cluster.kubectl(&format!("exec db-{ordinal} -- ls /wal")).says(wal);
        cluster.eventually(&format!("kubectl exec db-{ordinal} -- test ! -e /data/frozen"));
        assert_eq!(cluster.value(&format!("pv {volumes}"), "{.items[*].status.phase}"), "Released Released");
        cluster.kubectl("annotate sts db stead.local/lost-volume-").ok();
    }
    complete(&cluster, "db");
    assert_eq!(cluster.value("setbackups", "{.items[*].metadata.name}"), "last");
}

#[test]
fn a_node_gives_a_claim_for_one_pod_to_no_second() {
    let cluster = cluster("one-pod", 1);
    let mut set = manifest(&cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    set["spec"]["volumeClaimTemplates"][0]["spec"]["accessModes"] = json!(["ReadWriteOncePod"]);
    roll_out(&cluster, &set);
    let spec: Value = serde_json::from_str(&cluster.value("pod db-0", "{.spec}")).unwrap();
    cluster
        .apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "second"}, "spec": spec}).to_string());
    cluster.event("is already in use by another pod");
    assert_eq!(data(&cluster, "db-0"), "owners db-0");
    cluster.kubectl("delete sts db").ok();
    cluster.wait("pod/second", "condition=Ready");
}

#[test]
fn btrfs_enforces_the_size_of_a_claim() {
    struct Mounted<'a>(&'a Cluster);
    impl Drop for Mounted<'_> {
        fn drop(&mut self) {
            self.0.sh("stead down --data-dir data; umount --lazy data/nodes/node-0/volumes");
        }
    }
    let cluster = cluster("quota", 1);
    cluster.apply("apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: limited}\nprovisioner: stead.local/directory\n\
                   parameters: {enforceSize: 'true'}\nallowVolumeExpansion: true");
    cluster
        .sh("truncate -s 1G disk.img && mkfs.btrfs -q disk.img && mount -o loop disk.img data/nodes/node-0/volumes")
        .ok();
    let _mounted = Mounted(&cluster);
    let mut set = manifest(&cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    set["spec"]["volumeClaimTemplates"][0]["metadata"]["annotations"] =
        json!({"stead.local/data-source": "predecessor"});
    set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = json!("limited");
    cluster.apply(&set.to_string().replace("1Gi", "20Mi"));
    cluster.event("quotas are off");
    cluster.sh("btrfs quota enable data/nodes/node-0/volumes").ok();
    complete(&cluster, "db");
    let write = |pod: &str, mebibytes: u32| {
        format!("kubectl exec {pod} -- dd if=/dev/zero of=/data/big bs=1M count={mebibytes} conv=fsync")
    };
    assert!(cluster.sh(&write("db-0", 30)).fails().contains("quota exceeded"));

    cluster.apply(&set.to_string().replace("1Gi", "80Mi"));
    cluster.eventually(&write("db-0", 30));
    cluster.kubectl("scale sts db --replicas=2").ok();
    complete(&cluster, "db");
    assert_eq!(data(&cluster, "db-1"), "big owners db-0 db-1");
    assert!(cluster.sh(&write("db-1", 100)).fails().contains("quota exceeded"));
    cluster.kubectl("delete sts,pvc --all").ok();
    cluster.eventually("! ls -d data/nodes/*/volumes/pvc-*");
}
