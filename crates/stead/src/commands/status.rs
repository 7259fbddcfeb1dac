//! `stead status`: prints the state of the server, nodes, pods and StatefulSets, and problems that need attention.

pub mod ordinals;
pub mod report;
pub mod safety;
mod summary;
pub mod volumes;

use std::io::{IsTerminal, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use jiff::Timestamp;
use stead_cli::flags::{self, Output};
use stead_client::Client;
use stead_client::routes::status::{Machine, RetainedBackup, RunningServer, Status};
use stead_io::etcd_status::lack_of_spare;
use stead_json::Value;
use stead_kinds::networkpolicy::separation::{Party, Separation};

use self::ordinals::Ordinal;
use super::pause;
use crate::tell;

/// A check that hangs would pass for one that has found nothing.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
const WATCH_PAUSE: Duration = Duration::from_millis(500);
/// The most pods shown of one set. Those that are not ready come first.
const PODS_SHOWN_MAX: usize = 20;
const SUBJECTS_SHOWN_MAX: usize = 10;

pub fn run(asked: &flags::Status) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    if asked.watch {
        watch(asked);
        return Ok(());
    }
    super::lifecycle::require_answer(data_dir)?;
    Client::new(data_dir).within(CALL_TIMEOUT).look_into_repositories();
    let count = match asked.output {
        Some(Output::Json) => report::run(data_dir)?,
        None => {
            let picture = picture(asked)?;
            tell!("{}", picture.text);
            picture.problems
        }
    };
    if asked.check { check(count) } else { Ok(()) }
}

/// The outcome of `stead status --check`.
fn check(count: usize) -> Result<()> {
    match count {
        0 => Ok(()),
        1 => bail!("1 problem needs attention"),
        _ => bail!("{count} problems need attention"),
    }
}

struct Picture {
    text: String,
    problems: usize,
}

impl Picture {
    /// Adds a line `problem` for each problem that has none yet.
    fn new(mut lines: Vec<String>, own: &Status, findings: usize) -> Picture {
        let problems = own.all_problems();
        let is_problem = |line: &&String| line.starts_with("problem ");
        let told: String = lines.iter().filter(is_problem).map(String::as_str).collect();
        for problem in problems.iter().filter(|problem| !told.contains(&problem.text)) {
            lines.push(format!("problem   {}", problem.line()));
        }
        // Messages quote what users wrote, which must not steer the terminal.
        let lines: Vec<String> = lines.iter().map(|line| line.trim_end().replace(char::is_control, " ")).collect();
        // A rule and a finding may share a line, so the count is that of the lines.
        let is_healthy = problems.is_empty() && findings == 0;
        let count = if is_healthy { 0 } else { lines.iter().filter(is_problem).count().max(1) };
        Picture { text: lines.join("\n"), problems: count }
    }
}

/// Goes on while the cluster is down. Ends when nobody reads the output any more.
fn watch(asked: &flags::Status) {
    let (data_dir, mut out, mut last) = (&asked.cluster.data_dir, std::io::stdout(), String::new());
    let redraws = out.is_terminal() && asked.output.is_none();
    loop {
        let begun = Instant::now();
        // Uptime and memory are no news.
        let (text, news) = if asked.output.is_some() {
            let report = report::of(data_dir).map_or_else(|_| report::not_up(data_dir), |report| report.document);
            (
                report.to_string(),
                ["state", "trouble", "nodes", "pods", "statefulSets", "backups", "findings", "problems"]
                    .map(|field| report[field].to_string())
                    .concat(),
            )
        } else {
            let text = picture(asked).map_or_else(|error| error.to_string(), |picture| picture.text);
            (format!("{text}\n"), text.split_once('\n').map_or(text.as_str(), |(_, rest)| rest).to_owned())
        };
        let clear = if redraws { "\x1b[H\x1b[J" } else { "" };
        if (redraws || news != last) && writeln!(out, "{clear}{text}").is_err() {
            return;
        }
        last = news;
        // A large cluster is asked less often.
        std::thread::sleep(WATCH_PAUSE.max(begun.elapsed() * 10));
    }
}

fn pod_lines(namespace: &str, mut pods: Vec<Ordinal>, lines: &mut Vec<String>) {
    if pods.len() > PODS_SHOWN_MAX {
        pods.sort_by_key(|pod| pod.state == "Ready");
    }
    for pod in pods.iter().take(PODS_SHOWN_MAX) {
        let Ordinal { name, state, revision, restarts, .. } = pod;
        let (role, node, old) =
            (pod.role.unwrap_or("-"), pod.node.unwrap_or("-"), if pod.updated { "" } else { " (old)" });
        lines.push(format!(
            "          {namespace}/{name}  {state:8}  {role:7}  {node}  {revision}{old}  {restarts} restarts  {}",
            pod.claims.join(",")
        ));
        lines.extend(pod.problem.iter().map(|problem| format!("problem   {name} {problem}")));
    }
    if pods.len() > PODS_SHOWN_MAX {
        lines.push(format!("          and {} more", pods.len() - PODS_SHOWN_MAX));
    }
}

fn picture(asked: &flags::Status) -> Result<Picture> {
    let data_dir = &asked.cluster.data_dir;
    super::lifecycle::require_answer(data_dir)?;
    let client = Client::new(data_dir).within(CALL_TIMEOUT);
    let mut lines = Vec::new();
    if !client.is_up() {
        super::lifecycle::data_disk::require(data_dir)?;
        super::lifecycle::refuse_unfinished_restore(data_dir)?;
        if let Some(advice) = stead_serve::machines::taken_out::advice(data_dir) {
            bail!("stead is down, because {advice}");
        }
        // The settings outlast a lost store.
        match data_dir.join(stead_serve::config::DESCRIPTION).exists() || super::lifecycle::has_cluster(data_dir) {
            true => bail!(
                "the cluster in {} is down; `stead up` starts it, and `stead recover` helps if that fails",
                data_dir.display()
            ),
            false => bail!("there is no cluster in {}; `stead up` makes one", data_dir.display()),
        }
    }
    let own = client.status_with_problems()?;
    if own.is_waiting {
        lines.push(format!("stead     pid {}, {}", own.pid, own.trouble.as_deref().unwrap_or_default()));
        return Ok(Picture::new(lines, &own, 0));
    }
    if let Ok(terminal) = rustix::termios::tcgetwinsize(std::io::stdout())
        && !asked.details
    {
        return summary::picture(client, &own, usize::from(terminal.ws_col).clamp(80, 120));
    }
    lines.push(format!("stead     up {} at {}, pid {}, {} MB", own.uptime, own.server, own.pid, own.memory_megabytes));
    lines.push(format!("data      {}", data_dir.display()));
    if let Some(trouble) = own.trouble.as_deref() {
        lines.push(format!("trouble   {trouble}"));
        lines.push("          the lines below may be outdated".into());
    }
    if let Some(paused) = pause::paused(&own) {
        lines.push(format!("paused    {paused}"));
    }
    if let Some(list) = own.setting("--controllers").filter(|list| *list != "*") {
        lines.push(format!("runs      --controllers {list}"));
    }
    for line in firewall(data_dir).lines() {
        lines.push(format!("firewall  {line}"));
    }
    for RunningServer { name, address, is_leader } in own.servers.iter().flatten() {
        lines.push(format!("server    {name} at {address}: {}", if *is_leader { "leads" } else { "follows" }));
    }
    for Machine { name, address, route } in &own.machines {
        lines.push(format!("machine   {name} at {address}: {route}"));
    }
    lines.extend(site_lines(&own));
    if let Some(node) = own.node.as_deref() {
        lines.push(format!("joined    as node {node}"));
        return Ok(Picture::new(lines, &own, 0));
    }
    // Without etcd a server can still show what it saw last.
    let list = |path: &str| client.get(&format!("{path}?resourceVersion=0"));
    let nodes = list("/api/v1/nodes")?;
    lines.push(format!("nodes     {}", summary(&nodes, ready_node)));
    for trouble in troubles(&nodes) {
        lines.push(format!("node      {trouble}"));
    }
    let pods = list("/api/v1/pods")?;
    lines.push(format!("pods      {}", summary(&pods, ready_pod)));
    let sets = list("/apis/apps/v1/statefulsets")?;
    let mut findings = client.findings()?;
    let finding_count = findings.len();
    for (set, ordinals) in ordinals::of_sets(&sets, &pods, &findings) {
        findings
            .retain(|one| one.kind != "Pod" || one.uids.get(1).map(String::as_str) != set["metadata"]["uid"].as_str());
        let (meta, spec, status) = (&set["metadata"], &set["spec"], &set["status"]);
        let name =
            format!("{}/{}", meta["namespace"].as_str().unwrap_or_default(), meta["name"].as_str().unwrap_or_default());
        lines.push(format!(
            "set       {name} {}/{} ready",
            status["readyReplicas"].as_u64().unwrap_or(0),
            spec["replicas"]
        ));
        pod_lines(meta["namespace"].as_str().unwrap_or_default(), ordinals, &mut lines);
    }
    lines.extend(volumes::status_lines(&volumes::of_claims(data_dir)?, &nodes));
    lines.extend(safety::lines(&client.safety()?.items, SUBJECTS_SHOWN_MAX));
    lines.extend(backup_lines(&own));
    lines.extend(closed_copies(client)?.iter().map(|text| format!("copy      {text}")));
    // The lines of the schedules have told these.
    let told: Vec<&str> = own.backups.iter().filter_map(|one| one.trouble.as_deref()).collect();
    findings.retain(|one| !one.kind.contains("Backup") || !told.iter().any(|why| one.what.ends_with(why)));
    lines.extend(super::why::sentences(&findings).iter().map(|line| format!("problem   {line}")));
    Ok(Picture::new(lines, &own, finding_count))
}

/// A copy that has become the real application would fail to archive its data, and nothing else would say why.
fn closed_copies(client: Client) -> Result<Vec<String>> {
    let policies = client.get("/apis/networking.k8s.io/v1/networkpolicies?resourceVersion=0")?;
    let mut closed = Vec::new();
    for policy in stead_control::facts::list(&policies["items"]) {
        let namespace = policy["metadata"]["namespace"].as_str().unwrap_or_default();
        closed.extend(Separation::of_value(namespace, policy).filter(|one| one.is_closed));
    }
    let mut lines = Vec::new();
    for Separation { copy, .. } in &closed {
        let whole = Party::new(&copy.namespace, None);
        let covering = closed.iter().filter(|one| one.copy == *copy || one.copy == whole);
        let command = Vec::from_iter(covering.map(Separation::opening_command)).join(" && ");
        lines.push(format!("{copy} is closed to other namespaces and the outside; `{command}` opens it"));
    }
    Ok(lines)
}

/// The members of etcd, the floating addresses, and what else the server has to say.
fn site_lines(own: &Status) -> Vec<String> {
    let etcd = own.etcd.clone().unwrap_or_default();
    let mut lines = Vec::new();
    for member in &etcd.members {
        let address = member.address.map(|address| address.to_string()).unwrap_or_default();
        lines.push(format!("etcd      {} at {address}: {}", member.name, member.state));
    }
    lines.extend(lack_of_spare(&etcd).map(|why| format!("etcd      {why}")));
    if let Some(path) = etcd.snapshot {
        lines.push(format!("etcd      last snapshot: {}", path.display()));
    }
    for why in [etcd.trouble, etcd.maintenance].into_iter().flatten() {
        lines.push(format!("etcd      {why}"));
    }
    lines.extend(own.addresses.iter().map(|line| format!("address   {line}")));
    lines.extend(own.alerts.iter().flatten().map(|targets| format!("alerts    {targets}")));
    lines.extend(own.notes.iter().map(|(subject, text)| format!("{subject:9} {text}")));
    lines
}

fn backup_lines(own: &Status) -> Vec<String> {
    let mut lines = Vec::new();
    let shown = |time: Option<Timestamp>| time.map_or("never".into(), |time| time.to_string());
    for one in &own.backups {
        let name = if one.namespace.is_empty() { one.name.clone() } else { format!("{}/{}", one.namespace, one.name) };
        // The first backup of `stead protect` is not one of its schedule.
        let is_new = one.last_success.is_none() && one.trouble.is_none();
        let remark = if is_new { " (the schedule is new; `stead backups` lists other backups)" } else { "" };
        lines.push(format!("backups   {name}: last success {}{remark}", shown(one.last_success)));
        lines.extend(one.trouble.as_deref().map(|why| format!("problem   {name}: {why}")));
        if let Some(drills) = &one.drills {
            let seen = if drills.lacks_check { "started" } else { "proven" };
            let remark = if drills.last_success.is_none() { " (by this schedule)" } else { "" };
            lines.push(format!("drills    {name}: last {seen} restore {}{remark}", shown(drills.last_success)));
            lines.extend(drills.trouble.iter().map(|why| format!("problem   {name}: the drill has failed: {why}")));
        }
    }
    for RetainedBackup { namespace, name, stateful_set: set, id } in &own.retained_backups {
        lines.push(format!("retained  SetBackup {namespace}/{name}: {{statefulSet: {set}, retainedFrom: {id}}}"));
    }
    lines
}

/// What the server did about the machine's firewall. There is no such file if it did nothing.
fn firewall(data_dir: &Path) -> String {
    let description = std::fs::read(data_dir.join("cluster.json")).unwrap_or_default();
    let description: Value = serde_json::from_slice(&description).unwrap_or_default();
    let id = description["id"].as_str().unwrap_or_default();
    std::fs::read_to_string(Path::new("/run/stead").join(id).join("net/firewall")).unwrap_or_default()
}

fn summary(list: &Value, ready: fn(&Value) -> bool) -> String {
    let items = list["items"].as_array().map(Vec::as_slice).unwrap_or_default();
    format!("{} of {} ready", items.iter().filter(|item| ready(item)).count(), items.len())
}

pub(crate) fn condition(object: &Value, name: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|c| c["type"] == name && c["status"] == "True")
}

/// The messages of nodes that are not ready or are under pressure.
pub fn troubles(nodes: &Value) -> Vec<String> {
    let wrong = [
        ("Ready", "False"),
        ("Ready", "Unknown"),
        ("DiskPressure", "True"),
        ("VolumeDiskPressure", "True"),
        ("MemoryPressure", "True"),
    ];
    let mut found = Vec::new();
    for node in nodes["items"].as_array().into_iter().flatten() {
        for condition in node["status"]["conditions"].as_array().into_iter().flatten() {
            let is_wrong =
                wrong.iter().any(|(name, status)| condition["type"] == *name && condition["status"] == *status);
            if is_wrong {
                let name = node["metadata"]["name"].as_str().unwrap_or_default();
                found.push(format!("{name}: {}", condition["message"].as_str().unwrap_or_default()));
            }
        }
    }
    found
}

fn ready_node(node: &Value) -> bool {
    condition(node, "Ready")
}

fn ready_pod(pod: &Value) -> bool {
    condition(pod, "Ready")
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::troubles;

    #[test]
    fn only_nodes_with_something_wrong_are_told_of() {
        let node = |name: &str, ready: &str, disk: &str| {
            let condition = |kind: &str, status: &str| json!({"type": kind, "status": status, "message": format!("{kind} is {status}")});
            json!({"metadata": {"name": name}, "status": {"conditions": [condition("DiskPressure", disk), condition("Ready", ready)]}})
        };
        let nodes =
            json!({"items": [node("a", "True", "False"), node("b", "True", "True"), node("c", "Unknown", "Unknown")]});
        assert_eq!(troubles(&nodes), ["b: DiskPressure is True", "c: Ready is Unknown"]);
    }
}
