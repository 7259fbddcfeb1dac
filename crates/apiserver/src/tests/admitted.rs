//! What admission adds and forbids, and eviction.

use stead_json::{Value, json};

use crate::fixture::{Server, pod};

const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/namespaces/default/services";

#[test]
fn id01_f02_pods_get_account_token_tolerations_and_priority() {
    let mut server = Server::new();
    let made = server.make(PODS, pod("a"));
    let spec = &made["spec"];
    assert_eq!((&spec["serviceAccountName"], &spec["priority"]), (&json!("default"), &json!(0)));
    let mount = &spec["containers"][0]["volumeMounts"][0];
    assert_eq!(mount["mountPath"], "/var/run/secrets/kubernetes.io/serviceaccount");
    assert_eq!(mount["name"], spec["volumes"][0]["name"]);
    let token = &spec["volumes"][0]["projected"]["sources"][0]["serviceAccountToken"];
    assert_eq!(token["expirationSeconds"], 3607);
    let tolerated: Vec<_> =
        spec["tolerations"].as_array().into_iter().flatten().map(|one| &one["tolerationSeconds"]).collect();
    assert_eq!(tolerated, [&json!(300), &json!(300)]);
    assert_eq!((&made["status"]["phase"], &made["status"]["qosClass"]), (&json!("Pending"), &json!("BestEffort")));

    let mut body = pod("b");
    body["spec"]["automountServiceAccountToken"] = json!(false);
    assert!(server.make(PODS, body)["spec"].get("volumes").is_none());
    let mut body = pod("c");
    body["spec"]["serviceAccountName"] = json!("none");
    assert_eq!(
        server.refused(&format!("POST {PODS}"), body),
        "403 Forbidden pods \"c\" is forbidden: error looking up service account default/none: serviceaccount \"none\" not found"
    );
    let mut body = pod("d");
    body["spec"]["priorityClassName"] = json!("none");
    assert_eq!(
        server.refused(&format!("POST {PODS}"), body),
        "403 Forbidden pods \"d\" is forbidden: no PriorityClass with name none was found"
    );
}

fn service(name: &str, spec: Value) -> Value {
    let mut body = json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}});
    for (field, value) in spec.as_object().into_iter().flatten() {
        body["spec"][field] = value.clone();
    }
    body
}

#[test]
fn n04_n05_services_get_addresses_and_ports_of_the_ranges() {
    let mut server = Server::new();
    let made = server.make(SERVICES, service("a", json!({})));
    let address = made["spec"]["clusterIP"].as_str().expect("an address").to_owned();
    assert!(address.starts_with("10.96."), "{address}");
    assert_eq!(made["spec"]["clusterIPs"], json!([address]));
    assert_eq!(
        server.refused(&format!("POST {SERVICES}"), service("b", json!({"clusterIP": address}))),
        format!(
            "422 Invalid Service \"b\" is invalid: spec.clusterIPs: Invalid value: [\"{address}\"]: failed to allocate IP {address}: provided IP is already allocated"
        )
    );
    assert!(
        server.refused(&format!("POST {SERVICES}"), service("b", json!({"clusterIP": "192.168.0.1"}))).ends_with(
            "the provided IP (192.168.0.1) is not in the valid range. The range of valid IPs is 10.96.0.0/16"
        )
    );
    for other in ["192.168.0.1", "10.96.0.77", "None"] {
        let refused = server.refused(&format!("PUT {SERVICES}/a"), service("a", json!({"clusterIP": other})));
        assert!(refused.ends_with(&format!("[\"{other}\"]: may not change once set")), "{refused}");
    }
    let headless = server.make(SERVICES, service("h", json!({"clusterIP": "None"})));
    assert_eq!(headless["spec"]["clusterIP"], "None");

    let made = server.make(SERVICES, service("n", json!({"type": "NodePort"})));
    let port = made["spec"]["ports"][0]["nodePort"].as_i64().expect("a port");
    assert!((30000..=32767).contains(&port));
    let asked = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]});
    assert!(
        server
            .refused(&format!("POST {SERVICES}"), service("m", asked))
            .ends_with(&format!("spec.ports[0].nodePort: Invalid value: {port}: provided port is already allocated"))
    );
    let low = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 80}]});
    assert!(
        server
            .refused(&format!("POST {SERVICES}"), service("m", low))
            .ends_with("provided port is not in the valid range. The range of valid ports is 30000-32767")
    );
    // A client that applies its own manifest again keeps what was given.
    let again = server.done(&format!("PUT {SERVICES}/n"), service("n", json!({"type": "NodePort"})));
    assert_eq!(again["spec"]["ports"][0]["nodePort"], port);
    let plain = server.done(&format!("PATCH:merge {SERVICES}/n"), json!({"spec": {"type": "ClusterIP"}}));
    assert!(plain["spec"]["ports"][0].get("nodePort").is_none());
}

#[test]
fn n04_services_get_addresses_of_ranges_that_users_added() {
    let mut server = Server::new();
    let ranges = "/apis/networking.k8s.io/v1/servicecidrs";
    let mut range = server.make(ranges, json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["203.0.113.0/24"]}}));
    let asks = |name: &str| service(name, json!({"clusterIP": "203.0.113.10"}));
    assert!(
        server.refused(&format!("POST {SERVICES}"), asks("early")).ends_with("The range of valid IPs is 10.96.0.0/16"),
        "it is not ready"
    );
    range["status"]["conditions"] = json!([{"type": "Ready", "status": "True", "reason": "", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    server.done(&format!("PUT {ranges}/more/status"), range);
    assert_eq!(server.make(SERVICES, asks("web"))["spec"]["clusterIP"], "203.0.113.10");
    let other = server.make(SERVICES, service("other", json!({})));
    assert!(other["spec"]["clusterIP"].as_str().is_some_and(|ip| ip.starts_with("10.96.")), "the cluster's own first");
    assert!(
        server
            .refused(&format!("POST {SERVICES}"), service("b", json!({"clusterIP": "192.0.2.1"})))
            .ends_with("The range of valid IPs is 10.96.0.0/16,203.0.113.0/24")
    );
}

#[test]
fn n05_a_node_port_belongs_to_one_service_whatever_the_protocol() {
    let mut server = Server::new();
    let port = |name: &str, port: u16, protocol: &str| json!({"name": name, "port": port, "protocol": protocol});
    let ports = json!([port("a", 53, "UDP"), port("b", 53, "TCP"), port("c", 80, "TCP")]);
    let made = server.make(SERVICES, service("dns", json!({"type": "NodePort", "ports": ports})));
    let given = |made: &Value| [0, 1, 2].map(|index: usize| made["spec"]["ports"][index]["nodePort"].as_i64());
    let [udp, tcp, other] = given(&made);
    assert!(udp.is_some() && udp == tcp && udp != other, "one for both protocols of a port: {made}");
    let asked = json!({"type": "NodePort", "ports": [{"port": 1, "protocol": "SCTP", "nodePort": udp}]});
    assert!(
        server
            .refused(&format!("POST {SERVICES}"), service("b", asked))
            .ends_with("provided port is already allocated")
    );
    // A port that is changed keeps its node port by its name.
    let mut changed = made;
    for (name, value) in [("port", json!(8053)), ("nodePort", Value::Null)] {
        changed["spec"]["ports"][1][name] = value;
    }
    let [_, after, _] = given(&server.done(&format!("PUT {SERVICES}/dns"), changed));
    assert!(after.is_some() && after != tcp, "it cannot keep what another port still has");

    // Without node ports of its own, a load balancer still has those that it asks for.
    let ports = json!([{"name": "a", "port": 80}, {"name": "b", "port": 81, "nodePort": 30999}]);
    let plain = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": ports});
    assert_eq!(given(&server.make(SERVICES, service("lb", plain))), [None, Some(30999), None]);
}

#[test]
fn n10_load_balancers_with_policy_local_get_a_port_for_health_checks() {
    let mut server = Server::new();
    let spec = |policy: &str| json!({"type": "LoadBalancer", "externalTrafficPolicy": policy});
    let port = |made: &Value| made["spec"]["healthCheckNodePort"].as_i64();
    assert_eq!(port(&server.make(SERVICES, service("plain", spec("Cluster")))), None);
    let made = server.make(SERVICES, service("web", spec("Local")));
    let given = port(&made).expect("a port");
    assert!((30000..=32767).contains(&given) && made["spec"]["ports"][0]["nodePort"] != given);
    let mut asks = spec("Local");
    asks["healthCheckNodePort"] = json!(given);
    assert_eq!(
        server.refused(&format!("POST {SERVICES}"), service("b", asks.clone())),
        format!(
            "500 InternalError Internal error occurred: failed to allocate requested HealthCheck NodePort {given}: provided port is already allocated"
        )
    );
    assert_eq!(port(&server.done(&format!("PUT {SERVICES}/web"), service("web", spec("Local")))), Some(given));
    asks["healthCheckNodePort"] = json!(30998);
    assert!(
        server
            .refused(&format!("PUT {SERVICES}/web"), service("web", asks.clone()))
            .ends_with("spec.healthCheckNodePort: Forbidden: field is immutable")
    );
    let patch = json!({"spec": {"externalTrafficPolicy": "Cluster"}});
    assert_eq!(port(&server.done(&format!("PATCH:merge {SERVICES}/web"), patch)), None);
    assert_eq!(port(&server.done(&format!("PUT {SERVICES}/web"), service("web", asks))), Some(30998));
}

#[test]
fn v03_v13_claims_get_the_default_class_and_protection() {
    let mut server = Server::new();
    let claims = "/api/v1/namespaces/default/persistentvolumeclaims";
    let claim = |name: &str| {
        json!({"metadata": {"name": name}, "spec": {"accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}}}})
    };
    assert!(server.make(claims, claim("a"))["spec"].get("storageClassName").is_none());
    let class = json!({"metadata": {"name": "std", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "x.example.com/y"});
    server.make("/apis/storage.k8s.io/v1/storageclasses", class);
    let made = server.make(claims, claim("b"));
    assert_eq!(made["spec"]["storageClassName"], "std");
    assert_eq!(made["metadata"]["finalizers"], json!(["kubernetes.io/pvc-protection"]));
    let mut none = claim("c");
    none["spec"]["storageClassName"] = json!("");
    assert_eq!(server.make(claims, none)["spec"]["storageClassName"], "");
}

fn budget(server: &mut Server, name: &str, allowed: i64) {
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    let body =
        json!({"metadata": {"name": name}, "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}});
    server.make(budgets, body);
    let status = json!({"status": {"observedGeneration": 1, "disruptionsAllowed": allowed, "currentHealthy": 2,
        "desiredHealthy": 1, "expectedPods": 2}});
    server.done(&format!("PATCH:merge {budgets}/{name}/status"), status);
}

fn run(server: &mut Server, name: &str) {
    server.make(PODS, pod(name));
    server.done(&format!("POST {PODS}/{name}/binding"), json!({"target": {"kind": "Node", "name": "n1"}}));
    let status = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    server.done(&format!("PATCH:merge {PODS}/{name}/status"), status);
}

#[test]
fn q06_q09_evictions_spend_the_budget() {
    let mut server = Server::new();
    for name in ["a", "b", "c"] {
        run(&mut server, name);
    }
    budget(&mut server, "one", 1);
    let eviction = |name: &str| json!({"metadata": {"name": name}});
    server.done(&format!("POST {PODS}/a/eviction"), eviction("a"));
    let going = server.get(&format!("{PODS}/a"));
    assert!(going["metadata"]["deletionTimestamp"].is_string());
    let conditions = going["status"]["conditions"].as_array().cloned().unwrap_or_default();
    assert!(conditions.iter().any(|one| one["type"] == "DisruptionTarget" && one["reason"] == "EvictionByEvictionAPI"));
    let (code, refused) = server.ask(&format!("POST {PODS}/b/eviction"), eviction("b"));
    assert_eq!((code, refused["reason"].as_str()), (429, Some("TooManyRequests")));
    assert_eq!(refused["message"], "Cannot evict pod as it would violate the pod's disruption budget.");
    assert_eq!(refused["details"]["causes"][0]["reason"], "DisruptionBudget");
    assert!(refused["details"]["retryAfterSeconds"].is_null(), "client-go would wait and repeat it");
    assert_eq!(
        refused["details"]["causes"][0]["message"],
        "The disruption budget one needs 1 healthy pods and has 2 currently"
    );
    budget(&mut server, "two", 1);
    let told = server.refused(&format!("POST {PODS}/c/eviction"), eviction("c"));
    assert!(told.contains("This pod has more than one PodDisruptionBudget"), "{told}");
    // a pod that has not started is not protected.
    server.make(PODS, pod("d"));
    server.done(&format!("POST {PODS}/d/eviction"), eviction("d"));
    assert_eq!(server.ask(&format!("GET {PODS}/d"), Value::Null).0, 404);
}

/// Found by the simulator: the budget was spent and the pod marked before the precondition failed, so the next pod of
/// that name counted as disrupted for two minutes.
#[test]
fn an_eviction_of_another_pod_of_that_name_spends_nothing() {
    let mut server = Server::new();
    run(&mut server, "a");
    budget(&mut server, "one", 1);
    let eviction =
        |preconditions: Value| json!({"metadata": {"name": "a"}, "deleteOptions": {"preconditions": preconditions}});
    let path = format!("POST {PODS}/a/eviction");
    assert_eq!(server.ask(&path, eviction(json!({"uid": "of-an-earlier-one"}))).0, 409);
    let budget = server.get("/apis/policy/v1/namespaces/default/poddisruptionbudgets/one");
    assert_eq!(budget["status"]["disruptionsAllowed"], 1);
    let pod = server.get(&format!("{PODS}/a"));
    assert_eq!(pod["status"]["conditions"].as_array().map(Vec::len), Some(1));
    let version = pod["metadata"]["resourceVersion"].clone();
    server.done(&path, eviction(json!({"resourceVersion": version})));
}

#[test]
fn an_update_that_does_not_say_what_was_filled_in_keeps_it() {
    let mut server = Server::new();
    let made = server.make("/api/v1/namespaces/default/pods", pod("p"));
    let mut sent = made.clone();
    let spec = sent["spec"].as_object_mut().expect("a map");
    for field in ["tolerations", "priority", "preemptionPolicy"] {
        assert!(spec.remove(field).is_some(), "{field}");
    }
    assert_eq!(server.done("PUT /api/v1/namespaces/default/pods/p", sent)["spec"], made["spec"]);
}
