//! Syncs one pod: plans it, hands out the actions, patches its status and confirms its deletion.
//!
//! Guarantees: a pod has at most one status patch in flight, and only when its status changed. Its deletion is
//! confirmed after the last status, with grace period 0 and the pod's uid as precondition.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use stead_api::request::{PatchType, Resource, Verb};
use stead_api::{Revision, Status, digest};
use stead_json::{Map, Value, json};
use stead_store::Snapshot;

use bytes::Bytes;

use crate::action::{Action, Failure, Hook, Reason};
use crate::agent::messages::{Output, Pending, RequestId, request_retry};
use crate::agent::{ImageOp, NodeAgent};
use crate::event::Event;
use crate::pod::image_update;
use crate::pod::plan::{ImageWant, Plan, PlanContext};
use crate::pod::plan_pod;
use crate::pod::size;
use crate::pod::state::{HookState, ImageWait, InFlight, PodState, Retry, Stop, VolumesDigest};
use crate::pod::status;
use crate::pod::termination;
use crate::token::{Token, TokenKey};

/// The wait after a failed TokenRequest.
const TOKEN_RETRY: SignedDuration = SignedDuration::from_secs(1);

/// How often a pod looks whether another has released its claim.
const CLAIM_RETRY: SignedDuration = SignedDuration::from_secs(1);

impl NodeAgent {
    pub(crate) fn sync(&mut self, uid: &str, snapshot: &Snapshot, now: Timestamp) {
        // Pods of a retired node are terminated too, each with its own grace period.
        let shutdown_at = self.kill_all_at.or(self.config.retired.as_ref().map(|_| Timestamp::MAX));
        let shutdown_at = shutdown_at.filter(|_| !self.is_needed_as_driver(uid, now));
        let Some(state) = self.pods.get_mut(uid) else { return };
        state.shutdown_at = shutdown_at;
        self.outputs.extend(crate::pod::requested_hook::begin(state, now).map(Output::Act));
        self.admit(uid, snapshot, now);
        self.count_usage(uid, now);
        self.allocate_resizes(uid, now);
        let Some(state) = self.pods.get(uid) else { return };
        if state.object.is_none() && !termination::has_remains(state) && state.in_flight.is_empty() {
            self.forget(uid);
            return;
        }
        let context = PlanContext {
            config: &self.config,
            snapshot,
            tokens: &self.tokens,
            is_name_taken: self.is_name_taken(state),
            taken_claim: self.taken_claim(state, snapshot),
        };
        let mut plan = plan_pod(state, &context, now);
        if context.taken_claim.is_some() {
            plan.wake(now + CLAIM_RETRY);
        }
        let mut wake_at = plan.wake_at;
        self.apply(uid, plan, now, &mut wake_at);
        if let Some(unreported) = &mut self.unreported {
            unreported.insert(uid.to_owned());
            return self.timers.set(uid, wake_at);
        }
        self.sync_status(uid, now, &mut wake_at);
        self.timers.set(uid, wake_at);
        if let (Some(state), Some(api)) = (self.pods.get_mut(uid), self.status_syncs.get(uid)) {
            // Otherwise another sync follows soon.
            let is_current = state
                .object
                .as_ref()
                .is_some_and(|object| object.revision() >= api.acked && !object.meta.is_deleting());
            if is_current && !api.is_status_in_flight && state.in_flight.is_empty() {
                state.shrink();
            }
        }
    }

    /// The scheduler keeps such pods apart, but it does not see those that name their node.
    fn taken_claim<'a>(&self, state: &'a PodState, snapshot: &Snapshot) -> Option<&'a str> {
        let has_begun = |pod: &PodState| pod.volumes_asked.is_some() || !pod.containers.is_empty();
        let mut claims = state
            .references
            .iter()
            .filter(|key| key.kind == "persistentvolumeclaims" && !has_begun(state) && state.ending_since.is_none());
        let taken = claims.find(|key| {
            let mut users = self.users.get(*key).into_iter().flatten().filter_map(|uid| self.pods.get(uid));
            users.any(|pod| has_begun(pod) && !pod.is_torn_down)
                && snapshot.get(key).is_some_and(|claim| claim.value()["spec"]["accessModes"][0] == "ReadWriteOncePod")
        });
        taken.map(|key| &*key.name)
    }

    fn apply(&mut self, uid: &str, plan: Plan, now: Timestamp, wake_at: &mut Option<Timestamp>) {
        let Some(state) = self.pods.get_mut(uid) else { return };
        let mut events = plan.events;
        for (name, waiting) in &plan.waiting {
            let is_new = state.waiting.get(name) != Some(waiting);
            if is_new && waiting.reason == "CreateContainerConfigError" {
                let text = format!("Error: {}", waiting.message.as_deref().unwrap_or_default());
                events.push(Event::warning("Failed", text).of(name));
            }
        }
        if let Some(problem) = plan.mount_problem.as_ref().filter(|p| self.mount_problems.get(uid) != Some(p)) {
            events.push(Event::warning("FailedMount", problem.clone()));
        }
        state.waiting = plan.waiting;
        match plan.mount_problem {
            Some(problem) => self.mount_problems.insert(uid.to_owned(), problem),
            None => self.mount_problems.remove(uid),
        };
        if plan.is_ending {
            state.ending_since.get_or_insert(now);
        }
        for action in &plan.actions {
            issued(state, action, now);
        }
        self.outputs.extend(plan.actions.into_iter().map(Output::Act));
        for want in plan.images {
            self.want_image(uid, want, now);
        }
        for key in plan.tokens {
            self.want_token(key, now, wake_at);
        }
        for event in events {
            self.record_pod_event(uid, &event, now);
        }
    }

    /// Looks up or pulls an image, or joins the operation that is in flight.
    fn want_image(&mut self, uid: &str, want: ImageWant, now: Timestamp) {
        let waiter = (uid.to_owned(), want.container.clone());
        match self.images.get_mut(&want.image) {
            Some(op) if op.is_pull == want.is_pull && op.credentials == want.credentials => op.waiters.push(waiter),
            // Another operation, or a pull with other credentials, is in flight. The pod is synced again when it ends.
            Some(op) => {
                op.others.insert(uid.to_owned());
                return;
            }
            None => {
                let op = ImageOp {
                    is_pull: want.is_pull,
                    credentials: want.credentials.clone(),
                    since: now,
                    waiters: vec![waiter],
                    others: BTreeSet::new(),
                };
                self.images.insert(want.image.clone(), op);
                let image = want.image.clone();
                self.outputs.push(Output::Act(if want.is_pull {
                    Action::PullImage { image, credentials: want.credentials }
                } else {
                    Action::FindImage { image }
                }));
            }
        }
        if let Some(state) = self.pods.get_mut(uid) {
            let is_pull = want.is_pull;
            state.run(&want.container).image = if is_pull { ImageWait::Pulling } else { ImageWait::Finding };
        }
        if want.is_pull {
            let event = Event::normal("Pulling", format!("Pulling image \"{}\"", want.image));
            self.record_pod_event(uid, &event.of(&want.container), now);
        }
    }

    fn want_token(&mut self, key: TokenKey, now: Timestamp, wake_at: &mut Option<Timestamp>) {
        if let Some(at) = self.token_retry.get(&key).filter(|at| now < **at) {
            *wake_at = Some(wake_at.map_or(*at, |w| w.min(*at)));
            return;
        }
        if !self.tokens_in_flight.insert(key.clone()) {
            return;
        }
        let audiences: Vec<&str> = [key.audience.as_str()].into_iter().filter(|a| !a.is_empty()).collect();
        let body = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": {
                "audiences": audiences,
                "expirationSeconds": key.expiration_seconds,
                "boundObjectRef": {"kind": "Pod", "apiVersion": "v1", "name": key.pod_name, "uid": key.pod_uid},
            },
        });
        let resource = Resource {
            version: "v1".into(),
            plural: "serviceaccounts".into(),
            namespace: key.namespace.as_str().into(),
            name: key.service_account.as_str().into(),
            subresource: "token".into(),
            ..Resource::default()
        };
        self.request(Pending::Token(Box::new(key)), Verb::Create, resource, body);
    }

    /// Patches the status if it changed; otherwise confirms the deletion of a pod that has terminated.
    fn sync_status(&mut self, uid: &str, now: Timestamp, wake_at: &mut Option<Timestamp>) {
        let api = self.status_syncs.entry(uid.to_owned()).or_default();
        let Some(state) = self.pods.get(uid) else { return };
        let (Some(object), Some(typed)) = (&state.object, state.spec()) else { return };
        if api.is_status_in_flight || object.revision() < api.acked {
            return;
        }
        if let Some(at) = api.retry_at.filter(|at| now < *at) {
            *wake_at = Some(wake_at.map_or(at, |w| w.min(at)));
            return;
        }
        if is_transient(state, typed, now) {
            return;
        }
        // The server stored something else than it was sent. Sending the same patch again would change nothing.
        let is_settled = |wanted: u64| object.revision() == api.acked && api.sent == Some(wanted);
        if let Some((difference, wanted)) = status_change(typed, &status::pod_status(state, typed, &self.config, now))
            && !is_settled(wanted)
        {
            api.is_status_in_flight = true;
            api.sent = Some(wanted);
            let body = json!({"metadata": {"uid": uid}, "status": difference});
            let resource = pod_resource(state, "status");
            let pending = Pending::Status(uid.to_owned());
            return self.request(pending, Verb::Patch(PatchType::Strategic), resource, body);
        }
        let meta = &object.meta;
        let is_unconfirmed =
            meta.is_deleting() && meta.deletion_grace_period_seconds() != Some(0) && !api.is_deletion_done;
        if is_unconfirmed && !api.is_deletion_in_flight && termination::is_terminated(state) {
            api.is_deletion_in_flight = true;
            let body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0,
                "preconditions": {"uid": uid}});
            let resource = pod_resource(state, "");
            self.request(Pending::Deletion(uid.to_owned()), Verb::Delete, resource, body);
        }
    }

    /// Handles the reply to a request.
    pub(crate) fn replied(&mut self, now: Timestamp, id: RequestId, result: Result<Bytes, Status>) {
        if let Some((_, sent_at)) = self.heartbeat.lease_in_flight.take_if(|(request, _)| *request == id) {
            return self.heartbeat.lease_replied(now, sent_at, result.is_ok());
        }
        match self.pending.remove(&id) {
            None => {}
            Some(Pending::Status(uid)) => self.status_replied(now, uid, result),
            Some(Pending::Deletion(uid)) => {
                let Some(api) = self.status_syncs.get_mut(&uid) else { return };
                api.is_deletion_in_flight = false;
                match result {
                    Ok(_) => api.is_deletion_done = true,
                    // The pod is gone, or another one has its name. The next head shows which.
                    Err(status) if matches!(status.code, 404 | 409) => api.is_deletion_done = true,
                    Err(_) => {
                        api.failures += 1;
                        api.retry_at = Some(now + request_retry(api.failures));
                    }
                }
                self.dirty.insert(uid);
            }
            Some(Pending::Token(key)) => self.token_replied(now, *key, result),
            Some(Pending::Event(name)) if result.is_err() => self.recorder.forget(&name),
            Some(Pending::Event(_)) => {}
            Some(other @ (Pending::Node | Pending::NodeStatus)) => {
                self.heartbeat.replied(now, &other, result.err().as_ref());
            }
            Some(Pending::SameStatus) => {
                // Nobody else has written in between, so the new version needs no check either.
                self.heartbeat.checked =
                    self.heartbeat.checked.and(result.as_ref().ok().and_then(|body| revision(body)));
                self.heartbeat.status_at = self.heartbeat.status_at.filter(|_| result.is_ok());
                self.heartbeat.replied(now, &Pending::SameStatus, result.err().as_ref());
            }
            Some(Pending::Identity) => self.identities.replied(now, result.err().as_ref()),
            Some(Pending::Csi) => self.csi.replied(now, result.is_ok()),
            Some(Pending::Expansion(uid)) => {
                // Growing the volume again is harmless, and repeats the report.
                if let (Err(status), Some(state)) = (result, self.pods.get_mut(&uid)) {
                    let failure = Failure { reason: Reason::VolumeResizeFailed, message: status.message };
                    state.volumes_retry = Some(Retry::of_machine(state.volumes_retry.as_deref(), failure, now));
                    self.dirty.insert(uid);
                }
            }
            Some(Pending::SeenFiles) => {}
            Some(Pending::FirstMount(uid)) => {
                if let Err(status) = result {
                    self.first_mount_not_reported(now, &uid, &status);
                }
            }
            Some(Pending::Reclaim(key)) => self.reclaim.replied(now, &key, result.is_ok()),
        }
    }

    fn status_replied(&mut self, now: Timestamp, uid: String, result: Result<Bytes, Status>) {
        let Some(api) = self.status_syncs.get_mut(&uid) else { return };
        api.is_status_in_flight = false;
        match result {
            Ok(body) => {
                api.acked = revision(&body).unwrap_or(0);
                api.failures = 0;
                api.retry_at = None;
                // The head with that revision causes the next sync.
                let object = self.pods.get(&uid).and_then(|state| state.object.as_ref());
                if object.is_some_and(|object| object.revision() < api.acked) {
                    return;
                }
            }
            Err(status) if matches!(status.code, 404) => {}
            Err(_) => {
                // The server may have stored the status or not, so it has to be compared and sent again.
                api.sent = None;
                api.failures += 1;
                api.retry_at = Some(now + request_retry(api.failures));
            }
        }
        self.dirty.insert(uid);
    }

    fn token_replied(&mut self, now: Timestamp, key: TokenKey, result: Result<Bytes, Status>) {
        self.tokens_in_flight.remove(&key);
        if !self.pods.contains_key(&key.pod_uid) {
            return;
        }
        self.dirty.insert(key.pod_uid.clone());
        match result.map_err(|s| s.message).and_then(|body| token(&body, now)) {
            Ok(token) => {
                self.token_retry.remove(&key);
                self.tokens.insert(key, token);
            }
            Err(why) => {
                let text = format!("MountVolume.SetUp failed : failed to fetch token: {why}");
                let uid = key.pod_uid.clone();
                self.token_retry.insert(key, now + TOKEN_RETRY);
                self.record_pod_event(&uid, &Event::warning("FailedMount", text), now);
            }
        }
    }
}

/// Marks an action as in flight in the pod's state.
fn issued(state: &mut PodState, action: &Action, now: Timestamp) {
    match action {
        Action::EnsureSandbox(_) => {
            state.in_flight.insert(InFlight::Sandbox);
            state.size.actuated = state.pod_spec().map(size::allocated).unwrap_or_default();
        }
        Action::ResizePod { .. } => {
            state.size.asked = state.pod_spec().and_then(|spec| size::next(state, spec)).map(Box::new);
            state.in_flight.insert(InFlight::ResizePod);
        }
        Action::EnsureVolumes { volumes, .. } => {
            state.in_flight.insert(InFlight::Volumes);
            state.volumes_asked = Some(VolumesDigest::of(volumes));
        }
        Action::StopSandbox { .. } => {
            state.in_flight.insert(InFlight::StopSandbox);
        }
        Action::RemovePod { .. } => {
            state.in_flight.insert(InFlight::RemovePod);
        }
        Action::EmptyPod { .. } => {
            state.in_flight.insert(InFlight::EmptyPod);
        }
        Action::EnsureContainer(spec) => {
            let name = &spec.container.name;
            state.in_flight.insert(InFlight::Start(name.clone()));
            let image = state.container_spec(name).and_then(|c| c.image.clone()).unwrap_or_default();
            state.begin(name, &image);
            state.run(name).requested_attempt = spec.container.attempt;
        }
        Action::StopContainer { container, grace, .. } => {
            let run = state.run(&container.name);
            run.stopping_since.get_or_insert(now);
            let grace = SignedDuration::try_from(*grace).unwrap_or(SignedDuration::MAX);
            run.stop = Some(Stop { kill_at: now + grace, retry_at: None });
        }
        Action::ResizeContainer { container, .. } => {
            state.in_flight.insert(InFlight::Resize(container.name.clone()));
        }
        Action::RunHook { container, hook: Hook::PostStart, .. } => {
            state.run(&container.name).post_start = HookState::Running;
        }
        Action::RunHook { container, hook: Hook::PreStop, .. } => {
            let run = state.run(&container.name);
            run.stopping_since.get_or_insert(now);
            run.pre_stop = HookState::Running;
        }
        Action::RemoveContainer { container } => {
            state.in_flight.insert(InFlight::Remove(container.clone()));
        }
        Action::Probe { container, kind, .. } => state.run(&container.name).probes.issued(*kind),
        Action::FindImage { .. }
        | Action::PullImage { .. }
        | Action::RemoveImage { .. }
        | Action::RunHook { hook: Hook::Requested, .. }
        | Action::LookAtDisk
        | Action::LookAtVolumeDisks { .. }
        | Action::LookForFiles { .. }
        | Action::LookAtMemory { .. }
        | Action::MeasurePods { .. }
        | Action::DeleteDirectory { .. }
        | Action::Copies(_)
        | Action::ChangeNfsDirectory { .. }
        | Action::FindDirectory { .. }
        | Action::CopyDirectory { .. } => {}
    }
}

/// Whether a status patch would be outdated at once: between sandbox and containers of a pod that is Pending already,
/// between the last container and the sandbox of one that is being deleted, and between a container and its replacement
/// (`pod/image_update.rs`).
fn is_transient(state: &PodState, typed: &Pod, now: Timestamp) -> bool {
    let status = typed.status.as_ref();
    let is_pending = status.is_some_and(|s| s.start_time.is_some() && s.phase.as_deref() == Some("Pending"));
    let is_starting =
        state.in_flight.iter().any(|b| matches!(b, InFlight::Sandbox | InFlight::Volumes | InFlight::Start(_)))
            || state.runs.values().any(|r| r.image == ImageWait::Finding);
    let is_deleting = state.object.as_ref().is_some_and(|o| o.meta.is_deleting());
    let is_stopping = state.in_flight.contains(&InFlight::StopSandbox);
    let is_between = !is_deleting && image_update::is_between(state, typed, now);
    (is_pending && is_starting && !is_deleting) || (is_deleting && is_stopping) || is_between
}

fn pod_resource(state: &PodState, subresource: &str) -> Resource {
    Resource {
        version: "v1".into(),
        plural: "pods".into(),
        namespace: state.pod.namespace.as_str().into(),
        name: state.pod.name.as_str().into(),
        subresource: subresource.into(),
        ..Resource::default()
    }
}

fn to_value<T: serde::Serialize>(of: &T) -> Value {
    stead_json::to_value(of).expect("API types have string keys only")
}

/// The patch of a pod's status, if it needs one, and the digest of the wanted status.
fn status_change(pod: &Pod, wanted: &PodStatus) -> Option<(Map, u64)> {
    if pod.status.as_ref() == Some(wanted) {
        return None;
    }
    let (stored, wanted) = (to_value(&pod.status), to_value(wanted));
    let difference = difference(&stored, &wanted);
    (!difference.is_empty()).then(|| (difference, digest(wanted.to_bytes())))
}

/// The strategic merge patch that turns the status `stored` into `wanted`.
fn difference(stored: &Value, wanted: &Value) -> Map {
    let mut patch = Map::new();
    let empty = Map::new();
    let (stored, wanted) = (stored.as_object().unwrap_or(&empty), wanted.as_object().unwrap_or(&empty));
    for (field, value) in wanted {
        match (stored.get(field), field.as_str()) {
            (Some(old), _) if old == value => {}
            // Merged by address, so addresses that are gone are deleted explicitly.
            (Some(Value::Array(old)), "podIPs") => {
                let new = value.as_array().cloned().unwrap_or_default();
                let gone = old.iter().filter(|ip| !new.contains(ip));
                let mut list: Vec<Value> = gone.map(|ip| json!({"ip": ip["ip"], "$patch": "delete"})).collect();
                list.extend(new.iter().cloned());
                patch.insert(field.clone(), Value::Array(list));
            }
            // Merged by type. Only changed conditions are sent, so that those of other writers stay.
            (Some(Value::Array(old)), "conditions") => {
                let new = value.as_array().cloned().unwrap_or_default();
                let is_over = |c: &&Value| {
                    let name = c["type"].as_str().unwrap_or_default();
                    status::TEMPORARY.contains(&name) && new.iter().all(|n| n["type"] != name)
                };
                let over: Vec<Value> =
                    old.iter().filter(is_over).map(|c| json!({"type": c["type"], "$patch": "delete"})).collect();
                let mut changed: Vec<Value> =
                    new.into_iter().filter(|c| !old.contains(c)).map(|c| explicit(c, old)).collect();
                changed.extend(over);
                if !changed.is_empty() {
                    patch.insert(field.clone(), Value::Array(changed));
                }
            }
            (_, _) => {
                patch.insert(field.clone(), value.clone());
            }
        }
    }
    for field in stored.keys().filter(|f| !wanted.contains_key(f)) {
        patch.insert(field.clone(), Value::Null);
    }
    patch
}

/// The condition with an explicit null for each field that it had before and has no more.
fn explicit(mut condition: Value, old: &[Value]) -> Value {
    let before = old.iter().find(|c| c["type"] == condition["type"]).and_then(Value::as_object);
    for field in before.into_iter().flat_map(Map::keys) {
        if condition.get(field).is_none() {
            condition[field.as_str()] = Value::Null;
        }
    }
    condition
}

#[derive(serde::Deserialize)]
struct Answered {
    metadata: AnsweredMeta,
}

#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct AnsweredMeta {
    resource_version: String,
}

fn revision(body: &[u8]) -> Option<Revision> {
    let answered: Answered = serde_json::from_slice(body).ok()?;
    answered.metadata.resource_version.parse().ok()
}

fn token(body: &[u8], now: Timestamp) -> Result<Token, String> {
    let answer: Value = serde_json::from_slice(body).map_err(|e| e.to_string())?;
    let text = answer["status"]["token"].as_str().filter(|t| !t.is_empty()).ok_or("no token in the answer")?;
    let until = answer["status"]["expirationTimestamp"].as_str().unwrap_or_default();
    let expires_at: Timestamp = until.parse().map_err(|_| format!("not a time: \"{until}\""))?;
    Ok(Token { text: text.to_owned(), issued_at: now, expires_at })
}
