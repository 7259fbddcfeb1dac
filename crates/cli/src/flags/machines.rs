//! The flags of the commands that make one cluster of several machines.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::Cluster;

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Token {
    /// Create a token with which machines can join
    Create {
        #[command(flatten)]
        cluster: Cluster,
        /// Print the whole command for the other machine
        #[arg(long)]
        print_join_command: bool,
        /// Let servers join with it, too, which gives its holder all keys of the cluster
        #[arg(long)]
        server: bool,
        /// How long the token is valid
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = super::interval)]
        ttl: Duration,
    },
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Join {
    /// The API server
    #[arg(value_name = "HOST:PORT")]
    pub server: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// What `stead token create` has printed
    #[arg(long, value_name = "TOKEN")]
    pub token: String,
    /// The hash of the cluster's CA, by which this machine recognizes the server
    #[arg(long, alias = "discovery-token-ca-cert-hash", value_name = "HASH")]
    pub ca_hash: String,
    /// Join as a further server of a cluster with --ha
    #[arg(long = "server", conflicts_with = "tunnel")]
    pub as_server: bool,
    /// Use VXLAN also to machines on the same link
    #[arg(long)]
    pub tunnel: bool,
    #[command(flatten)]
    pub flags: super::ServerFlags,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Migrate {
    #[command(flatten)]
    pub cluster: Cluster,
    /// Copy the cluster into the empty etcd that --etcd names
    #[arg(long, requires = "etcd", required_unless_present = "from_etcd")]
    pub to_etcd: bool,
    /// Make this server the only one, with a store of its own
    #[arg(long, conflicts_with_all = ["to_etcd", "EtcdFlags"])]
    pub from_etcd: bool,
    #[command(flatten)]
    pub etcd: super::EtcdFlags,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Certificates {
    /// Make all copies of the administrator's kubeconfig useless, and write a new one on each server
    Revoke {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Replace the cluster's CA, and with it all client certificates; nodes stay joined and pods run on
    Rotate {
        #[command(flatten)]
        cluster: Cluster,
        /// Finish without the nodes that do not answer; they have to join again
        #[arg(long)]
        force: bool,
    },
}
