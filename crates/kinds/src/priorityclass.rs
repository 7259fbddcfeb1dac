//! PriorityClass.

use k8s_openapi::api::scheduling::v1::PriorityClass;
use stead_api::Errors;
use stead_api::object::Fields;
use stead_json::Value;

use crate::columns::{self, AGE_COLUMN, NAME_COLUMN};
use crate::defaulting::set_text;
use crate::kind::kind_names;
use crate::validation::{Path, one_of, text};
use crate::{Behavior, Hooks, Kind, default_class};

pub const PRIORITYCLASS: Kind = Kind {
    short: &["pc"],
    namespaced: false,
    has_generation: true,
    immutable: &["value", "preemptionPolicy"],
    columns: &[
        NAME_COLUMN,
        columns::text("Value", |object, _| object.value()["value"].as_i64().unwrap_or(0).into(), "The priority."),
        columns::text(
            "Global-Default",
            |object, _| (object.value()["globalDefault"] == true).into(),
            "Whether pods get it that name none.",
        ),
        AGE_COLUMN,
        columns::path("PreemptionPolicy", "preemptionPolicy", "Whether its pods push others out."),
    ],
    fields: Fields {
        computed_terms: Some(|_, class| default_class::terms(class["globalDefault"] == true)),
        ..Fields::NONE
    },
    hooks: Hooks::of::<PriorityClass>(),
    ..Kind::plain(
        "priorityclasses.scheduling.k8s.io",
        "scheduling.k8s.io",
        "v1",
        kind_names!("PriorityClass", "priorityclass", "priorityclasses"),
        "io.k8s.api.scheduling.v1.PriorityClass",
    )
};

/// The maximum value of classes that users create.
const USER_PRIORITY_MAX: i32 = 1_000_000_000;

/// The system classes, which every cluster has.
pub const SYSTEM_PRIORITIES: &[(&str, i32)] =
    &[("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

impl Behavior for PriorityClass {
    fn default(new: &mut Value) {
        set_text(new, "preemptionPolicy", "PreemptLowerPriority");
    }

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        let name = self.metadata.name.as_deref().unwrap_or("");
        let value = self.value.unwrap_or(0);
        let is_system = SYSTEM_PRIORITIES.contains(&(name, value));
        if name.starts_with("system-") && !is_system {
            let detail = "priority class names with 'system-' prefix are reserved for system use only. error: ";
            let known = SYSTEM_PRIORITIES.iter().any(|(system, _)| *system == name);
            let why = if known {
                "value of a system priority class cannot change"
            } else {
                "not a known system priority class"
            };
            Path::root("metadata").child("name").forbidden(errors, format!("{detail}{why}"));
        } else if value > USER_PRIORITY_MAX && !is_system {
            let detail = format!("maximum allowed value of a user defined priority is {USER_PRIORITY_MAX}");
            Path::root("value").forbidden(errors, detail);
        }
        let policies = ["Never", "PreemptLowerPriority"];
        one_of(Path::root("preemptionPolicy"), text(&self.preemption_policy), &policies, true, errors);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    #[test]
    fn system_priorities_are_reserved() {
        let errors = |name: &str, number: i64| {
            let value = json!({"metadata": {"name": name}, "value": number});
            PRIORITYCLASS.check(&value, None).expect("decodes").errors.0.len()
        };
        assert_eq!(errors("system-node-critical", 2_000_001_000), 0);
        assert_eq!(errors("system-mine", 5), 1);
        assert_eq!(errors("mine", 1_000_000_001), 1);
        assert_eq!(errors("mine", -5), 0);
    }
}
