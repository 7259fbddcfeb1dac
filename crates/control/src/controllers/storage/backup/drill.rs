//! Drills: has a job restore a backup into a sandbox and run a check there, and records the result in the SetBackup.
//! A set that no sandbox can run, as one that is too large for one machine, is tried in a namespace of its own.
//!
//! Guarantees: all state is in `status.drill`, so a drill goes on after a restart. A namespace that a drill has made is
//! deleted as soon as no drill runs in it, and no other namespace is ever used or deleted.

pub(super) mod confinement;
mod namespace;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use jiff::tz::TimeZone;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1 as core;
use stead_api::time::unless_future;
use stead_api::{Key, Object};
use stead_apiserver::admission::DRILL_REQUEST;
use stead_apiserver::admission::MAY_COPY;
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::statefulset::options::Hook;
use stead_kinds::stead::Phase;
use stead_kinds::stead::drill::{DrillPhase, DrillResult, DrillSpec, DrillStatus, REPEAT_AFTER_SECONDS, Report};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, SetBackup};
use stead_kinds::stead::set_restore::RestoreStatus;
use stead_store::Event;

pub use self::namespace::rules_of;
use super::on_refusal;
use crate::controllers::storage::volume::directory;
use crate::controllers::storage::volume::search::promised;
use crate::facts::backup::{DRILL, SANDBOX_DELETED, drill_of, is_given_up, schedule_of};
use crate::facts::names::{
    CLAIM, CONFIG_MAP, NAMESPACE, NETWORK_POLICY, POD, SECRET, SET_BACKUP, SET_RESTORE, STATEFUL_SET,
};
use crate::facts::{self, cluster};
use crate::index::BackupState;
use crate::index::links::Link;
use crate::plan::hook::{self, Outcome};
use crate::plan::{Controller, Note, Plan, Settles, View, Watch, lookup};

/// Drills are rare, so they look for themselves, and the writes of pods and claims pay for no watch.
const LOOK_EVERY_SECONDS: i64 = 1;
/// The condition in which the plane reports a refused write. The next plan turns it into the drill's result.
const PREPARED: &str = "DrillPrepared";

pub const CONTROLLER: Controller = Controller {
    name: "drill-controller",
    settles: Settles::Never,
    watches: &[Watch { kind: SET_BACKUP, keys: woken_by_backup }, Watch { kind: NAMESPACE, keys: woken_by_namespace }],
    group_watches: &[],
    reconcile,
};

fn woken_by_backup(view: &View, event: &Event) -> Vec<Key> {
    let namespace = view.get(NAMESPACE, "", &namespace::name(&event.object)).map(|found| found.key.clone());
    schedule_of(&event.object).into_iter().chain([event.key().clone()]).chain(namespace).collect()
}

fn woken_by_namespace(_: &View, event: &Event) -> Vec<Key> {
    drill_of(&event.object).map_or_else(Vec::new, |owner| vec![owner, event.key().clone()])
}

fn is_running(owner: &Object) -> bool {
    !owner.meta.is_deleting() && BackupStatus::of(owner).drill.is_running()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(object) = view.at(key).filter(|object| !object.meta.is_deleting()) else { return plan };
    if key.kind == NAMESPACE {
        let is_used = |owner: &Arc<Object>| is_running(owner) && namespace::name(owner) == *key.name;
        if drill_of(object).is_some_and(|owner| !view.at(&owner).is_some_and(is_used)) {
            plan.delete(object);
        }
        return plan;
    }
    let Ok(SetBackup { spec, status }) = SetBackup::of(object) else { return plan };
    let mut drill = Drill { view: *view, owner: object, spec, status, plan };
    if matches!(drill.status.phase, Phase::Preparing | Phase::Copying) {
        drill.adopt_check();
    }
    let had_namespace = drill.status.drill.namespace.is_some();
    let outcome = if drill.status.drill.is_running() { drill.advance() } else { drill.begin() };
    if let Err(why) = outcome {
        drill.fail(&why);
    }
    let has_status = drill.plan.set_status(object, &drill.status);
    if has_status && !had_namespace && drill.status.drill.namespace.is_some() {
        // A webhook can end the plan after any write, and a namespace without a running drill is deleted. So the
        // status of a new drill comes first.
        drill.plan.actions.rotate_right(1);
    }
    drill.plan
}

struct Drill<'a> {
    view: View<'a>,
    /// A schedule or a single backup.
    owner: &'a Arc<Object>,
    spec: BackupSpec,
    /// The owner's next status.
    status: BackupStatus,
    plan: Plan,
}

impl<'a> Drill<'a> {
    fn seconds(&self) -> i64 {
        self.status.drill.start_time.map_or(0, |at| self.view.now.duration_since(at).as_secs().abs())
    }

    fn newest_backup(&self) -> Option<&'a Arc<Object>> {
        if self.spec.schedule.is_none() {
            return Some(self.owner).filter(|backup| Phase::of(backup) == Phase::Ready);
        }
        super::schedule::latest(&self.view, self.owner, BackupState::Ready)
    }

    /// A restore takes the newest backup also if no schedule has made it, and so does a drill on request.
    fn newest_alike(&self) -> Option<&'a Arc<Object>> {
        self.spec.schedule.as_ref()?;
        let is_alike = |backup: &&Arc<Object>| {
            Phase::of(backup) == Phase::Ready
                && backup.meta.annotation(MAY_COPY) == self.owner.meta.annotation(MAY_COPY)
                && SetBackup::of(backup).is_ok_and(|other| other.spec.is_like(&self.spec))
        };
        let all = self.view.list(SET_BACKUP, &self.owner.key.namespace);
        all.filter(is_alike).max_by_key(|backup| {
            (!is_given_up(self.view.snapshot, backup), unless_future(BackupStatus::of(backup).time(), self.view.now))
        })
    }

    fn is_due(&mut self) -> bool {
        let Some(spec) = &self.spec.drill else { return false };
        if self.status.phase == Phase::Suspended {
            return false;
        }
        let Some(backup) = self.newest_backup() else { return false };
        let Some(schedule) = &spec.schedule else {
            return self.status.drill.backup.as_deref() != Some(&*backup.key.name)
                && BackupStatus::of(backup).drill_result.is_none();
        };
        let last = self.status.drill.start_time.or(self.owner.meta.creation_timestamp).unwrap_or(self.view.now);
        let last = unless_future(Some(last), self.view.now).unwrap_or_default();
        let next = Schedule::parse(schedule).ok().and_then(|schedule| schedule.next(last, &TimeZone::UTC));
        let Some(next) = next else { return false };
        if next > self.view.now {
            self.plan.wake(next);
        }
        next <= self.view.now
    }

    /// Starts a drill if one is due.
    fn begin(&mut self) -> Result<(), String> {
        let view = self.view;
        let owner = self.owner;
        let request = owner.meta.annotation(DRILL_REQUEST);
        let is_requested = request.is_some() && request != self.status.drill.request.as_deref();
        if !is_requested && !self.is_due() {
            return Ok(());
        }
        // Two drills of a namespace would each get the rest of its quota.
        let mut others = view.linked(&Link::Drill).filter_map(|namespace| drill_of(namespace));
        let mut neighbours = view.list(SET_BACKUP, &owner.key.namespace);
        if others.any(|other| other.namespace == owner.key.namespace) || neighbours.any(|other| is_running(other)) {
            self.plan.wake(facts::after(view.now, LOOK_EVERY_SECONDS));
            return Ok(());
        }
        self.status.drill = DrillStatus {
            phase: Some(DrillPhase::Restoring),
            start_time: Some(facts::whole_seconds(view.now)),
            request: request.map(str::to_owned),
            ..DrillStatus::default()
        };
        self.adopt_check();
        self.status.drill.has_check = Some(self.drill_spec().command.is_some());
        let alike = if is_requested { self.newest_alike() } else { None };
        let backup = alike.or_else(|| self.newest_backup()).ok_or("no backup is Ready")?;
        self.status.drill.backup = Some(backup.key.name.to_string());
        let saved = BackupStatus::of(backup);
        if saved.replicas().is_empty() && self.spec.application.is_none() {
            return Err("the set had no replicas".into());
        }
        namespace::check_room(&view, &owner.key.namespace, &saved)
    }

    fn drill_spec(&self) -> DrillSpec {
        SetBackup { spec: self.spec.clone(), status: self.status.clone() }.drill_spec()
    }

    /// A backup takes the check of its application's schedule along, because a later check may need later tables.
    fn adopt_check(&mut self) {
        if self.spec.schedule.is_some() || self.status.check.is_some() {
            return;
        }
        let own = schedule_of(self.owner).first().and_then(|key| self.view.at(key));
        let others = self.view.list(SET_BACKUP, &self.owner.key.namespace).take_while(|_| own.is_none());
        let mut schedules = Vec::from_iter(own.into_iter().chain(others).filter_map(|one| BackupSpec::of(one).ok()));
        schedules.retain(|spec| {
            spec.schedule.is_some() && spec.subject() == self.spec.subject() && spec.ordinal == self.spec.ordinal
        });
        schedules.sort_by_key(|spec| !spec.is_like(&self.spec));
        let check = schedules.into_iter().filter_map(|spec| spec.drill).find(DrillSpec::has_commands);
        self.status.check = check.map(|drill| DrillSpec { schedule: None, ..drill });
    }

    fn advance(&mut self) -> Result<(), String> {
        if self.status.drill.namespace.is_some() {
            return self.advance_in_namespace();
        }
        let Some(Report { result, error }) = self.status.drill.report.take() else {
            self.plan.run_job(DRILL, self.owner);
            self.plan.wake(facts::after(self.view.now, LOOK_EVERY_SECONDS));
            return Ok(());
        };
        let why = error.unwrap_or_default();
        match result {
            Some(DrillResult::Passed) => self.pass(),
            Some(_) => return Err(self.blame(why)),
            None if why == SANDBOX_DELETED => return Err("its sandbox was deleted; `stead drill` tries again".into()),
            None if self.spec.application.is_some() || self.drill_spec().prepare.is_some() => return Err(why),
            None => self.begin_in_namespace(&why)?,
        }
        Ok(())
    }

    fn begin_in_namespace(&mut self, why: &str) -> Result<(), String> {
        let mut saved = BackupStatus::of(self.backup()?);
        let mut message = format!("it runs in a namespace, because no sandbox could run it: {why}");
        let emptied = confinement::confine(&mut saved)?;
        if !emptied.is_empty() {
            message += &format!("; not in the backup, and empty in the drill: volume {}", emptied.join(", "));
        }
        namespace::check_classes(&self.view, &saved)?;
        self.prepare()?;
        self.status.drill = DrillStatus {
            phase: Some(DrillPhase::Restoring),
            start_time: Some(facts::whole_seconds(self.view.now)),
            namespace: Some(namespace::name(self.owner)),
            message: Some(message),
            ..self.status.drill.clone()
        };
        Ok(())
    }

    fn backup(&self) -> Result<&'a Arc<Object>, String> {
        let name = self.status.drill.backup.as_deref().unwrap_or_default();
        Ok(self.view.get(SET_BACKUP, &self.owner.key.namespace, name).ok_or("the backup was deleted")?)
    }

    fn prepare(&mut self) -> Result<(), String> {
        self.namespace()?;
        let backup = self.backup()?;
        namespace::create(&self.view, self.owner, &backup.key.name, super::stored::backup_in(backup)?, &mut self.plan);
        self.plan.on_refusal = on_refusal(&self.owner.key, PREPARED);
        Ok(())
    }

    /// The name of the drill's namespace, unless that cannot be used.
    fn namespace(&self) -> Result<String, String> {
        let name = namespace::name(self.owner);
        let Some(found) = self.view.get(NAMESPACE, "", &name) else { return Ok(name) };
        if drill_of(found).as_ref() != Some(&self.owner.key) {
            Err(format!("namespace {name} belongs to somebody else"))
        } else if found.meta.is_deleting() {
            Err("its namespace was deleted".into())
        } else if cluster::is_suspended(self.view.snapshot, found) {
            Err("it was under way in the backup that this cluster is restored from".into())
        } else if let Some(other) =
            self.view.list(NETWORK_POLICY, &name).find(|one| &*one.key.name != namespace::POLICY)
        {
            Err(format!("networkpolicy {} was added to its namespace, which ends the isolation", other.key.name))
        } else {
            Ok(name)
        }
    }

    fn advance_in_namespace(&mut self) -> Result<(), String> {
        let view = self.view;
        if let Some(refused) = self.status.conditions.get(PREPARED) {
            return Err(refused.message.clone().unwrap_or_default());
        }
        let namespace = self.namespace()?;
        let restore = view.get(SET_RESTORE, &namespace, &self.spec.stateful_set);
        let is_restored = restore.is_some_and(|restore| Phase::of(restore) == Phase::Ready);
        let timeout = self.drill_spec().timeout();
        if self.seconds() >= i64::from(timeout) {
            // In a namespace, a good backup of a clustered database may never become ready.
            self.record(DrillResult::Inconclusive);
            return Err(match restore.filter(|_| !is_restored) {
                Some(restore) => format!("the set was not ready after {timeout} s: {}", hindrances(&view, restore)),
                None => format!("the check had not ended after {timeout} s"),
            });
        }
        self.plan.wake(facts::after(view.now, LOOK_EVERY_SECONDS));
        let Some(restore) = restore else { return self.prepare() };
        // A lack of room or an outage says nothing about the backup.
        if let Some(why) = check_volumes(&view, &namespace).err().or(RestoreStatus::of(restore).repository_error) {
            if ["damaged", "corrupt", "cannot be restored"].iter().any(|words| why.contains(words)) {
                self.record(DrillResult::Failed);
            }
            return Err(why);
        }
        if Phase::of(restore) == Phase::Failed {
            self.record(DrillResult::Inconclusive);
            return Err(hindrances(&view, restore));
        }
        if !is_restored {
            return check_configuration(&view, &namespace).inspect_err(|_| self.record(DrillResult::Failed));
        }
        if self.status.drill.phase == Some(DrillPhase::Restoring) {
            self.status.drill.phase = Some(DrillPhase::Checking);
            self.status.drill.restore_seconds = Some(self.seconds());
        }
        if self.check(restore, timeout).map_err(|why| self.blame(why))? {
            self.pass();
        }
        Ok(())
    }

    /// Runs the owner's command. Returns whether it has succeeded in all pods.
    fn check(&mut self, restore: &Object, timeout_seconds: u32) -> Result<bool, String> {
        let view = &self.view;
        let spec = self.drill_spec();
        let is_last = self.seconds() >= spec.last_attempt(self.status.drill.restore_seconds.unwrap_or(0));
        let Some(command) = spec.command else { return Ok(true) };
        let hook = Hook { name: "check".into(), command, container: spec.container, timeout_seconds };
        let set = view.get(STATEFUL_SET, &restore.key.namespace, &restore.key.name).ok_or("the set was deleted")?;
        let mut passed = 0;
        for pod in lookup::controlled(view, POD, set) {
            match hook::outcome(view, pod, &hook, &restore.meta.uid, &mut self.plan) {
                Outcome::Succeeded => passed += 1,
                Outcome::Failed { why, .. } if is_last => return Err(why),
                Outcome::Failed { requested_at, .. } if view.now < facts::after(requested_at, REPEAT_AFTER_SECONDS) => {
                }
                Outcome::Failed { .. } | Outcome::NotRequested => {
                    hook::request(view, pod, &hook, &restore.meta.uid, &mut self.plan)
                }
                Outcome::Running => {}
            }
        }
        Ok(passed >= set.view::<StatefulSet>().spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1).max(1))
    }

    /// Counts a failure against the backup, unless a good backup would have failed too. Returns the drill's error.
    fn blame(&mut self, why: String) -> String {
        let has_peers = self.backup().is_ok_and(|backup| BackupStatus::of(backup).replicas().len() > 1);
        let excuse = if lacks_program(&why) {
            "the check could not run"
        } else if has_peers && self.status.drill.namespace.is_some() {
            self.record(DrillResult::Inconclusive);
            "no sandbox could run the set, and in a namespace its members have other addresses"
        } else {
            self.record(DrillResult::Failed);
            return why;
        };
        format!("{why}; this does not count against the backup, because {excuse}")
    }

    /// Writes the result into the backup that was tried, where restores and retention read it. The check goes along,
    /// or a drill of that backup alone could overturn the result with an earlier, weaker one.
    fn record(&mut self, result: DrillResult) {
        let name = self.status.drill.backup.as_deref().unwrap_or_default();
        let has_check = self.has_check();
        if !result.replaces(self.backup().ok().and_then(|backup| BackupStatus::of(backup).drill_result)) {
            return;
        }
        if *self.owner.key.name == *name {
            put_result(&mut self.status, result, has_check);
        } else if let Some(backup) = self.view.get(SET_BACKUP, &self.owner.key.namespace, name) {
            let mut saved = BackupStatus::of(backup);
            put_result(&mut saved, result, has_check);
            let used = DrillSpec { schedule: None, ..self.drill_spec() };
            let check = Some(used).filter(DrillSpec::has_commands).or(saved.check.clone());
            self.plan.set_status(backup, &BackupStatus { check, ..saved });
        }
    }

    fn has_check(&self) -> bool {
        self.status.drill.has_check != Some(false) && self.drill_spec().command.is_some()
    }

    fn pass(&mut self) {
        self.record(DrillResult::Passed);
        self.status.drill.phase = Some(DrillPhase::Passed);
        self.status.drill.seconds = Some(self.seconds());
        self.status.last_proven_restore_time = Some(facts::whole_seconds(self.view.now));
        self.status.was_checked = Some(self.has_check());
        self.status.drill_error = None;
        let backup = self.status.drill.backup.as_deref().unwrap_or_default();
        let seen = if self.status.was_checked == Some(true) { "was proven" } else { "has started, without a check," };
        let text = format!("Backup {backup} {seen} in {} s", self.seconds());
        self.plan.note(Note::normal(&self.owner.key, "DrillPassed", text));
    }

    fn fail(&mut self, why: &str) {
        self.status.drill.phase = Some(DrillPhase::Failed);
        self.status.drill.seconds = Some(self.seconds());
        self.status.drill_error = Some(why.into());
        self.status.conditions.remove(PREPARED);
        self.plan.note(Note::warning(&self.owner.key, "DrillFailed", why));
    }
}

fn put_result(tried: &mut BackupStatus, result: DrillResult, has_check: bool) {
    tried.drill_result = Some(result);
    if result == DrillResult::Passed && tried.was_checked.replace(has_check) != Some(has_check) {
        // The repository has to learn that, too.
        tried.stored_drill_result = None;
    }
}

/// Whether the runtime or a shell has not found the program of a check. A hook's answer has no exit code.
fn lacks_program(why: &str) -> bool {
    let is_of_shell = |line: &str| line.contains("sh: ") && line.trim_end().ends_with(" not found");
    why.starts_with("check failed") && (why.contains("executable file not found") || why.lines().any(is_of_shell))
}

/// A drill gives way at once if a node refuses a copy or runs short of room.
fn check_volumes(view: &View, namespace: &str) -> Result<(), String> {
    for claim in view.list(CLAIM, namespace) {
        let Some(volume) = directory::volume_of(view, claim).or_else(|| promised(view, claim)) else { continue };
        if let Some(why) = directory::error(volume) {
            return Err(format!("claim {}: {why}", claim.key.name));
        }
        if let Some(node) = directory::node_of(view, volume).filter(|node| namespace::has_disk_pressure(node)) {
            return Err(format!("no room: node {} has disk pressure", node.key.name));
        }
    }
    Ok(())
}

/// Nobody will create a Secret or a ConfigMap that a pod waits for.
fn check_configuration(view: &View, namespace: &str) -> Result<(), String> {
    for pod in view.list(POD, namespace) {
        let events = lookup::events_about(view, pod);
        for (kind, name) in stead_kinds::pod::references(&pod.view()) {
            // A reference may be optional, so the node's word counts.
            let complaint = format!("{} {name:?} not found", kind.trim_end_matches('s'));
            let is_awaited = events.iter().any(|event| {
                event.view::<core::Event>().message.as_ref().is_some_and(|text| text.contains(&complaint))
            });
            if [SECRET, CONFIG_MAP].contains(&kind)
                && name != "kube-root-ca.crt"
                && is_awaited
                && view.get(kind, namespace, &name).is_none()
            {
                return Err(format!("{}: {complaint}; the backup does not have it", pod.key.name));
            }
        }
    }
    Ok(())
}

/// Why a set is not ready. Its owner cannot look, and the namespace will be gone.
fn hindrances(view: &View, restore: &Object) -> String {
    const WARNINGS_MAX: usize = 3;
    let status = RestoreStatus::of(restore);
    let own = status.conditions.refusal().or(status.message);
    let last_warning = |object: &Arc<Object>| {
        let events = lookup::events_about(view, object).into_iter().map(|event| event.view::<core::Event>());
        let warnings = events.filter(|event| event.type_.as_deref() == Some("Warning"));
        let last = warnings.max_by_key(|event| event.last_timestamp.clone())?;
        Some(format!("{}: {}", object.key.name, last.message.as_ref()?))
    };
    let objects = [POD, STATEFUL_SET, CLAIM].into_iter().flat_map(|kind| view.list(kind, &restore.key.namespace));
    own.into_iter().chain(objects.filter_map(last_warning).take(WARNINGS_MAX)).collect::<Vec<_>>().join("; ")
}
