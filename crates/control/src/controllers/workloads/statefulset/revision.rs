//! The ControllerRevisions of a StatefulSet: finds the current and the newest one, creates them, and deletes old ones.
//!
//! Rows CR-01 … CR-05, B-22 (an earlier template gets a new number), B-23 (an equivalent template creates no revision),
//! B-28 (orphans are adopted), ST-06, ST-08.
//! Upstream: pkg/controller/history and stateful_set_control.go, `getStatefulSetRevisions`, `truncateHistory`.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::ControllerRevision;
use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::statefulset::overrides;

use super::pods::Pods;
use super::set::Set;
use crate::facts;
use crate::facts::names::CONTROLLER_REVISION;
use crate::facts::owner::OwnerId;
use crate::index::{Adoptable, revision_number};
use crate::plan::{Plan, lookup};

/// The label of revisions with their hash (CR-03).
const HASH_LABEL: &str = "controller.kubernetes.io/hash";
/// On a revision that a rollback has made the newest: the one that was the newest before.
const WITHDRAWS: &str = "stead.local/withdraws";
const PREFIX_MAX: usize = 223;

/// The current revision and the update revision.
pub struct Revisions {
    /// The name of the revision from before the rollout.
    pub current: String,
    /// The name of the revision with the set's template.
    pub update: String,
    pub collision_count: i32,
    /// The revision that a rollback has withdrawn, if its pods are replaced below the partition too.
    pub withdrawn: Option<String>,
    /// The template of `current`, if it differs from the set's template.
    pub current_template: Option<Value>,
    update_template: Value,
}

impl Revisions {
    /// Completes the rollout: the update revision becomes the current one.
    pub fn complete(&mut self) {
        self.current.clone_from(&self.update);
        self.current_template = None;
    }

    /// The revision and the template for a new pod (B-15).
    pub fn for_ordinal(&self, set: &Set, ordinal: i64) -> (String, Value) {
        match (&self.current_template, needs_current(set, ordinal)) {
            (Some(template), true) => (self.current.clone(), overrides::applied(template, ordinal)),
            _ => (self.update.clone(), overrides::applied(&self.update_template, ordinal)),
        }
    }
}

/// Whether a new pod gets the current revision (B-15): with RollingUpdate if it is below the partition or, without a
/// partition, among the first `currentReplicas`. Never with OnDelete.
fn needs_current(set: &Set, ordinal: i64) -> bool {
    if set.is_on_delete() {
        return false;
    }
    let current = set.typed.status.as_ref().and_then(|s| s.current_replicas).filter(|_| counts_current(set));
    ordinal < set.start() + set.partition().or(current.map(i64::from)).unwrap_or(0)
}

/// Whether the number of pods at the current revision tells which ones they are: the rollout goes down from the
/// highest, and skips none.
pub fn counts_current(set: &Set) -> bool {
    set.partition().is_none()
        && set.options.leader.is_none()
        && set.options.reserved.is_empty()
        && !set.options.is_in_place
}

/// Finds or creates the revisions of a set. `None` if the plan has to be applied first.
pub fn revisions(set: &Set, plan: &mut Plan) -> Option<Revisions> {
    if set.object.meta.is_deleting() {
        // Only the status is written from now on (B-27). Revisions that the garbage collector has orphaned must not be
        // adopted again.
        return Some(recorded(set));
    }
    if adopt(set, plan) {
        return None;
    }
    let history = set.view.index.revisions.of(CONTROLLER_REVISION, &OwnerId::of(set.object));
    let mut collision_count = set.typed.status.as_ref().and_then(|s| s.collision_count).unwrap_or(0);
    let template = set.value["spec"]["template"].clone();
    let newest = history.newest_first().find_map(|key| set.view.at(key));
    let next_number = newest.map_or(1, |r| revision_number(r) + 1);
    let passes_partition = set.options.rollback_passes_partition || set.options.rolls_back;
    let mut withdrawn = None;
    let update = match newest {
        Some(newest) if holds(newest, &template) || means_the_same(set, newest, &template) => {
            withdrawn = newest.meta.annotation(WITHDRAWS);
            newest.key.name.to_string()
        }
        _ => match history
            .resembling(&template)
            .filter_map(|key| set.view.at(key))
            .find(|revision| holds(revision, &template))
        {
            Some(equal) => {
                // A rollback: the earlier revision becomes the newest (B-22).
                let mut value = equal.value();
                value["revision"] = json!(next_number);
                withdrawn = newest.map(|newest| &*newest.key.name);
                if passes_partition || equal.meta.annotation(WITHDRAWS).is_some() {
                    value["metadata"]["annotations"][WITHDRAWS] = json!(withdrawn);
                }
                plan.update(CONTROLLER_REVISION, value);
                equal.key.name.to_string()
            }
            None => create(set, &template, &data_text(&template), next_number, &mut collision_count, plan),
        },
    };
    let recorded = set.typed.status.as_ref().and_then(|s| s.current_revision.as_deref()).unwrap_or_default();
    let withdrawn = withdrawn.filter(|name| {
        set.partition() > Some(0)
            && (set.options.rollback_passes_partition || set.options.rolls_back && *name != recorded)
    });
    let current = named(set, recorded).filter(|_| withdrawn != Some(recorded));
    let current_template = current.filter(|r| *r.key.name != *update).map(|r| self::template(r));
    Some(Revisions {
        current: current.map_or_else(|| update.clone(), |r| r.key.name.to_string()),
        update,
        collision_count,
        current_template,
        withdrawn: withdrawn.map(str::to_owned),
        update_template: template,
    })
}

/// The revisions from the status.
fn recorded(set: &Set) -> Revisions {
    let status = set.typed.status.clone().unwrap_or_default();
    Revisions {
        current: status.current_revision.unwrap_or_default(),
        update: status.update_revision.unwrap_or_default(),
        collision_count: status.collision_count.unwrap_or(0),
        current_template: None,
        withdrawn: None,
        update_template: Value::Null,
    }
}

fn adopt(set: &Set, plan: &mut Plan) -> bool {
    let before = plan.actions.len();
    let orphans =
        lookup::orphans(&set.view, (CONTROLLER_REVISION, &set.object.key.namespace), &set.selector, Adoptable::All);
    plan.add_for_each(&set.view, orphans, |plan, revision| {
        plan.update(CONTROLLER_REVISION, facts::adopted(revision, set.owner_reference()));
    });
    plan.actions.len() > before
}

fn named<'a>(set: &Set<'a>, name: &str) -> Option<&'a Arc<Object>> {
    set.view
        .get(CONTROLLER_REVISION, set.namespace(), name)
        .filter(|one| facts::is_controlled_by(one, &set.object.meta.uid))
}

/// The pod template in a revision.
pub fn template(revision: &Object) -> Value {
    let mut template = revision.value()["data"]["spec"]["template"].take();
    if let Some(fields) = template.as_object_mut() {
        fields.remove("$patch");
    }
    template
}

/// Whether a revision contains exactly this template.
pub fn holds(revision: &Object, template: &Value) -> bool {
    let revision = revision.value();
    let held = revision["data"]["spec"]["template"].as_object();
    let (Some(held), Some(template)) = (held, template.as_object()) else { return false };
    held.len() == template.len() + 1
        && held.get("$patch").is_some_and(|patch| patch == "replace")
        && template.iter().all(|(field, value)| held.get(field) == Some(value))
}

/// CR-02: a strategic merge patch that replaces the template, with sorted keys.
pub fn data_text(template: &Value) -> String {
    let mut template = template.clone();
    template["$patch"] = json!("replace");
    sorted_text(json!({"spec": {"template": template}}))
}

pub fn data_of(revision: &Object) -> String {
    match &revision.view::<ControllerRevision>().data {
        Some(data) => sorted_text(Value::from(&data.0)),
        None => String::new(),
    }
}

fn sorted_text(mut value: Value) -> String {
    value.sort_all_objects();
    value.to_string()
}

/// B-23: whether the template of a revision equals this one after defaulting.
fn means_the_same(set: &Set, revision: &Object, template: &Value) -> bool {
    let Some(kind) = set.view.registry.stored(set.object.key.kind) else { return false };
    let mut with_revision = set.value.clone();
    with_revision["spec"]["template"] = self::template(revision);
    (kind.hooks.default)(&mut with_revision);
    crate::facts::template::is_same(&with_revision["spec"]["template"], template)
}

fn create(set: &Set, template: &Value, data: &str, number: i64, collision_count: &mut i32, plan: &mut Plan) -> String {
    loop {
        let hash = hash(data, *collision_count);
        let prefix: String = set.name().chars().take(PREFIX_MAX).collect();
        let name = format!("{prefix}-{hash}");
        if set.view.get(CONTROLLER_REVISION, set.namespace(), &name).is_some() {
            // Another template has the same hash (ST-08).
            *collision_count += 1;
            continue;
        }
        let mut labels = template["metadata"]["labels"].as_object().cloned().unwrap_or_default();
        labels.insert(HASH_LABEL.into(), json!(hash));
        let mut metadata = json!({"name": name, "namespace": set.namespace(), "labels": labels,
            "ownerReferences": [set.owner_reference()]});
        if set.value["metadata"]["annotations"].is_object() {
            metadata["annotations"] = set.value["metadata"]["annotations"].clone();
        }
        let data: Value = serde_json::from_str(data).unwrap_or_default();
        plan.create(
            CONTROLLER_REVISION,
            json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": metadata, "data": data,
                "revision": number}),
        );
        return name;
    }
}

/// CR-01: the FNV-1 hash of the data and the collision count, in an alphabet without vowels.
pub fn hash(data: &str, collision_count: i32) -> String {
    let mut hash = Fnv32::default();
    hash.write(data.as_bytes());
    hash.write(collision_count.to_string().as_bytes());
    hash.safe()
}

/// A 32-bit FNV-1 hash, printed like the hashes in names of Kubernetes.
pub struct Fnv32(u32);

impl Default for Fnv32 {
    fn default() -> Fnv32 {
        Fnv32(0x811c_9dc5)
    }
}

impl Fnv32 {
    pub fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.wrapping_mul(0x0100_0193) ^ u32::from(*byte);
        }
    }

    pub fn safe(&self) -> String {
        const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
        self.0.to_string().bytes().map(|b| ALPHABET[b as usize % ALPHABET.len()] as char).collect()
    }
}

/// CR-05: deletes the oldest unused revisions beyond the history limit. A negative limit keeps all (S-10).
pub fn trim(set: &Set, pods: &Pods, revisions: &Revisions, plan: &mut Plan) {
    let limit = set.spec().and_then(|s| s.revision_history_limit).unwrap_or(10);
    if set.object.meta.is_deleting() {
        return;
    }
    let Ok(limit) = usize::try_from(limit) else { return };
    let kept = set.view.index.revisions.of(CONTROLLER_REVISION, &OwnerId::of(set.object)).kept();
    if kept.len() <= limit {
        return;
    }
    let live = BTreeSet::from_iter(pods.revisions().chain([&*revisions.current, &*revisions.update]));
    let in_use = live.iter().filter_map(|name| named(set, name)).filter(|one| !one.meta.is_deleting()).count();
    let surplus = kept.len().saturating_sub(limit + in_use);
    let unused = kept.filter(|key| !live.contains(&*key.name)).filter_map(|key| set.view.at(key));
    plan.add_for_each(&set.view, unused.take(surplus), |plan, revision| plan.delete(revision));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_kubernetes_own() {
        let mut fnv = Fnv32::default();
        assert_eq!(fnv.safe(), "65bb57b6b5", "2166136261, the offset basis, in letters");
        fnv.write(b"a");
        assert_eq!(fnv.0, 0x050c_5d7e, "FNV-1 of \"a\"");
    }
}
