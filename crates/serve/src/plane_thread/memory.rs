//! The server's memory limit, and how much memory is left for objects, which are all kept in memory.
//!
//! The limit is that of the process's cgroup and its parents, but at most half of the machine's memory if the rest is
//! for pods. The actual memory usage of the process is measured, so everything counts.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use stead_io::logging::warn;
use stead_store::Room;

/// The most of the machine's memory that the server uses, in eighths: beside pods, and without a node that runs any.
const MACHINE_SHARE: u64 = 4;
const MACHINE_SHARE_ALONE: u64 = 7;
/// How often the cgroup's limit is read again.
const LIMIT_AGE: Duration = Duration::from_secs(10);
/// The minimum time between two attempts to return free memory to the kernel before objects are rejected.
const TRIM_PAUSE: Duration = Duration::from_secs(1);
/// The fraction of the limit that the history can use, and the fraction while memory for objects is short.
const HISTORY_SHARE: u64 = 8;
const HISTORY_SHARE_LEAST: u64 = 64;
/// The fraction of the limit for cached encodings of objects.
const FORMS_SHARE: u64 = 16;
/// With less memory left, large objects are rejected, and soon all.
const SHORT_BYTES: u64 = 8 << 20;
/// In sixteenths of the limit: how much the process can use when it accepts objects. The rest is for requests,
/// responses and temporary copies.
const OBJECTS_SHARE: u64 = 12;
/// The same for essential objects.
const ESSENTIAL_SHARE: u64 = 14;
/// The same for responses.
const ANSWERS_SHARE: u64 = 15;

/// The memory files of cgroup v2 and v1.
const HIERARCHIES: [(&str, &str, &[&str]); 3] = [
    ("", "/sys/fs/cgroup", &["memory.max", "memory.high"]),
    ("", "/sys/fs/cgroup/unified", &["memory.max", "memory.high"]),
    ("memory", "/sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
];

pub struct Memory {
    machine_share: u64,
    limit: u64,
    limit_read: Instant,
    trimmed: Option<Instant>,
    /// `None` if /proc is unavailable. Then nothing is rejected.
    own: Option<File>,
}

impl Memory {
    pub fn new(runs_pods: bool) -> Memory {
        let machine_share = if runs_pods { MACHINE_SHARE } else { MACHINE_SHARE_ALONE };
        Memory {
            machine_share,
            limit: limit(machine_share),
            limit_read: Instant::now(),
            trimmed: None,
            own: File::open("/proc/self/statm").ok(),
        }
    }

    #[cfg(test)]
    pub fn with_limit(limit: u64) -> Memory {
        Memory { limit, ..Memory::new(true) }
    }

    /// The memory for the history, which gets less when memory for objects is short.
    pub fn history_bytes(&self, room: &Room) -> usize {
        let is_short = room.bytes < self.limit / HISTORY_SHARE_LEAST;
        let share = if is_short { HISTORY_SHARE_LEAST } else { HISTORY_SHARE };
        usize::try_from(self.limit / share).unwrap_or(usize::MAX)
    }

    /// The memory for cached encodings of objects.
    pub fn forms_bytes(&self) -> usize {
        usize::try_from(self.limit / FORMS_SHARE).unwrap_or(usize::MAX)
    }

    /// The memory for running requests.
    pub fn request_bytes(&self) -> u64 {
        self.limit / 16
    }

    /// The memory that is left for objects.
    pub fn room(&mut self) -> Room {
        let (objects, essential) = (self.share(OBJECTS_SHARE), self.share(ESSENTIAL_SHARE));
        let used = self.used_at_most(objects.saturating_sub(SHORT_BYTES));
        let bytes = objects.saturating_sub(used);
        Room { bytes, reserve: essential.saturating_sub(used) - bytes, limit: self.limit }
    }

    /// Checks whether a response with this memory usage can be created. The error is how much is left.
    pub fn for_answer(&mut self, needed: u64) -> Result<(), u64> {
        let answers = self.share(ANSWERS_SHARE);
        let left = answers.saturating_sub(self.used_at_most(answers.saturating_sub(needed)));
        if needed <= left { Ok(()) } else { Err(left) }
    }

    fn share(&mut self, sixteenths: u64) -> u64 {
        if self.limit_read.elapsed() >= LIMIT_AGE {
            (self.limit, self.limit_read) = (limit(self.machine_share), Instant::now());
        }
        self.limit / 16 * sixteenths
    }

    /// The memory usage of the process. If it exceeds `enough`, free memory is returned to the kernel first.
    fn used_at_most(&mut self, enough: u64) -> u64 {
        let used = self.used();
        if used <= enough || self.trimmed.is_some_and(|at| at.elapsed() < TRIM_PAUSE) {
            return used;
        }
        stead_allocator::trim();
        self.trimmed = Some(Instant::now());
        self.used()
    }

    /// The memory usage without file mappings such as the program's code, which the kernel can read again.
    fn used(&self) -> u64 {
        let mut bytes = [0; 128];
        let read = self.own.as_ref().and_then(|own| own.read_at(&mut bytes, 0).ok()).unwrap_or(0);
        let text = std::str::from_utf8(&bytes[..read]).unwrap_or_default();
        let mut pages = text.split(' ').skip(1).map(|word| word.parse().unwrap_or(0));
        let (resident, shared): (u64, u64) = (pages.next().unwrap_or(0), pages.next().unwrap_or(0));
        resident.saturating_sub(shared) * rustix::param::page_size() as u64
    }
}

/// The message if objects are rejected because of the memory limit.
pub fn shortage(room: &Room) -> Option<String> {
    (room.bytes < SHORT_BYTES).then(|| {
        format!(
            "objects take all of the {} MB of memory that the server may use: none can be added; delete what is not needed, or give \
             the server more",
            room.limit >> 20
        )
    })
}

/// Logs when objects start to be rejected, and when that is over.
pub fn tell(room: &Room, is_short: &mut bool) {
    if let Some(why) = shortage(room).filter(|_| !*is_short) {
        warn(format_args!("{why}"));
        *is_short = true;
    } else if *is_short && room.bytes > 2 * SHORT_BYTES {
        tracing::info!("there is memory for objects again");
        *is_short = false;
    }
}

fn limit(machine_share: u64) -> u64 {
    let machine = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = HIERARCHIES.iter().flat_map(|(controller, root, files)| {
        group_of(&groups, controller).into_iter().flat_map(|group| limits(Path::new(root), group, files))
    });
    limits.chain(total(&machine).map(|total| total / 8 * machine_share)).min().unwrap_or(u64::MAX)
}

/// The machine's memory in bytes.
fn total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok().map(|kilobytes| kilobytes << 10)
}

/// The cgroup path of the process: `0::/a/b` in v2, `4:memory:/a/b` in v1.
fn group_of<'a>(groups: &'a str, controller: &str) -> Option<&'a str> {
    groups.lines().find_map(|line| {
        let (_, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        controllers.split(',').any(|one| one == controller).then_some(path)
    })
}

/// The limits of a cgroup and its parents. In a container the path may not exist, but then the limits are at the root.
fn limits(root: &Path, group: &str, files: &[&str]) -> Vec<u64> {
    let place = root.join(group.trim_start_matches('/'));
    let around = place.ancestors().take_while(|place| place.starts_with(root));
    let read = |path: std::path::PathBuf| fs::read_to_string(path).ok()?.trim().parse().ok();
    around.flat_map(|place| files.iter().filter_map(move |file| read(place.join(file)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_narrowest_group_counts() {
        let root = std::env::temp_dir().join(format!("stead-memory-{}", std::process::id()));
        let group = root.join("a/b");
        fs::create_dir_all(&group).unwrap();
        fs::write(group.join("memory.max"), "max\n").unwrap();
        fs::write(root.join("a/memory.max"), "268435456\n").unwrap();
        fs::write(root.join("memory.max"), "536870912\n").unwrap();
        let of = |group: &str| limits(&root, group, &["memory.max"]).into_iter().min();
        assert_eq!(of("/a/b"), Some(256 << 20));
        assert_eq!((of("/"), of("/not/here")), (Some(512 << 20), Some(512 << 20)));
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn both_versions_name_the_group() {
        let groups = "5:cpu,memory:/x\n4:pids:/y\n0::/z/w\n";
        assert_eq!((group_of(groups, "memory"), group_of(groups, "")), (Some("/x"), Some("/z/w")));
        assert_eq!(total("MemTotal:       1024 kB\n"), Some(1 << 20));
    }

    #[test]
    fn what_the_process_takes_is_seen() {
        let mut memory = Memory::new(true);
        memory.limit = 64 << 30;
        let before = memory.room().bytes;
        // Much more than what tests beside this one take and free meanwhile.
        let taken = vec![1u8; 512 << 20];
        let after = memory.room().bytes;
        assert!(after + (256 << 20) < before, "{before} {after} {}", taken.len());
        assert_eq!(shortage(&memory.room()), None);
        assert_eq!((memory.for_answer(1 << 30), memory.for_answer(64 << 30).is_err()), (Ok(()), true));
        memory.limit = 64 << 20;
        let room = memory.room();
        assert_eq!((room.bytes, room.reserve), (0, 0), "the reserve ends, too");
        assert!(shortage(&room).unwrap().contains("64 MB"));
    }
}
