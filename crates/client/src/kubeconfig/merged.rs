//! Records the files that have the cluster's context, as symbolic links in the data directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

const DIRECTORY: &str = "kubeconfigs";
/// The most files to record. Beyond that, files that no longer exist are dropped.
const FILES_MAX: usize = 32;

/// The recorded files, by the paths that were given.
pub fn files(data_dir: &Path) -> Vec<PathBuf> {
    links(data_dir).into_iter().filter_map(|link| fs::read_link(link).ok()).collect()
}

/// Records a file.
///
/// # Errors
/// When the link cannot be made.
pub fn remember(data_dir: &Path, file: &Path) -> Result<()> {
    let known = links(data_dir);
    if known.iter().any(|link| fs::read_link(link).is_ok_and(|known| known == file)) {
        return Ok(());
    }
    if known.len() >= FILES_MAX {
        known.iter().filter(|link| !link.exists()).for_each(|link| drop(fs::remove_file(link)));
    }
    let dir = data_dir.join(DIRECTORY);
    let made = fs::create_dir_all(&dir).and_then(|()| {
        let free = (0..FILES_MAX).map(|n| dir.join(n.to_string())).find(|link| !link.is_symlink());
        free.map_or(Ok(()), |link| symlink(file, link))
    });
    made.with_context(|| format!("remember {} in {}", file.display(), dir.display()))
}

/// Drops a file that no longer has the context.
pub fn forget(data_dir: &Path, file: &Path) {
    let is_it = |link: &PathBuf| fs::read_link(link).is_ok_and(|known| known == file);
    links(data_dir).into_iter().filter(is_it).for_each(|link| drop(fs::remove_file(link)));
}

fn links(data_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data_dir.join(DIRECTORY)).into_iter().flatten().flatten();
    let mut links: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| path.is_symlink()).collect();
    links.sort();
    links
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_remembered_once_and_those_that_are_gone_make_room() {
        let dir = std::env::temp_dir().join(format!("stead-merged-{}", std::process::id()));
        let living = dir.join("living");
        fs::create_dir_all(&dir).unwrap();
        fs::write(&living, "").unwrap();
        remember(&dir, &living).unwrap();
        remember(&dir, &living).unwrap();
        assert_eq!(files(&dir), std::slice::from_ref(&living));
        for n in 0..FILES_MAX {
            remember(&dir, &dir.join(format!("gone-{n}"))).unwrap();
        }
        let kept = files(&dir);
        assert!(kept.len() <= FILES_MAX && kept.contains(&living));
        assert!(kept.contains(&dir.join(format!("gone-{}", FILES_MAX - 1))));
        forget(&dir, &living);
        assert!(!files(&dir).contains(&living));
        fs::remove_dir_all(&dir).unwrap();
    }
}
