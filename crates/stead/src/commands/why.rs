//! Prints the server's findings, for `stead why`, `stead status` and `--wait`.

mod log;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use stead_cli::flags::Why;
use stead_client::{client, kubeconfig};

use crate::tell;

/// The pods of a workload mostly have the same finding.
const SHOWN_OF_WORKLOAD_MAX: usize = 3;

#[derive(Clone, Serialize, Deserialize)]
pub struct Finding {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    pub uids: Vec<String>,
    pub what: String,
    pub next: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<log::Log>,
}

/// A server of an earlier release sends only the items.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Explanation {
    items: Vec<Finding>,
    notes: Vec<Finding>,
    paths: Vec<RequestPath>,
}

#[derive(Serialize, Deserialize)]
struct RequestPath {
    service: String,
    steps: Vec<Step>,
}

#[derive(Serialize, Deserialize)]
struct Step {
    name: String,
    outcome: String,
    detail: String,
}

impl Finding {
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name).trim_start_matches('/').into()
    }

    fn cause(&self) -> String {
        printable(&format!("{} {} {}", self.kind, self.full_name(), self.what))
    }

    fn print_log(&self) {
        for line in self.log.iter().flat_map(|log| &log.lines) {
            tell!("  | {}", printable(line));
        }
    }
}

/// Findings quote what users wrote, which must not steer the terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

pub fn all(data_dir: &Path) -> Result<Vec<Finding>> {
    match client::request(data_dir, "GET", "/-/findings", "", "")? {
        // A server of an earlier release.
        (404, _) => Ok(Vec::new()),
        answer => Ok(stead_json::from_value(client::accepted(answer)?["items"].clone())?),
    }
}

pub fn lines(all: &[Finding]) -> Vec<String> {
    let shown = shown(all);
    let sentences = shown.iter().map(|&index| format!("{}; {}", all[index].cause(), printable(&all[index].next)));
    sentences.chain(omitted(all.len() - shown.len())).map(|line| format!("problem   {line}")).collect()
}

/// The indices of the first findings of each workload.
fn shown(all: &[Finding]) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    let mut shown = Vec::new();
    for (index, finding) in all.iter().enumerate() {
        let count = counts.entry(finding.uids.last()).or_insert(0);
        *count += 1;
        if *count <= SHOWN_OF_WORKLOAD_MAX {
            shown.push(index);
        }
    }
    shown
}

fn omitted(count: usize) -> Option<String> {
    (count > 0).then(|| format!("and {count} more of the same workloads; -o json has all"))
}

pub fn why(asked: &Why) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let object = asked.object.join("/");
    let (kind, name) = object.split_once('/').with_context(|| format!("name the kind, too: stead why pod/{object}"))?;
    let namespace = asked.namespace.clone().or_else(|| Some(kubeconfig::access::find(None, data_dir).ok()?.namespace));
    let [kind, name, namespace] = [kind, name, namespace.as_deref().unwrap_or("default")].map(client::encoded);
    let path = format!("/-/findings?namespace={namespace}&kind={kind}&name={name}&connect=true");
    let mut answer: Explanation = stead_json::from_value(client::get(data_dir, &path)?)?;
    for list in [&mut answer.items, &mut answer.notes] {
        for index in shown(list) {
            log::attach(data_dir, &mut list[index]);
        }
    }
    super::doctor::paths::warn_of_known(data_dir);
    match asked.output {
        Some(_) => tell!("{:#}", stead_json::to_value(&answer)?),
        None => answer.print(&object),
    }
    ensure!(answer.items.is_empty(), "{object} needs attention");
    Ok(())
}

impl Explanation {
    fn print(&self, object: &str) {
        if self.items.is_empty() && self.notes.is_empty() {
            tell!("no fault is found in {object} or in what it needs; some show only after ten seconds");
        } else if self.items.is_empty() {
            tell!("nothing is known to be failing in {object} now");
        }
        let mut left = self.items.len() + self.notes.len();
        for index in shown(&self.items) {
            let finding = &self.items[index];
            tell!("{}", finding.cause());
            finding.print_log();
            tell!("  next: {}", printable(&finding.next));
            left -= 1;
        }
        for index in shown(&self.notes) {
            let note = &self.notes[index];
            tell!("note: {}", note.cause());
            note.print_log();
            tell!("  hint: {}", printable(&note.next));
            left -= 1;
        }
        if let Some(line) = omitted(left) {
            tell!("{line}");
        }
        for path in &self.paths {
            tell!("path through the Service {}:", printable(&path.service));
            for step in &path.steps {
                tell!("  {:<11} {:<9} {}", step.name, step.outcome, printable(&step.detail));
            }
        }
    }
}
