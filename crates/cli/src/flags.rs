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
mod site;
mod testing;

pub use alerts::{AlertSettings, Alerts};
pub use cluster::Cluster;
pub use copy::{ClaimFiles, CopyNamespace, HelperFlags, Import};
pub use daily::{Addons, Kubectl, Logs, Nodes, OnNode, Pause, Profiles, Service, Ssh};
pub use data::{Adopt, Backup, Disks, FoundVolumes, Promote, Repair, Restore, Volumes};
pub use fleet::{Support, Upgrade};
pub use machines::{Certificates, EtcdFlags, Join, Migrate, Token};
pub use minikube::MinikubeFlags;
pub use protect::Protect;
pub use recover::Recover;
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
    /// Give a StatefulSet a schedule of backups, their retention and a weekly drill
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
    /// Write the cluster into an archive or a repository while it runs
    Backup(Backup),
    /// Make a cluster from what `stead backup` has written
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

/// The flags that are passed on to `stead server`, which parses their values.
#[derive(Args, Clone, Debug, Default, PartialEq)]
#[command(next_help_heading = "Server options")]
pub struct ServerFlags {
    /// YAML file with flags by their names; those on the command line win
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// Port of the API server; 0 takes a free one (default: 6443; on a node that joins: 10250)
    #[arg(long, value_name = "N")]
    pub api_port: Option<String>,
    /// 127.0.0.1 keeps the API to this machine and its pods (default: 0.0.0.0)
    #[arg(long, value_name = "ADDRESS")]
    pub bind_address: Option<String>,
    /// Further names and addresses for the API's certificate
    #[arg(long, value_name = "NAMES")]
    pub tls_san: Vec<String>,
    /// Controllers to run: `none`, names, or `*,-NAME` for all others (default: *)
    #[arg(long, value_name = "LIST")]
    pub controllers: Option<String>,
    /// Registries, as HOST:PORT or address ranges, that may use plain HTTP or any certificate
    #[arg(long, value_name = "HOSTS")]
    pub insecure_registry: Vec<String>,
    /// Mirrors that are tried before Docker Hub
    #[arg(long, value_name = "URLS")]
    pub registry_mirror: Vec<String>,
    /// Mirrors, logins and certificates in the format of k3s's registries.yaml
    #[arg(long, value_name = "FILE", value_parser = absolute_or_none, value_hint = ValueHint::FilePath)]
    pub private_registry: Option<String>,
    /// Number of nodes on this machine (default: 1)
    #[arg(long, short, value_name = "N")]
    pub nodes: Option<String>,
    /// Number of simulated nodes, which run no containers and report every pod as running
    #[arg(long, value_name = "N")]
    pub fake_nodes: Option<String>,
    /// Run the control plane alone; the same as --nodes 0
    #[arg(long)]
    pub no_node: bool,
    /// Address range of Services (default: 10.96.0.0/16); add an IPv6 range after a comma for dual stack
    #[arg(long, value_name = "CIDR")]
    pub service_cidr: Option<String>,
    /// Address range of pods (default: 10.244.0.0/16); add an IPv6 range after a comma for dual stack
    #[arg(long, value_name = "CIDR")]
    pub pod_cidr: Option<String>,
    /// Address range of load balancers, which this machine reaches (default: 10.64.0.0/24)
    #[arg(long, value_name = "CIDR")]
    pub load_balancer_cidr: Option<String>,
    /// Address of this machine for Ingresses and load balancers, also 127.0.0.1; `none` closes it again (default: none)
    #[arg(long, value_name = "ADDRESS")]
    pub listen_address: Option<String>,
    /// Address of the Service kube-dns (default: the tenth of the Service range)
    #[arg(long, value_name = "IP")]
    pub dns_ip: Option<String>,
    /// Cluster domain (default: cluster.local)
    #[arg(long, value_name = "NAME")]
    pub domain: Option<String>,
    /// Free disk space or memory below which a node takes no new pods and evicts some, such as nodefs.available<10%
    /// or memory.available<500Mi (default: 100Mi of memory; no new pods below 10 % or 5 GiB of the disk, whichever is
    /// less; evictions below 2 % or 1 GiB)
    #[arg(long, value_name = "EXPR")]
    pub eviction_hard: Option<String>,
    /// Keep the volumes on XFS, for short pauses: on this empty device, or in a file of this size
    #[arg(long, value_name = "DISK")]
    pub volume_disk: Option<String>,
    /// EncryptionConfiguration for the stored objects, with the providers aesgcm, secretbox, aescbc and identity
    #[arg(long, value_name = "FILE", value_parser = absolute, value_hint = ValueHint::FilePath)]
    pub encryption_provider_config: Option<String>,
    #[command(flatten)]
    pub etcd: EtcdFlags,
    /// Run etcd, so that more servers can join; a single server keeps its objects and its running pods
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub ha: Option<bool>,
    #[command(flatten)]
    pub site: site::SiteFlags,
    #[command(flatten)]
    pub oidc: site::OidcFlags,
    /// With --ha, --etcd or `stead join`: the name of this machine's node (default: the host name)
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Audit policy (audit.k8s.io/v1); without one nothing is audited
    #[arg(long, value_name = "FILE", value_parser = absolute, value_hint = ValueHint::FilePath)]
    pub audit_policy_file: Option<String>,
    /// File for audit events, one JSON object per line
    #[arg(long, value_name = "FILE", value_parser = absolute, value_hint = ValueHint::FilePath)]
    pub audit_log_path: Option<String>,
    /// Size at which a new audit file is begun (default: 100)
    #[arg(long, value_name = "MB")]
    pub audit_log_maxsize: Option<String>,
    /// Number of old audit files to keep (default: all)
    #[arg(long, value_name = "N")]
    pub audit_log_maxbackup: Option<String>,
    /// Days to keep old audit files (default: no limit)
    #[arg(long, value_name = "DAYS")]
    pub audit_log_maxage: Option<String>,
    /// Least severe events that the server logs (default: info)
    #[arg(long, value_name = "LEVEL", value_parser = ["error", "warn", "info", "debug", "trace"])]
    pub log_level: Option<String>,
    /// Form of the server's log (default: text)
    #[arg(long, value_name = "FORMAT", value_parser = ["text", "json"])]
    pub log_format: Option<String>,
}

impl ServerFlags {
    /// The given flags as arguments for `stead server`.
    pub fn words(&self) -> Vec<String> {
        let values = [
            ("--bind-address", &self.bind_address),
            ("--tls-san", &list(&self.tls_san)),
            ("--controllers", &self.controllers),
            ("--insecure-registry", &list(&self.insecure_registry)),
            ("--registry-mirror", &list(&self.registry_mirror)),
            ("--private-registry", &self.private_registry),
            ("--api-port", &self.api_port),
            ("--nodes", &self.nodes),
            ("--fake-nodes", &self.fake_nodes),
            ("--service-cidr", &self.service_cidr),
            ("--pod-cidr", &self.pod_cidr),
            ("--load-balancer-cidr", &self.load_balancer_cidr),
            ("--listen-address", &self.listen_address),
            ("--dns-ip", &self.dns_ip),
            ("--domain", &self.domain),
            ("--volume-disk", &self.volume_disk),
            ("--eviction-hard", &self.eviction_hard),
            ("--encryption-provider-config", &self.encryption_provider_config),
            ("--etcd", &self.etcd.etcd),
            ("--etcd-cafile", &self.etcd.etcd_cafile),
            ("--etcd-certfile", &self.etcd.etcd_certfile),
            ("--etcd-keyfile", &self.etcd.etcd_keyfile),
            ("--ha", &self.ha.filter(|is| *is).map(|is| is.to_string())),
            ("--node-name", &self.node_name),
            ("--audit-policy-file", &self.audit_policy_file),
            ("--audit-log-path", &self.audit_log_path),
            ("--audit-log-maxsize", &self.audit_log_maxsize),
            ("--audit-log-maxbackup", &self.audit_log_maxbackup),
            ("--audit-log-maxage", &self.audit_log_maxage),
            ("--log-level", &self.log_level),
            ("--log-format", &self.log_format),
        ];
        let all = values
            .into_iter()
            .map(|(flag, value)| (flag, value.clone()))
            .chain(self.site.values())
            .chain(self.oidc.values());
        let given = all.filter_map(|(flag, value)| Some([flag.to_owned(), value?]));
        given.flatten().chain(self.no_node.then(|| "--no-node".to_owned())).collect()
    }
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

fn list(items: &[String]) -> Option<String> {
    items.first().map(|_| items.join(","))
}

/// Makes a path absolute: a server that systemd starts has another working directory.
fn absolute(path: &str) -> Result<String, String> {
    let path = std::path::absolute(path).map_err(|error| error.to_string())?;
    Ok(path.to_string_lossy().into_owned())
}

fn absolute_or_none(path: &str) -> Result<String, String> {
    if path == "none" { Ok(path.into()) } else { absolute(path) }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_of_the_server_is_handed_on() {
        let flags = ServerFlags::augment_args(clap::Command::new("stead"));
        for flag in flags.get_arguments().filter(|flag| flag.get_id() != "config") {
            let name = format!("--{}", flag.get_long().expect("flags of the server have long names"));
            let value = match flag.get_possible_values().first() {
                Some(value) => value.get_name().to_owned(),
                None => "/7".to_owned(),
            };
            let takes_value = flag.get_action().takes_values();
            let given = if takes_value { format!("{name}={value}") } else { name.clone() };
            let words = match Cli::try_parse_from(["stead", "up", &given]).expect("the flag exists").command {
                Some(Command::Up(up)) => up.server.words(),
                other => panic!("{other:?}"),
            };
            let expected = if takes_value { vec![name, value] } else { vec![name] };
            assert_eq!(words, expected);
        }
    }
}
