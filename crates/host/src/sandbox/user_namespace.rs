//! User namespaces of pods with `hostUsers: false`: allocates their id ranges and creates their namespaces.
//!
//! Guarantees: the id ranges of pods on one machine do not overlap, not even across clusters. A pod keeps its range as
//! long as its sandbox, including restarts of the server. The claim is stored on the pod's tmpfs and disappears with
//! it, so none is left behind. Nothing on disk depends on the ids: volumes and images are mounted with mapped owners
//! (`mount/idmap.rs`).
//! Upstream: pkg/kubelet/userns (ranges of 65,536 ids, starting at 65,536).

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::FlockOperation;
use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use crate::cgroup::Cgroups;
use crate::sandbox::pause;
use crate::{Host, record, sys};

/// The number of ids of each pod.
pub const ID_COUNT: u32 = 65_536;
/// The file on the pod's tmpfs that contains its first id.
const CLAIM: &str = "ids";
/// Sent by the server and by the helper process when they have completed a step.
const DONE: &[u8] = b".";

impl Host {
    /// The path of the pod's user namespace, if it has one.
    pub(crate) fn user_namespace(&self, pod: &str) -> Option<PathBuf> {
        Some(self.paths.pod_run(pod).join("ns/user")).filter(|pin| pin.exists())
    }

    /// The uid of the pod's root on the machine.
    pub(crate) fn first_id(&self, pod: &str) -> io::Result<u32> {
        read_claim(&self.paths.pod_run(pod)).ok_or_else(|| io::Error::other(format!("pod {pod} has no id range")))
    }

    /// Creates the pod's user namespace, and its IPC, UTS and network namespaces, which belong to it. With `hold`, the
    /// cgroup for the first process, also creates a PID namespace.
    pub(crate) fn make_user_namespace(&self, pod: &str, pins: &Path, net: &Path, hold: Option<&str>) -> io::Result<()> {
        let first = claim(&self.paths.pod_run(pod))?;
        let mut command = Command::new("/proc/self/exe");
        command.args(["shim", "users"]).args(hold).current_dir("/").env_clear();
        let mut helper = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let process = helper.id();
        let made = (|| {
            let (Some(to), Some(from)) = (&mut helper.stdin, &mut helper.stdout) else { return Ok(()) };
            let mut answer = [0];
            from.read_exact(&mut answer)?;
            for map in ["uid_map", "gid_map"] {
                fs::write(format!("/proc/{process}/{map}"), format!("0 {first} {ID_COUNT}"))?;
            }
            to.write_all(DONE)?;
            from.read_exact(&mut answer)?;
            let mut all = vec![("ipc", pins.join("ipc")), ("uts", pins.join("uts")), ("net", net.to_path_buf())];
            all.extend(hold.map(|_| ("pid_for_children", pins.join("pid"))));
            // Comes last, because its existence shows that all of them exist.
            all.push(("user", pins.join("user")));
            for (kind, pin) in all {
                fs::write(&pin, "")?;
                rustix::mount::mount_bind(format!("/proc/{process}/ns/{kind}"), &pin)?;
            }
            Ok(())
        })();
        // Closes the helper's stdin, which makes it exit.
        let output = helper.wait_with_output()?;
        let complaint = String::from_utf8_lossy(&output.stderr).trim().to_string();
        made.map_err(|e: io::Error| {
            let why = if complaint.is_empty() { e.to_string() } else { complaint };
            io::Error::new(e.kind(), format!("can't set `spec.hostUsers: false`: {why}"))
        })
    }
}

/// `stead shim users [GROUP]`: the helper process whose namespaces the server pins. With a cgroup, it leaves a child
/// process there: the first process of the PID namespace, which runs as long as the pod.
pub fn main(hold: Option<&str>) -> io::Result<()> {
    if let Some(group) = hold {
        Cgroups::detect()?.join(group)?;
    }
    sys::close_from(3);
    rustix::process::setsid()?;
    let own = libc::CLONE_NEWUSER | libc::CLONE_NEWIPC | libc::CLONE_NEWUTS | libc::CLONE_NEWNET;
    sys::unshare(if hold.is_some() { own | libc::CLONE_NEWPID } else { own })?;
    let (mut from, mut to) = (io::stdin(), io::stdout());
    to.write_all(DONE).and_then(|()| to.flush())?;
    from.read_exact(&mut [0])?;
    // Becomes root of the new user namespace; until now it had the machine's ids.
    set_thread_groups(&[])?;
    set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    if hold.is_some() {
        pause::start_reaper()?;
    }
    to.write_all(DONE).and_then(|()| to.flush())?;
    from.read_to_end(&mut Vec::new()).map(drop)
}

/// The first id of the pod with this tmpfs. Allocates a free range if it has none.
fn claim(pod_run: &Path) -> io::Result<u32> {
    if let Some(first) = read_claim(pod_run) {
        return Ok(first);
    }
    let all = record::run_dir("");
    // Shared by all clusters on the machine.
    let lock = File::open(&all)?;
    rustix::fs::flock(&lock, FlockOperation::LockExclusive)?;
    let mut taken = BTreeSet::new();
    for cluster in record::names_in(&all)? {
        for node in record::names_in(&all.join(&cluster))? {
            let pods = all.join(&cluster).join(node).join("pods");
            taken.extend(record::names_in(&pods)?.iter().filter_map(|pod| read_claim(&pods.join(pod))));
        }
    }
    let given: String =
        ["/etc/subuid", "/etc/subgid"].map(|file| fs::read_to_string(file).unwrap_or_default()).concat();
    let first = choose(&taken, &given)
        .ok_or_else(|| io::Error::other("could not find an empty slot to allocate a user namespace"))?;
    fs::write(pod_run.join(CLAIM), first.to_string())?;
    Ok(first)
}

/// The first id of the pod whose user namespace is pinned at `pin`.
pub fn first_id_of(pin: &Path) -> io::Result<u32> {
    let pod_run = pin.ancestors().nth(2);
    pod_run.and_then(read_claim).ok_or_else(|| io::Error::other(format!("there is no id range for {}", pin.display())))
}

fn read_claim(pod_run: &Path) -> Option<u32> {
    fs::read_to_string(pod_run.join(CLAIM)).ok()?.parse().ok()
}

/// The first range that overlaps neither with another pod's nor with one in `/etc/subuid` or `/etc/subgid`
/// (`name:first:count`).
fn choose(taken: &BTreeSet<u32>, given: &str) -> Option<u32> {
    let others: Vec<(u64, u64)> = given
        .lines()
        .filter(|line| !line.starts_with("kubelet:"))
        .filter_map(|line| {
            let mut fields = line.split(':').skip(1).map(|field| field.trim().parse::<u64>().ok());
            let first = fields.next()??;
            Some((first, first + fields.next()??))
        })
        .collect();
    // The last range is excluded, because it contains (uid_t) -1.
    let all = (1..u32::MAX / ID_COUNT).map(|number| number * ID_COUNT).filter(|first| !taken.contains(first));
    let is_free = |first: &u32| {
        let (first, end) = (u64::from(*first), u64::from(*first) + u64::from(ID_COUNT));
        others.iter().all(|(from, to)| end <= *from || *to <= first)
    };
    all.into_iter().find(is_free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_ranges_do_not_overlap() {
        let choose = |taken: &[u32], given: &str| choose(&taken.iter().copied().collect(), given);
        assert_eq!(choose(&[], ""), Some(65_536));
        assert_eq!(choose(&[65_536, 196_608], ""), Some(131_072));
        // The ids of a user, which overlap with the second range.
        assert_eq!(choose(&[65_536], "anna:100000:65536\nkubelet:0:4000000000\nbad:line\n"), Some(196_608));
        assert_eq!(choose(&[], "all:0:4294967295\n"), None);
    }
}
