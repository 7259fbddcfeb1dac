//! A node's Prometheus metrics, under the kubelet's names: the usage and number of pods, and the process.

use k8s_openapi::api::core::v1::{ContainerState, Pod};
use stead_host::Host;
use stead_host::usage::Usage;
use stead_io::prometheus::{Labels, Page, labels};

use super::measure::{usage_of_node, usage_of_pods};
use crate::Server;

const NANOS: f64 = 1e9;

/// `/metrics`
pub fn of_agent(server: &Server, host: &Host, node: &str) -> String {
    let mut out = Page::default();
    out.gauge("kubelet_node_name", "[ALPHA] The node's name. The count is always 1.").sample(&[("node", node)], 1);
    out.gauge("kubelet_running_containers", "[ALPHA] Number of containers currently running");
    for (state, count) in containers(server, node) {
        out.sample(&[("container_state", state)], count);
    }
    out.gauge("kubelet_running_pods", "[ALPHA] Number of pods that have a running pod sandbox");
    out.sample(&[], usage_of_pods(server, host, node).len());
    crate::metrics_page::build(&mut out);
    crate::metrics::process::write(&mut out);
    out.into_text()
}

/// The node's containers by their states, as their pods tell.
fn containers(server: &Server, node: &str) -> [(&'static str, usize); 2] {
    let head = server.plane.head();
    let mut counts = [("exited", 0), ("running", 0)];
    for pod in head.store.snapshot.indexed("pods", &format!("spec.nodeName={node}")) {
        let pod = pod.view::<Pod>();
        let status = pod.status.iter();
        let all = status.flat_map(|one| {
            let lists = [&one.init_container_statuses, &one.container_statuses, &one.ephemeral_container_statuses];
            lists.into_iter().flatten().flatten()
        });
        for state in all.filter_map(|one| one.state.as_ref()) {
            match state {
                ContainerState { running: Some(_), .. } => counts[1].1 += 1,
                ContainerState { terminated: Some(_), .. } => counts[0].1 += 1,
                _ => {}
            }
        }
    }
    counts
}

/// `/metrics/resource`
pub fn of_resources(server: &Server, host: &Host, node: &str) -> String {
    let pods = usage_of_pods(server, host, node);
    let node = usage_of_node(server, &pods);
    let mut of_containers = Vec::new();
    let mut of_pods = Vec::new();
    for pod in &pods {
        let of_pod = labels(&[("namespace", &pod.pod.key.namespace), ("pod", &pod.pod.key.name)]);
        for (name, usage) in &pod.containers {
            of_containers.push((labels(&[("container", name)]).and(&of_pod), usage));
        }
        of_pods.push((of_pod, &pod.usage));
    }
    let mut out = Page::default();
    write_usage(&mut out, "container", &of_containers);
    write_usage(&mut out, "node", &[(Labels::default(), &node)]);
    write_usage(&mut out, "pod", &of_pods);
    let help = "[STABLE] 1 if there was an error while getting container metrics, 0 otherwise";
    out.gauge("resource_scrape_error", help).sample(&[], 0);
    out.into_text()
}

fn write_usage(out: &mut Page, subject: &str, all: &[(Labels, &Usage)]) {
    let help = format!("[STABLE] Cumulative cpu time consumed by the {subject} in core-seconds");
    out.counter(&format!("{subject}_cpu_usage_seconds_total"), &help);
    for (labels, usage) in all {
        out.series(labels, usage.cpu.as_nanos() as f64 / NANOS);
    }
    let help = format!("[STABLE] Current working set of the {subject} in bytes");
    out.gauge(&format!("{subject}_memory_working_set_bytes"), &help);
    for (labels, usage) in all {
        out.series(labels, usage.working_set);
    }
}
