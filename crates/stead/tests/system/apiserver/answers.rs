//! Compares the answers of the two servers: the status code, and each field of an object that both have accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::sides::{Answer, Call, Side};

/// Each server chooses these values itself, so only their presence counts.
const CHOSEN: [&str; 9] = [
    "metadata/uid",
    "controller-uid",
    "creationTimestamp",
    "TransitionTime",
    "clusterIP",
    "clusterIPs/0",
    "nodePort",
    "healthCheckNodePort",
    "spec/username",
];
const REPORT: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/apiserver-differences.txt");

pub struct Comparison {
    stead: Side,
    pub kubernetes: Side,
    requests: usize,
    differences: Vec<String>,
}

pub fn file(name: &str) -> String {
    std::fs::read_to_string(crate::cluster::repository().join("crates/stead/tests/system/apiserver").join(name))
        .unwrap()
}

impl Comparison {
    pub fn start() -> Comparison {
        Comparison { stead: Side::stead(), kubernetes: Side::kubernetes(), requests: 0, differences: Vec::new() }
    }

    pub fn sides(&self) -> [&Side; 2] {
        [&self.kubernetes, &self.stead]
    }

    pub fn create(&self, path: &str, object: &Value) {
        for side in self.sides() {
            let answer = side.send(&Call::post(path, object));
            assert_eq!(answer.code, 201, "{} refuses {object}: {}", side.name, answer.text);
        }
    }

    pub fn wait(&self, call: &Call, is_there: impl Fn(&Answer) -> bool) {
        let begun = Instant::now();
        while !self.sides().iter().all(|side| is_there(&side.send(call))) {
            assert!(begun.elapsed() < Duration::from_secs(60), "{} {}", call.path, call.body);
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Returns the object of Kubernetes if both have accepted the request.
    pub fn compare(&mut self, subject: &str, call: &Call) -> Option<Value> {
        self.requests += 1;
        let ours = self.stead.send(call);
        let theirs = self.kubernetes.send(call);
        if ours.code != theirs.code {
            let message = |answer: &Answer| format!("{:.250}", answer.json()["message"].to_string());
            let codes = format!("{} for {}", ours.code, theirs.code);
            self.differences.push(format!("{subject}: {codes}: {} for {}", message(&ours), message(&theirs)));
        }
        if ours.code >= 300 || theirs.code >= 300 {
            return None;
        }
        let [our_fields, their_fields] = [&ours, &theirs].map(|answer| {
            let mut fields = BTreeMap::new();
            flatten("", &answer.json(), &mut fields);
            fields
        });
        for path in our_fields.keys().chain(their_fields.keys()).collect::<BTreeSet<_>>() {
            let [own, other] = [&our_fields, &their_fields].map(|all| all.get(path).map_or("absent", String::as_str));
            if own != other {
                self.differences.push(format!("{subject}: {path} is {own} for {other}"));
            }
        }
        Some(theirs.json())
    }

    pub fn finish(self) {
        let known = file("known.txt");
        let patterns: Vec<&str> = known.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        let is_new = |line: &&String| !patterns.iter().any(|pattern| has_parts(line, pattern));
        let new: Vec<&String> = self.differences.iter().filter(is_new).collect();
        println!("{} requests, {} differences, {} new", self.requests, self.differences.len(), new.len());
        assert!(new.is_empty(), "{REPORT} has all differences; these are new: {:#?}", &new[..new.len().min(20)]);
    }
}

impl Drop for Comparison {
    fn drop(&mut self) {
        let _ = std::fs::write(REPORT, self.differences.join("\n"));
    }
}

/// Whether the line has the parts of the pattern in order. `…` separates them.
fn has_parts(line: &str, pattern: &str) -> bool {
    pattern.split('…').try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

fn flatten(path: &str, value: &Value, fields: &mut BTreeMap<String, String>) {
    match value {
        _ if ["/metadata/managedFields", "/metadata/resourceVersion"].contains(&path) => {}
        Value::Object(members) if !members.is_empty() => {
            for (name, member) in members {
                flatten(&format!("{path}/{name}"), member, fields);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                flatten(&format!("{path}/{index}"), item, fields);
            }
        }
        _ => {
            let is_chosen = CHOSEN.iter().any(|end| path.ends_with(end)) && !value.is_null();
            fields.insert(path.into(), if is_chosen { "chosen".into() } else { value.to_string() });
        }
    }
}
