//! Images: the store on disk, pulling from registries, loading from files, and unpacking layers.

pub mod artifact;
pub mod built_in;
pub mod compression;
mod config;
pub mod digest;
pub mod http;
pub mod load;
pub mod lower;
pub mod mirrors;
pub mod platform;
mod proxy;
pub mod pull;
mod registry;
mod share;
mod store;
pub mod tar;
mod tls;
pub mod transport;
pub mod unpack;
pub mod users;

pub use built_in::BUILT_IN;
pub use config::ConfigFile;
pub use digest::sha256;
pub use store::{ImageError, ImageStore, NewLayer, Stored, parse};
