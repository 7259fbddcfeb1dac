//! Starts a command with the server's rights for an administrator without sudo.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use stead_api::User;
use stead_client::routes::delegated;

use crate::Server;

/// Such a user can become root through a privileged pod anyway, but only if the cluster has a node.
pub fn start(server: &Server, user: &User, data_dir: &Path, order: &[u8]) -> Result<String> {
    let has_node = server.hosts.get().is_some_and(|hosts| !hosts.is_empty());
    ensure!(has_node && user.groups.iter().any(|group| group == "system:masters"), "run this with sudo");
    let mut command =
        Command::new(std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or("/proc/self/exe".into()));
    command.arg(delegated::COMMAND).arg(data_dir).arg(std::str::from_utf8(order)?);
    let mut child = command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).spawn()?;
    std::thread::spawn(move || child.wait());
    Ok(String::new())
}
