//! A real Prometheus with the usual jobs. The series and labels are those that kubernetes-mixin's dashboards and alerts
//! select.

use serde_json::json;

use crate::sets;

const OF_CONTAINER: &str = "cpu_usage_seconds_total cpu_cfs_periods_total cpu_cfs_throttled_periods_total memory_working_set_bytes \
    memory_usage_bytes memory_rss memory_cache memory_swap";
const OF_NETWORK: &str =
    "receive_bytes receive_packets receive_packets_dropped transmit_bytes transmit_packets transmit_packets_dropped";
const OF_CLAIM: &str = "available_bytes capacity_bytes used_bytes inodes inodes_free inodes_used";
const OF_KUBELET: &str = "kubelet_node_name kubelet_running_pods kubelet_running_containers kubelet_runtime_operations_total \
    kubelet_runtime_operations_errors_total kubelet_runtime_operations_duration_seconds_bucket storage_operation_duration_seconds_count \
    storage_operation_errors_total kubernetes_build_info process_cpu_seconds_total process_resident_memory_bytes";
const OF_API_SERVER: &str =
    "apiserver_request_total apiserver_request_sli_duration_seconds_bucket workqueue_depth workqueue_adds_total";

#[test]
fn prometheus_gets_what_dashboards_ask_for() {
    // That of Debian cannot discover nodes.
    let program = crate::conda::program("prometheus", "prometheus");
    let cluster = &sets::cluster("prometheus", 2);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "200m"}});
    set["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["true"]}, "periodSeconds": 2, "timeoutSeconds": 20});
    sets::roll_out(cluster, &set);
    cluster.sh("kubectl exec db-0 -- dd if=/dev/zero of=/data/large bs=1M count=8 conv=fsync && kubectl create token default > token \
        && kubectl create clusterrole scrape --verb get --resource nodes/metrics --non-resource-url /metrics \
        && kubectl create clusterrolebinding scrape --clusterrole scrape --serviceaccount default:default").ok();
    let job = |(name, role, path)| {
        json!({"job_name": name, "scheme": "https", "metrics_path": path, "bearer_token_file": "token",
            "tls_config": {"ca_file": "data/pki/ca.crt"}, "kubernetes_sd_configs": [{"role": role, "kubeconfig_file": cluster.kubeconfig()}]})
    };
    let jobs = [
        ("apiserver", "endpoints", "/metrics"),
        ("kubelet", "node", "/metrics"),
        ("cadvisor", "node", "/metrics/cadvisor"),
        ("probes", "node", "/metrics/probes"),
    ];
    cluster
        .feed(
            "cat > prometheus.yaml",
            &json!({"global": {"scrape_interval": "2s"}, "scrape_configs": jobs.map(job)}).to_string(),
        )
        .ok();
    let address = format!("10.{}.128.1:19090", cluster.network);
    let serve = format!(
        "exec {program} --config.file prometheus.yaml --storage.tsdb.path series --web.listen-address {address} > prometheus.log 2>&1"
    );
    let mut prometheus = cluster.shell(&serve).spawn().unwrap();
    let has = |query: &str| {
        cluster.eventually(&format!(
            "curl -s --noproxy '*' {address}/api/v1/query --data-urlencode 'query={query}' | grep value"
        ))
    };
    has("count(up == 1) == 7");
    for (names, query) in [
        (OF_CONTAINER, r#"container_NAME{job="cadvisor", namespace="default", pod="db-0", container!="", image!=""}"#),
        (OF_NETWORK, r#"rate(container_network_NAME_total{job="cadvisor", namespace="default", pod="db-0"}[1m])"#),
        (
            OF_CLAIM,
            r#"kubelet_volume_stats_NAME{job="kubelet", namespace="default", persistentvolumeclaim="data-db-0"}"#,
        ),
        (OF_KUBELET, r#"NAME{job="kubelet"}"#),
        (OF_API_SERVER, r#"NAME{job="apiserver"} unless on () NAME{job="kubelet"}"#),
    ] {
        names.split(' ').for_each(|name| has(&query.replace("NAME", name)));
    }
    has("count(floor(kubelet_volume_stats_used_bytes / 2^20) == 8) == 1");
    has(r#"rate(prober_probe_total{pod="db-0", probe_type="Readiness", result="successful"}[1m]) > 0"#);
    has("max(aggregator_unavailable_apiservice) == 0");
    cluster.sh(&format!("kill {}", prometheus.id())).ok();
    prometheus.wait().unwrap();
}
