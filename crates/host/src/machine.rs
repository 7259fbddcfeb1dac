//! Reads the facts about the machine for `status.nodeInfo` and `status.capacity`.

use std::fs;
use std::io;
use std::path::Path;

use stead_node::action::Machine;

pub fn read(data_dir: &Path) -> io::Result<Machine> {
    let line = |path: &str| fs::read_to_string(path).map(|text| text.trim().to_string()).unwrap_or_default();
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let name = release.lines().find_map(|l| l.strip_prefix("PRETTY_NAME=")).unwrap_or("Linux");
    let (disk_bytes, disk_free_bytes) = disk(data_dir)?;
    Ok(Machine {
        machine_id: line("/etc/machine-id"),
        boot_id: boot_id()?,
        kernel_version: rustix::system::uname().release().to_string_lossy().into_owned(),
        os_image: name.trim_matches('"').to_string(),
        architecture: stead_api::ARCHITECTURE.to_string(),
        runtime_version: format!("stead://{}", env!("CARGO_PKG_VERSION")),
        cpus: std::thread::available_parallelism().map_or(1, |n| u32::try_from(n.get()).unwrap_or(u32::MAX)),
        memory_bytes: memory("MemTotal").ok_or_else(|| io::Error::other("/proc/meminfo cannot be read"))?,
        huge_pages: crate::cgroup::huge_pages::of_machine(),
        disk_bytes,
        disk_free_bytes,
        has_app_armor: line("/sys/module/apparmor/parameters/enabled") == "Y" && stead_io::user::is_root(),
        // The file is missing in a kernel without user namespaces; 0 means that the administrator has disabled them.
        has_user_namespaces: !matches!(line("/proc/sys/user/max_user_namespaces").as_str(), "" | "0")
            && stead_io::user::is_root(),
    })
}

pub fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_string())
}

/// Total and free bytes of the file system that contains a directory.
pub fn disk(dir: &Path) -> io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok((disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize))
}

/// Total and free inodes of the file system that contains a directory.
pub fn inodes(dir: &Path) -> io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok((disk.f_files, disk.f_favail))
}

/// A line of `/proc/meminfo`, in bytes.
pub fn memory(name: &str) -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let amount = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(amount.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}
