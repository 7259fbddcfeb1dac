//! Linux below the node agent: containers, images, mounts, cgroups and the pod network. Start at [`Host`].
//!
//! Guarantees: [`Host::perform`] carries out an action and reports the outcome, from any number of threads. Containers
//! are children of their shims: no container stops when this process ends, however it ends, and the next [`Host::open`]
//! adopts them all. Exits of containers are reported through the callback given to [`Host::open`]. Clusters on the same
//! machine share nothing: every name contains the cluster's id.
//!
//! The binary that uses this crate must call [`shim::main`] for its argument `shim` before it starts a thread.

mod cgroup;
pub mod checks;
mod container;
mod csi;
mod device_plugins;
pub mod disk_pressure;
pub mod dns_server;
pub mod drbd;
mod error_text;
pub mod fence;
#[cfg(test)]
mod fixture;
mod grpc;
pub mod holdings;
mod host;
mod image;
pub mod init;
pub mod log;
mod machine;
mod mount;
pub mod named_disks;
pub mod network;
mod probe;
pub mod program;
mod record;
pub mod rootless;
mod sandbox;
pub mod shim;
mod sys;
mod tls;
pub mod volumes_disk;
pub mod workspace;
pub mod xfs_disk;

pub use cgroup::{counters, statistics, usage};
pub use container::exec::{Attach, Exec, ExecRequest, Streams};
pub use error_text::error_text;
pub use host::copy_pause::CopyPause;
pub use host::identities::{forget as forget_identity, install_restored};
pub use host::seen_files::sight_of;
pub use host::{Host, HostConfig, HostError};
pub use image::built_in::PROGRAMS as BUILT_IN_PROGRAMS;
pub use image::http::{agent_for, download, fetch_https};
pub use image::load::load as load_images;
pub use image::mirrors::Registries;
pub use image::pull::pull as pull_image;
pub use image::transport::describe_error;
pub use image::{BUILT_IN, ImageError, ImageStore};
pub use log::directory::LogDirectory;
pub use mount::overlay::check_overlay;
pub use network::Network;
pub use record::run_dir;
pub use shim::protocol::resize as resize_terminal;
pub use sys::{ignore_hangups, use_built_in_name_services};
