//! The flags of `stead alerts`.

use clap::{Args, Subcommand};
use serde::Serialize;

use super::Cluster;

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Alerts {
    /// Say where the cluster reports; `none` takes a setting back
    Set {
        #[command(flatten)]
        cluster: Cluster,
        #[command(flatten)]
        settings: AlertSettings,
    },
    /// Send a test message and a heartbeat from this server
    Test {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Print alert rules for Prometheus
    Rules,
}

#[derive(Args, Clone, Debug, PartialEq, Serialize)]
#[group(required = true, multiple = true)]
pub struct AlertSettings {
    /// Post problems that last, and their end, to this URL
    #[arg(long, value_name = "URL")]
    pub webhook: Option<String>,
    /// What the webhook takes: text (the default), alertmanager or alertmanager-webhook
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// How long a problem has to last, and then to be gone (default: 2m)
    #[arg(long, value_name = "TIME")]
    pub after: Option<String>,
    /// Call this URL every minute while the cluster can write and report
    #[arg(long, value_name = "URL")]
    pub heartbeat: Option<String>,
    /// The cluster's name in messages (default: stead)
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
}
