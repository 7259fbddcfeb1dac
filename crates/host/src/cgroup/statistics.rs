//! What a container does besides using processors and memory: throttling, disks, network and listening sockets.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use stead_node::action::ContainerRef;

use super::usage::field;
use crate::Host;
use crate::record::{self, RunningRecord};

#[derive(Debug, Default)]
pub struct Statistics {
    pub cgroup: String,
    pub cache_bytes: u64,
    pub swap_bytes: u64,
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_seconds: f64,
    pub oom_kills: u64,
    /// By device: reads, writes, bytes read and bytes written.
    pub disks: BTreeMap<String, [u64; 4]>,
}

impl Host {
    /// What the kernel does not count is zero.
    pub fn statistics(&self, container: &ContainerRef) -> Statistics {
        let group = self.container_group(container);
        let read = |file: &str| {
            let directory = self.cgroups.controller_dir(file.split('.').next().unwrap_or_default(), &group);
            directory.and_then(|directory| fs::read_to_string(directory.join(file)).ok()).unwrap_or_default()
        };
        let (memory, cpu) = (read("memory.stat"), read("cpu.stat"));
        let disks = match self.cgroups.is_v2 {
            true => disks_of_v2(&read("io.stat")),
            false => disks_of_v1([&read("blkio.throttle.io_serviced"), &read("blkio.throttle.io_service_bytes")]),
        };
        let throttled_nanos =
            field(&cpu, "throttled_usec").map(|micros| micros * 1000).or(field(&cpu, "throttled_time"));
        Statistics {
            cache_bytes: field(&memory, "file").or(field(&memory, "total_cache")).unwrap_or(0),
            swap_bytes: field(&memory, "total_swap")
                .or_else(|| read("memory.swap.current").trim().parse().ok())
                .unwrap_or(0),
            periods: field(&cpu, "nr_periods").unwrap_or(0),
            throttled_periods: field(&cpu, "nr_throttled").unwrap_or(0),
            throttled_seconds: throttled_nanos.unwrap_or(0) as f64 / 1e9,
            oom_kills: self.cgroups.oom_kills(&group),
            disks: disks.into_iter().filter_map(|(number, counts)| Some((device_name(&number)?, counts))).collect(),
            cgroup: group,
        }
    }

    /// Whether an interface of the machine leads to a pod of this cluster or to its DNS server.
    pub fn is_link_to_pod(&self, interface: &str) -> bool {
        interface.strip_prefix('s').is_some_and(|rest| rest.starts_with(&self.config.cluster_id))
    }

    /// `/proc/PID/net` of a running container of the pod.
    pub fn network_tables(&self, pod: &str) -> Option<PathBuf> {
        let container = self.inner.state().values().find(|one| one.record.pod == pod && one.is_running())?.record.key();
        let running: RunningRecord = record::read(&self.paths.container(&container).join("running.json")).ok()??;
        Some(format!("/proc/{}/net", running.pid).into())
    }
}

/// Lines such as `8:0 rbytes=4096 wbytes=0 rios=1 wios=0`.
fn disks_of_v2(text: &str) -> BTreeMap<String, [u64; 4]> {
    let disk = |line: &str| {
        let count = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name)?.parse().ok()).unwrap_or(0);
        Some((line.split_once(' ')?.0.to_owned(), ["rios=", "wios=", "rbytes=", "wbytes="].map(count)))
    };
    text.lines().filter_map(disk).collect()
}

/// Lines such as `8:0 Read 1`.
fn disks_of_v1([operations, bytes]: [&str; 2]) -> BTreeMap<String, [u64; 4]> {
    let disk = |line: &str| {
        let (number, _) = line.split_once(" Read ")?;
        let counts = [(operations, "Read"), (operations, "Write"), (bytes, "Read"), (bytes, "Write")];
        Some((number.to_owned(), counts.map(|(text, way)| field(text, &format!("{number} {way}")).unwrap_or(0))))
    };
    operations.lines().filter_map(disk).collect()
}

fn device_name(number: &str) -> Option<String> {
    Some(format!("/dev/{}", fs::read_link(format!("/sys/dev/block/{number}")).ok()?.file_name()?.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_count_disks_alike() {
        let expected = BTreeMap::from([("8:0".to_owned(), [1, 2, 30, 40])]);
        assert_eq!(disks_of_v2("8:0 rbytes=30 wbytes=40 rios=1 wios=2 dbytes=0 dios=0\n"), expected);
        assert_eq!(
            disks_of_v1(["8:0 Read 1\n8:0 Write 2\nTotal 3\n", "8:0 Read 30\n8:0 Write 40\nTotal 70\n"]),
            expected
        );
    }
}
