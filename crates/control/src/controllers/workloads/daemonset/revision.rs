//! The ControllerRevisions of a DaemonSet: one per template, so that a rollout can be undone.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::DaemonSetSpec;
use stead_api::Object;
use stead_json::{Value, json};

use super::nodes::Nodes;
use crate::controllers::workloads::statefulset::revision::{data_of, data_text, hash, template as template_of};
use crate::facts::names::{CONTROLLER_REVISION, DAEMON_SET, REVISION_LABEL};
use crate::facts::owner::OwnerId;
use crate::facts::{self, template};
use crate::index::revision_number;
use crate::plan::{Plan, View};

/// The hash of the current template. Creates its revision or makes an earlier one the newest. `None` if the plan has to
/// be applied first.
pub fn ensure(view: &View, set: &Arc<Object>, plan: &mut Plan) -> Option<String> {
    let value = set.value();
    let template = &value["spec"]["template"];
    let data = data_text(template);
    let history = view.index.revisions.of(CONTROLLER_REVISION, &OwnerId::of(set));
    let newest = history.newest_first().find_map(|key| view.at(key));
    let next = newest.map_or(1, |newest| revision_number(newest) + 1);
    let label = |revision: &Object| revision.meta.label(REVISION_LABEL).unwrap_or_default().to_owned();
    let newest = newest.filter(|newest| template::is_same(&template_of(newest), template));
    let earlier = || history.resembling(template).filter_map(|key| view.at(key)).find(|one| data_of(one) == data);
    if let Some(same) = newest.or_else(earlier) {
        if revision_number(same) != next - 1 && !set.meta.is_deleting() {
            let mut value = same.value();
            value["revision"] = json!(next);
            plan.update(CONTROLLER_REVISION, value);
        }
        return Some(label(same));
    }
    let collisions = i32::try_from(value["status"]["collisionCount"].as_i64().unwrap_or(0)).unwrap_or(0);
    let hash = hash(&data, collisions);
    if set.meta.is_deleting() {
        return Some(hash);
    }
    let name = format!("{}-{hash}", set.key.name);
    if view.get(CONTROLLER_REVISION, &set.key.namespace, &name).is_some() {
        // Another template has the same hash. A new collision count gives another one.
        let mut value = value.clone();
        value["status"]["collisionCount"] = json!(collisions + 1);
        plan.update_status(DAEMON_SET, value);
        plan.retry = true;
        return None;
    }
    let mut metadata = json!({"name": name, "namespace": &*set.key.namespace, "labels": template["metadata"]["labels"],
        "ownerReferences": [facts::controller_reference("apps/v1", "DaemonSet", set)]});
    metadata["labels"][REVISION_LABEL] = json!(hash);
    if value["metadata"]["annotations"].is_object() {
        metadata["annotations"] = value["metadata"]["annotations"].clone();
    }
    let data: Value = serde_json::from_str(&data).unwrap_or_default();
    plan.create(
        CONTROLLER_REVISION,
        json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": metadata, "data": data, "revision": next}),
    );
    Some(hash)
}

/// Deletes the oldest revisions without pods beyond the history limit.
pub fn trim(view: &View, set: &Object, spec: &DaemonSetSpec, hash: &str, nodes: &Nodes, plan: &mut Plan) {
    let Ok(limit) = usize::try_from(spec.revision_history_limit.unwrap_or(10)) else { return };
    let history = view.index.revisions.of(CONTROLLER_REVISION, &OwnerId::of(set));
    let live = BTreeSet::from_iter(nodes.revisions().chain([hash]));
    let in_use: usize = live.iter().map(|hash| history.kept_with_hash(hash)).sum();
    let surplus = history.kept().len().saturating_sub(limit + in_use);
    let kept = history.kept().filter_map(|key| view.at(key));
    let unused = kept.filter(|revision| !live.contains(revision.meta.label(REVISION_LABEL).unwrap_or_default()));
    plan.add_for_each(view, unused.take(surplus), |plan, revision| plan.delete(revision));
}
