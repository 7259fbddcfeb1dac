//! PodDisruptionBudget.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use stead_api::object::Fields;
use stead_api::{Errors, Key, LabelSelector, Object};
use stead_json::{Value, json};

use crate::columns::{self, AGE_COLUMN, NAME_COLUMN};
use crate::defaulting::object_or_new;
use crate::kind::kind_names;
use crate::validation::{Path, at_most_all, int_or_percent, label_selector, one_of, text};
use crate::{Behavior, Hooks, Kind, Subresource};

pub const PODDISRUPTIONBUDGET: Kind = Kind {
    short: &["pdb"],
    has_generation: true,
    unconditional_update: false,
    subresources: &[Subresource::Status],
    columns: &[
        NAME_COLUMN,
        columns::text("Min Available", |object, _| amount(&object.value(), "minAvailable"), "Pods that must stay."),
        columns::text("Max Unavailable", |object, _| amount(&object.value(), "maxUnavailable"), "Pods that may go."),
        columns::integer(
            "Allowed Disruptions",
            |object, _| object.value()["status"]["disruptionsAllowed"].as_i64().unwrap_or(0).into(),
            "Pods that may be evicted now.",
        ),
        AGE_COLUMN,
    ],
    fields: Fields { computed_terms: Some(selector_terms), ..Fields::NONE },
    hooks: Hooks::of::<PodDisruptionBudget>(),
    ..Kind::plain(
        "poddisruptionbudgets.policy",
        "policy",
        "v1",
        kind_names!("PodDisruptionBudget", "poddisruptionbudget", "poddisruptionbudgets"),
        "io.k8s.api.policy.v1.PodDisruptionBudget",
    )
};

/// Further labels of a selector are not indexed.
const INDEXED_LABELS_MAX: usize = 8;

/// The terms form a tree of the labels that selectors require, in the order of their names. A budget has a term for
/// each branch on its way, such as `shop,app=db`, and one for its end: `shop,app=db,tier=1;`.
fn selector_terms(key: &Key, budget: &Value) -> Vec<String> {
    let selector = LabelSelector::from_value(budget["spec"].get("selector")).unwrap_or(LabelSelector::Nothing);
    let labels = std::collections::BTreeMap::from_iter(selector.required_labels());
    let (mut path, mut terms) = (key.namespace.to_string(), Vec::new());
    for label in labels.into_iter().take(INDEXED_LABELS_MAX) {
        path = branch(&path, label);
        terms.push(path.clone());
    }
    terms.push(path + ";");
    terms
}

fn branch(path: &str, (name, value): (&str, &str)) -> String {
    format!("{path},{name}={value}")
}

/// The index terms of the budgets that can select a pod. `exists` tells whether any budget has a term.
pub fn terms_for(pod: &Object, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mut paths = vec![pod.key.namespace.to_string()];
    for label in pod.meta.labels.iter() {
        let longer = Vec::from_iter(paths.iter().map(|path| branch(path, label)).filter(|path| exists(path)));
        paths.extend(longer);
    }
    paths.into_iter().map(|path| path + ";").collect()
}

fn amount(value: &Value, field: &str) -> Value {
    match &value["spec"][field] {
        Value::Null => "N/A".into(),
        Value::String(text) => text.as_str().into(),
        number => number.to_string().into(),
    }
}

impl Behavior for PodDisruptionBudget {
    fn initial_status() -> Value {
        json!({"disruptionsAllowed": 0, "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0})
    }

    fn default(new: &mut Value) {
        object_or_new(new, "spec");
    }

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        let at = Path::root("spec");
        let Some(spec) = &self.spec else { return };
        if spec.min_available.is_some() && spec.max_unavailable.is_some() {
            at.invalid(errors, json!(spec), "minAvailable and maxUnavailable cannot be both set");
        }
        for (field, value) in [("minAvailable", &spec.min_available), ("maxUnavailable", &spec.max_unavailable)] {
            if let Some(value) = value {
                int_or_percent(at.child(field), value, errors);
                at_most_all(at.child(field), value, errors);
            }
        }
        if let Some(selector) = &spec.selector {
            label_selector(at.child("selector"), selector, errors);
        }
        let policies = ["AlwaysAllow", "IfHealthyBudget"];
        let policy = text(&spec.unhealthy_pod_eviction_policy);
        one_of(at.child("unhealthyPodEvictionPolicy"), policy, &policies, true, errors);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn min_available_and_max_unavailable_exclude_each_other() {
        let errors = |spec: Value| {
            let value = json!({"metadata": {"name": "a", "namespace": "b"}, "spec": spec});
            let errors = PODDISRUPTIONBUDGET.check(&value, None).expect("decodes").errors;
            errors.0.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(errors(json!({"minAvailable": "50%", "selector": {}})), Vec::<String>::new());
        assert_eq!(
            errors(json!({"minAvailable": -1, "maxUnavailable": "101%"})),
            [
                "spec: Invalid value: {\"maxUnavailable\":\"101%\",\"minAvailable\":-1}: minAvailable and maxUnavailable cannot be both set",
                "spec.minAvailable: Invalid value: -1: must be greater than or equal to 0",
                "spec.maxUnavailable: Invalid value: \"101%\": must not be greater than 100%",
            ]
        );
    }
}
