//! The recent requests of ServiceAccounts that authorization has refused, for `stead why`.
//!
//! They are kept in memory. Each namespace has a bound of its own, so that one tenant cannot displace another's.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use stead_api::{Object, Request, User};
use stead_apiserver::{Attributes, authorize};
use stead_diagnosis::Refusal;
use stead_store::Snapshot;

const KEPT_FOR: Duration = Duration::from_secs(600);
const NAMESPACES_MAX: usize = 256;
const PER_NAMESPACE_MAX: usize = 32;
const FIELD_BYTES_MAX: usize = 256;

#[derive(Default)]
pub struct Refusals(Mutex<BTreeMap<String, VecDeque<Arc<Entry>>>>);

struct Entry {
    at: Instant,
    user: Arc<User>,
    verb: String,
    group: String,
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
    path: String,
}

impl Entry {
    fn wanted(&self) -> Attributes<'_> {
        let Entry { verb, group, resource, subresource, namespace, name, path, .. } = self;
        Attributes { verb, group, resource, subresource, namespace, name, path, field_selector: "" }
    }

    fn pod(&self) -> Option<&String> {
        self.user.extra.get("authentication.kubernetes.io/pod-uid")?.first()
    }
}

/// The namespace of a user who is a ServiceAccount.
pub fn home_of(user: &User) -> Option<&str> {
    user.name.strip_prefix("system:serviceaccount:")?.split(':').next()
}

impl Refusals {
    /// Takes a request that was answered with 403.
    pub fn record(&self, request: &Request) {
        let Some(home) = home_of(&request.user) else { return };
        let Attributes { verb, group, resource, subresource, namespace, name, path, .. } = Attributes::of(request);
        if [group, resource, subresource, namespace, name, path].iter().any(|field| field.len() > FIELD_BYTES_MAX) {
            return;
        }
        let entry = Entry {
            at: Instant::now(),
            user: Arc::clone(&request.user),
            verb: verb.into(),
            group: group.into(),
            resource: resource.into(),
            subresource: subresource.into(),
            namespace: namespace.into(),
            name: name.into(),
            path: path.into(),
        };
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !all.contains_key(home) {
            all.retain(|_, entries| entries.front().is_some_and(|newest| newest.at.elapsed() < KEPT_FOR));
            if all.len() >= NAMESPACES_MAX {
                return;
            }
        }
        let entries = all.entry(home.to_owned()).or_default();
        entries.retain(|old| {
            old.user.name != entry.user.name || old.pod() != entry.pod() || old.wanted() != entry.wanted()
        });
        entries.push_front(Arc::new(entry));
        entries.truncate(PER_NAMESPACE_MAX);
    }

    /// Authorizes each request again, so that a refusal disappears as soon as the right is granted.
    pub fn of_pod(&self, snapshot: &Snapshot, pod: &Object) -> Vec<Refusal> {
        let home = &*pod.key.namespace;
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(home).cloned();
        let Some(entries) = entries else { return Vec::new() };
        let value = pod.value();
        let account = value["spec"]["serviceAccountName"].as_str().unwrap_or_default();
        let user = format!("system:serviceaccount:{home}:{account}");
        let mut found = Vec::new();
        for entry in entries {
            if entry.user.name == user
                && entry.at.elapsed() < KEPT_FOR
                && entry.pod().is_none_or(|uid| *uid == pod.meta.uid)
                && let Err(status) = authorize(snapshot, &entry.user, &entry.wanted())
            {
                found.push(Refusal { message: status.message, is_own: entry.pod().is_some() });
            }
        }
        found
    }
}
