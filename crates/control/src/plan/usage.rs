//! The measured resource usage of pods, an input of the control plane that is not stored.
//!
//! A plan requests a measurement with `Plan::measure`. The server measures once for all requests and passes the result
//! to `Plane::measured`. Without requests nothing is measured.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

#[derive(Clone, Debug)]
pub struct Measured {
    pub at: Timestamp,
    /// The usage, or why it cannot be measured.
    pub usage: Result<Usage, String>,
    /// The answers of the custom and external metrics APIs, or why there is none.
    pub adapters: BTreeMap<MetricQuery, Result<MetricValues, String>>,
}

/// Thousandths, by the name of the object that they describe. External metrics have none, and are added up.
pub type MetricValues = BTreeMap<String, i64>;

/// A request to a metrics adapter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetricQuery {
    pub is_external: bool,
    /// The segments after the API's version. Tenants write them, so they have to be escaped.
    pub path: Vec<String>,
    pub label_selector: String,
    pub metric_selector: String,
}

#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The time over which CPU usage was measured.
    pub window: SignedDuration,
    /// Usage by container, by the pods' uids.
    pub pods: BTreeMap<String, Vec<ContainerUsage>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerUsage {
    pub name: String,
    pub cpu_nanos: u64,
    pub memory_bytes: u64,
}

/// What pods use and request of one resource, in thousandths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageSums {
    pub counted: PodSum,
    /// Pods that take no load yet.
    pub unready: PodSum,
    /// Pods with unknown usage, as if they were at full load.
    pub missing: PodSum,
    /// Whether the measurement has any of the pods.
    pub is_measured: bool,
    /// Why the usage, or the request, of a pod is unknown.
    pub usage_error: Option<String>,
    pub request_error: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PodSum {
    pub pods: usize,
    pub used: i128,
    pub requested: i128,
}

impl PodSum {
    pub fn add(&mut self, other: PodSum) {
        self.pods += other.pods;
        self.used += other.used;
        self.requested += other.requested;
    }
}
