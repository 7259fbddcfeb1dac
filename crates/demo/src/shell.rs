//! `sh`: the shell of the built-in image, for lessons' commands and scripts. It has the command language of POSIX and
//! the usual built-in commands; [`crate::utilities`] has the others.
//!
//! A process with threads cannot fork itself, so a subshell is a copy of [`Shell`], and the parts of a pipeline are
//! threads. What runs in the background of a shell ends with it, unless it is a command of its own.

mod arithmetic;
mod builtins;
mod edit;
mod expand;
mod external;
mod files;
mod input;
mod jobs;
mod parse;
mod pattern;
mod printf;
mod run;
mod settings;
mod signals;
mod syntax;
mod test;
mod variables;
mod word;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use self::files::Files;
use self::jobs::{Job, Jobs};
use self::settings::Settings;
use self::signals::Traps;
use self::syntax::Command;
use self::variables::Variables;

pub use self::pattern::fits;
pub use self::printf::unescape;
pub use self::signals::number as signal;

/// The stack of a thread that runs commands; only what is used takes memory.
const STACK_BYTES: usize = 64 << 20;

/// Why commands stop before their end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Out of so many loops.
    Break(u32),
    Continue(u32),
    Return,
    Exit,
    /// Back to the prompt.
    Interrupt,
}

/// The outcome of commands; their status is the shell's.
type Ran = Result<(), Flow>;

#[derive(Clone, Debug)]
pub struct Shell {
    variables: Variables,
    functions: BTreeMap<String, Arc<Command>>,
    /// `$0`
    name: String,
    /// `$1` and so on.
    arguments: Vec<String>,
    /// `$?`
    status: i32,
    /// The status of the last `$(…)` of a command.
    substituted: Option<i32>,
    files: Files,
    directory: PathBuf,
    settings: Settings,
    traps: Traps,
    jobs: Jobs,
    /// The background job that this shell is.
    own_job: Option<Arc<Job>>,
    /// How many conditions these commands stand in, where a failure ends nothing.
    conditions: u32,
    loops: u32,
    calls: u32,
    /// How many presses of Ctrl-C it has followed.
    interrupts: u32,
    is_interactive: bool,
    is_subshell: bool,
}

impl Shell {
    fn new(files: Files) -> Shell {
        let directory = std::env::current_dir().unwrap_or_else(|_| "/".into());
        let mut variables = Variables::new(std::env::vars());
        let _ = variables.set("PWD", directory.display().to_string());
        let _ = variables.set("IFS", " \t\n".into());
        Shell {
            variables,
            functions: BTreeMap::new(),
            name: "sh".into(),
            arguments: Vec::new(),
            status: 0,
            substituted: None,
            files,
            directory,
            settings: Settings::default(),
            traps: Traps::default(),
            jobs: Jobs::default(),
            own_job: None,
            conditions: 0,
            loops: 0,
            calls: 0,
            interrupts: 0,
            is_interactive: false,
            is_subshell: false,
        }
    }

    /// A copy whose changes do not count here.
    fn subshell(&self) -> Shell {
        Shell { is_subshell: true, traps: self.traps.in_subshell(), jobs: Jobs::default(), loops: 0, ..self.clone() }
    }

    /// Writes a message.
    fn complain(&self, what: &str) {
        // Nobody else could be told.
        let _ = self.files.write(2, format!("sh: {what}\n").as_bytes());
    }

    /// Ends the shell, or the current line at a prompt, because of an error.
    fn fail(&mut self, why: &str) -> Flow {
        self.complain(why);
        self.status = 2;
        if self.is_interactive { Flow::Interrupt } else { Flow::Exit }
    }

    fn assign(&mut self, name: &str, value: String) -> Ran {
        self.variables.set(name, value).map_err(|why| self.fail(&why))
    }

    /// Prints for a built-in command. Where nobody reads any more the shell ends, as others do by a signal.
    fn print(&mut self, text: &str) -> Ran {
        match self.files.write(1, text.as_bytes()) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.status = 128 + signals::PIPE;
                Err(Flow::Exit)
            }
            Err(error) => {
                self.complain(&format!("write error: {}", explain(&error)));
                self.status = 1;
                Ok(())
            }
        }
    }
}

/// An error without Rust's number.
pub fn explain(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// Runs `sh` with these arguments and returns its exit code.
pub fn main(arguments: &[String]) -> u8 {
    let arguments = arguments.to_vec();
    // Nested commands need more stack than the first thread has.
    let shell = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || input::start(&arguments));
    let status = shell.map(|shell| shell.join().unwrap_or(2)).unwrap_or(2);
    status as u8
}

/// Runs a built-in command as a program of its own and returns its exit code.
pub fn run_command(name: &str, arguments: &[String]) -> u8 {
    let files = match Files::of_process() {
        Ok(files) => files,
        Err(_) => return 2,
    };
    let words: Vec<String> = [name.to_owned()].into_iter().chain(arguments.iter().cloned()).collect();
    Shell::new(files).run_apart(|shell| shell.built_in(&words).unwrap_or(Ok(()))) as u8
}

#[cfg(test)]
mod tests;
