//! Host ports that several clusters use: each cluster writes its ports to a file beside the link to its configuration
//! (`neighbours.rs`), and is notified when another one does.
//!
//! The file is valid as long as the cluster's rules are in the kernel. It is deleted with them, and ignored after a
//! reboot or in another network namespace. If two clusters use the same port, the kernel applies the rules of either
//! one. When that cluster frees the port, the other one's rules apply.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::inotify;
use stead_json::{Value, json};
use stead_net::proxy::HostPort;

use crate::config::neighbours::own_network;

/// This cluster's ports, and access to those of others.
#[derive(Clone)]
pub struct Register {
    directory: PathBuf,
    id: String,
    /// The boot id and the network namespace. Ports of other ones are ignored.
    place: String,
    written: Option<BTreeSet<HostPort>>,
}

impl Register {
    pub fn new(directory: &Path, id: &str) -> Register {
        Register { directory: directory.to_owned(), id: id.to_owned(), place: own_network(), written: None }
    }

    fn file(&self, id: &str) -> PathBuf {
        self.directory.join(format!("{id}.ports"))
    }

    /// Writes this cluster's ports if they have changed.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write(&mut self, claims: BTreeSet<HostPort>) -> Result<()> {
        if self.written.as_ref() == Some(&claims) {
            return Ok(());
        }
        if claims.is_empty() {
            self.withdraw();
        } else {
            let ports: Vec<String> = claims.iter().map(HostPort::to_string).collect();
            let text = json!({"place": self.place, "ports": ports}).to_string();
            stead_io::files::write_private(&self.file(&self.id), text.as_bytes())?;
        }
        self.written = Some(claims);
        Ok(())
    }

    /// Deletes the file with this cluster's ports.
    pub fn withdraw(&self) {
        let _ = fs::remove_file(self.file(&self.id));
    }

    /// The ports of other clusters, by data directory. Deletes the files of deleted clusters.
    pub fn others(&self) -> BTreeMap<String, BTreeSet<HostPort>> {
        let mut found = BTreeMap::new();
        for path in fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
            let id = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".ports"));
            let Some(id) = id.filter(|id| *id != self.id) else { continue };
            let description = fs::read_link(self.directory.join(id)).ok().filter(|description| description.exists());
            let Some(data_dir) = description.as_ref().and_then(|description| description.parent()) else {
                let _ = fs::remove_file(&path);
                continue;
            };
            if let Some(claims) = self.read(&path) {
                found.insert(data_dir.display().to_string(), claims);
            }
        }
        found
    }

    fn read(&self, path: &Path) -> Option<BTreeSet<HostPort>> {
        let value: Value = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        if value["place"] != self.place.as_str() {
            return None;
        }
        Some(value["ports"].as_array()?.iter().filter_map(|port| HostPort::parse(port.as_str()?)).collect())
    }
}

/// Notifies about changes of other clusters until it is dropped.
pub struct NeighbourWatch {
    /// Dropping it ends the thread.
    _stop: OwnedFd,
}

impl NeighbourWatch {
    /// `changed` is called in a thread of its own.
    ///
    /// # Errors
    /// When the directory cannot be watched.
    pub fn start(directory: &Path, changed: impl Fn() + Send + 'static) -> Result<NeighbourWatch> {
        let files = inotify::init(inotify::CreateFlags::CLOEXEC).context("watch for files")?;
        let what = inotify::WatchFlags::MOVED_TO | inotify::WatchFlags::DELETE;
        inotify::add_watch(&files, directory, what).with_context(|| format!("watch {}", directory.display()))?;
        let (stop, hold) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
        std::thread::Builder::new().name("claims".into()).stack_size(128 << 10).spawn(move || {
            loop {
                let mut both = [PollFd::new(&files, PollFlags::IN), PollFd::new(&stop, PollFlags::IN)];
                match poll(&mut both, None) {
                    Ok(_) | Err(rustix::io::Errno::INTR) => {}
                    Err(_) => return,
                }
                if !both[1].revents().is_empty() {
                    return;
                }
                let mut buffer = [MaybeUninit::uninit(); 4096];
                let is_ports =
                    |name: Option<&std::ffi::CStr>| name.is_some_and(|name| name.to_bytes().ends_with(b".ports"));
                let mut reader = inotify::Reader::new(&files, &mut buffer);
                // Handles all events of one read: the first `next` reads, the others return buffered events.
                let mut is_news = reader.next().is_ok_and(|event| is_ports(event.file_name()));
                while !reader.is_buffer_empty() {
                    is_news |= reader.next().is_ok_and(|event| is_ports(event.file_name()));
                }
                if is_news {
                    changed();
                }
            }
        })?;
        Ok(NeighbourWatch { _stop: hold })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::*;

    #[test]
    fn what_a_cluster_writes_the_others_read() {
        let root = std::env::temp_dir().join(format!("stead-claims-{}", std::process::id()));
        let made = |name: &str| {
            let data = root.join(name);
            fs::create_dir_all(&data).unwrap();
            fs::write(data.join("description"), "").unwrap();
            symlink(data.join("description"), root.join(format!("id-{name}"))).unwrap();
            Register::new(&root, &format!("id-{name}"))
        };
        let (mut one, two) = (made("one"), made("two"));
        let (tell, told) = channel();
        let neighbour_watch = NeighbourWatch::start(&root, move || tell.send(()).unwrap_or_default()).unwrap();
        let claims = BTreeSet::from([HostPort::parse("*:30080/TCP").unwrap()]);
        one.write(claims.clone()).unwrap();
        told.recv_timeout(Duration::from_secs(10)).expect("it is told");
        let of_one = root.join("one").display().to_string();
        assert_eq!(two.others(), BTreeMap::from([(of_one, claims.clone())]));
        assert!(one.others().is_empty(), "its own do not count");
        let elsewhere = Register { place: "another start".into(), ..Register::new(&root, "id-two") };
        assert!(elsewhere.others().is_empty());
        one.write(BTreeSet::new()).unwrap();
        told.recv_timeout(Duration::from_secs(10)).expect("it is told");
        assert!(two.others().is_empty());
        one.write(claims).unwrap();
        fs::remove_dir_all(root.join("one")).unwrap();
        assert!(two.others().is_empty() && !root.join("id-one.ports").exists(), "what is left of a deleted one");
        drop(neighbour_watch);
        fs::remove_dir_all(&root).unwrap();
    }
}
