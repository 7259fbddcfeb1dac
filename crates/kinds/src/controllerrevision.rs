//! ControllerRevision: one revision of the pod template of a StatefulSet or DaemonSet (CR-02, CR-06).

use k8s_openapi::api::apps::v1::ControllerRevision;
use stead_api::object::Fields;
use stead_api::{Errors, Object};
use stead_json::Value;

use crate::columns::{self, AGE_COLUMN, NAME_COLUMN};
use crate::kind::kind_names;
use crate::validation::{Path, not_negative};
use crate::{Behavior, Hooks, Kind};

/// The data is immutable (CR-02, CR-06).
pub const CONTROLLERREVISION: Kind = Kind {
    immutable: &["data"],
    fields: Fields { selectable: &[], indexed: &[], labels_indexed: true, has_raw_json: true, ..Fields::NONE },
    columns: &[
        NAME_COLUMN,
        columns::text("Controller", controller, "The object whose revision it is."),
        columns::path("Revision", "revision", "The number of the revision."),
        AGE_COLUMN,
    ],
    hooks: Hooks::of::<ControllerRevision>(),
    ..Kind::plain(
        "controllerrevisions.apps",
        "apps",
        "v1",
        kind_names!("ControllerRevision", "controllerrevision", "controllerrevisions"),
        "io.k8s.api.apps.v1.ControllerRevision",
    )
};

/// The column CONTROLLER: `statefulset.apps/web`.
fn controller(object: &Object, _now: jiff::Timestamp) -> Value {
    let Some(owner) = object.meta.controller() else { return "<none>".into() };
    let kind = owner.kind.to_lowercase();
    match owner.api_version.split_once('/') {
        Some((group, _)) => format!("{kind}.{group}/{}", owner.name).into(),
        None => format!("{kind}/{}", owner.name).into(),
    }
}

impl Behavior for ControllerRevision {
    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        not_negative(Path::root("revision"), Some(self.revision), errors);
        if old.is_none() && self.data.is_none() {
            Path::root("data").required(errors, "data is mandatory");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_api::Key;
    use stead_json::json;

    #[test]
    fn the_controller_is_shown_and_the_data_is_immutable() {
        let value = json!({"metadata": {"name": "web-1", "namespace": "b", "resourceVersion": "1", "ownerReferences": [
            {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "u", "controller": true}]},
            "revision": 1, "data": {"spec": {}}});
        let object = Object::of_value(
            Key::new("controllerrevisions.apps", "b", "web-1"),
            &value,
            &CONTROLLERREVISION.stored_fields(),
        );
        let object = object.expect("an object");
        assert_eq!(controller(&object, jiff::Timestamp::UNIX_EPOCH), "statefulset.apps/web");
        let mut changed = value.clone();
        changed["data"] = json!({"spec": {"template": {}}, "x": 1});
        changed["revision"] = json!(2);
        let errors = CONTROLLERREVISION.check(&changed, Some(&object)).expect("decodes").errors;
        assert_eq!(errors.0.len(), 1);
        assert!(errors.0[0].to_string().ends_with("field is immutable"));
    }
}
