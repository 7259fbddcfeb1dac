//! The flags for tests that want a cluster of their own, with known contents.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueHint};

use super::{Cluster, ServerFlags};

/// What minikube can wait for. All of it is there once the nodes are ready.
const COMPONENTS: [&str; 10] = [
    "nodes",
    "all",
    "true",
    "apiserver",
    "system_pods",
    "default_sa",
    "apps_running",
    "node_ready",
    "kubelet",
    "extra",
];

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub struct Contents {
    /// Apply the manifests in this directory or file; may be repeated
    #[arg(long, value_name = "DIR", value_hint = ValueHint::AnyPath)]
    pub apply: Vec<PathBuf>,
    #[command(flatten)]
    pub wait: Wait,
}

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub struct Wait {
    /// Wait until all workloads are ready and all Jobs complete; with `nodes`, only for those
    #[arg(long, value_name = "WHAT", num_args = 0..=1, default_missing_value = "workloads", value_parser = wait_for)]
    pub wait: Option<WaitFor>,
    /// Give up waiting after this time, and say why (default: 5m)
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub wait_timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum WaitFor {
    Nothing,
    Nodes,
    Workloads,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Run {
    /// The command; it finds the cluster through KUBECONFIG and STEAD_DATA_DIR
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    pub words: Vec<String>,
    /// Load this image first, as `stead image load` does; may be repeated
    #[arg(long, value_name = "IMAGE")]
    pub image: Vec<String>,
    /// At the end, keep logs, Events and all objects except Secrets in this directory
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub artifacts: Option<PathBuf>,
    #[command(flatten)]
    pub contents: Contents,
    #[command(flatten)]
    pub server: ServerFlags,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Checkpoint {
    /// Name of the checkpoint; without one, all are listed
    #[arg(value_parser = name)]
    pub name: Option<String>,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Delete the checkpoint
    #[arg(long, requires = "name")]
    pub delete: bool,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Reset {
    /// Name of the checkpoint
    #[arg(value_parser = name)]
    pub name: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Do not ask before newer data is deleted
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: Wait,
}

fn name(text: &str) -> Result<String, String> {
    stead_client::profile::data_dir(text).map(|_| text.into())
}

fn wait_for(text: &str) -> Result<WaitFor, &'static str> {
    match text {
        "workloads" => Ok(WaitFor::Workloads),
        "none" | "false" => Ok(WaitFor::Nothing),
        _ if text.split(',').all(|word| COMPONENTS.contains(&word)) => Ok(WaitFor::Nodes),
        _ => Err("there are workloads, nodes and none"),
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    text.parse::<jiff::SignedDuration>()
        .ok()
        .and_then(|time| time.try_into().ok())
        .ok_or("a time is wanted, such as 90s")
}
