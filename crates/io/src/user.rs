//! Tells the machine's root from an ordinary user who is root only in a user namespace.

/// In the data directory of a cluster that runs pods without root: the ids that own its files.
pub const SUBORDINATE_IDS: &str = "subordinate-ids.json";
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
