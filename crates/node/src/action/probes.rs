//! Probes and lifecycle hooks, as the machine runs them.

use std::net::SocketAddr;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeKind {
    Startup,
    Readiness,
    Liveness,
}

/// What a probe or a hook does. Ports are numbers, and a missing host was replaced by the pod's IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeAction {
    Exec {
        command: Vec<String>,
    },
    /// A probe succeeds with status 200 to 399, a hook with any. Certificates are not verified, as upstream.
    Http {
        https: bool,
        host: String,
        port: u16,
        path: String,
        headers: Vec<(String, String)>,
    },
    Tcp {
        host: String,
        port: u16,
    },
    Grpc {
        address: SocketAddr,
        service: String,
    },
    /// The pod's definition is invalid.
    Impossible {
        why: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeResult {
    Success,
    /// Counts as a success. Has the text that follows "Readiness probe warning: " in the `ProbeWarning` Event.
    Warning(String),
    /// Has the text that follows "Readiness probe failed: " in the `Unhealthy` Event.
    Failure(String),
    /// The probe could not be run, which counts as no result. Has the text that follows "Readiness probe errored and
    /// resulted in " in the Event.
    Errored(String),
    /// The container was gone, which counts as no result and causes no Event.
    Unknown(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hook {
    PostStart,
    PreStop,
    /// A controller has asked for it.
    Requested,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookAction {
    Run(ProbeAction),
    Sleep(Duration),
}
