//! Shared by the tests with the real kubectl: an API server over plain HTTP with one pod, whose exec runs a local
//! process.

pub mod kubectl;
pub mod process;
pub mod server;
