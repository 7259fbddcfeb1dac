//! The flags of the commands that visit all machines.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::Cluster;

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Support {
    /// The archive (default: stead-support-TIME.tar.gz)
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub cluster: Cluster,
}

#[derive(Args, Clone, Debug, PartialEq)]
pub struct Upgrade {
    /// The directory of a release or one of its .tar.gz archives, as a path or a URL; or the path of a binary
    #[arg(value_name = "FILE|URL", value_hint = ValueHint::AnyPath)]
    pub release: String,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Checksum of the file, or of a directory's SHA256SUMS (default: what SHA256SUMS beside the file says)
    #[arg(long, value_name = "HEX")]
    pub sha256: Option<String>,
    /// Verify the release, print the plan and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Upgrade only this machine, also if it has opted out or its release lacks this command
    #[arg(long, conflicts_with = "skip")]
    pub local: bool,
    /// Leave this node out, and do not wait for it; may be repeated
    #[arg(long, value_name = "NAME")]
    pub skip: Vec<String>,
    /// Roll a machine back unless it works after this time (default: 15 where pods may have a fence, otherwise 60)
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    pub start_timeout: Option<u32>,
}
