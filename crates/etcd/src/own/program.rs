//! Finds etcd's programs: the installed ones if their release fits, else the copy of the one that ran last, else those
//! of the official image, which are linked statically.
//!
//! Guarantees: a release is recorded only after it has answered, so one that does not start never blocks the way back.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::OwnEtcd;

const VERSION_OF_NEW_CLUSTERS: &str = "3.6.13";
/// The first release with learners.
const MINOR_MIN: u32 = 4;
/// etcd's upgrade guide demands 3.5.26 before 3.6. Earlier releases leave promoted members as learners in the database,
/// and 3.6 does not start on that.
const PATCH_MIN_TO_LEAVE_3_5: u32 = 26;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Program {
    pub path: PathBuf,
    pub version: String,
}

impl Program {
    fn at(path: PathBuf) -> Option<Program> {
        let said = String::from_utf8(command(&path).arg("--version").output().ok()?.stdout).ok()?;
        let version = said.lines().find_map(|line| line.strip_prefix("etcd Version: "))?;
        Some(Program { path, version: version.trim().to_owned() })
    }

    /// The flags for what later releases do by default. Without pre-vote, a member that was cut off deposes the leader
    /// when it comes back.
    pub fn later_defaults(&self) -> &'static [&'static str] {
        if minor(&self.version) == Some(4) { &["--pre-vote"] } else { &[] }
    }
}

/// How a release relates to the one that has written the data.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fit {
    Fits,
    NeedsLatePatchFirst,
    /// It starts only if the cluster has not finished its upgrade. etcd checks that itself.
    OneBack,
    TooFar,
}

fn minor(version: &str) -> Option<u32> {
    version.strip_prefix("3.")?.split('.').next()?.parse().ok()
}

fn patch(version: &str) -> Option<u32> {
    version.split(['.', '-', '+']).nth(2)?.parse().ok()
}

/// etcd means to leave its old registry with 3.8. Earlier releases keep the name that mirrors and loaded images have.
fn image_of(version: &str) -> String {
    let repository = if minor(version) >= Some(8) { "registry.k8s.io/etcd" } else { "gcr.io/etcd-development/etcd" };
    format!("{repository}:v{version}")
}

/// etcd upgrades by one minor release at a time.
fn fit(found: &str, known: Option<&str>) -> Fit {
    let Some(found) = minor(found).filter(|found| *found >= MINOR_MIN) else { return Fit::TooFar };
    match known.and_then(minor) {
        None => Fit::Fits,
        Some(5) if found == 6 && known.and_then(patch) < Some(PATCH_MIN_TO_LEAVE_3_5) => Fit::NeedsLatePatchFirst,
        Some(known) if found == known || found == known + 1 => Fit::Fits,
        Some(known) if found + 1 == known => Fit::OneBack,
        Some(_) => Fit::TooFar,
    }
}

/// The variables `ETCD_*` of the machine are meant for another etcd. Release 3.4 runs on arm64 only when it is told to.
pub fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().stdin(std::process::Stdio::null());
    // Since Go 1.24, listeners use Multipath TCP by default, and that refuses the timeout of `peer_sockets.rs`.
    command.env("GODEBUG", "multipathtcp=0");
    if cfg!(target_arch = "aarch64") {
        command.env("ETCD_UNSUPPORTED_ARCH", "arm64");
    }
    command
}

fn copy(source: &Path, target: &Path) -> Result<()> {
    let fresh = target.with_file_name("program.new");
    if let Err(error) = fs::copy(source, &fresh).and_then(|_| fs::File::open(&fresh)?.sync_all()) {
        let _ = fs::remove_file(&fresh);
        return Err(error).with_context(|| format!("write {}", fresh.display()));
    }
    stead_io::files::rename(&fresh, target)
}

/// Keeps the program of a running member, for the day when a package replaces it by one that does not start.
pub(super) fn keep_copy(pid: u32, version: &str, directory: &Path) -> Result<()> {
    let target = directory.join("etcd");
    if Program::at(target.clone()).is_some_and(|kept| kept.version == version) {
        return Ok(());
    }
    let source = PathBuf::from(format!("/proc/{pid}/exe"));
    stead_file_tree::room::Room::of(directory)?.take(source.metadata()?.len())?;
    for of_other_release in ["etcdctl", "etcdutl"] {
        let _ = fs::remove_file(directory.join(of_other_release));
    }
    copy(&source, &target)
}

impl OwnEtcd {
    /// The server program that is tried first.
    pub fn program(&self) -> Result<PathBuf> {
        Ok(self.programs()?.remove(0).path)
    }

    /// At least one server program, in the order in which they are tried.
    pub(super) fn programs(&self) -> Result<Vec<Program>> {
        let known = self.record().version;
        let mut programs = Vec::new();
        let mut last_resort = None;
        let mut advice = None;
        if let Some(installed) = stead_host::program::find("etcd").ok().and_then(Program::at) {
            match fit(&installed.version, known.as_deref()) {
                Fit::Fits => programs.push(installed),
                Fit::OneBack if self.has_data() => last_resort = Some(installed),
                Fit::NeedsLatePatchFirst => {
                    advice = Some(format!(
                        "the installed etcd {} is not used: first run 3.5.{PATCH_MIN_TO_LEAVE_3_5} or a later 3.5 on all servers",
                        installed.version
                    ));
                }
                Fit::OneBack | Fit::TooFar => {}
            }
        }
        if let Some(kept) = Program::at(self.path("etcd"))
            && fit(&kept.version, known.as_deref()) == Fit::Fits
        {
            programs.push(kept);
        }
        if programs.is_empty() {
            match self.server_from_image() {
                Ok(program) => programs.push(program),
                Err(error) if last_resort.is_some() => tracing::warn!("{error:#}"),
                Err(error) => {
                    return Err(match advice {
                        Some(advice) => error.context(advice),
                        None => error,
                    });
                }
            }
        }
        if let Some(advice) = advice {
            tracing::warn!("{advice}");
        }
        programs.extend(last_resort);
        Ok(programs)
    }

    fn server_from_image(&self) -> Result<Program> {
        let version = self.record().version.unwrap_or(VERSION_OF_NEW_CLUSTERS.into());
        Program::at(self.take_from_image("etcd", &version)?)
            .context("the etcd of the official image does not run on this machine")
    }

    /// The program that restores snapshots, of the same release as the server program.
    pub(super) fn restorer(&self) -> Result<PathBuf> {
        let server = self.programs()?.remove(0);
        let name = if minor(&server.version) == Some(MINOR_MIN) { "etcdctl" } else { "etcdutl" };
        let beside = server.path.with_file_name(name);
        if beside.exists() { Ok(beside) } else { self.take_from_image(name, &server.version) }
    }

    /// Copies the program, because unused images are removed when the disk fills.
    fn take_from_image(&self, name: &str, version: &str) -> Result<PathBuf> {
        let image = image_of(version);
        let store = stead_host::ImageStore::open(&self.data_dir.join("images"))?;
        let pull = || stead_host::pull_image(&store, &image, None, &self.registries, &|_, _| {});
        let found = store.find(&image)?.map_or_else(pull, Ok).with_context(|| format!("no fitting {name} is installed (Debian's packages: etcd-server, etcd-client), and its image cannot be pulled"))?;
        let mut places =
            store.layers(&found.id).into_iter().flatten().rev().map(|layer| layer.join("usr/local/bin").join(name));
        let source = places
            .find(|path| path.is_file() && !path.is_symlink())
            .with_context(|| format!("{image} has no {name}"))?;
        let path = self.path(name);
        copy(&source, &path)?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_fits_data_of_its_own_and_of_a_late_one_before() {
        for (found, known, expected) in [
            ("2.3", None, Fit::TooFar),
            ("3.3.25", None, Fit::TooFar),
            ("3.4.23", None, Fit::Fits),
            ("3.7.0", None, Fit::Fits),
            ("3.5.16", Some("3.4.23"), Fit::Fits),
            ("3.5.0", Some("3.5.16"), Fit::Fits),
            ("3.6.13", Some("3.5.16"), Fit::NeedsLatePatchFirst),
            ("3.6.13", Some("3.5.25"), Fit::NeedsLatePatchFirst),
            ("3.6.13", Some("3.5.26-1"), Fit::Fits),
            ("3.7.0", Some("3.5.26"), Fit::TooFar),
            ("3.5.16", Some("3.6.13"), Fit::OneBack),
            ("3.4.23", Some("3.6.13"), Fit::TooFar),
        ] {
            assert_eq!(fit(found, known), expected, "{found} after {known:?}");
        }
    }

    #[test]
    fn late_releases_come_from_the_registry_of_kubernetes() {
        assert_eq!(image_of("3.7.2"), "gcr.io/etcd-development/etcd:v3.7.2");
        assert_eq!(image_of("3.8.0"), "registry.k8s.io/etcd:v3.8.0");
    }
}
