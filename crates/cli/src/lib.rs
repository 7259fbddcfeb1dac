//! The command line: `stead up`, `status`, `down` and the others that `flags.rs` declares.
//!
//! Start at `run`. A command prints what it did in a line or two, and on failure one line that says what to do. It
//! talks to the server through a socket in the data directory, or through the API (`client.rs`).

pub mod addons;
mod alerts;
mod apply;
pub mod args;
pub mod completion;
pub mod confirm;
pub mod context;
pub mod delegated;
pub mod drain;
pub mod evidence;
pub mod example;
mod findings;
pub mod flags;
mod help;
pub mod in_force;
pub mod kubectl;
pub mod lifecycle;
mod localhost;
pub mod logs;
pub mod nodes;
pub mod ordinals;
pub mod out;
pub mod pages;
pub mod paths;
pub mod pause;
pub mod problems;
pub mod profile_list;
pub mod progress;
pub mod promote;
mod protect;
pub mod rebalance;
pub mod report;
pub mod safety;
pub mod service;
pub mod status;
pub mod table;
pub mod urls;
pub mod volumes;
pub mod wait;

use std::path::Path;

use anyhow::Result;
pub use flags::Command;
use flags::{Addons, Nodes, Profiles};

/// Performs a command of the client.
///
/// # Errors
/// What went wrong, in one line that says what to do.
pub fn run(command: Command) -> Result<()> {
    if let Some(data_dir) = asks_server_of(&command) {
        if needs_files(&command, data_dir) { rights::check(data_dir)? } else { rights::check_api(data_dir)? }
    }
    match command {
        Command::Up(up) | Command::Try(up) if lifecycle::has_joined(&up.cluster.data_dir) => lifecycle::up_as_node(&up),
        Command::Up(up) => {
            lifecycle::up(&up)?;
            lifecycle::fill(&up)
        }
        Command::Try(up) => example::run(&up),
        Command::Status(asked) => status::run(&asked),
        Command::Protect(asked) => protect::run(&asked),
        Command::Why(asked) => findings::why(&asked),
        Command::Alerts(asked) => alerts::run(&asked),
        Command::Down(down) => lifecycle::down(&down),
        Command::Service(asked) => urls::run(&asked),
        Command::Tunnel { cluster } => urls::tunnel(&cluster),
        Command::Ip(asked) => nodes::print_address(&asked),
        Command::Ssh(ssh) => nodes::shell(&ssh),
        Command::Logs(logs) => logs::run(&logs),
        Command::Kubectl(words) => kubectl::run(&words),
        Command::UpdateContext(asked) => crate::context::update(asked.kubeconfig.as_deref(), &asked.cluster.data_dir),
        Command::Addons(command) => addons::run(&command),
        Command::Node(command) => nodes::run(&command),
        Command::Pause(asked) => pause::pause(&asked),
        Command::Unpause(asked) => pause::unpause(&asked),
        Command::Profile(Profiles::List { output }) => profile::list::list(output),
        Command::InstallService(service) => service::install(&service),
        Command::Completion { shell } => {
            pages::completion(shell);
            Ok(())
        }
        Command::Man { directory } => pages::manual(&directory),
        Command::Help(text) => {
            out::text(format_args!("{text}"));
            Ok(())
        }
        Command::Image(_)
        | Command::Run(_)
        | Command::Doctor { .. }
        | Command::Checkpoint(_)
        | Command::Reset(_)
        | Command::Token(_)
        | Command::Join(_)
        | Command::Leave { .. }
        | Command::Migrate(_)
        | Command::Reconnect { .. }
        | Command::Recover { .. }
        | Command::Certificates(_)
        | Command::Dashboard(_)
        | Command::Support(_)
        | Command::Upgrade(_)
        | Command::Backup(_)
        | Command::Restore(_)
        | Command::Repair(_)
        | Command::Volume(_)
        | Command::Disk(_)
        | Command::Copy(_)
        | Command::Delete(_)
        | Command::Version => {
            anyhow::bail!("this command is not the client's")
        }
    }
}

/// Whether a command reads or writes the data directory, or starts or stops the server.
fn needs_files(command: &Command, data_dir: &Path) -> bool {
    match command {
        Command::Up(_) | Command::Try(_) => rights::is_foreign(data_dir) && !client::is_up(data_dir),
        Command::Node(asked) => !matches!(asked, Nodes::List { .. }),
        _ => matches!(command, Command::Down(_) | Command::Logs(_) | Command::UpdateContext(_)),
    }
}

/// The data directory of the cluster whose server a command asks.
fn asks_server_of(command: &Command) -> Option<&Path> {
    let cluster = match command {
        Command::Up(up) | Command::Try(up) => &up.cluster,
        Command::Status(status) => &status.cluster,
        Command::Why(asked) => &asked.cluster,
        Command::Down(down) => &down.cluster,
        Command::Service(asked) => &asked.cluster,
        Command::Ip(asked) => &asked.cluster,
        Command::Ssh(ssh) => &ssh.cluster,
        Command::Logs(logs) => &logs.cluster,
        Command::Kubectl(kubectl) => &kubectl.cluster,
        Command::UpdateContext(asked) => &asked.cluster,
        Command::Pause(asked) | Command::Unpause(asked) => &asked.cluster,
        Command::Addons(
            Addons::List { cluster, .. } | Addons::Enable { cluster, .. } | Addons::Disable { cluster, .. },
        )
        | Command::Node(Nodes::List { cluster } | Nodes::Add { cluster } | Nodes::Delete { cluster, .. })
        | Command::Tunnel { cluster } => cluster,
        _ => return None,
    };
    Some(&cluster.data_dir)
}
