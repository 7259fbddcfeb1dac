//! What tests need of a machine, and whether this one has it.

use std::path::Path;
use std::process::Command;

use crate::packages::{self, output, which};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Root with the right to create namespaces and cgroups.
    Containers,
    Kubectl,
    /// A package of Debian and Ubuntu, and the program or file that shows on other systems that it is there.
    Package(&'static str, &'static str),
    /// A device, or another file that no package brings.
    File(&'static str),
    /// The tests make images of packages, or unpack some that would disturb the machine.
    Apt,
    Micromamba,
    NodeJs,
    /// The version for which the clients are locked.
    Python,
}

impl Need {
    pub fn package(self) -> Option<&'static str> {
        if let Need::Package(name, _) = self { Some(name) } else { None }
    }

    /// Names what is missing.
    pub fn lack(self) -> Option<String> {
        let (is_met, what) = match self {
            Need::Containers if !packages::is_root() => (false, "root"),
            Need::Containers => (can_run_containers(), "namespaces and cgroups (in Docker: --privileged)"),
            Need::Kubectl => (number_after("kubectl version --client", "v1.") >= Some(30), "kubectl 1.30 or later"),
            Need::Package(name, sign) => (packages::is_installed(name) || has(sign), name),
            Need::File(path) => (has(path), path),
            Need::Apt => (has("apt-get"), "Debian or Ubuntu"),
            Need::Micromamba => (has("micromamba"), "micromamba"),
            Need::NodeJs => (has("npm") && number_after("node --version", "v") >= Some(26), "Node.js 26 with npm"),
            Need::Python => (number_after("python3 --version", "Python 3.") >= Some(15), "Python 3.15"),
        };
        (!is_met).then(|| what.to_owned())
    }
}

fn has(sign: &str) -> bool {
    if sign.starts_with('/') { Path::new(sign).exists() } else { which(sign).is_some() }
}

fn can_run_containers() -> bool {
    let script = "[ -w /sys/fs/cgroup/cgroup.procs ] || [ -w /sys/fs/cgroup/freezer/cgroup.procs ]";
    packages::succeeds(Command::new("unshare").args(["--net", "--mount", "sh", "-c", script]))
}

fn number_after(command: &str, prefix: &str) -> Option<u32> {
    output(Command::new("sh").args(["-c", command])).split_once(prefix)?.1.split('.').next()?.parse().ok()
}
