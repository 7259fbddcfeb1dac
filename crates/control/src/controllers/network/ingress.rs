//! Writes the address of the built-in ingress controller to the status of its Ingresses, and warns about fields without
//! effect.
//!
//! The proxy itself is in `serve/ingress`. It listens on the address of the API server, which is the endpoint of
//! Service `kubernetes`. Without a node that is a loopback address, which is not written. An address from another
//! controller is kept. The own address is removed when the Ingress changes to another class.

use stead_api::Key;
use stead_json::{Value, json};
use stead_kinds::ingress::{is_served, problems};
use stead_kinds::site::Site;
use stead_store::Event;

use crate::facts::names::{ENDPOINT_SLICE, INGRESS, INGRESS_CLASS, NAMESPACE};
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch};

const NAME: &str = "ingress-controller";

pub const CONTROLLER: Controller = Controller {
    name: NAME,
    settles: Settles::AfterStatus,
    watches: &[Watch { kind: INGRESS, keys: |_, event| vec![event.key().clone()] }],
    group_watches: &[
        Watch { kind: INGRESS_CLASS, keys: |_, event| vec![Group::Linked(Link::To(event.key().clone()))] },
        Watch { kind: ENDPOINT_SLICE, keys: of_address },
        Watch { kind: NAMESPACE, keys: |_, event| super::load_balancer_ips::if_site_changed(event, INGRESS) },
    ],
    reconcile,
};

fn of_address(_: &View, event: &Event) -> Vec<Group> {
    let is_of_server = &*event.key().name == "kubernetes" && &*event.key().namespace == "default";
    if is_of_server { vec![Group::All(INGRESS)] } else { Vec::new() }
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(ingress) = view.at(key).filter(|ingress| !ingress.meta.is_deleting()) else { return plan };
    let is_served = is_served(ingress, |class| view.get(INGRESS_CLASS, "", class).map(|class| &**class));
    let mut value = ingress.value();
    let stored = addresses(&value);
    let writer = writer_of_status(&value);
    let wanted = match Some(own_addresses(view)).filter(|own| is_served && !own.is_empty()) {
        _ if !stored.is_empty() && writer.is_some_and(|writer| writer != NAME) => stored.clone(),
        Some(own) => own,
        None if writer == Some(NAME) => Vec::new(),
        None => stored.clone(),
    };
    if wanted != stored {
        value["status"]["loadBalancer"] = if wanted.is_empty() { json!({}) } else { json!({"ingress": wanted}) };
        plan.update_status(INGRESS, value);
    }
    if is_served {
        problems(ingress).into_iter().for_each(|problem| plan.note(Note::warning(key, "NoEffect", problem)));
    }
    plan
}

/// The addresses that other machines reach, else those on which the proxies of the servers listen.
fn own_addresses(view: &View) -> Vec<Value> {
    let common = Site::of(view.snapshot).common_addresses();
    if !common.is_empty() {
        return common.iter().map(|address| json!({"ip": address})).collect();
    }
    let slice = view.get(ENDPOINT_SLICE, "default", "kubernetes").map(|slice| slice.value()).unwrap_or_default();
    let all =
        slice["endpoints"].as_array().into_iter().flatten().filter_map(|endpoint| endpoint["addresses"][0].as_str());
    let is_loopback = |address: &&str| address.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    all.filter(|address| !is_loopback(address)).map(|address| json!({"ip": address})).collect()
}

fn addresses(ingress: &Value) -> Vec<Value> {
    ingress["status"]["loadBalancer"]["ingress"].as_array().cloned().unwrap_or_default()
}

/// The manager that has written the addresses of an Ingress or a Service.
pub(super) fn writer_of_status(object: &Value) -> Option<&str> {
    let mut managers = object["metadata"]["managedFields"].as_array()?.iter();
    managers
        .find(|entry| !entry["fieldsV1"]["f:status"]["f:loadBalancer"].is_null())
        .map(|entry| entry["manager"].as_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::fixture::{World, show};

    const CLASS: &str = r#"ingclass nginx {"spec":{"controller":"k8s.io/ingress-nginx"}}"#;
    const SERVER: &str = r#"slice kubernetes {"endpoints":[{"addresses":["10.9.128.1"]}]}"#;

    fn check(lines: &[&str], expected: Expect) {
        let world = World::of(&lines.join("\n"));
        expected.assert_eq(&show(&world, &reconcile(&world.view(), &Key::new(INGRESS, "default", "web"))));
    }

    /// An Ingress of class `nginx` whose addresses this manager has written.
    fn written_by(manager: &str, address: &str) -> String {
        format!(
            r#"ing web {{"metadata":{{"managedFields":[{{"manager":"{manager}","fieldsV1":{{"f:status":{{"f:loadBalancer":{{}}}}}}}}]}},"spec":{{"ingressClassName":"nginx"}},"status":{{"loadBalancer":{{"ingress":[{{"ip":"{address}"}}]}}}}}}"#
        )
    }

    #[test]
    fn an_ingress_of_our_class_gets_the_address() {
        let web = r#"ing web {"spec":{"ingressClassName":"nginx"}}"#;
        check(
            &[CLASS, SERVER, web],
            expect![[r#"
            status Ingress web {"loadBalancer":{"ingress":[{"ip":"10.9.128.1"}]}}
        "#]],
        );
        check(&[SERVER, web], expect![[""]]);
        check(&[r#"ingclass nginx {"spec":{"controller":"example.com/x"}}"#, SERVER, web], expect![[""]]);
        check(&[CLASS, r#"slice kubernetes {"endpoints":[{"addresses":["127.0.0.1"]}]}"#, web], expect![[""]]);
        let old = "ing web annotation=kubernetes.io/ingress.class:nginx";
        check(
            &[CLASS, SERVER, old],
            expect![[r#"
            status Ingress web {"loadBalancer":{"ingress":[{"ip":"10.9.128.1"}]}}
        "#]],
        );
    }

    #[test]
    fn an_old_address_is_replaced_and_that_of_another_controller_stays() {
        check(
            &[CLASS, SERVER, &written_by(NAME, "10.8.128.1")],
            expect![[r#"
            status Ingress web {"loadBalancer":{"ingress":[{"ip":"10.9.128.1"}]}}
        "#]],
        );
        check(&[CLASS, SERVER, &written_by("nginx-ingress-controller", "192.0.2.1")], expect![[""]]);
    }

    #[test]
    fn the_address_goes_with_the_class() {
        check(
            &[SERVER, &written_by(NAME, "10.9.128.1")],
            expect![[r#"
            status Ingress web {"loadBalancer":{"ingress":null}}
        "#]],
        );
        check(&[SERVER, &written_by("traefik", "192.0.2.1")], expect![[""]]);
    }

    #[test]
    fn what_has_no_effect_is_told() {
        let snippet = "ing web annotation=kubernetes.io/ingress.class:nginx annotation=nginx.ingress.kubernetes.io/load-balancer:x";
        check(
            &[CLASS, snippet],
            expect![[r#"
            event ingresses.networking.k8s.io/default/web Warning NoEffect: annotation "nginx.ingress.kubernetes.io/load-balancer" is not supported; it has no effect
        "#]],
        );
    }
}
