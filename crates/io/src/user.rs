//! Tells the machine's root from an ordinary user who is root only in a user namespace.

use std::io;

/// In the data directory of a cluster that runs pods without root: the ids that own its files.
pub const SUBORDINATE_IDS: &str = "subordinate-ids.json";
/// In the data directory of a sandbox, which has such namespaces also with root.
pub const SANDBOX: &str = "sandbox.json";
/// In that directory, for as long as the cluster's namespaces exist.
pub const KEEPER_SOCKET: &str = "run/keeper.sock";

/// Whether this process is in a user namespace whose root is an ordinary user.
pub fn is_mapped() -> bool {
    let map = std::fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let first: Vec<&str> = map.split_whitespace().take(3).collect();
    matches!(first[..], ["0", outer, "1"] if outer != "0")
}

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root() && !is_mapped()
}

pub fn is_rootless_cluster(data_dir: &std::path::Path) -> bool {
    data_dir.join(SUBORDINATE_IDS).exists()
}

/// Refuses ids that lie past the subordinate ones, for which the kernel only says "invalid argument".
pub fn require_mapped(uid: u32, gids: &[u32]) -> io::Result<()> {
    if !is_mapped() {
        return Ok(());
    }
    for (kind, map, ids) in [("user", "/proc/self/uid_map", &[uid][..]), ("group", "/proc/self/gid_map", gids)] {
        // The third number of each line is the length of a range.
        let ranges = std::fs::read_to_string(map)?;
        let count: u64 = ranges.split_whitespace().skip(2).step_by(3).flat_map(str::parse::<u64>).sum();
        if let Some(id) = ids.iter().find(|id| u64::from(**id) >= count) {
            let why = format!("a cluster without root has only the ids below {count}");
            return Err(io::Error::other(format!("{kind} {id} cannot be used: {why}")));
        }
    }
    Ok(())
}

pub fn is_sandbox(data_dir: &std::path::Path) -> bool {
    data_dir.join(SANDBOX).exists()
}
