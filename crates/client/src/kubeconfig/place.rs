//! Finds the kubeconfigs that a command changes: those that kubectl reads for the caller.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::owner::{self, Owner};

/// kubectl's default below a home.
const IN_HOME: &str = ".kube/config";

/// The file of `--kubeconfig`; else that of $KUBECONFIG; else ~/.kube/config, under sudo, doas or pkexec also the
/// caller's.
///
/// # Errors
/// When a path is empty or this process has no working directory.
pub fn files(flag: Option<&Path>) -> Result<Vec<PathBuf>> {
    if flag.is_some_and(|path| path.as_os_str().is_empty()) {
        bail!("--kubeconfig is empty: name a file");
    }
    let variable = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let named = flag.map(Path::to_owned).or_else(|| of_variable(&variable));
    let files = match named {
        Some(file) => vec![file],
        None => homes().into_iter().map(|home| home.join(IN_HOME)).collect(),
    };
    let absolute =
        |file: &PathBuf| std::path::absolute(file).with_context(|| format!("find {} from here", file.display()));
    files.iter().map(absolute).collect()
}

/// The file of $KUBECONFIG that `kubectl config` writes: the first that exists, else the last.
fn of_variable(variable: &OsStr) -> Option<PathBuf> {
    let parts = variable.as_bytes().split(|byte| *byte == b':').filter(|part| !part.is_empty());
    let parts: Vec<PathBuf> = parts.map(|part| PathBuf::from(OsStr::from_bytes(part))).collect();
    parts.iter().find(|file| file.exists()).or(parts.last()).cloned()
}

/// The homes of sudo's caller and of this process's user.
fn homes() -> Vec<PathBuf> {
    let ours = std::env::var_os("HOME").filter(|home| !home.is_empty()).map_or("/root".into(), PathBuf::from);
    let theirs = owner::caller().and_then(|caller| account(&caller.uid.to_string())).map(|account| account.home);
    let theirs = theirs.filter(|home| home.is_dir() && *home != ours);
    theirs.into_iter().chain([ours]).collect()
}

/// A user's entry in the password database.
#[derive(Debug, PartialEq, Eq)]
pub struct Account {
    pub owner: Owner,
    pub home: PathBuf,
}

/// Finds a user by name or ID. Users of a directory service such as LDAP are not in /etc/passwd, so `getent` is asked
/// for them.
pub fn account(key: &str) -> Option<Account> {
    let in_file = fs::read_to_string("/etc/passwd").ok().and_then(|text| find(&text, key));
    in_file.or_else(|| {
        let told = Command::new("getent").args(["passwd", "--", key]).output().ok()?;
        find(&String::from_utf8_lossy(&told.stdout), key)
    })
}

fn find(passwd: &str, key: &str) -> Option<Account> {
    passwd.lines().find_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        let [name, _, uid, gid, _, home, ..] = fields[..] else { return None };
        let owner = Owner { uid: uid.parse().ok()?, gid: gid.parse().ok()? };
        ((name == key || uid == key) && home.starts_with('/')).then(|| Account { owner, home: home.into() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_files_the_one_that_kubectl_writes_is_taken() {
        let dir = std::env::temp_dir().join(format!("stead-place-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let (one, two) = (dir.join("one"), dir.join("two"));
        let both = format!(":{}:{}:", one.display(), two.display());
        assert_eq!(of_variable(OsStr::new(&both)), Some(two.clone()));
        fs::write(&one, "").unwrap();
        assert_eq!(of_variable(OsStr::new(&both)), Some(one));
        assert_eq!(of_variable(OsStr::new("::")), None);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn users_are_found_by_name_and_number() {
        let passwd =
            "root:x:0:0:root:/root:/bin/sh\nann:x:1000:1001:Ann,,,:/home/ann:/bin/sh\nbroken\n1000:x:7:7::/x:\n";
        let ann = Some(Account { owner: Owner { uid: 1000, gid: 1001 }, home: "/home/ann".into() });
        assert_eq!(find(passwd, "ann"), ann);
        assert_eq!(find(passwd, "1000"), ann);
        assert_eq!(find(passwd, "bob"), None);
    }
}
