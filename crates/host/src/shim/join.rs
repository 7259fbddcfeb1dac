//! Makes a command that joins a container like the container's first process: its user, user namespace, capabilities
//! and seccomp filter. libcontainer applies only some of these to such commands.
//!
//! Guarantees: no command runs without its container's seccomp filter, or with a user or capability that the container
//! does not have.
//! Assumes: libcontainer has left the process as root of the machine, with [`CAPABILITIES`] besides the container's.

use std::fs::File;
use std::io::{self, PipeWriter};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use libcontainer::capabilities::{drop_privileges, reset_effective};
use libcontainer::oci_spec::runtime::{LinuxSeccomp, Process, Spec};
use libcontainer::seccomp::initialize_seccomp;
use libcontainer::syscall::syscall::create_syscall;
use libcontainer::workload::{Executor, ExecutorError, ExecutorValidationError};
use rustix::process::{Gid, Uid};
use rustix::thread::{set_keep_capabilities, set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use crate::shim::exec::REASON_PREFIX;
use crate::shim::{program, reaper, stdio};
use crate::sys;

/// What the steps below need. They are dropped before the command starts.
pub const CAPABILITIES: [&str; 5] = ["CAP_SYS_ADMIN", "CAP_SETPCAP", "CAP_CHOWN", "CAP_SETUID", "CAP_SETGID"];

#[derive(Clone)]
pub struct JoinExecutor {
    first_process: Process,
    filter: Option<LinuxSeccomp>,
    user_namespace: Option<Arc<File>>,
    stream_owner: Uid,
    reaper_pipe: Arc<PipeWriter>,
}

impl JoinExecutor {
    /// Reads the container's `config.json`.
    pub fn of(config: &Path, reaper_pipe: PipeWriter) -> io::Result<JoinExecutor> {
        let config = Spec::load(config).map_err(io::Error::other)?;
        Ok(JoinExecutor {
            first_process: config.process().clone().ok_or_else(|| io::Error::other("the container has no process"))?,
            filter: config.linux().as_ref().and_then(|linux| linux.seccomp().clone()),
            user_namespace: stdio::user_namespace_of(&config).map(File::open).transpose()?.map(Arc::new),
            stream_owner: stdio::owner(&config)?,
            reaper_pipe: Arc::new(reaper_pipe),
        })
    }

    fn prepare(&self) -> io::Result<()> {
        for stream in [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()] {
            stdio::give(stream, self.stream_owner)?;
        }
        reaper::start(&self.reaper_pipe)?;
        self.become_user()?;
        // The filter may forbid dropping capabilities, but without no_new_privs loading it needs CAP_SYS_ADMIN.
        if self.first_process.no_new_privileges() == Some(true) {
            self.drop_capabilities()?;
            self.load_filter()
        } else {
            self.load_filter()?;
            self.drop_capabilities()
        }
    }

    /// Keeps the capabilities.
    fn become_user(&self) -> io::Result<()> {
        if let Some(namespace) = &self.user_namespace {
            sys::setns(namespace.as_fd(), libc::CLONE_NEWUSER)?;
        }
        set_keep_capabilities(true)?;
        let user = self.first_process.user();
        let groups: Vec<Gid> = user.additional_gids().iter().flatten().map(|group| Gid::from_raw(*group)).collect();
        set_thread_groups(&groups)?;
        let gid = Gid::from_raw(user.gid());
        set_thread_res_gid(gid, gid, gid)?;
        let uid = Uid::from_raw(user.uid());
        set_thread_res_uid(uid, uid, uid)?;
        reset_effective(create_syscall().as_ref()).map_err(io::Error::other)
    }

    fn load_filter(&self) -> io::Result<()> {
        if let Some(filter) = &self.filter {
            initialize_seccomp(filter).map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn drop_capabilities(&self) -> io::Result<()> {
        let own = self.first_process.capabilities().as_ref();
        let own = own.ok_or_else(|| io::Error::other("the container lists no capabilities"))?;
        drop_privileges(own, create_syscall().as_ref()).map_err(io::Error::other)
    }
}

impl Executor for JoinExecutor {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        self.prepare().map_err(|error| ExecutorError::Other(format!("{REASON_PREFIX}join the container: {error}")))?;
        program::check(spec).map_err(|error| ExecutorError::Other(error.to_string()))?;
        Err(ExecutorError::Other(program::run(spec)))
    }

    /// Whether the user may run the program shows only in `exec`, after the change of user.
    fn validate(&self, _: &Spec) -> Result<(), ExecutorValidationError> {
        Ok(())
    }
}
