//! The flags of `stead protect`.

use clap::Args;

use super::Cluster;

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Protect {
    /// The StatefulSet: sts/db, or db
    #[arg(value_name = "SET")]
    pub set: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Namespace of the set (default: that of your context)
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// The BackupRepository; without one, the backups stay on the disks of the volumes
    #[arg(long, value_name = "NAME")]
    pub to: Option<String>,
    /// When to back up, in UTC (default: each hour with a repository, else each night)
    #[arg(long, value_name = "CRON")]
    pub schedule: Option<String>,
    /// How many of the latest backups stay (default: 24 with a repository, else 3)
    #[arg(long, value_name = "COUNT")]
    pub keep: Option<u32>,
    /// A shell command that has to succeed in each restored pod of a drill
    #[arg(long, value_name = "COMMAND")]
    pub check: Option<String>,
    /// Print the manifest, and change nothing
    #[arg(long)]
    pub print: bool,
}
