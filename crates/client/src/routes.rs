//! Stead's own routes, with the types that the server and its callers share.

pub mod delegated;
pub mod paths;
pub mod problems;
