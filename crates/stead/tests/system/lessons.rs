//! What lessons have their readers do beside manifests: a shell in a pod, a registry to push to, a pause, and a look
//! from another machine.

use serde_json::Value;

use crate::cluster::Cluster;
use crate::images;

const COUNTER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: counter, labels: {app: counter}}
spec:
  terminationGracePeriodSeconds: 5
  containers:
  - name: counter
    image: stead.local/demo:1
    args: [counter, --dir, /tmp]
    ports: [{containerPort: 8080}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, failureThreshold: 1, timeoutSeconds: 1}
    livenessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, failureThreshold: 3, timeoutSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: visits}
spec: {type: LoadBalancer, selector: {app: counter}, ports: [{port: 8081, targetPort: 8080}]}
";

#[test]
fn a_pod_has_a_shell() {
    let cluster = Cluster::up("shell");
    cluster.apply(COUNTER);
    cluster.wait("pod/counter", "condition=Ready");
    let typed = "cd /tmp\necho $((6 * 7)) > answer\nfor i in 1 2; do\n  cat answer\ndone\nexit 3\n";
    let piped = cluster.feed("kubectl exec -i counter -- sh", typed);
    assert_eq!((piped.out.as_str(), piped.code), ("42\n42\n", 3), "{piped}");
    // Somebody types, corrects the line, and goes back to it.
    let terminal = "touch said; seen() { until [ $(grep -c \"$1\" said) = $2 ]; do sleep 0.1; done; }; \
        (seen '/ # ' 1; printf 'echo wrong\\025echo deep\\r\\033[A\\r'; seen '^deep' 2; printf '\\004') \
        | script -qfec 'kubectl exec -it counter -- sh' said";
    let said = cluster.sh(terminal).ok();
    assert_eq!(said.matches("\ndeep\r").count(), 2, "{said:?}");
    assert!(said.contains("/ # ") && !said.contains("\nwrong"), "{said:?}");

    let script = "id -u; ls -d /tmp; ps | grep -c '^ *1 '; nslookup visits | grep -c Address:; df / | wc -l; \
                  until wget -qO /tmp/got http://visits:8081/; do sleep 0.1; done; cut -d' ' -f2- /tmp/got; curl -s -o /dev/null -w '%{http_code}' localhost:8080";
    let said = cluster.kubectl(&format!("exec counter -- sh -c \"{}\"", script.replace('"', "\\\""))).ok();
    assert_eq!(said, "0\n/tmp\n1\n2\n2\nhas counted 1\n200");
    cluster
        .sh("mkdir -p out && echo text > out/file && kubectl cp out counter:/tmp/in && kubectl cp counter:/tmp/in back")
        .ok();
    assert_eq!(cluster.sh("cat back/file").ok(), "text\n");
    cluster.kubectl("exec counter -- ping -c 1 localhost").says("1 packets received");
    let told = cluster.kubectl("exec counter -- sh -c 'trap \"echo told\" TERM; kill $$; echo after'").ok();
    assert_eq!(told, "told\nafter\n");
    let missing = cluster.kubectl("exec counter -- sh -c 'nonsense; exit $?'");
    assert!(missing.code == 127 && missing.err.contains("sh: nonsense: not found"), "{missing}");
}

#[test]
fn images_are_pushed_to_the_clusters_registry() {
    let cluster = Cluster::up("push");
    let told = cluster.stead("addons enable registry").says("* The 'registry' addon is enabled");
    let port = told.split("localhost:").nth(1).and_then(|rest| rest.split('/').next()).expect("it names the port");
    let name = format!("localhost:{port}/shop/tools:1");
    let archive = images::archive(&cluster.dir, &images::busybox("tools:1"));
    let copy = format!("skopeo copy --dest-tls-verify=false docker-archive:{} docker://{name}", archive.display());
    cluster.sh(&copy).ok();
    let run = |pod: &str| format!("run {pod} --image {name} --command -- sleep 3600");
    cluster.kubectl(&run("one")).ok();
    cluster.wait("pod/one", "condition=Ready");

    cluster.stead("down --keep-containers").ok();
    cluster.start("").ok();
    let listed: Value = serde_json::from_str(&cluster.stead("addons list -o json").ok()).expect("it is JSON");
    assert_eq!(listed["registry"]["Status"], "enabled");
    let tags = format!(
        "for i in $(seq 50); do curl -sf localhost:{port}/v2/shop/tools/tags/list && exit; sleep 0.1; done; exit 1"
    );
    assert_eq!(cluster.sh(&tags).ok(), r#"{"name":"shop/tools","tags":["1"]}"#);
    cluster.sh(&format!("skopeo delete --tls-verify=false docker://{name}")).ok();
    let gone = cluster.sh(&format!("skopeo inspect --tls-verify=false docker://{name}")).fails();
    assert!(gone.contains("manifest unknown"), "{gone}");
    cluster.stead("addons disable registry").says("* The 'registry' addon is disabled");
    cluster.sh(&format!("while curl -s localhost:{port}/v2/; do sleep 0.1; done")).ok();
}

#[test]
fn paused_pods_stand_still_and_live_on() {
    let cluster = Cluster::up("pause");
    cluster.apply(COUNTER);
    cluster.wait("pod/counter", "condition=Ready");
    cluster.stead("pause").says("* Paused 0 containers in: kube-system, kubernetes-dashboard, istio-operator");
    cluster.stead("pause -A").says("* Paused 1 containers");
    cluster.stead("status").says("paused 1 containers in: default");
    let refused = cluster.kubectl("exec counter -- true").fails();
    assert!(refused.contains("cannot exec in a paused container"), "{refused}");
    cluster.stead("down --keep-containers").ok();
    cluster.start("").ok();
    cluster.stead("status").says("paused 1 containers in: default");
    // Longer than the probes would wait.
    cluster.sh("sleep 8").ok();
    assert_eq!(cluster.value("pod counter", "{.status.containerStatuses[0].restartCount}"), "0");
    cluster.kubectl("get nodes").says(" Ready ");
    cluster.stead("unpause -n default").says("* Unpaused 1 containers in: default");
    cluster.kubectl("exec counter -- wget -qO- http://localhost:8080/").says("counter has counted 1");
    cluster.stead("pause -n default").says("* Paused 1 containers in: default");
    cluster.kubectl("delete pod counter --timeout 30s").says("deleted");
}

#[test]
fn other_machines_are_let_in_where_the_user_wants() {
    let cluster = Cluster::new("outside");
    let other = Machine::new(&cluster);
    let inside = "stead up --listen-address ";
    assert!(cluster.sh(&format!("{inside}0.0.0.0 {}", cluster.flags())).fails().contains("that is no address"));
    cluster.start(&format!("--listen-address {}", other.here)).ok();
    cluster.apply(COUNTER);
    cluster.wait("pod/counter", "condition=Ready");
    cluster.kubectl("create ingress counter --rule 'shop.example/*=visits:8081'").ok();
    for url in ["-H 'Host: shop.example' http://HERE/", "http://HERE:8081/"] {
        let get = format!("ip netns exec {} curl -s --max-time 2 {}", other.name, url.replace("HERE", &other.here));
        cluster.sh(&format!("for i in $(seq 50); do {get} | grep counted && exit; sleep 0.1; done; exit 1")).ok();
    }
}

/// Another machine with a cable to this one: a network namespace.
struct Machine<'a> {
    cluster: &'a Cluster,
    name: String,
    /// This machine's address on the cable.
    here: String,
}

impl Machine<'_> {
    fn new(cluster: &Cluster) -> Machine<'_> {
        let (name, link) = (format!("stead-test-{}", cluster.network), format!("sttest{}", cluster.network));
        // A range for examples; each test has four addresses of it.
        let first = cluster.network % 64 * 4;
        let (here, there) = (format!("192.0.2.{}", first + 1), format!("192.0.2.{}", first + 2));
        let machine = Machine { cluster, name: name.clone(), here: here.clone() };
        let commands = format!(
            "ip netns add {name} && ip link add {link} type veth peer name eth0 netns {name} && ip addr add {here}/30 dev {link} && \
             ip link set {link} up && ip -n {name} addr add {there}/30 dev eth0 && ip -n {name} link set eth0 up"
        );
        cluster.sh(&commands).ok();
        machine
    }
}

impl Drop for Machine<'_> {
    fn drop(&mut self) {
        // Its end of the cable goes with it.
        self.cluster.sh(&format!("ip netns delete {}", self.name));
    }
}
