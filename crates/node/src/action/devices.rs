//! The devices of device plugins: how many a node has, and how many a container needs.

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeviceCount {
    pub all: usize,
    pub healthy: usize,
}

/// A container's limit of an extended resource. Without a plugin, such a resource is only counted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceRequest {
    pub resource: String,
    pub count: usize,
    /// Whether the container ends before the pod's next one starts, which may then have the same devices.
    pub is_reusable: bool,
}
