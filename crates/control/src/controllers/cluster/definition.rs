//! Deletes the objects of a deleted CustomResourceDefinition.
//!
//! Deletion adds the finalizer `customresourcecleanup.apiextensions.k8s.io`, which is removed here when no object of
//! the kind is left. The API server sets names and conditions of definitions when they are written. If a definition's
//! names were taken by another one, it is written again here when they are free.
//! Upstream: apiextensions-apiserver, pkg/controller/finalizer, pkg/controller/status.

use stead_api::{Key, intern};
use stead_apiserver::may_have_its_names;
use stead_json::json;
use stead_kinds::customresourcedefinition::terms;
use stead_store::Event;

use crate::facts;
use crate::facts::names::CUSTOM_RESOURCE;
use crate::plan::{ANY, Controller, Plan, Settles, View, Watch, lookup};

const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

pub const CONTROLLER: Controller = Controller {
    name: "crd-controller",
    settles: Settles::Never,
    watches: &[Watch { kind: CUSTOM_RESOURCE, keys: of_group }, Watch { kind: ANY, keys: definition_of }],
    group_watches: &[],
    reconcile,
};

/// Wakes the definitions of the same group that wait for their names. A definition's name is its plural and its group.
fn of_group(view: &View, event: &Event) -> Vec<Key> {
    let (_, group) = event.key().name.split_once('.').unwrap_or_default();
    let others = view.snapshot.with_computed(CUSTOM_RESOURCE, &terms::waiting_in(group)).map(|one| &one.key);
    std::iter::once(event.key()).chain(others).cloned().collect()
}

/// The storage name of a custom kind is the name of its definition.
fn definition_of(view: &View, event: &Event) -> Vec<Key> {
    if !event.deleted || !event.key().kind.contains('.') {
        return Vec::new();
    }
    let found = view.get(CUSTOM_RESOURCE, "", event.key().kind).filter(|definition| definition.meta.is_deleting());
    found.map(|definition| definition.key.clone()).into_iter().collect()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(definition) = view.at(key) else { return plan };
    if !definition.meta.is_deleting() {
        let value = definition.value();
        if may_have_its_names(view.snapshot, &value) {
            plan.update_status(CUSTOM_RESOURCE, value);
        }
        return plan;
    }
    if !definition.meta.finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        return plan;
    }
    let kind = intern(&key.name);
    let mut value = definition.value();
    if view.snapshot.count(kind) == 0 {
        if let Some(list) = value["metadata"]["finalizers"].as_array_mut() {
            list.retain(|finalizer| finalizer != FINALIZER);
        }
        plan.update(CUSTOM_RESOURCE, value);
        return plan;
    }
    let mut conditions = facts::list(&value["status"]["conditions"]).to_vec();
    let condition = json!({"type": "Terminating", "status": "True", "reason": "InstanceDeletionInProgress",
        "message": "CustomResource deletion is in progress", "lastTransitionTime": facts::time(view.now)});
    if facts::set_condition(&mut conditions, condition) {
        value["status"]["conditions"] = json!(conditions);
        plan.update_status(CUSTOM_RESOURCE, value);
    }
    lookup::delete_all(view, (kind, ""), &mut plan);
    plan
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::fixture::{World, show};

    #[test]
    fn a_definition_takes_names_that_are_free_again() {
        let names = r#""group":"example.com","names":{"plural":"bs","kind":"B","shortNames":["x"]}"#;
        let refused = r#""status":{"conditions":[{"type":"NamesAccepted","status":"False"}]}"#;
        let second = format!("crd bs.example.com {{\"spec\":{{{names}}},{refused}}}");
        let first = r#"crd as.example.com {"spec":{"group":"example.com"},"status":{"acceptedNames":{"plural":"as","shortNames":["x"]}}}"#;
        let plan =
            |world: &World| show(world, &reconcile(&world.view(), &Key::new(CUSTOM_RESOURCE, "", "bs.example.com")));
        assert_eq!(plan(&World::of(&format!("{first}\n{second}"))), "");
        assert!(plan(&World::of(&second)).starts_with("status CustomResourceDefinition bs.example.com"));
    }

    #[test]
    fn a_definition_waits_for_its_objects() {
        let mut world =
            World::of("crd things.example.com deleting finalizer=customresourcecleanup.apiextensions.k8s.io");
        let plan = |world: &World| {
            show(world, &reconcile(&world.view(), &Key::new(CUSTOM_RESOURCE, "", "things.example.com")))
        };
        expect![[r#"
            update CustomResourceDefinition things.example.com {"metadata":{"finalizers":[]}}
        "#]]
        .assert_eq(&plan(&world));
        let thing = json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a", "namespace": "default", "uid": "1"}});
        world.put(intern("things.example.com"), thing);
        expect![[r#"
            status CustomResourceDefinition things.example.com {"conditions":[{"type":"Terminating","status":"True","reason":"InstanceDeletionInProgress","message":"CustomResource deletion is in progress","lastTransitionTime":"1970-01-12T13:46:40Z"}]}
            delete things.example.com/default/a
        "#]]
        .assert_eq(&plan(&world));
    }
}
