//! The operations that take data to another disk or to a repository.

use serde_json::json;

use super::faults::Fault;
use super::machine::{OTHER_VOLUMES, eventually};
use super::operations::{SETS_MAX, object};
use super::{Run, oracle};

impl Run {
    /// There and back, because all other operations look for volumes on the first node. The fault meets one of the two.
    pub fn move_volume(&mut self, fault: Fault) -> Option<()> {
        let claim = self.dice.pick(self.model.claims.keys())?;
        let volume = self.machine.directory_of_claim(&claim).unwrap().file_name()?.to_owned();
        let mut faults = [fault, Fault::None];
        faults.rotate_left(self.dice.below(2) as usize);
        self.machine.sh("kubectl uncordon node-1");
        for (node, fault) in ["node-1", "node-0"].into_iter().zip(faults) {
            // A move goes on without its command, and then the second command finds nothing to do.
            let command = format!(
                "stead volume move m/{claim} --to {node} --data-dir data 2> said || grep -q '{node} already' said || ! cat said >&2"
            );
            self.attempt(fault, &command, |_, _| {});
            self.machine.sh("kubectl delete volumemoves --all");
            if node == "node-1" {
                oracle::has("Complete", &self.machine.path(OTHER_VOLUMES).join(&volume), self.model.claims[&claim]);
            }
        }
        self.machine.sh("kubectl cordon node-1");
        Some(())
    }

    pub fn backup_to_repository(&mut self, fault: Fault) -> Option<()> {
        self.dice.pick(self.model.claims.keys())?;
        let repository = "local:$PWD/restic --credentials key";
        self.attempt(fault, &format!("stead backup --data-dir data --to {repository}"), |_, has_worked| {
            assert!(
                !has_worked || fault != Fault::MissingMount,
                "Complete: a backup has succeeded without the volumes"
            );
        });
        let id = self
            .machine
            .sh(&format!("stead backup --list {repository} | awk '/cluster-/ {{id = $4}} END {{printf id}}'"));
        let backup = format!("{repository} --backup {id}");
        self.machine.sh(&format!("rm -rf out && stead restore {backup} --data-dir out/data"));
        self.remember_backup(fault, backup);
        Some(())
    }

    /// A new set from a SetBackup that only the repository has by then.
    pub fn set_through_repository(&mut self, fault: Fault) -> Option<()> {
        let set = self.dice.pick(self.model.sets.keys()).filter(|_| self.model.sets.len() <= SETS_MAX)?;
        let (backup, name) = (format!("stored{}", self.step), format!("copy{}", self.step));
        let spec = json!({"url": format!("local:{}", self.machine.path("restic").display()), "secretRef": {"namespace": "default", "name": "key"}});
        let connect = self.manifest(&[object("stead.local/v1", "BackupRepository", "disk", spec)]);
        self.machine.sh(&format!("kubectl create secret generic key --from-env-file key; {connect}"));
        self.machine.cluster.wait("backuprepository/disk", "condition=Ready");
        if !self.take(
            fault,
            "setbackups",
            object("stead.local/v1", "SetBackup", &backup, json!({"statefulSet": set, "repository": "disk"})),
        ) {
            return Some(());
        }
        self.machine.sh(&format!("kubectl -n m delete setbackup {backup}"));
        let restore = self.manifest(&[object(
            "stead.local/v1",
            "SetRestore",
            &name,
            json!({"backup": backup, "repository": "disk", "reachOriginal": true}),
        )]);
        self.attempt(fault, &restore, |_, _| {});
        self.machine.cluster.wait(&format!("-n m setrestore/{name}"), "condition=Ready");
        let originals = self.model.sets[&set].clone();
        let claims = [format!("data-{name}-0"), format!("{}-{name}", originals[1])];
        for (claim, original) in claims.iter().zip(&originals) {
            let directory = eventually("Complete", || self.machine.directory_of_claim(claim));
            self.model.claims.insert(claim.clone(), oracle::has("Complete", &directory, self.model.claims[original]));
        }
        self.model.sets.insert(name, claims);
        Some(())
    }
}
