//! Traffic that needs the cluster's rules or its API: TCP, TLS and UDP, authentication servers, and users with
//! OpenSSL's certificates.

use std::process::Stdio;

use crate::cluster::{Cluster, repository};

const P521: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes";
const AGENT: &str = "
apiVersion: v1
kind: Pod
metadata: {name: agent}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - {name: a, image: 'stead.local/demo:1', args: [counter, --dir, /tmp], ports: [{containerPort: 8125, hostPort: 8125, protocol: UDP}]}
";

#[test]
fn streams_and_sessions_reach_their_servers() {
    let cluster = Cluster::up("traffic");
    cluster
        .sh(&format!(
            "openssl req -x509 -newkey rsa:1024 -nodes -subj /CN=weak -keyout key -out crt &&
            kubectl create secret tls weak --cert crt --key key &&
            openssl req -x509 {P521} -subj /CN=own -keyout key -out crt &&
            kubectl create secret tls own --cert crt --key key"
        ))
        .ok();
    let script = repository().join("crates/stead/tests/system/traffic.py");
    let mut servers = cluster
        .shell(&format!("python3 {} {} 2>servers.log", script.display(), node(&cluster)))
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    cluster.apply(&include_str!("traffic.yaml").replace("NODE", &node(&cluster)));
    cluster.tells(&[
        ("gateway", a_gateway_passes_streams),
        ("ports", ports_are_served_without_an_ingress),
        ("authentication", other_servers_are_asked),
        ("host port", a_sender_reaches_each_new_pod),
        ("users", users_have_certificates_of_openssl),
    ]);
    assert!(servers.wait().unwrap().success());
}

fn node(cluster: &Cluster) -> String {
    cluster.stead("ip").ok().trim().into()
}

fn echoes(cluster: &Cluster, address: &str) {
    cluster.eventually(&format!(
        "bash -c 'exec 3<>/dev/udp/{address}/7000; echo ping >&3; timeout 1 head -n1 <&3' | grep PING"
    ));
}

fn a_gateway_passes_streams(cluster: &Cluster) {
    cluster.wait("gateway/data", "condition=Programmed");
    let address = cluster.value("gateway data", "{.status.addresses[0].value}");
    for (url, pod) in [
        ("http://a:7000", "db-1"),
        ("https://db-0.example.com:5432", "db-0"),
        ("https://db-1.example.com:5432", "db-1"),
    ] {
        let ask = format!("curl -sk -m5 --connect-to ::{address}: {url}");
        cluster.eventually(&ask);
        (0..4).for_each(|_| drop(cluster.sh(&ask).says(pod)));
    }
    echoes(cluster, &address);
    cluster.eventually(&format!(
        "openssl s_client -starttls postgres -connect {address}:5432 -servername sql.test | grep 'subject=.*own'"
    ));
    let weak = cluster.value("gateway data", "{.status.listeners[4].conditions[3]}");
    assert!(["Programmed", "False", "has 1024 bits"].iter().all(|part| weak.contains(part)), "{weak}");
}

fn ports_are_served_without_an_ingress(cluster: &Cluster) {
    cluster.kubectl("create namespace ingress-nginx").ok();
    for (name, entry) in [
        ("tcp-services", "7000=default/db:8080"),
        ("udp-services", "7000=default/beside:9000"),
        ("ingress-nginx-controller", "lua-shared-dicts=a"),
    ] {
        cluster.kubectl(&format!("-n ingress-nginx create configmap {name} --from-literal {entry}")).ok();
    }
    cluster.eventually(&format!("curl -s -m5 {}:7000 | grep db-", node(cluster)));
    echoes(cluster, &node(cluster));
    cluster.eventually("kubectl -n ingress-nginx get events | grep 'Stead has no Lua'");
}

fn other_servers_are_asked(cluster: &Cluster) {
    let create = |name: &str, more: &[&str]| {
        let url = format!("auth-url=http://beside.default.svc:9000/{name}");
        let annotations: String = more
            .iter()
            .chain([&&*url, &"auth-cache-key=$http_cookie"])
            .map(|one| format!(" --annotation 'nginx.ingress.kubernetes.io/{one}'"))
            .collect();
        cluster.kubectl(&format!("create ingress {name} --rule '{name}/*=db:8080' {annotations}")).ok();
        let ask = format!("curl -si -m5 --connect-to ::{}: http://{name}/", node(cluster));
        cluster.eventually(&format!("{ask} | grep '401 Unauthorized'"));
        // Two requests on one connection.
        cluster.sh(&format!("{ask} http://{name}/ -HCookie:ok -XGET -d body")).says("has counted")
    };
    let renewed = create(
        "renew",
        &["configuration-snippet=auth_request_set $user $upstream_http_x_user; add_header X-Is $user;"],
    );
    assert_eq!(["session=renewed", "x-is: reader"].map(|text| renewed.matches(text).count()), [2, 2], "{renewed}");
    create(
        "cached",
        &[
            "auth-snippet=proxy_set_header X-Own $http_cookie;",
            "mirror-target=http://beside.default.svc:9000/copy$request_uri",
        ],
    );
    cluster.eventually("grep '/copy/ None body' asked");
    let asked = cluster.sh("cat asked").ok();
    assert_eq!(["/renew", "/cached ok"].map(|text| asked.matches(text).count()), [3, 1], "{asked}");
    cluster.eventually(&format!("grep ' 401 ' {}/ingress.log", cluster.data().display()));
    cluster.stead("logs --ingress").says("TCP 200");
    let name = cluster.value("nodes", "{.items[0].metadata.name}");
    for path in ["/metrics".into(), format!("/api/v1/nodes/{name}/proxy/metrics/ingress")] {
        cluster.kubectl(&format!("get --raw {path}")).says("nginx_ingress_controller_requests{");
    }
}

fn a_sender_reaches_each_new_pod(cluster: &Cluster) {
    for _ in 0..2 {
        cluster.apply(AGENT);
        // Nothing listens, so the pod's kernel counts the datagrams as NoPorts.
        cluster.eventually("kubectl exec agent -- cat /proc/net/snmp | grep -E '^Udp: [0-9]+ [1-9]'");
        cluster.kubectl("delete pod agent").ok();
    }
}

fn users_have_certificates_of_openssl(cluster: &Cluster) {
    let (pki, server) = (
        cluster.data().join("pki").display().to_string(),
        cluster.kubectl("config view --minify -o jsonpath={..server}").ok(),
    );
    let whoami = format!(
        "kubectl --kubeconfig /dev/null -s {server} --certificate-authority {pki}/ca.crt --client-certificate user --client-key user.key auth whoami"
    );
    let sign_in = |key: &str| {
        cluster.sh(&format!(
            "openssl req -new {key} -subj /CN=student -keyout user.key -out user.csr &&
            openssl x509 -req -in user.csr -CA {pki}/ca.crt -CAkey {pki}/ca.key -out user && {whoami}"
        ))
    };
    sign_in("-newkey rsa:1024 -nodes").fails();
    cluster.stead("logs").says("has 1024 bits");
    sign_in(P521).says("student");
    cluster.apply(&format!(
        "---\n{{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {{name: user}},
        spec: {{request: {}, signerName: kubernetes.io/kube-apiserver-client, usages: [client auth]}}}}",
        cluster.sh("base64 -w0 user.csr").ok()
    ));
    cluster.kubectl("certificate approve user").ok();
    cluster.wait("csr/user", "jsonpath={.status.certificate}");
    cluster
        .sh(&format!("kubectl get csr user -o jsonpath={{.status.certificate}} | base64 -d > user && {whoami}"))
        .says("student");
}
