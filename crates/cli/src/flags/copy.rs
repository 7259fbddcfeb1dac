//! The flags of the commands that bring data into a cluster or out of it.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::Cluster;

#[derive(Args, Clone, Debug, PartialEq)]
pub struct CopyNamespace {
    /// Context of the source cluster in your kubeconfig
    #[arg(long, value_name = "CONTEXT")]
    pub from: String,
    /// Context of the target cluster
    #[arg(long, value_name = "CONTEXT", required_unless_present = "start_source")]
    pub to: Option<String>,
    /// The namespace to copy
    #[arg(long, short, value_name = "NAME")]
    pub namespace: String,
    /// Copy only the objects with these labels, what they own, and their claims
    #[arg(long, short = 'l', value_name = "LABELS")]
    pub selector: Option<String>,
    /// Replace a storage class; may be repeated (default: the same name, or else the target's default class)
    #[arg(long, value_name = "OLD=NEW")]
    pub storage_class: Vec<String>,
    /// Stop the source's workloads for a last pass, verify the data, and create the workloads at the target
    #[arg(long)]
    pub stop: bool,
    /// Print the plan and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Copy nothing, and start the workloads that --stop has stopped
    #[arg(long, conflicts_with_all = ["to", "stop", "dry_run", "storage_class", "helper_image", "helper_binary"])]
    pub start_source: bool,
    #[command(flatten)]
    pub helpers: HelperFlags,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct HelperFlags {
    /// Image of the pods that mount the claims (default: the built-in one on Stead, otherwise busybox:1.37)
    #[arg(long, value_name = "IMAGE")]
    pub helper_image: Option<String>,
    /// Static stead binary for nodes that cannot run this one; may be repeated
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub helper_binary: Vec<PathBuf>,
    /// How long pods may take to start or stop
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = clap::value_parser!(u32).range(1..))]
    pub pod_timeout: u32,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct ClaimFiles {
    /// Name of the claim, also as NAMESPACE/NAME
    pub claim: String,
    /// A directory, or a tar archive
    #[arg(value_name = "DIRECTORY|ARCHIVE", value_hint = ValueHint::AnyPath)]
    pub path: PathBuf,
    /// Namespace of the claim
    #[arg(long, short, value_name = "NAME", default_value = "default")]
    pub namespace: String,
    #[command(flatten)]
    pub helpers: HelperFlags,
    #[command(flatten)]
    pub cluster: Cluster,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Import {
    #[command(flatten)]
    pub files: ClaimFiles,
    /// Create the claim with this size
    #[arg(long, value_name = "QUANTITY")]
    pub size: Option<String>,
    /// Storage class of the new claim
    #[arg(long, value_name = "NAME", requires = "size")]
    pub storage_class: Option<String>,
}
