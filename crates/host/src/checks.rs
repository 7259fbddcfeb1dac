//! Checks whether a machine can run pods, for `stead up` and `stead doctor`. Each fault has its remedy.

use std::fs;
use std::path::Path;

use rustix::thread::CapabilitySet;

use crate::cgroup::Cgroups;
use crate::container::apparmor;
pub use crate::rootless::ids::checks as of_ordinary_user;
use crate::{program, rootless};

/// The kernel that brought openat2.
const KERNEL_MIN: (u32, u32) = (5, 6);
const FREE_BYTES_MIN: u64 = 5 << 30;

pub struct Check {
    pub subject: &'static str,
    pub fault: Option<String>,
    /// Pods run without it.
    pub is_optional: bool,
}

impl Check {
    /// A missing controller stops only pods with such a limit, and a flag lets pods start on a nearly full disk.
    pub fn concerns_all_pods(&self) -> bool {
        !self.is_optional && !["cgroups", "disk"].contains(&self.subject)
    }
}

fn required(subject: &'static str, fault: Option<String>) -> Check {
    Check { subject, fault, is_optional: false }
}

fn optional(subject: &'static str, fault: Option<String>) -> Check {
    Check { subject, fault, is_optional: true }
}

/// What a start does not notice by itself.
pub fn of_start() -> Vec<Check> {
    let confinement = apparmor::load_default().err().map(|why| format!("containers run unconfined: {why}"));
    vec![required("kernel", kernel()), required("cgroups", cgroups()), optional("AppArmor", confinement)]
}

/// `directory` is an empty one on the disk of the data.
pub fn all(directory: &Path) -> Vec<Check> {
    let labels = Path::new("/sys/fs/selinux/enforce").exists().then(|| {
        "containers get no labels, and those that set one in seLinuxOptions are refused; remove that field".to_owned()
    });
    let mut checks = if rootless::is_inside() {
        let way_out = optional("way out", rootless::lack_of_uplink());
        vec![required("kernel", kernel()), optional("cgroups", rootless::lack_of_limits()), way_out]
    } else if let Some(fault) = privileges() {
        // All other trials would fail for this one cause.
        return vec![required("privileges", Some(fault))];
    } else {
        of_start()
    };
    checks.extend([
        required("overlayfs", crate::check_overlay(directory).err().map(|why| why.to_string())),
        required("disk", disk(directory)),
        required("network", crate::network::try_out(directory).err().map(|why| {
            format!("{why}; the kernel needs veth and nftables with NAT (after an update of it, reboot), and a container --privileged")
        })),
        optional("DNS", name_servers()),
        optional("SELinux", labels),
        optional("class replicated", module("drbd").or_else(|| tool("drbdsetup"))),
        optional("--volume-disk", module("xfs").or_else(|| tool("mkfs.xfs"))),
        optional("NFS volumes", module("nfs")),
        optional("addon wireguard", module("wireguard")),
    ]);
    checks
}

/// What root lacks in a default container.
fn privileges() -> Option<String> {
    let own = rustix::thread::capabilities(None).ok()?.effective;
    let is_writable = |path: &&str| rustix::fs::access(*path, rustix::fs::Access::WRITE_OK).is_ok();
    let needs = [
        ("CAP_SYS_ADMIN", own.contains(CapabilitySet::SYS_ADMIN)),
        ("CAP_NET_ADMIN", own.contains(CapabilitySet::NET_ADMIN)),
        (
            "writable cgroups",
            ["/sys/fs/cgroup/cgroup.procs", "/sys/fs/cgroup/freezer/cgroup.procs"].iter().any(is_writable),
        ),
    ];
    let missing: Vec<&str> = needs.into_iter().filter(|(_, is_there)| !is_there).map(|(name, _)| name).collect();
    (!missing.is_empty()).then(|| {
        format!(
            "root lacks {}; start a container with --privileged, and with a volume for the data directory",
            missing.join(" and ")
        )
    })
}

fn kernel() -> Option<String> {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let mut numbers = release.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
    let (major, minor) = KERNEL_MIN;
    (numbers.next().zip(numbers.next())? < KERNEL_MIN)
        .then(|| format!("Linux {release} is too old; install {major}.{minor} or later"))
}

fn cgroups() -> Option<String> {
    let cgroups = match Cgroups::detect() {
        Ok(cgroups) => cgroups,
        Err(why) => return Some(why.to_string()),
    };
    let missing = ["memory", "cpu", "pids"].into_iter().find(|name| !cgroups.has(name))?;
    Some(format!(
        "the controller {missing} is off, so pods with such a limit cannot start; {}",
        enable_controller(missing)
    ))
}

pub(crate) fn enable_controller(name: &str) -> String {
    format!(
        "add cgroup_enable={name} to the kernel's command line (Raspberry Pi OS: /boot/firmware/cmdline.txt), remove any \
         cgroup_disable, and reboot"
    )
}

fn disk(directory: &Path) -> Option<String> {
    let (total, free) = crate::machine::disk(directory).ok()?;
    (free < FREE_BYTES_MIN.min(total / 10)).then(|| {
        format!(
            "{} MiB are free, so a node takes no pods by default; free some, or choose another --data-dir",
            free >> 20
        )
    })
}

fn name_servers() -> Option<String> {
    let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    (!text.lines().any(|line| line.trim_start().starts_with("nameserver")))
        .then(|| "pods resolve only the cluster's names; add a nameserver to /etc/resolv.conf".into())
}

fn module(name: &str) -> Option<String> {
    if rootless::is_inside() {
        return Some("needs root".into());
    }
    let is_there = Path::new("/sys/module").join(name).exists()
        || fs::read_to_string("/proc/filesystems").is_ok_and(|all| all.split_whitespace().any(|one| one == name))
        || program::run("modprobe --dry-run", name).is_ok();
    (!is_there).then(|| {
        format!("the kernel has no module {name}; use the distribution's standard kernel with its extra modules")
    })
}

fn tool(name: &str) -> Option<String> {
    program::find(name).err().map(|why| why.to_string())
}
