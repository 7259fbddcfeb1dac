//! Connects the workers of two directories.

use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Context, Result, bail, ensure};

use super::kubectl::{finish, spawn};
use super::worker;
use super::worker::BUFFER_BYTES;
use crate::terminal::progress;
use crate::terminal::progress::Progress;

/// A directory, and the way to start a worker on it.
pub struct Directory {
    pub worker: Command,
    pub path: String,
    /// See `guard.rs`.
    pub stamp: String,
}

impl Directory {
    pub fn local(path: &Path) -> Result<Directory> {
        let path = path.canonicalize()?.to_str().context("the path is not UTF-8 text")?.to_owned();
        Ok(Directory { worker: Command::new(std::env::current_exe()?), stamp: format!("{path}.stamp"), path })
    }

    fn command(&self, verb: &str) -> Command {
        let mut command = Command::new(self.worker.get_program());
        command.envs(self.worker.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.args(self.worker.get_args()).args([worker::COMMAND, verb, &self.path]);
        command
    }

    pub fn reader(&self, verb: &str) -> Result<Child> {
        spawn(self.command(verb))
    }

    /// `recorded` is the fingerprint after the last whole pass.
    pub fn writer(&self, verb: &str, recorded: Option<&str>) -> Result<Child> {
        let mut command = self.command(verb);
        command.args([&self.stamp, recorded.unwrap_or("none")]);
        spawn(command)
    }

    pub fn ask(&self, verb: &str) -> Result<String> {
        answer(self.reader(verb)?)
    }

    pub fn require_writable(&self, recorded: Option<&str>) -> Result<()> {
        finish(self.writer("check", recorded)?).map(drop)
    }
}

/// kubectl may succeed although its connection broke, and two missing checksums must not count as equal.
pub fn answer(worker: Child) -> Result<String> {
    let answer = finish(worker)?;
    ensure!(!answer.is_empty(), "the connection to the helper pod broke");
    Ok(answer)
}

/// Makes one directory equal to another, and returns the number of bytes that this took.
pub fn pass(what: &str, from: &Directory, to: &Directory, recorded: Option<&str>) -> Result<u64> {
    // The size only scales the progress bar.
    let size = from.ask("size").ok().and_then(|size| size.parse().ok()).unwrap_or(0);
    let mut sender = from.reader("send")?;
    let mut receiver = to.writer("receive", recorded)?;
    let survey = receiver.stdout.take().expect("it is piped");
    let to_sender = sender.stdin.take().expect("it is piped");
    let data = sender.stdout.take().expect("it is piped");
    let to_receiver = receiver.stdin.take().expect("it is piped");
    progress::during(what, |progress| {
        std::thread::scope(|scope| {
            scope.spawn(|| relay(survey, to_sender, &Progress::default(), 0));
            let relayed = relay(data, to_receiver, progress, size);
            if relayed.is_err() {
                let _ = sender.kill();
                let _ = sender.wait();
                finish(receiver).context("writing")?;
                return Ok(relayed?);
            }
            match (finish(sender), finish(receiver)) {
                (Ok(_), Ok(_)) => Ok(relayed?),
                (Err(reading), Err(writing)) => bail!("reading: {reading}; writing: {writing}"),
                (Err(error), _) | (_, Err(error)) => Err(error),
            }
        })
    })
}

pub fn relay(mut from: impl Read, mut to: impl Write, progress: &Progress, size: u64) -> io::Result<u64> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut done = 0;
    loop {
        let length = from.read(&mut buffer)?;
        if length == 0 {
            return Ok(done);
        }
        to.write_all(&buffer[..length])?;
        done += length as u64;
        progress.set(done, size);
    }
}

/// Reads both directories at the same time, and returns their common checksum.
pub fn verify(what: &str, from: &Directory, to: &Directory) -> Result<String> {
    progress::during(&format!("verifying {what}"), |_| {
        let reading = from.reader("checksum")?;
        let copy = to.ask("checksum");
        let original = answer(reading)?;
        ensure!(
            original == copy?,
            "the checksums of {what} differ: something writes to it, or the target does not keep owners and modes"
        );
        Ok(original)
    })
}
