//! Each recipe of `examples/databases` goes the whole way on three machines, with the real program and MinIO.
//!
//! The script `databases/NAME` is `trial` in the image. `trial write ROUND` prints each write that was acknowledged,
//! `trial list` prints what the database has, and `trial drop` removes that.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Instant;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::bucket::Bucket;
use crate::cluster::{Cluster, repository};
use crate::processor::Processor;
use crate::site::Site;
use crate::{debian, images, install, text};

const URL: &str = "s3://backups/site";
/// Six members of Cassandra take minutes to start on two processors.
const STEP_SECONDS_MAX: &str = "600";

struct Recipe {
    name: &'static str,
    image: &'static str,
    packages: &'static [&'static str],
}

struct Write {
    value: String,
    /// A moment after it was acknowledged.
    time: Timestamp,
}

struct Trial<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    image: &'static str,
    archive: PathBuf,
    begun: Instant,
    round: u32,
    writer: Option<Child>,
    /// Those of earlier rounds, without those that a restore was allowed to lose.
    writes: Vec<Write>,
}

fn make_image(cluster: &Cluster, recipe: &Recipe) -> PathBuf {
    let sources = repository().join("crates/stead/tests/system/databases");
    let script = sources.join("install.sh");
    let tree = install::installed(recipe.name, &script, |place| {
        fs::create_dir_all(place).unwrap();
        install::run(Command::new("bash").arg(&script).arg(recipe.name).current_dir(place));
    });
    let programs = cluster.dir.join("programs");
    fs::create_dir(&programs).unwrap();
    fs::copy(sources.join(recipe.name), programs.join("trial")).unwrap();
    let path = format!("PATH={}/bin:/usr/local/bin:/usr/bin:/usr/share/zookeeper/bin", images::postgres_home());
    let signal = if recipe.name == "postgres" { "SIGINT" } else { "SIGTERM" };
    let settings = json!({"Env": [path, "LANG=C.UTF-8"], "StopSignal": signal});
    let trees = [(&*tree, "."), (&*programs, "usr/local/bin")];
    debian::archive_with(&cluster.dir, &[recipe.image], recipe.packages, &trees, settings)
}

impl Trial<'_> {
    /// Runs commands as the owner types them on the server.
    #[track_caller]
    fn run(&self, commands: &str) -> String {
        let script = format!("set -e -o pipefail; stead() {{ on server stead \"$@\" --data-dir data; }}\n{commands}");
        let output = self.cluster.shell_within(STEP_SECONDS_MAX, &script).output().unwrap();
        let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        assert!(output.status.success(), "{commands}\n{out}\n{err}\n{}", self.troubles());
        out
    }

    fn troubles(&self) -> String {
        let logs = "for pod in $(kubectl -n db get pods -o name); do kubectl -n db logs $pod --all-containers --prefix --tail 30; done";
        self.cluster
            .sh(&format!("kubectl -n db get pods -o wide; stead status --data-dir data; tail writer.log; {logs}"))
            .to_string()
    }

    #[track_caller]
    fn until(&self, condition: &str) -> String {
        self.run(&format!("until {condition}; do sleep 2; done"))
    }

    fn tell(&self, text: &str) {
        println!("{} {:4} s: {text}", self.name, self.begun.elapsed().as_secs());
    }

    /// Types the commands under a heading of the recipe's page.
    fn follow(&self, heading: &str) {
        self.tell(heading);
        let page =
            fs::read_to_string(repository().join(format!("examples/databases/{}/README.md", self.name))).unwrap();
        let section = page.split("\n## ").find(|section| section.starts_with(heading)).expect("the page has it");
        for step in text::steps(section) {
            self.run(&step.command);
        }
    }

    fn load_image(&self, data_dir: &str) {
        self.run(&format!("command stead image load {} --data-dir {data_dir}", self.archive.display()));
    }

    fn await_members(&self) {
        self.until(&format!(
            "[ $(kubectl -n db get pods -l app={} --no-headers | grep -cP ' (\\d)/\\1 +Running') = 3 ]",
            self.name
        ));
    }

    fn start_writer(&mut self) {
        self.round += 1;
        let container = json!({"name": "writer", "image": self.image, "command": ["sleep", "9999"],
            "envFrom": [{"secretRef": {"name": self.name, "optional": true}}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "writer", "namespace": "db"},
            "spec": {"nodeName": "node-0", "terminationGracePeriodSeconds": 0, "containers": [container]}});
        self.cluster.apply(&pod.to_string());
        self.until("kubectl -n db exec writer -- true");
        self.run(": > acknowledged");
        let write = format!("kubectl -n db exec writer -- trial write {} 2> writer.log", self.round);
        let stamp = "while read -r value; do echo \"$value ${EPOCHREALTIME/./}\"; done >> acknowledged";
        self.writer = Some(self.cluster.shell_within("3600", &format!("{write} | {stamp}")).spawn().unwrap());
        self.writes_on();
    }

    #[track_caller]
    fn writes_on(&self) {
        self.run(
            "before=$(wc -l < acknowledged); until [ $(wc -l < acknowledged) -gt $((before + 10)) ]; do sleep 1; done",
        );
    }

    fn writes_of_round(&self) -> Vec<Write> {
        let text = fs::read_to_string(self.cluster.dir.join("acknowledged")).unwrap();
        let write = |line: &str| {
            let (value, time) = line.strip_suffix('\n')?.split_once(' ')?;
            Some(Write { value: value.into(), time: Timestamp::from_microsecond(time.parse().ok()?).ok()? })
        };
        text.split_inclusive('\n').filter_map(write).collect()
    }

    fn stop_writer(&mut self) {
        self.run("kubectl -n db delete pod writer");
        self.writer.take().unwrap().wait().unwrap();
        self.writes.append(&mut self.writes_of_round());
    }

    /// What the database has, once it answers. `kubectl` may name a context.
    fn values(&self, kubectl: &str) -> BTreeSet<String> {
        self.until(&format!(
            "{kubectl} -n db exec {}-1 -- trial list > values && grep -q '[0-9]\\.[0-9]' values",
            self.name
        ));
        self.run("cat values").split_whitespace().map(str::to_owned).collect()
    }

    /// Fails if a write from before this time is missing. The later ones that are missing are given up.
    #[track_caller]
    fn count(&mut self, after: &str, promised: Timestamp) {
        self.await_members();
        let values = self.values("kubectl");
        let lost = Vec::from_iter(self.writes.extract_if(.., |write| !values.contains(&write.value)));
        let broken = Vec::from_iter(lost.iter().filter(|write| write.time < promised).map(|write| &write.value));
        assert!(broken.is_empty(), "after {after}, these are missing: {broken:?}\n{}", self.troubles());
        self.tell(&format!(
            "after {after}, {} writes are there, and {} later ones are lost",
            self.writes.len(),
            lost.len()
        ));
    }

    fn kill_roll_and_drain(&self) {
        let name = self.name;
        let is_spread = format!(
            "[ $(kubectl -n db get pods -l app={name} -o jsonpath='{{..nodeName}}' | xargs -n 1 | sort -u | wc -l) = 3 ]"
        );
        for commands in [
            format!("kubectl -n db delete pod {name}-0 --force --grace-period 0"),
            format!("kubectl -n db rollout restart sts/{name}; kubectl -n db rollout status sts/{name}"),
            "kubectl drain far --ignore-daemonsets".into(),
            format!("kubectl uncordon far; until {is_spread}; do sleep 2; done"),
        ] {
            self.tell(&commands);
            self.run(&commands);
            self.await_members();
            self.writes_on();
        }
    }

    fn open_sandbox(&self) {
        self.tell("sandbox");
        let before = self.writes_of_round();
        self.run(&format!("stead sandbox create copy sts/{} -n db", self.name));
        self.until("kubectl --context sandbox-copy -n db wait pods --all --for condition=Ready");
        let values = self.values("kubectl --context sandbox-copy");
        assert!(before.iter().all(|write| values.contains(&write.value)), "the sandbox lacks writes");
        self.run(&format!(
            "kubectl --context sandbox-copy -n db exec {}-1 -- trial drop; stead sandbox delete copy",
            self.name
        ));
        self.writes_on();
    }

    /// Backs up under load, reads the promise, causes the loss, and types what Stead prints.
    fn lose(&mut self, what: &str, hazard: &str, cause: impl Fn(&Trial)) {
        self.start_writer();
        self.run(&format!("stead backup sts/{} -n db", self.name));
        self.writes_on();
        self.stop_writer();
        let status: Value = serde_json::from_str(&self.run("stead status -o json")).unwrap();
        let verdicts = status["safety"][0]["verdicts"].as_array().unwrap();
        let promise = verdicts.iter().find(|verdict| verdict["hazard"] == hazard).unwrap();
        assert_eq!(promise["outcome"], "FromCopy", "{promise}");
        cause(self);
        let command = promise["command"].as_str().unwrap().replace("URL", URL).replace("FILE", "bucket.env");
        let plan = self.run(&format!("{command} --dry-run"));
        self.run(&format!("on server {}", plan.lines().last().unwrap()));
        if plan.contains("use `stead image load`") {
            self.load_image("data");
        }
        self.count(&format!("the loss of {what}"), promise["asOf"].as_str().unwrap().parse().unwrap());
    }
}

impl Drop for Trial<'_> {
    fn drop(&mut self) {
        if let Some(mut writer) = self.writer.take() {
            self.cluster.sh("kubectl -n db delete pod writer --request-timeout 20s");
            let _ = writer.kill().and_then(|()| writer.wait());
        }
    }
}

fn go_the_whole_way(recipe: &Recipe) {
    let Recipe { name, image, .. } = *recipe;
    let _processor = Processor::take();
    let site = Site::up(name);
    let cluster = &site.cluster;
    let _bucket = Bucket::start(&site);
    let archive = make_image(cluster, recipe);
    let mut trial =
        Trial { cluster, name, image, archive, begun: Instant::now(), round: 0, writer: None, writes: Vec::new() };
    ["data", "near", "far"].iter().for_each(|data_dir| trial.load_image(data_dir));
    trial.run(&format!("ln -s {}/examples .", repository().display()));
    trial.run(&format!("stead repository add offsite {URL} --credentials bucket.env"));
    trial.follow("Run");
    trial.start_writer();
    trial.kill_roll_and_drain();
    trial.follow("Protect");
    trial.until("kubectl -n db get setbackups -o yaml | grep -E 'storedDrillResult|drillError'");
    assert!(trial.run("stead backups -n db").contains(" passed "), "{}", trial.troubles());
    // Further drills would only take the processors.
    trial.run(&format!(
        "kubectl -n db patch setbackup {name}-offsite --type merge -p '{}'",
        json!({"spec": {"schedule": "@yearly"}})
    ));
    trial.open_sandbox();
    trial.follow("Replace a member");
    trial.writes_on();
    trial.stop_writer();
    trial.count("a kill, a rollout, a drain and the loss of a volume", Timestamp::MAX);

    trial.lose("the table", "Delete", |trial| drop(trial.run(&format!("kubectl -n db exec {name}-1 -- trial drop"))));
    trial.lose("the namespace", "Delete", |trial| drop(trial.run("kubectl delete namespace db")));
    trial.lose("the site", "LostSite", |trial| {
        trial.run(
            "for machine in near far; do on $machine stead delete --yes --data-dir $machine; done; stead delete --yes",
        );
    });
    trial.start_writer();
    trial.tell("it takes writes again");
}

#[test]
fn postgres() {
    go_the_whole_way(&Recipe { name: "postgres", image: "postgres:15", packages: &["postgresql"] });
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn redis() {
    go_the_whole_way(&Recipe { name: "redis", image: "redis:7.2", packages: &["redis-server", "findutils"] });
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn zookeeper() {
    go_the_whole_way(&Recipe {
        name: "zookeeper",
        image: "zookeeper:3.8",
        packages: &["zookeeper", "default-jre-headless"],
    });
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn mongo() {
    go_the_whole_way(&Recipe { name: "mongo", image: "mongo:8", packages: &["nodejs"] });
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn kafka() {
    go_the_whole_way(&Recipe { name: "kafka", image: "apache/kafka:4.1.1", packages: &["default-jre-headless"] });
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn cassandra() {
    go_the_whole_way(&Recipe {
        name: "cassandra",
        image: "cassandra:5.0",
        packages: &["default-jre-headless", "python3"],
    });
}
