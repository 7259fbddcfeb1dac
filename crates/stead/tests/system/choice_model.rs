//! Random backups, restores, recoveries and choices between two copies of a volume, and restores of older objects.
//!
//! Each step adds a line to a file on the volume, so the file tells the history of its data. The oracle: the pod has
//! the data that its owner has last chosen, and a restore takes the newest backup from which that data has grown.

use serde_json::json;

use crate::cluster::Cluster;
use crate::data_model::Dice;
use crate::sets;

const STEPS: u64 = 12;
const NODES: [&str; 2] = ["node-0", "node-1"];

#[derive(Clone)]
struct Backup {
    name: String,
    lines: String,
}

struct Run<'a> {
    cluster: &'a Cluster,
    dice: Dice,
    volume: String,
    /// The index of the node with the copy in use.
    home: usize,
    lines: String,
    /// The lines of the copy on the other node.
    rival: Option<String>,
    backups: Vec<Backup>,
    archives: Vec<String>,
}

impl Run<'_> {
    fn directory(&self, node: usize) -> String {
        format!("data/nodes/{}/volumes/{}", NODES[node], self.volume)
    }

    fn await_pod(&self) {
        let running = format!("kubectl get pod db-0 -o wide | grep '1/1 .* Running .* {} '", NODES[self.home]);
        self.cluster.eventually(&format!("{running} && kubectl exec db-0 -- true"));
        assert_eq!(self.cluster.kubectl("exec db-0 -- cat /data/lines").ok(), self.lines);
    }

    fn write(&mut self, step: u64) {
        self.cluster.kubectl(&format!("exec db-0 -- sh -c 'echo {step} >> /data/lines'")).ok();
        self.lines += &format!("{step}\n");
    }

    fn backup_names(&self) -> Vec<String> {
        let listed = self.cluster.stead("backup --list").ok();
        listed
            .lines()
            .filter(|line| line.contains("set default/db"))
            .map(|line| line.split_whitespace().nth(1).unwrap().into())
            .collect()
    }

    fn back_up(&mut self) {
        self.cluster.stead("backup sts/db --to disk").ok();
        let name = self.backup_names().into_iter().find(|name| self.backups.iter().all(|known| known.name != *name));
        self.backups.push(Backup { name: name.unwrap(), lines: self.lines.clone() });
    }

    fn save_objects(&mut self) {
        let file = format!("objects-{}.tar", self.archives.len());
        self.cluster.stead(&format!("backup {file}")).ok();
        self.archives.push(file);
    }

    fn best_backup(&self) -> &Backup {
        self.backups.iter().rfind(|backup| self.lines.starts_with(&backup.lines)).unwrap()
    }

    fn restore_backup(&mut self) {
        let backup = self.dice.pick(&self.backups).unwrap();
        println!("  to {}", backup.name);
        self.cluster.stead(&format!("restore sts/db --backup {} --no-undo --yes", backup.name)).ok();
        self.lines = backup.lines;
    }

    /// All copies are lost. After a recovery onto the other node, the one that was in use comes back.
    fn recover(&mut self, onto: usize) {
        let lost = self.directory(self.home);
        let rival = self.directory(1 - self.home);
        self.cluster.sh(&format!("stead down --data-dir data && rm -rf lost {rival} && mv {lost} lost")).ok();
        self.rival = None;
        self.cluster.start("").ok();
        let recover = format!("stead recover --onto {} --yes --data-dir data", NODES[onto]);
        self.cluster.eventually(&format!("{recover} | grep 'done: restore claim'"));
        let restored = self.best_backup().lines.clone();
        let earlier = std::mem::replace(&mut self.lines, restored);
        if onto != self.home {
            self.cluster.sh(&format!("stead down --data-dir data && mv lost {lost}")).ok();
            self.cluster.start("").ok();
            self.home = onto;
            self.rival = Some(earlier);
        }
    }

    fn adopt(&self, node: usize) -> String {
        format!("stead volume adopt {} --node {} --data-dir data", self.volume, NODES[node])
    }

    /// The command may be killed, and is then not repeated.
    fn change_copy(&mut self) {
        let other = 1 - self.home;
        if self.dice.below(2) == 0 {
            self.cluster.eventually(&self.adopt(other));
        } else {
            let milliseconds = 1 + self.dice.below(60);
            println!("  killed after {milliseconds} ms");
            self.cluster.sh(&format!("timeout -s KILL 0.{milliseconds:03} {}", self.adopt(other)));
            self.cluster.eventually("! kubectl get pv -o json | grep adopt-copy\\\":\\ \\\"");
            if self.cluster.value(&format!("pv {}", self.volume), "{..values[0]}").trim() != NODES[other] {
                return;
            }
        }
        self.home = other;
        std::mem::swap(&mut self.lines, self.rival.as_mut().unwrap());
    }

    fn restore_objects(&mut self) {
        let archive = self.dice.pick(&self.archives).unwrap();
        println!("  of {archive}");
        self.cluster.stead("down").ok();
        self.cluster.stead(&format!("restore {archive} --keep-volumes")).ok();
        self.cluster.start("").ok();
        self.cluster.stead("repository take-over").ok();
        let is_asked = "stead status --data-dir data | grep '^problem.*volume adopt'";
        self.cluster.eventually(&format!("kubectl exec db-0 -- true || {is_asked}"));
        let question = self.cluster.sh(is_asked);
        if question.code == 0 {
            assert!(!question.out.contains(&format!("on node {} was given up", NODES[self.home])), "{question}");
            self.cluster.sh(&self.adopt(self.home)).ok();
        }
    }

    fn check_plan(&self) {
        let plan = self.cluster.stead("restore sts/db --dry-run").ok();
        let step = plan.lines().find(|line| line.contains("replace the files of")).unwrap_or_default();
        assert!(step.contains(&self.best_backup().name), "not {}: {plan}", self.best_backup().name);
    }
}

#[test]
fn a_restore_takes_the_history_that_was_chosen() {
    let setting = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let cluster = &sets::cluster("choices", 2);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    sets::roll_out(cluster, &set);
    cluster.sh("RESTIC_PASSWORD=x stead repository add disk local:$PWD/restic --data-dir data").ok();
    let node = cluster.value("pod db-0", "{.spec.nodeName}");
    let mut run = Run {
        cluster,
        dice: Dice(setting("STEAD_MODEL_SEED").unwrap_or(4)),
        volume: cluster.value("pvc data-db-0", "{.spec.volumeName}"),
        home: NODES.iter().position(|one| *one == node).unwrap(),
        lines: String::new(),
        rival: None,
        backups: Vec::new(),
        archives: Vec::new(),
    };
    run.write(0);
    run.back_up();
    run.save_objects();
    for step in 1..=setting("STEAD_MODEL_STEPS").map_or(STEPS, |steps| steps.min(100)) {
        let drawn = run.dice.below(10);
        println!("step {step}: {drawn} on {}", NODES[run.home]);
        match drawn {
            0 => run.save_objects(),
            1 => run.restore_backup(),
            2 => run.recover(run.home),
            3..=5 if run.rival.is_none() => run.recover(1 - run.home),
            3..=5 => run.change_copy(),
            6 | 7 => run.restore_objects(),
            _ => {}
        }
        run.await_pod();
        run.check_plan();
        run.write(step);
        if run.dice.below(3) > 0 {
            run.back_up();
        }
    }
}
