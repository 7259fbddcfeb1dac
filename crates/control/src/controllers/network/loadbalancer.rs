//! Assigns an address to each Service of type LoadBalancer. The rules of the nodes forward its traffic to the pods.
//!
//! Guarantees: a Service keeps its address until it is deleted, changes its type, or the site's addresses change.
//! It gets `spec.loadBalancerIP` if that is in the range
//! and free. Addresses that others wrote to the status, and Services with a `loadBalancerClass`, are left alone. A
//! Service with an address has the finalizer of cloud providers, too, since programs wait for it.
//! Upstream: cloud-provider controllers/service, which asks a cloud for the address.

use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::gateway::GATEWAYS;
use stead_store::Event;

use crate::controllers::network::load_balancer_ips::{Range, displaced_by_ingress, if_site_changed};
use crate::facts::finalizers;
use crate::facts::names::{INGRESS, NAMESPACE, SERVICE};
use crate::facts::service::{is_balanced, of_service as address};
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch};

/// In place of the deprecated `spec.loadBalancerIP`.
const ASKED_ADDRESS: [&str; 2] = ["metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs"];
/// Kept until the address is given up.
const CLEANUP: &str = "service.kubernetes.io/load-balancer-cleanup";

pub const CONTROLLER: Controller = Controller {
    name: "service-controller",
    settles: Settles::AfterStatus,
    watches: &[
        Watch { kind: SERVICE, keys: if_ours },
        Watch { kind: INGRESS, keys: |view, event| displaced_by_ingress(view, event, SERVICE) },
    ],
    group_watches: &[
        Watch { kind: NAMESPACE, keys: |_, event| if_site_changed(event, SERVICE) },
        Watch { kind: SERVICE, keys: if_address_released },
        Watch { kind: GATEWAYS, keys: if_gateway_deleted },
    ],
    reconcile,
};

const WAITING: Group = Group::Linked(Link::WithoutAddress(SERVICE));

fn if_ours(_: &View, event: &Event) -> Vec<Key> {
    let is_concerned = !event.deleted && (is_ours(&event.object) || finalizers::has(&event.object, CLEANUP));
    Vec::from_iter(is_concerned.then(|| event.key().clone()))
}

fn if_address_released(_: &View, event: &Event) -> Vec<Group> {
    let old = event.old.as_ref().and_then(|old| address(old));
    Vec::from_iter((old.is_some() && (event.deleted || old != address(&event.object))).then_some(WAITING))
}

/// A Gateway that is deleted releases its address, which is of the same range.
fn if_gateway_deleted(_: &View, event: &Event) -> Vec<Group> {
    Vec::from_iter(event.deleted.then_some(WAITING))
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(object) = view.at(key).filter(|object| !has_class(object)) else { return plan };
    if object.meta.is_deleting() || !is_balanced(object) {
        if finalizers::has(object, CLEANUP) {
            plan.update(SERVICE, finalizers::without(object, CLEANUP));
            plan.note(Note::normal(key, "DeletedLoadBalancer", "Deleted load balancer"));
        }
        return plan;
    }
    let has = address(object);
    let is_given = |ip: Ipv4Addr| view.cluster.balancer_cidrs.iter().any(|range| range.contains(ip));
    if !is_without_address(object)
        && !has.is_some_and(is_given)
        && super::ingress::writer_of_status(&object.value()) != Some(CONTROLLER.name)
    {
        return plan;
    }
    let Some(range) = Range::for_object(view, object) else { return plan };
    let is_free = |ip: &Ipv4Addr| range.is_free(ip);
    let service = object.view::<Service>();
    if service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref()).is_some_and(|families| *families == ["IPv6"]) {
        let why = "Error syncing load balancer: load balancers have IPv4 addresses, and spec.ipFamilies lacks IPv4";
        plan.note(Note::warning(key, "SyncLoadBalancerFailed", why));
        return plan;
    }
    let asked = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref()).filter(|ip| !ip.is_empty());
    let asked = ASKED_ADDRESS.iter().find_map(|name| object.meta.annotation(name)).map(str::trim).or(asked);
    let wanted = asked.and_then(|ip| ip.parse().ok()).filter(is_free);
    let given = wanted.map_or_else(|| range.choose(has), |ip| vec![ip]);
    let Some(&ip) = given.first() else {
        let why = format!("no address is free in {}", range);
        plan.note(Note::warning(key, "SyncLoadBalancerFailed", format!("Error syncing load balancer: {why}")));
        return plan;
    };
    let entries: Value = given.iter().map(|ip| json!({"ip": ip, "ipMode": "VIP"})).collect();
    let mut value = object.value();
    if value["status"]["loadBalancer"]["ingress"] == entries {
        return plan;
    }
    if !finalizers::has(object, CLEANUP) {
        // The address follows when this is stored.
        plan.update(SERVICE, finalizers::with(object, CLEANUP));
        return plan;
    }
    if let Some(asked) = asked.filter(|_| wanted.is_none()) {
        let why = format!("spec.loadBalancerIP {asked} is taken or not in {}: the Service gets {ip}", range);
        plan.note(Note::warning(key, "LoadBalancerIPNotGiven", why));
    }
    range.warning(ip).filter(|_| wanted.is_none()).into_iter().for_each(|note| plan.note(note));
    value["status"]["loadBalancer"] = json!({"ingress": entries});
    plan.update_status(SERVICE, value);
    plan.note(Note::normal(key, "EnsuredLoadBalancer", "Ensured load balancer"));
    plan
}

/// Whether another controller serves a Service.
fn has_class(object: &Object) -> bool {
    let service = object.view::<Service>();
    service.spec.as_ref().is_some_and(|spec| spec.load_balancer_class.is_some())
}

fn is_ours(object: &Object) -> bool {
    is_balanced(object) && !has_class(object)
}

fn is_without_address(object: &Object) -> bool {
    let service = object.view::<Service>();
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    balancer.and_then(|balancer| balancer.ingress.as_ref()).is_none_or(Vec::is_empty)
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use stead_api::Cidr;

    use super::*;
    use crate::fixture::{World, show};

    const WEB: &str =
        r#"svc web finalizer=service.kubernetes.io/load-balancer-cleanup {"spec":{"type":"LoadBalancer"}}"#;

    fn world(text: &str, ranges: &[&str]) -> World {
        let mut world = World::of(text);
        world.cluster.balancer_cidrs = ranges.iter().map(|range| range.parse::<Cidr>().unwrap()).collect();
        world
    }

    #[track_caller]
    fn check(text: &str, ranges: &[&str], expected: Expect) {
        let world = world(text, ranges);
        expected.assert_eq(&show(&world, &reconcile(&world.view(), &Key::new(SERVICE, "default", "web"))));
    }

    fn with(name: &str, ip: &str) -> String {
        format!(
            r#"svc {name} finalizer={CLEANUP} {{"spec":{{"type":"LoadBalancer"}},"status":{{"loadBalancer":{{"ingress":[{{"ip":"{ip}","ipMode":"VIP"}}]}}}}}}"#
        )
    }

    #[test]
    fn a_service_gets_the_first_free_address_and_keeps_it() {
        let range = ["10.64.0.0/24"];
        check(
            &format!("{WEB}\n{}", with("other", "10.64.0.1")),
            &range,
            expect![[r#"
            status Service web {"loadBalancer":{"ingress":[{"ip":"10.64.0.2","ipMode":"VIP"}]}}
            event services/default/web Normal EnsuredLoadBalancer: Ensured load balancer
        "#]],
        );
        check(&with("web", "10.64.0.9"), &range, expect![[""]]);
        check(WEB, &[], expect![[""]]);
    }

    #[test]
    fn the_finalizer_comes_before_the_address_and_goes_with_it() {
        let range = ["10.64.0.0/24"];
        check(
            r#"svc web {"spec":{"type":"LoadBalancer"}}"#,
            &range,
            expect![[r#"
            update Service web {"metadata":{"finalizers":["service.kubernetes.io/load-balancer-cleanup"]}}
        "#]],
        );
        check(
            &format!(r#"svc web finalizer={CLEANUP} finalizer=other {{"spec":{{"type":"ClusterIP"}}}}"#),
            &range,
            expect![[r#"
                update Service web {"metadata":{"finalizers":["other"]}}
                event services/default/web Normal DeletedLoadBalancer: Deleted load balancer
            "#]],
        );
        check(
            &WEB.replace("web ", "web deleting "),
            &[],
            expect![[r#"
            update Service web {"metadata":{"finalizers":null}}
            event services/default/web Normal DeletedLoadBalancer: Deleted load balancer
        "#]],
        );
    }

    #[test]
    fn what_others_care_for_is_left_alone() {
        let range = ["10.64.0.0/24"];
        let theirs = r#"{"spec":{"type":"LoadBalancer","loadBalancerClass":"example.org/x"}}"#;
        check(&format!("svc web deleting finalizer={CLEANUP} {theirs}"), &range, expect![[""]]);
        check(r#"svc web {"spec":{"type":"LoadBalancer","loadBalancerClass":"example.org/x"}}"#, &range, expect![[""]]);
        check(r#"svc web {"spec":{"type":"NodePort"}}"#, &range, expect![[""]]);
        check(&with("web", "192.0.2.7"), &range, expect![[""]]);
        let name = r#"svc web {"spec":{"type":"LoadBalancer"},"status":{"loadBalancer":{"ingress":[{"hostname":"a.example"}]}}}"#;
        check(name, &range, expect![[""]]);
    }

    #[test]
    fn an_address_that_somebody_asks_for_is_given_if_it_is_free() {
        let range = ["10.64.0.0/24"];
        let asks = |ip: &str| {
            format!(r#"svc web finalizer={CLEANUP} {{"spec":{{"type":"LoadBalancer","loadBalancerIP":"{ip}"}}}}"#)
        };
        check(
            &asks("10.64.0.77"),
            &range,
            expect![[r#"
            status Service web {"loadBalancer":{"ingress":[{"ip":"10.64.0.77","ipMode":"VIP"}]}}
            event services/default/web Normal EnsuredLoadBalancer: Ensured load balancer
        "#]],
        );
        check(
            &format!("{}\n{}", asks("10.64.0.77"), with("other", "10.64.0.77")),
            &range,
            expect![[r#"
            status Service web {"loadBalancer":{"ingress":[{"ip":"10.64.0.1","ipMode":"VIP"}]}}
            event services/default/web Warning LoadBalancerIPNotGiven: spec.loadBalancerIP 10.64.0.77 is taken or not in 10.64.0.0/24: the Service gets 10.64.0.1
            event services/default/web Normal EnsuredLoadBalancer: Ensured load balancer
        "#]],
        );
        check(
            &asks("10.65.0.1"),
            &range,
            expect![[r#"
            status Service web {"loadBalancer":{"ingress":[{"ip":"10.64.0.1","ipMode":"VIP"}]}}
            event services/default/web Warning LoadBalancerIPNotGiven: spec.loadBalancerIP 10.65.0.1 is taken or not in 10.64.0.0/24: the Service gets 10.64.0.1
            event services/default/web Normal EnsuredLoadBalancer: Ensured load balancer
        "#]],
        );
    }

    #[test]
    fn with_another_range_there_are_other_addresses() {
        check(
            &with("web", "10.64.0.9"),
            &["10.64.1.0/24", "10.64.0.0/24"],
            expect![[r#"
            status Service web {"loadBalancer":{"ingress":[{"ip":"10.64.1.1","ipMode":"VIP"}]}}
            event services/default/web Normal EnsuredLoadBalancer: Ensured load balancer
        "#]],
        );
    }

    #[test]
    fn who_waits_is_told_and_gets_what_another_gives_up() {
        let range = ["10.64.0.0/30"];
        let text = format!("{WEB}\n{}\n{}", with("one", "10.64.0.1"), with("two", "10.64.0.2"));
        check(
            &text,
            &range,
            expect![[r#"
            event services/default/web Warning SyncLoadBalancerFailed: Error syncing load balancer: no address is free in 10.64.0.0/30
        "#]],
        );
        let mut world = world(&text, &range);
        let one = world.store.snapshot().find(SERVICE, "default", "one").unwrap();
        let (key, mut last) = (one.key.clone(), one.value());
        last["metadata"]["resourceVersion"] = json!(world.store.next_revision().to_string());
        let last = Object::of_value(key, &last, &world.registry.fields(SERVICE)).unwrap();
        world.store.remove(last);
        let gone = world.store.take_events();
        assert_eq!(
            if_address_released(&world.view(), &gone[0])[0].keys(&world.view()),
            [Key::new(SERVICE, "default", "web")]
        );
    }
}
