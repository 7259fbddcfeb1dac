//! Lets libcontainer build without CRIU, the tool that checkpoints containers.
//!
//! Stead never checkpoints a container, but libcontainer has no feature to leave that out, and the real `rust-criu`
//! builds a protobuf compiler first. This crate has the names that libcontainer uses. Connecting to CRIU fails, so
//! nothing else can be called.

use std::os::fd::RawFd;

const LEFT_OUT: &str = "this build cannot checkpoint containers";

/// A connection to CRIU. None can exist.
pub enum Criu {}

/// How a checkpoint treats cgroups. None can exist.
#[derive(Clone)]
pub enum CgMode {}

macro_rules! options {
    ($($name:ident($($argument:ty),+);)*) => {$(
        pub fn $name(&mut self, $(_: $argument),+) {
            match *self {}
        }
    )*};
}

impl Criu {
    /// # Errors
    /// Always.
    pub fn new() -> Result<Criu, &'static str> {
        Err(LEFT_OUT)
    }

    pub fn get_criu_version(&mut self) -> Result<u32, &'static str> {
        match *self {}
    }

    pub fn dump(&mut self) -> Result<(), &'static str> {
        match *self {}
    }

    options! {
        add_external(String);
        cgroups_mode(CgMode);
        set_empty_net_ns(bool);
        set_ext_unix_sk(bool);
        set_external_mount(String, String);
        set_file_locks(bool);
        set_images_dir_fd(RawFd);
        set_leave_running(bool);
        set_link_remap(bool);
        set_log_file(String);
        set_log_level(i32);
        set_manage_cgroups(bool);
        set_orphan_pts_master(bool);
        set_page_server(String, i32);
        set_pid(i32);
        set_root(String);
        set_shell_job(bool);
        set_tcp_established(bool);
        set_tcp_skip_in_flight(bool);
        set_work_dir_fd(RawFd);
    }
}

/// libcontainer calls this only while it has a connection.
pub fn criu_ns_to_key(_namespace: &str) -> String {
    unreachable!("{LEFT_OUT}")
}
