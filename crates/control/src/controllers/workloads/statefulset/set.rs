//! A StatefulSet and its pods, as all phases use them.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::Pod;
use stead_api::{LabelSelector, Object};
use stead_json::Value;
use stead_kinds::statefulset::CLAIMS_FOLLOW;
use stead_kinds::statefulset::options::{Options, replica_ranges};

use crate::facts::selector::selector_of;
use crate::facts::{self, Availability};
use crate::index::NumberSet;
use crate::plan::{Note, Plan, View};

/// A StatefulSet in all the forms that the phases need.
pub struct Set<'a> {
    pub view: View<'a>,
    pub object: &'a Arc<Object>,
    pub typed: Arc<StatefulSet>,
    /// The JSON, which has the template exactly as the user wrote it.
    pub value: Value,
    pub selector: LabelSelector,
    pub options: Options,
    /// The ordinals of the replicas.
    pub wanted: NumberSet,
}

impl<'a> Set<'a> {
    pub fn of(view: View<'a>, object: &'a Arc<Object>) -> Set<'a> {
        let typed = object.view::<StatefulSet>();
        let selector = selector_of(object);
        let mut set = Set {
            view,
            object,
            value: object.value(),
            options: Options::of(&typed),
            typed,
            selector,
            wanted: NumberSet::NONE,
        };
        set.wanted = replica_ranges(set.start(), set.replicas(), &set.options.reserved).into_iter().collect();
        set
    }

    pub fn name(&self) -> &'a str {
        &self.object.key.name
    }

    pub fn namespace(&self) -> &'a str {
        &self.object.key.namespace
    }

    pub fn pod_name(&self, ordinal: i64) -> String {
        format!("{}-{ordinal}", self.name())
    }

    /// The volumeClaimTemplates, with their names.
    pub fn claim_templates(&self) -> impl Iterator<Item = (&str, &Value)> {
        let templates = facts::list(&self.value["spec"]["volumeClaimTemplates"]);
        templates.iter().map(|template| (template["metadata"]["name"].as_str().unwrap_or_default(), template))
    }

    pub fn owner_reference(&self) -> Value {
        facts::controller_reference("apps/v1", "StatefulSet", self.object)
    }

    pub fn spec(&self) -> Option<&StatefulSetSpec> {
        self.typed.spec.as_ref()
    }

    pub fn replicas(&self) -> i64 {
        i64::from(self.spec().and_then(|s| s.replicas).unwrap_or(1).max(0))
    }

    /// The first ordinal (S-12).
    pub fn start(&self) -> i64 {
        i64::from(self.spec().and_then(|s| s.ordinals.as_ref()).and_then(|o| o.start).unwrap_or(0))
    }

    /// The ordinals of the replicas, in ascending order.
    pub fn replica_ordinals(&self) -> impl Iterator<Item = i64> {
        self.wanted.iter()
    }

    pub fn rolling_update(&self) -> Option<&RollingUpdateStatefulSetStrategy> {
        self.spec()?.update_strategy.as_ref()?.rolling_update.as_ref()
    }

    pub fn partition(&self) -> Option<i64> {
        self.rolling_update()?.partition.map(i64::from)
    }

    /// Whether a pod with these labels leads the others.
    pub fn is_leader(&self, labels: &stead_api::TextMap) -> bool {
        self.options.leader.as_ref().is_some_and(|leader| leader.matches(labels))
    }

    /// Whether a pod has to have a volume of every claim template. One that is older than a template gets its volume
    /// when it is replaced.
    pub fn needs_all_volumes(&self) -> bool {
        self.object.meta.annotation(CLAIMS_FOLLOW).is_none()
    }

    pub fn is_ordered(&self) -> bool {
        self.spec().and_then(|s| s.pod_management_policy.as_deref()) != Some("Parallel")
    }

    pub fn is_on_delete(&self) -> bool {
        let strategy = self.spec().and_then(|s| s.update_strategy.as_ref());
        strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete")
    }

    pub fn min_ready_seconds(&self) -> i32 {
        self.spec().and_then(|s| s.min_ready_seconds).unwrap_or(0)
    }
}

/// A pod of the set.
pub struct Member<'a> {
    pub object: &'a Arc<Object>,
    pub pod: Arc<Pod>,
    pub ordinal: i64,
    pub availability: Availability,
}

impl Member<'_> {
    pub fn is_terminating(&self) -> bool {
        self.object.meta.is_deleting()
    }

    pub fn is_running_and_available(&self) -> bool {
        facts::phase(&self.pod) == "Running" && self.availability == Availability::Available
    }
}

pub fn wake_when_available(member: &Member, plan: &mut Plan) {
    if let Availability::At(at) = member.availability {
        plan.wake(at);
    }
}

/// An Event about the set, such as `SuccessfulCreate` (B-36).
pub fn note(set: &Set, is_success: bool, reason: &'static str, message: String) -> Note {
    match is_success {
        true => Note::normal(&set.object.key, reason, message),
        false => Note::warning(&set.object.key, reason, message),
    }
}
