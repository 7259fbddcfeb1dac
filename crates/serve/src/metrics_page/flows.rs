//! The metrics of priority and fairness, under Kubernetes' names.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use stead_apiserver::fairness::Refused;
use stead_io::prometheus::{Labels, MetricType, Page, labels};

use crate::Server;
use crate::fairness::Counts;

type Value = fn(&Counts) -> u64;

const FAMILIES: [(&str, MetricType, &str, Value); 3] = [
    (
        "apiserver_flowcontrol_dispatched_requests_total",
        MetricType::Counter,
        "[BETA] Number of requests executed by API Priority and Fairness subsystem",
        |counts| counts.dispatched.load(Relaxed),
    ),
    (
        "apiserver_flowcontrol_current_executing_requests",
        MetricType::Gauge,
        "[BETA] Number of requests in initial (for a WATCH) or any (for a non-WATCH) execution stage in the API Priority and \
         Fairness subsystem",
        |counts| {
            let ended = counts.ended.load(Relaxed);
            counts.dispatched.load(Relaxed).saturating_sub(ended)
        },
    ),
    (
        "apiserver_flowcontrol_current_inqueue_requests",
        MetricType::Gauge,
        "[BETA] Number of requests currently pending in queues of the API Priority and Fairness subsystem",
        |counts| counts.waiting.load(Relaxed),
    ),
];

pub(crate) fn write(out: &mut Page, server: &Server) {
    let all: Vec<(Labels, Arc<Counts>)> = server
        .fairness
        .counts()
        .into_iter()
        .map(|(schema, level, counts)| (labels(&[("flow_schema", &schema), ("priority_level", &level)]), counts))
        .collect();
    for (name, kind, help, value) in FAMILIES {
        out.family(name, kind, help);
        for (flow, counts) in &all {
            out.series(flow, value(counts));
        }
    }
    let name = "apiserver_flowcontrol_rejected_requests_total";
    out.counter(name, "[BETA] Number of requests rejected by API Priority and Fairness subsystem");
    for (flow, counts) in &all {
        for (why, count) in Refused::ALL.into_iter().zip(&counts.refused) {
            let count = count.load(Relaxed);
            if count > 0 {
                out.series(&flow.with(&[("reason", why.name())]), count);
            }
        }
    }
    let name = "apiserver_flowcontrol_request_wait_duration_seconds";
    out.histogram(name, "[BETA] Length of time a request spent waiting in its queue");
    for (flow, counts) in &all {
        counts.waited_in_vain.write(out, &labels(&[("execute", "false")]).and(flow));
        counts.waited.write(out, &labels(&[("execute", "true")]).and(flow));
    }
    let name = "apiserver_flowcontrol_request_execution_seconds";
    let help = "[ALPHA] Duration of initial stage (for a WATCH) or any (for a non-WATCH) stage of request execution in the API \
                Priority and Fairness subsystem";
    out.histogram(name, help);
    for (flow, counts) in &all {
        counts.executed.write(out, &flow.with(&[("type", "regular")]));
        counts.watches_begun.write(out, &flow.with(&[("type", "watch")]));
    }
    let levels = server.fairness.levels();
    let name = "apiserver_flowcontrol_nominal_limit_seats";
    out.gauge(name, "[BETA] Nominal number of execution seats configured for each priority level");
    for level in &levels {
        out.sample(&[("priority_level", &level.name)], level.standing().nominal);
    }
    let name = "apiserver_flowcontrol_current_executing_seats";
    let help = "[BETA] Concurrency (number of seats) occupied by the currently executing (initial stage for a WATCH, any stage \
                otherwise) requests in the API Priority and Fairness subsystem";
    out.gauge(name, help);
    for level in &levels {
        out.sample(&[("priority_level", &level.name)], level.standing().executing);
    }
}
