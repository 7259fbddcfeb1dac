//! Silence means that all is well, on three real servers. Each round draws a fault and checks two things: the backups
//! that it stops are reported (Reported), and after it all work resumes and all problems end by themselves (Resumed).

use jiff::Timestamp;
use serde_json::json;

use crate::cluster::Cluster;
use crate::data_model::Dice;
use crate::rack::{Rack, SERVERS};
use crate::sets;

/// A backup is due each minute and may be two minutes late. The rest allows for a busy machine.
const REPORTED_WITHIN_SECONDS: u64 = 270;
/// This is longer than the longest deadline.
const RESUMED_WITHIN_SECONDS: u64 = 720;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    FrozenDisk,
    FrozenRepository,
    StoppedServer,
    CutCable,
    KilledServer,
}

const FAULTS: [Fault; 5] =
    [Fault::FrozenDisk, Fault::FrozenRepository, Fault::StoppedServer, Fault::CutCable, Fault::KilledServer];

impl Fault {
    fn begin(self, machine: &str) -> String {
        let find_server = format!("stead status --data-dir {machine} | grep -oP 'pid \\K\\d+' > pid");
        match self {
            Fault::FrozenDisk => format!("fsfreeze --freeze mnt-{machine}"),
            Fault::FrozenRepository => "fsfreeze --freeze mnt-backups".into(),
            Fault::StoppedServer => format!("{find_server} && kill -STOP $(cat pid)"),
            Fault::CutCable => format!("on switch ip link set to-{machine} nomaster"),
            Fault::KilledServer => format!("{find_server} && kill -KILL $(cat pid)"),
        }
    }

    fn end(self, machine: &str) -> String {
        match self {
            Fault::FrozenDisk => format!("fsfreeze --unfreeze mnt-{machine}"),
            Fault::FrozenRepository => "fsfreeze --unfreeze mnt-backups".into(),
            Fault::StoppedServer => "kill -CONT $(cat pid)".into(),
            Fault::CutCable => format!("on switch ip link set to-{machine} master lan"),
            // This is the part of systemd.
            Fault::KilledServer => format!("on {machine} stead up --data-dir {machine}"),
        }
    }
}

/// Ends its fault when it is dropped, also after a failure.
struct Ongoing<'a> {
    cluster: &'a Cluster,
    end: String,
}

impl Drop for Ongoing<'_> {
    fn drop(&mut self) {
        self.cluster.sh(&self.end);
    }
}

/// The servers have to be deleted before their disks are unmounted.
struct Disks<'a>(&'a Cluster);

impl Drop for Disks<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.0.sh("for m in a b c; do stead status --data-dir $m; tail -n 25 $m/stead.log; done"));
        }
        self.0.sh("for m in c b a; do on $m stead down --grace-period 0 --data-dir $m; done");
        self.0.sh("for m in c b a; do on $m stead delete --yes --data-dir $m; done; umount mnt-*");
    }
}

#[track_caller]
pub fn within(cluster: &Cluster, seconds: u64, rule: &str, condition: &str) {
    let wait = format!("until {condition}; do sleep 3; done >/dev/null 2>&1");
    let status = cluster.shell_within(&seconds.to_string(), &wait).status().unwrap();
    assert!(status.success(), "{rule}: {}", cluster.sh(condition));
}

fn has_backup_since(machine: &str, time: Timestamp) -> String {
    let last = format!("kubectl get setbackup db-{machine} -o jsonpath={{.status.lastSuccessfulTime}}");
    format!("[[ $({last}) > {time:.0} ]]")
}

/// Each server has a disk, and on it a set that is backed up each minute.
fn set_up(rack: &Rack) {
    let cluster = &rack.cluster;
    for disk in ["a", "b", "c", "backups"] {
        let image = format!("{disk}.img");
        cluster.sh(&format!("mkdir mnt-{disk} && truncate -s 3G {image} && mkfs.ext4 -q {image}")).ok();
        cluster.sh(&format!("mount {image} mnt-{disk}")).ok();
    }
    let invitation = cluster.sh(&rack.up("a", "--ha --node-name a")).ok();
    rack.join("b", &invitation);
    rack.join("c", &invitation);
    cluster.sh("on a stead repository add nas local:$PWD/mnt-backups/site --data-dir a").ok();
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "ssd"},
        "provisioner": "stead.local/directory", "parameters": {"disk": "ssd"}, "volumeBindingMode": "WaitForFirstConsumer"});
    cluster.apply(&class.to_string());
    for machine in SERVERS {
        cluster.sh(&format!("stead disk add ssd $PWD/mnt-{machine} --data-dir {machine}")).ok();
        let name = format!("db-{machine}");
        let mut claim = sets::claim("data");
        claim["spec"]["storageClassName"] = json!("ssd");
        let main = json!({"name": "main", "image": "stead.local/demo:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            "command": ["sh", "-c", "while sleep 5; do echo row >> /data/rows; done"]});
        let pod = json!({"nodeSelector": {"kubernetes.io/hostname": machine}, "terminationGracePeriodSeconds": 0, "containers": [main]});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"clusterIP": "None", "selector": {"app": name}}});
        cluster.apply(&service.to_string());
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name},
            "spec": {"serviceName": name, "selector": {"matchLabels": {"app": name}}, "volumeClaimTemplates": [claim],
                "template": {"metadata": {"labels": {"app": name}}, "spec": pod}}});
        sets::roll_out(cluster, &set);
        let schedule = json!({"apiVersion": "stead.local/v1", "kind": "SetBackup", "metadata": {"name": name},
            "spec": {"statefulSet": name, "repository": "nas", "schedule": "* * * * *", "keep": 2}});
        cluster.apply(&schedule.to_string());
    }
}

fn all_resumes(cluster: &Cluster) {
    let now = Timestamp::now();
    let mut conditions = Vec::new();
    for machine in SERVERS {
        conditions.push(has_backup_since(machine, now));
        conditions.push(format!("stead status --check --data-dir {machine}"));
    }
    within(cluster, RESUMED_WITHIN_SECONDS, "Resumed", &conditions.join(" && "));
}

#[test]
#[ignore = "takes about five minutes for each fault"]
fn stopped_backups_are_reported_and_resume_under_random_faults() {
    let setting = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let mut dice = Dice(setting("STEAD_MODEL_SEED").unwrap_or(0));
    let rack = Rack::bare("silence");
    let cluster = &rack.cluster;
    let _disks = Disks(cluster);
    set_up(&rack);
    all_resumes(cluster);

    // Each fault comes once before any comes again.
    let mut coming = Vec::new();
    for _ in 0..setting("STEAD_FAULTS").unwrap_or(FAULTS.len() as u64) {
        if coming.is_empty() {
            coming.extend(FAULTS);
        }
        let fault = coming.swap_remove(dice.below(coming.len() as u64) as usize);
        let index = dice.below(SERVERS.len() as u64) as usize;
        let machine = SERVERS[index];
        let witness = SERVERS[(index + 1) % SERVERS.len()];
        println!("{fault:?} on {machine}");
        rack.ask(witness);
        let ongoing = Ongoing { cluster, end: fault.end(machine) };
        cluster.sh(&fault.begin(machine)).ok();

        let is_named = format!(r#"jq -e 'any(.findings[]; .kind == "SetBackup" and .name == "db-{machine}")' status"#);
        let is_reported = format!("! stead status --check -o json --data-dir {witness} > status && {is_named}");
        within(cluster, REPORTED_WITHIN_SECONDS, "Reported", &is_reported);
        if fault != Fault::FrozenRepository {
            let goes_on = has_backup_since(witness, Timestamp::now());
            within(cluster, REPORTED_WITHIN_SECONDS, "what hangs, hangs alone", &goes_on);
        }
        drop(ongoing);
        all_resumes(cluster);
    }
}
