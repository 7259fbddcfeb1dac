//! The process of a drill: restores a backup into a sandbox, waits for its pods, and repeats the check in each.
//!
//! Guarantee: the result is Failed only for what the backup is to blame for. All else is an error, and has no result.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_api::{Key, intern};
use stead_backup_restic::{Kind, Run};
use stead_client::Client;
use stead_control::facts::list;
use stead_control::names::{CLAIM, EVENT, POD, STATEFUL_SET};
use stead_io::channel::Channel;
use stead_json::{Value, json};
use stead_kinds::pod::hook::{HookRequest, PREFIX};
use stead_kinds::stead::drill::{DrillResult, REPEAT_AFTER_SECONDS, Report};
use stead_planner::application::{self, references};
use stead_planner::claims::{Claims, key_of};
use stead_planner::selection::{Objects, uses_claim};
use stead_planner::target::{self, Target};
use stead_transfer::protocol::{Drill, Drilled};

use super::filling::{Rules, fill};
use super::warden::Sandbox;
use super::{OF_DRILL, source};
use crate::commands::catalog::{Catalog, Query, local};
use crate::commands::restore::directories::is_ready;

const POLL_EVERY: Duration = Duration::from_millis(250);
const WARNINGS_MAX: usize = 3;
/// A pod that has had no node or no image for so long lacks something that only the cluster has.
const UNFIT_AFTER: Duration = Duration::from_secs(10);

/// Why a backup has failed its drill.
#[derive(Debug)]
struct Fault(String);

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Fault {}

pub fn main() -> Result<()> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    let channel = Channel::new(std::io::stdin().as_fd().try_clone_to_owned()?.into())?;
    let (data_dir, order): (PathBuf, Drill) = channel.frame()?.message()?;
    // The server may have died before the signal was set.
    channel.require_peer()?;
    let channel = Arc::new(Mutex::new(channel));
    let mut drilled = Drilled::untried(String::new());
    let outcome = attempt(&data_dir, &order, &channel, &mut drilled);
    let result = match &outcome {
        Ok(()) => Some(DrillResult::Passed),
        Err(error) => (error.is::<Fault>() || Kind::of(error) == Kind::Damaged).then_some(DrillResult::Failed),
    };
    drilled.report = Report { result, error: outcome.err().map(|error| format!("{error:#}")) };
    locked(&channel).answer(Ok(drilled))
}

fn locked(channel: &Mutex<Channel>) -> MutexGuard<'_, Channel> {
    channel.lock().unwrap_or_else(PoisonError::into_inner)
}

fn attempt(data_dir: &Path, order: &Drill, channel: &Arc<Mutex<Channel>>, drilled: &mut Drilled) -> Result<()> {
    let begun = Instant::now();
    let target = application::of_backup(&order.spec, &order.namespace).context("it names no application")?;
    let name = format!("{OF_DRILL}{:08x}", stead_io::random::number()? as u32);
    let server = Arc::clone(channel);
    let on_end = move |why: &str| drop(locked(&server).answer(Ok(Drilled::untried(why.into()))));
    let mut sandbox = Sandbox::reserve(data_dir, &name, &target, on_end)?;
    let mut rules = Rules { objects: Objects::new(), ordinal: order.spec.ordinal };
    for (kind, rule) in &order.rules {
        let [namespace, name] = ["namespace", "name"].map(|field| rule["metadata"][field].as_str().unwrap_or_default());
        rules.objects.insert(Key::new(intern(kind), namespace, name), rule.clone());
    }
    let catalog = catalog_of(&sandbox, &target, order)?;
    let filled = fill(&mut sandbox, catalog, Some(&rules))?;
    drilled.message = Some(filled.remarks.join("; ")).filter(|text| !text.is_empty());
    let trial = Trial { client: sandbox.inside(), order, claims: filled.claims, begun };
    ensure!(!trial.is_over(), "the backup was not read after {} s", order.check.timeout());
    trial.await_pods()?;
    drilled.restore_seconds = Some(trial.seconds());
    locked(channel).meter().start(1);
    trial.check()
}

fn catalog_of(sandbox: &Sandbox, target: &Target, order: &Drill) -> Result<Catalog> {
    let Some(access) = &order.access else { return source::of_local_backup(sandbox, target, &order.backup) };
    let mut catalog = Catalog::new(Query { backup: Some(order.backup.clone()), ..source::query(sandbox, target) });
    let (access, mut backups) = access.open(false, &mut |_| Ok(()))?;
    backups.retain(|backup| backup.id == order.backup && backup.namespace == order.namespace);
    catalog.add_repository(&access, backups)?;
    catalog.read_records()?;
    Ok(catalog)
}

struct Trial<'a> {
    client: Client<'a>,
    order: &'a Drill,
    claims: Claims,
    begun: Instant,
}

impl Trial<'_> {
    fn seconds(&self) -> i64 {
        self.begun.elapsed().as_secs().cast_signed()
    }

    fn is_over(&self) -> bool {
        self.seconds() >= self.order.check.timeout().into()
    }

    /// The pods that serve the restored claims.
    fn pods(&self) -> Result<Objects> {
        let mut pods = local::read(self.client, &self.order.namespace, &[POD])?;
        pods.retain(|_, pod| {
            let is_job = pod["metadata"]["ownerReferences"][0]["kind"] == "Job";
            !is_job && self.claims.keys().any(|claim| uses_claim(pod, &key_of(claim).name))
        });
        Ok(pods)
    }

    /// What is not ready yet.
    fn lack(&self, pods: &Objects) -> Result<Option<String>> {
        for set in self.client.objects_in(STATEFUL_SET, &self.order.namespace)? {
            let ready = set["status"]["readyReplicas"].as_u64().unwrap_or(0);
            let wanted = set["spec"]["replicas"].as_u64().unwrap_or(1);
            if ready < wanted && self.claims.values().any(|claim| claim.application == Target::of(&set)) {
                return Ok(Some(format!("{ready} of {wanted} pods are ready")));
            }
        }
        for (name, claim) in self.claims.iter().filter(|(_, claim)| !claim.is_spare) {
            let needs_pod = ![target::SET, target::CLAIM, "cj", "cronjob", "job"].contains(&&*claim.application.kind);
            if needs_pod && !pods.values().any(|pod| is_ready(pod) && uses_claim(pod, &key_of(name).name)) {
                return Ok(Some(format!("no ready pod has claim {name}")));
            }
        }
        Ok(None)
    }

    fn await_pods(&self) -> Result<()> {
        let mut last_fit = Instant::now();
        let mut unprepared = BTreeMap::new();
        loop {
            let pods = self.pods()?;
            let Some(lack) = self.lack(&pods)? else {
                ensure!(!self.pods()?.is_empty(), "no pod uses its claims");
                return Ok(());
            };
            if let Some(command) = &self.order.check.prepare {
                for (key, pod) in pods.iter().filter(|(_, pod)| pod["status"]["phase"] == "Running" && !is_ready(pod)) {
                    match self.repeat("prepare", command, key, pod)? {
                        Answer::Awaited => {}
                        Answer::Succeeded => drop(unprepared.remove(key)),
                        Answer::Failed(why) => drop(unprepared.insert(key.clone(), why)),
                    }
                }
            }
            let mut warnings = self.client.objects_in(EVENT, &self.order.namespace)?;
            warnings.retain(|event| event["type"] == "Warning");
            self.require_configuration(&pods, &warnings)?;
            let is_refused =
                warnings.iter().any(|event| event["reason"] == "FailedCreate") && pods.values().all(is_ready);
            let is_unfit = is_refused || pods.values().any(lacks_node_or_image);
            if !is_unfit {
                last_fit = Instant::now();
            }
            if self.is_over() || last_fit.elapsed() > UNFIT_AFTER {
                let failure = Vec::from_iter(unprepared.into_values().next());
                let why = [vec![lack], failure, last_warnings(warnings), self.last_words(&pods)].concat().join("; ");
                ensure!(!is_unfit, "{why}");
                bail!(Fault(format!("the set was not ready after {} s: {why}", self.order.check.timeout())));
            }
            std::thread::sleep(POLL_EVERY);
        }
    }

    /// Only an operator would create a Secret or a ConfigMap that a pod waits for.
    fn require_configuration(&self, pods: &Objects, warnings: &[Value]) -> Result<()> {
        for (key, pod) in pods.iter().filter(|_| self.order.spec.application.is_none()) {
            for (kind, name) in references(pod).into_iter().filter(|(kind, _)| *kind != CLAIM) {
                // A reference may be optional, so the node's word counts.
                let complaint = format!("{} {name:?} not found", kind.trim_end_matches('s'));
                let is_awaited =
                    warnings.iter().any(|one| one["message"].as_str().is_some_and(|text| text.contains(&complaint)));
                if is_awaited && self.client.object(&Key::new(kind, &key.namespace, &name))?.is_none() {
                    bail!(Fault(format!("{}: {complaint}; the backup does not have it", key.name)));
                }
            }
        }
        Ok(())
    }

    /// The end of the log of a container that is not ready. The sandbox will be gone when somebody looks.
    fn last_words(&self, pods: &Objects) -> Vec<String> {
        let of_pod = |(key, pod): (&Key, &Value)| {
            let mut all =
                ["initContainerStatuses", "containerStatuses"].iter().flat_map(|field| list(&pod["status"][*field]));
            let name = all.find(|container| container["ready"] != true)?["name"].as_str()?;
            let path = format!(
                "/api/v1/namespaces/{}/pods/{}/log?container={name}&tailLines=3&limitBytes=1024",
                key.namespace, key.name
            );
            let text = std::io::read_to_string(self.client.open(&path).ok()?).ok()?;
            (!text.trim().is_empty()).then(|| format!("the log of {} ends: {}", key.name, text.trim()))
        };
        Vec::from_iter(pods.iter().find_map(of_pod))
    }

    fn check(&self) -> Result<()> {
        let spec = &self.order.check;
        let Some(command) = &spec.command else { return Ok(()) };
        let last_attempt = spec.last_attempt(self.seconds());
        let mut open = BTreeSet::from_iter(self.pods()?.into_keys());
        ensure!(!open.is_empty(), "its pods have gone");
        let mut failures = BTreeMap::new();
        while !open.is_empty() && !self.is_over() {
            for (key, pod) in self.pods()?.into_iter().filter(|(key, _)| open.contains(key)).collect::<Vec<_>>() {
                match self.repeat("check", command, &key, &pod)? {
                    Answer::Awaited => {}
                    Answer::Succeeded => drop(open.remove(&key)),
                    Answer::Failed(why) => {
                        ensure!(self.seconds() < last_attempt, Fault(why));
                        failures.insert(key, why);
                    }
                }
            }
            std::thread::sleep(POLL_EVERY);
        }
        let Some(pod) = open.first() else { return Ok(()) };
        bail!(Fault(failures.remove(pod).unwrap_or(format!("the check had not ended after {} s", spec.timeout()))))
    }

    /// Has a command run in a pod, and again after each failure. Returns the answer to the last request.
    fn repeat(&self, step: &str, command: &[String], key: &Key, pod: &Value) -> Result<Answer> {
        let spec = &self.order.check;
        let name = format!("{PREFIX}{step}");
        let now = stead_io::clock::now();
        let mut last = Answer::Awaited;
        if let Some(request) = pod["metadata"]["annotations"][name.as_str()].as_str().and_then(HookRequest::parse) {
            let mut conditions = list(&pod["status"]["conditions"]).iter();
            let Some(answer) = conditions.find(|one| one["reason"] == *request.id()) else { return Ok(last) };
            if answer["status"] == "True" {
                return Ok(Answer::Succeeded);
            }
            let output = answer["message"].as_str().unwrap_or_default();
            last = Answer::Failed(format!("{step} failed in pod {}: {output}", key.name));
            if now.duration_since(request.requested_at).as_secs() < REPEAT_AFTER_SECONDS {
                return Ok(last);
            }
        }
        let container = spec.container.as_deref().or(pod["spec"]["containers"][0]["name"].as_str());
        let request = HookRequest {
            occasion: "drill".into(),
            requested_at: now,
            container: container.unwrap_or_default().into(),
            command: command.to_vec(),
            timeout_seconds: spec.timeout(),
        };
        self.client.patch_object(key, &json!({"metadata": {"annotations": {&name: json!(request).to_string()}}}))?;
        Ok(last)
    }
}

enum Answer {
    Awaited,
    Succeeded,
    Failed(String),
}

fn lacks_node_or_image(pod: &Value) -> bool {
    let mut all = ["initContainerStatuses", "containerStatuses"].iter().flat_map(|field| list(&pod["status"][*field]));
    pod["spec"]["nodeName"].is_null()
        || pod["status"]["phase"] == "Failed" && pod["status"]["reason"].is_string()
        || all.any(|one| one["state"]["waiting"]["reason"].as_str().is_some_and(|reason| reason.contains("Image")))
}

fn last_warnings(mut warnings: Vec<Value>) -> Vec<String> {
    warnings.sort_by_key(|event| event["lastTimestamp"].to_string());
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let last = BTreeMap::from_iter(
        warnings.iter().map(|event| (text(&event["involvedObject"]["name"]), text(&event["message"]))),
    );
    last.iter().take(WARNINGS_MAX).map(|(name, message)| format!("{name}: {message:.500}")).collect()
}
