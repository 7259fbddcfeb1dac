//! The flags of `stead recover`.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::Cluster;

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Recover {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Only print the findings and the plan
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// Carry the plan out without asking
    #[arg(long, short)]
    pub yes: bool,
    /// With --yes: agree only to the plan that was printed with this id, and stop at any other
    #[arg(long, value_name = "ID", requires = "yes", conflicts_with = "dry_run")]
    pub plan: Option<String>,
    /// Nodes that are gone for good, or `none` (default: all that do not answer)
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub lost: Vec<String>,
    /// Repository, archive or directory of archives (default: those that this server knows)
    #[arg(long, value_name = "SOURCE", value_hint = ValueHint::FilePath)]
    pub from: Option<String>,
    /// File with RESTIC_PASSWORD and the AWS_ variables (default: the environment, or the cluster's BackupRepository)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub credentials: Option<PathBuf>,
    /// Name or id of the backup in the repository (default: the newest that has the data)
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,
    /// Name or id of the cluster whose backups count, if the repository has those of several
    #[arg(long = "cluster", value_name = "NAME")]
    pub of_cluster: Option<String>,
    /// Node that gets the restored volumes (default: the one with the fewest)
    #[arg(long, value_name = "NAME")]
    pub onto: Option<String>,
    /// Take the objects from this snapshot of etcd
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub snapshot: Option<PathBuf>,
}
