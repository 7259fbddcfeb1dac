//! `stead why` and `stead status` on the mistakes of `mistakes.yaml`, and on a cluster without any.

use std::time::{Duration, Instant};

use crate::cluster::{Cluster, repository};
use crate::sets;

const MISTAKES: &str = include_str!("mistakes.yaml");

#[test]
fn each_mistake_gets_its_sentence() {
    let cluster = &sets::cluster("diagnosis", 1);
    cluster.feed(&format!("stead up {} --apply /dev/stdin", cluster.flags()), MISTAKES).ok();
    let mut left: Vec<_> = MISTAKES.lines().filter_map(|line| line.strip_prefix("# why: ")?.split_once(": ")).collect();
    let why = |object: &str| Vec::from_iter(cluster.stead(&format!("why {object}")).out.split_whitespace()).join(" ");
    let begun = Instant::now();
    while !left.is_empty() && begun.elapsed() < Duration::from_secs(150) {
        std::thread::sleep(Duration::from_secs(2));
        left.retain(|(object, expected)| !why(object).contains(expected));
    }
    let wrong: String =
        left.iter().map(|(object, expected)| format!("{object}: wanted {expected}\n  got {}\n", why(object))).collect();
    assert!(wrong.is_empty(), "{wrong}");
    println!("{}", cluster.stead("status").says("problem Service default/service-selector selects nothing"));
    cluster.stead("why svc web").says("connection ok port 8080 of pod web");
    assert!(cluster.stead("why pod/none").fails().contains(r#"pods "none" not found"#));
    let said = cluster.start("--wait --wait-timeout 1s").fails();
    assert!(said.contains("write 128Mi") && said.contains("job default/job-deadline has failed"), "{said}");
    assert_eq!(cluster.sh(r"kubectl get pods,events -o yaml | grep -E '\b(Some|Nix|Other|Os) ?[({]'").out, "");

    cluster.kubectl("-n restricted create rolebinding guest --clusterrole view --user guest").ok();
    let as_guest = |query: &str| cluster.kubectl(&format!("--as guest get --raw '/-/findings?{query}'"));
    as_guest("namespace=restricted").says("PodSecurity");
    for query in ["", "namespace=default", "namespace=restricted&kind=ns&name=default"] {
        assert!(as_guest(query).fails().contains("Forbidden"));
    }
    refusals_and_connections_follow_rights(cluster);
    cluster.stead("down --grace-period 0").ok();
}

fn refusals_and_connections_follow_rights(cluster: &Cluster) {
    let script = "set -e
        kubectl create role lister --verb list --resource pods,events,services
        kubectl create rolebinding lister --role lister --user lister
        token=$(kubectl create token default --bound-object-kind Pod --bound-object-name web)
        kubectl config set-credentials pod --token $token";
    cluster.sh(script).ok();
    assert!(cluster.kubectl("--user pod get services").fails().contains("Forbidden"));
    assert!(cluster.stead("why pod/web").out.contains(r#"cannot list resource "services""#));
    assert!(!cluster.stead("why pod/loopback").out.contains("cannot list"));
    let seen =
        cluster.kubectl("--as lister get --raw '/-/findings?namespace=default&kind=svc&name=web&connect=true'").ok();
    assert!(seen.contains("you may not forward ports") && !seen.contains("cannot list"), "{seen}");
    cluster.kubectl("create rolebinding pod --role lister --serviceaccount default:default").ok();
    cluster.stead("why pod/web").ok();
}

#[test]
fn a_healthy_cluster_has_no_finding() {
    let cluster = &Cluster::new("healthy");
    cluster.start(&format!("--nodes 2 --apply {}/examples/counter --wait", repository().display())).ok();
    let script = "set -e
        (while [ ! -e done ]; do stead status --data-dir data | grep ^problem || sleep 0.5; done > problems) &
        trap 'touch done; wait' EXIT
        kubectl create deployment idle --image stead.local/demo:1 --replicas 0 && kubectl expose deployment idle --port 80
        kubectl expose service counter --name front --port 80 --target-port 8080 && kubectl create ingress front --rule /=front:80
        kubectl create cronjob work --image stead.local/demo:1 --schedule '* * * * *' -- true && kubectl create job once --from cronjob/work
        kubectl rollout restart sts counter && kubectl rollout status sts counter
        # Rules leave new objects alone for ten seconds.
        sleep 12";
    cluster.sh(script).ok();
    assert_eq!(cluster.sh("cat problems").ok(), "");
    cluster.stead("why namespace/default").ok();
    cluster.stead("why namespace/kube-system").ok();
}

#[test]
fn the_path_leads_to_a_pod_on_another_machine() {
    let site = crate::site::Site::up("far-path");
    let cluster = &site.cluster;
    cluster
        .kubectl(r#"run web --image box:1 --overrides '{"spec": {"nodeName": "far"}}' --command -- httpd -f -p 8080"#)
        .ok();
    cluster.sh("kubectl expose pod web --port 8080 && kubectl expose pod web --name wrong --port 80").ok();
    cluster.eventually("stead why svc/web --data-dir data | grep 'port 8080 of pod web accepts a connection'");
    cluster.eventually("stead why svc/wrong --data-dir data | grep 'they listen on: 8080'");
}
