//! The garbage collector: deletes dependents with their owners, or orphans them.
//!
//! Guarantees: a dependent is deleted only if each of its owners is gone or in foreground deletion. An owner in
//! foreground deletion stays until no dependent blocks it. Orphaning only removes the reference. An owner is identified
//! by its *uid*; another object of the same name is no owner. Owners of kinds that are not served are assumed to exist.
//! Rows B-27, B-28, K-17. Upstream: pkg/controller/garbagecollector.

pub mod expiry;
pub mod pods;

use std::sync::Arc;

use stead_api::request::Propagation;
use stead_api::{Key, Object, OwnerRef};
use stead_json::Value;
use stead_store::Event;

use crate::facts;
use crate::facts::finalizers::{self, FOREGROUND, is_deleted_in_foreground};
use crate::facts::names::CUSTOM_RESOURCE;
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::{ANY, Action, Controller, Plan, Settles, View, Watch};
pub use pods::NAME as POD_COLLECTOR;

const ORPHAN: &str = "orphan";

pub const CONTROLLER: Controller = Controller {
    name: "generic-garbage-collector",
    settles: Settles::Never,
    watches: &[Watch { kind: ANY, keys: woken }],
    group_watches: &[
        Watch { kind: ANY, keys: dependents_of_deleted },
        Watch { kind: CUSTOM_RESOURCE, keys: dependents_of_kind },
    ],
    reconcile,
};

fn woken(view: &View, event: &Event) -> Vec<Key> {
    let object = &event.object;
    if event.deleted {
        // An owner may be waiting for this object.
        let owners = object.meta.owner_references.iter().filter_map(|owner| owner_of(view, object, owner).existing());
        return owners.filter(|owner| owner.meta.is_deleting()).map(|owner| owner.key.clone()).collect();
    }
    let waits = object.meta.is_deleting() && object.meta.finalizers.iter().any(|f| f == ORPHAN || f == FOREGROUND);
    let is_new_dependent = !object.meta.owner_references.is_empty()
        && event.old.as_ref().is_none_or(|old| !old.meta.has_owners_of(&object.meta));
    // An owner that is deleted later wakes its dependents itself.
    let stays = |owner| owner_of(view, object, owner).existing().is_some_and(|owner| !owner.meta.is_deleting());
    let lacks_owner = is_new_dependent && !object.meta.owner_references.iter().all(stays);
    let mut keys = if waits || lacks_owner { vec![object.key.clone()] } else { Vec::new() };
    // An owner may have been waiting for this dependent, which no longer refers to it.
    if let Some(old) = event.old.as_ref().filter(|old| !old.meta.has_owners_of(&object.meta)) {
        let owners = old.meta.owner_references.iter().filter_map(|owner| owner_of(view, old, owner).existing());
        keys.extend(owners.filter(|owner| owner.meta.is_deleting()).map(|owner| owner.key.clone()));
    }
    keys
}

fn dependents_of_deleted(view: &View, event: &Event) -> Vec<Group> {
    let uid = &event.object.meta.uid;
    Vec::from_iter((event.deleted && view.snapshot.count_owned(uid) > 0).then(|| Group::Owned(uid.clone())))
}

/// Wakes the dependents of a kind that is served now. Until then nothing was known about their owners.
fn dependents_of_kind(_: &View, event: &Event) -> Vec<Group> {
    if event.old.is_some() {
        return Vec::new();
    }
    let spec = &event.object.value()["spec"];
    let [group, kind] = [&spec["group"], &spec["names"]["kind"]].map(|text| text.as_str().unwrap_or_default());
    vec![Group::Linked(Link::OwnerKind(group.to_owned(), kind.to_owned()))]
}

enum Owner<'a> {
    Here(&'a Arc<Object>),
    Gone,
    /// The owner's kind is not served or cannot be looked up, so it is unknown whether it exists.
    Unknown,
}

impl<'a> Owner<'a> {
    fn existing(self) -> Option<&'a Arc<Object>> {
        match self {
            Owner::Here(owner) => Some(owner),
            _ => None,
        }
    }
}

fn owner_of<'a>(view: &View<'a>, dependent: &Object, owner: &OwnerRef) -> Owner<'a> {
    let Some(kind) = view.registry.of_kind(&owner.api_version, &owner.kind) else { return Owner::Unknown };
    if kind.namespaced && dependent.key.namespace.is_empty() {
        return Owner::Unknown;
    }
    let namespace = if kind.namespaced { &*dependent.key.namespace } else { "" };
    match view.get(kind.storage, namespace, &owner.name).filter(|found| found.meta.uid == owner.uid) {
        Some(found) => Owner::Here(found),
        None => Owner::Gone,
    }
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let Some(object) = view.at(key) else { return Plan::none() };
    let has = |name: &str| finalizers::has(object, name);
    match object.meta.is_deleting() {
        true if has(ORPHAN) => orphan(view, object),
        true if has(FOREGROUND) => wait_for_dependents(view, object),
        true => Plan::none(),
        false => judge(view, object),
    }
}

/// Removes the dependents' references, then the finalizer.
fn orphan(view: &View, owner: &Arc<Object>) -> Plan {
    let mut plan = Plan::none();
    plan.add_for_each(view, view.owned(&owner.meta.uid), |plan, dependent| {
        plan.update(dependent.key.kind, facts::released(dependent, &owner.meta.uid));
    });
    if plan.is_empty() {
        plan.update(owner.key.kind, finalizers::without(owner, ORPHAN));
    }
    plan
}

fn wait_for_dependents(view: &View, owner: &Arc<Object>) -> Plan {
    let mut plan = Plan::none();
    let uid = &owner.meta.uid;
    if view.snapshot.count_owned(uid) == view.index.dependents.not_blocking(uid) {
        plan.update(owner.key.kind, finalizers::without(owner, FOREGROUND));
        return plan;
    }
    let remaining = view.index.dependents.remaining(uid).filter_map(|key| view.at(key));
    plan.add_for_each(view, remaining, |plan, dependent| plan.actions.extend(judge(view, dependent).actions));
    plan
}

/// Deletes an object if all its owners are gone or being deleted. If one still exists, removes the references to the
/// others.
fn judge(view: &View, object: &Arc<Object>) -> Plan {
    let mut plan = Plan::none();
    let references = &*object.meta.owner_references;
    let (mut lives, mut gone, mut is_waited_for) = (false, Vec::new(), false);
    for reference in references {
        match owner_of(view, object, reference) {
            Owner::Here(owner) => {
                let waits = is_deleted_in_foreground(owner);
                lives |= !waits;
                is_waited_for |= waits;
                if waits {
                    gone.push(reference.uid.as_str());
                }
            }
            Owner::Unknown => lives = true,
            Owner::Gone => gone.push(&reference.uid),
        }
    }
    if gone.is_empty() {
        return plan;
    }
    if lives {
        let mut value = object.value();
        if let Some(list) = value["metadata"]["ownerReferences"].as_array_mut() {
            list.retain(|reference| !gone.iter().any(|uid| reference["uid"] == **uid));
        }
        plan.update(object.key.kind, value);
        return plan;
    }
    if is_waited_for && closes_a_circle(view, object) {
        plan.update(object.key.kind, unblocking(object));
        return plan;
    }
    let has_dependents = view.owned(&object.meta.uid).next().is_some();
    let propagation = match object.meta.finalizers.iter().find(|f| *f == ORPHAN || *f == FOREGROUND) {
        Some(finalizer) if finalizer == ORPHAN => Propagation::Orphan,
        Some(_) => Propagation::Foreground,
        None if is_waited_for && has_dependents => Propagation::Foreground,
        None => Propagation::Background,
    };
    plan.actions.push(Action::Delete {
        key: object.key.clone(),
        uid: object.meta.uid.clone(),
        propagation,
        grace_seconds: None,
        on_success: None,
        on_failure: None,
    });
    plan
}

/// Whether an object blocks owners while its own dependents are blocked, too, so that there may be a cycle of owners.
fn closes_a_circle(view: &View, object: &Object) -> bool {
    object.meta.owner_references.iter().any(|owner| owner.block_owner_deletion)
        && view.index.dependents.any_in_foreground(&object.meta.uid)
}

/// The object with `blockOwnerDeletion: false` in all its references.
fn unblocking(object: &Object) -> Value {
    let mut value = object.value();
    for reference in value["metadata"]["ownerReferences"].as_array_mut().into_iter().flatten() {
        reference["blockOwnerDeletion"] = false.into();
    }
    value
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use stead_json::json;

    use super::*;
    use crate::facts::names::{POD, REPLICA_SET, STATEFUL_SET};
    use crate::fixture::{World, show};

    fn check(text: &str, key: (&'static str, &str), expected: Expect) {
        let world = World::of(text);
        expected.assert_eq(&show(&world, &reconcile(&world.view(), &Key::new(key.0, "default", key.1))));
    }

    /// Found by the simulator: a dependent that was created while its owner's kind was not served was never deleted.
    #[test]
    fn a_new_definition_wakes_the_dependents_of_its_kind() {
        let mut world = World::of("cm left\n cm other");
        let owner = |kind: &str| json!([{"apiVersion": "example.com/v1", "kind": kind, "name": "db", "uid": "u"}]);
        for (name, kind) in [("left", "Database"), ("other", "Queue")] {
            let mut value = world.store.snapshot().find("configmaps", "default", name).expect("the map").value();
            value["metadata"]["ownerReferences"] = owner(kind);
            world.put("configmaps", value);
        }
        world.put(
            CUSTOM_RESOURCE,
            json!({"metadata": {"name": "databases.example.com", "uid": "d"},
                "spec": {"group": "example.com", "names": {"kind": "Database"}}}),
        );
        let definition = world.store.snapshot().find(CUSTOM_RESOURCE, "", "databases.example.com").cloned();
        let event = Event::new(None, definition.expect("the definition"), false);
        let woken: Vec<String> = dependents_of_kind(&world.view(), &event)[0]
            .keys(&world.view())
            .iter()
            .map(|key| key.name.to_string())
            .collect();
        assert_eq!(woken, ["left"]);
    }

    #[test]
    fn a_dependent_is_deleted_if_its_owner_is_gone_or_was_replaced() {
        check("sts web\n pod web-0 owner=web", (POD, "web-0"), expect![""]);
        check(
            "pod web-0 owner=web",
            (POD, "web-0"),
            expect![[r#"
            delete pods/default/web-0
        "#]],
        );
        check(
            "sts web uid=second\n pod web-0 owner=web",
            (POD, "web-0"),
            expect![[r#"
            delete pods/default/web-0
        "#]],
        );
        check(
            "rs a\n pod web-0 owner=web owner=rs:a",
            (POD, "web-0"),
            expect![[r#"
            update Pod web-0 {"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"a","uid":"rs-a","controller":true,"blockOwnerDeletion":true}]}}
        "#]],
        );
        check(
            r#"pod web-0 {"metadata":{"ownerReferences":[{"apiVersion":"x/v1","kind":"Odd","name":"a","uid":"1"}]}}"#,
            (POD, "web-0"),
            expect![""],
        );
    }

    #[test]
    fn orphans_lose_the_reference_before_the_owner_is_removed_b28() {
        check(
            "sts web deleting finalizer=orphan\n pod web-0 owner=web",
            (STATEFUL_SET, "web"),
            expect![[r#"
            update Pod web-0 {"metadata":{"ownerReferences":[]}}
        "#]],
        );
        check(
            "sts web deleting finalizer=orphan",
            (STATEFUL_SET, "web"),
            expect![[r#"
                update StatefulSet web {"metadata":{"finalizers":null}}
            "#]],
        );
    }

    #[test]
    fn foreground_deletion_waits_for_blocking_dependents() {
        let owner = "deploy web deleting finalizer=foregroundDeletion";
        let dependents = "rs a owner=deploy:web\n pod a-1 owner=rs:a";
        check(
            &format!("{owner}\n {dependents}"),
            (crate::facts::names::DEPLOYMENT, "web"),
            expect![[r#"
            delete replicasets.apps/default/a foreground
        "#]],
        );
        check(
            "rs a deleting finalizer=foregroundDeletion\n pod a-1 owner=rs:a deleting",
            (REPLICA_SET, "a"),
            expect![""],
        );
        check(
            owner,
            (crate::facts::names::DEPLOYMENT, "web"),
            expect![[r#"
                update Deployment web {"metadata":{"finalizers":null}}
            "#]],
        );
    }

    /// From the conformance tests of Kubernetes: of three objects that own each other in a cycle one is deleted in the
    /// foreground, and all are deleted.
    #[test]
    fn a_cycle_of_owners_is_deleted() {
        let others = "rs a deleting finalizer=foregroundDeletion owner=rs:c\n rs b deleting finalizer=foregroundDeletion owner=rs:a";
        check(
            &format!("{others}\n rs c owner=rs:b"),
            (REPLICA_SET, "b"),
            expect![[r#"
            update ReplicaSet c {"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"b","uid":"rs-b","controller":true,"blockOwnerDeletion":false}]}}
        "#]],
        );
        check(
            &format!("{others}\n rs c owner=rs:b"),
            (REPLICA_SET, "c"),
            expect![[r#"
            update ReplicaSet c {"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"b","uid":"rs-b","controller":true,"blockOwnerDeletion":false}]}}
        "#]],
        );
        let open = r#"rs c {"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"b","uid":"rs-b","controller":true,"blockOwnerDeletion":false}]}}"#;
        check(
            &format!("{others}\n {open}"),
            (REPLICA_SET, "c"),
            expect![[r#"
            delete replicasets.apps/default/c foreground
        "#]],
        );
        check(
            &format!("{others}\n {open}"),
            (REPLICA_SET, "b"),
            expect![[r#"
                update ReplicaSet b {"metadata":{"finalizers":null}}
            "#]],
        );
    }
}
