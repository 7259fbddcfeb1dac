//! The five rules, checked against the files on the disks.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use super::machine::{Machine, OTHER_VOLUMES, STORE, VOLUMES, eventually};
use super::model::{Data, Model};

const LASTING_RECORDS: [&str; 2] = [".identities", ".stead-restores.json"];

fn number(directory: &Path, file: &str) -> u64 {
    fs::read(directory.join(file)).ok().and_then(|bytes| bytes.first_chunk().copied()).map_or(0, u64::from_ne_bytes)
}

fn entries(directory: &Path) -> BTreeSet<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

pub fn read(directory: &Path) -> Data {
    let mut digest = DefaultHasher::new();
    entries(&directory.join("tables"))
        .iter()
        .for_each(|file| (file.file_name(), fs::read(file).unwrap()).hash(&mut digest));
    // The last number may not be synced yet.
    Data { tables: digest.finish(), committed: number(directory, "plain").saturating_sub(1) }
}

/// A volume has all that its source had.
#[track_caller]
pub fn has(rule: &str, directory: &Path, expected: Data) -> Data {
    let found = read(directory);
    assert!(
        found.tables == expected.tables && found.committed + 1 >= expected.committed,
        "{rule}: {} has {found:?}, not {expected:?}",
        directory.display()
    );
    found
}

/// The copies of one application's volumes show one moment. `has_dirty_pages`: no power cut has taken what was not
/// synced.
#[track_caller]
pub fn one_moment(directories: &[PathBuf], has_dirty_pages: bool) {
    let files = &["dirty", "mapped", "direct", "plain"][usize::from(!has_dirty_pages)..];
    let numbers: Vec<u64> =
        directories.iter().flat_map(|directory| files.iter().map(|file| number(directory, file))).collect();
    assert!(
        numbers.is_sorted_by(|a, b| a >= b) && numbers[0] - numbers[numbers.len() - 1] <= 1,
        "OneMoment: {directories:?} have {numbers:?}"
    );
}

pub fn directories_in_use(machine: &Machine, model: &Model) -> Vec<PathBuf> {
    model.sets.values().map(|[_, wal]| eventually("Intact", || machine.directory_of_claim(wal))).collect()
}

pub fn are_written_to(directories: &[PathBuf]) {
    for directory in directories {
        let before = number(directory, "plain");
        eventually("Tidy", || {
            (number(directory, "plain") > before)
                .then_some(())
                .ok_or(format!("the pod of {} stands still", directory.display()))
        });
    }
}

/// Nothing says that it can be restored while its disk is missing.
pub fn nothing_is_ready(machine: &Machine, model: &Model) {
    let says = |plural: &str, name: &str, is_told: fn(&stead_json::Value) -> bool| {
        eventually("Truthful", || {
            is_told(&machine.get(plural, name)["status"]).then_some(()).ok_or(format!("{name} does not miss its data"))
        });
    };
    model.snapshots.keys().for_each(|name| {
        says("volumesnapshots", name, |status| status["readyToUse"] == false && status["error"].is_object())
    });
    model.backups.keys().for_each(|name| says("setbackups", name, |status| status["phase"] == "Unavailable"));
}

/// Compares everything, and notes how far the applications have got.
pub fn check(machine: &Machine, model: &mut Model) {
    are_written_to(&directories_in_use(machine, model));
    let mut known = BTreeSet::from([machine.path(VOLUMES).join("lost+found")]);
    for (name, data) in &mut model.claims {
        let directory = eventually("Intact", || machine.directory_of_claim(name));
        *data = has("Intact", &directory, *data);
        known.insert(directory);
    }
    let snapshots = model
        .snapshots
        .iter()
        .map(|(name, data)| (eventually("Truthful", || machine.directory_of_snapshot(name)), data));
    let backups = model.backups.iter().flat_map(|(name, volumes)| {
        eventually("Truthful", || machine.directories_of_backup(name))
            .into_iter()
            .zip(volumes.iter().map(|(_, data)| data))
    });
    for (directory, data) in snapshots.chain(backups) {
        assert_eq!(read(&directory), *data, "Truthful: {} has other data", directory.display());
        known.insert(directory);
    }
    let starts = |path: &PathBuf, start: &str| path.file_name().unwrap().to_string_lossy().starts_with(start);
    eventually("Tidy", || {
        let mut left = &entries(&machine.path(VOLUMES)) - &known;
        left.extend(entries(&machine.path(OTHER_VOLUMES)));
        left.extend(entries(&machine.path(STORE)).into_iter().filter(|path| starts(path, ".")));
        left.retain(|path| !LASTING_RECORDS.iter().any(|record| path.ends_with(record)));
        left.extend(
            model.sets.keys().map(|set| machine.path(&format!("test/locked-{set}-0"))).filter(|lock| lock.exists()),
        );
        left.is_empty().then_some(()).ok_or(format!("{left:?} is left"))
    });
}
