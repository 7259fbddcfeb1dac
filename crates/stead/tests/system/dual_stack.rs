//! IPv4 and IPv6 together: addresses of pods and Services, DNS, traffic, NetworkPolicy, and a cluster that gets its
//! IPv6 ranges later.

use crate::place::Place;

const RANGES: &str = "--service-cidr 172.21.0.0/16,fd00:96::/112 --pod-cidr 172.20.0.0/16,fd00:244::/56";

const WORKLOAD: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: db
        image: 'box:1'
        command: [sh, -c, 'mkdir -p /w; hostname > /w/index.html; exec httpd -f -p 80 -h /w']
        env: [{name: IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}]
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, ipFamilyPolicy: PreferDualStack, selector: {app: db}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: both}
spec: {type: NodePort, ipFamilyPolicy: RequireDualStack, selector: {app: db}, ports: [{port: 8080, targetPort: 80, nodePort: 30080}]}
---
apiVersion: v1
kind: Service
metadata: {name: six}
spec: {clusterIP: 'fd00:96::66', sessionAffinity: ClientIP, selector: {app: db}, ports: [{port: 80}]}
";

/// Repeats a command until it succeeds.
fn eventually(place: &Place, command: &str) {
    let script = format!("until {command}; do [ $SECONDS -lt 30 ] || exit 1; sleep 0.1; done");
    place.sh(&format!("export KUBECONFIG=one/kubeconfig; {script}")).ok();
}

fn reaches(pod: &str, address: &str, server: &str) -> String {
    format!("kubectl exec {pod} -- timeout 1 wget -qO- 'http://{address}' | grep {server}")
}

fn apply(place: &Place, manifest: &str) -> crate::cluster::Outcome {
    place.kubectl("one", &format!("apply -f - <<'Y'\n{manifest}\nY"))
}

#[test]
fn n19_pods_and_services_are_reachable_over_both_families() {
    let place = Place::new("dual");
    place.up("one", 6443, &format!("{RANGES} --nodes 2")).says("stead is up");
    place.load_image("one");
    apply(&place, WORKLOAD).ok();
    place.kubectl("one", "rollout status sts db --timeout=60s").ok();
    let value = |object, path| place.value("one", object, path);
    let (four, six) = (value("pod db-1", "{.status.podIPs[0].ip}"), value("pod db-1", "{.status.podIPs[1].ip}"));
    assert!(four.starts_with("172.20.") && six.starts_with("fd00:244::"), "{four} {six}");
    place.kubectl("one", "exec db-1 -- sh -c 'echo $IPS'").says(&format!("{four},{six}"));
    assert_eq!(value("node node-1", "{.spec.podCIDRs[*]}"), "172.20.1.0/24 fd00:244::100/120");
    assert_eq!(value("service both", "{.spec.ipFamilies[*]}"), "IPv4 IPv6");
    assert_eq!(value("service six", "{.spec.ipFamilies[*]} {.spec.ipFamilyPolicy}"), "IPv6 SingleStack");

    let service = value("service both", "{.spec.clusterIPs[1]}");
    for (address, server) in [
        (format!("[{six}]"), "db-1"),
        (format!("[{service}]:8080"), "db-1"),
        (format!("[{service}]:8080"), "db-0"),
        (value("service both", "{.spec.clusterIP}:8080"), "db-1"),
        ("[fd00:244::1]:30080".to_owned(), "db-1"),
        ("six".to_owned(), "db-"),
    ] {
        eventually(&place, &reaches("db-0", &address, server));
    }
    for address in [format!("[{six}]"), format!("[{service}]:8080"), "[fd00:244::101]:30080".to_owned()] {
        eventually(&place, &format!("curl -sg --noproxy '*' -m 1 'http://{address}' | grep db-1"));
    }
    let servers = "exec db-0 -- sh -c 'for i in $(seq 20); do wget -qO- http://six; done | sort -u'";
    assert_eq!(place.kubectl("one", servers).ok().lines().count(), 1, "session affinity");

    let dig = |question: &str| place.sh(&format!("dig +short @172.21.0.10 {question}")).ok().trim().to_owned();
    assert_eq!(dig("AAAA both.default.svc.cluster.local"), service);
    assert_eq!(dig("AAAA db-1.db.default.svc.cluster.local"), six);
    assert_eq!(dig("A db-1.db.default.svc.cluster.local"), four);
    assert_eq!(dig("A six.default.svc.cluster.local"), "");
    assert_eq!(dig(&format!("-x {six}")).lines().filter(|name| name.starts_with("db-1.db.")).count(), 1);

    let taken = place.kubectl("one", &format!("create service clusterip again --tcp 80 --clusterip {service}")).fails();
    assert!(taken.contains("provided IP is already allocated"), "{taken}");

    for (peer, over_four, over_six) in [
        ("{podSelector: {matchLabels: {app: other}}}", "!", "!"),
        ("{ipBlock: {cidr: 'fd00:244::/64'}}", "!", ""),
        ("{ipBlock: {cidr: 0.0.0.0/0}}", "", "!"),
        ("{podSelector: {matchLabels: {app: db}}}", "", ""),
    ] {
        let head = "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: db}";
        apply(&place, &format!("{head}\nspec: {{podSelector: {{}}, ingress: [{{from: [{peer}]}}]}}")).ok();
        let (four, six) = (reaches("db-0", &four, "db-1"), reaches("db-0", &format!("[{six}]"), "db-1"));
        eventually(&place, &format!("{over_four} {four} && {over_six} {six}"));
    }

    place.sh("nft flush ruleset; ip6tables -P FORWARD DROP; ip6tables -P INPUT DROP").ok();
    eventually(&place, &reaches("db-0", &format!("[{service}]:8080"), "db-1"));
    place.sh("stead delete --data-dir $PWD/one --kubeconfig $PWD/one.config").ok();
    let left = place.sh("ip -6 route; nft list ruleset").ok();
    assert!(!left.contains("fd00") && !left.contains("stead"), "{left}");
}

#[test]
fn an_existing_cluster_gets_ipv6_ranges_and_moves_to_others() {
    let place = Place::new("dual-later");
    let refused = place.up("one", 6443, "--pod-cidr 172.22.0.0/16,fd00:244::/56").fails();
    assert!(refused.contains("needs an IPv6 range in both"), "{refused}");
    place.up("one", 6443, "--service-cidr 172.23.0.0/16 --pod-cidr 172.22.0.0/16").says("stead is up");
    place.load_image("one");
    place.serve("one");
    let set_policy = |policy| {
        place.kubectl("one", &format!("patch service web -p '{{\"spec\":{{\"ipFamilyPolicy\":\"{policy}\"}}}}'"))
    };
    assert!(set_policy("RequireDualStack").fails().contains("not configured for dual-stack"));
    let first = place.value("one", "service web", "{.spec.clusterIP}");
    for (prefix, is_given) in [("fd00", true), ("fd01", true), ("fd01", false)] {
        place.sh("stead down --data-dir $PWD/one").ok();
        let flags =
            format!("--service-cidr 172.23.0.0/16,{prefix}:96::/112 --pod-cidr 172.22.0.0/16,{prefix}:244::/56");
        place.up("one", 6443, if is_given { &flags } else { "" }).says("stead is up");
        set_policy("RequireDualStack").ok();
        let second = place.value("one", "service web", "{.spec.clusterIPs[1]}");
        assert!(second.starts_with(&format!("{prefix}:96::")), "{second}");
        eventually(&place, &reaches("web", &format!("[{second}]"), "web"));
        assert_eq!(place.value("one", "servicecidr kubernetes", "{.spec.cidrs[1]}"), format!("{prefix}:96::/112"));
        assert_eq!(place.value("one", "node node-0", "{.spec.podCIDRs[1]}"), format!("{prefix}:244::/120"));
    }
    set_policy("SingleStack").ok();
    assert_eq!(place.value("one", "service web", "{.spec.clusterIPs[*]}"), first);
    eventually(&place, "! kubectl get endpointslices | grep IPv6");
}
