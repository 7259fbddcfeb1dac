//! What `stead status` promises is what a restore delivers, with PostgreSQL and MinIO. Each round draws a history,
//! reads the promise for a loss, causes that loss, types what Stead prints, and counts the rows.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::bucket::Bucket;
use crate::cluster::{Cluster, Outcome};
use crate::data_model::Dice;
use crate::site::Site;
use crate::{images, sets};

const URL: &str = "s3://backups/site";

#[derive(Clone, Copy, Debug)]
enum Loss {
    Site,
    AllButLog,
    DiskOfLog,
    Table,
    Namespace,
}

const LOSSES: [Loss; 5] = [Loss::AllButLog, Loss::Site, Loss::DiskOfLog, Loss::Table, Loss::Namespace];

#[derive(Clone, Copy, Debug)]
enum Deed {
    BackUpSet,
    BackUpNamespace,
    AwaitClusterBackup,
    FailDrill,
    GiveUpBackup,
    Scale,
    Move,
    Reinstall,
}

struct Run<'a> {
    cluster: &'a Cluster,
    dice: Dice,
    /// For each replica, when each of its rows was acknowledged.
    rows: Vec<Vec<Timestamp>>,
}

impl Run<'_> {
    fn stead(&self, words: &str) -> Outcome {
        self.cluster.sh(&format!("on server stead {words} --data-dir data"))
    }

    fn sql(&self, replica: usize, statement: &str) -> String {
        let pod = format!("kubectl -n shop exec db-{replica} --");
        self.cluster.eventually(&format!("{pod} pg_isready"));
        self.cluster.sh(&format!("{pod} psql -Atc '{statement}'")).ok().trim().into()
    }

    fn load_image(&self) {
        images::load(self.cluster, &images::postgres("postgres:15"));
    }

    fn install(&mut self) {
        let script = "[ -e $PGDATA ] || initdb --no-sync --wal-segsize 1 --waldir /wal/log; rm -f $PGDATA/postmaster.pid; exec postgres";
        let main = json!({"name": "main", "image": "postgres:15", "imagePullPolicy": "Never", "command": ["sh", "-c", script],
            "env": [{"name": "PGDATA", "value": "/data/pg"}],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "wal", "mountPath": "/wal"}]});
        let mut log = sets::claim("wal");
        log["spec"]["storageClassName"] = json!("ssd");
        let pod =
            json!({"securityContext": {"runAsUser": 999}, "terminationGracePeriodSeconds": 3, "containers": [main]});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "shop"},
            "spec": {"selector": {"matchLabels": {"app": "db"}}, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
                "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod}, "volumeClaimTemplates": [sets::claim("data"), log]}});
        self.cluster.apply(&set.to_string());
        self.rows = vec![Vec::new()];
    }

    fn await_stored_drills(&self) {
        let are_stored = "all(.items[].status; .drillResult == .storedDrillResult)";
        self.cluster.eventually(&format!("kubectl -n shop get setbackups -o json | jq -e '{are_stored}'"));
    }

    fn write(&mut self) {
        for replica in 0..self.rows.len() {
            self.sql(replica, "create table if not exists orders (); insert into orders default values");
            self.rows[replica].push(Timestamp::now());
        }
    }

    fn act(&mut self, deed: Deed) {
        println!("  {deed:?}");
        let cluster = self.cluster;
        match deed {
            Deed::BackUpSet => drop(self.stead("backup sts/db -n shop").says("to offsite")),
            Deed::BackUpNamespace => drop(self.stead("backup ns/shop --to offsite").ok()),
            Deed::AwaitClusterBackup => {
                let last = "kubectl get backuprepository offsite -o jsonpath={.status.lastSuccessfulTime}";
                let before = cluster.sh(last).ok();
                self.stead("protect cluster --to offsite --schedule @yearly --keep 1").ok();
                if !before.is_empty() {
                    let overdue = json!({"status": {"lastScheduleTime": Timestamp::UNIX_EPOCH}});
                    cluster
                        .kubectl(&format!(
                            "patch backuprepository offsite --subresource status --type merge -p '{overdue}'"
                        ))
                        .ok();
                }
                cluster.eventually(&format!("[ \"$({last})\" != '{before}' ]"));
            }
            // Whoever restores this backup finds no table.
            Deed::FailDrill => {
                self.sql(0, "alter table orders rename to hidden");
                self.stead("backup sts/db -n shop").ok();
                self.sql(0, "alter table hidden rename to orders");
                assert!(self.stead("drill sts/db -n shop").fails().contains("does not exist"));
                self.await_stored_drills();
            }
            Deed::GiveUpBackup => {
                self.stead("backup sts/db -n shop").ok();
                let mistake = Timestamp::now();
                self.sql(0, "drop table orders");
                self.stead("backup sts/db -n shop").ok();
                self.stead(&format!("restore sts/db -n shop --before {mistake} --yes")).ok();
            }
            Deed::Scale => {
                self.rows.resize(3 - self.rows.len(), Vec::new());
                cluster.kubectl(&format!("-n shop scale sts db --replicas {}", self.rows.len())).ok();
                cluster
                    .eventually(&format!("[ $(kubectl -n shop get pvc -o name | wc -l) = {} ]", 2 * self.rows.len()));
            }
            Deed::Move => {
                cluster.sh("kubectl get node node-1 || on server stead node add --data-dir data").ok();
                cluster.eventually("kubectl get node node-1 -o yaml | grep ssd");
                let to =
                    if cluster.value("pod db-0 -n shop", "{.spec.nodeName}") == "node-0" { "node-1" } else { "node-0" };
                self.stead(&format!("volume move shop/data-db-0 --to {to}")).ok();
            }
            Deed::Reinstall => {
                cluster.kubectl("-n shop delete sts,pvc --all").ok();
                self.install();
                // Nothing is promised for new claims until their owner has accepted them.
                let accept = "annotate --overwrite pvc data-db-0 wal-db-0 stead.local/may-start-empty=true";
                cluster.eventually(&format!("kubectl -n shop {accept}"));
            }
        }
        self.write();
    }

    /// If the set would not survive, its owner takes a backup first. After a failed drill, that backup needs a drill.
    fn promise(&mut self, hazard: &str) -> Value {
        for attempt in 0..3 {
            let status: Value = serde_json::from_str(&self.stead("status -o json").out).unwrap();
            let verdict =
                status["safety"][0]["verdicts"].as_array().unwrap().iter().find(|one| one["hazard"] == hazard);
            if let Some(verdict) = verdict.filter(|verdict| verdict["outcome"] == "FromCopy") {
                return verdict.clone();
            }
            if attempt > 0 && verdict.is_some_and(|verdict| verdict["why"].to_string().contains("has had no drill")) {
                self.stead("drill sts/db -n shop").ok();
                self.await_stored_drills();
            } else {
                self.act(Deed::BackUpSet);
            }
        }
        panic!("nothing is promised: {}", self.stead("status").out);
    }

    fn cause(&self, loss: Loss) {
        let new_disk = "rm -rf ssd; mkdir ssd; stead disk add ssd $PWD/ssd --data-dir data";
        match loss {
            Loss::Table => drop(self.sql(0, "drop table orders")),
            Loss::Namespace => drop(self.cluster.kubectl("delete namespace shop").ok()),
            Loss::DiskOfLog => {
                self.stead("down").ok();
                self.cluster.sh(&format!("rm -r ssd; stead disk remove ssd --data-dir data; {new_disk}")).ok();
                self.stead("up").ok();
            }
            Loss::Site => {
                self.stead("delete --yes").ok();
                self.cluster.sh(new_disk).ok();
            }
            Loss::AllButLog => {
                for words in ["down", "disk remove ssd --keep-data", "delete --yes", "disk add ssd $PWD/ssd"] {
                    self.stead(words).ok();
                }
            }
        }
    }

    fn lose(&mut self, loss: Loss) {
        let promise = self.promise(match loss {
            Loss::Site | Loss::AllButLog => "LostSite",
            Loss::DiskOfLog => "LostMachine",
            Loss::Table | Loss::Namespace => "Delete",
        });
        println!("{loss:?}: {promise}");
        self.cause(loss);
        let command = promise["command"].as_str().unwrap().replace("URL", URL).replace("FILE", "bucket.env");
        let plan =
            self.cluster.sh(&format!("on server {command} --dry-run --data-dir data")).says("To take these steps");
        println!("{plan}");
        self.cluster.sh(&format!("on server {}", plan.lines().last().unwrap())).ok();
        // As after an interruption at its very end.
        if plan.lines().last().unwrap().contains("--lost node-0") {
            self.cluster.sh(&format!("on server {}", plan.lines().last().unwrap())).says("An earlier run has restored");
        }
        if plan.contains("use `stead image load`") {
            self.load_image();
        }
        let promised: Timestamp = promise["asOf"].as_str().unwrap().parse().unwrap();
        for replica in 0..self.rows.len() {
            let count: usize = self.sql(replica, "select count(*) from orders").parse().unwrap();
            let due = self.rows[replica].partition_point(|time| *time < promised);
            assert!(
                (due..=self.rows[replica].len()).contains(&count),
                "db-{replica} has {count} rows, and {due} were promised"
            );
            self.rows[replica].truncate(count);
        }
        // The backup may be from before a scale-down.
        if self.rows.len() == 1 {
            self.cluster.sh("kubectl -n shop scale sts db --replicas 1 && kubectl -n shop delete pvc data-db-1 wal-db-1 --ignore-not-found").ok();
        }
    }
}

#[test]
fn no_more_is_lost_than_was_promised() {
    use Deed::*;
    let setting = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let site = Site::without_cluster("promises");
    let cluster = &site.cluster;
    let _bucket = Bucket::start(&site);
    let mut run = Run { cluster, dice: Dice(setting("STEAD_MODEL_SEED").unwrap_or(0)), rows: Vec::new() };
    site.start_server();
    run.load_image();
    cluster.sh("mkdir ssd; stead disk add ssd $PWD/ssd --data-dir data && kubectl create namespace shop").ok();
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "ssd"},
        "provisioner": "stead.local/directory", "parameters": {"disk": "ssd"}, "volumeBindingMode": "WaitForFirstConsumer"});
    cluster.apply(&class.to_string());
    run.install();
    run.write();
    run.stead(&format!("repository add offsite {URL} --credentials bucket.env")).says("safe place");
    let check = "psql -c \"table orders\"";
    run.stead(&format!("protect sts/db -n shop --to offsite --schedule @yearly --check '{check}'")).ok();
    cluster.eventually("kubectl -n shop get setbackups -o yaml | grep 'storedDrillResult: Passed'");
    cluster
        .kubectl(r#"-n shop patch setbackup db-offsite --type merge -p '{"spec": {"drill": {"timeoutSeconds": 30}}}'"#)
        .ok();

    for deed in [AwaitClusterBackup, GiveUpBackup, FailDrill] {
        run.act(deed);
    }
    run.lose(Loss::AllButLog);
    run.write();
    run.lose(Loss::DiskOfLog);
    let deeds =
        [BackUpSet, BackUpSet, BackUpNamespace, AwaitClusterBackup, FailDrill, GiveUpBackup, Scale, Move, Reinstall];
    for _ in 0..setting("STEAD_MODEL_LOSSES").unwrap_or(0) {
        for _ in 0..=run.dice.below(3) {
            let deed = deeds[run.dice.below(deeds.len() as u64) as usize];
            run.act(deed);
        }
        let loss = LOSSES[run.dice.below(LOSSES.len() as u64) as usize];
        run.lose(loss);
    }
}
