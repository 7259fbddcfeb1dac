//! `stead restore sts/db` and the commands around it, as the owner of an application types them.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::hook::HookServer;
use crate::plans::{agree, refused};
use crate::sets;

fn pod(volumes: Value) -> Value {
    let main = json!({"name": "main", "image": "stead.local/demo:1", "command": ["sleep", "9999"],
        "envFrom": [{"secretRef": {"name": "password", "optional": true}}], "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    json!({"metadata": {"labels": {"app": "a"}}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [main], "volumes": volumes}})
}

fn workload(kind: &str, name: &str, template: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": "shop"},
        "spec": {"selector": {"matchLabels": {"app": "a"}}, "template": template}})
}

fn write(cluster: &Cluster, pod: &str, text: &str) {
    cluster.eventually(&format!("kubectl -n shop exec {pod} -- sh -c 'echo {text} > /data/rows'"));
}

#[track_caller]
fn has(cluster: &Cluster, pod: &str, text: &str) {
    cluster.eventually(&format!("kubectl -n shop exec {pod} -- true"));
    cluster.kubectl(&format!("-n shop exec {pod} -- cat /data/rows")).says(text);
}

#[test]
fn no_restore_brings_back_what_a_reset_has_given_up() {
    let cluster = &Cluster::up("reset-history");
    let mut set = workload("StatefulSet", "db", pod(json!([])));
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    cluster.kubectl("create namespace shop").ok();
    cluster.apply(&set.to_string());
    cluster.stead("repository add disk local:$PWD/repository").ok();
    write(cluster, "db-0", "seed");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.stead("checkpoint seeded").ok();
    write(cluster, "db-0", "experiment");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.stead("reset seeded").ok();
    cluster.kubectl("delete namespace shop").ok();
    cluster.stead("restore sts/db -n shop --yes").says("data that you have since given up");
    has(cluster, "db-0", "seed");
}

#[test]
fn the_backup_of_a_claim_counts_as_one_of_its_replica() {
    let cluster = &Cluster::up("claim-backup");
    let mut template = pod(json!([]));
    template["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}, {"name": "wal", "mountPath": "/wal"}]);
    let mut set = workload("StatefulSet", "db", template);
    set["spec"]["replicas"] = json!(2);
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data"), sets::claim("wal")]);
    cluster.kubectl("create namespace shop").ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.apply(&set.to_string());
    for pod in ["db-0", "db-1"] {
        write(cluster, pod, "night");
        cluster.stead(&format!("backup pvc/data-{pod} -n shop --to disk")).ok();
    }
    cluster.stead("restore ns/shop --dry-run").says("the replicas of sts/db -n shop come from DIFFERENT moments");
    cluster.stead("restore pvc/wal-db-1 -n shop --dry-run").says("replace the files of claim shop/data-db-1");

    write(cluster, "db-1", "morning");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    write(cluster, "db-1", "evening");
    cluster.stead("backup pvc/data-db-1 -n shop --to disk").ok();
    cluster.stead("backups sts/db -n shop").says("pvc/data-db-1");
    cluster.stead("restore sts/db -n shop --yes").says("also has the newer backup pvc-data-db-1");
    has(cluster, "db-1", "morning");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    write(cluster, "db-1", "midnight");
    cluster.stead("backup pvc/data-db-1 -n shop --to disk").ok();
    write(cluster, "db-1", "later");
    assert!(agree(cluster, "restore pvc/data-db-1 -n shop --yes").contains("the other replicas"));
    has(cluster, "db-1", "midnight");
    cluster.kubectl("delete namespace shop").ok();
    cluster
        .stead("restore ns/shop --yes")
        .says("(it has only shop/data-db-1, shop/wal-db-1); `stead restore pvc/data-db-1 -n shop --backup");
    has(cluster, "db-1", "morning");
}

#[test]
fn a_plan_needs_its_id_if_a_claim_was_saved_before_it_was_filled() {
    let cluster = &Cluster::up("unfilled");
    let mut template = pod(json!([]));
    template["spec"]["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["test", "-e", "/data/rows"]}, "periodSeconds": 1});
    let mut set = workload("StatefulSet", "db", template);
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    cluster.kubectl("create namespace shop").ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.apply(&set.to_string());
    write(cluster, "db-0", "morning");
    cluster.wait("pod/db-0 -n shop", "condition=Ready");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.kubectl("-n shop delete pvc data-db-0 --wait=false").ok();
    cluster.eventually("stead status --data-dir data | grep 'is being deleted, but pod db-0 still uses it'");
    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    let volume = cluster.value("pvc/data-db-0 -n shop", "{.spec.volumeName}");
    cluster.kubectl(&format!("patch pv {volume} -p '{retain}'")).ok();
    cluster.eventually(&format!("stead status --data-dir data | grep 'run: stead volume adopt {volume}'"));
    cluster.kubectl("-n shop delete pod db-0").ok();
    cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/rows");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.stead("restore sts/db -n shop --dry-run").says("claim shop/data-db-0 may be EMPTY in backup");
    cluster.kubectl("-n shop annotate pvc data-db-0 stead.local/may-start-empty=true").ok();
    let refusal = cluster.stead("restore sts/db -n shop --yes");
    assert!(refusal.code == 1 && refusal.out.contains("because a claim may be empty in its backup"), "{refusal}");

    write(cluster, "db-0", "from a peer");
    cluster.wait("pod/db-0 -n shop", "condition=Ready");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    cluster.stead("restore sts/db -n shop --yes").ok();
    has(cluster, "db-0", "from a peer");
}

#[test]
fn a_deleted_claim_is_backed_up_while_its_pod_keeps_it() {
    let cluster = &Cluster::up("last-backup");
    let mut set = workload("StatefulSet", "db", pod(json!([])));
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    cluster.kubectl("create namespace shop").ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.apply(&set.to_string());
    for target in ["pvc/data-db-0", "ns/shop"] {
        write(cluster, "db-0", target);
        cluster.kubectl("-n shop delete pvc data-db-0 --wait=false").ok();
        cluster.stead(&format!("backup {target} -n shop --to disk")).says("1 claims");
        cluster.kubectl("-n shop delete pod db-0").ok();
        cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/rows");
        let plan = cluster.stead(&format!("restore {target} -n shop --dry-run")).ok();
        cluster.sh(plan.trim().lines().last().unwrap()).says("has its data back");
        has(cluster, "db-0", target);
    }
}

#[test]
fn an_undo_that_has_lost_a_snapshot_needs_its_plan() {
    let cluster = &Cluster::up("partial-undo");
    let mut set = workload("StatefulSet", "db", pod(json!([])));
    set["spec"]["replicas"] = json!(2);
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    cluster.kubectl("create namespace shop").ok();
    cluster.apply(&set.to_string());
    write(cluster, "db-1", "morning");
    cluster.stead("backup sts/db -n shop").ok();
    let said = cluster.stead("restore sts/db -n shop --yes").ok();
    let undo = said.split_whitespace().find(|word| word.starts_with("undo-")).unwrap();
    let snapshot = format!("volumesnapshot/{undo}-data-db-0 -n shop");
    let content = cluster.value(&snapshot, "volumesnapshotcontent/{.status.boundVolumeSnapshotContentName}");
    cluster.kubectl(&format!("delete {content} --wait=false")).ok();
    cluster.kubectl(&format!("patch {content} --type merge -p '{}'", json!({"metadata": {"finalizers": null}}))).ok();
    cluster.wait(&snapshot, "jsonpath={.status.readyToUse}=false");
    let refusal = cluster.stead(&format!("restore sts/db -n shop --backup {undo} --yes"));
    assert!(refusal.code == 1 && refusal.out.contains("because a part of the undo cannot be read"), "{refusal}");
    assert!(refusal.out.contains("the snapshot of claim shop/data-db-0 is unavailable"), "{refusal}");
}

#[test]
fn the_undo_of_a_resumed_restore_leads_to_before_its_first_run() {
    let cluster = &Cluster::up("resumed-undo");
    let mut set = workload("StatefulSet", "db", pod(json!([])));
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data"), sets::claim("wal")]);
    cluster.kubectl("create namespace shop").ok();
    cluster.apply(&set.to_string());
    write(cluster, "db-0", "morning");
    cluster.stead("backup sts/db -n shop").ok();
    write(cluster, "db-0", "evening");
    let undo_of = |said: String| said.lines().find_map(|line| line.strip_prefix("To undo this:")).unwrap().to_owned();
    let undo = undo_of(cluster.stead("restore sts/db -n shop --yes").ok());
    // This is what a kill leaves between the release of the first volume and that of the second.
    let name = undo.split(' ').find(|word| word.starts_with("undo-")).unwrap();
    let volume = cluster.value("pvc wal-db-0 -n shop", "{.spec.volumeName}");
    cluster.kubectl(&format!("annotate pv {volume} stead.local/restoring={name}")).ok();
    assert_eq!(undo_of(cluster.stead("restore sts/db -n shop --yes").ok()), undo);
    cluster.stead(&format!("sandbox create before sts/db -n shop --backup {name}")).ok();
    cluster.eventually("kubectl --context sandbox-before exec db-0 -- grep evening /data/rows");
    cluster.sh(&format!("{undo} --yes")).ok();
    has(cluster, "db-0", "evening");
}

#[test]
fn a_restore_after_an_interrupted_one_says_what_that_has_left() {
    let cluster = &Cluster::up("half-restored");
    let mut set = workload("StatefulSet", "db", pod(json!([])));
    set["spec"]["replicas"] = json!(2);
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    cluster.kubectl("create namespace shop").ok();
    cluster.apply(&set.to_string());
    for pod in ["db-0", "db-1"] {
        write(cluster, pod, "morning");
    }
    cluster.stead("backup sts/db -n shop").ok();
    cluster.apply("apiVersion: stead.local/v1\nkind: SetBackup\nmetadata: {name: one, namespace: shop}\nspec: {statefulSet: db, ordinal: 1}");
    cluster.wait("setbackup/one -n shop", "condition=Ready");
    // This is what a kill leaves of a restore with --no-undo.
    cluster.kubectl("annotate pv --all stead.local/restoring= stead.local/restore-command=first").ok();

    let plan = refused(cluster, "restore sts/db -n shop --backup one --yes");
    let partial = cluster.sh(&format!("{} 2>&1", plan.lines().last().unwrap()));
    assert_eq!(partial.code, 1, "{partial}");
    let said = partial.out;
    for words in [
        "claim shop/data-db-0 stays as another restore has left it",
        "the other replicas of sts/db -n shop",
        "pods still wait, because another restore has claim shop/data-db-0; if that was interrupted, run `first`",
    ] {
        assert!(said.contains(words), "{said}");
    }
    assert!(!said.contains("its pods are starting") && !said.contains("keeps today's data"), "{said}");

    let said = cluster.stead("restore sts/db -n shop --yes").says("today's files may be of DIFFERENT moments");
    let undo = said.lines().find_map(|line| line.strip_prefix("To undo this:")).unwrap();
    cluster.sh(&format!("{undo} --dry-run")).says("may have claims of DIFFERENT moments");
    has(cluster, "db-0", "morning");
}

#[test]
fn a_restore_fails_if_its_claim_is_made_anew_before_the_pods_start() {
    let cluster = &Cluster::up("claim-made-anew");
    let mut set = workload("StatefulSet", "db", pod(json!([])));
    set["spec"]["replicas"] = json!(2);
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    cluster.sh("kubectl create namespace shop && kubectl -n shop create secret generic password").ok();
    cluster.apply(&set.to_string());
    for pod in ["db-0", "db-1"] {
        write(cluster, pod, "morning");
    }
    cluster.stead("backup sts/db -n shop").ok();
    cluster.kubectl("-n shop delete secret password").ok();

    // A restore creates the Secret after it has replaced the files, so the webhook acts at that moment.
    let hook = HookServer::start(&[], |kubeconfig, _| {
        for words in ["delete pvc/data-db-0 pod/db-0", "wait pvc/data-db-0 --for create"] {
            let mut kubectl = std::process::Command::new("kubectl");
            kubectl.args(["--kubeconfig", kubeconfig, "-n", "shop"]).args(words.split(' '));
            assert!(kubectl.output().unwrap().status.success(), "{words}");
        }
        Some(json!({"allowed": true}))
    });
    let url = format!("https://127.0.0.1:{}{}", hook.port, cluster.kubeconfig().display());
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]});
    let webhook = json!({"name": "accident.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "timeoutSeconds": 30, "rules": [rule], "clientConfig": {"url": url, "caBundle": hook.ca_bundle},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "shop"}}});
    let configuration = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "accident"}, "webhooks": [webhook]});
    cluster.apply(&configuration.to_string());

    let refusal = cluster.stead("restore sts/db -n shop --yes").fails();
    assert!(refusal.contains("claim shop/data-db-0 was deleted during the restore"), "{refusal}");
    cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/rows");
    // The other replica must not follow the empty one.
    cluster.eventually("kubectl -n shop get events --field-selector involvedObject.name=db-1 | grep 'being restored'");
    cluster.stead("restore sts/db -n shop --yes").ok();
    for pod in ["db-0", "db-1"] {
        has(cluster, pod, "morning");
    }
}

#[test]
fn a_restore_notices_that_its_set_has_grown_or_gone_meanwhile() {
    let cluster = &Cluster::up("set-changes");
    let mut set = workload("StatefulSet", "db", pod(json!([])));
    set["spec"]["podManagementPolicy"] = json!("Parallel");
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    cluster.kubectl("create namespace shop").ok();
    cluster.apply(&set.to_string());
    write(cluster, "db-0", "morning");
    cluster.stead("backup sts/db -n shop").ok();
    write(cluster, "db-0", "evening");
    // A finalizer holds the restore up while it stops the pod.
    let refusal_during = |accident: &dyn Fn()| {
        cluster.kubectl(r#"-n shop patch pod db-0 -p '{"metadata": {"finalizers": ["example.com/stay"]}}'"#).ok();
        std::thread::scope(|scope| {
            let restore = scope.spawn(|| cluster.stead("restore sts/db -n shop --yes"));
            cluster.eventually("kubectl -n shop get pod db-0 -o yaml | grep deletionTimestamp");
            accident();
            cluster.kubectl(r#"-n shop patch pod db-0 -p '{"metadata": {"finalizers": null}}'"#).ok();
            restore.join().unwrap().fails()
        })
    };

    let refusal = refusal_during(&|| {
        // A claim's creation time has whole seconds, and the new claim must count as later than the backup.
        cluster.eventually("kubectl -n shop get setbackups --no-headers | grep -vE ' [01]s$'");
        cluster.kubectl("-n shop scale sts db --replicas 2").ok();
        write(cluster, "db-1", "evening");
    });
    assert!(refusal.contains("no file was replaced: claim shop/data-db-1 has joined sts/db"), "{refusal}");
    has(cluster, "db-0", "evening");
    cluster.stead("restore sts/db -n shop --yes").says("EMPTY claim shop/data-db-1");
    has(cluster, "db-0", "morning");
    cluster.eventually("kubectl -n shop exec db-1 -- test ! -e /data/rows");

    cluster.kubectl("-n shop scale sts db --replicas 1").ok();
    cluster.wait("pod/db-1 -n shop", "delete");
    cluster.stead("restore sts/db -n shop --dry-run").says("A scale-up would start a member on that data");

    let refusal = refusal_during(&|| {
        cluster.kubectl("-n shop scale sts db --replicas 3").ok();
        write(cluster, "db-2", "night");
        cluster.kubectl("-n shop scale sts db --replicas 1").ok();
        cluster.wait("pod/db-1 pod/db-2 -n shop", "delete");
    });
    assert!(refusal.contains("no file was replaced: claim shop/data-db-2 has joined sts/db"), "{refusal}");
    has(cluster, "db-0", "morning");

    let refusal = refusal_during(&|| {
        cluster.sh(&format!("kill -9 {0}; while [ -e /proc/{0}/exe ]; do sleep 0.1; done", cluster.pid())).ok();
        cluster.start("").ok();
    });
    assert!(refusal.contains("the server has stopped during the restore"), "{refusal}");
    cluster.stead("restore sts/db -n shop --yes").says("has not ended");
    has(cluster, "db-0", "morning");

    let refusal = refusal_during(&|| drop(cluster.kubectl("-n shop delete sts db").ok()));
    assert!(refusal.contains("sts/db was deleted during the restore"), "{refusal}");
    cluster.stead("restore sts/db -n shop --yes").says("create sts/db");
    has(cluster, "db-0", "morning");
}

#[test]
fn the_leader_goes_with_the_data_in_every_kind_of_restore() {
    let cluster = &Cluster::up("leader-lock");
    let mut set = workload("StatefulSet", "db", pod(json!([])));
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    cluster.kubectl("create namespace shop").ok();
    cluster.apply(&set.to_string());
    let lead = |name: &str, leader: &str| {
        let annotations = json!({"leader": leader, "history": "x".repeat(200_000)});
        let metadata = json!({"name": name, "namespace": "shop", "labels": set["spec"]["selector"]["matchLabels"], "annotations": annotations});
        let lock = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata});
        std::fs::write(cluster.dir.join("lock.json"), lock.to_string()).unwrap();
        cluster.kubectl("apply --server-side --force-conflicts -f lock.json").ok();
    };
    let leader = || cluster.value("endpoints lock -n shop", "{.metadata.annotations.leader}");
    write(cluster, "db-0", "morning");
    lead("lock", "first");
    cluster.stead("backup sts/db -n shop").ok();
    let backup = cluster.value("setbackups -n shop", "{.items[0].metadata.name}");
    lead("lock", "second");
    let said = cluster.stead("restore sts/db -n shop --yes").ok();
    assert_eq!(leader(), "first");
    let undo = said.lines().find_map(|line| line.strip_prefix("To undo this:")).unwrap();
    cluster.sh(&format!("{undo} --yes")).says("the state of that time");
    assert_eq!(leader(), "second");

    let mut restore = json!({"apiVersion": "stead.local/v1", "kind": "SetRestore",
        "metadata": {"name": "db", "namespace": "shop"}, "spec": {"backup": backup}});
    for kinds in ["sts,pvc", "setrestore,sts,pvc,endpoints"] {
        cluster.kubectl(&format!("-n shop delete {kinds} --all")).ok();
        cluster.apply(&restore.to_string());
        has(cluster, "db-0", "morning");
        assert_eq!(leader(), "first");
    }

    // This backup has no such state, like one of an earlier release.
    cluster.kubectl("-n shop delete setrestore,endpoints --all").ok();
    let stateless = json!({"apiVersion": "stead.local/v1", "kind": "SetBackup",
        "metadata": {"name": "stateless", "namespace": "shop"}, "spec": {"statefulSet": "db"}});
    cluster.apply(&stateless.to_string());
    cluster.wait("setbackup/stateless -n shop", "condition=Ready");
    cluster.kubectl("-n shop delete sts,pvc --all").ok();
    lead("lock", "third");
    restore["spec"]["backup"] = json!("stateless");
    cluster.apply(&restore.to_string());
    has(cluster, "db-0", "morning");
    assert_eq!(leader(), "third");

    lead("other", "a");
    lead("third", "b");
    assert!(cluster.stead("backup sts/db -n shop").fails().contains("KiB of annotations"));
}

#[test]
fn a_set_goes_back_in_time_and_forth_again() {
    let cluster = &Cluster::up("in-place");
    cluster.kubectl("create namespace shop").ok();
    let mut set = workload("StatefulSet", "db", pod(json!([])));
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    set["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": "Delete"});
    cluster.apply(&set.to_string());
    write(cluster, "db-0", "morning");
    assert!(cluster.stead("restore sts/db -n shop --yes").fails().contains("no backup has data of sts/db"));
    cluster.sh("mkdir all.tar").ok();
    assert!(cluster.stead("restore all.tar -n shop").fails().contains("all.tar is a directory; name an archive"));
    assert!(cluster.stead("restore sts/db -n shop --from all.tar").fails().contains("a directory without any archive"));
    cluster.stead("backup sts/db -n shop").ok();
    cluster.kubectl("taint nodes --all full:NoSchedule").ok();
    let stale = cluster.stead("restore sts/db -n shop --dry-run").says("pod db-0 cannot start again on node");
    assert!(stale.contains("This takes back the writes since "), "{stale}");
    cluster.kubectl("taint nodes --all full-").ok();
    let mistake = jiff::Timestamp::now();
    write(cluster, "db-0", "noon");
    cluster.stead("backup sts/db -n shop").ok();
    write(cluster, "db-0", "evening");
    for unagreed in [stale.lines().last().unwrap(), "stead restore sts/db -n shop --data-dir data"] {
        assert!(cluster.sh(unagreed).fails().contains("nothing was changed"));
    }

    // A finalizer holds the first run up, so that it is killed with the pod half stopped.
    let finalize = |list: &str| {
        cluster
            .kubectl(&format!("-n shop patch pod db-0 --type merge -p '{{\"metadata\": {{\"finalizers\": {list}}}}}'"))
            .ok()
    };
    finalize(r#"["example.com/wait"]"#);
    let restore = format!("stead restore sts/db -n shop --before {mistake} --yes --data-dir data");
    cluster
        .sh(&format!(
            "{restore} & kubectl -n shop wait pod/db-0 --for jsonpath={{.metadata.deletionTimestamp}}; kill -9 $!"
        ))
        .ok();
    finalize("null");
    cluster.eventually("kubectl -n shop get events | grep 'is being restored'");
    cluster.stead("recover --dry-run").says("pods wait for a restore");
    let status = cluster.stead("status").out;
    let rest = status.lines().find(|line| line.contains("--before")).expect(&status);
    let said = cluster.sh(&format!("{} --yes", rest.split('`').nth(1).unwrap())).says("has not ended");
    has(cluster, "db-0", "morning");
    cluster.stead("backups sts/db -n shop").says("has data that was given up");
    cluster.stead("backups sts/db -n shop").says("what a restore has replaced");
    cluster.stead("backups sts/db 2>&1").says("did you mean `-n shop`?");
    assert!(cluster.stead("restore sts/db --yes").fails().contains("did you mean `-n shop`?"));
    let undo = said.lines().find_map(|line| line.strip_prefix("To undo this:")).unwrap();
    cluster.sh(&format!("{undo} --yes")).ok();
    has(cluster, "db-0", "evening");
    // The undo's time has to order it against a backup of the same second.
    let kept = cluster.value("volumesnapshots -n shop -l stead.local/undo", "{..boundVolumeSnapshotContentName}");
    let times = cluster.value(&format!("volumesnapshotcontents {kept}"), "{..status.creationTime}");
    let first = times.split_whitespace().map(|time| time.parse().unwrap()).min().unwrap();
    cluster
        .kubectl("-n shop get pvc -o json")
        .says(&format!("{} at ", jiff::Timestamp::from_nanosecond(first).unwrap()));

    cluster.kubectl("-n shop create quota none --hard count/volumesnapshots.snapshot.storage.k8s.io=0").ok();
    assert!(cluster.sh(&restore).fails().contains("no file was replaced"));
    has(cluster, "db-0", "evening");

    cluster.kubectl("delete namespace shop").ok();
    cluster.stead("restore ns/shop --yes").says("secrets/password, which no backup has");
    has(cluster, "db-0", "noon");

    cluster.sh(&restore).ok();
    cluster.kubectl("delete namespace shop").ok();
    cluster.stead("restore ns/shop --yes").says("data that you have since given up");
    has(cluster, "db-0", "morning");

    cluster.kubectl("-n shop scale sts db --replicas 2").ok();
    write(cluster, "db-1", "night");
    let said = cluster.stead("restore sts/db -n shop --yes").says("EMPTY claim shop/data-db-1");
    cluster.eventually("kubectl -n shop exec db-1 -- test ! -e /data/rows");
    cluster.sh(&format!("{} --yes", said.lines().find_map(|line| line.strip_prefix("To undo this:")).unwrap())).ok();
    has(cluster, "db-1", "night");
}

#[test]
fn an_operators_deployment_comes_back_on_an_empty_machine() {
    let cluster = &Cluster::up("application");
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let version =
        json!({"name": "v2", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "wikis.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Wiki", "plural": "wikis"}, "versions": [version]}});
    cluster.apply(&definition.to_string());
    cluster.sh("kubectl create namespace shop && kubectl -n shop create secret generic password").ok();
    cluster
        .apply(r#"{"apiVersion": "example.com/v2", "kind": "Wiki", "metadata": {"name": "w", "namespace": "shop"}}"#);
    let set_leader = |name: &str| {
        cluster
            .kubectl(&format!(
                "-n shop patch wiki w --subresource status --type merge -p '{}'",
                json!({"status": {"leader": name}})
            ))
            .ok()
    };
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "pages", "namespace": "shop"}, "spec": sets::claim("")["spec"]});
    cluster.apply(&claim.to_string());
    let mut wiki =
        workload("Deployment", "wiki", pod(json!([{"name": "data", "persistentVolumeClaim": {"claimName": "pages"}}])));
    let uid = cluster.value("wiki w -n shop", "{.metadata.uid}");
    wiki["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "example.com/v2", "kind": "Wiki", "name": "w", "uid": uid, "controller": true}]);
    cluster.feed("kubectl apply --server-side -f -", &wiki.to_string()).ok();
    write(cluster, "deploy/wiki", "first");
    set_leader("a");

    let url = format!("local:{}/repository", cluster.dir.display());
    cluster.sh(&format!("stead repository add offsite {url} --data-dir data | grep RESTIC_PASSWORD= > safe.env")).ok();
    assert!(cluster.stead(&format!("repository add second {url}")).fails().contains("needs its RESTIC_PASSWORD"));
    cluster.stead(&format!("protect wiki/w -n shop --to {url} --schedule @yearly")).ok();
    cluster.eventually("kubectl -n shop get setbackups | grep Ready");
    cluster.stead("verify offsite").says("is intact: 1 backups");
    assert!(cluster.stead("backup --to ofsite").fails().contains("did you mean offsite?"));
    assert!(cluster.stead("backups --from ofsite").fails().contains("there is no repository or file ofsite"));
    assert!(cluster.stead("restore offsite -n shop").fails().contains("nothing was restored"));
    write(cluster, "deploy/wiki", "second");
    set_leader("b");
    let said = cluster.stead("restore deploy/wiki -n shop --yes").ok();
    assert_eq!(cluster.value("wiki w -n shop", "{.status.leader}"), "a");
    cluster.sh(&format!("{} --yes", said.lines().find_map(|line| line.strip_prefix("To undo this:")).unwrap())).ok();
    assert_eq!(cluster.value("wiki w -n shop", "{.status.leader}"), "b");

    let beside = format!("stead recover --dry-run --from {url} --credentials safe.env --data-dir beside");
    cluster.sh(&beside).says("no pod gets its old address");

    // The new cluster has the usual port, so it gets a network of its own.
    cluster.stead("delete").ok();
    // A stopped cluster with the same ranges does not keep them from the successor.
    cluster.start("").ok();
    cluster.stead("down").ok();
    let site = crate::site::Site::without_cluster("application-site");
    let new = &site.cluster;
    let recover = format!(
        "on server stead recover --yes --from {url} --credentials {}/safe.env --data-dir data",
        cluster.dir.display()
    );
    new.sh("on server stead up --data-dir data").ok();
    let too_early = new.sh(&format!("{recover} 2>&1"));
    assert!(too_early.code != 0 && too_early.out.contains("makes room for it"), "{too_early}");
    new.sh("on server stead delete --data-dir data").ok();
    let said = new.sh(&recover).says("All steps are taken");
    assert!(said.contains("needs other ranges to run beside this one") && !said.contains("its old address"), "{said}");
    // An interrupted run may not have written it yet.
    new.sh(&format!("rm $KUBECONFIG && {recover}")).says("nothing to recover");
    has(new, "deploy/wiki", "first");
    assert_eq!(new.value("service kubernetes", "{.spec.clusterIP}"), format!("10.{}.0.1", cluster.network));
    new.kubectl("-n shop get secret/password setbackup/wiki-w-offsite backuprepository/offsite").ok();
    assert_eq!(new.value("wiki w -n shop", "{.status.leader}"), "a");
    wiki["metadata"]["ownerReferences"][0]["uid"] = json!(new.value("wiki w -n shop", "{.metadata.uid}"));
    wiki["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = json!(0);
    new.feed("kubectl apply --server-side -f -", &wiki.to_string()).ok();
}
