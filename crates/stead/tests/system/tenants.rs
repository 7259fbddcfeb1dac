//! A user with the role `edit` in one namespace, on a server with etcd in a network of its own.

use crate::cluster::Cluster;
use crate::images;
use crate::rack::{Rack, address};

const AS: &str = "kubectl --as tenant";
const NGINX: &str = "nginx.ingress.kubernetes.io";

/// CGI programs: `env` shows the request, `auth` lets in the cookie `ok`, and `shop` sets two cookies and shows those
/// that come back.
const WEB: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data:
  env: |
    #!/bin/sh
    printf 'Content-Type: text/plain\r\n\r\n'; env
  auth: |
    #!/bin/sh
    case "$HTTP_COOKIE $HTTP_X_FORWARDED_URI$HTTP_X_ORIGINAL_URL" in ok*|*/public*) s=200;; *) s=401;; esac
    printf "HTTP/1.0 $s Status\r\nX-User: guest\r\n\r\n"
  shop: |
    #!/bin/sh
    printf 'Content-Type: text/html\r\nCache-Control: no-store\r\nSet-Cookie: cart=1\r\nSet-Cookie: user=2\r\n\r\n'
    [ -n "$QUERY_STRING" ] && exec echo "visit $(hostname) $HTTP_COOKIE"
    echo '<body><script>document.write(performance.getEntries()[0].nextHopProtocol + " in use\n");
    for (let n = 0; n < 8; n++) { const get = new XMLHttpRequest(); get.open("GET", "?" + n, false); get.send(); document.write(get.response) }</script>'
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      volumes: [{name: web, configMap: {name: web, defaultMode: 0755}}]
      containers:
      - {name: web, image: 'box:1', command: [httpd, -f, -h, /www], volumeMounts: [{name: web, mountPath: /www/cgi-bin}]}
"#;

const PORTS: &str = "
apiVersion: v1
kind: Service
metadata: {name: balancer}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{name: etcd, port: 2379, targetPort: 80}, {name: free, port: 81, targetPort: 80}]
---
apiVersion: v1
kind: Service
metadata: {name: external}
spec: {selector: {app: web}, externalIPs: [192.168.1.1], ports: [{port: 6443, targetPort: 80}]}
---
apiVersion: v1
kind: Pod
metadata: {name: ports}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: box:1
    command: [sleep, '999']
    ports: [{containerPort: 80, hostPort: 6443}, {containerPort: 80, hostPort: 8472, protocol: UDP}]
";

const GATEWAY: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: gate}
spec: {gatewayClassName: stead, listeners: [{name: http, port: 2380, protocol: HTTP}]}
";

#[test]
fn a_tenant_stays_in_its_namespace() {
    let rack = Rack::new("tenants", 1, "");
    let (cluster, up) =
        (&rack.cluster, rack.up("a", &format!("{} --listen-address {}", rack.etcd_flags(), address("a"))));
    cluster.sh(&up).ok();
    let image = images::archive(&cluster.dir, &images::busybox("box:1"));
    cluster.sh(&format!("stead image load {} --data-dir a", image.display())).ok();
    cluster.kubectl("create rolebinding tenant --clusterrole edit --user tenant").ok();
    apply(cluster, WEB);
    cluster.wait("sts/web", "jsonpath={.status.readyReplicas}=2");
    cluster.tells(&[
        ("volumes", a_foreign_volume_is_no_source),
        ("names", names_do_not_lead_into_the_machine),
        ("authentication", the_pod_gets_what_authentication_has_seen),
        ("closed", a_protection_that_cannot_be_applied_closes_its_path),
        ("browser", a_browser_keeps_its_pod_and_its_cookies_over_https),
        ("ports", the_ports_of_the_cluster_cannot_be_taken),
    ]);
    cluster
        .sh(&format!("on a stead down --keep-containers --data-dir a && {up} && kubectl delete service balancer"))
        .ok();
}

fn apply(cluster: &Cluster, manifest: &str) {
    cluster.feed(&format!("{AS} apply -f -"), manifest).ok();
}

fn ingress(cluster: &Cluster, name: &str, rule: &str, annotations: &[&str]) {
    let flags: Vec<String> = annotations.iter().map(|one| format!("--annotation '{NGINX}/{one}'")).collect();
    cluster.sh(&format!("{AS} create ingress {name} --rule '{rule}' {}", flags.join(" "))).ok();
}

/// A request from another machine.
fn curl(words: &str) -> String {
    format!("on d curl -s -m 10 --noproxy '*' --path-as-is --connect-to ::{}: {words}", address("a"))
}

#[track_caller]
fn answers(cluster: &Cluster, words: &str, status: u16) {
    cluster.eventually(&format!("{} -o /dev/null -w '%{{http_code}} ' | tee /dev/stderr | grep {status}", curl(words)));
}

fn a_foreign_volume_is_no_source(cluster: &Cluster) {
    let claim = |metadata: &str, more: &str| {
        let spec = format!("accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}, {more}");
        format!("apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{{metadata}}}\nspec: {{{spec}}}")
    };
    let node = format!(
        "annotations: {{volume.kubernetes.io/selected-node: '{}'}}",
        cluster.value("pod web-0", "{.spec.nodeName}")
    );
    cluster.apply(&claim(&format!("name: data, namespace: kube-system, {node}"), ""));
    cluster.wait("-n kube-system pvc/data", "jsonpath={.status.phase}=Bound");
    let volume = cluster.value("-n kube-system pvc/data", "volumeName: {.spec.volumeName}");
    apply(cluster, &claim("name: data, annotations: {pv.kubernetes.io/bind-completed: 'yes'}", &volume));
    apply(cluster, &claim(&format!("name: copy, {node}"), "dataSource: {kind: PersistentVolumeClaim, name: data}"));
    cluster.apply("apiVersion: snapshot.storage.k8s.io/v1\nkind: VolumeSnapshot\nmetadata: {name: data}\nspec: {source: {persistentVolumeClaimName: data}}");
    cluster.wait("pvc/data", "jsonpath={.status.phase}=Lost");
    cluster.wait("volumesnapshot/data", "jsonpath={.status.error.message}");
    cluster.eventually("kubectl events --for pvc/copy | grep ProvisioningFailed");
    assert_eq!(cluster.kubectl("get pv,volumesnapshotcontent -o name").ok().lines().count(), 1);
}

fn names_do_not_lead_into_the_machine(cluster: &Cluster) {
    cluster.sh("on a stead addons enable registry --data-dir a").ok();
    cluster.eventually("on a curl -sf --noproxy '*' http://127.0.0.1:5000/v2/");
    let pod = cluster.value("pod web-0", "{.status.podIP}");
    for (name, host, port, statuses) in [
        ("pod", &*pod, 80, [200, 200]),
        ("registry", "localhost", 5000, [503, 500]),
        ("peers", &address("a"), 2380, [503, 500]),
    ] {
        let path = match name {
            "pod" => "/cgi-bin/env",
            "registry" => "/v2/",
            _ => "/version",
        };
        cluster.sh(&format!("{AS} create service externalname {name} --external-name {host} --tcp {port}")).ok();
        ingress(cluster, name, &format!("{name}.test/*={name}:{port}"), &[]);
        ingress(
            cluster,
            &format!("{name}-auth"),
            &format!("auth.{name}.test/*=web:80"),
            &[&format!("auth-url=http://{host}:{port}{path}")],
        );
        answers(cluster, &format!("http://{name}.test{path}"), statuses[0]);
        answers(cluster, &format!("http://auth.{name}.test/cgi-bin/env"), statuses[1]);
    }
    for port in ["", ":5000"] {
        cluster.sh(&format!("{AS} get --raw /api/v1/namespaces/default/services/registry{port}/proxy/v2/")).fails();
    }
}

fn the_pod_gets_what_authentication_has_seen(cluster: &Cluster) {
    ingress(
        cluster,
        "login",
        "login.test/*=web:80",
        &["auth-url=http://web.default.svc/cgi-bin/auth", "auth-response-headers=X-User"],
    );
    let page = "http://login.test/cgi-bin/env";
    answers(cluster, page, 401);
    answers(cluster, "http://login.test/public/../cgi-bin/env", 401);
    answers(cluster, &format!("{page} -H 'X-Forwarded-Uri: /public'"), 401);
    answers(cluster, &format!("{page} -H 'Host: login.test:80/public?'"), 400);
    let forged = "-H 'X-User: forged' -H 'X_User: forged' -H 'X-Original-URL: /forged' -H 'Connection: X-User'";
    let seen = cluster.sh(&curl(&format!("{page} -H 'Cookie: ok' {forged}"))).says("HTTP_X_USER=guest");
    assert!(!seen.contains("forged"), "{seen}");
}

fn a_protection_that_cannot_be_applied_closes_its_path(cluster: &Cluster) {
    ingress(cluster, "open", "closed.test/*=web:80", &[]);
    answers(cluster, "http://closed.test/cgi-bin/env", 200);
    ingress(cluster, "closed", "closed.test/cgi-bin*=web:80", &["configuration-snippet=auth_request /a;"]);
    answers(cluster, "http://closed.test/cgi-bin/env", 503);
    cluster.event("auth_request /a\" is not supported; all requests are refused");
}

fn a_browser_keeps_its_pod_and_its_cookies_over_https(cluster: &Cluster) {
    ingress(cluster, "shop", "shop.test/*=web:80,tls", &["affinity=cookie", "session-cookie-name=route"]);
    answers(cluster, "-k https://shop.test/cgi-bin/shop", 200);
    let flags =
        "--headless --no-sandbox --no-proxy-server --ignore-certificate-errors --user-data-dir=browser --dump-dom";
    let names = format!("--host-resolver-rules='MAP shop.test {}, MAP * ~NOTFOUND'", address("a"));
    let page = cluster.sh(&format!("on d chromium {flags} {names} http://shop.test/cgi-bin/shop")).says("h2 in use");
    let visits: Vec<&str> = page.lines().filter(|line| line.starts_with("visit web-")).collect();
    assert!(visits.len() == 8 && visits.iter().all(|visit| *visit == visits[0]), "{page}");
    assert!(["cart=1", "user=2", "route="].iter().all(|cookie| visits[0].contains(cookie)), "{page}");
}

fn the_ports_of_the_cluster_cannot_be_taken(cluster: &Cluster) {
    apply(cluster, PORTS);
    cluster.apply(GATEWAY);
    let api = cluster.value("service kubernetes", "{.spec.clusterIP}");
    cluster.sh(&format!("{AS} expose service web --name imitation --port 443 --external-ip {api}")).ok();
    for (object, needed_for) in [
        ("service/balancer", "etcd"),
        ("service/external", "the API"),
        ("service/imitation", "cluster IPs"),
        ("pod/ports", "the API"),
        ("pod/ports", "the tunnels"),
        ("gateway/gate", "etcd"),
    ] {
        cluster.eventually(&format!("kubectl get events | grep 'PortReserved *{object} .* reserved for {needed_for}'"));
    }
    answers(cluster, "http://balancer.test:81/cgi-bin/env", 200);
    cluster.sh(&curl("http://etcd.test:2380/version")).says("etcdserver");
    let balancer = cluster.value("service balancer", "{.status.loadBalancer.ingress[0].ip}");
    cluster.sh(&format!("on a curl -sf --noproxy '*' http://{balancer}:2379/cgi-bin/env")).ok();
}
