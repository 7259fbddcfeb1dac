//! Changes a kubeconfig as the user who owns it.
//!
//! Guarantees: the file is replaced atomically and keeps its owner, mode and symbolic links; a new file, and one that
//! everybody could read, gets mode 0600. Nothing is written if the content stays the same. The lock file of
//! `kubectl config` keeps both from writing at once.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use stead_api::document::{parse_yaml, print_yaml};
use stead_json::{Value, json};

use super::lock::Lock;
use super::owner::{as_owner, real};

/// The largest kubeconfig.
pub const BYTES_MAX: u64 = 16 << 20;
const READABLE_BY_ALL: u32 = 0o004;

/// Side effects of a change that the user should know of.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// A copy of the old file, made because it had comments and the new one has none.
    pub comments: Option<PathBuf>,
    /// The file's mode was reduced to 0600, because everybody could read it and it has a key now.
    pub is_closed: bool,
}

/// Changes the content, or makes a new file. `change` returns whether to write the result.
///
/// # Errors
/// When the file cannot be read, parsed or written; it is unchanged then.
pub fn edit(path: &Path, change: impl FnOnce(&mut Value) -> bool + Send) -> Result<Written> {
    let path = real(path);
    if fs::metadata(&path).is_ok_and(|metadata| metadata.file_type().is_char_device()) {
        // `--kubeconfig /dev/null` asks for no kubeconfig.
        change(&mut empty());
        return Ok(Written::default());
    }
    as_owner(&path, || change_file(&path, change))
}

/// Changes the content if the file exists. The owner looks for it: on NFS root may not see it.
///
/// # Errors
/// As [`edit`].
pub fn edit_existing(path: &Path, change: impl FnOnce(&mut Value) -> bool + Send) -> Result<()> {
    let path = real(path);
    as_owner(&path, || match path.is_file() {
        true => change_file(&path, change).map(drop),
        false => Ok(()),
    })
}

/// The content, if its owner can read and understand it.
pub fn look(path: &Path) -> Option<Value> {
    let path = real(path);
    let read = || match path.is_file() {
        true => Ok(read(&path)?.and_then(|text| understand(&path, &text).ok())),
        false => Ok(None),
    };
    as_owner(&path, read).ok().flatten()
}

fn change_file(path: &Path, change: impl FnOnce(&mut Value) -> bool) -> Result<Written> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).with_context(|| format!("make {}", dir.display()))?;
    }
    let _lock = Lock::take(path)?;
    let text = read(path)?;
    let before = text.as_deref().map(|text| understand(path, text)).transpose()?;
    let mut config = before.clone().unwrap_or_else(empty);
    if !change(&mut config) || before.as_ref() == Some(&config) {
        return Ok(Written::default());
    }
    let text = text.unwrap_or_default();
    let comments = if has_comments(&text) { keep_comments(path, &text)? } else { None };
    let is_closed = write(path, print_yaml(&config).as_bytes()).with_context(|| {
        format!("{} cannot be written; make it writable or name another with --kubeconfig", path.display())
    })?;
    Ok(Written { comments, is_closed })
}

fn empty() -> Value {
    json!({"apiVersion": "v1", "kind": "Config", "preferences": {}})
}

/// None: there is no such file.
fn read(path: &Path) -> Result<Option<String>> {
    let say = || format!("{} cannot be read; name another with --kubeconfig", path.display());
    match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(say),
        Ok(metadata) if !metadata.is_file() => bail!("{} is no file; name another with --kubeconfig", path.display()),
        Ok(metadata) if metadata.len() > BYTES_MAX => bail!("{} is too large for a kubeconfig", path.display()),
        Ok(_) => {}
    }
    let mut text = String::new();
    File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_string(&mut text)).with_context(say)?;
    Ok(Some(text))
}

fn understand(path: &Path, text: &str) -> Result<Value> {
    if text.trim().is_empty() {
        return Ok(empty());
    }
    let wrong =
        || format!("{} is not a kubeconfig; it was left as it is, name another with --kubeconfig", path.display());
    let document = parse_yaml(text).map_err(|error| anyhow::anyhow!("{error}")).with_context(wrong)?;
    match document.value {
        Value::Null => Ok(empty()),
        value => value.is_object().then_some(value).with_context(wrong),
    }
}

fn has_comments(text: &str) -> bool {
    text.lines().any(|line| line.trim_start().starts_with('#') || line.contains(" #"))
}

/// Leaves the text beside the file; the first one stays.
fn keep_comments(path: &Path, text: &str) -> Result<Option<PathBuf>> {
    let kept = beside(path, "before-stead");
    match File::options().write(true).create_new(true).mode(0o600).open(&kept) {
        Ok(mut file) => file.write_all(text.as_bytes()).with_context(|| format!("write {}", kept.display()))?,
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(None),
        // Comments are no reason to go without a context.
        Err(_) => return Ok(None),
    }
    Ok(Some(kept))
}

pub(super) fn beside(path: &Path, what: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{what}"));
    path.with_file_name(name)
}

/// Whether everybody could read the file before.
fn write(path: &Path, bytes: &[u8]) -> io::Result<bool> {
    let before = match File::options().write(true).open(path) {
        Ok(file) => file.metadata()?.permissions().mode() & 0o777,
        Err(error) if error.kind() == ErrorKind::NotFound => 0o600,
        Err(error) => return Err(error),
    };
    // A group may have been given access on purpose; everybody was not.
    let is_open = before & READABLE_BY_ALL != 0;
    let mode = if is_open { 0o600 } else { before };
    let fresh = beside(path, &format!("stead-{}", std::process::id()));
    // A killed process may have left it. In a container, each start has the same PID.
    let _ = fs::remove_file(&fresh);
    let replace = || {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&fresh)?;
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&fresh, path)
    };
    let Err(error) = replace() else { return Ok(is_open) };
    let _ = fs::remove_file(&fresh);
    match error.kind() {
        // The directory is read-only, or the file is a mount point: write it in place.
        ErrorKind::PermissionDenied | ErrorKind::ResourceBusy | ErrorKind::ReadOnlyFilesystem if path.exists() => {
            if is_open {
                fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
            }
            fs::write(path, bytes).map(|()| is_open)
        }
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, chown, symlink};

    use super::*;

    fn scratch(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("stead-edit-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    fn mark(config: &mut Value) -> bool {
        config["mark"] = json!(1);
        true
    }

    #[test]
    fn mode_and_links_stay_and_comments_are_kept_beside() {
        let dir = scratch("links");
        let (file, link) = (dir.join("real/config"), dir.join("config"));
        symlink("real/config", &link).unwrap();
        assert_eq!(edit(&link, mark).unwrap(), Written::default(), "a link to what is not there yet");
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
        fs::write(&file, "# mine\na: &x {b: 1}\nc: *x\n").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        let kept = dir.join("real/config.before-stead");
        assert_eq!(edit(&link, mark).unwrap().comments, Some(kept.clone()));
        assert!(fs::read_to_string(kept).unwrap().starts_with("# mine"));
        assert!(link.is_symlink());
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o640);
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(edit(&link, |config| std::mem::take(&mut config["a"]).is_object()).unwrap().is_closed);
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
        let value = understand(&file, &fs::read_to_string(&file).unwrap()).unwrap();
        assert_eq!(value, json!({"a": null, "c": {"b": 1}, "mark": 1}));
        let written = fs::metadata(&file).unwrap().ino();
        edit(&link, mark).unwrap();
        assert_eq!(fs::metadata(&file).unwrap().ino(), written, "nothing to write");
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn the_files_of_a_killed_writer_do_not_stop_the_next() {
        let dir = scratch("killed");
        for name in ["config.lock".into(), format!("config.stead-{}", std::process::id())] {
            File::options().write(true).create_new(true).mode(0o600).open(dir.join(name)).unwrap();
        }
        edit(&dir.join("config"), mark).unwrap();
        assert_eq!(Vec::from_iter(fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name())), ["config"]);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn writers_at_once_lose_no_change() {
        let dir = scratch("together");
        let file = dir.join("config");
        let count = |config: &mut Value| {
            config["count"] = json!(config["count"].as_i64().unwrap_or(0) + 1);
            true
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..5).for_each(|_| drop(edit(&file, count).unwrap())));
            }
        });
        assert_eq!(look(&file).unwrap()["count"], 20);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn what_cannot_be_understood_is_left_alone() {
        let dir = scratch("wrong");
        let file = dir.join("config");
        for text in ["clusters: [", "- a\n", "just words"] {
            fs::write(&file, text).unwrap();
            let told = edit(&file, mark).unwrap_err().to_string();
            assert!(told.contains("is not a kubeconfig; it was left as it is"), "{told}");
            assert_eq!(fs::read_to_string(&file).unwrap(), text);
        }
        assert!(edit(&dir, mark).unwrap_err().to_string().contains("is no file"));
        edit(Path::new("/dev/null"), mark).unwrap();
        assert!(fs::metadata("/dev/null").unwrap().file_type().is_char_device());
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn what_is_made_in_a_home_belongs_to_its_owner() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let home = scratch("home");
        chown(&home, Some(4321), Some(4322)).unwrap();
        let file = home.join(".kube/config");
        edit(&file, mark).unwrap();
        for made in [&file, &home.join(".kube")] {
            let metadata = fs::metadata(made).unwrap();
            assert_eq!((metadata.uid(), metadata.gid()), (4321, 4322), "{}", made.display());
        }
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
        assert!(rustix::process::geteuid().is_root(), "only a thread changed its user");
        // What its owner may not change stays as it is.
        fs::write(&file, "").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o400)).unwrap();
        let told = edit(&file, mark).unwrap_err().to_string();
        assert!(told.contains("cannot be written; make it writable"), "{told}");
        fs::remove_dir_all(&home).unwrap();
    }
}
