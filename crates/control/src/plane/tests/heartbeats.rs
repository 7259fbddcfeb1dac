//! When a node that stops renewing its Lease counts as lost.

use stead_api::request::PatchType;

use super::*;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

#[test]
fn a_node_is_lost_fifty_seconds_after_its_last_renewal_whatever_its_clock_says() {
    let cases = (0..13).flat_map(|renewals| [(renewals, -3600), (renewals, 3600)]);
    for (renewals, skew) in cases {
        let mut world = World::new();
        world.node("n1");
        let spec =
            |world: &World| json!({"renewTime": stead_api::time::rfc3339_micro(crate::facts::after(world.now, skew))});
        let ready = |world: &World| world.value(NODE, "n1")["status"]["conditions"][0]["status"].clone();
        world.create(LEASES, json!({"metadata": {"name": "n1"}, "spec": spec(&world)}));
        for _ in 0..renewals {
            world.wait(9);
            let patch = json!({"spec": spec(&world)});
            world.send(Verb::Patch(PatchType::Merge), &format!("{LEASES}/n1"), patch).expect("a renewal");
        }
        world.wait(49);
        assert_eq!(ready(&world), "True", "{renewals} renewals");
        world.wait(1);
        assert_eq!(ready(&world), "Unknown", "{renewals} renewals");
    }
}
