//! Finds and executes the program of a container or of an exec.
//!
//! Guarantees: a program is accepted if its user may execute it, be it as owner, through a group or as root.
//! Upstream: Go's `exec.LookPath`, whose error messages are known from other runtimes; `exec NAME: …` in a container's
//! own output.

use std::io;
use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use libcontainer::oci_spec::runtime::Spec;
use libcontainer::workload::{Executor, ExecutorError, ExecutorValidationError};
use rustix::fs::{Access, AtFlags, CWD};

use crate::shim::exec::REASON_PREFIX;

/// Executes the program in a process that libcontainer has prepared.
#[derive(Clone)]
pub struct ProgramExecutor;

impl Executor for ProgramExecutor {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        // libcontainer opens it only for reading.
        if rustix::fs::fstat(io::stdin()).is_ok_and(|stdin| stdin.st_rdev == rustix::fs::makedev(1, 3))
            && let Ok(null) = std::fs::File::options().read(true).write(true).open("/dev/null")
        {
            let _ = rustix::stdio::dup2_stdin(null);
        }
        let why = run(spec);
        // The server has stopped waiting by now, so the reason goes to the container's log.
        let _ = writeln!(std::io::stderr(), "{why}");
        Err(ExecutorError::Other(why))
    }

    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        check(spec)
    }
}

fn arguments(spec: &Spec) -> &[String] {
    spec.process().as_ref().and_then(|process| process.args().as_deref()).unwrap_or_default()
}

/// Replaces this process by the program. Returns only if that fails, with the reason.
pub fn run(spec: &Spec) -> String {
    let Some((name, arguments)) = arguments(spec).split_first() else { return format!("{REASON_PREFIX}no command") };
    let error = Command::new(name).args(arguments).exec();
    let message = format!("exec {name}: {}", go_message(&error));
    // The kernel reports a missing interpreter as if the program itself were missing.
    if error.kind() == io::ErrorKind::NotFound
        && let Some(cause) = head_of(name).and_then(|head| missing_interpreter(&head))
    {
        return format!("{message}: {cause}");
    }
    message
}

/// Reads the first page of a program, which names its interpreter.
fn head_of(name: &str) -> Option<Vec<u8>> {
    let mut program = PathBuf::from(name);
    if !name.contains('/') {
        let path = std::env::var_os("PATH")?;
        program = std::env::split_paths(&path).map(|place| place.join(name)).find(|one| can_run(one).is_ok())?;
    }
    let mut head = Vec::new();
    std::fs::File::open(program).ok()?.take(4096).read_to_end(&mut head).ok()?;
    Some(head)
}

fn missing_interpreter(head: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(head);
    if let Some(script) = text.strip_prefix("#!") {
        let interpreter = script.trim_start_matches([' ', '\t']).split([' ', '\t', '\n']).next()?;
        if interpreter.ends_with('\r') {
            return Some("the script has CRLF line ends".into());
        }
        return (!Path::new(interpreter).exists()).then(|| format!("its interpreter {interpreter} is missing"));
    }
    // Linkers put the path of the dynamic loader into the first page of an ELF file.
    let mut strings = text.strip_prefix("\x7fELF")?.split(|letter: char| !letter.is_ascii_graphic());
    let loader = strings.find(|one| one.starts_with('/') && one.contains("/ld"))?;
    (!Path::new(loader).exists()).then(|| format!("its interpreter {loader} is missing"))
}

/// Checks that the program exists and that the process may execute it.
pub fn check(spec: &Spec) -> Result<(), ExecutorValidationError> {
    let Some(name) = arguments(spec).first() else { return Ok(()) };
    let environment = spec.process().as_ref().and_then(|process| process.env().as_deref()).unwrap_or_default();
    let path = environment.iter().rev().find_map(|variable| variable.strip_prefix("PATH=")).unwrap_or_default();
    find(name, path).map_err(|why| {
        let why = format!("{REASON_PREFIX}{name:?}: {why}");
        tracing::error!("{why}");
        ExecutorValidationError::ArgValidationError(why)
    })
}

fn find(name: &str, path: &str) -> Result<(), String> {
    if name.contains('/') {
        if let Err(error) = std::fs::metadata(name) {
            return Err(format!("stat {name}: {}", go_message(&error)));
        }
        return can_run(Path::new(name)).map_err(|error| go_message(&error));
    }
    let mut places = path.split(':').map(|directory| Path::new(directory).join(name));
    match places.any(|place| can_run(&place).is_ok()) {
        true => Ok(()),
        false => Err("executable file not found in $PATH".into()),
    }
}

fn can_run(program: &Path) -> io::Result<()> {
    if std::fs::metadata(program)?.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    Ok(rustix::fs::accessat(CWD, program, Access::EXEC_OK, AtFlags::EACCESS)?)
}

/// An error in the words of Go: `no such file or directory`.
fn go_message(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_missing_interpreter_is_named() {
        let cause = |head: &str| missing_interpreter(head.as_bytes()).unwrap_or_default();
        assert_eq!(cause("#!/bin/sh\r\necho\r\n"), "the script has CRLF line ends");
        assert_eq!(cause("#! /no/bash -e\n"), "its interpreter /no/bash is missing");
        assert_eq!(cause("\x7fELF\0\0/no/ld-linux.so.2\0"), "its interpreter /no/ld-linux.so.2 is missing");
        assert_eq!(cause("#!/bin/sh\n"), "");
    }

    #[test]
    fn a_program_is_found_if_the_user_may_execute_it() {
        let dir = std::env::temp_dir().join(format!("stead-program-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let at = |name: &str| dir.join(name).display().to_string();
        for (name, mode) in [("own", 0o700), ("text", 0o644)] {
            fs::write(at(name), "").unwrap();
            fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
        }
        let path = format!("/nowhere:{}", dir.display());
        let not_found = Err("executable file not found in $PATH".to_owned());
        assert_eq!((find("own", &path), find(&at("own"), "")), (Ok(()), Ok(())));
        assert_eq!((find("text", &path), find("none", &path)), (not_found.clone(), not_found));
        assert_eq!(find(&at("text"), ""), Err("permission denied".into()));
        assert_eq!(find(&at(""), ""), Err("is a directory".into()));
        assert_eq!(find("/no/such", ""), Err("stat /no/such: no such file or directory".into()));
        fs::remove_dir_all(dir).unwrap();
    }
}
