//! The parent of the command of `stead run`. It starts the command as the user who typed sudo, and kills it with all
//! its descendants if the run is killed.

use std::io;
use std::process::{Child, Command};

use anyhow::{Context, Result, bail};
use rustix::process::{self, Gid, Pid, Signal, Uid, WaitOptions};
use stead_client::kubeconfig::{owner, place};
use stead_host::program;

use crate::signals::Signals;

pub const COMMAND: &str = "supervise";

/// The first argument is the process of the run. Returns the command's exit code.
pub fn main(arguments: &[String]) -> Result<i32> {
    let [run, program, words @ ..] = arguments else { bail!("this is an internal command") };
    let run = Pid::from_raw(run.parse()?);
    let mut signals = Signals::catch()?;
    process::set_child_subreaper(Some(process::getpid()))?;
    process::set_parent_process_death_signal(Some(Signal::CHILD))?;
    let child = spawn_as_caller(Command::new(program).args(words)).with_context(|| format!("start {program}"))?;
    let mut was_signalled = false;
    while process::getppid() == run {
        while let Some((pid, status)) = process::wait(WaitOptions::NOHANG)? {
            if pid == Pid::from_child(&child) {
                if was_signalled {
                    stead_host::init::kill_descendants()?;
                }
                return Ok(status.exit_status().unwrap_or(128 + status.terminating_signal().unwrap_or(0)));
            }
        }
        let signal = signals.wait();
        was_signalled |= signal != Signal::CHILD;
        pass_on(signal, &child);
    }
    stead_host::init::kill_descendants()?;
    Ok(1)
}

pub fn pass_on(signal: Signal, child: &Child) {
    match signal {
        Signal::CHILD => {}
        // The terminal has sent it to the command, too.
        Signal::INT if rustix::termios::tcgetpgrp(io::stdin()) == Ok(process::getpgrp()) => {}
        signal => drop(process::kill_process(Pid::from_child(child), signal)),
    }
}

fn spawn_as_caller(command: &mut Command) -> io::Result<Child> {
    let Some(caller) = owner::caller() else { return command.spawn() };
    let number = caller.uid.to_string();
    if let Some(account) = place::account(&number) {
        let name = program::run("id -un", &number)?;
        command.env("HOME", account.home).env("USER", &name).env("LOGNAME", &name);
    }
    let groups = program::run("id -G", &number).unwrap_or_default();
    let groups: Vec<Gid> = groups.split(' ').flat_map(str::parse).map(Gid::from_raw).collect();
    let uid = Uid::from_raw(caller.uid);
    let gid = Gid::from_raw(caller.gid);
    // Only this thread changes its user, so the supervisor can still kill what the command starts with sudo.
    let spawn = || {
        rustix::thread::set_thread_groups(&groups)?;
        rustix::thread::set_thread_res_gid(gid, gid, gid)?;
        rustix::thread::set_thread_res_uid(uid, uid, uid)?;
        command.spawn()
    };
    std::thread::scope(|scope| scope.spawn(spawn).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
