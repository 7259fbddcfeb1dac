//! Pauses the pods of some volumes for the last pass of a copy.
//!
//! Guarantees (Isolated): the pods go on however the pause ends. If this process dies, a guard process thaws them at
//! once. If both die, the next start finds them in a record. If a disk hangs, they go on and the copy fails.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use stead_file_tree::copy::{Copies, Writers};
use stead_node::action::ContainerRef;

use super::gate::{Change, Closed};
use crate::mount::loop_device;
use crate::shim::thaw::Guard;
use crate::{Host, record};

/// Beside the volumes: the cgroups that are frozen for a copy. The gate lets a node have one pause at a time.
const RECORD: &str = "pause.frozen";
/// The init container that Velero adds to a pod. It runs while an agent writes the pod's files from outside.
const VELERO_WAIT: &str = "restore-wait";
/// How long pods stay paused for work that makes no progress.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The containers of some volumes, which neither start nor stop until this is dropped, and can be frozen meanwhile.
pub struct CopyPause<'a> {
    nodes: Vec<NodePause<'a>>,
    begin: Instant,
}

struct NodePause<'a> {
    host: &'a Host,
    users: Vec<ContainerRef>,
    /// The cgroups to thaw. What a person has paused stays so.
    groups: Vec<String>,
    guard: Option<Guard>,
    _closed: Closed<'a>,
}

impl<'a> CopyPause<'a> {
    /// Pauses the pods that use these directories.
    pub fn begin(hosts: impl IntoIterator<Item = &'a Host>, directories: &[PathBuf]) -> io::Result<CopyPause<'a>> {
        let mut pause = CopyPause::close_gates(hosts, directories)?;
        pause.freeze()?;
        Ok(pause)
    }

    /// Does all that may take long, while the pods still run. The hosts have to be in the order of their names, or two
    /// pauses wait for each other.
    pub fn close_gates(
        hosts: impl IntoIterator<Item = &'a Host>,
        directories: &[PathBuf],
    ) -> io::Result<CopyPause<'a>> {
        let nodes = hosts.into_iter().map(|host| NodePause::prepare(host, directories)).collect::<io::Result<_>>()?;
        Ok(CopyPause { nodes, begin: Instant::now() })
    }

    pub fn freeze(&mut self) -> io::Result<()> {
        self.begin = Instant::now();
        for (host, container) in self.users() {
            match host.cgroups.freeze(&host.container_group(container)) {
                Err(error) if !host.has_ended(container) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Does work that needs the pause. If it stalls, the pause ends at once, and this fails when the work returns.
    pub fn during<T>(&mut self, work: impl FnOnce() -> T) -> io::Result<T> {
        let end = || {
            // All are thawed first, because the record of a node may be on the disk that hangs.
            for node in &self.nodes {
                for group in &node.groups {
                    let _ = node.host.cgroups.thaw(group);
                }
            }
            self.nodes.clear();
        };
        stead_io::stall::watch(STALL_MAX, work, end)?
            .ok_or_else(|| io::Error::new(io::ErrorKind::TimedOut, "a disk did not respond while pods were paused"))
    }

    /// Makes the last pass and ends the pause. Returns how long pods have stood still.
    pub fn settle(mut self, copies: &mut Copies) -> io::Result<Duration> {
        let mut processes = Vec::new();
        for (host, container) in self.users() {
            processes.extend(host.cgroups.processes(&host.container_group(container))?);
        }
        self.during(|| {
            let mut writers = Writers::default();
            processes.into_iter().try_for_each(|pid| writers.add_process(pid))?;
            // The kernel itself writes the file of a block volume.
            copies.sources().iter().for_each(|source| writers.add_file(&source.join(loop_device::FILE)));
            copies.settle(&writers)
        })??;
        // Unlike a frozen cgroup, a pause by signal ends with anybody's SIGCONT.
        for (host, container) in self.users() {
            if let Some(group) = host.cgroups.imitation(&host.container_group(container))
                && !crate::cgroup::imitation::stands_still(&group)?
            {
                return Err(io::Error::other(format!("container {} went on during its pause", container.name)));
            }
        }
        Ok(if self.nodes.iter().all(|node| node.groups.is_empty()) { Duration::ZERO } else { self.begin.elapsed() })
    }

    fn users(&self) -> impl Iterator<Item = (&'a Host, &ContainerRef)> {
        self.nodes.iter().flat_map(|node| node.users.iter().map(|container| (node.host, container)))
    }
}

impl<'a> NodePause<'a> {
    fn prepare(host: &'a Host, directories: &[PathBuf]) -> io::Result<NodePause<'a>> {
        let _closed = host.gate.close(directories)?;
        let users = host.writers_of(directories)?;
        let groups = users.iter().filter(|user| !host.is_paused(user)).map(|user| host.container_group(user)).collect();
        let mut pause = NodePause { host, users, groups, guard: None, _closed };
        if !pause.groups.is_empty() {
            let record = host.paths.volumes().join(RECORD);
            fs::write(&record, pause.groups.join("\n"))?;
            pause.guard = Some(Guard::start(&record)?);
        }
        Ok(pause)
    }
}

impl Drop for NodePause<'_> {
    fn drop(&mut self) {
        let errors: Vec<io::Error> =
            self.groups.iter().filter_map(|group| self.host.cgroups.thaw(group).err()).collect();
        match errors.first() {
            // The record stays, so that the guard and the next start try again.
            Some(error) => super::warn(format_args!("a container stays paused after a copy: {error}")),
            None if self.groups.is_empty() => {}
            None => {
                drop(self.guard.take());
                let _ = fs::remove_file(self.host.paths.volumes().join(RECORD));
            }
        }
    }
}

impl Host {
    /// Waits until no copy needs the containers of this pod as they are.
    pub(crate) fn enter_gate(&self, pod: &str) -> Change<'_> {
        match self.volumes_of(pod) {
            Ok(places) => self.gate.enter_for(places.into_values().collect()),
            Err(_) => self.gate.enter(),
        }
    }

    /// The running containers of pods that have mounted one of these directories or something in it.
    pub(crate) fn users_of(&self, directories: &[PathBuf]) -> io::Result<Vec<ContainerRef>> {
        self.containers_with_volume(|place| directories.iter().any(|directory| place.starts_with(directory)))
    }

    /// Those, and the agents through which Velero is restoring files into these directories.
    fn writers_of(&self, directories: &[PathBuf]) -> io::Result<Vec<ContainerRef>> {
        let mut writers = self.users_of(directories)?;
        let pods = self.paths.kubelet().join("pods");
        let waiting = writers.iter().filter(|user| user.name == VELERO_WAIT);
        let filled = Vec::from_iter(waiting.map(|user| pods.join(&user.pod)));
        if filled.is_empty() {
            return Ok(writers);
        }
        let reaches = |place: &Path| filled.iter().any(|pod| pod.starts_with(place) || place.starts_with(pod));
        for agent in self.containers_with_volume(|place| place.starts_with(&pods) && reaches(place))? {
            if !writers.contains(&agent) {
                writers.push(agent);
            }
        }
        Ok(writers)
    }

    fn containers_with_volume(&self, is_meant: impl Fn(&Path) -> bool) -> io::Result<Vec<ContainerRef>> {
        let state = self.inner.state();
        let running = state.values().filter(|known| known.is_running()).map(|known| known.record.key());
        let mut containers: Vec<ContainerRef> = running.collect();
        drop(state);
        let mut pods = BTreeMap::new();
        for container in &containers {
            if !pods.contains_key(&container.pod) {
                let uses = self.volumes_of(&container.pod)?.values().any(|place| is_meant(place));
                pods.insert(container.pod.clone(), uses);
            }
        }
        containers.retain(|container| pods[&container.pod]);
        Ok(containers)
    }

    /// Lets containers go on that an earlier life of this process has paused for a copy.
    pub(super) fn end_pauses(&self) -> io::Result<()> {
        let path = self.paths.volumes().join(RECORD);
        let Ok(groups) = fs::read_to_string(&path) else { return Ok(()) };
        // A power cut may have left anything in the file, and a copied one names the cgroups of another cluster.
        let is_own = |group: &&str| group.starts_with(&self.node_group()) && !group.contains('\0');
        groups.lines().filter(is_own).try_for_each(|group| self.cgroups.thaw(group))?;
        record::remove_file(&path)
    }
}
