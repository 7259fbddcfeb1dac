//! CPU and memory usage of pods, containers and the machine.
//!
//! CPU time counts from the start. The working set is the memory in use without inactive file pages, as the kubelet
//! reports it.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use stead_node::action::ContainerRef;

use crate::Host;
use crate::cgroup::Cgroups;

/// Ticks per second in /proc/stat. USER_HZ is part of the kernel's ABI.
pub(super) const TICKS: u64 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub cpu: Duration,
    pub working_set: u64,
    /// All memory, with the page cache, and the anonymous part of it.
    pub memory: u64,
    pub rss: u64,
}

impl Host {
    /// # Errors
    /// If the pod has no cgroup, or none any more.
    pub fn usage_of_pod(&self, uid: &str) -> io::Result<Usage> {
        self.cgroups.usage(&self.pod_group(uid))
    }

    /// # Errors
    /// If the container has no cgroup, or none any more.
    pub fn usage_of_container(&self, container: &ContainerRef) -> io::Result<Usage> {
        self.cgroups.usage(&self.container_group(container))
    }
}

/// The usage of the whole machine.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn of_machine() -> io::Result<Usage> {
    parse(&fs::read_to_string("/proc/stat")?, &fs::read_to_string("/proc/meminfo")?)
}

fn parse(stat: &str, meminfo: &str) -> io::Result<Usage> {
    let unknown = |what: &str| io::Error::other(format!("{what} is missing in /proc"));
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu ")).ok_or_else(|| unknown("processor time"))?;
    let ticks: Vec<u64> = line.split_whitespace().map_while(|word| word.parse().ok()).collect();
    // user nice system idle iowait irq softirq steal. The time of guests is already included in user and nice.
    let busy: u64 = [0, 1, 2, 5, 6].iter().filter_map(|at| ticks.get(*at)).sum();
    let kilobytes = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok()).ok_or_else(|| unknown(name))
    };
    let used = kilobytes("MemTotal")?.saturating_sub(kilobytes("MemAvailable")?);
    let with_cache = kilobytes("MemTotal")?.saturating_sub(kilobytes("MemFree")?);
    Ok(Usage {
        cpu: Duration::from_millis(busy * 1000 / TICKS),
        working_set: used * 1024,
        memory: with_cache * 1024,
        rss: kilobytes("AnonPages").unwrap_or(0) * 1024,
    })
}

impl Cgroups {
    /// The memory of a cgroup without the caches that the kernel can drop.
    pub(crate) fn unreclaimable_memory(&self, group: &str) -> Option<u64> {
        let statistics = fs::read_to_string(self.controller_dir("memory", group)?.join("memory.stat")).ok()?;
        let parts: &[&str] = if self.is_v2 {
            &["active_anon", "inactive_anon", "unevictable", "pagetables", "kernel_stack", "slab_unreclaimable", "sock"]
        } else {
            &["total_active_anon", "total_inactive_anon", "total_unevictable"]
        };
        Some(parts.iter().filter_map(|part| field(&statistics, part)).sum())
    }

    pub(crate) fn usage(&self, group: &str) -> io::Result<Usage> {
        if let Some(group) = self.imitation(group) {
            return super::imitation::usage(&group);
        }
        let dir = |controller: &str| {
            let found = self.controller_dir(controller, group);
            found.ok_or_else(|| io::Error::other(format!("this machine has no cgroup controller {controller}")))
        };
        let memory = dir("memory")?;
        let statistics = fs::read_to_string(memory.join("memory.stat"))?;
        if self.is_v2 {
            let cpu = fs::read_to_string(dir("cpu")?.join("cpu.stat"))?;
            let used = number(&memory.join("memory.current"))?;
            let inactive = field(&statistics, "inactive_file").unwrap_or(0);
            let cpu = Duration::from_micros(field(&cpu, "usage_usec").unwrap_or(0));
            return Ok(Usage {
                cpu,
                working_set: used.saturating_sub(inactive),
                memory: used,
                rss: field(&statistics, "anon").unwrap_or(0),
            });
        }
        let cpu = Duration::from_nanos(number(&dir("cpuacct")?.join("cpuacct.usage"))?);
        let used = number(&memory.join("memory.usage_in_bytes"))?;
        let inactive = field(&statistics, "total_inactive_file").unwrap_or(0);
        Ok(Usage {
            cpu,
            working_set: used.saturating_sub(inactive),
            memory: used,
            rss: field(&statistics, "total_rss").unwrap_or(0),
        })
    }
}

fn number(path: &Path) -> io::Result<u64> {
    fs::read_to_string(path)?.trim().parse().map_err(io::Error::other)
}

pub(super) fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usage_of_the_machine_is_read_from_proc() {
        let stat = "cpu  100 10 50 9000 30 2 8 1 0 0\ncpu0 1 1 1 1\n";
        let meminfo = "MemTotal:       1000 kB\nMemFree: 5 kB\nMemAvailable:    400 kB\n";
        let usage = parse(stat, meminfo).unwrap();
        assert_eq!((usage.cpu, usage.working_set), (Duration::from_millis(1700), 600 * 1024));
        assert_eq!(usage.memory, 995 * 1024);
        assert!(of_machine().unwrap().working_set > 0);
    }

    #[test]
    fn a_field_is_found_by_its_full_name() {
        assert_eq!(field("inactive_file_x 1\ninactive_file 7\n", "inactive_file"), Some(7));
    }
}
