//! The last step of the restore of a cluster: what was unpacked moves from the workspace to its place.
//!
//! Guarantees: until the settings have moved, the other moves can be taken back, so an interrupted restore can be
//! repeated. Only what has come from the workspace goes back there: the settings leave it with one rename, and a disk
//! that was mounted since has no part of it.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use stead_backup_restic::RECORD;
use stead_file_tree::copy::sync_file_systems;
use stead_host::workspace::Workspace;
use stead_io::files;

use super::SETTINGS;

/// In the workspace.
const JOURNAL: &str = "moves.json";

#[derive(Serialize, Deserialize)]
pub struct Move {
    pub from: PathBuf,
    pub to: PathBuf,
}

/// Makes these moves, and then that of the settings. A failure leaves the workspace to [`take_back`], as a kill does.
pub fn finish(data_dir: &Path, workspace: Workspace, moves: &[Move]) -> Result<()> {
    let directory = workspace.directory();
    let outcome = move_contents(data_dir, &directory, moves).and_then(|()| move_settings(data_dir, &directory));
    if outcome.is_err() {
        workspace.hand_over();
    }
    outcome
}

fn move_contents(data_dir: &Path, workspace: &Path, moves: &[Move]) -> Result<()> {
    // The data directory may be renamed or copied before the next attempt.
    let base = std::path::absolute(data_dir)?;
    let relative = |path: &Path| anyhow::Ok(std::path::absolute(path)?.strip_prefix(&base)?.to_owned());
    let mut journal = Vec::new();
    for Move { from, to } in moves {
        journal.push(Move { from: relative(from)?, to: relative(to)? });
    }
    files::write_private(&workspace.join(JOURNAL), &serde_json::to_vec(&journal)?)?;
    for Move { from, to } in moves {
        fs::rename(from, to).with_context(|| format!("make {}", to.display()))?;
    }
    Ok(sync_file_systems(moves.iter().map(|one| one.to.clone()))?)
}

fn move_settings(data_dir: &Path, workspace: &Path) -> Result<()> {
    fs::rename(workspace.join(RECORD).join(SETTINGS), data_dir.join(SETTINGS))?;
    Ok(sync_file_systems([data_dir.to_owned()])?)
}

/// Returns to a workspace what its restore has moved, unless that restore has finished.
pub fn take_back(data_dir: &Path, workspace: &Path) -> Result<()> {
    let journal = workspace.join(JOURNAL);
    if !journal.exists() || !workspace.join(RECORD).join(SETTINGS).exists() {
        return Ok(());
    }
    let moves: Vec<Move> =
        serde_json::from_slice(&fs::read(&journal)?).with_context(|| format!("read {}", journal.display()))?;
    let mut returned = Vec::new();
    for one in moves {
        let from = data_dir.join(one.from);
        let to = data_dir.join(one.to);
        if from.symlink_metadata().is_ok() {
            continue;
        }
        match fs::rename(&to, &from) {
            Ok(()) => returned.push(from),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("remove {}", to.display())),
        }
    }
    sync_file_systems(returned)?;
    // Once the workspace is being removed, a missing source no longer shows that it was moved.
    fs::remove_file(journal)?;
    Ok(fs::File::open(workspace)?.sync_all()?)
}

#[cfg(test)]
mod tests {
    use stead_host::workspace::volumes_directory;

    use super::*;

    struct Restore {
        data_dir: PathBuf,
        workspace: PathBuf,
        moves: Vec<Move>,
    }

    impl Restore {
        fn unpacked() -> Restore {
            let data_dir =
                std::env::temp_dir().join(format!("stead-placement-{}", stead_io::random::number().unwrap()));
            fs::create_dir(&data_dir).unwrap();
            let workspace = Workspace::create(&data_dir).unwrap();
            let mut moves = Vec::new();
            for name in ["one", "two"] {
                let from = workspace.beside_volume("a", name).unwrap().join(name);
                fs::create_dir(&from).unwrap();
                fs::write(from.join("rows"), "saved").unwrap();
                moves.push(Move { from, to: volumes_directory(&data_dir, "a").join(name) });
            }
            let directory = workspace.directory();
            fs::create_dir(directory.join(RECORD)).unwrap();
            fs::write(directory.join(RECORD).join(SETTINGS), "{}").unwrap();
            workspace.hand_over();
            Restore { data_dir, workspace: directory, moves }
        }

        fn interrupted() -> Restore {
            let restore = Restore::unpacked();
            move_contents(&restore.data_dir, &restore.workspace, &restore.moves).unwrap();
            restore
        }

        fn finish(&self) -> Result<()> {
            let name = self.workspace.file_name().unwrap().to_str().unwrap();
            finish(&self.data_dir, Workspace::join(&self.data_dir, name).unwrap(), &self.moves)
        }

        fn placed_after_taking_back(&self) -> Vec<bool> {
            take_back(&self.data_dir, &self.workspace).unwrap();
            self.moves.iter().map(|one| one.to.join("rows").exists()).collect()
        }
    }

    impl Drop for Restore {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.data_dir);
        }
    }

    #[test]
    fn an_interrupted_restore_leaves_no_volume() {
        let restore = Restore::interrupted();
        fs::rename(&restore.moves[1].to, &restore.moves[1].from).unwrap();
        assert_eq!(restore.placed_after_taking_back(), [false, false]);
    }

    #[test]
    fn a_finished_restore_keeps_its_volumes_even_if_the_settings_get_lost() {
        let restore = Restore::unpacked();
        move_contents(&restore.data_dir, &restore.workspace, &restore.moves).unwrap();
        move_settings(&restore.data_dir, &restore.workspace).unwrap();
        fs::remove_file(restore.data_dir.join(SETTINGS)).unwrap();
        assert_eq!(restore.placed_after_taking_back(), [true, true]);
    }

    #[test]
    fn a_disk_that_was_mounted_since_keeps_its_volumes() {
        let restore = Restore::interrupted();
        fs::remove_dir(restore.moves[0].from.parent().unwrap()).unwrap();
        assert_eq!(restore.placed_after_taking_back(), [true, true]);
    }

    #[test]
    fn the_moves_before_a_failure_can_be_taken_back_but_not_what_was_in_the_way() {
        let restore = Restore::unpacked();
        fs::create_dir(&restore.moves[1].to).unwrap();
        fs::write(restore.moves[1].to.join("rows"), "of today").unwrap();
        assert!(restore.finish().is_err());
        assert_eq!(restore.placed_after_taking_back(), [false, true]);
        fs::remove_dir_all(&restore.moves[1].from).unwrap();
        assert_eq!(restore.placed_after_taking_back(), [false, true]);
    }
}
