//! The object that a job works for, and the requests with which jobs write.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use stead_api::{Key, Object, PatchType, Request, Resource, User, Verb};
use stead_control::names::REPOSITORY;
use stead_json::{Value, json};
use stead_kinds::patch;
use stead_kinds::stead::Patch;
use stead_kinds::stead::job::JobStatus;
use stead_kinds::stead::repository::RepositoryStatus;
use stead_kinds::stead::set_backup::BackupStatus;

use crate::context::Context;
use crate::limits::PROGRESS_INTERVAL;
use crate::{Failure, Progress, Result, refused};

/// The controller in whose name jobs write.
pub const AUTHOR: &str = "volume-transfers";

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
    Request::of(Arc::new(User::controller(AUTHOR)), verb, resource, body)
}

pub fn patch(key: &Key, subresource: &str, body: Value) -> Request {
    request(Verb::Patch(PatchType::Merge), key, subresource, body)
}

pub fn status_patch(object: &Object, status: Value) -> Request {
    patch(&object.key, "status", json!({"metadata": {"uid": object.meta.uid}, "status": status}))
}

pub fn message_of<T>(outcome: &Result<T>) -> Option<String> {
    outcome.as_ref().err().map(|failure| failure.message.clone())
}

pub struct Subject<'a> {
    pub context: &'a Context,
    /// The object as it was when the job began.
    pub object: Arc<Object>,
}

impl Subject<'_> {
    pub fn current(&self) -> Result<Arc<Object>> {
        let found = self.context.objects().get(&self.object.key).cloned();
        found.filter(|now| now.meta.uid == self.object.meta.uid).ok_or_else(|| refused("it was deleted"))
    }

    /// The object, after a write that changes nothing. Its reply shows that this server still leads, and that all
    /// earlier writes are published.
    pub async fn confirmed(&self) -> Result<Arc<Object>> {
        self.write_status(json!({})).await?;
        self.current()
    }

    pub async fn write_status(&self, status: Value) -> Result<()> {
        self.context.write(status_patch(&self.object, status)).await
    }

    /// Writes how an attempt has ended into `status.job`, together with these other fields.
    pub async fn report(&self, failure: Option<&Failure>, status: Patch) -> Result<()> {
        let job = failure.map(|failure| patch!(JobStatus { progress: None, failure: Some(failure.clone()) }));
        self.write_status(status.with_job(job)).await
    }

    /// Does the work, and gives it up as soon as the object is gone or no longer wants it.
    pub async fn while_wanted<T>(
        &self,
        is_wanted: impl Fn(&Object) -> bool,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut work = pin!(work);
        poll_fn(|task| {
            if !is_wanted(&*self.current()?) {
                return Err(refused("it was cancelled")).into();
            }
            work.as_mut().poll(task)
        })
        .await
    }

    /// Does the work, and now and then writes the status that shows its progress.
    pub async fn with_progress<T>(&self, status: impl Fn(Progress) -> Value, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        let mut last = self.context.now();
        poll_fn(|task| {
            let progress = self.context.progress();
            if progress != Progress::default() && self.context.since(last) >= PROGRESS_INTERVAL {
                last = self.context.now();
                self.context.write_and_forget(status_patch(&self.object, status(progress)));
            }
            work.as_mut().poll(task)
        })
        .await
    }

    /// Does work in a repository: shows its progress, and gives it up if the object is deleted.
    pub async fn watch<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let status = |progress: Progress| {
            let text = Some(format!("{} of {} MiB", progress.done >> 20, progress.total >> 20));
            let status = match self.object.key.kind {
                REPOSITORY => patch!(RepositoryStatus { progress: text }),
                _ => patch!(BackupStatus { progress: text }),
            };
            status.with_job(Some(patch!(JobStatus { progress: Some(progress) })))
        };
        self.while_wanted(|object| !object.meta.is_deleting(), self.with_progress(status, work)).await
    }
}
