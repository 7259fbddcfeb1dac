//! Eviction thresholds: with how much left the node reports pressure, and with how much it evicts pods.
//!
//! For the disk, both are by default a percentage of a small disk and a fixed amount of a large one, because a tenth of
//! four terabytes is plenty. A threshold in `--eviction-hard` applies to both, as with the kubelet. The node has one
//! disk, so `nodefs` and `imagefs` are the same.
//! Upstream: pkg/kubelet/eviction, `ParseThresholdConfig`.

use crate::action::FsStats;
use crate::config::Threshold;

const GIB: u64 = 1 << 30;

/// Default thresholds: a percentage of the disk, and the largest amount that it stands for.
#[derive(Clone, Copy, Debug)]
struct DefaultThresholds {
    pressure_threshold: (u64, u64),
    eviction_threshold: (u64, u64),
}

const BYTES: DefaultThresholds = DefaultThresholds { pressure_threshold: (10, 5 * GIB), eviction_threshold: (2, GIB) };
const INODES: DefaultThresholds =
    DefaultThresholds { pressure_threshold: (5, 100_000), eviction_threshold: (1, 10_000) };

/// The thresholds of `--eviction-hard`. For the disk, the defaults apply where a list is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EvictionHard {
    bytes: Vec<Threshold>,
    inodes: Vec<Threshold>,
    memory: Option<Threshold>,
}

impl EvictionHard {
    /// Parses `nodefs.available<10%,nodefs.inodesFree<5%`: the kubelet's signals, each at most once.
    pub fn parse(text: &str) -> Option<EvictionHard> {
        let mut found = EvictionHard::default();
        let mut seen = Vec::new();
        for part in text.split(',') {
            let (signal, amount) = part.trim().split_once('<')?;
            if seen.contains(&signal) {
                return None;
            }
            seen.push(signal);
            found.add(Resource::of_signal(signal)?, Threshold::parse(amount)?);
        }
        Some(found)
    }

    pub(crate) fn add(&mut self, resource: Resource, threshold: Threshold) {
        match resource {
            Resource::Bytes => self.bytes.push(threshold),
            Resource::Inodes => self.inodes.push(threshold),
            Resource::Memory => self.memory = Some(threshold.or_off()),
        }
    }

    /// Takes the thresholds of `other` for each resource that has none here.
    pub fn or(self, other: EvictionHard) -> EvictionHard {
        EvictionHard {
            bytes: if self.bytes.is_empty() { other.bytes } else { self.bytes },
            inodes: if self.inodes.is_empty() { other.inodes } else { self.inodes },
            memory: self.memory.or(other.memory),
        }
    }

    /// The kubelet's default for memory, which only real machines can run out of.
    pub fn of_real_machine() -> EvictionHard {
        EvictionHard { memory: Some(Threshold::Bytes(100 << 20)), ..EvictionHard::default() }
    }

    /// The highest threshold that was given for a resource, or 0.
    pub fn amount(&self, resource: Resource, total: u64) -> u64 {
        let given = match resource {
            Resource::Bytes => self.bytes.as_slice(),
            Resource::Inodes => self.inodes.as_slice(),
            Resource::Memory => self.memory.as_slice(),
        };
        given.iter().map(|threshold| threshold.of(total)).max().unwrap_or(0)
    }
}

impl From<Threshold> for EvictionHard {
    /// The kubelet's default means that nothing was set: earlier releases stored it for everybody.
    fn from(bytes: Threshold) -> EvictionHard {
        let bytes = if bytes == Threshold::DISK_PRESSURE { Vec::new() } else { vec![bytes] };
        EvictionHard { bytes, ..EvictionHard::default() }
    }
}

impl std::fmt::Display for EvictionHard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let named = |names: [&'static str; 2], list: &[Threshold]| {
            names.into_iter().zip(list.to_vec()).map(|(name, amount)| format!("{name}<{amount}")).collect::<Vec<_>>()
        };
        let mut parts = named(["nodefs.available", "imagefs.available"], &self.bytes);
        parts.extend(named(["nodefs.inodesFree", "imagefs.inodesFree"], &self.inodes));
        parts.extend(self.memory.map(|amount| format!("memory.available<{amount}")));
        f.write_str(&parts.join(","))
    }
}

/// What a node can run out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Bytes,
    Inodes,
    Memory,
}

impl Resource {
    /// The resource of one of the kubelet's signals.
    pub fn of_signal(signal: &str) -> Option<Resource> {
        match signal {
            "nodefs.available" | "imagefs.available" => Some(Resource::Bytes),
            "nodefs.inodesFree" | "imagefs.inodesFree" => Some(Resource::Inodes),
            "memory.available" => Some(Resource::Memory),
            _ => None,
        }
    }

    /// Its name in Events and messages of Kubernetes.
    pub fn name(self) -> &'static str {
        match self {
            Resource::Bytes => "ephemeral-storage",
            Resource::Inodes => "inodes",
            Resource::Memory => "memory",
        }
    }
}

/// How much of a resource is available, and its thresholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signal {
    pub resource: Resource,
    pub total: u64,
    pub free: u64,
    /// With less available the node is under pressure and takes no new pods.
    pub pressure_threshold: u64,
    /// With less available pods are evicted.
    pub eviction_threshold: u64,
}

impl Signal {
    pub fn is_under_pressure(&self) -> bool {
        self.free < self.pressure_threshold
    }
}

impl EvictionHard {
    /// The signals of a disk. File systems that create inodes on demand report none, and cannot run out of them.
    pub fn signals(&self, stats: &FsStats) -> [Signal; 2] {
        let signal = |resource, total: u64, free, given: &[Threshold], own: DefaultThresholds| {
            let asked = given.iter().map(|threshold| threshold.of(total)).max();
            let part = |(percent, most): (u64, u64)| (total / 100 * percent).min(most);
            let (pressure_threshold, eviction_threshold) = match asked {
                Some(asked) => (asked, asked),
                None => (part(own.pressure_threshold), part(own.eviction_threshold)),
            };
            Signal { resource, total, free, pressure_threshold, eviction_threshold }
        };
        [
            signal(Resource::Bytes, stats.total_bytes, stats.free_bytes, &self.bytes, BYTES),
            match stats.total_inodes {
                0 => Signal {
                    resource: Resource::Inodes,
                    total: 0,
                    free: u64::MAX,
                    pressure_threshold: 0,
                    eviction_threshold: 0,
                },
                total => signal(Resource::Inodes, total, stats.free_inodes, &self.inodes, INODES),
            },
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn thresholds(text: &str, total_bytes: u64, total_inodes: u64) -> [(u64, u64); 2] {
        let asked = if text.is_empty() { EvictionHard::default() } else { EvictionHard::parse(text).unwrap() };
        assert_eq!(asked.to_string(), text);
        let stats = FsStats { total_bytes, total_inodes, ..FsStats::default() };
        asked.signals(&stats).map(|signal| (signal.pressure_threshold, signal.eviction_threshold))
    }

    #[test]
    fn a_tenth_of_a_large_disk_is_no_shortage() {
        assert_eq!(thresholds("", 4096 * GIB, 1 << 30), [(5 * GIB, GIB), (100_000, 10_000)]);
        assert_eq!(thresholds("", 10_000, 10_000), [(1000, 200), (500, 100)]);
        assert_eq!(thresholds("", 10_000, 0)[1], (0, 0), "nothing to run out of");
    }

    #[test]
    fn what_the_user_asks_for_counts_as_with_the_kubelet() {
        assert_eq!(thresholds("nodefs.available<10%", 1000, 1000)[0], (100, 100));
        let all = "nodefs.available<5%,imagefs.available<200,nodefs.inodesFree<7%,memory.available<2.5%";
        assert_eq!(thresholds(all, 1000, 1000), [(200, 200), (70, 70)]);
        for wrong in ["", "10%", "pid.available<1", "nodefs.available<", "nodefs.available<1%,nodefs.available<2%"] {
            assert_eq!(EvictionHard::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn what_earlier_releases_kept_for_everybody_is_nobodys_wish() {
        assert_eq!(EvictionHard::from(Threshold::Percent(10)), EvictionHard::default());
        assert_eq!(EvictionHard::from(Threshold::Bytes(7)), EvictionHard::parse("nodefs.available<7").unwrap());
    }
}
