//! `/metrics`: everything that is counted, in Prometheus' text format.

pub mod flows;

use std::sync::atomic::Ordering;

use stead_backup_format::schedules;
use stead_backup_format::schedules::Schedule;
use stead_io::prometheus::{Labels, MetricType, Page, labels};
use stead_plane::QueueMetrics;

use crate::Server;
use crate::metrics::process;
use crate::metrics::table::Series;

/// The whole document.
pub fn all(server: &Server) -> String {
    let mut out = Page::default();
    requests(&mut out, server);
    in_flight(&mut out, server);
    flows::write(&mut out, server);
    objects(&mut out, server);
    sizes(&mut out, server);
    controllers(&mut out, server);
    backups(&mut out, server);
    server.ingress_metrics.write(&mut out);
    build(&mut out);
    process::write(&mut out);
    out.into_text()
}

fn of_request<T>(place: &Series<T>) -> Labels {
    let [group, version, resource, subresource, scope, verb] = &place.labels;
    labels(&[
        ("component", "apiserver"),
        ("group", group),
        ("resource", resource),
        ("scope", scope),
        ("subresource", subresource),
        ("verb", verb),
        ("version", version),
    ])
}

fn requests(out: &mut Page, server: &Server) {
    let name = "apiserver_request_total";
    let help = "[STABLE] Counter of apiserver requests broken out for each verb, group, version, resource, scope, \
                component, and HTTP response code.";
    out.counter(name, help);
    for place in server.metrics.requests.all() {
        let count = place.value.load(Ordering::Relaxed);
        if count > 0 {
            out.series(&labels(&[("code", &place.code.to_string())]).and(&of_request(place)), count);
        }
    }
    let help = "[STABLE] Response latency distribution in seconds for each verb, group, version, resource, subresource, \
                scope and component.";
    for name in ["apiserver_request_duration_seconds", "apiserver_request_sli_duration_seconds"] {
        out.histogram(name, help);
        for place in server.metrics.durations.all() {
            place.value.write(out, &of_request(place));
        }
    }
}

fn in_flight(out: &mut Page, server: &Server) {
    let name = "apiserver_current_inflight_requests";
    let help = "[STABLE] Maximal number of currently used inflight request limit of this apiserver per request kind in last \
                second.";
    out.gauge(name, help);
    for (kind, gauge) in [("mutating", &server.metrics.writing), ("readOnly", &server.metrics.reading)] {
        out.sample(&[("request_kind", kind)], gauge.load(Ordering::Relaxed));
    }
}

fn objects(out: &mut Page, server: &Server) {
    let head = server.plane.head();
    let snapshot = &head.store.snapshot;
    let name = "apiserver_storage_objects";
    let help = "[STABLE] Number of stored objects at the time of last check split by kind.";
    out.gauge(name, help);
    for kind in snapshot.kinds() {
        out.sample(&[("resource", kind)], snapshot.count(kind));
    }
    let name = "aggregator_unavailable_apiservice";
    out.gauge(name, "1 while an APIService is not available.");
    for service in snapshot.list(stead_apiserver::API_SERVICES, "") {
        let is_down = service.value()["status"]["conditions"][0]["status"] != "True";
        out.flag(&[("name", &service.key.name)], is_down);
    }
    out.counter("stead_store_revision", "Revision of the last durable write.");
    out.sample(&[], snapshot.revision());
    let name = "stead_store_trouble";
    out.gauge(name, "1 while the disk refuses writes, 0 otherwise.");
    out.flag(&[], server.plane.outage().is_some());
}

/// The size of the store on disk and in memory, and its limits.
fn sizes(out: &mut Page, server: &Server) {
    let name = "apiserver_storage_size_bytes";
    out.gauge(name, "[STABLE] Size of the storage database file physically allocated in bytes.");
    out.sample(&[("storage_cluster_id", "etcd-0")], server.plane.disk_bytes());
    let Some(room) = server.plane.room() else { return };
    let name = "stead_store_memory_limit_bytes";
    out.gauge(name, "Memory that the server may use; objects take three quarters of it at most.");
    out.sample(&[], room.limit);
    let name = "stead_store_full";
    out.gauge(name, "1 while there is next to no memory left for objects, 0 otherwise.");
    out.flag(&[], server.plane.shortage().is_some());
    let name = "stead_store_memory_left_bytes";
    out.gauge(name, "Memory that is left for objects. At 0, writes that add to them are refused.");
    out.sample(&[], room.bytes);
}

fn controllers(out: &mut Page, server: &Server) {
    let name = "stead_plane_slice_duration_seconds";
    out.histogram(name, "How long the control plane works before it looks for new requests.");
    server.plane.slice_times().write(out, &labels(&[("component", "plane")]));
    let queue_metrics = server.plane.queue_metrics();
    type Value = fn(&QueueMetrics) -> u64;
    let families: [(&str, MetricType, &str, Value); 3] = [
        ("workqueue_depth", MetricType::Gauge, "[ALPHA] Current depth of workqueue", |metrics| metrics.depth),
        ("workqueue_adds_total", MetricType::Counter, "[ALPHA] Total number of adds handled by workqueue", |metrics| {
            metrics.adds
        }),
        (
            "workqueue_retries_total",
            MetricType::Counter,
            "[ALPHA] Total number of retries handled by workqueue",
            |metrics| metrics.retries,
        ),
    ];
    for (name, kind, help, value) in families {
        out.family(name, kind, help);
        for (controller, metrics) in &queue_metrics {
            out.sample(&[("name", controller)], value(metrics));
        }
    }
}

fn backups(out: &mut Page, server: &Server) {
    let schedules = schedules::all(&server.plane.head().store.snapshot, server.admin.data_dir.get());
    let mut gauge = |name: &str, help: &str, value: fn(&Schedule) -> Option<i64>| {
        out.gauge(name, help);
        for one in &schedules {
            let Some(value) = value(one) else { continue };
            out.sample(&[("namespace", &one.namespace), ("schedule", &one.name)], value);
        }
    };
    gauge(
        "stead_backup_failing",
        "1 while the newest backup of a schedule has failed, hangs or cannot be restored.",
        |one| Some(one.trouble.is_some().into()),
    );
    gauge(
        "stead_backup_last_success_timestamp_seconds",
        "Time of the last complete backup of a schedule, or 0.",
        |one| Some(one.last_success.map_or(0, |at| at.as_second())),
    );
    gauge("stead_backup_drill_failing", "1 if the last drill of a schedule has failed.", |one| {
        Some(one.drills.as_ref()?.trouble.is_some().into())
    });
    gauge(
        "stead_backup_last_proven_restore_timestamp_seconds",
        "Time at which a drill of a schedule has last passed, or 0.",
        |one| Some(one.drills.as_ref()?.last_success.map_or(0, |at| at.as_second())),
    );
}

pub(crate) fn build(out: &mut Page) {
    let name = "kubernetes_build_info";
    let help =
        "A metric with a constant '1' value labeled by major, minor, git version and platform from which it was built.";
    out.gauge(name, help);
    let version = crate::KUBERNETES_VERSION;
    let (major, minor) = version.trim_start_matches('v').split_once('.').unwrap_or(("", ""));
    let git_version = format!("{version}.0+stead");
    let platform = format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH);
    out.sample(&[("git_version", &git_version), ("major", major), ("minor", minor), ("platform", &platform)], 1);
}
