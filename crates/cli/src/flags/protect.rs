//! The flags of `stead protect`, and of the commands that look after its backups.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};

use super::{Cluster, Output};

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Protect {
    /// What to protect: sts/db, deploy/wiki, ns/shop, an operator's KIND/NAME, or cluster
    #[arg(value_name = "WHAT")]
    pub set: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Namespace of the application (default: that of your context)
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Name or URL of the repository; without one, the backups of a StatefulSet stay on the disks of the volumes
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
    /// A shell command that a drill runs in each restored pod before that is ready, such as one that unseals it
    #[arg(long, value_name = "COMMAND")]
    pub prepare: Option<String>,
    /// Print the manifest, and change nothing
    #[arg(long)]
    pub print: bool,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Backups {
    /// Only those with data of sts/db, deploy/wiki, pvc/data or ns/shop
    #[arg(value_name = "WHAT")]
    pub target: Option<String>,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Namespace of the application (default: that of your context)
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Look only in this repository or archive
    #[arg(long, value_name = "PLACE", value_hint = ValueHint::AnyPath)]
    pub from: Option<String>,
    /// File with RESTIC_PASSWORD and the AWS_ variables (default: the environment, or the cluster's BackupRepository)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub credentials: Option<PathBuf>,
    /// Name or id of the cluster whose backups to list (default: this one)
    #[arg(long = "cluster", value_name = "NAME")]
    pub of_cluster: Option<String>,
    /// Print JSON, for scripts
    #[arg(long, short, value_name = "FORMAT")]
    pub output: Option<Output>,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Drill {
    /// The application whose newest backup is tried, as sts/db; or setbackup/NAME
    #[arg(value_name = "WHAT")]
    pub target: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Namespace of the application (default: that of your context)
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Place {
    /// Name or URL of the repository
    #[arg(value_name = "PLACE", value_hint = ValueHint::AnyPath)]
    pub name: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// File with RESTIC_PASSWORD and the AWS_ variables (default: the environment, or the cluster's BackupRepository)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub credentials: Option<PathBuf>,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct AddRepository {
    /// The name by which other commands know it
    pub name: String,
    /// `s3://BUCKET/PATH`, `s3:https://HOST/BUCKET/PATH` or `local:/DIRECTORY`
    pub url: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// File with RESTIC_PASSWORD and the AWS_ variables (default: the environment; a missing password is drawn)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub credentials: Option<PathBuf>,
}

/// Rules that take the place of those which the schedules have recorded.
#[derive(Clone, Debug, PartialEq, Args)]
pub struct Rules {
    /// In place of the recorded rules, keep the last N of each schedule, and of `stead backup --to`
    #[arg(long, value_name = "N")]
    pub keep: Option<NonZeroUsize>,
    /// Or keep the last backup of this many days
    #[arg(long, value_name = "N")]
    pub keep_daily: Option<NonZeroUsize>,
    /// Or of this many weeks
    #[arg(long, value_name = "N")]
    pub keep_weekly: Option<NonZeroUsize>,
    /// Or of this many months; the four flags add up
    #[arg(long, value_name = "N")]
    pub keep_monthly: Option<NonZeroUsize>,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Repositories {
    /// Try a bucket or a directory, and give it a name; for a name that exists, replace its keys
    Add(AddRepository),
    /// List the repositories with their state
    List {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Remove the backups that have expired by their schedule's rules, and unused data
    Prune {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        rules: Rules,
        /// Show why each backup would stay, and remove nothing
        #[arg(long, conflicts_with = "yes")]
        dry_run: bool,
        /// Remove them without asking
        #[arg(long)]
        yes: bool,
    },
    /// Remove one backup
    Forget {
        #[command(flatten)]
        place: Place,
        /// Its id, as `stead backups` shows it
        id: String,
        /// Remove it without asking
        #[arg(long)]
        yes: bool,
    },
    /// Declare that this restored cluster replaces its original, and resume its schedules
    TakeOver {
        #[command(flatten)]
        cluster: Cluster,
    },
}
