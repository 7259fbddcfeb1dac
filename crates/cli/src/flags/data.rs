//! The flags of the commands that back up, restore, repair and move data.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum, ValueHint};

use super::{Cluster, Output, interval};

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub struct Backup {
    /// Application to back up now, such as sts/db; or the archive to write, compressed if its name ends
    /// with .gz; - is standard output
    #[arg(value_name = "WHAT", value_hint = ValueHint::FilePath, required_unless_present_any = ["to", "verify", "list", "take_over", "drill"])]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Namespace of the application (default: that of your context)
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// With the contents of all volumes, at the same moment as the objects
    #[arg(long)]
    pub volumes: bool,
    /// Directory for an archive that is named after the time; or a repository for all machines: its name,
    /// s3://BUCKET/PATH, local:/DIRECTORY
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub to: Option<PathBuf>,
    /// Keep this many of the backups there and remove older ones
    #[arg(long, value_name = "N", requires = "to")]
    pub keep: Option<NonZeroUsize>,
    /// In a repository also keep the last backup of this many days
    #[arg(long, value_name = "N", requires = "to")]
    pub keep_daily: Option<NonZeroUsize>,
    /// In a repository also keep the last backup of this many weeks
    #[arg(long, value_name = "N", requires = "to")]
    pub keep_weekly: Option<NonZeroUsize>,
    /// In a repository also keep the last backup of this many months
    #[arg(long, value_name = "N", requires = "to")]
    pub keep_monthly: Option<NonZeroUsize>,
    /// Go on, and write another one after each such time: 6h, 30m
    #[arg(long, value_name = "TIME", requires = "to", value_parser = interval)]
    pub every: Option<Duration>,
    /// The earlier form of `stead verify`
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with_all = ["file", "to", "volumes"])]
    pub verify: Option<PathBuf>,
    /// Write nothing: list the backups in this repository, or in those of the cluster
    #[arg(long, value_name = "URL", conflicts_with_all = ["file", "verify", "volumes", "keep", "every"])]
    pub list: Option<Option<String>>,
    /// Remove the backup with this id from the repository of --to
    #[arg(long, value_name = "ID", requires = "to", conflicts_with_all = ["list", "keep", "every"])]
    pub forget: Option<String>,
    /// The earlier form of `stead repository prune`, for the repository of --to
    #[arg(long, requires = "to", conflicts_with_all = ["list", "forget", "every", "volumes", "verify"])]
    pub prune: bool,
    /// With --prune: show why each backup would stay, and remove nothing
    #[arg(long, requires = "prune", conflicts_with_all = ["file", "verify", "list", "forget", "every", "volumes", "take_over"])]
    pub dry_run: bool,
    /// The earlier form of `stead repository take-over`
    #[arg(long, conflicts_with_all = ["file", "to", "verify", "list", "volumes", "credentials", "prune", "forget"])]
    pub take_over: bool,
    /// The earlier form of `stead drill setbackup/NAME`
    #[arg(long, value_name = "NAME", conflicts_with_all = ["file", "to", "verify", "list", "volumes", "credentials"])]
    #[arg(conflicts_with_all = ["take_over", "extract", "prune", "forget", "every", "dry_run", "claim", "path"])]
    #[arg(conflicts_with_all = ["backup", "keep", "keep_daily", "keep_weekly", "keep_monthly"])]
    pub drill: Option<String>,
    /// Copy files of a claim out of this archive or repository, into the new directory of --to
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, requires_all = ["claim", "to"])]
    #[arg(conflicts_with_all = ["file", "verify", "volumes", "list", "forget", "every", "prune", "dry_run", "take_over"])]
    #[arg(conflicts_with_all = ["keep", "keep_daily", "keep_weekly", "keep_monthly"])]
    pub extract: Option<PathBuf>,
    /// Claim to extract from, also as NAMESPACE/NAME
    #[arg(long, value_name = "NAME", requires = "extract")]
    pub claim: Option<String>,
    /// File or directory to extract, from the root of the volume; may be repeated (default: all)
    #[arg(long, value_name = "PATH", requires = "extract")]
    pub path: Vec<PathBuf>,
    /// Name or id of the backup to extract from, of a cluster or a set (default: the newest good one)
    #[arg(long, value_name = "NAME", requires = "extract")]
    pub backup: Option<String>,
    /// Name or id of the cluster whose backup to extract from, if the repository has those of several
    #[arg(long = "cluster", value_name = "NAME", requires = "extract")]
    pub of_cluster: Option<String>,
    /// File with RESTIC_PASSWORD and the AWS_ variables (default: the environment, or the cluster's BackupRepository)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub credentials: Option<PathBuf>,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Repair {
    #[command(flatten)]
    pub cluster: Cluster,
    /// List what is lost, and change nothing (the default without a terminal)
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// Replace the store, and keep the old files beside it
    #[arg(long)]
    pub yes: bool,
}

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub struct Restore {
    /// What to bring back: sts/db, deploy/wiki, pvc/data, ns/shop. Or the archive or repository to make a cluster from;
    /// - is standard input
    #[arg(value_name = "WHAT", value_hint = ValueHint::FilePath)]
    pub file: PathBuf,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Namespace of the application; with an archive or a repository, create what is missing of this namespace
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Take the application's newest backup from before this time: 14:05, "2027-03-01 14:05"
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    pub before: Option<String>,
    /// Look for the application only in this repository or archive
    #[arg(long, value_name = "PLACE", value_hint = ValueHint::AnyPath)]
    pub from: Option<String>,
    /// Give up the application's present files, if there is no room to keep them
    #[arg(long)]
    pub no_undo: bool,
    /// Print the plan for the application, and change nothing
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// Restore the application, or make the copy, without asking
    #[arg(long)]
    pub yes: bool,
    /// With --yes: agree only to the plan with this id
    #[arg(long, value_name = "ID", requires = "yes")]
    pub plan: Option<String>,
    /// Of the namespace only objects with these labels
    #[arg(long, short = 'l', value_name = "LABELS", requires = "namespace")]
    pub selector: Option<String>,
    /// Restore it under this name, as a copy beside the original
    #[arg(long, value_name = "NAME", requires = "namespace")]
    pub into_namespace: Option<String>,
    /// Of the namespace only the data of this claim, into a claim that exists and that no pod uses
    #[arg(long, value_name = "NAME", requires = "namespace", conflicts_with = "selector")]
    pub claim: Option<String>,
    /// Claim that gets the data (default: the one of the same name)
    #[arg(long, value_name = "NAME", requires = "claim", conflicts_with = "selector")]
    pub into_claim: Option<String>,
    /// Delete the files that this claim has now
    #[arg(long, requires = "claim", conflicts_with = "selector")]
    pub overwrite: bool,
    /// Restore the volumes onto XFS: on this empty device, or in a file of this size
    #[arg(long, value_name = "DISK", conflicts_with_all = ["namespace", "keep_volumes"])]
    pub volume_disk: Option<String>,
    /// Name or id of the backup (default: the newest good one of each application)
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,
    /// File with RESTIC_PASSWORD and the AWS_ variables (default: the environment, or the cluster's BackupRepository)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub credentials: Option<PathBuf>,
    /// Name or id of the cluster whose backup it is, if the repository has those of several
    #[arg(long = "cluster", value_name = "NAME")]
    pub of_cluster: Option<String>,
    /// Forget the cluster's other machines, and restore their volumes onto this one
    #[arg(long, conflicts_with = "namespace")]
    pub machines_lost: bool,
    /// Replace only the objects of this stopped server, as after the loss of etcd
    #[arg(long, conflicts_with_all = ["namespace", "machines_lost"])]
    pub keep_volumes: bool,
    /// `stead recover` starts the server itself, in place of the original.
    #[arg(skip)]
    pub is_for_recovery: bool,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Volumes {
    /// List the claims with their node, size, use and last backup, and all other data on the machines
    List {
        #[command(flatten)]
        cluster: Cluster,
        /// Print JSON, for scripts
        #[arg(long, short, value_name = "FORMAT")]
        output: Option<Output>,
        /// With JSON, print each copy on each machine in place of the claims
        #[arg(long, requires = "output")]
        copies: bool,
    },
    /// Fill a new or empty claim from a directory or a tar archive
    Import(super::Import),
    /// Write the files of a claim into a new directory, or an archive named .tar, .tar.gz or .tgz
    Export(super::ClaimFiles),
    /// Give an orphaned directory to a new claim, or choose the copy that a claim uses
    Adopt(Adopt),
    /// Go on without a copy that `stead status` asks about; its data is kept
    Dismiss(Dismiss),
    /// Go on with one replica of a replicated claim, and give up the writes that only the other has
    Promote(Promote),
    /// Spread the members of applications over the nodes again, one at a time and within their disruption budgets
    Rebalance {
        /// A StatefulSet, or an operator's KIND/NAME; without one, all of the namespace
        set: Option<String>,
        /// Namespace of the applications
        #[arg(long, short, value_name = "NAME", default_value = "default")]
        namespace: String,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Copy a claim to another node while its pod runs, and restart the pod there
    Move {
        /// Name of the claim, also as NAMESPACE/NAME
        claim: String,
        /// Name of the node
        #[arg(long, value_name = "NODE")]
        to: String,
        /// Namespace of the claim
        #[arg(long, short, value_name = "NAME", default_value = "default")]
        namespace: String,
        #[command(flatten)]
        cluster: Cluster,
    },
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Adopt {
    /// Name of the directory, as in `stead volume list`
    pub directory: String,
    /// Node that has the copy, if several have one
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Claim to create for an orphan (default: the claim that it had)
    #[arg(long, value_name = "NAMESPACE/NAME")]
    pub claim: Option<String>,
    /// Size of that claim (default: what the data takes, in whole GiB)
    #[arg(long, value_name = "SIZE")]
    pub size: Option<String>,
    /// The orphan is a block volume
    #[arg(long, requires = "size")]
    pub block: bool,
    /// Do not ask before replacing a claim of that name, whose volume is kept
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Dismiss {
    /// Name of the directory, as in `stead volume list`
    pub directory: String,
    /// Node that has the copy
    #[arg(long, value_name = "NODE")]
    pub node: String,
    #[command(flatten)]
    pub cluster: Cluster,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Promote {
    /// Name of the claim, also as NAMESPACE/NAME
    pub claim: String,
    /// Name of the node with the replica to keep
    #[arg(long, value_name = "NODE")]
    pub node: String,
    /// Term in that replica's replica.json, if the objects were restored and its node does not report it
    #[arg(long, value_name = "N")]
    pub term: Option<u64>,
    /// Do it without asking; a script without this only learns what would happen
    #[arg(long)]
    pub yes: bool,
    /// Namespace of the claim
    #[arg(long, short, value_name = "NAME", default_value = "default")]
    pub namespace: String,
    #[command(flatten)]
    pub cluster: Cluster,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Disks {
    /// Offer a mounted disk to the classes with the parameter `disk: NAME`
    Add {
        /// Name of the disk, which is the same on each machine that has such a disk
        name: String,
        /// Its mount point, or a directory on it
        directory: PathBuf,
        /// What the claims on it may have in all, such as 500Gi; at first the size of its file system
        #[arg(long)]
        size: Option<String>,
        /// What becomes of the volumes that it has already; needed if they may be old
        #[arg(long, value_name = "CHOICE")]
        volumes: Option<FoundVolumes>,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// List the named disks of this machine with their room
    List {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Forget a disk that is empty or gone; this deletes no data
    Remove {
        /// Name of the disk
        name: String,
        /// Forget it although it has volumes, which stay on it
        #[arg(long)]
        keep_data: bool,
        #[command(flatten)]
        cluster: Cluster,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FoundVolumes {
    Use,
    SetAside,
}
