//! Images on the node: which ones a container needs to start, with which pull secrets, and why it waits for them.
//!
//! Upstream: pkg/kubelet/images (imagePullPolicy, ErrImagePull and ImagePullBackOff) and pkg/credentialprovider for
//! pull secrets.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{self as core, Pod, Secret};
use serde::{Deserialize, Serialize};
use stead_store::Snapshot;

use self::access::PullRecord;
use self::keyring::Credentials;
use self::name::ImageName;
use crate::pod::plan::{ImageWant, Plan, PlanContext};
use crate::pod::state::{ImageWait, PodState, Retry, Waiting};

pub mod access;
pub mod keyring;
pub mod name;
pub mod volume;

/// How long a failed pull is shown as ErrImagePull before it becomes ImagePullBackOff.
const ERROR_SHOWN: SignedDuration = SignedDuration::from_secs(2);

/// An image in the local store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// `sha256:…` of the image's configuration.
    pub id: String,
    /// Normalised names with tag, e.g. `docker.io/library/nginx:latest`.
    pub names: Vec<String>,
    /// `name@sha256:…` of the manifests it was pulled by; `status.imageID` is the first one, else the id.
    pub digests: Vec<String>,
    pub size_bytes: u64,
    pub config: ImageConfig,
    /// With which credentials it was pulled; empty for images that were not pulled.
    pub pulled: PullRecord,
}

/// The image's configuration: how to run it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageConfig {
    /// `user`, `uid`, `user:group` … or empty for root. For `runAsNonRoot`: only a numeric user can be checked.
    pub user: String,
    pub env: Vec<String>,
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    pub working_dir: String,
    /// `80/tcp`
    pub exposed_ports: Vec<String>,
    pub stop_signal: Option<String>,
    /// Paths at which each container gets a writable directory of its own, with the image's files.
    #[serde(default)]
    pub volumes: Vec<String>,
}

/// Looks up or pulls the images that a container needs to start: first those that it mounts as volumes, then its own.
/// If one of them has to wait, the plan gets the reason.
pub(crate) fn require(
    pod: &PodState,
    container: &core::Container,
    context: &PlanContext,
    now: Timestamp,
    plan: &mut Plan,
) {
    let Some(typed) = pod.spec() else { return };
    let lookup = ImageLookup { pod, typed, container: &container.name, context, now };
    let mut are_volumes_here = true;
    for (waiter, source) in volume::mounted(typed, container) {
        are_volumes_here &= lookup.is_here(waiter, source.reference.as_deref().unwrap_or_default(), plan);
    }
    if are_volumes_here {
        lookup.is_here(container.name.clone(), container.image.as_deref().unwrap_or_default(), plan);
    }
}

/// A container that has to start.
struct ImageLookup<'a> {
    pod: &'a PodState,
    typed: &'a Pod,
    container: &'a str,
    context: &'a PlanContext<'a>,
    now: Timestamp,
}

impl ImageLookup<'_> {
    /// Whether the image was found. If not, the plan looks it up or pulls it. The pod's state keeps the result under
    /// the name `waiter`.
    fn is_here(&self, waiter: String, image: &str, plan: &mut Plan) -> bool {
        let run = self.pod.runs.get(&waiter);
        let is_missing = match run.map(|run| &run.image) {
            Some(ImageWait::Found(_)) => return true,
            Some(ImageWait::Finding | ImageWait::Pulling) => return false,
            Some(ImageWait::Missing) => true,
            Some(ImageWait::Unasked) | None => false,
        };
        if let Some(retry) = run.and_then(|run| run.image_retry.as_deref()).filter(|retry| self.now < retry.at) {
            plan.waiting.insert(self.container.to_owned(), waiting(image, retry, self.now));
            plan.wake(retry.at);
            if self.now < retry.since + ERROR_SHOWN {
                plan.wake(retry.since + ERROR_SHOWN);
            }
            return false;
        }
        // Another container of the pod may mount the same volume.
        if plan.images.iter().all(|want| want.container != waiter) {
            let is_pull = is_missing || policy_for(self.pod, &waiter) == "Always";
            let credentials = is_pull.then(|| credentials(self.typed, image, self.context.snapshot)).flatten();
            plan.images.push(ImageWant { container: waiter, image: image.to_owned(), is_pull, credentials });
        }
        false
    }
}

/// The `imagePullPolicy` of the container or the `pullPolicy` of the image volume with this name.
pub(crate) fn policy_for(pod: &PodState, waiter: &str) -> String {
    let of_volume = pod.spec().and_then(|typed| volume::policy(typed, waiter));
    of_volume.or_else(|| pod.container_spec(waiter).map(policy)).unwrap_or_default().to_owned()
}

/// The `imagePullPolicy`. The API server sets its default, so the rule for `latest` matters only for old objects.
fn policy(container: &core::Container) -> &str {
    match container.image_pull_policy.as_deref() {
        Some(policy) if !policy.is_empty() => policy,
        _ => {
            let image = container.image.as_deref().unwrap_or_default();
            let tag = image.rsplit('/').next().and_then(|last| last.split_once(':')).map(|(_, tag)| tag);
            if image.contains('@') || tag.is_some_and(|t| t != "latest") { "IfNotPresent" } else { "Always" }
        }
    }
}

/// The `state.waiting` between a failed pull and the next one.
fn waiting(image: &str, retry: &Retry, now: Timestamp) -> Waiting {
    let (reason, message) = (retry.failure.reason.as_str(), &retry.failure.message);
    let is_pull = matches!(reason, "ErrImagePull" | "RegistryUnavailable");
    if is_pull && now >= retry.since + ERROR_SHOWN {
        let message = format!("Back-off pulling image \"{image}\": {reason}: {message}");
        return Waiting { reason: "ImagePullBackOff".into(), message: Some(message) };
    }
    Waiting { reason: reason.into(), message: Some(message.clone()) }
}

/// The credentials for the image's repository in the pod's pull secrets.
fn credentials(pod: &Pod, image: &str, snapshot: &Snapshot) -> Option<Credentials> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let references = pod.spec.as_ref()?.image_pull_secrets.iter().flatten();
    let objects = references.filter_map(|r| snapshot.find("secrets", namespace, &r.name));
    let secrets: Vec<_> = objects.map(|object| object.view::<Secret>()).collect();
    credentials_in(secrets.iter().map(AsRef::as_ref), image)
}

pub fn credentials_in<'a>(secrets: impl Iterator<Item = &'a Secret>, image: &str) -> Option<Credentials> {
    let logins = keyring::logins(secrets, &repository(image)?);
    (!logins.is_empty()).then_some(Credentials { logins })
}

/// Whether the pod may use a present image without asking the registry first.
pub(crate) fn may_use(pod: &Pod, name: &str, image: &Image, snapshot: &Snapshot) -> bool {
    let repository = repository(name).filter(|_| !image.id.ends_with(name));
    image.pulled.is_empty() || image.pulled.allows(repository.as_deref(), credentials(pod, name, snapshot).as_ref())
}

/// `docker.io/library/nginx` of `nginx:1.27`.
fn repository(image: &str) -> Option<String> {
    ImageName::parse(image).ok().map(|name| name.without_version())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_follows_the_tag() {
        let policy_of = |image: &str| {
            let container = core::Container { image: Some(image.into()), ..core::Container::default() };
            policy(&container).to_owned()
        };
        assert_eq!(policy_of("nginx"), "Always");
        assert_eq!(policy_of("h:5000/nginx"), "Always");
        assert_eq!(policy_of("nginx:1.27"), "IfNotPresent");
    }
}
