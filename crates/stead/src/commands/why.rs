//! Prints the server's findings, for `stead why`, `stead status` and `--wait`.

mod drills;
mod log;

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use stead_cli::flags::Why;
use stead_client::routes::findings::{Explanation, Finding};
use stead_client::{Client, kubeconfig};
use stead_planner::target::Target;

use super::missing;
use crate::tell;

/// The pods of a workload mostly have the same finding.
const SHOWN_OF_WORKLOAD_MAX: usize = 3;

fn cause(finding: &Finding) -> String {
    let name = format!("{}/{}", finding.namespace, finding.name);
    printable(&format!("{} {} {}", finding.kind, name.trim_start_matches('/'), finding.what))
}

fn print_log(finding: &Finding) {
    for line in finding.log.iter().flat_map(|log| &log.lines) {
        tell!("  | {}", printable(line));
    }
}

/// Findings quote what users wrote, which must not steer the terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

pub fn sentences(all: &[Finding]) -> Vec<String> {
    let shown = shown(all);
    let sentences = shown.iter().map(|&index| format!("{}; {}", cause(&all[index]), printable(&all[index].next)));
    sentences.chain(omitted(all.len() - shown.len())).collect()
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
    let namespace = namespace.as_deref().unwrap_or("default");
    let client = Client::new(data_dir);
    let mut answer = client
        .explain(kind, namespace, name)
        .map_err(|error| missing::with_namespace(client, error, namespace, name))?;
    for list in [&mut answer.items, &mut answer.notes] {
        for index in shown(list) {
            log::attach(data_dir, &mut list[index]);
        }
    }
    // The user may not see backups, and a drill may end at any moment.
    answer.notes.extend(drills::notes(client, &Target::new(kind, namespace, name)).unwrap_or_default());
    super::doctor::paths::warn_of_known(data_dir);
    match asked.output {
        Some(_) => tell!("{:#}", stead_json::to_value(&answer)?),
        None => print(&answer, &object),
    }
    ensure!(answer.items.is_empty(), "{object} needs attention");
    Ok(())
}

fn print(answer: &Explanation, object: &str) {
    if answer.items.is_empty() && answer.notes.is_empty() {
        tell!("no fault is found in {object} or in what it needs; some show only after ten seconds");
    } else if answer.items.is_empty() {
        tell!("nothing is known to be failing in {object} now");
    }
    let mut left = answer.items.len() + answer.notes.len();
    for index in shown(&answer.items) {
        let finding = &answer.items[index];
        tell!("{}", cause(finding));
        print_log(finding);
        tell!("  next: {}", printable(&finding.next));
        left -= 1;
    }
    for index in shown(&answer.notes) {
        let note = &answer.notes[index];
        tell!("note: {}", cause(note));
        print_log(note);
        tell!("  hint: {}", printable(&note.next));
        left -= 1;
    }
    if let Some(line) = omitted(left) {
        tell!("{line}");
    }
    for path in &answer.paths {
        tell!("path through the Service {}:", printable(&path.service));
        for step in &path.steps {
            tell!("  {:<11} {:<9} {}", step.name, step.outcome, printable(&step.detail));
        }
    }
}
