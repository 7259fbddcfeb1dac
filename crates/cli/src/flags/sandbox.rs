//! The flags of `stead sandbox`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};

use super::{Cluster, Output};

#[derive(Args, Clone, Debug, PartialEq)]
pub struct CreateSandbox {
    /// Its name; kubectl gets the context sandbox-NAME
    pub name: String,
    /// What to copy: sts/db, deploy/wiki, ns/shop or an operator's KIND/NAME
    #[arg(value_name = "WHAT")]
    pub target: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Namespace of the application (default: that of your context)
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Take the last backup before this time, such as 14:05 (default: the running application)
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    pub before: Option<String>,
    /// Take the backup with this name or id
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,
    /// Take a backup of this repository or archive; that needs no cluster
    #[arg(long, value_name = "PLACE", value_hint = ValueHint::AnyPath)]
    pub from: Option<String>,
    /// File with RESTIC_PASSWORD and the AWS_ variables (default: the environment, or the cluster's BackupRepository)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub credentials: Option<PathBuf>,
    /// Name or id of the cluster whose backups count (default: this one)
    #[arg(long = "cluster", value_name = "NAME")]
    pub of_cluster: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Sandboxes {
    /// Start a copy of an application, with its names and addresses, in a network that leads nowhere
    Create(CreateSandbox),
    /// List the sandboxes of this machine
    List {
        #[command(flatten)]
        cluster: Cluster,
        /// Print JSON, for scripts
        #[arg(long, short, value_name = "FORMAT")]
        output: Option<Output>,
    },
    /// Remove a sandbox with its data and its context
    Delete {
        /// Its name
        name: String,
        #[command(flatten)]
        cluster: Cluster,
    },
}

impl Sandboxes {
    pub fn cluster(&self) -> &Cluster {
        match self {
            Sandboxes::Create(CreateSandbox { cluster, .. })
            | Sandboxes::List { cluster, .. }
            | Sandboxes::Delete { cluster, .. } => cluster,
        }
    }
}
