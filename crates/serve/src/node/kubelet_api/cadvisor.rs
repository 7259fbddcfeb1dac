//! `/metrics/cadvisor`: what each container uses, with cAdvisor's names and labels.

use stead_host::Host;
use stead_host::usage::Usage;
use stead_io::prometheus::{Labels, Samples, labels};
use stead_json::Value;

use super::measure::{usage_of_node, usage_of_pods};
use crate::Server;

/// Columns of `/proc/net/dev`, for each direction.
const NETWORK: [&str; 4] = ["bytes", "packets", "errors", "packets_dropped"];
const NETWORK_COLUMNS: usize = 8;

pub fn all(server: &Server, host: &Host, node: &str) -> String {
    let (mut samples, pods) = (Samples::default(), usage_of_pods(server, host, node));
    samples.add("machine_cpu_cores", &Labels::default(), host.machine().cpus);
    samples.add("machine_memory_bytes", &Labels::default(), host.machine().memory_bytes);
    add_usage(&mut samples, &labels(&[("id", "/")]), &usage_of_node(server, &pods));
    for used in &pods {
        let (pod, value) = (&used.pod, used.pod.value());
        let of_pod = labels(&[("namespace", &pod.key.namespace), ("pod", &pod.key.name)]);
        add_usage(&mut samples, &of_pod, &used.usage);
        let lists = ["initContainerStatuses", "containerStatuses"]
            .map(|list| stead_control::facts::list(&value["status"][list]));
        for status in lists.into_iter().flatten() {
            add_container(&mut samples, host, &pod.meta.uid, &of_pod, status);
        }
        let tables = host.network_tables(&pod.meta.uid).filter(|_| value["spec"]["hostNetwork"] != true);
        let devices = tables.and_then(|tables| std::fs::read_to_string(tables.join("dev")).ok()).unwrap_or_default();
        let counts = devices.lines().find_map(|line| line.trim_start().strip_prefix("eth0:")).unwrap_or_default();
        for (way, counts) in
            ["receive", "transmit"].iter().zip(Vec::from_iter(counts.split_whitespace()).chunks(NETWORK_COLUMNS))
        {
            for (name, count) in NETWORK.iter().zip(counts) {
                samples.add(
                    &format!("container_network_{way}_{name}_total"),
                    &labels(&[("interface", "eth0")]).and(&of_pod),
                    count,
                );
            }
        }
    }
    samples.into_text()
}

fn add_usage(samples: &mut Samples, labels: &Labels, usage: &Usage) {
    samples.add(
        "container_cpu_usage_seconds_total",
        &self::labels(&[("cpu", "total")]).and(labels),
        usage.cpu.as_secs_f64(),
    );
    samples.add("container_memory_working_set_bytes", labels, usage.working_set);
    samples.add("container_memory_usage_bytes", labels, usage.memory);
    samples.add("container_memory_rss", labels, usage.rss);
}

/// `None` if it does not run.
fn add_container(samples: &mut Samples, host: &Host, uid: &str, of_pod: &Labels, status: &Value) -> Option<()> {
    let started: jiff::Timestamp = status["state"]["running"]["startedAt"].as_str()?.parse().ok()?;
    let (container, id) =
        (host.current(uid, status["name"].as_str()?)?, status["containerID"].as_str()?.rsplit('/').next()?);
    let counts = host.statistics(&container);
    let own = labels(&[
        ("container", &container.name),
        ("id", &counts.cgroup),
        ("image", status["image"].as_str()?),
        ("name", id),
    ]);
    let own = &own.and(of_pod);
    add_usage(samples, own, &host.usage_of_container(&container).ok()?);
    let limit = stead_api::quantity::Quantity::from_value(&status["resources"]["limits"]["memory"])
        .map_or(0, |limit| limit.value());
    samples.add("container_spec_memory_limit_bytes", own, limit);
    samples.add("container_start_time_seconds", own, started.as_second());
    samples.add("container_memory_cache", own, counts.cache_bytes);
    samples.add("container_memory_swap", own, counts.swap_bytes);
    samples.add("container_oom_events_total", own, counts.oom_kills);
    if counts.periods > 0 {
        samples.add("container_cpu_cfs_periods_total", own, counts.periods);
        samples.add("container_cpu_cfs_throttled_periods_total", own, counts.throttled_periods);
        samples.add("container_cpu_cfs_throttled_seconds_total", own, counts.throttled_seconds);
    }
    for (device, counts) in &counts.disks {
        for (name, count) in ["reads", "writes", "reads_bytes", "writes_bytes"].iter().zip(counts) {
            samples.add(&format!("container_fs_{name}_total"), &labels(&[("device", device)]).and(own), count);
        }
    }
    Some(())
}
