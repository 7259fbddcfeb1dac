//! The small parts that all crates with I/O share: the clock, random numbers, the log, files, tasks, listeners and the
//! HTTP client.

pub mod accept;
pub mod addresses;
pub mod channel;
pub mod client;
pub mod clock;
pub mod etcd_status;
pub mod files;
pub mod logging;
pub mod prometheus;
pub mod random;
pub mod settings;
pub mod stall;
pub mod task;
pub mod tls_client;
pub mod tree;
pub mod upgrade;
pub mod user;
pub mod vital_thread;
