//! `stead upgrade`: polls all machines, and carries out the steps of `order.rs`.
//!
//! The command stores nothing. Machines tell which binary they have, so running it again continues an upgrade.

pub mod order;
pub mod release;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use stead_cli::flags::Upgrade;
use stead_client::rights;
use stead_io::channel::Channel;
use stead_kinds::machine::FENCE;
use stead_maintenance::cluster::{Machine, Role, text};
use stead_maintenance::install::{Asker, Offer};
use stead_maintenance::session::Order;
use stead_maintenance::{cluster, install, session};

use self::order::{Answer, Goal, Need, Replicas, Seen, Sets, Step, Survey, in_order};
use self::release::{Binary, Release};
use super::lifecycle;
use crate::tell;

const START_SECONDS: u32 = 60;
/// Fenced pods stop 20 s after their machine, or the only server, has fallen silent. A rollback has to fit into that.
const START_SECONDS_WITH_FENCES: u32 = 15;
/// How long the cluster may take to become healthy, besides a trial and its rollback.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A restart is no news.
const QUIET_TIME: Duration = Duration::from_secs(15);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_EVERY: Duration = Duration::from_millis(500);
const FRAME_BYTES: usize = 256 << 10;
const ON_TRIAL: &str = "this machine is trying a new binary";

pub fn run(asked: &Upgrade) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    rights::check(data_dir)?;
    if install::is_on_trial(data_dir) {
        tell!("waiting: {ON_TRIAL}");
        install::await_trial(data_dir)?;
    }
    let status = cluster::status(data_dir)?;
    ensure!(!status.is_waiting, "the cluster has to be healthy first: {}", status.trouble.unwrap_or_default());
    if asked.local {
        return this_machine(asked);
    }
    ensure!(!lifecycle::has_joined(data_dir), "this machine is a node: run the command on a server, or add --local");
    ensure!(
        session::open(data_dir, "")?.is_some(),
        "this server's release cannot pass an upgrade on: run this command with --local, and then again without"
    );
    let machines = cluster::machines(data_dir)?;
    for name in &asked.skip {
        let is_node = machines.iter().any(|machine| machine.name == *name && machine.role == Role::Node);
        ensure!(is_node, "--skip {name}: no such node has joined, and servers cannot be left out");
    }
    let first = survey(asked)?;
    let release = release::load(&asked.release, asked.sha256.as_deref(), &architectures(&first))?;
    let mut goal = Goal { checksums: Default::default(), sets_before: first.sets.clone(), tried: BTreeSet::new() };
    for (architecture, binary) in &release {
        tell!("the binary for {architecture} is verified: {}", binary.sha256);
        goal.checksums.insert(architecture.to_string(), binary.sha256.clone());
    }
    let step = goal.next(&first);
    if let Step::Fail(why) = step {
        bail!(why);
    }
    for seen in in_order(&first) {
        let plan = match goal.need(&seen.answer) {
            Need::Nothing => "has it".into(),
            Need::Upgrade => "will be upgraded".into(),
            Need::Person => advice(asked, seen),
        };
        tell!("  {}: {plan}", seen.machine.name);
    }
    if let Step::Wait(why) = step {
        tell!("waiting: {why}");
    }
    if asked.dry_run {
        return Ok(());
    }
    Rollout { asked, release, goal, start_seconds: start_seconds(asked) }.run()
}

fn architectures(survey: &Survey) -> Vec<&str> {
    let mut all = vec![std::env::consts::ARCH];
    for seen in &survey.machines {
        if let Answer::Report(report) = &seen.answer {
            all.push(&report.architecture);
        }
    }
    all
}

fn start_seconds(asked: &Upgrade) -> u32 {
    if let Some(seconds) = asked.start_timeout {
        return seconds;
    }
    let has_fence = |pod: &Value| pod["metadata"]["annotations"][FENCE] == "true";
    match cluster::list(&asked.cluster.data_dir, "/api/v1/pods") {
        Ok(pods) if !pods.iter().any(has_fence) => START_SECONDS,
        // A node cannot list pods.
        _ => START_SECONDS_WITH_FENCES,
    }
}

fn advice(asked: &Upgrade, seen: &Seen) -> String {
    let checksum = asked.sha256.as_ref().map(|checksum| format!(" --sha256 {checksum}")).unwrap_or_default();
    let release = format!("{}{checksum}", asked.release);
    match &seen.answer {
        Answer::Report(report) => {
            report.obstacle.clone().unwrap_or_default().replace(" RELEASE", &format!(" {release}"))
        }
        _ => {
            let more = if release::is_url(&asked.release) { "" } else { " and the release" };
            format!(
                "its release lacks this command: copy the new binary{more} there, and run `./stead upgrade --local {release}`"
            )
        }
    }
}

fn offer(binary: &Binary, start_seconds: u32) -> Offer {
    Offer { bytes: binary.bytes.len() as u64, sha256: binary.sha256.clone(), start_seconds }
}

fn this_machine(asked: &Upgrade) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let architecture = std::env::consts::ARCH;
    let release = release::load(&asked.release, asked.sha256.as_deref(), &[architecture])?;
    let binary = release.get(architecture).with_context(|| format!("the release has no binary for {architecture}"))?;
    tell!("the binary for {architecture} is verified: {}", binary.sha256);
    let report = install::describe(data_dir, Asker::ThisMachine)?;
    if !report.has(&binary.sha256) {
        if let Some(why) = report.obstacle.or(report.trouble) {
            bail!("this machine is not upgraded: {why}");
        }
        if asked.dry_run {
            tell!("this machine would be upgraded");
            return Ok(());
        }
        let mut trial =
            install::begin(data_dir, Asker::ThisMachine, &offer(binary, start_seconds(asked)), &binary.bytes[..])?;
        ensure!(trial.wait()?.success(), "{}; see `stead logs`", install::last_outcome(data_dir));
    }
    tell!("this machine runs the release");
    Ok(())
}

fn ask(data_dir: &Path, machine: &Machine) -> Result<Answer> {
    match session::open(data_dir, &machine.target)? {
        Some(channel) => Ok(Answer::Report(session::call(&channel, &Order::Describe)?)),
        None => Ok(Answer::EarlierRelease),
    }
}

fn survey(asked: &Upgrade) -> Result<Survey> {
    let data_dir = &asked.cluster.data_dir;
    let mut machines = cluster::machines(data_dir)?;
    machines.retain(|machine| !asked.skip.contains(&machine.name));
    let machines = cluster::visit(&machines, |machine| {
        let answer = ask(data_dir, machine).unwrap_or_else(|error| Answer::Unreachable(format!("{error:#}")));
        Seen { machine: machine.clone(), answer }
    });
    let mut sets = Sets::new();
    for set in cluster::list(data_dir, "/apis/apps/v1/statefulsets")? {
        let name = format!("{}/{}", text(&set["metadata"]["namespace"]), text(&set["metadata"]["name"]));
        let ready = set["status"]["readyReplicas"].as_u64().unwrap_or(0);
        sets.insert(name, Replicas { ready, wanted: set["spec"]["replicas"].as_u64().unwrap_or(1) });
    }
    Ok(Survey { machines, sets })
}

struct Rollout<'a> {
    asked: &'a Upgrade,
    release: Release,
    goal: Goal,
    start_seconds: u32,
}

impl Rollout<'_> {
    fn run(mut self) -> Result<()> {
        let start = Duration::from_secs(self.start_seconds.into());
        let timeout = start + start.max(stead_maintenance::trial::ROLLBACK_TIMEOUT) + SETTLE_TIMEOUT;
        let mut last_step = Instant::now();
        let mut last_told = String::new();
        loop {
            let why = match self.reserve_and_survey() {
                Err(_) if install::is_on_trial(&self.asked.cluster.data_dir) => ON_TRIAL.into(),
                Err(error) => format!("{error:#}"),
                Ok(Reserved { survey, _sessions }) => match self.goal.next(&survey) {
                    Step::Wait(why) => why,
                    Step::Upgrade(name) => {
                        tell!("upgrading {name}");
                        self.send(&survey, &name)
                            .with_context(|| format!("the upgrade stops at {name}, which is unchanged"))?;
                        self.goal.tried.insert(name);
                        last_step = Instant::now();
                        continue;
                    }
                    Step::Fail(why) => bail!(why),
                    Step::HandOver(names) => bail!(
                        "upgrade {} as said above, one at a time, and then run this command again",
                        names.join(", ")
                    ),
                    Step::Done => {
                        let but = if self.asked.skip.is_empty() {
                            String::new()
                        } else {
                            format!(" but {}", self.asked.skip.join(", "))
                        };
                        tell!("all machines{but} run the release");
                        return Ok(());
                    }
                },
            };
            ensure!(last_step.elapsed() < timeout, "the upgrade stops, for the cluster is not healthy: {why}");
            if last_step.elapsed() > QUIET_TIME && why != last_told {
                tell!("waiting: {why}");
                last_told = why;
            }
            std::thread::sleep(POLL_EVERY);
        }
    }

    /// Two commands must not both see a healthy cluster and restart a machine each. Both reserve the servers in the
    /// order of their names, and keep them until the trial that they begin shows in a survey.
    fn reserve_and_survey(&self) -> Result<Reserved> {
        let data_dir = &self.asked.cluster.data_dir;
        let mut sessions = Vec::new();
        for server in cluster::machines(data_dir)?.iter().filter(|machine| machine.role != Role::Node) {
            let opened =
                session::open(data_dir, &server.target).with_context(|| format!("{} does not answer", server.name))?;
            if let Some(channel) = opened {
                ensure!(session::call::<bool>(&channel, &Order::Reserve)?, "another `stead upgrade` is running");
                sessions.push(channel);
            }
        }
        let survey = survey(self.asked)?;
        // A server without a node is listed only while it runs.
        for name in &self.goal.tried {
            ensure!(survey.machines.iter().any(|seen| seen.machine.name == *name), "{name} has not come back");
        }
        Ok(Reserved { survey, _sessions: sessions })
    }

    fn send(&self, survey: &Survey, name: &str) -> Result<()> {
        let seen = survey.machines.iter().find(|seen| seen.machine.name == name);
        let Some(Seen { machine, answer: Answer::Report(report) }) = seen else { bail!("it has not answered") };
        let binary = self.release.get(report.architecture.as_str()).context("the release has no binary for it")?;
        let channel =
            session::open(&self.asked.cluster.data_dir, &machine.target)?.context("its release has changed")?;
        channel.send(&Order::Install(offer(binary, self.start_seconds)))?;
        for part in binary.bytes.chunks(FRAME_BYTES) {
            channel.send_data(part)?;
        }
        match channel.frame_within(INSTALL_TIMEOUT) {
            Ok(Some(answer)) => answer.outcome(),
            // The trial may stop the process before that has answered. The next survey tells.
            Ok(None) | Err(_) => Ok(()),
        }
    }
}

/// A survey that no other command can act on.
struct Reserved {
    survey: Survey,
    _sessions: Vec<Channel>,
}
