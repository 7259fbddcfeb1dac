//! Page faults, swap and processes of a container, a pod, a node or the machine. What the kernel does not count is
//! zero.

use std::fs;

use jiff::Timestamp;
use stead_node::action::ContainerRef;

use super::usage::{Usage, field};
use crate::{Host, machine};

#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    pub page_faults: u64,
    pub major_page_faults: u64,
    pub swap_bytes: u64,
    /// How much more may be swapped out, if there is a limit.
    pub swap_available: Option<u64>,
    pub memory_limit: Option<u64>,
}

/// cgroup v1 shows a number beyond this where there is no limit.
const LIMIT_MAX: u64 = 1 << 62;

impl Host {
    pub fn counters_of_container(&self, container: &ContainerRef) -> Counters {
        self.counters(&self.container_group(container))
    }

    pub fn counters_of_pod(&self, uid: &str) -> Counters {
        self.counters(&self.pod_group(uid))
    }

    pub fn counters_of_all_pods(&self) -> Counters {
        let counters = self.counters(&self.node_group());
        Counters { memory_limit: counters.memory_limit.or(Some(self.machine.memory_bytes)), ..counters }
    }

    pub fn usage_of_all_pods(&self) -> Usage {
        self.cgroups.usage(&self.node_group()).unwrap_or_default()
    }

    pub fn processes_of_pod(&self, uid: &str) -> usize {
        let mut pids = Vec::new();
        if let Some(dir) = self.cgroups.controller_dir("memory", &self.pod_group(uid)) {
            let _ = super::collect_pids(&dir, &mut pids);
        }
        pids.len()
    }

    fn counters(&self, group: &str) -> Counters {
        let Some(dir) = self.cgroups.controller_dir("memory", group) else { return Counters::default() };
        let read = |file: &str| fs::read_to_string(dir.join(file)).unwrap_or_default();
        let number = |file: &str| read(file).trim().parse::<u64>().ok().filter(|number| *number < LIMIT_MAX);
        let statistics = read("memory.stat");
        let count = |name: &str| field(&statistics, &format!("total_{name}")).or(field(&statistics, name)).unwrap_or(0);
        let swap_bytes = number("memory.swap.current").unwrap_or_else(|| count("swap"));
        let swap_limit = number("memory.swap.max").or_else(|| number("memory.memsw.limit_in_bytes"));
        Counters {
            page_faults: count("pgfault"),
            major_page_faults: count("pgmajfault"),
            swap_bytes,
            swap_available: swap_limit.map(|limit| limit.saturating_sub(swap_bytes)),
            memory_limit: number("memory.max").or_else(|| number("memory.limit_in_bytes")),
        }
    }
}

pub fn of_machine() -> Counters {
    let events = fs::read_to_string("/proc/vmstat").unwrap_or_default();
    let swap_free = machine::memory("SwapFree").unwrap_or(0);
    Counters {
        page_faults: field(&events, "pgfault").unwrap_or(0),
        major_page_faults: field(&events, "pgmajfault").unwrap_or(0),
        swap_bytes: machine::memory("SwapTotal").unwrap_or(0).saturating_sub(swap_free),
        swap_available: Some(swap_free),
        memory_limit: machine::memory("MemTotal"),
    }
}

pub fn boot_time() -> Option<Timestamp> {
    let seconds = field(&fs::read_to_string("/proc/stat").ok()?, "btime")?;
    Timestamp::from_second(seconds.try_into().ok()?).ok()
}

/// The processes and threads of the machine.
pub fn tasks() -> Option<u64> {
    fs::read_to_string("/proc/loadavg").ok()?.split_once('/')?.1.split(' ').next()?.parse().ok()
}

/// How many of them it can have.
pub fn tasks_max() -> Option<u64> {
    let limit = |name: &str| fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?.trim().parse().ok();
    ["pid_max", "threads-max"].into_iter().filter_map(limit).min()
}
