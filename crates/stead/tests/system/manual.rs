//! Runs the commands of the tutorial, the runbooks and the page on point-in-time recovery, and compares their output.

use std::fs;
use std::path::PathBuf;

use crate::cluster::repository;
use crate::images::{self, Image};
use crate::rack::Rack;
use crate::text::{difference, steps};

/// The pages write this where the reader pastes the command that a server has printed.
const JOIN: &str = "stead join --server ADDRESS --token TOKEN --ca-hash HASH";
const VERIFY: &str = "Verify the data";
const STEP_SECONDS_MAX: &str = "330";

/// A section of the runbooks, with the command that causes its loss.
struct Mishap {
    heading: &'static str,
    cause: &'static str,
}

const MISHAPS: [Mishap; 4] = [
    Mishap {
        heading: "Data was deleted or overwritten",
        cause: "kubectl -n shop exec db-0 -- psql -c 'drop table orders'",
    },
    Mishap { heading: "The disk of a volume is lost", cause: "stead down; rm -r a/nodes/*/volumes/pvc-*; stead up" },
    Mishap { heading: "The store is damaged or missing", cause: "stead down; rm -r a/store" },
    Mishap { heading: "A namespace was deleted", cause: "kubectl delete namespace shop" },
];

/// A section of the runbooks, with the machines that are destroyed before it.
struct Disaster {
    heading: &'static str,
    lost: &'static [&'static str],
}

const DISASTERS: [Disaster; 3] = [
    Disaster { heading: "A machine is lost", lost: &["c"] },
    Disaster { heading: "Two of three servers are lost", lost: &["b", "c"] },
    Disaster { heading: "All machines are lost", lost: &["a"] },
];

struct Reader {
    rack: Rack,
    image: PathBuf,
    /// The last join command that a server has printed.
    invitation: String,
    /// A run takes minutes, so it reports all wrong output at its end.
    differences: Vec<String>,
}

impl Reader {
    fn new(name: &str, image: &Image) -> Reader {
        let rack = Rack::bare(name);
        // The rack wraps kubectl. A reader has the plain one, with the kubeconfig that Stead has written for them.
        rack.cluster.sh("mkdir backups plain && ln -s $(type -ap kubectl | sed -n 2p) plain/kubectl").ok();
        let image = images::archive(&rack.cluster.dir, image);
        Reader { rack, image, invitation: String::new(), differences: Vec::new() }
    }

    /// Runs commands on a machine, and returns what they print as it would be with the paths of the manual.
    fn run(&self, machine: &str, commands: &str) -> String {
        let cluster = &self.rack.cluster;
        let home = cluster.dir.display();
        let backups = format!("{home}/backups");
        let commands = commands
            .replace(JOIN, &self.invitation)
            // A restore reports on standard error.
            .replace("stead restore", "2>&1 stead restore")
            .replace("/mnt/backups", &backups)
            .replace("--before 14:05", &format!("--before {}", jiff::Timestamp::now()))
            .replace("stead up", "stead up --eviction-hard 'nodefs.available<10Mi'");
        fs::write(cluster.dir.join("step"), format!("hostname {machine}\n{commands}")).unwrap();
        let shell = format!(
            "PATH={home}/plain:$PATH STEAD_DATA_DIR={home}/{machine} KUBECONFIG={home}/{machine}.config \
             on {machine} unshare --uts bash -e step"
        );
        let output = cluster.shell_within(STEP_SECONDS_MAX, &shell).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        println!("{commands}\n{printed}{}", String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{commands}: {}", output.status);
        printed.replace(&backups, "/mnt/backups").replace(&format!(" --data-dir {home}/{machine}"), "")
    }

    fn follow(&mut self, markdown: &str) {
        let steps = steps(markdown);
        assert!(!steps.is_empty(), "there are no commands in {markdown}");
        for step in steps {
            let machine = step.command.lines().find_map(|line| line.strip_prefix("# on ")).unwrap_or("a");
            let settings = self.rack.cluster.dir.join(machine).join("cluster.json");
            let was_empty = !settings.exists();
            self.rack.connect(machine, true);
            let printed = self.run(machine, &step.command);
            if let Some(line) = printed.lines().find(|line| line.starts_with("stead join --server")) {
                self.invitation = line.to_owned();
            }
            if let Some(expected) = &step.output {
                self.differences.extend(difference(expected, &printed));
            }
            if was_empty && settings.exists() {
                self.load_image(machine);
            }
        }
    }

    fn recover(&mut self, heading: &str) {
        let section = runbook(heading);
        self.follow(&section);
        let server = section.lines().find_map(|line| line.trim().strip_prefix("# on ")).unwrap();
        self.follow(&runbook(VERIFY).replace("```sh\n", &format!("```sh\n# on {server}\n")));
    }

    /// The machines reach no registry.
    fn load_image(&self, machine: &str) {
        self.run(machine, &format!("stead image load {}", self.image.display()));
    }

    /// Each machine stays off until a step uses it as a new one.
    fn destroy(&self, machines: &[&str]) {
        for machine in machines {
            self.rack.power_off(machine);
        }
        for machine in machines {
            self.run(machine, "stead delete");
        }
    }

    fn finish(self) {
        assert!(self.differences.is_empty(), "{}", self.differences.join("\n"));
    }
}

fn page(name: &str) -> String {
    fs::read_to_string(repository().join("docs").join(name)).unwrap()
}

fn runbook(heading: &str) -> String {
    let page = page("runbooks.md");
    page.split("\n## ").find(|section| section.starts_with(heading)).expect(heading).to_owned()
}

#[test]
fn each_runbook_has_a_test() {
    for heading in page("runbooks.md").lines().filter_map(|line| line.strip_prefix("## ")) {
        let is_mishap = MISHAPS.iter().any(|mishap| mishap.heading == heading);
        assert!(
            is_mishap || heading == VERIFY || DISASTERS.iter().any(|disaster| disaster.heading == heading),
            "{heading}"
        );
    }
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn the_tutorial_leads_to_three_machines_whose_loss_is_recovered() {
    let mut reader = Reader::new("tutorial", &images::postgres_with_entry_point("postgres:15"));
    reader.follow(&page("tutorial.md"));
    for disaster in DISASTERS {
        reader.destroy(disaster.lost);
        reader.recover(disaster.heading);
    }
    reader.finish();
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn one_machine_recovers_by_the_runbooks() {
    let mut reader = Reader::new("runbooks", &images::postgres_with_entry_point("postgres:15"));
    let tutorial = page("tutorial.md");
    let (on_one_machine, _) = tutorial.split_once("## 4. Add two machines").unwrap();
    reader.follow(on_one_machine);
    for mishap in MISHAPS {
        reader.run("a", mishap.cause);
        reader.recover(mishap.heading);
    }
    reader.finish();
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn the_readme_gets_a_table_back() {
    let mut reader = Reader::new("front-page", &images::postgres_with_entry_point("postgres:15"));
    reader.follow(page("tutorial.md").split_once("stead protect").unwrap().0);
    reader.follow(page("../README.md").split_once("## Start").unwrap().0);
    reader.finish();
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn postgres_goes_back_to_a_point_in_time() {
    let image = images::postgres_with("postgres-pgbackrest:15", &["/usr/bin/pgbackrest"]);
    let mut reader = Reader::new("point-in-time", &image);
    reader.run("a", "stead up");
    reader.load_image("a");
    reader.follow(&page("point-in-time.md"));
    reader.finish();
}
