//! The last two measurements of resource usage, from which CPU rates are computed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use jiff::Timestamp;
use stead_host::usage::Usage;
use tokio::sync::Mutex;

use crate::node::kubelet_api::PodUsage;

/// The last two looks at what is used.
#[derive(Default)]
pub struct Meter(pub Mutex<VecDeque<Arc<Measurement>>>);

pub struct Measurement {
    pub at: Instant,
    pub time: Timestamp,
    pub nodes: Vec<(String, Usage)>,
    pub pods: Vec<PodUsage>,
}
