//! Ingresses: curl from this machine reaches pods by host name, and a cookie leads back to the same one.

use crate::cluster::Cluster;

const SHOP: &str = "
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shop}
spec:
  serviceName: shop
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: shop
        image: stead.local/demo:1
        args: [counter, --dir, /tmp]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  annotations:
    nginx.ingress.kubernetes.io/affinity: cookie
    nginx.ingress.kubernetes.io/session-cookie-name: route
spec:
  rules:
  - host: shop.example.com
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}
";

const CLASS: &str = "
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: nginx}
spec: {controller: k8s.io/ingress-nginx}
";

#[test]
fn requests_reach_pods_by_host_name() {
    let cluster = Cluster::up("ingress");
    cluster.apply(SHOP);
    cluster.wait("ingress/shop", "jsonpath={.status.loadBalancer.ingress[0].ip}");
    cluster.wait("statefulset/shop", "jsonpath={.status.readyReplicas}=3");
    cluster.kubectl("get ingress").says("shop nginx shop.example.com");
    cluster.tells(&[
        ("affinity", a_cookie_outlives_its_pod),
        ("https", https_is_served),
        ("authentication", another_server_is_asked),
        ("warnings", what_has_no_effect_is_told),
        ("classes", the_class_is_the_switch),
        ("neighbours", another_web_server_is_no_hindrance),
    ]);
}

/// `curl` to a host name at the address that the Ingress tells, asked again while the proxy learns of the newest
/// change.
fn curl(cluster: &Cluster, words: &str) -> String {
    let address = cluster.value("ingress shop", "{.status.loadBalancer.ingress[0].ip}");
    let at = format!("--resolve shop.example.com:80:{address} --resolve shop.example.com:443:{address}");
    cluster.sh(&format!("curl -sS --fail --retry 20 --retry-delay 1 --retry-all-errors {at} {words}")).ok()
}

fn pod_of(answer: &str) -> &str {
    answer.split(' ').next().expect("a pod tells its name")
}

fn a_cookie_outlives_its_pod(cluster: &Cluster) {
    let first = curl(cluster, "-c jar http://shop.example.com/");
    let home = pod_of(&first);
    for _ in 0..5 {
        assert_eq!(pod_of(&curl(cluster, "-b jar http://shop.example.com/")), home);
    }
    let address = |cluster: &Cluster| cluster.value(&format!("pod {home}"), "{.status.podIP}");
    let before = address(cluster);
    cluster.kubectl(&format!("delete pod {home}")).ok();
    cluster.wait(&format!("pod/{home}"), "condition=Ready");
    assert_ne!(address(cluster), before, "it is another pod of the same name");
    let is_back = |_: &u32| pod_of(&curl(cluster, "-b jar http://shop.example.com/")) == home;
    // The proxy follows the cluster, a moment behind what kubectl saw.
    assert!((0..50).any(|turn| is_back(&turn)), "the client does not come back to {home}");
    assert_eq!(pod_of(&curl(cluster, "-b jar http://shop.example.com/")), home);
}

fn https_is_served(cluster: &Cluster) {
    let answer = curl(cluster, "-k -w '%{http_version}' https://shop.example.com/");
    assert!(answer.contains("has counted") && answer.ends_with('2'), "{answer}");
    let address = cluster.value("ingress shop", "{.status.loadBalancer.ingress[0].ip}");
    cluster.sh(&format!("curl -s -o page -w '%{{http_code}}' http://{address}/")).says("404");
}

fn another_server_is_asked(cluster: &Cluster) {
    let address = cluster.value("ingress shop", "{.status.loadBalancer.ingress[0].ip}");
    let ask = format!("curl -s -o page -w '%{{http_code}}' -H 'Host: shop.example.com' http://{address}/");
    let answers = |url: &str, code: &str| {
        cluster.kubectl(&format!("annotate --overwrite ingress shop nginx.ingress.kubernetes.io/auth-url={url}")).ok();
        // The proxy learns of it a moment later.
        let wait = format!("for i in $(seq 100); do [ \"$({ask})\" = {code} ] && exit 0; sleep 0.1; done; exit 1");
        cluster.sh(&wait).ok();
    };
    // Nobody answers at the first, so that nobody is let in.
    answers("http://shop.default.svc.cluster.local:81/", "500");
    answers("http://shop.default.svc.cluster.local/", "200");
    cluster.kubectl("annotate ingress shop nginx.ingress.kubernetes.io/auth-url-").ok();
}

fn what_has_no_effect_is_told(cluster: &Cluster) {
    let told = cluster.kubectl("annotate ingress shop nginx.ingress.kubernetes.io/load-balancer=x");
    let text = "annotation \"nginx.ingress.kubernetes.io/load-balancer\" is not supported; it has no effect";
    assert!(told.code == 0 && told.err.contains(&format!("Warning: {text}")), "{told}");
    cluster.kubectl("describe ingress shop").says(text);
}

fn the_class_is_the_switch(cluster: &Cluster) {
    let address = cluster.value("ingress shop", "{.status.loadBalancer.ingress[0].ip}");
    cluster.kubectl("delete ingressclass nginx").ok();
    assert_eq!(cluster.value("ingress shop", "{.status.loadBalancer.ingress}"), "");
    let closed = cluster
        .sh(&format!("for i in $(seq 100); do curl -s -o page http://{address}/ || exit 0; sleep 0.1; done; exit 1"));
    assert_eq!(closed.code, 0, "nobody listens without an Ingress to serve\n{closed}");
}

/// A web server of the machine has port 80 already, as one that listens on all addresses does.
fn another_web_server_is_no_hindrance(cluster: &Cluster) {
    let address = cluster.value("endpointslice kubernetes", "{.endpoints[0].addresses[0]}");
    let _other = std::net::TcpListener::bind((address.as_str(), 80)).expect("nobody listens there any more");
    cluster.apply(CLASS);
    cluster.wait("ingress/shop", "jsonpath={.status.loadBalancer.ingress[0].ip}");
    let answer = curl(cluster, "--max-time 2 http://shop.example.com/");
    assert!(answer.contains("has counted"), "{answer}");
}
