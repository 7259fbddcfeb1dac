//! Images: the store on disk, pulling from registries, loading from files, and unpacking layers.

pub mod artifact;
pub mod built_in;
mod config;
pub mod http;
mod lending;
pub mod load;
pub mod mirrors;
pub mod platform;
mod proxy;
pub mod pull;
mod registry;
mod share;
mod store;
mod tls;
pub mod transport;
pub mod users;

pub use built_in::BUILT_IN;
pub use config::ConfigFile;
pub use stead_file_tree::digest::sha256;
pub use store::{ImageError, ImageStore, NewLayer, Stored, parse};
