//! The first argument selects the server, a container's shim, a program of the built-in image or a command.

use std::ffi::OsStr;
use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use stead_cli::Command;

use crate::commands::backup::hook_failure::HookFailure;
use crate::commands::delegated;
use crate::terminal::out;

mod commands;
mod rootless;
mod scratch;
mod server;
mod signals;
mod terminal;
mod umask;

pub fn main() -> ExitCode {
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
        Some(commands::copy::worker::COMMAND) => report(commands::copy::worker::main(rest)),
        Some(commands::completion::COMMAND) => {
            commands::completion::main(rest);
            ExitCode::SUCCESS
        }
        Some("server") => server::main(rest),
        Some(commands::run::KEEPER) => report(commands::run::keep(rest)),
        Some(commands::sandbox::warden::COMMAND) => report(commands::sandbox::warden::main(rest)),
        Some(stead_transfer_io::drill::COMMAND) => report(commands::sandbox::drill::main()),
        Some(stead_serve::sandboxes::SWEEPER) => {
            report(rest.iter().try_for_each(|dir| commands::sandbox::removal::sweep(dir.as_ref())))
        }
        Some(commands::run::supervisor::COMMAND) => finish(commands::run::supervisor::main(rest)),
        Some(commands::example::simulation::COMMAND) => report(commands::example::simulation::main(rest)),
        Some(commands::image::LOADER) => report(commands::image::loader(rest)),
        Some(stead_client::routes::delegated::COMMAND) => report(delegated::main(rest)),
        _ => match stead_cli::args::parse(&args) {
            Ok(Command::Run(asked)) => finish(commands::run::run(&asked)),
            Ok(command) => match delegated::cluster_of(&command).filter(|data_dir| delegated::is_possible(data_dir)) {
                Some(data_dir) => finish(delegate(data_dir, &command, &args)),
                None => report(rootless::prepare(&command).and_then(|()| commands::perform(command))),
            },
            Err(mistake) => report(Err(mistake)),
        },
    }
}

/// The delegated command has no terminal, so what depends on one is decided here.
fn delegate(data_dir: &Path, command: &Command, words: &[String]) -> Result<i32> {
    let mut out = std::io::stdout();
    match command {
        Command::Reset(asked) => commands::checkpoint::confirm_reset(asked)?,
        Command::Backup(_) => anyhow::ensure!(!out.is_terminal(), "a terminal cannot show an archive; name a file"),
        _ => {}
    }
    delegated::run(data_dir, words, &mut out)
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
            if error.is::<HookFailure>() { exit(HookFailure::EXIT_CODE) } else { ExitCode::FAILURE }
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
