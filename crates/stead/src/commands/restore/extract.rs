//! `stead backup --extract`: copies files of one claim out of a backup. It needs no cluster.
//!
//! Guarantees: nothing is overwritten, and the files get their place only when all of them are verified. Only the
//! caller can enter the directory, because pods choose the owners and modes of their files.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, ensure};
use stead_api::Key;
use stead_cli::flags::{Backup, Restore};
use stead_control::names::CLAIM;
use stead_kinds::persistentvolume::directory::is_name;

use super::claim_data::ClaimData;
use crate::commands::backup::repository::url_in;
use crate::scratch::Scratch;
use crate::tell;

const RESULT: &str = "result";

pub fn run(asked: &Backup, source: &Path) -> Result<()> {
    let claim = asked.claim.as_deref().unwrap_or_default();
    let (namespace, name) = claim.split_once('/').unwrap_or(("default", claim));
    ensure!(is_name(namespace) && is_name(name), "--claim {claim}: that is neither NAME nor NAMESPACE/NAME");
    ensure!(
        url_in(source).is_some() || asked.backup.is_none() && asked.of_cluster.is_none() && asked.credentials.is_none(),
        "these flags are for a repository: s3://BUCKET/PATH or local:/DIRECTORY"
    );
    let paths = outermost(&asked.path)?;
    let restore = Restore {
        file: source.into(),
        cluster: asked.cluster.clone(),
        namespace: Some(namespace.into()),
        backup: asked.backup.clone(),
        credentials: asked.credentials.clone(),
        of_cluster: asked.of_cluster.clone(),
        ..Restore::default()
    };
    let to = asked.to.as_deref().filter(|to| url_in(to).is_none()).context("--to has to name a directory")?;
    let scratch = Scratch::beside(to)?;
    // The record has the cluster's keys, so it is never in the result.
    let data = ClaimData::find(&restore, &Key::new(CLAIM, namespace, name), &scratch.join("record"))?;
    DirBuilder::new().mode(0o700).create(scratch.join(RESULT))?;
    let files = scratch.join(RESULT).join(name);
    data.read(&files, &paths)?;
    if stead_io::user::is_mapped() {
        // Outside, the user could neither read nor remove the files of their subordinate ids.
        stead_host::program::run("chown -Rh 0:0", files)?;
    }
    scratch.finish(RESULT)?;
    tell!("the files are in {}", to.join(name).display());
    Ok(())
}

/// Relative paths of which none is in another, so none leads through an extracted link. None stands for the root.
fn outermost(given: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::<PathBuf>::new();
    for path in given {
        ensure!(path.iter().all(|name| name != ".."), "--path {}: that is not within the volume", path.display());
        paths.push(path.components().filter(|part| matches!(part, Component::Normal(_))).collect());
    }
    paths.sort();
    paths.dedup_by(|later, first| later.starts_with(first));
    paths.retain(|path| !path.as_os_str().is_empty());
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_read_as_people_type_them() {
        let read = |text: &str| outermost(&text.split(' ').map(PathBuf::from).collect::<Vec<_>>()).ok();
        assert_eq!(read("a/b ./a.b /a/ a"), Some(vec!["a".into(), "a.b".into()]));
        assert_eq!(read("a /"), Some(Vec::new()));
        assert_eq!(read("a/../../b"), None);
    }
}
