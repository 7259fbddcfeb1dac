//! Random tasks of two clusters, a restored twin and the real restic, several at once, on one repository behind a
//! flaky proxy. After each step every listed backup restores to the recorded bytes, each cluster has exactly the
//! backups that its retention keeps, and `restic check` finds nothing.

mod forgery;

use std::collections::BTreeMap;

use serde_json::json;

use self::forgery::Forger;
use crate::bucket::{Bucket, Mood, RESTIC};
use crate::cluster::{Cluster, Outcome};
use crate::data_model::Dice;
use crate::site::Site;

const STEPS: u64 = 4;
const KEEP: usize = 2;
const REPOSITORY: &str = "s3://backups/site --credentials bucket.env";
const PRODUCTION: Writer = Writer { machine: "server", directory: "data" };
const STAGING: Writer = Writer { machine: "near", directory: "near" };
const TWIN: Writer = Writer { machine: "far", directory: "far" };
const WRITERS: [Writer; 3] = [PRODUCTION, STAGING, TWIN];

/// A cluster of one machine with one volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Writer {
    machine: &'static str,
    directory: &'static str,
}

impl Writer {
    fn stead(self, words: &str) -> String {
        format!("on {} stead {words} --data-dir {}", self.machine, self.directory)
    }

    fn up(self) -> String {
        self.stead(&format!("up --kubeconfig {}.config --eviction-hard 'nodefs.available<10Mi'", self.machine))
    }

    /// The first `kubectl` on the path is the site's, which runs on the server.
    fn kubectl(self, words: &str) -> String {
        format!("on {0} $(type -ap kubectl | sed -n 2p) --kubeconfig {0}.config {words}", self.machine)
    }
}

#[derive(Clone, Copy, Debug)]
enum Task {
    BackUp(Writer),
    BackUpAndDie { writer: Writer, milliseconds: u64 },
    Prune,
    Verify,
    ResticBackup,
    ResticPrune,
}

impl Task {
    fn run(self, cluster: &Cluster, delay_milliseconds: u64) {
        let sh = |command: &str| cluster.sh(&format!("sleep {delay_milliseconds}e-3; {command}"));
        let backup = |writer: Writer| writer.stead(&format!("backup --keep {KEEP} --to {REPOSITORY}"));
        // restic does not wait for a lock, nor for one that is removed while it reads it.
        let unless_locked = |outcome: Outcome| if outcome.err.contains("lock") { String::new() } else { outcome.ok() };
        let said = match self {
            Task::BackUp(writer) => sh(&format!("{} 2>&1", backup(writer))).says("1 volumes"),
            Task::BackUpAndDie { writer, milliseconds } => {
                let pid = format!("$({} | grep -oP 'pid \\K\\d+')", writer.stead("status"));
                let lock = format!("{}/lock", writer.directory);
                sh(&format!(
                    "pid={pid}; {} & sleep {milliseconds}e-3; kill -9 $pid; wait; flock {lock} true; {}",
                    backup(writer),
                    writer.up()
                ))
                .ok()
            }
            Task::Prune => sh(&format!("on router stead backup --prune --to {REPOSITORY}")).ok(),
            Task::Verify => sh(&format!("on router stead backup --verify {REPOSITORY}")).says("is intact"),
            Task::ResticBackup => unless_locked(sh(&format!(
                "date > own; {RESTIC} backup --tag own own pool/0 && {RESTIC} forget --tag own --keep-last 1"
            ))),
            Task::ResticPrune => unless_locked(sh(&format!("{RESTIC} prune --max-unused 0"))),
        };
        assert!(!said.contains("pruning has failed"), "{said}");
    }
}

struct Run<'a> {
    cluster: &'a Cluster,
    bucket: &'a Bucket,
    dice: Dice,
    /// The ids of the backups that have ever been listed, the oldest first.
    written: BTreeMap<Writer, Vec<String>>,
    /// The files of each of those.
    recorded: BTreeMap<String, String>,
}

fn describe(directory: &str) -> String {
    format!("cd {directory}/nodes/*/volumes/pvc-* && find . | sort && find . -type f -exec md5sum {{}} + | sort")
}

impl Run<'_> {
    /// Contents come from a small pool, so that new backups count on data that a pruning takes for unused.
    fn change_files(&mut self, writer: Writer) {
        for _ in 0..2 {
            let name = self.dice.below(3);
            let change = match self.dice.below(8) {
                0 => format!("mkdir {name}"),
                // The same bytes as the tree of an empty directory.
                1 => format!("echo '{{\"nodes\":[]}}' > {name}"),
                2 => format!("mkdir {name}; head -c 50000 /dev/urandom > {name}/new"),
                _ => format!("cp $HOME/pool/{} {name}", self.dice.below(16)),
            };
            self.cluster
                .sh(&format!("set -e; cd {}/nodes/*/volumes/pvc-*; rm -rf {name}; {change}", writer.directory))
                .ok();
        }
    }

    fn draw_tasks(&mut self) -> Vec<Task> {
        let mut tasks = Vec::new();
        for writer in WRITERS {
            self.change_files(writer);
            match self.dice.below(10) {
                0..=5 => tasks.push(Task::BackUp(writer)),
                6 => tasks.push(Task::BackUpAndDie { writer, milliseconds: self.dice.below(6000) }),
                _ => {}
            }
        }
        tasks.extend(self.dice.pick(&[
            Task::Prune,
            Task::Verify,
            Task::ResticBackup,
            Task::ResticPrune,
            Task::ResticPrune,
        ]));
        tasks
    }

    fn step(&mut self, tasks: &[Task], spread_milliseconds: u64) {
        let cluster = self.cluster;
        self.bucket.set(if self.dice.below(2) == 0 { Mood::Flaky } else { Mood::Good });
        std::thread::scope(|scope| {
            for task in tasks {
                let delay = self.dice.below(spread_milliseconds + 1);
                scope.spawn(move || task.run(cluster, delay));
            }
        });
        self.bucket.set(Mood::Good);
        let list = cluster.sh(&format!("on router stead backup --list {REPOSITORY}")).ok();
        for writer in WRITERS {
            let has_finished = tasks.iter().any(|task| matches!(task, Task::BackUp(own) if *own == writer));
            self.check_backups_of(writer, &list, has_finished);
        }
        cluster.sh(&format!("{RESTIC} unlock && {RESTIC} check --no-lock --read-data")).says("no errors were found");
    }

    fn check_backups_of(&mut self, writer: Writer, list: &str, has_finished: bool) {
        let cluster = self.cluster;
        let rows = list.lines().filter(|row| row.contains(&format!("| {}/", writer.machine)));
        let listed: Vec<String> = rows.map(|row| row.split_whitespace().nth(3).unwrap().to_owned()).collect();
        let written = self.written.entry(writer).or_default();
        let new = listed.last().filter(|id| !written.contains(id));
        if let Some(id) = new {
            written.push(id.clone());
            self.recorded.insert(id.clone(), cluster.sh(&describe(writer.directory)).ok());
        }
        let kept = &written[written.len().saturating_sub(KEEP)..];
        assert!(listed.ends_with(kept), "{writer:?} has lost one of {kept:?}\n{list}");
        assert!(!has_finished || new.is_some() && listed == kept, "{writer:?} should have just {kept:?}\n{list}");
        std::thread::scope(|scope| {
            for id in &listed {
                let recorded = &self.recorded[id];
                let restore = format!(
                    "on router stead restore {REPOSITORY} --backup {id} --data-dir {id} && ({}) && rm -r {id}",
                    describe(id)
                );
                scope.spawn(move || assert_eq!(cluster.sh(&restore).ok(), *recorded, "backup {id}"));
            }
        });
    }

    fn start(&self, writer: Writer) {
        self.cluster.sh(&writer.up()).ok();
        let name = format!("annotate --overwrite namespace kube-system stead.local/cluster-name={}", writer.machine);
        self.cluster.sh(&writer.kubectl(&name)).ok();
    }

    fn make_volume(&self, writer: Writer) {
        let mut claim = crate::sets::claim("data");
        claim["apiVersion"] = json!("v1");
        claim["kind"] = json!("PersistentVolumeClaim");
        let main = json!({"name": "main", "image": "stead.local/demo:1", "command": ["sleep", "0"], "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "first"}, "spec": {"restartPolicy": "Never",
            "containers": [main], "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}});
        self.cluster.feed(&writer.kubectl("create -f -"), &format!("{claim}{pod}")).ok();
        self.cluster.eventually(&writer.kubectl("get pod first | grep Completed"));
        self.cluster
            .sh(&format!("cd {}/nodes/*/volumes/pvc-* && mkdir empty && hostname > always", writer.directory))
            .ok();
    }
}

#[test]
fn every_listed_backup_can_be_restored() {
    let setting = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let site = Site::without_cluster("repository-model");
    let cluster = &site.cluster;
    let bucket = &Bucket::start(&site);
    let dice = Dice(setting("STEAD_MODEL_SEED").unwrap_or(0));
    let mut run = Run { cluster, bucket, dice, written: BTreeMap::new(), recorded: BTreeMap::new() };
    cluster.sh("mkdir pool; for name in $(seq 0 15); do head -c 50000 /dev/urandom > pool/$name; done").ok();
    for writer in [PRODUCTION, STAGING] {
        run.start(writer);
        run.make_volume(writer);
    }
    // Both try to create the repository.
    run.step(&[Task::BackUp(PRODUCTION), Task::BackUp(STAGING)], 0);
    let forger = Forger::new(cluster);
    forger.make_key_cheap();
    cluster.sh(&TWIN.stead(&format!("restore {REPOSITORY} --cluster {}", PRODUCTION.machine))).ok();
    run.start(TWIN);

    for step in 0..setting("STEAD_REPOSITORY_STEPS").unwrap_or(STEPS) {
        if run.dice.below(3) > 0 {
            forger.pass_a_day();
        }
        let tasks = run.draw_tasks();
        println!("step {step}: {tasks:?}");
        run.step(&tasks, 1500);
    }
}
