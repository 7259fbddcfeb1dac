//! Gateways: nothing has to be installed, curl from this machine reaches the pods, and a chart's own definitions take
//! no harm.

use crate::cluster::Cluster;

const SHOP: &str = "
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shop}
spec:
  serviceName: shop
  replicas: 2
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
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: example
  listeners: [{name: http, protocol: HTTP, port: 8000}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: web}]
  hostnames: [shop.example.com]
  rules:
  - matches: [{path: {type: PathPrefix, value: /sticky}}]
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]
    sessionPersistence: {sessionName: pod}
    backendRefs: [{name: shop, port: 8080}]
  - matches: [{path: {type: Exact, value: /old}}]
    filters: [{type: RequestRedirect, requestRedirect: {hostname: new.example.com, statusCode: 301}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: others}
spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: shop, port: 8080}]}]}
";

/// What a chart brings that installs the Gateway API: a definition of a kind that is there already.
const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gateways.gateway.networking.k8s.io
  annotations: {api-approved.kubernetes.io: 'https://github.com/kubernetes-sigs/gateway-api/pull/1'}
spec:
  group: gateway.networking.k8s.io
  scope: Namespaced
  names: {kind: Gateway, listKind: GatewayList, plural: gateways, singular: gateway}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";

#[test]
fn gateways_lead_to_pods() {
    let cluster = Cluster::up("gateway");
    cluster.wait("gatewayclass/example", "condition=Accepted");
    cluster.apply(SHOP);
    cluster.wait("gateway/web", "condition=Programmed");
    cluster.wait("statefulset/shop", "jsonpath={.status.readyReplicas}=2");
    cluster.kubectl("get gateway").says("web example 10.");
    cluster.kubectl("get httproute").says("shop [\"shop.example.com\"]");
    assert_eq!(cluster.value("gateway web", "{.status.listeners[0].attachedRoutes}"), "2");
    cluster.tells(&[
        ("sessions", a_cookie_leads_back),
        ("redirects", clients_are_led_elsewhere),
        ("pods", pods_reach_it),
        ("certificates", an_unusable_certificate_gets_an_event),
        ("definitions", an_installed_definition_takes_no_harm),
    ]);
}

/// `curl` to a path of the shop, asked again while the proxy learns of the newest change.
fn curl(cluster: &Cluster, path: &str, words: &str) -> String {
    let address = cluster.value("gateway web", "{.status.addresses[0].value}");
    let at = format!("--resolve shop.example.com:8000:{address}");
    let url = format!("http://shop.example.com:8000{path}");
    cluster.sh(&format!("curl -sS --fail --retry 20 --retry-delay 1 --retry-all-errors {at} {words} {url}")).ok()
}

fn a_cookie_leads_back(cluster: &Cluster) {
    let pod = |answer: String| answer.split(' ').next().map(str::to_owned).expect("a pod tells its name");
    let home = pod(curl(cluster, "/sticky", "-c jar"));
    for _ in 0..5 {
        assert_eq!(pod(curl(cluster, "/sticky", "-b jar")), home);
    }
}

fn clients_are_led_elsewhere(cluster: &Cluster) {
    let answer = curl(cluster, "/old", "-o page -w '%{http_code} %{redirect_url}'");
    assert_eq!(answer.trim(), "301 http://new.example.com:8000/old");
}

fn pods_reach_it(cluster: &Cluster) {
    let address = cluster.value("gateway web", "{.status.addresses[0].value}");
    cluster.kubectl(&format!("exec shop-0 -- /stead demo get http://{address}:8000/")).says("has counted");
}

fn an_installed_definition_takes_no_harm(cluster: &Cluster) {
    cluster.apply(DEFINITION);
    cluster.wait("crd/gateways.gateway.networking.k8s.io", "condition=Established");
    cluster.kubectl("annotate gateway web seen=true").ok();
    assert!(curl(cluster, "/sticky", "").contains("has counted"));
    cluster.kubectl("delete crd gateways.gateway.networking.k8s.io").ok();
    // The built-in kind is back, without the objects of the definition.
    cluster.apply(SHOP);
    cluster.wait("gateway/web", "condition=Programmed");
    assert!(curl(cluster, "/sticky", "").contains("has counted"));
}

fn an_unusable_certificate_gets_an_event(cluster: &Cluster) {
    cluster.apply(
        "
apiVersion: v1
kind: Secret
metadata: {name: broken}
stringData: {tls.crt: none, tls.key: none}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: broken}
spec:
  gatewayClassName: example
  listeners: [{name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: broken}]}}]
",
    );
    cluster.eventually("kubectl get events --field-selector=reason=BadCertificate | grep secret/broken");
    cluster.kubectl("delete gateway broken").says("deleted");
}
