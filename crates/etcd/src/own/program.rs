//! Finds etcd's programs: the installed ones if their release fits, else those of the official image, which are linked
//! statically.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::OwnEtcd;

const IMAGE: &str = "gcr.io/etcd-development/etcd";
const VERSION_OF_NEW_CLUSTERS: &str = "3.6.13";
/// The first release with learners.
const MINOR_MIN: u32 = 4;

fn minor(version: &str) -> Option<u32> {
    version.strip_prefix("3.")?.split('.').next()?.parse().ok()
}

/// etcd upgrades by one minor release at a time, and never goes back.
fn fits(found: &str, known: Option<&str>) -> bool {
    minor(found).is_some_and(|found| {
        known.and_then(minor).map_or(found >= MINOR_MIN, |known| found == known || found == known + 1)
    })
}

/// The variables `ETCD_*` of the machine are meant for another etcd. Release 3.4 runs on arm64 only when it is told to.
pub fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().stdin(std::process::Stdio::null());
    if cfg!(target_arch = "aarch64") {
        command.env("ETCD_UNSUPPORTED_ARCH", "arm64");
    }
    command
}

fn version_of(program: &Path) -> Option<String> {
    let said = String::from_utf8(command(program).arg("--version").output().ok()?.stdout).ok()?;
    said.lines().find_map(|line| Some(line.strip_prefix("etcd Version: ")?.trim().to_owned()))
}

impl OwnEtcd {
    /// Returns the server program, and records its release.
    pub fn program(&self) -> Result<PathBuf> {
        let known = self.record().version;
        let fitting = |path: PathBuf| Some((version_of(&path).filter(|found| fits(found, known.as_deref()))?, path));
        let (version, path) =
            match stead_host::program::find("etcd").into_iter().chain([self.path("etcd")]).find_map(fitting) {
                Some(found) => found,
                None => fitting(self.take_from_image("etcd")?)
                    .context("the etcd of the official image does not run on this machine")?,
            };
        self.change(|record| record.version = Some(version)).map(|()| path)
    }

    /// The program that restores snapshots, of the same origin as the server program.
    pub(super) fn restorer(&self) -> Result<PathBuf> {
        let server = self.program()?;
        let name =
            if self.record().version.as_deref().and_then(minor) == Some(MINOR_MIN) { "etcdctl" } else { "etcdutl" };
        let beside = server.with_file_name(name);
        if beside.exists() { Ok(beside) } else { self.take_from_image(name) }
    }

    /// Copies the program, because unused images are removed when the disk fills.
    fn take_from_image(&self, name: &str) -> Result<PathBuf> {
        let version = self.record().version.unwrap_or(VERSION_OF_NEW_CLUSTERS.into());
        let image = format!("{IMAGE}:v{version}");
        let store = stead_host::ImageStore::open(&self.data_dir.join("images"))?;
        let pull = || stead_host::pull_image(&store, &image, None, &self.registries, &|_, _| {});
        let found = store.find(&image)?.map_or_else(pull, Ok).with_context(|| format!("no fitting {name} is installed (Debian's packages: etcd-server, etcd-client), and its image cannot be pulled"))?;
        let mut places =
            store.layers(&found.id).into_iter().flatten().rev().map(|layer| layer.join("usr/local/bin").join(name));
        let source = places
            .find(|path| path.is_file() && !path.is_symlink())
            .with_context(|| format!("{image} has no {name}"))?;
        let fresh = self.path("program.new");
        let path = self.path(name);
        fs::copy(source, &fresh)
            .and_then(|_| fs::File::open(&fresh)?.sync_all())
            .with_context(|| format!("write {}", fresh.display()))?;
        stead_io::files::rename(&fresh, &path).map(|()| path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_fits_data_of_its_own_and_of_the_one_before() {
        assert_eq!(["3.3.25", "3.4.23", "3.7.0", "2.3"].map(|found| fits(found, None)), [false, true, true, false]);
        assert_eq!(
            ["3.4.23", "3.5.0", "3.6.13", "3.7.0"].map(|found| fits(found, Some("3.5.16"))),
            [false, true, true, false]
        );
    }
}
