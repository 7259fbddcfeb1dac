//! The plan of a run, as the flags tell it: every suite reads what concerns it.

/// What to measure, and how much of it.
#[derive(Clone)]
pub struct Plan {
    pub objects: usize,
    /// Gets and patches; None: as many as objects.
    pub calls: Option<usize>,
    pub keep: bool,
    pub workers: usize,
    pub watchers: usize,
    pub changes: usize,
    pub pods: usize,
    /// The workloads of scale and curve; empty: all but Claims.
    pub workloads: Vec<String>,
    pub pids: Vec<u32>,
    pub seconds: u64,
    /// The server that curve starts.
    pub binary: Option<String>,
    pub via: Option<String>,
    pub start: Option<String>,
    pub stop: Option<String>,
}
