//! The file in the data directory that says which claims have gone into backups that the server cannot list: archives,
//! and repositories that only a command has named. The status learns from it that a claim was made anew.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;

use anyhow::Result;
use stead_planner::traces::{ArchivedClaim, ArchivedClaims};

const FILE: &str = "archived-claims.json";
/// Beyond so many, the names with the oldest backups are forgotten.
const NAMES_MAX: usize = 20_000;
/// Of more claims with one name, the first and the latest are kept.
const NAMESAKES_MAX: usize = 4;

/// A file that cannot be read counts as empty, and the next backup replaces it.
pub fn read(data_dir: &Path) -> ArchivedClaims {
    serde_json::from_slice(&fs::read(data_dir.join(FILE)).unwrap_or_default()).unwrap_or_default()
}

/// Notes the claims of a backup, unless a later one of them is known.
pub fn add(data_dir: &Path, claims: BTreeMap<String, ArchivedClaim>) -> Result<()> {
    if claims.is_empty() {
        return Ok(());
    }
    change(data_dir, |all| with_claims(all, claims, NAMES_MAX))
}

/// Begins the notes of a data directory that has no server yet.
pub fn begin(data_dir: &Path, claims: BTreeMap<String, ArchivedClaim>) -> Result<()> {
    write(data_dir, &with_claims(ArchivedClaims::new(), claims, NAMES_MAX))
}

pub fn forget(data_dir: &Path, place: &str) -> Result<()> {
    change(data_dir, |mut all| {
        all.values_mut().for_each(|namesakes| namesakes.retain(|claim| claim.place != place));
        all.retain(|_, namesakes| !namesakes.is_empty());
        all
    })
}

fn change(data_dir: &Path, changed: impl FnOnce(ArchivedClaims) -> ArchivedClaims) -> Result<()> {
    let turn = File::create(data_dir.join(stead_client::RUN).join("archived-claims.lock"))?;
    turn.lock()?;
    write(data_dir, &changed(read(data_dir)))
}

fn write(data_dir: &Path, all: &ArchivedClaims) -> Result<()> {
    stead_io::files::write_private(&data_dir.join(FILE), &serde_json::to_vec(all)?)
}

fn with_claims(mut all: ArchivedClaims, claims: BTreeMap<String, ArchivedClaim>, names_max: usize) -> ArchivedClaims {
    for (name, claim) in claims {
        let namesakes = all.entry(name).or_default();
        if namesakes.iter().any(|known| known.created == claim.created && known.time > claim.time) {
            continue;
        }
        namesakes.retain(|known| known.created != claim.created);
        namesakes.push(claim);
        namesakes.sort_by_key(|known| known.time);
        if namesakes.len() > NAMESAKES_MAX {
            namesakes.remove(1);
        }
    }
    let mut by_age = Vec::from_iter(all.iter().map(|(name, known)| (known.last().map(|last| last.time), name.clone())));
    by_age.sort();
    for (_, name) in by_age.iter().take(all.len().saturating_sub(names_max)) {
        all.remove(name);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_latest_claims_of_the_latest_names_are_kept() {
        let at = |second| jiff::Timestamp::from_second(second).unwrap();
        let mut all = ArchivedClaims::new();
        for (time, name, created) in [(1, "z", 0), (2, "a", 0)].into_iter().chain((3..16).map(|n| (n, "db", n / 2))) {
            let claim = ArchivedClaim { created: at(created), time: at(time), place: "here".into() };
            all = with_claims(all, [(name.into(), claim)].into(), 2);
        }
        assert_eq!(Vec::from_iter(all.keys()), ["a", "db"]);
        assert_eq!(Vec::from_iter(all["db"].iter().map(|claim| claim.time.as_second())), [3, 11, 13, 15]);
    }
}
