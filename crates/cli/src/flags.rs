//! Declares every command and flag. clap makes the parser, `--help`, completions and manual pages from these types.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum, ValueHint};

mod alerts;
mod cluster;
mod copy;
mod daily;
mod data;
mod fleet;
mod machines;
pub(crate) mod minikube;
mod protect;
mod recover;
mod sandbox;
mod server;
mod testing;

pub use alerts::{AlertSettings, Alerts};
pub use cluster::Cluster;
pub use copy::{ClaimFiles, CopyNamespace, HelperFlags, Import};
pub use daily::{Addons, Kubectl, Logs, Nodes, OnNode, Pause, Profiles, Service, Ssh};
pub use data::{Adopt, Backup, Disks, Dismiss, FoundVolumes, Promote, Repair, Restore, Volumes};
pub use fleet::{Support, Upgrade};
pub use machines::{Certificates, Join, Migrate, Token};
pub use minikube::MinikubeFlags;
pub use protect::{AddRepository, Backups, Drill, Place, Protect, Repositories, Rules};
pub use recover::Recover;
pub use sandbox::{CreateSandbox, Sandboxes};
pub use server::{EtcdFlags, ServerFlags};
pub use testing::{Checkpoint, Contents, Reset, Run, Wait, WaitFor};

/// Replaces that default.
pub const DATA_DIR_VARIABLE: &str = "STEAD_DATA_DIR";

/// Kubernetes for stateful applications, in one binary
#[derive(Debug, Parser)]
#[command(name = "stead", args_override_self = true, disable_version_flag = true, max_term_width = 110)]
pub struct Cli {
    /// Print the version
    #[arg(long, short = 'V')]
    pub version: bool,
    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Command {
    /// Start the cluster and merge its context `stead` into your kubeconfig
    #[command(visible_alias = "start")]
    Up(Up),
    /// Start the cluster and apply an example: a StatefulSet of three pods, each with its own volume and address
    Try(Up),
    /// Show what runs and what needs attention
    Status(Status),
    /// Say why an object does not work, and what to do next
    Why(Why),
    /// Give an application, a namespace or the cluster a schedule of backups
    Protect(Protect),
    /// Have problems reported to a webhook, or by Prometheus
    #[command(subcommand)]
    Alerts(Alerts),
    /// Check whether this machine can run pods, and name the remedy for each fault
    Doctor {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Run a command with a private cluster, which is deleted when the command ends
    Run(Run),
    /// Save all objects and volumes under a name, for `stead reset`
    Checkpoint(Checkpoint),
    /// Take all objects and volumes back to a checkpoint
    Reset(Reset),
    /// Open the dashboard in a browser, and serve it until Ctrl-C
    Dashboard(Dashboard),
    /// Stop the cluster and keep all data
    #[command(visible_alias = "stop")]
    Down(Down),
    /// Stop the cluster and delete all of its data
    Delete(Delete),
    /// Back an application up now, or write the cluster into an archive or a repository
    Backup(Backup),
    /// List every restore point, with its size and its drill
    Backups(Backups),
    /// Run a copy of an application in a private cluster that reaches nothing
    #[command(subcommand)]
    Sandbox(Sandboxes),
    /// Try a backup by restoring it into a sandbox
    Drill(Drill),
    /// Read a repository or an archive through, and check it
    Verify(Place),
    /// Add, list and prune the places for backups
    #[command(subcommand)]
    Repository(Repositories),
    /// Give an application its data back, or make a cluster from a backup
    Restore(Restore),
    /// Save what is intact of a damaged store
    Repair(Repair),
    /// Show and move the volumes of claims
    #[command(subcommand)]
    Volume(Volumes),
    /// Name the disks of this machine, so that a StorageClass can choose one
    #[command(subcommand)]
    Disk(Disks),
    /// Copy a namespace with the data of its claims from one Kubernetes cluster to another
    Copy(CopyNamespace),
    /// Stop containers where they are, until `stead unpause`
    Pause(Pause),
    /// Let paused containers go on
    Unpause(Pause),
    /// Manage the images that the cluster's nodes have
    #[command(subcommand)]
    Image(Image),
    /// Let other machines join
    #[command(subcommand)]
    Token(Token),
    /// Make this machine a node or a server of another machine's cluster
    Join(Join),
    /// Stop this machine's pods and take it out of the cluster that it has joined
    Leave {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Tell this machine the new address of its server; its pods run on
    Reconnect {
        /// The API server
        #[arg(value_name = "HOST:PORT")]
        server: String,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Find out what is left after a loss, show a plan with what each step loses, and carry it out
    Recover(Recover),
    /// Revoke the administrator's kubeconfigs, or replace the cluster's CA
    #[command(subcommand)]
    Certificates(Certificates),
    /// Move a cluster that is down into etcd, or back into its data directory
    Migrate(Migrate),
    /// Print the URLs of Services as this machine reaches them
    Service(Service),
    /// Say at which addresses this machine reaches LoadBalancer Services; without root, open them on localhost
    Tunnel {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Print a node's address
    Ip(OnNode),
    /// Open a shell, or run a command, on the machine that a node is: this one
    Ssh(Ssh),
    /// Print the server's log
    Logs(Logs),
    /// Write the logs and the state of all machines into one archive, without Secrets and keys
    Support(Support),
    /// Verify a release and bring it to all machines, one at a time; pods run on
    Upgrade(Upgrade),
    /// Run kubectl with the cluster's context
    Kubectl(Kubectl),
    /// Merge the cluster's context into your kubeconfig again and make it the current one
    UpdateContext(Context),
    /// Show and change what minikube calls addons
    #[command(subcommand)]
    Addons(Addons),
    /// Show and change the cluster's nodes
    #[command(subcommand)]
    Node(Nodes),
    /// Show the clusters of this machine that have a name
    #[command(subcommand)]
    Profile(Profiles),
    /// Write a systemd unit that starts the cluster at boot
    InstallService(InstallService),
    /// Print a completion script for a shell
    Completion { shell: Shell },
    /// Write the manual pages into a directory
    Man {
        #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
        directory: PathBuf,
    },
    /// Print the version
    Version,
    /// The text of `--help`.
    #[command(skip)]
    Help(String),
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Up {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Kubeconfig to merge the context into (default: $KUBECONFIG or ~/.kube/config; under sudo also the caller's)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub kubeconfig: Option<PathBuf>,
    /// Stay, print the log, and stop the cluster on a signal; for a container
    #[arg(long)]
    pub foreground: bool,
    #[command(flatten)]
    pub contents: Contents,
    #[command(flatten)]
    pub server: ServerFlags,
    #[command(flatten)]
    pub minikube: MinikubeFlags,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Status {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Print JSON, for scripts
    #[arg(long, short, value_name = "FORMAT")]
    pub output: Option<Output>,
    /// Print the status again whenever it has changed
    #[arg(long, short)]
    pub watch: bool,
    /// Show each pod, backup and machine, as it does without a terminal
    #[arg(long)]
    pub details: bool,
    /// Exit with 1 if there is any problem
    #[arg(long, conflicts_with = "watch")]
    pub check: bool,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Why {
    /// The object, as for kubectl: statefulset/db, svc web
    #[arg(value_name = "KIND/NAME", required = true, num_args = 1..=2)]
    pub object: Vec<String>,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Namespace of the object (default: that of your context)
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Print JSON, for scripts
    #[arg(long, short, value_name = "FORMAT")]
    pub output: Option<Output>,
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Dashboard {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Print the link without opening a browser
    #[arg(long)]
    pub url: bool,
    /// Listen on this port of 127.0.0.1 instead of a free one
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
    /// Act as the user of this file's current context
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    Json,
}

/// `--keep-containers` and `--grace-period` exclude each other: the last one counts.
#[derive(Args, Clone, Debug, PartialEq)]
pub struct Down {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Leave the containers running; the next `stead up` adopts them
    #[arg(long, overrides_with = "grace_period")]
    pub keep_containers: bool,
    /// Kill containers that have not ended after this time (default: each pod's own grace period)
    #[arg(long, value_name = "SECONDS", value_parser = seconds, overrides_with = "keep_containers")]
    pub grace_period: Option<u64>,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Delete {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Kubeconfig to remove the context from, besides those that `stead up` merged it into
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub kubeconfig: Option<PathBuf>,
    /// Do not ask before volumes are deleted
    #[arg(long, short)]
    pub yes: bool,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Context {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Kubeconfig to merge the context into (default: $KUBECONFIG or ~/.kube/config; under sudo also the caller's)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub kubeconfig: Option<PathBuf>,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct InstallService {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Print the unit and change nothing
    #[arg(long)]
    pub print: bool,
    #[command(flatten)]
    pub server: ServerFlags,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Image {
    /// Load images that docker or podman has, or archives: `docker save`, `podman save` or an OCI layout, also
    /// compressed
    Load {
        /// Names of images, archives or OCI layout directories; - reads standard input
        #[arg(value_name = "FILE", required = true, value_hint = ValueHint::AnyPath)]
        files: Vec<String>,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Build an image with buildah, podman or docker, and load it
    Build(Build),
    /// Pull an image from a registry
    Pull(Pull),
    /// List images
    Ls {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Remove an image
    Rm {
        /// Name or ID of the image
        name: String,
        #[command(flatten)]
        cluster: Cluster,
    },
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Build {
    /// Directory with the sources
    #[arg(value_name = "DIR", default_value = ".", value_hint = ValueHint::DirPath)]
    pub context: PathBuf,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Name of the image
    #[arg(long, short, value_name = "NAME")]
    pub tag: String,
    /// The Dockerfile (default: that in DIR)
    #[arg(long, short, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub file: Option<PathBuf>,
    /// A flag for the builder without its dashes, such as build-arg=VERSION=2
    #[arg(long, value_name = "FLAG")]
    pub build_opt: Vec<String>,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Pull {
    /// Name of the image, such as docker.io/library/postgres:17
    pub name: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// User name for a registry that requires one
    #[arg(long)]
    pub username: Option<String>,
    /// Password; other users of the machine can see it in the process list, unlike with --password-stdin
    #[arg(long)]
    pub password: Option<String>,
    /// Read the password from standard input
    #[arg(long)]
    pub password_stdin: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// A time such as `6h` or `1h30m`, at least a minute.
fn interval(text: &str) -> Result<Duration, String> {
    let time = text.parse::<jiff::SignedDuration>().ok().and_then(|time| Duration::try_from(time).ok());
    time.filter(|time| *time >= Duration::from_secs(60))
        .ok_or_else(|| "a time of a minute or more is wanted, such as 6h".into())
}

fn seconds(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| "that is no number of seconds".to_owned())
}
