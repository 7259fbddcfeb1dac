//! The way out of a cluster's network namespace: slirp4netns or pasta turns its packets into the user's connections.
//!
//! Guarantee: neither leads to the machine's loopback, where other users' clusters listen.

use std::fs::{self, File};
use std::io::{self, Read};
use std::process::{Command, Stdio};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use crate::program;

/// In the run directory, if there is no way out: the reason.
pub const FAULT: &str = ".uplink";
/// Both programs pass queries to this address on to the machine's first name server.
const NAME_SERVER: &str = "10.0.2.3";
const SLIRP: &str = "slirp4netns --configure --mtu=65520 --disable-host-loopback --enable-seccomp --netns-type=path \
    /proc/self/fd/0";
const PASTA: &str = "pasta --foreground --quiet --runas 0 --config-net --ipv4-only --no-map-gw --no-netns-quit \
    -t none -u none -T none -U none -a 10.0.2.100 -n 24 -g 10.0.2.2 --dns-forward 10.0.2.3 --netns-only --netns";
const RESTART_PAUSE: Duration = Duration::from_secs(1);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(60);
const ERROR_BYTES_MAX: u64 = 1000;

/// Replaces the name servers on the machine's loopback.
pub fn resolv_conf(of_machine: &str) -> String {
    let mut resolver = stead_net::resolver::Resolver::parse(of_machine);
    resolver.servers.retain(|server| server.parse::<std::net::Ipv4Addr>().is_ok_and(|address| !address.is_loopback()));
    resolver.servers.insert(0, NAME_SERVER.into());
    resolver.servers.truncate(3);
    resolver.to_string()
}

/// Runs the program for ever, from a thread in the machine's network and mounts. Each failure is sent.
pub fn keep(network: &File, failures: &Sender<String>) {
    let mut pause = RESTART_PAUSE;
    loop {
        let begun = Instant::now();
        let _ = failures.send(run(network).unwrap_or_else(|error| error.to_string()));
        pause = if begun.elapsed() > RESTART_PAUSE_MAX { RESTART_PAUSE } else { RESTART_PAUSE_MAX.min(pause * 2) };
        std::thread::sleep(pause);
    }
}

pub fn command() -> io::Result<Command> {
    let found = program::command(SLIRP, "tap0").or_else(|_| program::command(PASTA, "/proc/self/fd/0"));
    let command = found.map_err(|_| io::Error::other("install the package slirp4netns or passt"))?;
    File::options().read(true).write(true).open("/dev/net/tun").map_err(|error| {
        io::Error::other(format!("/dev/net/tun: {error}; run `sudo modprobe tun; sudo chmod 666 /dev/net/tun`"))
    })?;
    Ok(command)
}

/// Returns what the program said before its end. The keeper reaps it.
fn run(network: &File) -> io::Result<String> {
    let mut command = command()?;
    let child = command.stdin(network.try_clone()?).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let mut errors = child.stderr.ok_or(io::ErrorKind::BrokenPipe)?;
    let mut said = Vec::new();
    errors.by_ref().take(ERROR_BYTES_MAX).read_to_end(&mut said)?;
    io::copy(&mut errors, &mut io::sink())?;
    let said = String::from_utf8_lossy(&said);
    Ok(format!("{} has ended: {}", command.get_program().display(), said.lines().last().unwrap_or_default()))
}

/// Whether the network of the calling thread has a default route.
pub fn is_up() -> bool {
    let routes = fs::read_to_string("/proc/thread-self/net/route").unwrap_or_default();
    routes.lines().any(|route| route.split('\t').nth(1) == Some("00000000"))
}
