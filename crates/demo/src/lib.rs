//! The programs of the built-in image `stead.local/demo:1`: small stateful example services, a shell, and the ordinary
//! programs that are typed in a container.
//!
//! Every example is an HTTP server on port 8080 that answers `/healthz`, includes its name (the pod's) in its
//! responses, and exits immediately on SIGTERM.
//!
//! Existing shells and utilities would have added 150 crates and a third of the binary. Ours are complete, and get only
//! fixes.

mod counter;
mod etcd;
mod files;
mod kv;
mod lesson;
mod logger;
mod lookup;
mod out;
mod peers;
mod random;
mod serve;
mod session;
mod shell;
mod tools;
mod users;
mod utilities;

use std::process::ExitCode;

use anyhow::{Result, bail};
use lesson::Lesson;

const HELP: &str = "\
Lessons (HTTP on port 8080, or --port N):
  counter           counts its visitors in DIR/count          --dir DIR (/data)
  logger            appends events to DIR/events.log          --dir DIR (/var/log)
  random-generator  answers random numbers, logs to $LOG_FILE
  kv                keeps a file for each key in DIR          --dir DIR (/data)
  session           keeps users' sessions and posts in DIR    --dir DIR (/data)
  users             keeps users in etcd, which $STORE names
  peers             the sidecar of an etcd: writes its settings  --dir DIR (/config)
Tools:
  get URL | put URL TEXT | shard KEY N | lookup NAME [A|AAAA|SRV|PTR|TXT] | id
Also sh and the ordinary programs, which the image has in /bin, too: ls /bin
";

/// The shell's name.
const SHELL: &str = "sh";
/// Commands of the shell that are programs as well.
const OF_SHELL: [&str; 8] = ["[", "echo", "false", "kill", "printf", "pwd", "test", "true"];

/// Runs the ordinary program with this name, as which the binary was started. `None`: there is none.
pub fn run_program(name: &str, args: &[String]) -> Option<ExitCode> {
    let code = match name {
        SHELL => Some(shell::main(args)),
        name if OF_SHELL.contains(&name) => Some(shell::run_command(name, args)),
        name => utilities::run(name, args),
    };
    code.map(ExitCode::from)
}

/// The names of the ordinary programs: the built-in image has a link in `/bin` for each.
pub fn program_names() -> Vec<&'static str> {
    let mut all: Vec<&str> = utilities::names().chain(OF_SHELL).chain([SHELL]).collect();
    all.sort_unstable();
    all
}

/// Runs the program with this name.
pub fn run(args: &[String]) -> ExitCode {
    // `id` alone has told more since before there was a shell, and `ls` hidden files.
    let ordinary = match args {
        [name, ..] if name == "id" => None,
        [name, rest @ ..] if name == "ls" => run_program(name, &[&["-A".to_owned()], rest].concat()),
        [name, rest @ ..] => run_program(name, rest),
        [] => None,
    };
    if let Some(code) = ordinary {
        return code;
    }
    match dispatch(args) {
        Ok(()) if !out::has_failed() => ExitCode::SUCCESS,
        Ok(()) => ExitCode::FAILURE,
        Err(error) => {
            out::complain(format_args!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn dispatch(args: &[String]) -> Result<()> {
    let Some((program, rest)) = args.split_first() else {
        out::text(format_args!("{HELP}"));
        return Ok(());
    };
    let operands: Vec<&str> = rest.iter().map(String::as_str).collect();
    match (program.as_str(), operands.as_slice()) {
        ("counter", _) => counter::run(&Lesson::parse(rest, "/data")?),
        ("logger", _) => logger::run(&Lesson::parse(rest, "/var/log")?),
        ("random-generator", _) => random::run(&Lesson::parse(rest, "/")?),
        ("session", _) => session::run(&Lesson::parse(rest, "/data")?),
        ("users", _) => users::run(&Lesson::parse(rest, "/")?),
        ("peers", _) => peers::run(&Lesson::parse(rest, "/config")?),
        ("kv", _) => kv::run(&Lesson::parse(rest, "/data")?),
        ("get", [url]) => tools::request("GET", url, ""),
        ("put", [url, text]) => tools::request("PUT", url, text),
        ("shard", [key, shards]) => tools::shard(key, shards),
        ("lookup", [name]) => lookup::run(name, "A"),
        ("lookup", [name, kind]) => lookup::run(name, kind),
        ("id", []) => tools::id(),
        _ => bail!("unknown program or wrong arguments:\n{HELP}"),
    }
}
