//! Runs the machine's own tools for disks.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// `sudo` and systemd may leave these out of PATH.
const DIRECTORIES: [&str; 5] = ["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/bin", "/bin"];

pub fn find(name: &str) -> io::Result<PathBuf> {
    let own = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&own)
        .chain(DIRECTORIES.map(PathBuf::from))
        .map(|directory| directory.join(name))
        .find(|path| path.is_file());
    let package = match name {
        "mkfs.xfs" | "xfs_growfs" => "xfsprogs",
        "mkfs.btrfs" => "btrfs-progs",
        "mkfs.ext3" | "mkfs.ext4" | "resize2fs" => "e2fsprogs",
        "drbdadm" | "drbdsetup" => "drbd-utils",
        "apparmor_parser" => "apparmor",
        "newuidmap" | "newgidmap" => "uidmap",
        "modprobe" => "kmod",
        _ => "util-linux",
    };
    found.ok_or_else(|| io::Error::other(format!("{name} is missing; install the package {package}")))
}

/// `words` are the program and its options, with spaces between them.
pub fn command(words: &str, last: impl AsRef<OsStr>) -> io::Result<Command> {
    let mut words = words.split(' ');
    let mut command = Command::new(find(words.next().unwrap_or_default())?);
    command.args(words).arg(last).env("LC_ALL", "C").current_dir(Path::new("/")).stdin(Stdio::null());
    Ok(command)
}

/// Returns what it has printed.
pub fn run(words: &str, last: impl AsRef<OsStr>) -> io::Result<String> {
    output_of(words, &mut command(words, last)?)
}

/// The same for a command with more arguments. Errors begin with `words`.
pub fn output_of(words: &str, command: &mut Command) -> io::Result<String> {
    let Output { status, stdout, stderr } = command.output()?;
    if !status.success() {
        let said = String::from_utf8_lossy(&stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        return Err(io::Error::other(format!("{words}: {said:.400}")));
    }
    Ok(String::from_utf8_lossy(&stdout).trim().to_owned())
}
