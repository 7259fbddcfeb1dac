//! Checks that all objects with the certificate authority are updated after its renewal.

use super::*;

#[test]
fn everything_that_tells_of_the_authority_follows_it() {
    let mut world = World::new();
    let told = |world: &World, namespace: &str, name: &str| {
        let head = world.plane.head();
        head.store.snapshot.find(CONFIG_MAP, namespace, name).expect("it is made").value()["data"].to_string()
    };
    assert!(told(&world, "default", "kube-root-ca.crt").contains("CA"));
    let renewed = Cluster { ca_pem: "NEW\nCA".into(), ..cluster() };
    let facts = Bootstrap {
        api_address: Ipv4Addr::new(192, 0, 2, 1),
        more_api_addresses: Vec::new(),
        listen_addresses: Vec::new(),
        api_port: 6443,
        dns_ip: Ipv4Addr::new(10, 96, 0, 10),
        front_proxy_ca: "FRONT2".into(),
        tells_usage: true,
    };
    world.plane.renew(world.now, renewed, &facts);
    world.settle();
    for namespace in ["default", "kube-system", "kube-public"] {
        assert_eq!(told(&world, namespace, "kube-root-ca.crt"), r#"{"ca.crt":"NEW\nCA"}"#);
    }
    assert!(told(&world, "kube-public", "cluster-info").contains("certificate-authority-data: TkVXCkNB"));
    let delegation = told(&world, "kube-system", "extension-apiserver-authentication");
    assert!(delegation.contains(r#""client-ca-file":"NEW\nCA""#) && delegation.contains("FRONT2"), "{delegation}");
}
