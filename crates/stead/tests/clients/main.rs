//! Clients that others wrote, unmodified and from the package registries, against the real binary. Needs root and the
//! network.
//!
//! Each module is one client on a cluster of its own; `guest` runs Stead on another kernel.
//! A client that notices a difference from Kubernetes has found a bug of Stead.

#[allow(dead_code, reason = "the whole-system tests use the rest")]
#[path = "../system/cluster.rs"]
mod cluster;
mod csi;
mod debian;
mod device_plugin;
mod guest;
mod helm;
#[allow(dead_code, reason = "the whole-system tests use the rest")]
#[path = "../system/images.rs"]
mod images;
mod install;
mod node;
mod patroni;
mod postgres;
mod processor;
mod python;
mod rabbitmq;
#[allow(dead_code, reason = "the whole-system tests use the rest")]
#[path = "../system/rack.rs"]
mod rack;
#[allow(dead_code, reason = "the whole-system tests use the rest")]
#[path = "../system/registry_process.rs"]
mod registry_process;
mod rust;
mod tutorials;
