//! The thread that polls the rules, sends what the ledgers say, and saves them. A slow receiver delays nothing else.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use stead_client::routes::problems::Problem;
use stead_control::facts::cluster::is_restored_copy;
use stead_io::clock;

use super::ledger::{Ledger, State};
use super::secret::{self, Values};
use super::settings::{Format, Settings};
use super::{CANNOT_WRITE, Rules, message};
use crate::Server;

/// In the data directory.
const FILE: &str = "alerts.json";
const LEDGER_KEY: &str = "ledger";
const POLL_SECONDS: i64 = 5;
/// The findings read all objects, so the thread rests this many times as long as they take.
const REST_FACTOR: u32 = 100;
/// For heartbeats, retries and the renewal of alerts in Alertmanager.
const REPEAT_SECONDS: i64 = 60;

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    settings: Values,
    machine: String,
    ledger: Ledger,
}

/// The calls to one URL.
#[derive(Default)]
struct Calls {
    last_at: i64,
    failure: Option<Arc<String>>,
}

struct Outbox {
    ledger: Ledger,
    calls: Calls,
}

struct Reporter {
    dir: PathBuf,
    rules: Rules,
    /// The last ones that were valid.
    settings: Values,
    machine: String,
    of_machine: Outbox,
    /// Set while this server leads.
    of_cluster: Option<Outbox>,
    examine_at: Instant,
    heartbeats: Calls,
    is_unsaved: bool,
}

/// The server is put into the result when it has started. Until then, its start counts as a problem.
pub(crate) fn start(dir: &Path, rules: Rules) -> Result<Arc<OnceLock<Weak<Server>>>> {
    let saved: Saved = serde_json::from_slice(&fs::read(dir.join(FILE)).unwrap_or_default()).unwrap_or_default();
    let mut reporter = Reporter {
        dir: dir.into(),
        rules,
        settings: saved.settings,
        machine: saved.machine,
        of_machine: Outbox::new(saved.ledger),
        of_cluster: None,
        examine_at: Instant::now(),
        heartbeats: Calls::default(),
        is_unsaved: false,
    };
    let watched = Arc::new(OnceLock::new());
    let started = Arc::clone(&watched);
    std::thread::Builder::new().name("alerts".into()).spawn(move || {
        let mut pause = POLL_SECONDS;
        loop {
            std::thread::sleep(Duration::from_secs(pause.unsigned_abs()));
            let server = started.get().and_then(Weak::upgrade);
            // A rule that panics over one object must not end the server or all reports. The heartbeat stops meanwhile.
            pause = catch_unwind(AssertUnwindSafe(|| reporter.poll(server.as_ref()))).unwrap_or(REPEAT_SECONDS);
        }
    })?;
    Ok(watched)
}

/// Removes the URLs from a data directory.
pub(crate) fn forget(dir: &Path) -> io::Result<()> {
    let path = dir.join(FILE);
    if path.exists() { fs::remove_file(path) } else { Ok(()) }
}

impl Reporter {
    /// Returns the seconds until the next poll.
    fn poll(&mut self, server: Option<&Arc<Server>>) -> i64 {
        let invalid = server.and_then(|server| self.read_settings(server).err());
        let Ok(settings) = Settings::parse(&self.settings) else { return POLL_SECONDS };
        // A single server with a full disk still knows all objects.
        let leader = server.filter(|server| {
            !server.plane.is_following() && !server.role.servers().is_some_and(|servers| servers.is_cut_off())
        });
        self.report_machine(server.map(Arc::as_ref), &settings);
        let saved = self.save_file();
        let saved = saved.and(self.report_cluster(leader, &settings));
        if !self.is_unsaved
            && let Err(error) = &saved
        {
            tracing::warn!("alerts may be repeated after a restart: {error:#}");
        }
        self.is_unsaved = saved.is_err();

        let failure = invalid
            .map(|error| Arc::new(format!("the Secret kube-system/{} is invalid: {error}", secret::SETTINGS)))
            .or_else(|| self.of_machine.calls.failure.clone())
            .or_else(|| self.of_cluster.as_ref()?.calls.failure.clone());
        // Only a missing heartbeat can tell that the webhook is broken.
        let is_well = failure.is_none() && leader.is_some_and(|server| server.plane.outage().is_none());
        match &settings.heartbeat {
            // The calls of a copy would hide the death of its original.
            Some(_) if leader.is_some_and(|server| is_restored_copy(&server.plane.head().store.snapshot)) => {
                let why = "this restored cluster sends no heartbeat; if it replaces its original, run `stead repository take-over`";
                self.heartbeats = Calls { failure: Some(Arc::new(why.into())), ..Calls::default() };
            }
            Some(target) if is_well && !leader.is_some_and(|server| (self.rules.is_site_overdue)(server)) => {
                if self.heartbeats.have_rested(REPEAT_SECONDS) {
                    self.heartbeats.note(target.call(None), "the heartbeat fails");
                }
            }
            _ => self.heartbeats = Calls::default(),
        }
        if let Some(server) = server {
            server.alerts.webhook_failure.store(failure);
            server.alerts.heartbeat_failure.store(self.heartbeats.failure.clone());
        }
        POLL_SECONDS.min(settings.after_seconds)
    }

    fn read_settings(&mut self, server: &Server) -> Result<()> {
        self.machine = (self.rules.machine_name)(server);
        let values = secret::read(server, secret::SETTINGS);
        if values != self.settings {
            Settings::parse(&values)?;
            self.settings = values;
            self.heartbeats = Calls::default();
        }
        Ok(())
    }

    fn report_machine(&mut self, server: Option<&Server>, settings: &Settings) {
        let ledger = &mut self.of_machine.ledger;
        ledger.address_to(settings.receiver());
        if settings.webhook.is_some() {
            let problems = match server {
                Some(server) => (self.rules.of_machine)(server),
                None => while_starting(ledger, &self.machine),
            };
            ledger.observe(clock::now().as_second(), settings.after_seconds, problems);
        }
        self.of_machine.send(settings, &format!("server/{}", self.machine));
    }

    fn report_cluster(&mut self, leader: Option<&Arc<Server>>, settings: &Settings) -> Result<()> {
        let Some(server) = leader else {
            self.of_cluster = None;
            return Ok(());
        };
        let stored = secret::read(server, secret::LEDGER).remove(LEDGER_KEY).unwrap_or_default();
        let outbox =
            self.of_cluster.get_or_insert_with(|| Outbox::new(serde_json::from_str(&stored).unwrap_or_default()));
        outbox.ledger.address_to(settings.receiver());
        let begun = Instant::now();
        if settings.webhook.is_some() && begun >= self.examine_at {
            outbox.ledger.observe(clock::now().as_second(), settings.after_seconds, (self.rules.of_cluster)(server));
            let rest_max = Duration::from_secs(settings.after_seconds.unsigned_abs());
            self.examine_at = Instant::now() + rest_max.min(begun.elapsed() * REST_FACTOR);
        }
        outbox.send(settings, "cluster");
        let text = serde_json::to_string(&outbox.ledger.saved())?;
        if text == stored || stored.is_empty() && settings.webhook.is_none() {
            return Ok(());
        }
        secret::write(server, secret::LEDGER, &[(LEDGER_KEY.into(), Some(text))].into())
    }

    fn save_file(&self) -> Result<()> {
        if self.settings.is_empty() {
            return Ok(forget(&self.dir)?);
        }
        let path = self.dir.join(FILE);
        let ledger = self.of_machine.ledger.saved();
        let bytes =
            serde_json::to_vec(&Saved { settings: self.settings.clone(), machine: self.machine.clone(), ledger })?;
        // This spares the disk a sync at each poll.
        if fs::read(&path).is_ok_and(|kept| kept == bytes) {
            return Ok(());
        }
        stead_io::files::write_private(&path, &bytes)
    }
}

/// The rules cannot run yet, so no earlier problem counts as ended.
fn while_starting(ledger: &Ledger, machine: &str) -> Vec<Problem> {
    let open = ledger.lasting().filter(|entry| entry.state != State::Ended);
    let mut problems: Vec<Problem> = open.map(|entry| entry.problem.clone()).collect();
    let text = "this server does not get through its start, as without a quorum; run `stead status` there";
    problems.push(Problem::new(CANNOT_WRITE, machine, text));
    problems
}

impl Outbox {
    fn new(ledger: Ledger) -> Outbox {
        Outbox { ledger, calls: Calls::default() }
    }

    fn send(&mut self, settings: &Settings, group: &str) {
        let now = clock::now().as_second();
        let entries = Vec::from_iter(self.ledger.lasting());
        let Some(webhook) = settings.webhook.as_ref().filter(|_| !entries.is_empty()) else {
            self.calls.failure = None;
            return;
        };
        let is_renewal_due = settings.format == Format::Alertmanager && self.calls.have_rested(REPEAT_SECONDS);
        let may_call = self.calls.have_rested(REPEAT_SECONDS.min(settings.after_seconds));
        if is_renewal_due || may_call && self.ledger.is_message_due(now) {
            self.calls
                .note(webhook.call(Some(message::of(settings, group, &entries, now))), "alerts are not delivered");
            if self.calls.failure.is_none() {
                self.ledger.delivered(now);
            }
        }
    }
}

impl Calls {
    fn have_rested(&self, seconds: i64) -> bool {
        clock::now().as_second() >= self.last_at + seconds
    }

    fn note(&mut self, outcome: Result<()>, effect: &str) {
        let failure = outcome.err().map(|error| Arc::new(format!("{effect}: {error:#}")));
        if self.failure.is_none()
            && let Some(why) = &failure
        {
            tracing::warn!("{why}");
        }
        *self = Calls { last_at: clock::now().as_second(), failure };
    }
}
