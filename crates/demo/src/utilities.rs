//! The ordinary programs of the built-in image, beside those of its shell: `ls`, `cat`, `wget` and the like, with the
//! flags that lessons use. Another flag is an error.
//!
//! Each writes to a buffer that it is given. A closed pipe ends it without a word.

mod archive;
mod copying;
mod find;
mod grep;
mod listing;
mod network;
mod options;
mod ping;
mod processes;
mod sed;
mod system;
mod text;
mod times;
mod transfer;

use std::io::{self, BufWriter, ErrorKind, Write};

use anyhow::Result;

/// A program: it takes its arguments and returns its exit code.
type Program = fn(&[String], &mut dyn Write) -> Result<u8>;

const PROGRAMS: &[(&str, Program)] = &[
    ("base64", text::base64),
    ("basename", listing::basename),
    ("cat", text::cat),
    ("chmod", copying::chmod),
    ("cp", copying::cp),
    ("curl", transfer::curl),
    ("cut", text::cut),
    ("date", times::date),
    ("dd", copying::dd),
    ("df", system::df),
    ("dirname", listing::dirname),
    ("du", system::du),
    ("env", processes::env),
    ("find", find::find),
    ("free", system::free),
    ("grep", grep::grep),
    ("head", text::head),
    ("hostname", system::hostname),
    ("id", system::id),
    ("ln", copying::ln),
    ("ls", listing::ls),
    ("mkdir", copying::mkdir),
    ("mount", system::mount),
    ("mv", copying::mv),
    ("nc", network::nc),
    ("nslookup", network::nslookup),
    ("ping", ping::ping),
    ("printenv", processes::printenv),
    ("ps", processes::ps),
    ("readlink", listing::readlink),
    ("rm", copying::rm),
    ("rmdir", copying::rmdir),
    ("sed", sed::sed),
    ("seq", text::seq),
    ("sleep", times::sleep),
    ("sort", text::sort),
    ("tail", text::tail),
    ("tar", archive::tar),
    ("tee", text::tee),
    ("timeout", processes::timeout),
    ("touch", copying::touch),
    ("tr", text::tr),
    ("uname", system::uname),
    ("uniq", text::uniq),
    ("uptime", times::uptime),
    ("wc", text::wc),
    ("wget", transfer::wget),
    ("which", processes::which),
    ("whoami", system::whoami),
];

/// Runs the program with this name and returns its exit code. `None`: there is none.
pub fn run(name: &str, arguments: &[String]) -> Option<u8> {
    let (_, program) = PROGRAMS.iter().find(|(known, _)| *known == name)?;
    let mut out = BufWriter::new(io::stdout().lock());
    let done = program(arguments, &mut out).and_then(|code| Ok(out.flush().map(|()| code)?));
    Some(done.unwrap_or_else(|error| match error.downcast_ref::<io::Error>() {
        Some(error) if error.kind() == ErrorKind::BrokenPipe => 0,
        _ => {
            complain(name, &error);
            1
        }
    }))
}

pub fn names() -> impl Iterator<Item = &'static str> {
    PROGRAMS.iter().map(|(name, _)| *name)
}

/// Tells of an error on standard error; if that fails there is nobody else to tell.
fn complain(name: &str, error: &anyhow::Error) {
    let _ = writeln!(io::stderr(), "{name}: {}", explain(error));
}

fn explain(error: &anyhow::Error) -> String {
    let causes = error.chain().map(|cause| match cause.downcast_ref::<io::Error>() {
        Some(error) => crate::shell::explain(error),
        None => cause.to_string(),
    });
    causes.collect::<Vec<_>>().join(": ")
}

/// Does the same with each operand; what fails is told, and the others go on.
fn each(name: &str, operands: &[String], mut act: impl FnMut(&str) -> Result<()>) -> Result<u8> {
    let mut code = 0;
    for operand in operands {
        match act(operand) {
            Ok(()) => {}
            Err(error) if error.downcast_ref::<io::Error>().is_some_and(|e| e.kind() == ErrorKind::BrokenPipe) => {
                return Err(error);
            }
            Err(error) => {
                complain(name, &error);
                code = 1;
            }
        }
    }
    Ok(code)
}

#[cfg(test)]
mod tests;
