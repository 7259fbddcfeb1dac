//! The commands, a module for each. They ask and print; nothing that the server runs imports them.

pub mod backup;
pub mod certificates;
pub mod checkpoint;
pub mod copy;
pub mod dashboard;
pub mod disk;
pub mod doctor;
pub mod foreground;
pub mod image;
pub mod machines;
pub mod node_logs;
pub mod recover;
pub mod repair;
pub mod restore;
pub mod run;
pub mod simulation;
pub mod support;
pub mod upgrade;
pub mod volume;

use anyhow::Result;
use stead_cli::flags::Volumes;
use stead_cli::{Command, tell};
use stead_serve::recovery::rivals::refuse_second_cluster;

pub fn perform(command: Command) -> Result<()> {
    let command = match command {
        Command::Try(up) => Command::Try(simulation::choose_nodes(up)?),
        other => other,
    };
    match command {
        Command::Up(ref up) | Command::Try(ref up) => {
            doctor::warn(&up.server);
            if up.foreground {
                foreground::run(&up.cluster, command.clone())
            } else {
                stead_cli::run(command.clone()).and_then(|()| machines::servers::invite(up))
            }
        }
        Command::Delete(asked) => machines::delete(&asked),
        Command::Doctor { cluster } => doctor::run(&cluster.data_dir),
        Command::Checkpoint(asked) => checkpoint::run(&asked),
        Command::Reset(asked) => checkpoint::reset(&asked),
        Command::Image(image) => image::run(&image).map_err(stead_client::rights::advise),
        Command::Backup(asked) => backup::run(&asked).map_err(stead_client::rights::advise),
        Command::Restore(asked) => restore::run(&asked, &refuse_second_cluster).map_err(stead_client::rights::advise),
        Command::Copy(asked) => copy::namespace::run(&asked),
        Command::Volume(Volumes::Import(asked)) => copy::volume::import(&asked),
        Command::Volume(Volumes::Export(asked)) => copy::volume::export(&asked),
        Command::Volume(asked) => volume::run(&asked).map_err(stead_client::rights::advise),
        Command::Disk(asked) => disk::run(&asked).map_err(stead_client::rights::advise),
        Command::Repair(asked) => repair::run(&asked).map_err(stead_client::rights::advise),
        Command::Logs(asked) if asked.node.is_some() => node_logs::run(&asked),
        Command::Support(asked) => support::run(&asked),
        Command::Upgrade(asked) => upgrade::run(&asked),
        Command::Dashboard(asked) => dashboard::run(&asked),
        Command::Token(asked) => machines::token(&asked).map_err(stead_client::rights::advise),
        Command::Join(asked) => machines::join(&asked),
        Command::Leave { cluster } => machines::leave(&cluster).map_err(stead_client::rights::advise),
        Command::Reconnect { server, cluster } => {
            machines::reconnect(&cluster.data_dir, &server).map_err(stead_client::rights::advise)
        }
        Command::Recover(asked) => recover::run(asked).map_err(stead_client::rights::advise),
        Command::Certificates(asked) => certificates::run(&asked).map_err(stead_client::rights::advise),
        Command::Migrate(asked) => machines::migrate(&asked).map_err(stead_client::rights::advise),
        Command::Version => {
            tell!("stead {} (Kubernetes {})", env!("CARGO_PKG_VERSION"), stead_serve::KUBERNETES_VERSION);
            Ok(())
        }
        command => stead_cli::run(command),
    }
}
