//! The CronJob controller: creates Jobs on a schedule.
//!
//! Guarantees: at most one Job per scheduled time, because the Job's name is derived from it. Of several missed times
//! only the last one is made up for, and only within `startingDeadlineSeconds`.
//! Upstream: pkg/controller/cronjob.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, Job};
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::cronjob::schedule::{self, Schedule};
use stead_kinds::job::has_condition;
use stead_store::Event;

use crate::facts;
use crate::facts::names::{CRON_JOB, JOB};
use crate::facts::owner::OwnerId;
use crate::index::JobState;
use crate::plan::{Action, Controller, Note, Plan, Settles, View, Watch};

/// With more missed times than this there is a warning Event.
const MISSED_MAX: usize = 100;
/// The windows, in seconds, in which the last missed time is searched, from short to long. The longest is five years.
const WINDOWS: [i64; 5] = [3600, 86_400, 31 * 86_400, 366 * 86_400, 5 * 366 * 86_400];
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

pub const CONTROLLER: Controller = Controller {
    name: "cronjob-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: CRON_JOB, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: JOB, keys: crons_of_job },
    ],
    group_watches: &[],
    reconcile,
};

fn crons_of_job(_: &View, event: &Event) -> Vec<Key> {
    let object = &event.object;
    let owner = object.meta.controller().filter(|owner| owner.kind == "CronJob");
    owner.map(|owner| Key::new(CRON_JOB, &object.key.namespace, &owner.name)).into_iter().collect()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(object) = view.at(key) else { return plan };
    let cron = object.view::<CronJob>();
    let active = Vec::from_iter(
        view.index.cronjob_jobs.of(&OwnerId::of(object), JobState::Active).filter_map(|key| view.at(key)),
    );
    let mut value = object.value();
    let ends = record_ends(view, object, &active, &mut value);
    if !ends.is_empty() {
        // The status has to have the outcome of a Job before that is deleted. This write wakes the CronJob again.
        plan.update_status(CRON_JOB, value);
        ends.into_iter().for_each(|note| plan.note(note));
        return plan;
    }
    tidy(view, object, &cron.spec, &mut plan);
    if !object.meta.is_deleting() {
        start(view, object, &cron, &active, &mut value, &mut plan);
    }
    if value["status"] != object.value()["status"] {
        plan.update_status(CRON_JOB, value);
    }
    plan
}

/// Updates the list of active Jobs, and returns Events about those that have left it.
fn record_ends(view: &View, object: &Arc<Object>, active: &[&Arc<Object>], value: &mut Value) -> Vec<Note> {
    let mut ends = Vec::new();
    let listed = facts::list(&value["status"]["active"]).to_vec();
    let active_names = BTreeSet::from_iter(active.iter().map(|job| &*job.key.name));
    for entry in &listed {
        let name = entry["name"].as_str().unwrap_or_default();
        if active_names.contains(name) {
            continue;
        }
        let Some(job) =
            view.get(JOB, &object.key.namespace, name).filter(|job| facts::is_controlled_by(job, &object.meta.uid))
        else {
            let message = format!("Active job went missing: {name}");
            ends.push(Note::normal(&object.key, "MissingJob", message));
            continue;
        };
        let view = job.view::<Job>();
        let end = if has_condition(&view, "Complete") { "Complete" } else { "Failed" };
        ends.push(Note::normal(&object.key, "SawCompletedJob", format!("Saw completed job: {name}, condition: {end}")));
        let done = view.status.as_ref().and_then(|status| status.completion_time.as_ref()).map(|at| at.0);
        if let Some(done) = done.filter(|_| end == "Complete") {
            let last = value["status"]["lastSuccessfulTime"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
            value["status"]["lastSuccessfulTime"] = facts::time(last.map_or(done, |last| last.max(done)));
        }
    }
    list_active(value, active.iter().map(|job| reference(job)).collect());
    ends
}

fn list_active(value: &mut Value, active: Vec<Value>) {
    match active.is_empty() {
        false => value["status"]["active"] = json!(active),
        true => {
            if let Some(status) = value.get_mut("status").and_then(Value::as_object_mut) {
                status.remove("active");
            }
        }
    }
}

fn reference(job: &Object) -> Value {
    json!({"kind": "Job", "namespace": &*job.key.namespace, "name": &*job.key.name, "uid": job.meta.uid,
        "apiVersion": "batch/v1", "resourceVersion": job.revision().to_string()})
}

/// Deletes the oldest finished Jobs beyond the history limits.
fn tidy(view: &View, object: &Arc<Object>, spec: &CronJobSpec, plan: &mut Plan) {
    for (state, limit) in
        [(JobState::Complete, spec.successful_jobs_history_limit), (JobState::Failed, spec.failed_jobs_history_limit)]
    {
        let Some(limit) = limit else { continue };
        let ended = view.index.cronjob_jobs.of(&OwnerId::of(object), state);
        let surplus = ended.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
        plan.add_for_each(view, ended.take(surplus).filter_map(|key| view.at(key)), |plan, job| {
            let note = Note::normal(&object.key, "SuccessfulDelete", format!("Deleted job {}", job.key.name));
            plan.delete_noted(
                job,
                Some(note),
                Some(Note::warning(&object.key, "FailedDelete", "Deleted job: {error}")),
            );
        });
    }
}

/// Creates the Job for the last scheduled time, and wakes the controller at the next one.
fn start(
    view: &View,
    object: &Arc<Object>,
    cron: &CronJob,
    active: &[&Arc<Object>],
    value: &mut Value,
    plan: &mut Plan,
) {
    let spec = &cron.spec;
    if spec.suspend == Some(true) {
        return;
    }
    let schedule = match Schedule::parse(&spec.schedule) {
        Ok(schedule) => schedule,
        Err(why) => {
            let message = format!("unparseable schedule: {:?} : {why}", spec.schedule);
            return plan.note(Note::warning(&object.key, "UnparseableSchedule", message));
        }
    };
    let Some(zone) = schedule::zone(spec.time_zone.as_deref().unwrap_or("UTC")) else {
        let message = format!("invalid timeZone: {:?}", spec.time_zone);
        return plan.note(Note::warning(&object.key, "UnknownTimeZone", message));
    };
    if let Some(next) = schedule.next(view.now, &zone) {
        plan.wake(next);
    }
    let last = cron.status.as_ref().and_then(|status| status.last_schedule_time.as_ref()).map(|at| at.0);
    // Nobody knows which times were missed while the clock was wrong, so only the present minute counts then.
    let earliest = stead_api::time::unless_future(last.or(object.meta.creation_timestamp).or(Some(view.now)), view.now);
    let earliest = earliest.unwrap_or(facts::after(view.now, -60));
    let last = stead_api::time::unless_future(last, view.now);
    let within =
        spec.starting_deadline_seconds.map_or(earliest, |seconds| earliest.max(facts::after(view.now, -seconds)));
    let Some(due) = last_missed(&schedule, &zone, within, view.now) else { return };
    if last.is_some_and(|last| last >= due) {
        return;
    }
    let job = new_job(object, due);
    let name = job["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    // A plan can end between the Job and the status. That Job is no earlier run, so no concurrency policy applies to
    // it.
    if view.get(JOB, &object.key.namespace, &name).is_some() {
        value["status"]["lastScheduleTime"] = facts::time(due);
        return;
    }
    if count_missed(&schedule, &zone, within, view.now) > MISSED_MAX {
        let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        plan.note(Note::warning(&object.key, "TooManyMissedTimes", message));
    }
    match spec.concurrency_policy.as_deref() {
        Some("Forbid") if !active.is_empty() => {
            let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
            plan.note(Note::normal(&object.key, "JobAlreadyActive", message));
            return;
        }
        Some("Replace") => {
            for job in active.iter().filter(|job| !job.meta.is_deleting()) {
                let note = Note::normal(&object.key, "SuccessfulDelete", format!("Deleted job {}", job.key.name));
                plan.delete_noted(job, Some(note), None);
            }
            list_active(value, Vec::new());
        }
        _ => {}
    }
    plan.actions.push(Action::Create {
        kind: JOB,
        value: job,
        on_success: Some(Note::normal(&object.key, "SuccessfulCreate", format!("Created job {name}"))),
        on_failure: Some(Note::warning(&object.key, "FailedCreate", "Error creating job: {error}")),
    });
    value["status"]["lastScheduleTime"] = facts::time(due);
}

/// The last scheduled time after `earliest` and up to `now`. Recent times are searched first, which keeps the cost low.
fn last_missed(schedule: &Schedule, zone: &TimeZone, earliest: Timestamp, now: Timestamp) -> Option<Timestamp> {
    if let Schedule::Every(every) = schedule {
        let (every, passed) = (every.as_secs(), now.as_second() - earliest.as_second());
        return (passed >= every).then(|| facts::after(earliest, passed / every * every));
    }
    for seconds in WINDOWS {
        let mut at = earliest.max(facts::after(now, -seconds));
        let mut found = None;
        while let Some(next) = schedule.next(at, zone).filter(|next| *next <= now) {
            (found, at) = (Some(next), next);
        }
        if found.is_some() || at == earliest {
            return found;
        }
    }
    None
}

/// The number of missed times, up to the limit for the warning.
fn count_missed(schedule: &Schedule, zone: &TimeZone, earliest: Timestamp, now: Timestamp) -> usize {
    let mut at = earliest;
    let mut count = 0;
    while count <= MISSED_MAX
        && let Some(next) = schedule.next(at, zone).filter(|next| *next <= now)
    {
        (count, at) = (count + 1, next);
    }
    count
}

fn new_job(object: &Arc<Object>, due: Timestamp) -> Value {
    let value = object.value();
    let template = &value["spec"]["jobTemplate"];
    let mut metadata = json!({"name": format!("{}-{}", object.key.name, due.as_second() / 60),
        "namespace": &*object.key.namespace,
        "ownerReferences": [facts::controller_reference("batch/v1", "CronJob", object)]});
    for field in ["labels", "annotations"] {
        if !template["metadata"][field].is_null() {
            metadata[field] = template["metadata"][field].clone();
        }
    }
    let zone = value["spec"]["timeZone"].as_str().and_then(schedule::zone).unwrap_or(TimeZone::UTC);
    let shown = due.to_zoned(zone).strftime("%Y-%m-%dT%H:%M:%S%:z").to_string().replace("+00:00", "Z");
    metadata["annotations"][SCHEDULED] = json!(shown);
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": template["spec"]})
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::fixture::{World, show};

    /// Now is 1970-01-12T13:46:40Z.
    fn check(text: &str, expected: Expect) {
        let world = World::of(text);
        let plan = reconcile(&world.view(), &Key::new(CRON_JOB, "default", "nightly"));
        expected.assert_eq(&show(&world, &plan));
    }

    #[test]
    fn only_the_last_missed_time_is_made_up_for() {
        check(
            r#"cron nightly created=7200 {"spec":{"schedule":"*/30 * * * *"}}"#,
            expect![[r#"
                create Job nightly-16650
                status CronJob nightly {"lastScheduleTime":"1970-01-12T13:30:00Z"}
                wake in 800 s
            "#]],
        );
    }

    #[test]
    fn a_scheduled_time_gets_one_job() {
        check(
            r#"cron nightly created=7200 {"spec":{"schedule":"*/30 * * * *"},"status":{"lastScheduleTime":"1970-01-12T13:30:00Z"}}"#,
            expect![[r#"
                wake in 800 s
            "#]],
        );
    }

    #[test]
    fn a_time_whose_job_exists_is_recorded_under_any_concurrency_policy() {
        for policy in ["Allow", "Forbid", "Replace"] {
            let cron = json!({"spec": {"schedule": "*/30 * * * *", "concurrencyPolicy": policy}});
            let world = World::of(&format!("cron nightly created=7200 {cron}\njob nightly-16650 owner=cron:nightly"));
            let plan = reconcile(&world.view(), &Key::new(CRON_JOB, "default", "nightly"));
            let shown = show(&world, &plan);
            assert!(
                plan.actions.len() == 1 && shown.contains(r#""lastScheduleTime":"1970-01-12T13:30:00Z""#),
                "{policy}: {shown}"
            );
        }
    }

    #[test]
    fn no_job_starts_after_its_deadline_or_against_the_concurrency_policy() {
        check(
            r#"cron nightly created=7200 {"spec":{"schedule":"*/30 * * * *","startingDeadlineSeconds":60}}"#,
            expect![[r#"
                wake in 800 s
            "#]],
        );
        check(
            r#"cron nightly created=7200 {"spec":{"schedule":"*/30 * * * *","concurrencyPolicy":"Forbid"}}
               job nightly-1 owner=cron:nightly {"status":{"active":1}}"#,
            expect![[r#"
                status CronJob nightly {"active":[{"kind":"Job","namespace":"default","name":"nightly-1","uid":"job-nightly-1","apiVersion":"batch/v1","resourceVersion":"2"}]}
                event cronjobs.batch/default/nightly Normal JobAlreadyActive: Not starting job because prior execution is running and concurrency policy is Forbid
                wake in 800 s
            "#]],
        );
    }

    #[test]
    fn finished_jobs_are_recorded_before_old_ones_are_deleted() {
        let jobs = r#"job nightly-1 owner=cron:nightly {"status":{"startTime":"1970-01-10T00:00:00Z","conditions":[{"type":"Complete","status":"True"}]}}
               job nightly-2 owner=cron:nightly {"status":{"startTime":"1970-01-11T00:00:00Z","completionTime":"1970-01-11T00:05:00Z","conditions":[{"type":"Complete","status":"True"}]}}"#;
        let with = |status: Value| {
            let cron = json!({"spec": {"schedule": "0 0 1 1 *", "successfulJobsHistoryLimit": 1}, "status": status});
            format!("cron nightly created=7200 {cron}\n{jobs}")
        };
        check(
            &with(json!({"active": [{"name": "nightly-2"}]})),
            expect![[r#"
                status CronJob nightly {"lastSuccessfulTime":"1970-01-11T00:05:00Z","active":null}
                event cronjobs.batch/default/nightly Normal SawCompletedJob: Saw completed job: nightly-2, condition: Complete
            "#]],
        );
        check(
            &with(json!({})),
            expect![[r#"
                delete jobs.batch/default/nightly-1
                wake in 30536000 s
            "#]],
        );
    }
}
