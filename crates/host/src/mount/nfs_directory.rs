//! Creates, archives and deletes the directories of provisioned NFS volumes.
//!
//! Guarantees: a separate process does the work in a mount namespace of its own, so a server that hangs blocks nobody
//! and no mount is left behind. The share is that process's root, so no symlink in the share leads to files of the
//! machine.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::mount::MountPropagationFlags;
use stead_node::action::{NfsChange, NfsExport};

use super::nfs;
use crate::sys;

/// A deletion that takes longer goes on with the next attempt.
const CHANGE_WAIT: Duration = Duration::from_secs(300);

/// Makes the change, unless it was made before. `place` is any directory; only the process sees the share there.
pub fn change(share: &NfsExport, subdirectory: &str, change: NfsChange, place: &Path) -> Result<(), String> {
    let verb = match change {
        NfsChange::Create { mode } => format!("{mode:o}"),
        NfsChange::Archive => "archive".into(),
        NfsChange::Delete => "delete".into(),
    };
    let mut command = Command::new("/proc/self/exe");
    command.args(["shim", "nfs-directory", &share.server, &share.path, &share.options.join(","), subdirectory, &verb]);
    command.arg(place);
    nfs::run(command, CHANGE_WAIT)
}

/// `stead shim nfs-directory SERVER SHARE OPTIONS SUBDIRECTORY MODE|archive|delete PLACE`. It writes errors to stderr.
pub fn main(args: &[&str]) -> i32 {
    let [server, path, options, subdirectory, verb, place] = args else { return 1 };
    let share = NfsExport {
        server: (*server).into(),
        path: (*path).into(),
        read_only: false,
        options: vec![(*options).into()],
    };
    let change = match *verb {
        "archive" => NfsChange::Archive,
        "delete" => NfsChange::Delete,
        mode => match u32::from_str_radix(mode, 8) {
            Ok(mode) => NfsChange::Create { mode },
            Err(_) => return 1,
        },
    };
    let done = enter(&share, Path::new(place)).and_then(|()| {
        apply(Path::new("/"), subdirectory, change)
            .map_err(|error| io::Error::other(format!("directory {subdirectory} in {server}:{path}: {error}")))
    });
    done.inspect_err(|error| drop(writeln!(io::stderr(), "{error}"))).map_or(1, |()| 0)
}

fn enter(share: &NfsExport, place: &Path) -> io::Result<()> {
    sys::unshare(libc::CLONE_NEWNS)?;
    rustix::mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    nfs::attach(share, place)?;
    rustix::process::chroot(place)?;
    std::env::set_current_dir("/")
}

fn apply(share: &Path, subdirectory: &str, change: NfsChange) -> io::Result<()> {
    let directory = share.join(subdirectory);
    match change {
        NfsChange::Create { mode } => {
            fs::create_dir_all(&directory)?;
            // A server that squashes root refuses this for a directory of somebody else.
            if fs::metadata(&directory)?.permissions().mode() & 0o7777 == mode {
                return Ok(());
            }
            return fs::set_permissions(&directory, fs::Permissions::from_mode(mode));
        }
        _ if !fs::exists(&directory)? => {}
        NfsChange::Delete => stead_io::tree::remove(&directory)?,
        NfsChange::Archive => {
            // An earlier claim of the same name may have left an archive.
            let mut archive = share.join(format!("archived-{subdirectory}"));
            for number in 2.. {
                if !fs::exists(&archive)? {
                    break;
                }
                archive = share.join(format!("archived-{subdirectory}-{number}"));
            }
            fs::create_dir_all(archive.parent().unwrap_or(share))?;
            fs::rename(&directory, archive)?;
        }
    }
    // Parents go when they are empty, such as that of a namespace.
    let _ = directory.ancestors().skip(1).take_while(|parent| *parent != share).try_for_each(fs::remove_dir);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_can_be_repeated_and_no_archive_replaces_another() {
        let share = std::env::temp_dir().join(format!("stead-nfs-directory-{}", std::process::id()));
        fs::create_dir_all(&share).unwrap();
        let twice = |change| (0..2).for_each(|_| apply(&share, "shop/data", change).unwrap());
        for (owner, end) in
            [("first", NfsChange::Archive), ("second", NfsChange::Archive), ("third", NfsChange::Delete)]
        {
            twice(NfsChange::Create { mode: 0o2770 });
            assert_eq!(fs::metadata(share.join("shop/data")).unwrap().permissions().mode() & 0o7777, 0o2770);
            fs::write(share.join("shop/data/owner"), owner).unwrap();
            twice(end);
            assert!(!share.join("shop").exists());
        }
        let owner = |archive: &str| fs::read_to_string(share.join("archived-shop").join(archive).join("owner")).ok();
        assert_eq!(["data", "data-2", "data-3"].map(owner), [Some("first".into()), Some("second".into()), None]);
        fs::remove_dir_all(share).unwrap();
    }
}
