//! The namespace controller: default objects in active namespaces, and the deletion of terminating ones.
//!
//! An active namespace has the ServiceAccount `default` (ID-04) and the ConfigMap `kube-root-ca.crt`. The content of a
//! terminating one is deleted kind by kind. Its conditions report what is left, and its finalizer is removed when it is
//! empty. Content in extension API servers is deleted and counted through an effect.
//! Upstream: pkg/controller/namespace, serviceaccount, certificates/rootcacertpublisher.

use std::sync::Arc;

use jiff::SignedDuration;
use stead_api::{Key, Object};
use stead_apiserver::{API_SERVICES, extensions};
use stead_json::json;
use stead_store::Event;

use crate::facts::names::{CONFIG_MAP, NAMESPACE, POD, SERVICE_ACCOUNT};
use crate::facts::namespace_content::{Content, finished};
use crate::index::links::Link;
use crate::plan::effect::{Sweep, Work};
use crate::plan::group::Group;
use crate::plan::{ANY, Action, Controller, Plan, Settles, View, Watch, lookup};

const ROOT_CA: &str = "kube-root-ca.crt";
/// The interval at which extension API servers are asked for remaining content.
const ASK_AGAIN: SignedDuration = SignedDuration::from_secs(5);

pub const CONTROLLER: Controller = Controller {
    name: "namespace-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: NAMESPACE, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: SERVICE_ACCOUNT, keys: |_, event| of_named(event, "default") },
        Watch { kind: CONFIG_MAP, keys: |_, event| of_named(event, ROOT_CA) },
        Watch { kind: ANY, keys: ending },
    ],
    group_watches: &[Watch { kind: API_SERVICES, keys: all_ending }],
    reconcile,
};

fn of_named(event: &Event, name: &str) -> Vec<Key> {
    let key = event.key();
    if &*key.name == name { vec![Key::new(NAMESPACE, "", &key.namespace)] } else { Vec::new() }
}

/// Wakes a terminating namespace when an object in it is gone or has other finalizers.
fn ending(view: &View, event: &Event) -> Vec<Key> {
    let namespace = &event.key().namespace;
    let is_news =
        event.deleted || event.old.as_ref().is_some_and(|old| old.meta.finalizers != event.object.meta.finalizers);
    if !is_news || namespace.is_empty() {
        return Vec::new();
    }
    let found = view.get(NAMESPACE, "", namespace).filter(|namespace| namespace.meta.is_deleting());
    found.map(|namespace| namespace.key.clone()).into_iter().collect()
}

/// Wakes all terminating namespaces when an extension API server is added or removed.
fn all_ending(_: &View, _: &Event) -> Vec<Group> {
    vec![Group::Linked(Link::TerminatingNamespace)]
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    match view.at(key) {
        Some(namespace) if namespace.meta.is_deleting() => end(view, namespace, &mut plan),
        Some(namespace) => furnish(view, &namespace.key.name, &mut plan),
        None => {}
    }
    plan
}

fn furnish(view: &View, namespace: &str, plan: &mut Plan) {
    if view.get(SERVICE_ACCOUNT, namespace, "default").is_none() {
        plan.create(
            SERVICE_ACCOUNT,
            json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": namespace}}),
        );
    }
    let data = json!({"ca.crt": view.cluster.ca_pem});
    match view.get(CONFIG_MAP, namespace, ROOT_CA) {
        None => plan.create(
            CONFIG_MAP,
            json!({"apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": ROOT_CA, "namespace": namespace, "annotations": {"kubernetes.io/description":
                    "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes clusters."}},
                "data": data}),
        ),
        Some(map) => {
            let mut value = map.value();
            if value["data"] != data {
                value["data"] = data;
                plan.update(CONFIG_MAP, value);
            }
        }
    }
}

fn end(view: &View, namespace: &Arc<Object>, plan: &mut Plan) {
    let name = &*namespace.key.name;
    let mut found = Content::default();
    // Pods are deleted first, so that none outlives the objects that protect it, such as network policies.
    let has_pods = view.index.namespace_contents.of(name).any(|(kind, _)| kind == POD);
    for (kind, content) in view.index.namespace_contents.of(name).filter(|(kind, _)| !has_pods || *kind == POD) {
        found.add_all(kind, content.count, &content.finalizers);
        if content.remaining > 0 && plan.wake_at.is_none() {
            lookup::delete_all(view, (kind, name), plan);
        }
    }
    if has_pods {
        let mut value = namespace.value();
        if found.tell(&mut value, view.now) {
            plan.update_status(NAMESPACE, value);
        }
        return;
    }
    let (mut others, away): (Vec<_>, Vec<_>) = extensions(view.snapshot).into_iter().partition(|one| one.is_available);
    found.unseen = away.iter().map(|one| format!("{}/{}", one.group, one.version)).collect();
    let mut value = namespace.value();
    if !others.is_empty() {
        // Their content is not in the snapshot, so they have to be asked again.
        plan.wake(view.now.checked_add(ASK_AGAIN).unwrap_or(view.now));
        let others = others.drain(..).map(|one| one.name).collect();
        let work = Work::Sweep(Sweep { namespace: name.to_owned(), extensions: others, found, now: view.now });
        plan.actions.push(Action::Make { kind: NAMESPACE, subresource: "status", value, work });
    } else if found.is_empty() {
        if let Some(value) = finished(value) {
            plan.update_subresource(NAMESPACE, "finalize", value);
        }
    } else if found.tell(&mut value, view.now) && plan.is_empty() {
        // The conditions are written only when this plan deletes nothing. The last deletion wakes the controller again.
        plan.update_status(NAMESPACE, value);
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::fixture::{World, show};

    fn check(text: &str, expected: Expect) {
        let world = World::of(text);
        expected.assert_eq(&show(&world, &reconcile(&world.view(), &Key::new(NAMESPACE, "", "shop"))));
    }

    #[test]
    fn a_namespace_has_an_account_and_the_root_certificate_id04() {
        check(
            "ns shop",
            expect![[r#"
            create ServiceAccount default
            create ConfigMap kube-root-ca.crt
        "#]],
        );
        check(
            "ns shop\n sa shop/default\n cm shop/kube-root-ca.crt {\"data\":{\"ca.crt\":\"old\"}}",
            expect![[r#"
            update ConfigMap kube-root-ca.crt {"data":{"ca.crt":"CA"}}
        "#]],
        );
    }

    #[test]
    fn a_terminating_namespace_deletes_its_pods_first_and_waits_for_the_rest() {
        check(
            "ns shop deleting\n pod shop/a\n cm shop/b\n pod other/c",
            expect![[r#"
                delete pods/shop/a
                status Namespace shop {"conditions":[{"type":"NamespaceDeletionDiscoveryFailure","status":"False","reason":"ResourcesDiscovered","message":"All resources successfully discovered","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"NamespaceDeletionGroupVersionParsingFailure","status":"False","reason":"ParsedGroupVersions","message":"All legacy kube types successfully parsed","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"NamespaceDeletionContentFailure","status":"False","reason":"ContentDeleted","message":"All content successfully deleted, may be waiting on finalization","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"NamespaceContentRemaining","status":"True","reason":"SomeResourcesRemain","message":"Some resources are remaining: pods. has 1 resource instances","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"NamespaceFinalizersRemaining","status":"False","reason":"ContentHasNoFinalizers","message":"All content-preserving finalizers finished","lastTransitionTime":"1970-01-12T13:46:40Z"}]}
            "#]],
        );
        check(
            "ns shop deleting\n sa shop/a\n cm shop/b\n pod other/c",
            expect![[r#"
            delete configmaps/shop/b
            delete serviceaccounts/shop/a
        "#]],
        );
        check(
            "ns shop deleting\n pod shop/a deleting finalizer=keep",
            expect![[r#"
            status Namespace shop {"conditions":[{"type":"NamespaceDeletionDiscoveryFailure","status":"False","reason":"ResourcesDiscovered","message":"All resources successfully discovered","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"NamespaceDeletionGroupVersionParsingFailure","status":"False","reason":"ParsedGroupVersions","message":"All legacy kube types successfully parsed","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"NamespaceDeletionContentFailure","status":"False","reason":"ContentDeleted","message":"All content successfully deleted, may be waiting on finalization","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"NamespaceContentRemaining","status":"True","reason":"SomeResourcesRemain","message":"Some resources are remaining: pods. has 1 resource instances","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"NamespaceFinalizersRemaining","status":"True","reason":"SomeFinalizersRemain","message":"Some content in the namespace has finalizers remaining: keep in 1 resource instances","lastTransitionTime":"1970-01-12T13:46:40Z"}]}
        "#]],
        );
        check(
            "ns shop deleting",
            expect![[r#"
            finalize Namespace shop {"spec":{"finalizers":[]}}
        "#]],
        );
    }

    fn with_extension(text: &str, available: &str) -> World {
        let mut world = World::of(text);
        let name = "v1alpha1.wardle.example.com";
        let spec = json!({"group": "wardle.example.com", "version": "v1alpha1", "groupPriorityMinimum": 1, "versionPriority": 1,
            "service": {"namespace": "default", "name": "wardle"}});
        let condition = json!({"type": "Available", "status": available, "reason": "R", "message": "m"});
        let service = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": name},
            "spec": spec, "status": {"conditions": [condition]}});
        world.put(API_SERVICES, service);
        world
    }

    fn message(world: &World, plan: &Plan, condition: &str) -> String {
        let [Action::UpdateStatus { value, .. }] = &plan.actions[..] else { panic!("{}", show(world, plan)) };
        told(value, condition)
    }

    fn told(namespace: &stead_json::Value, condition: &str) -> String {
        let all = namespace["status"]["conditions"].as_array().expect("conditions");
        let one = all.iter().find(|one| one["type"] == condition).expect("it is told");
        format!("{} {} {}", one["status"], one["reason"], one["message"]).replace('"', "")
    }

    #[test]
    fn an_extension_api_server_that_does_not_answer_blocks_the_deletion() {
        let world = with_extension("ns shop deleting", "False");
        let plan = reconcile(&world.view(), &Key::new(NAMESPACE, "", "shop"));
        assert_eq!(
            message(&world, &plan, "NamespaceDeletionDiscoveryFailure"),
            "True DiscoveryFailed Discovery failed for some groups, 1 failing: unable to retrieve the complete list of server APIs: \
             wardle.example.com/v1alpha1: stale GroupVersion discovery: wardle.example.com/v1alpha1"
        );
        assert_eq!(
            message(&world, &plan, "NamespaceContentRemaining"),
            "False ContentRemoved All content successfully removed"
        );
    }

    #[test]
    fn content_in_extension_api_servers_is_deleted_before_the_namespace() {
        let world = with_extension("ns shop deleting", "True");
        let plan = reconcile(&world.view(), &Key::new(NAMESPACE, "", "shop"));
        let [Action::Make { value, work, .. }] = &plan.actions[..] else { panic!("{}", show(&world, &plan)) };
        assert_eq!(plan.wake_at, world.now.checked_add(ASK_AGAIN).ok());
        let done = |left: Content| {
            let resource = stead_api::Resource { subresource: "status".into(), ..Default::default() };
            let user = stead_api::User::default();
            let request = stead_api::Request::of(Arc::new(user), stead_api::Verb::Update, resource, value.clone());
            crate::Effect { work: work.clone(), request }.swept(left).expect("there is something to say")
        };
        let mut left = Content::default();
        left.add("flunders.wardle.example.com", ["example.com/keep"].into_iter());
        left.failures.push("it is broken".into());
        let request = done(left);
        assert_eq!(request.resource().map(|one| one.subresource.as_str()), Some("status"));
        for (condition, expected) in [
            (
                "NamespaceContentRemaining",
                "True SomeResourcesRemain Some resources are remaining: flunders.wardle.example.com has 1 resource instances",
            ),
            (
                "NamespaceFinalizersRemaining",
                "True SomeFinalizersRemain Some content in the namespace has finalizers remaining: example.com/keep in 1 resource instances",
            ),
            (
                "NamespaceDeletionContentFailure",
                "True ContentDeletionFailed Failed to delete all resource types, 1 remaining: it is broken",
            ),
            ("NamespaceDeletionDiscoveryFailure", "False ResourcesDiscovered All resources successfully discovered"),
        ] {
            assert_eq!(told(&request.body, condition), expected);
        }
        let request = done(Content::default());
        assert_eq!(request.resource().map(|one| one.subresource.as_str()), Some("finalize"));
        assert_eq!(request.body["spec"]["finalizers"], json!([]));
    }
}
