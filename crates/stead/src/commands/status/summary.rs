//! `stead status` on a terminal: the verdict, each problem with its next step, and a row for each application.

use std::collections::BTreeMap;

use anyhow::Result;
use jiff::Timestamp;
use stead_client::Client;
use stead_client::routes::status::Status;
use stead_control::facts::list;
use stead_json::Value;
use stead_planner::claims::{KINDS, claims_in, key_of};
use stead_planner::selection::{Objects, uses_claim};
use stead_planner::target::Target;
use stead_safety::{Hazard, Outcome, Subject};

use super::safety::span;
use super::{Picture, condition};
use crate::commands::{pause, why};

const ROWS_MAX: usize = 15;
const STEPS_MAX: usize = 3;
const MAY_SURVIVE: &str = "may survive";
const HEADERS: [&str; 8] = ["NAMESPACE", "NAME", "READY", "FULL", "IF DELETED", "MACHINE LOST", "SITE LOST", "DRILL"];

pub(super) fn picture(client: Client, own: &Status, width: usize) -> Result<Picture> {
    let mut problems = Vec::from_iter(own.all_problems().iter().map(|problem| problem.line()));
    if let Some(node) = &own.node {
        return Ok(of_joined_machine(node, own, &problems, width));
    }
    problems.extend(why::sentences(&client.findings()?));
    problems.dedup();
    // Without etcd a server can still show what it saw last.
    let nodes = client.get("/api/v1/nodes?resourceVersion=0")?;
    let objects = workloads(client)?;
    let pods =
        Vec::from_iter(objects.values().filter(|one| one["kind"] == "Pod" && one["status"]["phase"] != "Succeeded"));
    let verdict = verdict(&problems);
    let mut lines = vec![format!(
        "{verdict}. Ready: {} nodes, {} pods. Up {}.",
        ready(list(&nodes["items"])),
        ready(pods.iter().copied()),
        own.uptime
    )];
    let mut notes = Vec::from_iter(pause::paused(own).map(|paused| format!("paused: {paused}")));
    let mut claims_by_state = BTreeMap::<String, Vec<String>>::new();
    for (claim, state) in super::volumes::notable(client.data_dir)? {
        if problems.iter().all(|told| !told.contains(&state)) {
            claims_by_state.entry(state).or_default().push(claim);
        }
    }
    notes.extend(claims_by_state.iter().map(|(state, claims)| format!("claim {}: {state}", claims.join(", "))));
    notes.extend(super::closed_copies(client)?.iter().map(|text| format!("the copy {text}")));
    let subjects = client.safety()?.items;
    notes.extend(first_backups(own, &subjects));
    let steps =
        Vec::from_iter(subjects.iter().filter_map(|subject| subject.steps.first()).map(|step| step.command.clone()));
    for (header, items) in
        [("PROBLEMS", &problems), ("NOTES", &notes)].into_iter().filter(|(_, items)| !items.is_empty())
    {
        lines.extend([String::new(), header.into()]);
        lines.extend(items.iter().flat_map(|item| wrapped(item, width)));
    }
    let rows = rows(&objects, &pods, &subjects);
    if !rows.is_empty() {
        lines.push(String::new());
        lines.extend(aligned(&rows[..rows.len().min(ROWS_MAX)]));
        lines.extend((rows.len() > ROWS_MAX).then(|| format!("and {} more", rows.len() - ROWS_MAX)));
    }
    if !steps.is_empty() {
        lines.extend([String::new(), "TO BE SAFER".into()]);
        lines.extend(
            std::collections::BTreeSet::from_iter(steps).iter().take(STEPS_MAX).map(|step| format!("  {step}")),
        );
    }
    let doubts = if rows.iter().flatten().any(|cell| cell == MAY_SURVIVE) {
        ", and what \"may survive\" depends on"
    } else {
        ""
    };
    lines.extend([String::new(), format!("`stead status --details` shows each pod, backup and machine{doubts}.")]);
    let lines = Vec::from_iter(lines.iter().map(|line| line.replace(char::is_control, " ")));
    Ok(Picture { text: lines.join("\n"), problems: problems.len() })
}

/// Explains "loses all" right after `stead protect`, when there is no further step to advise.
fn first_backups(own: &Status, subjects: &[Subject]) -> Vec<String> {
    let lacks_copy = |subject: &&Subject| subject.verdicts.iter().all(|verdict| verdict.as_of.is_none());
    let namespaces = Vec::from_iter(subjects.iter().filter(lacks_copy).map(|subject| &subject.namespace));
    let mut notes = Vec::new();
    for schedule in own.backups.iter().filter(|one| one.last_success.is_none() && one.trouble.is_none()) {
        if namespaces.iter().any(|namespace| schedule.namespace.is_empty() || **namespace == schedule.namespace) {
            notes.push(format!("the schedule {} has not finished a backup yet", schedule.name));
        }
    }
    notes
}

fn verdict(problems: &[String]) -> String {
    match problems.len() {
        0 => "No problem is found".into(),
        1 => "1 problem needs attention".into(),
        count => format!("{count} problems need attention"),
    }
}

/// Such a machine knows only its own problems.
fn of_joined_machine(node: &str, own: &Status, problems: &[String], width: usize) -> Picture {
    let mut lines =
        vec![format!("{} on this machine, which has joined as node {node}. Up {}.", verdict(problems), own.uptime)];
    if !problems.is_empty() {
        lines.extend([String::new(), "PROBLEMS".into()]);
        lines.extend(problems.iter().flat_map(|problem| wrapped(&problem.replace(char::is_control, " "), width)));
    }
    lines.extend([
        String::new(),
        "`stead status` on a server shows the applications, and `--details` more of this machine.".into(),
    ]);
    Picture { text: lines.join("\n"), problems: problems.len() }
}

fn workloads(client: Client) -> Result<Objects> {
    let mut objects = Objects::new();
    for kind in KINDS {
        let path = kind
            .split_once('.')
            .map_or(format!("/api/v1/{kind}"), |(plural, group)| format!("/apis/{group}/v1/{plural}"));
        let all = client.get(&format!("{path}?resourceVersion=0"))?;
        for mut object in list(&all["items"]).iter().cloned() {
            object["kind"] = all["kind"].as_str().unwrap_or_default().trim_end_matches("List").into();
            let name = Target::of(&object);
            objects.insert(stead_api::Key::new(kind, &name.namespace, &name.name), object);
        }
    }
    Ok(objects)
}

fn ready<'a>(objects: impl IntoIterator<Item = &'a Value>) -> String {
    let states = Vec::from_iter(objects.into_iter().map(|object| condition(object, "Ready")));
    format!("{}/{}", states.iter().filter(|is_ready| **is_ready).count(), states.len())
}

/// The sets, and all other applications with claims. Those that are not ready come first.
fn rows(objects: &Objects, pods: &[&Value], subjects: &[Subject]) -> Vec<[String; 8]> {
    let claims = claims_in(objects);
    let sets = BTreeMap::from_iter(
        objects.values().filter(|one| one["kind"] == "StatefulSet").map(|set| (Target::of(set), set)),
    );
    let mut applications = BTreeMap::from_iter(sets.keys().map(|set| (set.clone(), Vec::<&Subject>::new())));
    for subject in subjects {
        let Some(name) = subject.claims.first().map(|claim| format!("{}/{}", subject.namespace, claim.name)) else {
            continue;
        };
        let own = claims.get(&name).filter(|claim| !claim.is_spare || *key_of(&name).name != *subject.name);
        applications.entry(own.map_or(Target::claim(&name), |claim| claim.whole().clone())).or_default().push(subject);
    }
    let now = stead_io::clock::now();
    let mut rows = Vec::new();
    for (application, parts) in applications {
        let claims = || parts.iter().flat_map(|subject| &subject.claims);
        let is_user = |pod: &&Value| {
            pod["metadata"]["namespace"] == *application.namespace && claims().any(|claim| uses_claim(pod, &claim.name))
        };
        let readiness = match sets.get(&application) {
            Some(set) => {
                format!("{}/{}", set["status"]["readyReplicas"].as_u64().unwrap_or(0), set["spec"]["replicas"])
            }
            None => ready(pods.iter().copied().filter(is_user)),
        };
        let fills: Option<Vec<u64>> = claims().map(|claim| Some(claim.fill?.percent())).collect();
        let full = fills.map_or("?".into(), |all| all.iter().max().map_or("-".into(), |percent| format!("{percent}%")));
        let [deleted, machine, site] =
            [Hazard::Delete, Hazard::LostMachine, Hazard::LostSite].map(|hazard| loss(&parts, hazard, now));
        rows.push([
            application.namespace.clone(),
            application.to_string(),
            readiness,
            full,
            deleted,
            machine,
            site,
            drill(&parts),
        ]);
    }
    rows.sort_by_key(|row| row[2].split_once('/').is_some_and(|(ready, all)| ready == all));
    rows
}

fn loss(parts: &[&Subject], hazard: Hazard, now: Timestamp) -> String {
    let verdicts = parts.iter().flat_map(|subject| &subject.verdicts).filter(|verdict| verdict.hazard == hazard);
    let Some(worst) = verdicts.min_by_key(|verdict| (verdict.outcome, verdict.as_of)) else { return "-".into() };
    match (worst.outcome, worst.as_of) {
        (Outcome::Lost, _) => "loses all".into(),
        (Outcome::Depends, _) => MAY_SURVIVE.into(),
        (Outcome::Waits, _) => "waits".into(),
        (_, Some(time)) => format!("loses {}", span(now.duration_since(time))),
        (_, None) => "survives".into(),
    }
}

/// An application is only as proven as the least of its parts.
fn drill(parts: &[&Subject]) -> String {
    let proofs = Vec::from_iter(parts.iter().filter_map(|subject| subject.proof.as_ref()));
    let word = if parts.iter().any(|subject| subject.drill_failure.is_some()) {
        "failed"
    } else if proofs.is_empty() || proofs.len() < parts.len() {
        "-"
    } else if proofs.iter().any(|proof| proof.lacks_check) {
        "started"
    } else {
        "proven"
    };
    word.into()
}

fn aligned(rows: &[[String; 8]]) -> Vec<String> {
    let rows = [&[HEADERS.map(str::to_owned)], rows].concat();
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let cells = |row: &[String; 8]| {
        Vec::from_iter((0..HEADERS.len()).map(|column| format!("{:1$}", row[column], width(column))))
    };
    rows.iter().map(|row| cells(row).join("  ").trim_end().to_owned()).collect()
}

/// A command stays on one line, so that it can be copied.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = "-".to_owned();
    let mut is_in_command = false;
    let is_gap = |c: char| {
        is_in_command ^= c == '`';
        c == ' ' && !is_in_command
    };
    for word in text.split(is_gap) {
        if line.len() > 1 && line.chars().count() + word.chars().count() >= width {
            lines.push(std::mem::replace(&mut line, " ".into()));
        }
        line = format!("{line} {word}");
    }
    lines.push(line);
    lines
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_problem_is_wrapped_around_its_command() {
        assert_eq!(
            super::wrapped("db is down; run `stead why sts/db` now", 20),
            ["- db is down; run", "  `stead why sts/db`", "  now"]
        );
    }
}
