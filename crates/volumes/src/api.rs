//! The requests with which jobs and replicas write their outcomes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use stead_api::{Key, Object, PatchType, Request, Resource, User, Verb};
use stead_control::names::{EVENT, VOLUME};
use stead_io::channel::Progress;
use stead_json::{Value, json};
use stead_kinds::event::record::NewEvent;

use crate::Server;

const NAME: &str = "volume-transfers";
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

pub fn request(verb: Verb, key: &Key, subresource: &str, body: Value) -> Request {
    let (plural, group) = key.kind.split_once('.').unwrap_or((key.kind, ""));
    let resource = Resource {
        group: group.into(),
        version: "v1".into(),
        plural: plural.into(),
        namespace: (*key.namespace).into(),
        name: (*key.name).into(),
        subresource: subresource.into(),
        ..Resource::default()
    };
    Request::of(Arc::new(User::controller(NAME)), verb, resource, body)
}

pub fn patch(key: &Key, subresource: &str, body: Value) -> Request {
    request(Verb::Patch(PatchType::Merge), key, subresource, body)
}

/// The object that a job works for.
pub struct Subject<'a> {
    pub server: &'a dyn Server,
    /// As it was when the job began.
    pub object: Arc<Object>,
}

impl Subject<'_> {
    /// Fails if the job has to stop.
    pub fn current(&self) -> Result<Arc<Object>> {
        ensure!(self.server.leads(), "another server leads");
        self.server
            .snapshot()
            .get(&self.object.key)
            .filter(|now| now.meta.uid == self.object.meta.uid)
            .cloned()
            .context("it was deleted")
    }

    pub fn write_status(&self, status: Value) -> Result<()> {
        self.server.write_as_leader(patch(
            &self.object.key,
            "status",
            json!({"metadata": {"uid": self.object.meta.uid}, "status": status}),
        ))
    }

    /// Writes the progress into the status now and then, and stops the job if the object is deleted.
    pub fn watcher(&self, status: impl Fn(Progress) -> Value) -> impl FnMut(Progress) -> Result<()> {
        let mut last = Instant::now();
        move |progress| {
            ensure!(!self.current()?.meta.is_deleting(), "it was deleted");
            if last.elapsed() >= PROGRESS_EVERY && progress != Progress::default() {
                last = Instant::now();
                let _ = self.write_status(status(progress));
            }
            Ok(())
        }
    }
}

/// Records a Warning for the claims of these volumes if their pods have stood still for long.
pub fn warn_of_pause<'a>(server: &dyn Server, volumes: impl Iterator<Item = &'a str>, paused: Duration) {
    let Some(message) = &stead_node::action::long_pause(paused) else { return };
    let snapshot = server.snapshot();
    for about in volumes.filter_map(|name| snapshot.find(VOLUME, "", name)?.value()["spec"].get("claimRef").cloned()) {
        let (key, now) = (Key::new(EVENT, about["namespace"].as_str().unwrap_or_default(), ""), stead_io::clock::now());
        let event = NewEvent { about, r#type: "Warning", reason: "LongPause", message, component: NAME, host: "" };
        let _ =
            server.write(request(Verb::Create, &key, "", event.body(now.as_nanosecond().unsigned_abs() as u64, now)));
    }
}
