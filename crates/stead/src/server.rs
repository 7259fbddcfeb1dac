//! `stead server`: the process that `stead up` and the systemd unit start.
//!
//! A short loop reads its flags, not clap: this process stays, and the parser's memory would stay with it.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use stead_client::profile::DATA_DIR;
use stead_io::files::without_dot_dot;
use stead_io::logging;
use stead_serve::Options;
use stead_serve::config::flags;
use stead_serve::config::flags::Form;

use crate::commands::lifecycle::data_disk;
use crate::tell;

/// Runs the server, or does what its flags ask for instead.
pub fn main(flags: &[String]) -> ExitCode {
    let (options, task) = match parse(flags) {
        Ok(parsed) => parsed,
        Err(error) => return crate::report(Err(error)),
    };
    match perform(&options, task) {
        // `stead up` was told the reason, and standard error is the log.
        Err(error) if options.notify.is_some() => {
            logging::fail(&error);
            ExitCode::FAILURE
        }
        outcome => crate::report(outcome),
    }
}

fn perform(options: &Options, task: Task) -> Result<()> {
    if matches!(task, Task::Run) {
        crate::commands::lifecycle::refuse_unfinished_restore(&options.data_dir)?;
        data_disk::require(&options.data_dir)?;
    }
    if matches!(task, Task::Stop(_) | Task::Forget) {
        crate::rootless::enter(&options.data_dir)?;
    }
    match task {
        Task::Help => {
            tell!(
                "stead server: what `stead up` and the systemd unit start; it takes the flags of `stead up` but --kubeconfig"
            );
            Ok(())
        }
        Task::TellSettings => {
            tell!("{}", serde_json::to_string(&stead_serve::settings::of_options(options))?);
            Ok(())
        }
        Task::Run => {
            crate::umask::set_for_server(&options.data_dir);
            logging::start(options.log);
            // A cluster has to start on a full or read-only system disk, too.
            if let Err(error) = data_disk::note(&options.data_dir) {
                logging::warn(format_args!("record the disk of the data directory: {error:#}"));
            }
            stead_serve::run(options, stead_client::kubeconfig::follow)
        }
        Task::Stop(within) => {
            if !stead_serve::stop(&options.data_dir, within)? {
                tell!("{}", crate::commands::lifecycle::NOTHING_LEFT);
            }
            Ok(())
        }
        Task::Forget => stead_serve::forget(&options.data_dir),
    }
}

/// What the process does.
enum Task {
    Run,
    /// Stop the containers that an earlier server left running, within a time.
    Stop(Option<Duration>),
    Forget,
    Help,
    /// Print the flags' values as the server parsed them.
    TellSettings,
}

pub fn options(flags: &[String]) -> Result<Options> {
    parse(flags).map(|(options, _)| options)
}

fn parse(flags: &[String]) -> Result<(Options, Task)> {
    let mut options = Options { data_dir: DATA_DIR.into(), ..Options::default() };
    let mut task = Task::Run;
    let mut words = flags.iter().map(String::as_str).peekable();
    while let Some(word) = words.next() {
        let (flag, given) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
        let mut value = || match given.or_else(|| words.next().filter(|next| !next.starts_with("--"))) {
            Some("") => bail!("the value of {flag} is empty"),
            Some(value) => Ok(value),
            None => bail!("{flag} needs a value"),
        };
        match flag {
            "--help" | "-h" => task = Task::Help,
            "--data-dir" => options.data_dir = std::path::absolute(without_dot_dot(value()?.as_ref()))?,
            "--notify" => options.notify = Some(value()?.to_owned()),
            "--tell-settings" => task = Task::TellSettings,
            "--forget" => task = Task::Forget,
            "--stop" => task = Task::Stop(None),
            "--stop-within" => {
                let seconds = value()?;
                let seconds =
                    seconds.parse().with_context(|| format!("{flag} {seconds}: that is no number of seconds"))?;
                task = Task::Stop(Some(Duration::from_secs(seconds)));
            }
            _ if flag.starts_with("--") => {
                let flag = flags::named(flag)?;
                let value = match flag.form {
                    Form::Switch => "true",
                    Form::Bool => given.or_else(|| words.next_if(|next| !next.starts_with("--"))).unwrap_or("true"),
                    _ => value()?,
                };
                flag.set(&mut options, value)?;
            }
            _ => bail!("`stead server` takes no {word:?}"),
        }
    }
    Ok((options, task))
}
