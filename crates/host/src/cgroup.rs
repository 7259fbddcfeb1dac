//! The cgroups of pods and containers, on cgroup v1 and v2: one cgroup per pod, and below it one per container.
//!
//! Guarantees: `kill_all` returns once the cgroup is empty; it waits on pidfds. `remove` removes the cgroup from every
//! hierarchy. Each version works without a mount of the other; a hybrid machine counts as v1, as libcontainer treats
//! it.

pub mod counters;
pub mod devices;
mod freezer;
pub mod huge_pages;
pub(crate) mod imitation;
pub mod statistics;
pub mod usage;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use stead_io::user;
use stead_node::action::Resources;

pub(crate) const ROOT: &str = "/sys/fs/cgroup";
/// How long a process may take to exit after SIGKILL. One that takes longer hangs in the kernel, for instance on a dead
/// disk.
const KILL_WAIT: Duration = Duration::from_secs(10);

/// The CPU shares of a container without a CPU request.
const CPU_SHARES_MIN: u64 = 2;

/// Where the cgroup hierarchies of this machine are mounted.
#[derive(Debug, Clone)]
pub struct Cgroups {
    pub is_v2: bool,
    /// An ordinary user has no cgroup, so `imitation.rs` stands in.
    pub are_imitated: bool,
    /// The mount points: a single one on v2; one per group of controllers, and that of the named hierarchy, on v1.
    roots: Vec<PathBuf>,
}

impl Cgroups {
    pub fn detect() -> io::Result<Cgroups> {
        if Path::new(ROOT).join("cgroup.controllers").exists() {
            let are_imitated = rustix::fs::access(ROOT, rustix::fs::Access::WRITE_OK).is_err() && user::is_mapped();
            let root = if are_imitated { crate::run_dir(".groups") } else { PathBuf::from(ROOT) };
            return Ok(Cgroups { are_imitated, is_v2: true, roots: vec![root] });
        }
        // Not from the table of mounts, which grows with every pod. Names such as `cpu` may be links.
        let directories = fs::read_dir(ROOT)
            .into_iter()
            .flatten()
            .flatten()
            .filter(|one| one.file_type().is_ok_and(|kind| kind.is_dir()));
        let mut roots: Vec<PathBuf> =
            directories.map(|one| one.path()).filter(|path| path.join("tasks").exists()).collect();
        roots.sort();
        if roots.is_empty() {
            return Err(io::Error::other(
                "no cgroup file system is mounted: mount cgroup2 at /sys/fs/cgroup (mount -t cgroup2 none /sys/fs/cgroup)",
            ));
        }
        Ok(Cgroups { are_imitated: false, is_v2: false, roots })
    }

    pub(crate) fn has(&self, controller: &str) -> bool {
        let lists = |root: PathBuf| {
            fs::read_to_string(root.join("cgroup.controllers"))
                .is_ok_and(|all| all.split_whitespace().any(|one| one == controller))
        };
        self.controller_dir(controller, "").is_some_and(|root| !self.is_v2 || lists(root))
    }

    /// The directory that stands in for a cgroup.
    pub(crate) fn imitation(&self, group: &str) -> Option<PathBuf> {
        self.dirs(group).next().filter(|_| self.are_imitated)
    }

    fn dirs<'a>(&'a self, group: &'a str) -> impl Iterator<Item = PathBuf> + 'a {
        let relative = group.trim_start_matches('/');
        self.roots.iter().map(move |root| root.join(relative))
    }

    pub(crate) fn controller_dir(&self, controller: &str, group: &str) -> Option<PathBuf> {
        let relative = group.trim_start_matches('/');
        if self.is_v2 {
            return Some(self.roots[0].join(relative));
        }
        let names = |root: &&PathBuf| {
            root.file_name().and_then(|n| n.to_str()).is_some_and(|n| n.split(',').any(|c| c == controller))
        };
        self.roots.iter().find(names).map(|root| root.join(relative))
    }

    fn make(&self, dir: &Path) -> io::Result<()> {
        match fs::create_dir_all(dir) {
            Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
            _ => {}
        }
        if dir.join("cpuset.cpus").exists() && !self.is_v2 {
            inherit_cpuset(dir)?;
        }
        Ok(())
    }

    /// Creates the cgroup if it is missing and sets its limits. A limit of `None` is left as it is.
    pub fn ensure(&self, group: &str, limits: &Resources) -> io::Result<()> {
        if self.is_v2 && !self.are_imitated {
            self.enable_controllers(group)?;
        }
        for dir in self.dirs(group) {
            self.make(&dir)?;
        }
        self.set_limits(group, limits)
    }

    /// The limits that this machine can enforce. Where cgroups have no `cpu` controller, this drops the minimum CPU
    /// shares, which every container without a CPU request gets. An ordinary user was told what is not enforced.
    pub fn enforceable(&self, limits: &Resources) -> Resources {
        if user::is_mapped() {
            return Resources {
                cpu_shares: limits.cpu_shares.filter(|_| self.has("cpu")),
                cpu_quota_us: limits.cpu_quota_us.filter(|_| self.has("cpu")),
                memory_bytes: limits.memory_bytes.filter(|_| self.has("memory")),
                pids: limits.pids.filter(|_| self.has("pids")),
                ..limits.clone()
            };
        }
        let is_told = limits.cpu_shares.is_some_and(|shares| shares > CPU_SHARES_MIN) || !self.is_v2;
        let can = is_told || self.has("cpu");
        Resources { cpu_shares: limits.cpu_shares.filter(|_| can), ..limits.clone() }
    }

    /// Sets the limits of an existing cgroup. A limit of `None` is left as it is.
    pub fn set_limits(&self, group: &str, limits: &Resources) -> io::Result<()> {
        let swap_limit = limits.memory_bytes.zip(self.swap_limit_file(group));
        if let Some((_, file)) = &swap_limit {
            fs::write(file, "-1")?;
        }
        for (controller, file, value) in limit_files(self.is_v2, &self.enforceable(limits)) {
            if self.is_v2 && !self.has(controller) {
                return Err(io::Error::other(format!(
                    "the node's cgroup controller {controller} is off; `stead doctor` there tells the remedy"
                )));
            }
            if let Some(dir) = self.controller_dir(controller, group) {
                fs::write(dir.join(file), &value)
                    .map_err(|e| io::Error::new(e.kind(), format!("set {file} of {group} to {value}: {e}")))?;
            }
        }
        swap_limit.map_or(Ok(()), |(bytes, file)| fs::write(file, bytes.to_string()))
    }

    /// Enables the controllers in every cgroup above `group` (v2).
    fn enable_controllers(&self, group: &str) -> io::Result<()> {
        let mut dir = self.roots[0].clone();
        let available = fs::read_to_string(dir.join("cgroup.controllers"))?;
        let parts: Vec<&str> = group.trim_matches('/').split('/').collect();
        for part in std::iter::once("").chain(parts) {
            dir.push(part);
            match fs::create_dir(&dir) {
                Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
                _ => {}
            }
            for controller in available.split_whitespace().filter(|c| ["cpu", "memory", "pids"].contains(c)) {
                // Fails for a cgroup that contains processes. Writing the limit then reports the error.
                let _ = fs::write(dir.join("cgroup.subtree_control"), format!("+{controller}"));
            }
        }
        Ok(())
    }

    /// Moves the calling process into the cgroup, so that it is not killed together with the processes of another one.
    pub fn join(&self, group: &str) -> io::Result<()> {
        for dir in self.dirs(group).filter(|_| !self.are_imitated) {
            self.make(&dir)?;
            fs::write(dir.join("cgroup.procs"), "0")?;
        }
        Ok(())
    }

    /// The processes in the cgroup and in the cgroups below it.
    pub fn processes(&self, group: &str) -> io::Result<Vec<i32>> {
        if let Some(group) = self.imitation(group) {
            return Ok(imitation::members(&group)?.iter().map(|one| one.pid).collect());
        }
        let mut pids = Vec::new();
        self.dirs(group).try_for_each(|dir| collect_pids(&dir, &mut pids))?;
        pids.sort_unstable();
        pids.dedup();
        Ok(pids)
    }

    /// Kills every process in the cgroup and in the cgroups below it, and waits until they have exited.
    pub fn kill_all(&self, group: &str) -> io::Result<()> {
        self.thaw(group)?;
        let until = Instant::now() + KILL_WAIT;
        loop {
            let pids = self.processes(group)?;
            if pids.is_empty() {
                return Ok(());
            }
            let fds: Vec<OwnedFd> = pids
                .iter()
                .filter_map(|pid| Pid::from_raw(*pid))
                .filter_map(|pid| pidfd_open(pid, PidfdFlags::empty()).ok())
                .collect();
            for fd in &fds {
                let _ = pidfd_send_signal(fd, Signal::KILL);
            }
            for fd in &fds {
                let left = until.saturating_duration_since(Instant::now());
                if left.is_zero() || !wait_readable(fd, left)? {
                    return Err(io::Error::other(format!(
                        "processes {pids:?} of cgroup {group} did not exit after SIGKILL"
                    )));
                }
            }
            // A zombie remains a member until its parent reaps it, and nothing here can speed that up.
            if fds.is_empty() || all_zombies(&pids) {
                return Ok(());
            }
        }
    }

    /// Removes the cgroup and all cgroups below it from every hierarchy.
    pub fn remove(&self, group: &str) -> io::Result<()> {
        for dir in self.dirs(group) {
            if self.are_imitated { imitation::remove(&dir)? } else { remove_tree(&dir)? }
        }
        Ok(())
    }

    /// The names of the cgroups directly below `group`.
    pub fn children(&self, group: &str) -> Vec<String> {
        let mut names: Vec<String> = self
            .dirs(group)
            .filter_map(|dir| fs::read_dir(dir).ok())
            .flatten()
            .flatten()
            .filter(|e| e.file_type().is_ok_and(|t| t.is_dir()))
            .filter_map(|e| e.file_name().into_string().ok())
            .collect();
        names.sort();
        names.dedup();
        names
    }

    /// What the kubelet sets for a container's cgroup on v2 besides its limits: the OOM killer kills all processes of
    /// the container together, and none of them may swap. Only files that the pod's cgroup has are included: a kernel
    /// without swap lacks `memory.swap.max`.
    pub fn unified(&self, pod_group: &str) -> BTreeMap<&'static str, &'static str> {
        let dir = self.roots.first().filter(|_| self.is_v2).map(|root| root.join(pod_group.trim_start_matches('/')));
        let wanted = [("memory.oom.group", "1"), ("memory.swap.max", "0")];
        wanted.into_iter().filter(|(file, _)| dir.as_ref().is_some_and(|dir| dir.join(file).exists())).collect()
    }

    /// On v1, the limit of memory and swap together, if the kernel counts swap. It may never be below the memory limit.
    pub fn swap_limit_file(&self, group: &str) -> Option<PathBuf> {
        Some(self.controller_dir("memory", group)?.join("memory.memsw.limit_in_bytes")).filter(|file| file.exists())
    }

    /// Without a limit this is `None` on v2, and more than any machine has on v1.
    pub fn memory_limit(&self, group: &str) -> Option<u64> {
        let file = if self.is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
        fs::read_to_string(self.controller_dir("memory", group)?.join(file)).ok()?.trim().parse().ok()
    }

    /// How many processes of the cgroup the OOM killer has killed.
    pub fn oom_kills(&self, group: &str) -> u64 {
        let file = if self.is_v2 { "memory.events" } else { "memory.oom_control" };
        let Some(dir) = self.controller_dir("memory", group) else { return 0 };
        let text = fs::read_to_string(dir.join(file)).unwrap_or_default();
        text.lines().filter_map(|l| l.strip_prefix("oom_kill ")).find_map(|n| n.trim().parse().ok()).unwrap_or(0)
    }
}

fn limit_files(is_v2: bool, limits: &Resources) -> Vec<(&'static str, &'static str, String)> {
    let mut files = Vec::new();
    let period = limits.cpu_period_us.unwrap_or(100_000);
    if let Some(bytes) = limits.memory_bytes {
        files.push(("memory", if is_v2 { "memory.max" } else { "memory.limit_in_bytes" }, bytes.to_string()));
    }
    if let Some(pids) = limits.pids {
        files.push(("pids", "pids.max", pids.to_string()));
    }
    if let Some(shares) = limits.cpu_shares {
        let shares = shares.clamp(CPU_SHARES_MIN, 262_144);
        files.push(if is_v2 {
            ("cpu", "cpu.weight", cpu_weight(shares).to_string())
        } else {
            ("cpu", "cpu.shares", shares.to_string())
        });
    }
    if let Some(quota) = limits.cpu_quota_us.filter(|q| *q > 0) {
        if is_v2 {
            files.push(("cpu", "cpu.max", format!("{quota} {period}")));
        } else {
            files.push(("cpu", "cpu.cfs_period_us", period.to_string()));
            files.push(("cpu", "cpu.cfs_quota_us", quota.to_string()));
        }
    }
    files
}

/// Converts CPU shares (v1) to a weight (v2) as container runtimes do: 1024 shares, one CPU, become 100, the kernel's
/// default weight. A resized container then competes with the others as if it had been started with these shares.
fn cpu_weight(shares: u64) -> u64 {
    let log = (shares as f64).log2();
    let exponent = (log * log + 125.0 * log) / 612.0 - 7.0 / 34.0;
    (10f64.powf(exponent).ceil() as u64).clamp(1, 10_000)
}

/// A v1 cpuset accepts no process before it has CPUs and memory nodes. Copies those of its parent.
fn inherit_cpuset(dir: &Path) -> io::Result<()> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let own = fs::read_to_string(dir.join(file))?;
        let Some(parent) = dir.parent().filter(|_| own.trim().is_empty()) else { continue };
        if fs::read_to_string(parent.join(file))?.trim().is_empty() {
            inherit_cpuset(parent)?;
        }
        fs::write(dir.join(file), fs::read_to_string(parent.join(file))?.trim())?;
    }
    Ok(())
}

fn collect_pids(dir: &Path, pids: &mut Vec<i32>) -> io::Result<()> {
    match fs::read_to_string(dir.join("cgroup.procs")) {
        Ok(text) => pids.extend(text.lines().filter_map(|l| l.parse::<i32>().ok())),
        Err(e) if is_gone(&e) => return Ok(()),
        Err(e) => return Err(e),
    }
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            collect_pids(&entry.path(), pids)?;
        }
    }
    Ok(())
}

/// Removes cgroups with `rmdir`, from the leaves up: their files cannot be unlinked.
fn remove_tree(dir: &Path) -> io::Result<()> {
    match fs::remove_dir(dir) {
        Ok(()) => return Ok(()),
        Err(e) if is_gone(&e) => return Ok(()),
        Err(_) => {}
    }
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            remove_tree(&entry.path())?;
        }
    }
    match fs::remove_dir(dir) {
        Err(e) if !is_gone(&e) => Err(io::Error::new(e.kind(), format!("remove cgroup {}: {e}", dir.display()))),
        _ => Ok(()),
    }
}

fn is_gone(e: &io::Error) -> bool {
    e.kind() == io::ErrorKind::NotFound || e.raw_os_error() == Some(libc::ENODEV)
}

fn all_zombies(pids: &[i32]) -> bool {
    pids.iter().all(|pid| {
        // `pid (comm) S …`: the state follows the last parenthesis, because `comm` may itself contain parentheses.
        let stat = fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
        let state = stat.iter().rposition(|b| *b == b')').and_then(|at| stat.get(at + 2));
        matches!(state, None | Some(b'Z' | b'X'))
    })
}

/// Waits until the descriptor is readable. A pidfd becomes readable when its process exits.
pub fn wait_readable(fd: &OwnedFd, timeout: Duration) -> io::Result<bool> {
    let until = Instant::now() + timeout;
    loop {
        let left = until.saturating_duration_since(Instant::now());
        let timeout = Timespec { tv_sec: left.as_secs() as i64, tv_nsec: i64::from(left.subsec_nanos()) };
        match poll(&mut [PollFd::new(fd, PollFlags::IN)], Some(&timeout)) {
            Ok(n) => return Ok(n > 0),
            Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_written_to_the_files_of_each_cgroup_version() {
        let limits = Resources {
            cpu_shares: Some(1024),
            cpu_quota_us: Some(50_000),
            memory_bytes: Some(1 << 20),
            pids: Some(9),
            ..Resources::default()
        };
        let show =
            |v2| limit_files(v2, &limits).into_iter().map(|(_, f, v)| format!("{f}={v}")).collect::<Vec<_>>().join(" ");
        assert_eq!(
            show(false),
            "memory.limit_in_bytes=1048576 pids.max=9 cpu.shares=1024 cpu.cfs_period_us=100000 cpu.cfs_quota_us=50000"
        );
        assert_eq!(show(true), "memory.max=1048576 pids.max=9 cpu.weight=100 cpu.max=50000 100000");
    }

    /// cgroup v2 as the kernel documents it (cgroup-v2.rst): a single hierarchy, controllers delegated from the root,
    /// no v1 files.
    #[test]
    fn every_limit_is_written_on_a_machine_with_cgroup_v2_only() {
        let root = std::env::temp_dir().join(format!("stead-cgroup2-{}", std::process::id()));
        fs::create_dir_all(&root).unwrap();
        fs::write(root.join("cgroup.controllers"), "cpuset cpu io memory hugetlb pids rdma\n").unwrap();
        let groups = Cgroups { are_imitated: false, is_v2: true, roots: vec![root.clone()] };
        let limits = Resources {
            cpu_shares: Some(2048),
            cpu_quota_us: Some(150_000),
            memory_bytes: Some(256 << 20),
            pids: Some(100),
            ..Resources::default()
        };
        groups.ensure("/stead-abc/node-0/uid-1", &limits).unwrap();
        let pod = root.join("stead-abc/node-0/uid-1");
        let read = |dir: &Path, file: &str| fs::read_to_string(dir.join(file)).unwrap();
        assert_eq!(read(&pod, "cpu.max"), "150000 100000");
        assert_eq!(read(&pod, "cpu.weight"), "174");
        assert_eq!(read(&pod, "memory.max"), (256 << 20).to_string());
        assert_eq!(read(&pod, "pids.max"), "100");
        // Every level delegates the controllers, and the pod's cgroup delegates them to its containers. These are plain
        // files here, so only the last write is left.
        for dir in [&root, &root.join("stead-abc"), &root.join("stead-abc/node-0"), &pod] {
            assert_eq!(read(dir, "cgroup.subtree_control"), "+pids", "{}", dir.display());
        }
        let mut files: Vec<String> =
            fs::read_dir(&pod).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        files.sort();
        assert_eq!(files, ["cgroup.subtree_control", "cpu.max", "cpu.weight", "memory.max", "pids.max"]);
        assert!(groups.unified("/stead-abc/node-0/uid-1").is_empty(), "a kernel that has neither is asked for neither");
        fs::write(pod.join("memory.oom.group"), "0").unwrap();
        assert_eq!(groups.unified("/stead-abc/node-0/uid-1"), BTreeMap::from([("memory.oom.group", "1")]));
        fs::write(pod.join("memory.events"), "low 0\nhigh 0\nmax 7\noom 2\noom_kill 3\noom_group_kill 1\n").unwrap();
        assert_eq!(groups.oom_kills("/stead-abc/node-0/uid-1"), 3);
        fs::remove_dir_all(&root).unwrap();
    }
}
