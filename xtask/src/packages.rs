//! Debian packages that building and testing need, installed when they are missing.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, bail};

use crate::run;

/// Needed by the tests where the machine has no Node.js of its own.
pub const JAVASCRIPT: &[&str] = &["nodejs", "npm"];

/// Building needs a C compiler and two static libraries. The script looks for them, because this program cannot be
/// built without the first.
pub fn ensure_build() -> Result<()> {
    run(Command::new("./setup").arg("compiler"))
}

pub const SECCOMP_VARIABLE: &str = "LIBSECCOMP_LIB_PATH";

/// Where the C compiler finds the static libseccomp, unless the variable names a directory that has it.
pub fn seccomp_directory() -> Option<PathBuf> {
    if std::env::var_os(SECCOMP_VARIABLE).is_some_and(|named| Path::new(&named).join("libseccomp.a").exists()) {
        return None;
    }
    let found = output(Command::new("cc").arg("-print-file-name=libseccomp.a"));
    Some(Path::new(found.trim()).canonicalize().ok()?.parent()?.to_owned())
}

/// Installs what is missing of these packages.
pub fn ensure(packages: &[&str]) -> Result<()> {
    install(&installable(packages));
    let missing: Vec<&str> = packages.iter().copied().filter(|package| !is_installed(package)).collect();
    if !missing.is_empty() {
        bail!("these Debian packages are missing: {}; install them, or run this as root", missing.join(" "));
    }
    Ok(())
}

/// Those of the packages that are missing, and that this user can get from the distribution.
pub fn installable<'a>(packages: &[&'a str]) -> Vec<&'a str> {
    let mut missing: Vec<&str> = packages.iter().copied().filter(|package| !is_installed(package)).collect();
    if missing.is_empty() || !is_root() || which("apt-get").is_none() {
        return Vec::new();
    }
    // One source that cannot be reached does not spoil the others.
    let _ = run(&mut apt(&["update"]));
    let known = output(Command::new("apt-cache").args(["show", "--no-all-versions"]).args(&missing));
    missing.retain(|package| known.lines().any(|line| line.strip_prefix("Package: ") == Some(package)));
    missing
}

/// Installs as many as possible, without enabling or starting their services. The caller checks what is there.
pub fn install(packages: &[&str]) {
    if packages.is_empty() {
        return;
    }
    println!("installing {}", packages.join(" "));
    let path = concat!("DPkg::Path=", env!("CARGO_MANIFEST_DIR"), "/no-services:/usr/sbin:/usr/bin:/sbin:/bin");
    if run(apt(&["install", "--no-install-recommends", "-o", path]).args(packages)).is_err() && packages.len() > 1 {
        packages.chunks(1).for_each(install);
    }
}

fn apt(args: &[&str]) -> Command {
    let mut command = Command::new("apt-get");
    command.args(["-qq", "-o", "DPkg::Lock::Timeout=600"]).args(args).stdin(Stdio::null()).stdout(Stdio::null());
    // Ubuntu would restart the services whose libraries are upgraded.
    command.env("DEBIAN_FRONTEND", "noninteractive").env("NEEDRESTART_SUSPEND", "1");
    command
}

/// Whether a package is installed for this machine's own architecture; another's would not help.
pub fn is_installed(package: &str) -> bool {
    let own = output(Command::new("dpkg").arg("--print-architecture"));
    let instances =
        output(Command::new("dpkg-query").args(["-W", "-f=${Architecture} ${db:Status-Status}\n", package]));
    instances.lines().any(|line| line == "all installed" || line == format!("{} installed", own.trim()))
}

pub fn is_root() -> bool {
    output(Command::new("id").arg("-u")).trim() == "0"
}

/// Empty if there is no such program.
pub fn output(command: &mut Command) -> String {
    command.output().map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

pub fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

/// Where a program is.
pub fn which(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|candidate| candidate.is_file())
}
