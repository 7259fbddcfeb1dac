//! The commands, a module for each. They ask and print; nothing that the server runs imports them.

pub mod addons;
pub mod alerts;
pub mod backup;
pub mod backups;
pub mod catalog;
pub mod certificates;
pub mod checkpoint;
pub mod completion;
pub mod context;
pub mod copy;
pub mod dashboard;
pub mod delegated;
pub mod delete;
pub mod disk;
pub mod doctor;
pub mod example;
pub mod image;
pub mod install_service;
pub mod kubectl;
pub mod lifecycle;
pub mod logs;
pub mod machines;
pub mod missing;
pub mod nodes;
pub mod pages;
pub mod pause;
pub mod profiles;
pub mod protect;
pub mod recover;
pub mod repair;
pub mod repository;
pub mod restore;
pub mod run;
pub mod sandbox;
pub mod service;
pub mod status;
pub mod support;
pub mod upgrade;
pub mod volume;
pub mod why;

use std::path::Path;

use anyhow::Result;
use stead_cli::Command;
use stead_cli::flags::{Addons, Nodes, Profiles, Up, Volumes};
use stead_client::rights::advise;
use stead_client::{Client, rights};
use stead_serve::recovery::rivals::refuse_second_cluster;

use crate::tell;
use crate::terminal::out;

/// A command prints what it did in a line or two. Its error is one line that says what to do.
pub fn perform(command: Command) -> Result<()> {
    if let Some(data_dir) = asks_server_of(&command) {
        check_rights(data_dir, needs_files(&command))?;
    }
    sandbox::keep_apart(&command)?;
    match command {
        Command::Up(up) => start(&up, |up| lifecycle::up(up).and_then(|_| lifecycle::fill(up))),
        Command::Try(up) => start(&example::simulation::choose_nodes(up)?, example::run),
        Command::Down(asked) => lifecycle::down(&asked),
        Command::Delete(asked) => delete::run(&asked),
        Command::InstallService(asked) => install_service::install(&asked),
        Command::Profile(Profiles::List { output }) => profiles::list(output),

        Command::Status(asked) => status::run(&asked),
        Command::Why(asked) => why::why(&asked),
        Command::Dashboard(asked) => dashboard::run(&asked),
        Command::Logs(asked) if asked.node.is_some() => logs::remote::run(&asked),
        Command::Logs(asked) => logs::run(&asked),
        Command::Doctor { cluster } => doctor::run(&cluster.data_dir),
        Command::Alerts(asked) => alerts::run(&asked),
        Command::Support(asked) => support::run(&asked),

        Command::Run(_) => unreachable!("`main` performs it, to pass its exit code on"),
        Command::Checkpoint(asked) => checkpoint::run(&asked),
        Command::Reset(asked) => checkpoint::reset(&asked),
        Command::Image(asked) => image::run(&asked).map_err(advise),
        Command::Addons(asked) => addons::run(&asked),
        Command::Node(asked) => nodes::run(&asked),
        Command::Pause(asked) => pause::pause(&asked),
        Command::Unpause(asked) => pause::unpause(&asked),

        Command::Kubectl(asked) => kubectl::run(&asked),
        Command::UpdateContext(asked) => context::update(asked.kubeconfig.as_deref(), &asked.cluster.data_dir),
        Command::Service(asked) => service::run(&asked),
        Command::Tunnel { cluster } => service::tunnel(&cluster),
        Command::Ip(asked) => nodes::print_address(&asked),
        Command::Ssh(asked) => nodes::shell(&asked),

        Command::Protect(asked) => protect::run(&asked),
        Command::Backup(asked) => backup::run(asked).map_err(advise),
        Command::Backups(asked) => backups::run(&asked).map_err(advise),
        Command::Sandbox(asked) => sandbox::run(&asked).map_err(advise),
        Command::Drill(asked) => backup::drill::of_target(&asked),
        Command::Verify(place) => backup::run(stead_cli::flags::Backup {
            verify: Some(place.name.clone().into()),
            ..backup::flags_for(&place)
        })
        .map_err(advise),
        Command::Repository(asked) => repository::run(asked).map_err(advise),
        Command::Restore(asked) => restore::run(asked, &refuse_second_cluster).map_err(advise),
        Command::Recover(asked) => recover::run(asked).map_err(advise),
        Command::Repair(asked) => repair::run(&asked).map_err(advise),
        Command::Volume(Volumes::Import(asked)) => copy::volume::import(&asked),
        Command::Volume(Volumes::Export(asked)) => copy::volume::export(&asked),
        Command::Volume(asked) => volume::run(&asked).map_err(advise),
        Command::Disk(asked) => disk::run(&asked).map_err(advise),
        Command::Copy(asked) => copy::namespace::run(&asked),

        Command::Token(asked) => machines::token(&asked).map_err(advise),
        Command::Join(asked) => machines::join(&asked),
        Command::Leave { cluster } => machines::leave(&cluster).map_err(advise),
        Command::Reconnect { server, cluster } => machines::reconnect(&cluster.data_dir, &server).map_err(advise),
        Command::Upgrade(asked) => upgrade::run(&asked),
        Command::Certificates(asked) => certificates::run(&asked).map_err(advise),
        Command::Migrate(asked) => machines::migrate(&asked).map_err(advise),

        Command::Completion { shell } => {
            pages::completion(shell);
            Ok(())
        }
        Command::Man { directory } => pages::manual(&directory),
        Command::Version => {
            tell!("stead {} (Kubernetes {})", env!("CARGO_PKG_VERSION"), stead_serve::KUBERNETES_VERSION);
            Ok(())
        }
        Command::Help(text) => {
            out::text(format_args!("{text}"));
            Ok(())
        }
    }
}

/// What `stead up` and `stead try` have in common.
fn start(up: &Up, as_server: fn(&Up) -> Result<()>) -> Result<()> {
    doctor::warn(&up.server);
    let data_dir = &up.cluster.data_dir;
    let start_process = || {
        check_rights(data_dir, rights::is_foreign(data_dir) && !Client::new(data_dir).is_up())?;
        if lifecycle::has_joined(data_dir) { lifecycle::up_as_node(up) } else { as_server(up) }
    };
    if up.foreground {
        return lifecycle::foreground::run(up, start_process);
    }
    start_process()?;
    machines::servers::invite(up)
}

fn check_rights(data_dir: &Path, needs_files: bool) -> Result<()> {
    if needs_files { rights::check(data_dir) } else { rights::check_api(data_dir) }
}

/// Whether a command reads or writes the data directory, or starts or stops the server.
fn needs_files(command: &Command) -> bool {
    match command {
        Command::Node(asked) => !matches!(asked, Nodes::List { .. }),
        _ => matches!(command, Command::Down(_) | Command::Logs(_) | Command::UpdateContext(_)),
    }
}

/// The data directory of the cluster whose server a command asks.
fn asks_server_of(command: &Command) -> Option<&Path> {
    let cluster = match command {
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
