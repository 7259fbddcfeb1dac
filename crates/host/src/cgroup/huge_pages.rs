//! Reads the machine's pools of huge pages, and limits what a pod or a container takes of them.
//!
//! Reservations are limited as well as use. So `mmap` fails beyond the limit, and PostgreSQL falls back to ordinary
//! pages; with a limit on use alone, the kernel would send SIGBUS at the first access.

use std::fs;
use std::io;
use std::path::Path;

use stead_node::action::HugePages;

use super::Cgroups;

const CONTROLLER: &str = "hugetlb";

/// The pool of each size that the kernel has, also an empty one.
pub fn of_machine() -> HugePages {
    let pool = |entry: fs::DirEntry| {
        let kibibytes: u64 =
            entry.file_name().to_str()?.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok()?;
        let pages: u64 = fs::read_to_string(entry.path().join("nr_hugepages")).ok()?.trim().parse().ok()?;
        Some((kibibytes * 1024, pages * kibibytes * 1024))
    };
    fs::read_dir("/sys/kernel/mm/hugepages").into_iter().flatten().flatten().filter_map(pool).collect()
}

impl Cgroups {
    /// Creates the cgroup if it is missing. A machine without pages or without the controller has nothing to limit.
    pub fn limit_huge_pages(&self, group: &str, pools: &HugePages, limits: &HugePages) -> io::Result<()> {
        if pools.values().all(|bytes| *bytes == 0) || !self.has(CONTROLLER) {
            return Ok(());
        }
        let Some(dir) = self.controller_dir(CONTROLLER, group) else { return Ok(()) };
        let write = |file: &Path, value: &str| {
            fs::write(file, value).map_err(|e| io::Error::new(e.kind(), format!("set {}: {e}", file.display())))
        };
        fs::create_dir_all(&dir)?;
        if self.is_v2 {
            let above: Vec<&Path> = dir.ancestors().skip(1).filter(|one| one.starts_with(&self.roots[0])).collect();
            for parent in above.into_iter().rev() {
                write(&parent.join("cgroup.subtree_control"), "+hugetlb")?;
            }
        }
        let ending = if self.is_v2 { "max" } else { "limit_in_bytes" };
        for page_bytes in pools.keys() {
            let size = size_name(*page_bytes);
            let limit = limits.get(page_bytes).unwrap_or(&0).to_string();
            write(&dir.join(format!("hugetlb.{size}.{ending}")), &limit)?;
            // Kernels before 5.7 do not count reservations.
            let reservations = dir.join(format!("hugetlb.{size}.rsvd.{ending}"));
            if reservations.exists() {
                write(&reservations, &limit)?;
            }
        }
        Ok(())
    }
}

/// A page size as the names of the controller's files have it.
fn size_name(page_bytes: u64) -> String {
    if page_bytes >= 1 << 30 {
        format!("{}GB", page_bytes >> 30)
    } else if page_bytes >= 1 << 20 {
        format!("{}MB", page_bytes >> 20)
    } else {
        format!("{}KB", page_bytes >> 10)
    }
}
