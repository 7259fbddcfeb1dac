//! The binary. Its first argument selects the server, a container's shim, a program of the built-in image or a command.

use std::ffi::OsStr;
use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use stead_cli::flags::Volumes;
use stead_cli::{Command, complain, delegated, out, tell};
use stead_serve::recovery::rivals::refuse_second_cluster;

mod certificates;
mod dashboard;
mod doctor;
mod foreground;
mod image;
mod machines;
mod private;
mod recover;
mod repair;
mod rootless;
mod server;
mod servers;
mod signals;
mod simulation;
mod supervisor;
mod umask;

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        stead_host::use_built_in_name_services();
    }
    let name = std::env::args_os().next().unwrap_or_default();
    let args: Vec<String> = match std::env::args_os().skip(1).map(std::ffi::OsString::into_string).collect() {
        Ok(args) => args,
        Err(word) => return report(Err(not_text(&word))),
    };
    // In the built-in image, `/bin/ls` and others are links to this binary.
    let name = Path::new(&name).file_name().and_then(OsStr::to_str).unwrap_or_default();
    if let Some(code) = stead_demo::run_program(name, &args) {
        return code;
    }
    let rest = args.get(1..).unwrap_or_default();
    match args.first().map(String::as_str) {
        Some("shim") => exit(stead_host::shim::main(rest)),
        Some("demo") => stead_demo::run(rest),
        Some(stead_backup_restic::worker::COMMAND) => report(stead_backup_restic::worker::main()),
        Some(stead_etcd::own::process::COMMAND) => report(stead_etcd::own::process::tethered(rest)),
        Some(stead_maintenance::trial::COMMAND) => stead_maintenance::trial::main(rest),
        Some(stead_copy::worker::COMMAND) => report(stead_copy::worker::main(rest)),
        Some(stead_cli::completion::COMMAND) => {
            stead_cli::completion::main(rest);
            ExitCode::SUCCESS
        }
        Some("server") => server::main(rest),
        Some(private::KEEPER) => report(private::keep(rest)),
        Some(supervisor::COMMAND) => finish(supervisor::main(rest)),
        Some(simulation::COMMAND) => report(simulation::main(rest)),
        Some(image::LOADER) => report(image::loader(rest)),
        Some(stead_client::routes::delegated::COMMAND) => report(delegated::main(rest)),
        _ => match stead_cli::args::parse(&args) {
            Ok(Command::Run(asked)) => finish(private::run(&asked)),
            Ok(command) => match delegated::cluster_of(&command).filter(|data_dir| delegated::is_possible(data_dir)) {
                Some(data_dir) => finish(delegate(data_dir, &command, &args)),
                None => report(rootless::prepare(&command).and_then(|()| perform(command))),
            },
            Err(mistake) => report(Err(mistake)),
        },
    }
}

/// The delegated command has no terminal, so what depends on one is decided here.
fn delegate(data_dir: &Path, command: &Command, words: &[String]) -> Result<i32> {
    let mut out = std::io::stdout();
    match command {
        Command::Reset(asked) => stead_cli::confirm::reset(asked)?,
        Command::Backup(_) => anyhow::ensure!(!out.is_terminal(), "a terminal cannot show an archive; name a file"),
        _ => {}
    }
    delegated::run(data_dir, words, &mut out)
}

fn perform(command: Command) -> Result<()> {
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
                stead_cli::run(command.clone()).and_then(|()| servers::invite(up))
            }
        }
        Command::Delete(asked) => machines::delete(&asked),
        Command::Doctor { cluster } => doctor::run(&cluster.data_dir),
        Command::Checkpoint(asked) => stead_backup_format::checkpoint::run(&asked),
        Command::Reset(asked) => stead_backup_format::checkpoint::reset(&asked),
        Command::Image(image) => image::run(&image).map_err(stead_client::rights::advise),
        Command::Backup(asked) => stead_backup_format::create::run(&asked).map_err(stead_client::rights::advise),
        Command::Restore(asked) => {
            stead_backup_format::restore::run(&asked, &refuse_second_cluster).map_err(stead_client::rights::advise)
        }
        Command::Copy(asked) => stead_copy::namespace::run(&asked),
        Command::Volume(Volumes::Import(asked)) => stead_copy::volume::import(&asked),
        Command::Volume(Volumes::Export(asked)) => stead_copy::volume::export(&asked),
        Command::Volume(asked) => stead_backup_format::volume::run(&asked).map_err(stead_client::rights::advise),
        Command::Disk(asked) => stead_backup_format::disk::run(&asked).map_err(stead_client::rights::advise),
        Command::Repair(asked) => repair::run(&asked).map_err(stead_client::rights::advise),
        Command::Logs(asked) if asked.node.is_some() => stead_maintenance::logs::run(&asked),
        Command::Support(asked) => stead_maintenance::support::run(&asked),
        Command::Upgrade(asked) => stead_maintenance::upgrade::run(&asked),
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

/// Arguments must be UTF-8: settings and the records of containers store paths as JSON.
fn not_text(word: &OsStr) -> anyhow::Error {
    anyhow::anyhow!(
        "{} is not UTF-8 text, which names of files must be here; a link to it may have another",
        word.display()
    )
}

/// The exit code of a shim, or of the command of `stead run`.
fn exit(code: i32) -> ExitCode {
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}

fn finish(outcome: Result<i32>) -> ExitCode {
    outcome.map_or_else(|error| report(Err(error)), exit)
}

fn report(outcome: Result<()>) -> ExitCode {
    match outcome {
        Ok(()) if !out::has_failed() => ExitCode::SUCCESS,
        Ok(()) => ExitCode::FAILURE,
        Err(error) => {
            complain!("stead: {}", stead_host::error_text(&*error));
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    /// The image is made below, the programs are written beside the crate that makes it.
    #[test]
    fn the_built_in_image_has_a_link_for_each_program() {
        assert_eq!(stead_demo::program_names(), stead_host::BUILT_IN_PROGRAMS);
    }
}
