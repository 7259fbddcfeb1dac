//! The answer to "is my data safe?", as its owner protects a set and as a claim fills up.

use serde_json::json;

use crate::cluster::Cluster;
use crate::sets;

#[test]
fn an_owner_protects_a_set_whose_claim_fills_up() {
    let cluster = &sets::cluster("safety", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = json!("10Mi");
    sets::roll_out(cluster, &set);
    let said = cluster.stead("status --check").says("does not survive a lost machine, a lost site, a mistaken delete");
    assert!(said.contains("next: stead protect sts/db -n default"), "{said}");
    assert!(cluster.kubectl("--as guest get --raw /-/safety?namespace=default").fails().contains("Forbidden"));
    protect(cluster);
    fill_up(cluster);
}

fn protect(cluster: &Cluster) {
    for (mistake, answer) in [("dv", "not found"), ("db --to far", "not found"), ("deploy/db", "does not exist")] {
        assert!(cluster.stead(&format!("protect {mistake}")).fails().contains(answer), "{mistake}");
    }
    cluster.sh("stead protect db --to far --print | kubectl create --dry-run=server -f -").says("db-far created");
    assert!(cluster.stead("protect db --schedule '0 0 31 2 *'").fails().contains("no day that exists"));
    // The first backup is missing, as after a run that was killed.
    cluster.sh("stead protect db --print | sed s/db-local/mine/ | kubectl create -f -").ok();
    cluster.stead("protect sts/db --keep 9 --check 'test -s /data/owners'").ok();
    cluster.eventually("stead status --data-dir data | grep 'a restore was proven .* ago and took'");
    cluster.stead("status").says("default/db survives a restart, a mistaken delete (loses");
    let screen = cluster.sh("script -qec 'stead status --data-dir data' /dev/null").says("IF DELETED");
    assert!(
        screen.lines().any(|row| row.contains("sts/db ") && row.contains(" min ") && row.contains("proven")),
        "{screen}"
    );
    cluster.sh("script -qec 'stead status --details --data-dir data' /dev/null").says("default/db-0");
    cluster.stead("volume list -o json").says("FromCopy");
    cluster.stead("backup --drill default/mine").ok();
    cluster.stead("protect sts/db --schedule @weekly").ok();
    assert_eq!(cluster.value("setbackup mine", "{.spec.keep}{.spec.schedule}"), "9@weekly");
}

fn fill_up(cluster: &Cluster) {
    // A look has the claims measured sooner.
    let until = |command: &str| cluster.eventually(&format!("kubectl get --raw /-/safety > answer; {command}"));
    cluster.kubectl("exec db-0 -- dd if=/dev/urandom of=/data/rows bs=1M count=9").ok();
    until("kubectl events --for pvc/data-db-0 | grep 'VolumeFilling.*9.% full'");
    cluster.kubectl("create quota room --hard requests.storage=11Mi").ok();
    cluster.kubectl("annotate pvc data-db-0 stead.local/grow-up-to=14Mi").ok();
    until("kubectl events --for pvc/data-db-0 | grep 'cannot grow to 14Mi.*quota'");
    cluster.kubectl("delete quota room").ok();
    until("kubectl get pvc data-db-0 | grep 14Mi");
    cluster.kubectl(r#"patch pvc data-db-0 -p '{"spec": {"resources": {"requests": {"storage": "9Pi"}}}}'"#).ok();
    until("kubectl events --for pvc/data-db-0 | grep LargerThanDisk");
}

#[test]
fn the_answer_and_restores_follow_what_a_repository_has() {
    let cluster = &sets::cluster("forgotten", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    sets::roll_out(cluster, &set);
    let url = format!("local:{}/repository", cluster.dir.display());
    cluster.kubectl("create secret generic key --from-literal RESTIC_PASSWORD=secret").ok();
    let spec = json!({"url": url, "secretRef": {"namespace": "default", "name": "key"},
        "clusterBackups": {"schedule": "@every 3s", "keep": 99}});
    let repository =
        json!({"apiVersion": "stead.local/v1", "kind": "BackupRepository", "metadata": {"name": "r"}, "spec": spec});
    cluster.apply(&repository.to_string());
    let is_safe = "stead status --data-dir data | grep 'survives a restart, a mistaken delete'";
    cluster.eventually(is_safe);
    cluster.kubectl(r#"patch backuprepository r --type merge -p '{"spec": {"clusterBackups": null}}'"#).ok();
    cluster.wait("backuprepository/r", "jsonpath={.status.observedGeneration}=2");
    for id in cluster.sh("stead backup --list --data-dir data | awk '/cluster-2/ {print $4}'").ok().lines() {
        cluster.stead(&format!("backup --to {url} --forget {id}")).ok();
    }
    cluster.eventually(&format!("! {is_safe}"));

    cluster.sh("kubectl create namespace shop && kubectl -n shop create configmap kept && rm -r data/nodes/*/volumes/pvc-*").ok();
    cluster.stead(&format!("backup --to {url}")).fails();
    assert!(
        cluster
            .stead(&format!("restore {url} -n default --into-namespace a"))
            .fails()
            .contains("no workload was created")
    );
    cluster.stead(&format!("restore {url} -n shop --into-namespace b")).ok();
    cluster.kubectl("-n b get configmap kept").ok();
}

#[test]
fn a_backup_that_another_program_has_deleted_counts_no_longer() {
    let cluster = &sets::cluster("deleted-outside", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    sets::roll_out(cluster, &set);
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup sts/db --to disk").ok();
    for part in ["repository/snapshots", "repository"] {
        cluster.eventually("stead status --data-dir data | grep 'survives a restart, a mistaken delete'");
        cluster.sh(&format!("mv {part} aside")).ok();
        cluster.stead("status").says("does not survive a lost machine, a lost site, a mistaken delete");
        cluster.sh(&format!("mv --no-target-directory aside {part}")).ok();
    }
}

#[test]
fn a_backup_that_has_lost_data_is_neither_promised_nor_taken() {
    let cluster = &sets::cluster("lost-pack", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    sets::roll_out(cluster, &set);
    cluster.kubectl("create service clusterip db --clusterip None").ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    for (rows, bytes) in [("old", 300_000), ("new", 900_000)] {
        cluster
            .kubectl(&format!("exec db-0 -- sh -c 'rm -f /data/*; head -c {bytes} /dev/urandom > /data/{rows}'"))
            .ok();
        cluster.stead("backup sts/db --to disk").ok();
    }
    let names = cluster.kubectl("get setbackups --sort-by .status.startTime -o name | cut -d/ -f2").ok();
    let [old, new] = names.lines().collect::<Vec<_>>()[..] else { panic!("{names}") };
    let pack = cluster.sh("ls -S repository/data/*/* | head -1").ok();
    let pack = pack.trim();
    let counts_on = |name: &str| {
        cluster.stead("status").says(&format!("backup {name}, if"));
        cluster.stead("restore sts/db --dry-run").says(&format!("from backup {name} "))
    };
    cluster.sh(&format!("mv {pack} aside")).ok();
    assert!(counts_on(old).contains("data of claim default/data-db-0 is lost"));
    assert!(cluster.stead("status --check").out.contains("1 of its backups"));
    cluster.sh(&format!("mv aside {pack}")).ok();
    cluster.eventually("stead status --check --data-dir data");
    counts_on(new);

    cluster.sh(&format!("printf rotten | dd of={pack} seek=1 conv=notrunc")).ok();
    cluster.stead("verify disk").fails();
    counts_on(old);
    cluster.stead("restore sts/db --yes").ok();
    cluster.eventually("kubectl exec db-0 -- ls /data/old");
}
