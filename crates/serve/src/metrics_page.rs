//! `/metrics`: everything that is counted, in Prometheus' text format.

pub mod flows;

use std::fmt::Write;
use std::sync::atomic::Ordering;

use stead_backup_format::schedules::{self, Schedule};
use stead_plane::QueueMetrics;

use crate::Server;
use crate::metrics::table::Series;
use crate::metrics::{family, histogram, process};

/// The whole document.
pub fn all(server: &Server) -> String {
    let mut out = String::with_capacity(64 << 10);
    requests(&mut out, server);
    in_flight(&mut out, server);
    flows::write(&mut out, server);
    objects(&mut out, server);
    sizes(&mut out, server);
    controllers(&mut out, server);
    backups(&mut out, server);
    out += &server.ingress_metrics.text();
    build(&mut out);
    for (name, kind, help, value) in process::facts() {
        family(&mut out, name, kind, help);
        let _ = writeln!(out, "{name} {value}");
    }
    out
}

fn labels<T>(place: &Series<T>) -> String {
    let [group, version, resource, subresource, scope, verb] = &place.labels;
    format!(
        "component=\"apiserver\",group=\"{group}\",resource=\"{resource}\",scope=\"{scope}\",\
         subresource=\"{subresource}\",verb=\"{verb}\",version=\"{version}\""
    )
}

fn requests(out: &mut String, server: &Server) {
    let name = "apiserver_request_total";
    let help = "[STABLE] Counter of apiserver requests broken out for each verb, group, version, resource, scope, \
                component, and HTTP response code.";
    family(out, name, "counter", help);
    for place in server.metrics.requests.all() {
        let count = place.value.load(Ordering::Relaxed);
        if count > 0 {
            let _ = writeln!(out, "{name}{{code=\"{}\",{}}} {count}", place.code, labels(place));
        }
    }
    let help = "[STABLE] Response latency distribution in seconds for each verb, group, version, resource, subresource, \
                scope and component.";
    for name in ["apiserver_request_duration_seconds", "apiserver_request_sli_duration_seconds"] {
        family(out, name, "histogram", help);
        for place in server.metrics.durations.all() {
            histogram(out, name, &labels(place), &place.value);
        }
    }
}

fn in_flight(out: &mut String, server: &Server) {
    let name = "apiserver_current_inflight_requests";
    let help = "[STABLE] Maximal number of currently used inflight request limit of this apiserver per request kind in last \
                second.";
    family(out, name, "gauge", help);
    for (kind, gauge) in [("mutating", &server.metrics.writing), ("readOnly", &server.metrics.reading)] {
        let _ = writeln!(out, "{name}{{request_kind=\"{kind}\"}} {}", gauge.load(Ordering::Relaxed));
    }
}

fn objects(out: &mut String, server: &Server) {
    let head = server.plane.head();
    let snapshot = &head.store.snapshot;
    let name = "apiserver_storage_objects";
    let help = "[STABLE] Number of stored objects at the time of last check split by kind.";
    family(out, name, "gauge", help);
    for kind in snapshot.kinds() {
        let _ = writeln!(out, "{name}{{resource=\"{kind}\"}} {}", snapshot.count(kind));
    }
    let name = "aggregator_unavailable_apiservice";
    family(out, name, "gauge", "1 while an APIService is not available.");
    for service in snapshot.list(stead_apiserver::API_SERVICES, "") {
        let is_down = service.value()["status"]["conditions"][0]["status"] != "True";
        let _ =
            writeln!(out, "{name}{{name=\"{}\"}} {}", crate::metrics::escaped(&service.key.name), u8::from(is_down));
    }
    family(out, "stead_store_revision", "counter", "Revision of the last durable write.");
    let _ = writeln!(out, "stead_store_revision {}", snapshot.revision());
    let name = "stead_store_trouble";
    family(out, name, "gauge", "1 while the disk refuses writes, 0 otherwise.");
    let _ = writeln!(out, "{name} {}", u8::from(server.plane.outage().is_some()));
}

/// The size of the store on disk and in memory, and its limits.
fn sizes(out: &mut String, server: &Server) {
    let name = "apiserver_storage_size_bytes";
    family(out, name, "gauge", "[STABLE] Size of the storage database file physically allocated in bytes.");
    let _ = writeln!(out, "{name}{{storage_cluster_id=\"etcd-0\"}} {}", server.plane.disk_bytes());
    let Some(room) = server.plane.room() else { return };
    let name = "stead_store_memory_limit_bytes";
    family(out, name, "gauge", "Memory that the server may use; objects take three quarters of it at most.");
    let _ = writeln!(out, "{name} {}", room.limit);
    let name = "stead_store_full";
    family(out, name, "gauge", "1 while there is next to no memory left for objects, 0 otherwise.");
    let _ = writeln!(out, "{name} {}", u8::from(server.plane.shortage().is_some()));
    let name = "stead_store_memory_left_bytes";
    family(out, name, "gauge", "Memory that is left for objects. At 0, writes that add to them are refused.");
    let _ = writeln!(out, "{name} {}", room.bytes);
}

fn controllers(out: &mut String, server: &Server) {
    let name = "stead_plane_slice_duration_seconds";
    family(out, name, "histogram", "How long the control plane works before it looks for new requests.");
    histogram(out, name, "component=\"plane\"", server.plane.slice_times());
    let queue_metrics = server.plane.queue_metrics();
    type Value = fn(&QueueMetrics) -> u64;
    let families: [(&str, &str, &str, Value); 3] = [
        ("workqueue_depth", "gauge", "[ALPHA] Current depth of workqueue", |metrics| metrics.depth),
        ("workqueue_adds_total", "counter", "[ALPHA] Total number of adds handled by workqueue", |metrics| {
            metrics.adds
        }),
        ("workqueue_retries_total", "counter", "[ALPHA] Total number of retries handled by workqueue", |metrics| {
            metrics.retries
        }),
    ];
    for (name, kind, help, value) in families {
        family(out, name, kind, help);
        for (controller, metrics) in &queue_metrics {
            let _ = writeln!(out, "{name}{{name=\"{controller}\"}} {}", value(metrics));
        }
    }
}

fn backups(out: &mut String, server: &Server) {
    let schedules = schedules::all(&server.plane.head().store.snapshot, server.admin.data_dir.get());
    let mut gauge = |name: &str, help: &str, value: fn(&Schedule) -> Option<i64>| {
        family(out, name, "gauge", help);
        for one in &schedules {
            let Some(value) = value(one) else { continue };
            let escaped = crate::metrics::escaped(&one.name);
            let _ = writeln!(out, "{name}{{namespace=\"{}\",schedule=\"{escaped}\"}} {value}", one.namespace);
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

pub(crate) fn build(out: &mut String) {
    let name = "kubernetes_build_info";
    let help =
        "A metric with a constant '1' value labeled by major, minor, git version and platform from which it was built.";
    family(out, name, "gauge", help);
    let version = crate::KUBERNETES_VERSION;
    let (major, minor) = version.trim_start_matches('v').split_once('.').unwrap_or(("", ""));
    let platform = format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH);
    let _ = writeln!(
        out,
        "{name}{{git_version=\"{version}.0+stead\",major=\"{major}\",minor=\"{minor}\",platform=\"{platform}\"}} 1"
    );
}
