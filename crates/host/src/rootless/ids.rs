//! The user namespace of an ordinary user: they are its root, and their subordinate ids are all others (subuid(5)).

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use stead_io::user;
use stead_io::user::SUBORDINATE_IDS;

use crate::checks::Check;
use crate::{program, record, sys};

/// Images use ids up to that of `nobody`.
const IDS_MIN: u64 = 65_535;

/// The numbers of `/proc/PID/uid_map` and `gid_map`: for each range its first id inside, its first outside, its length.
#[derive(Serialize, Deserialize)]
struct Maps {
    users: Vec<u64>,
    groups: Vec<u64>,
}

impl Maps {
    fn granted() -> io::Result<Maps> {
        let uid = rustix::process::getuid().as_raw();
        // The user may be in a directory service.
        let name = program::run("id", "-un").unwrap_or_else(|_| uid.to_string());
        let map = |file: &str, lookup: &str, own: u32| {
            let mut ranges = ranges_in(&fs::read_to_string(file).unwrap_or_default(), &[&name, &uid.to_string()]);
            if ranges.is_empty() {
                let listed = program::run(lookup, &name).unwrap_or_default();
                let lines = listed.lines().filter_map(|line| Some(line.split_once(": ")?.1.replace(' ', ":") + "\n"));
                ranges = ranges_in(&lines.collect::<String>(), &[&name]);
            }
            map_of(own, &ranges).ok_or_else(|| io::Error::other(lack_of_ids(&name, file)))
        };
        let users = map("/etc/subuid", "getsubids", uid)?;
        Ok(Maps { users, groups: map("/etc/subgid", "getsubids -g", rustix::process::getgid().as_raw())? })
    }

    fn current() -> io::Result<Maps> {
        let read =
            |file: &str| fs::read_to_string(file).map(|map| map.split_whitespace().flat_map(str::parse).collect());
        Ok(Maps { users: read("/proc/self/uid_map")?, groups: read("/proc/self/gid_map")? })
    }
}

type Range = std::ops::Range<u64>;

/// The ranges of these owners, or all if none is named.
fn ranges_in(file: &str, owners: &[&str]) -> Vec<Range> {
    let mut ranges = Vec::new();
    for line in file.lines() {
        if let [owner, first, count] = line.trim().split(':').collect::<Vec<_>>()[..]
            && (owners.is_empty() || owners.contains(&owner))
            && let (Ok(first), Ok(count)) = (first.parse::<u32>(), count.parse::<u32>())
        {
            ranges.push(first.into()..u64::from(first) + u64::from(count));
        }
    }
    ranges
}

fn map_of(own: u32, ranges: &[Range]) -> Option<Vec<u64>> {
    let mut map = vec![0, own.into(), 1];
    let mut next = 1;
    for range in ranges {
        // The kernel refuses ranges that overlap, as those of a line for the name and one for the number do.
        if !range.is_empty() && map.chunks(3).all(|taken| range.end <= taken[1] || taken[1] + taken[2] <= range.start) {
            map.extend([next, range.start, range.end - range.start]);
            next += range.end - range.start;
        }
    }
    (next > IDS_MIN).then_some(map)
}

fn lack_of_ids(name: &str, file: &str) -> String {
    let all = ["/etc/subuid", "/etc/subgid"].map(|file| fs::read_to_string(file).unwrap_or_default()).join("\n");
    let first = ranges_in(&all, &[]).iter().map(|range| range.end).fold(100_000, u64::max);
    let free = format!("{first}-{}", first + IDS_MIN);
    format!(
        "{name} lacks 65536 subordinate ids in {file}; run `sudo usermod --add-subuids {free} --add-subgids {free} {name}`"
    )
}

/// Why the machine keeps this program from using a user namespace, with the remedy.
pub fn restriction() -> Option<String> {
    let is = |name: &str, value: &str| {
        fs::read_to_string(format!("/proc/sys/{name}")).is_ok_and(|text| text.trim() == value)
    };
    let profile = fs::read_to_string("/proc/self/attr/current").unwrap_or_default();
    if is("user/max_user_namespaces", "0") {
        Some("user namespaces are off; run `sudo sysctl user.max_user_namespaces=15000`".into())
    } else if is("kernel/unprivileged_userns_clone", "0") {
        Some("only root may create user namespaces; run `sudo sysctl kernel.unprivileged_userns_clone=1`".into())
    } else if is("kernel/apparmor_restrict_unprivileged_userns", "1") && !profile.contains("(unconfined)") {
        let program = std::env::current_exe().unwrap_or_default();
        Some(format!(
            "AppArmor restricts user namespaces; install Stead's package, or write `abi <abi/4.0>, profile {program:?} \
             flags=(unconfined) {{ userns, }}` to /etc/apparmor.d/stead-local and run `sudo systemctl reload apparmor`"
        ))
    } else {
        None
    }
}

/// What a user namespace needs.
pub fn checks() -> Vec<Check> {
    let required = |subject, fault| Check { subject, fault, is_optional: false };
    vec![
        required("user namespaces", restriction()),
        required("subordinate ids", Maps::granted().err().map(|why| why.to_string())),
        required("newuidmap", program::find("newuidmap").err().map(|why| why.to_string())),
    ]
}

/// A cluster keeps the ids of its first start, because they own the files of its volumes.
pub fn enter_new_namespace(data_dir: &Path) -> io::Result<()> {
    if user::is_mapped() {
        return Ok(());
    }
    let recorded = data_dir.join(SUBORDINATE_IDS);
    let maps: Maps = record::read(&recorded)?.map_or_else(Maps::granted, Ok)?;
    if let Some(why) = restriction() {
        return Err(io::Error::other(why));
    }
    // These programs gain their privileges only outside, so their shell starts first.
    let words = |map: &[u64]| map.iter().map(u64::to_string).collect::<Vec<_>>().join(" ");
    let script = format!(r#"read pid && "$0" $pid {} && "$1" $pid {}"#, words(&maps.users), words(&maps.groups));
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &script]).args([program::find("newuidmap")?, program::find("newgidmap")?]);
    let mut mapper = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    sys::unshare(libc::CLONE_NEWUSER).map_err(|error| {
        io::Error::other(format!("create a user namespace: {error}; a container needs --privileged"))
    })?;
    writeln!(mapper.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?, "{}", std::process::id())?;
    let done = mapper.wait_with_output()?;
    if done.status.success() {
        return Ok(());
    }
    let mut why = String::from_utf8_lossy(&done.stderr).trim().to_owned();
    if recorded.exists() {
        why += "; the cluster's files belong to these ids, so /etc/subuid and /etc/subgid have to grant them again";
    }
    Err(io::Error::other(why))
}

pub fn record(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join(SUBORDINATE_IDS);
    if path.exists() { Ok(()) } else { record::write_durably(&path, &Maps::current()?) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_of_a_user_follow_each_other_once() {
        let file = "a:100000:60000\r\nb:300000:65536\n7:100000:60000\n# note\na:x:1\na:200000:6000";
        assert_eq!(map_of(7, &ranges_in(file, &["a", "7"])).unwrap(), [0, 7, 1, 1, 100000, 60000, 60001, 200000, 6000]);
        assert_eq!(map_of(7, &ranges_in(file, &["7"])), None);
    }
}
