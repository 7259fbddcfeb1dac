//! A real kubelet is the oracle: the same pods run on both sides, and see the same.
//!
//! `STEAD_PODS` sets the number of pods, and `STEAD_POD_SEED` the seed of the first.

mod facts;
mod known;
mod migration;
mod pods;
mod sides;
mod speed;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use facts::Facts;
use pods::Drawn;
use serde_json::json;
use sides::Side;

/// Their processor requests fit a machine with two cores.
const PODS_AT_ONCE: usize = 10;
/// cAdvisor looks for cgroups that it has missed once a minute.
const NODES_SETTLE: Duration = Duration::from_secs(90);

#[test]
fn pods_see_what_they_see_under_a_real_kubelet() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first: u64 = setting("STEAD_POD_SEED", 1);
    let drawn: Vec<Drawn> = (first..first + setting("STEAD_PODS", 8)).map(Drawn::new).collect();
    let images = pods::images();
    let sides = [Side::stead("kubelet", &images), Side::kubernetes("kubelet-peer", &images)];
    for side in &sides {
        facts::create(side, &pods::common());
    }
    let mut differences = Differences::default();
    let mut is_node_compared = false;
    let mut forgetful = Vec::new();
    for batch in drawn.chunks(PODS_AT_ONCE) {
        for side in &sides {
            side.sh("kubectl delete pods --all");
            facts::start(side, batch);
        }
        let [stead, kubernetes] = sides.each_ref().map(|side| facts::of_pods(side, batch));
        for (index, pod) in batch.iter().enumerate() {
            differences.compare(&pod.name, &stead[index], &kubernetes[index]);
            if stead[index].keys().any(|fact| known::is_forgotten(fact, &kubernetes[index])) {
                forgetful.push(&pod.name);
            }
            let record = json!({"objects": pod.objects, "stead": stead[index], "kubernetes": kubernetes[index]});
            std::fs::write(format!("{RECORDS}/{}.json", pod.name), record.to_string()).unwrap();
        }
        // The summary has all its fields only with a claim.
        if !is_node_compared && stead.iter().any(|facts| facts.contains_key("main mount /v/local")) {
            differences.0.extend(lasting_differences_of_nodes(&sides).0);
            is_node_compared = true;
        }
    }
    for (difference, subjects) in &differences.0 {
        println!("{difference} ({} and {} more)", subjects[0], subjects.len() - 1);
    }
    assert!(differences.0.is_empty(), "{} differences; each pod is recorded in {RECORDS}", differences.0.len());
    assert!(
        forgetful.len() <= 1 + drawn.len() / 50,
        "too many pods lack a last state under the kubelet: {forgetful:?}"
    );
    assert!(is_node_compared || drawn.len() == 1, "no pod had a claim, so the nodes were not compared");
}

/// The parts of a node's status and summary appear one by one, each with a period of its own.
fn lasting_differences_of_nodes(sides: &[Side; 2]) -> Differences {
    let deadline = Instant::now() + NODES_SETTLE;
    loop {
        let [stead, kubernetes] = sides.each_ref().map(facts::of_node);
        let mut differences = Differences::default();
        differences.compare("node-0", &stead, &kubernetes);
        if differences.0.is_empty() || Instant::now() > deadline {
            return differences;
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

const RECORDS: &str = env!("CARGO_TARGET_TMPDIR");

/// The pods or nodes that show each difference.
#[derive(Default)]
struct Differences(BTreeMap<String, Vec<String>>);

impl Differences {
    fn compare(&mut self, subject: &str, stead: &Facts, kubernetes: &Facts) {
        for fact in stead.keys().chain(kubernetes.keys()).collect::<BTreeSet<_>>() {
            let ours = stead.get(fact).map_or("absent", String::as_str);
            let theirs = kubernetes.get(fact).map_or("absent", String::as_str);
            if ours != theirs && !known::is_meant(fact, ours, theirs) && !known::is_forgotten(fact, kubernetes) {
                let difference = format!("{fact}: Stead {ours:?}, Kubernetes {theirs:?}");
                self.0.entry(difference).or_default().push(subject.to_owned());
            }
        }
    }
}
