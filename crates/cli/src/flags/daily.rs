//! The commands that people who come from minikube know, with its flags.

use clap::{Args, Subcommand};

use super::{Cluster, Output};
use crate::url_template::Template;

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Service {
    /// Names of the Services; `list` alone shows those of all namespaces
    #[arg(value_name = "NAME", required_unless_present = "all", conflicts_with = "all")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Namespace of the Services (default: default; for `list` all)
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Print only the URLs, one per line, and no table; a browser is not opened either way
    #[arg(long)]
    pub url: bool,
    /// Show all Services of the namespace
    #[arg(long)]
    pub all: bool,
    /// Print https URLs instead of http
    #[arg(long)]
    pub https: bool,
    /// Form of each URL, with {{.IP}}, {{.Port}} and {{.Name}}
    #[arg(long, value_name = "TEMPLATE", default_value = "http://{{.IP}}:{{.Port}}")]
    pub format: Template,
    /// Seconds to wait for a Service and a running pod behind it
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    pub wait: u32,
    /// Seconds between two looks while waiting
    #[arg(long, value_name = "SECONDS", default_value_t = 1)]
    pub interval: u32,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct OnNode {
    /// Name of the node; the first if there is none
    #[arg(value_name = "NODE", conflicts_with = "node")]
    pub name: Option<String>,
    /// The same, as a flag
    #[arg(long, short, value_name = "NODE")]
    pub node: Option<String>,
    #[command(flatten)]
    pub cluster: Cluster,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Ssh {
    /// Command for a shell to run; if its first word is a node's name, it selects the node
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    pub words: Vec<String>,
    /// Name of the node (default: the first)
    #[arg(long, short, value_name = "NODE")]
    pub node: Option<String>,
    #[command(flatten)]
    pub cluster: Cluster,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Pause {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Comma-separated namespaces
    #[arg(
        long,
        short,
        value_name = "NAMES",
        value_delimiter = ',',
        default_value = "kube-system,kubernetes-dashboard,istio-operator",
        conflicts_with = "all_namespaces"
    )]
    pub namespaces: Vec<String>,
    /// The containers of all namespaces
    #[arg(long, short = 'A')]
    pub all_namespaces: bool,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Logs {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Print the log of this node's machine; run it on a server
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Print this machine's access log of Ingresses instead
    #[arg(long)]
    pub ingress: bool,
    /// Go on printing what the server logs
    #[arg(long, short)]
    pub follow: bool,
    /// Number of lines to begin with
    #[arg(long, short = 'n', value_name = "LINES", default_value_t = 60)]
    pub length: usize,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Kubectl {
    /// Arguments for kubectl
    #[arg(value_name = "ARGUMENT", trailing_var_arg = true)]
    pub words: Vec<String>,
    #[command(flatten)]
    pub cluster: Cluster,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Addons {
    /// List the addons and whether they are enabled
    List {
        #[command(flatten)]
        cluster: Cluster,
        /// Print JSON, for scripts
        #[arg(long, short, value_name = "FORMAT")]
        output: Option<Output>,
    },
    /// Enable an addon, or check that it is
    Enable {
        /// Name of the addon
        name: String,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Disable an addon
    Disable {
        /// Name of the addon
        name: String,
        #[command(flatten)]
        cluster: Cluster,
    },
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Nodes {
    /// List the nodes and their addresses
    List {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Add a node; the server restarts, and pods run on
    Add {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Delete the last node; the server restarts, and pods of other nodes run on
    Delete {
        /// Name of the node
        name: String,
        #[command(flatten)]
        cluster: Cluster,
    },
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Profiles {
    /// List the clusters that have a name
    List {
        /// Print JSON, for scripts
        #[arg(long, short, value_name = "FORMAT")]
        output: Option<Output>,
    },
}
