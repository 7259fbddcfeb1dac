//! Clusters beside each other and beside what else the machine has: a copied directory, a moved one, ranges that
//! somebody took, and what a killed cluster leaves. In a network namespace of the test's own, for the machine's network
//! is not the test's to change.

use crate::place::Place;

#[test]
fn a_copied_directory_is_another_cluster_and_a_moved_one_the_same() {
    let place = Place::new("copied");
    place.up("one", 6443, "").says("stead is up");
    place.load_image("one");
    place.serve("one");
    let state =
        "{.status.podIP} {.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount}";
    let before = place.value("one", "pod web", state);
    // A store that is written meanwhile would make half a copy.
    place.sh("stead down --keep-containers --data-dir $PWD/one").ok();
    // The pods' network namespaces cannot be copied, which cp says.
    place.sh("cp -a one two; cp -a one three; [ -e three/cluster.json ]").ok();
    place.up("one", 6443, "").says("stead is up");

    // One that never started has nothing on the machine.
    place.sh("stead down --data-dir $PWD/three").says("three is down already");
    place.sh("stead delete --data-dir $PWD/three --kubeconfig $PWD/three.config").ok();
    place.is_served("one");

    place.up("two", 6444, "").says("stead is up");
    place.is_served("two");
    assert_ne!(place.fact("one", "id"), place.fact("two", "id"));
    for range in ["podCidr", "serviceCidr"] {
        assert_ne!(place.fact("one", range), place.fact("two", range), "{range}");
    }
    let address = |name| place.value(name, "service web", "{.spec.clusterIP}");
    let last_two = |ip: String| ip.rsplitn(3, '.').take(2).map(str::to_owned).collect::<Vec<_>>();
    assert_ne!(address("one"), address("two"));
    assert_eq!(last_two(address("one")), last_two(address("two")), "its place in the range is kept");
    let ip = place.value("one", "pod web", "{.status.podIP}");
    place.kubectl("two", &format!("exec web -- timeout 3 wget -qO- http://{ip}")).fails();
    assert_eq!(place.value("one", "pod web", state), before, "the original did not notice");

    place.sh("stead delete --data-dir $PWD/two --kubeconfig $PWD/two.config").ok();
    place.is_served("one");
    assert_eq!(place.value("one", "pod web", state), before);

    let (id, pods) = (place.fact("one", "id"), place.fact("one", "podCidr"));
    place.sh("stead down --data-dir $PWD/one && mv one moved").ok();
    place.up("moved", 6443, "").says("stead is up");
    place.is_served("moved");
    assert_eq!((place.fact("moved", "id"), place.fact("moved", "podCidr")), (id, pods));
}

#[test]
fn rules_of_others_do_not_cut_pods_off_nor_do_they_take_the_services_with_them() {
    let place = Place::new("rules");
    place.up("one", 6443, "").says("stead is up");
    place.load_image("one");
    place.serve("one");
    let refuse = "iptables -P FORWARD DROP; iptables -P INPUT DROP";
    for change in [refuse, "nft flush ruleset", &format!("nft flush ruleset; {refuse}")] {
        place.sh(change).ok();
        place.is_served("one");
    }
}

#[test]
fn a_cluster_whose_ranges_are_taken_can_have_others() {
    let place = Place::new("taken");
    place.up("one", 6443, "").says("stead is up");
    place.load_image("one");
    place.serve("one");
    let refused = place.up("one", 6443, "--pod-cidr 172.20.0.0/16");
    refused.says("stead is up already");
    place.sh("stead down --data-dir $PWD/one").ok();
    let (pods, services) = (place.fact("one", "podCidr"), place.fact("one", "serviceCidr"));
    let node = pods.replace(".0.0/16", ".0.1/24");
    place.sh(&format!("ip addr add {node} dev lo")).ok();
    let told = place.up("one", 6443, "").fails();
    assert!(told.contains(&format!("{pods} is in use on this machine by interface lo")), "{told}");
    let flag = told.split('`').nth(1).expect("it says what to do").replace("start with ", "");
    assert!(flag.starts_with("--pod-cidr "), "{told}");

    place.up("one", 6443, &format!("{flag} --service-cidr 172.21.0.0/16")).says("stead is up");
    place.is_served("one");
    let own = flag.trim_start_matches("--pod-cidr ").replace(".0.0/16", ".");
    assert!(place.value("one", "pod web", "{.status.podIP}").starts_with(&own));
    assert!(place.value("one", "node node-0", "{.spec.podCIDR}").starts_with(&own));
    assert_eq!(place.value("one", "service kubernetes", "{.spec.clusterIP}"), "172.21.0.1");
    assert_eq!(place.value("one", "servicecidr kubernetes", "{.spec.cidrs[0]}"), "172.21.0.0/16");
    let old = services.replace(".0.0/16", ".");
    let addresses = "for i in $(seq 50); do kubectl --kubeconfig one/kubeconfig get ipaddresses -o name | grep -F /OLD || exit 0; sleep 0.1; done; exit 1";
    place.sh(&addresses.replace("OLD", &old)).ok();
    place.kubectl("one", "get ipaddresses").says("172.21.0.10");
    place.kubectl("one", "create service clusterip more --tcp=80").ok();
    assert!(place.value("one", "service more", "{.spec.clusterIP}").starts_with("172.21."));
}

#[test]
fn a_killed_cluster_whose_data_is_gone_leaves_nothing() {
    let place = Place::new("killed");
    place.up("one", 6443, "").says("stead is up");
    place.load_image("one");
    place.serve("one");
    let (id, pods) = (place.fact("one", "id"), place.fact("one", "podCidr"));
    let pid = "stead status --data-dir $PWD/one | sed -n 's/.*pid \\([0-9]*\\),.*/\\1/p'";
    // Mounts of the containers keep some of the directories.
    place.sh(&format!("p=$({pid}); kill -9 $p; while [ -e /proc/$p ]; do :; done; rm -rf one 2>/dev/null; ! [ -e one/cluster.json ]")).ok();
    // Which range a start would choose depends on the clusters of other tests. One that is named is refused while it is
    // in use.
    place.up("two", 6443, &format!("--pod-cidr {pods}")).says("stead is up");
    let left = place.sh("ip -o link; nft list tables").ok();
    assert!(!left.contains(&id), "{left}");
    assert!(!std::path::Path::new("/run/stead").join(&id).exists());
}
