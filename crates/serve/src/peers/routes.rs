//! The routes below [`PREFIX`](super::PREFIX), by the first part of their path. Their types are beside their handlers.

// A server asks a machine. `stead_transfer_io::Route` has the sessions for volumes.
pub const USAGE: &str = "usage";
pub const FILLS: &str = "fills";
pub const SOCKETS: &str = "sockets";
pub const SNAPSHOTS: &str = "snapshots";
pub const IMAGE: &str = "image";
pub const MAINTENANCE: &str = "maintenance";

// A machine asks a server.
pub const SERVERS: &str = "servers";
pub const JOIN: &str = "join";
pub const LEAVE: &str = "leave";
pub const FEED: &str = "feed";
pub const VOLUME_SECRETS: &str = "volume-secrets";
pub const TRUST: &str = "trust";
pub const ADDRESSES: &str = "addresses";
pub const IMAGE_SOURCE: &str = "image-source";
pub const SOURCES: &str = "sources";
