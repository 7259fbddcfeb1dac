//! What users do. Each operation returns `None` if the model has nothing to do it with, and otherwise brings the model
//! up to date.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::faults::Fault;
use super::machine::{VOLUMES, eventually};
use super::model::Model;
use super::{Run, oracle};

pub const SETS_MAX: usize = 2;
const COPIES_MAX: usize = 3;
const APPLY: &str = "kubectl -n m apply -f";
const DELETE: &str = "kubectl -n m delete --ignore-not-found --wait=false";

pub fn object(version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn claim(name: &str) -> Value {
    object("v1", "PersistentVolumeClaim", name, crate::sets::claim(name)["spec"].take())
}

impl Run {
    pub fn operate(&mut self) {
        let all: [fn(&mut Run, Fault) -> Option<()>; 18] = [
            Run::new_set,
            Run::write,
            Run::snapshot,
            Run::snapshot,
            Run::clone_volume,
            Run::set_backup,
            Run::set_backup,
            Run::set_restore,
            Run::backup,
            Run::restore_part,
            Run::restore_all,
            Run::repair,
            Run::move_volume,
            Run::backup_to_repository,
            Run::set_through_repository,
            Run::delete,
            Run::delete,
            Run::delete,
        ];
        loop {
            let (operation, fault) = (self.dice.pick(&all).unwrap(), self.draw_fault());
            if operation(self, fault).is_some() {
                return;
            }
        }
    }

    /// Writes a manifest, and returns the command that applies it.
    pub fn manifest(&self, items: &[Value]) -> String {
        let file = format!("{}.json", items[0]["metadata"]["name"].as_str().unwrap());
        fs::write(self.machine.path(&file), json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())
            .unwrap();
        format!("{APPLY} {file}")
    }

    fn stateful_set(&self, name: &str, wal: &str) -> Value {
        let mounts = ["data", "wal", "test"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
        let pod = json!({"terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": "stead.local/demo:1", "volumeMounts": mounts, "command": ["/test/writer", "/test/locked-$(POD)"],
                "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]}],
            "volumes": [{"name": "wal", "persistentVolumeClaim": {"claimName": wal}}, {"name": "test", "hostPath": {"path": self.machine.path("test")}}]});
        let mut set = object(
            "apps/v1",
            "StatefulSet",
            name,
            json!({"serviceName": name, "selector": {"matchLabels": {"app": name}},
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
            "template": {"metadata": {"labels": {"app": name}}, "spec": pod}, "volumeClaimTemplates": [crate::sets::claim("data")]}),
        );
        set["metadata"]["annotations"] = json!({"stead.local/before-snapshot": "touch /test/locked-$POD", "stead.local/after-snapshot": "rm -f /test/locked-$POD"});
        set
    }

    fn directory(&self, claim: &str) -> PathBuf {
        eventually("Complete", || self.machine.directory_of_claim(claim))
    }

    fn new_set(&mut self, fault: Fault) -> Option<()> {
        (self.model.sets.len() < SETS_MAX).then_some(())?;
        let name = format!("set{}", self.step);
        let claims = [format!("data-{name}-0"), format!("wal-{name}")];
        self.attempt(fault, &self.manifest(&[self.stateful_set(&name, &claims[1]), claim(&claims[1])]), |_, _| {});
        oracle::are_written_to(&[self.directory(&claims[1])]);
        claims.iter().for_each(|claim| self.write_tables(claim, 100));
        self.model.sets.insert(name, claims);
        Some(())
    }

    fn write(&mut self, _: Fault) -> Option<()> {
        let claim = self.dice.pick(self.model.claims.keys())?;
        println!("{} {}: write to {claim}", self.machine.file_system, self.step);
        self.write_tables(&claim, 10);
        Some(())
    }

    fn write_tables(&mut self, claim: &str, count: usize) {
        let directory = self.directory(claim);
        fs::create_dir_all(directory.join("tables")).unwrap();
        for _ in 0..count {
            let file = directory.join(format!("tables/{}", self.dice.below(100)));
            match self.dice.below(5) {
                0 => drop(fs::remove_file(file)),
                size => fs::write(file, self.dice.below(u64::MAX).to_ne_bytes().repeat(8 << (3 * size - 3))).unwrap(),
            }
        }
        rustix::fs::syncfs(fs::File::open(&directory).unwrap()).unwrap();
        self.model.claims.insert(claim.into(), oracle::read(&directory));
    }

    /// Creates a snapshot or a SetBackup, and returns whether that has worked. Only a fault may fail it, and then it
    /// says why.
    pub fn take(&mut self, fault: Fault, plural: &str, object: Value) -> bool {
        let name = object["metadata"]["name"].as_str().unwrap().to_owned();
        let (apply, delete) = (self.manifest(&[object]), format!("{DELETE} {plural} {name}"));
        if self.dice.below(8) == 0 {
            self.attempt(fault, &format!("{apply} && {delete}"), |_, _| {});
            self.machine.cluster.wait(&format!("-n m {plural}/{name}"), "delete");
            return false;
        }
        let failure = |run: &Run| {
            eventually("Tidy", || {
                let status = &run.machine.get(plural, &name)["status"];
                let why = status["error"]["message"]
                    .as_str()
                    .or(status["message"].as_str().filter(|_| status["phase"] == "Failed"));
                let has_ended = why.is_some() || status["readyToUse"] == true || status["phase"] == "Ready";
                has_ended
                    .then(|| why.map(str::to_owned))
                    .ok_or(format!("{name} neither ends nor says why: {}", status["phase"]))
            })
        };
        self.attempt(fault, &apply, |run, _| match fault {
            Fault::MissingMount => assert!(failure(run).is_some(), "Complete: {name} is ready without its source"),
            Fault::FullVolumes => drop(failure(run)),
            _ => {}
        });
        let Some(why) = failure(self) else { return true };
        println!("  failed: {why}");
        assert!(!matches!(fault, Fault::None | Fault::KillCommand | Fault::KillServer), "{name} has failed: {why}");
        // It must have left nothing even while it exists.
        oracle::check(&self.machine, &mut self.model);
        self.machine.sh(&delete.replace("false", "true"));
        false
    }

    fn snapshot(&mut self, fault: Fault) -> Option<()> {
        let source = self.dice.pick(self.model.claims.keys()).filter(|_| self.model.snapshots.len() < COPIES_MAX)?;
        let (name, spec) = (format!("snapshot{}", self.step), json!({"source": {"persistentVolumeClaimName": source}}));
        if self.take(fault, "volumesnapshots", object("snapshot.storage.k8s.io/v1", "VolumeSnapshot", &name, spec)) {
            let directory = self.machine.directory_of_snapshot(&name).unwrap();
            self.model.snapshots.insert(name, oracle::has("Complete", &directory, self.model.claims[&source]));
            oracle::one_moment(&[directory], fault != Fault::PowerCut && self.model.is_in_use(&source));
            self.write_tables(&source, 3);
        }
        Some(())
    }

    fn set_backup(&mut self, fault: Fault) -> Option<()> {
        let set = self.dice.pick(self.model.sets.keys()).filter(|_| self.model.backups.len() < COPIES_MAX)?;
        let (name, claims) = (format!("backup{}", self.step), self.model.sets[&set].clone());
        if self.take(fault, "setbackups", object("stead.local/v1", "SetBackup", &name, json!({"statefulSet": set}))) {
            let directories = self.machine.directories_of_backup(&name).unwrap();
            assert_eq!(directories.len(), claims.len(), "Complete: {name} lacks a claim");
            oracle::one_moment(&directories, fault != Fault::PowerCut);
            let copies = [0, 1]
                .map(|n| (claims[n].clone(), oracle::has("Complete", &directories[n], self.model.claims[&claims[n]])));
            self.model.backups.insert(name, copies);
            self.write_tables(&claims[0], 3);
        }
        Some(())
    }

    fn clone_volume(&mut self, fault: Fault) -> Option<()> {
        (self.model.claims.len() < 2 * self.model.sets.len() + COPIES_MAX).then_some(())?;
        let source = self.dice.pick(self.model.claims.keys().chain(self.model.snapshots.keys()))?;
        let (name, snapshot) = (format!("clone{}", self.step), self.model.snapshots.get(&source).copied());
        let mut new = claim(&name);
        new["spec"]["storageClassName"] = json!("now");
        new["spec"]["dataSource"] = match snapshot {
            Some(_) => json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": source}),
            None => json!({"kind": "PersistentVolumeClaim", "name": source}),
        };
        let mut command = self.manifest(&[new]);
        if self.dice.below(2) == 0 && self.model.snapshots.remove(&source).is_some() {
            command += &format!(" && {DELETE} volumesnapshot {source}");
        }
        self.attempt(fault, &command, |_, _| {});
        let directory = self.directory(&name);
        self.model
            .claims
            .insert(name, oracle::has("Complete", &directory, snapshot.unwrap_or_else(|| self.model.claims[&source])));
        oracle::one_moment(&[directory], fault != Fault::PowerCut && self.model.is_in_use(&source));
        Some(())
    }

    fn set_restore(&mut self, fault: Fault) -> Option<()> {
        let backup = self.dice.pick(self.model.backups.keys()).filter(|_| self.model.sets.len() <= SETS_MAX)?;
        let (name, [data, wal]) = (format!("copy{}", self.step), self.model.backups[&backup].clone());
        // The hooks of all sets write to one hostPath.
        let spec = json!({"backup": backup, "reachOriginal": true});
        let command = self.manifest(&[object("stead.local/v1", "SetRestore", &name, spec)]);
        let deletes_backup = self.dice.below(2) == 0 && !matches!(fault, Fault::MissingMount | Fault::FullStore);
        let deletion = format!(" && kubectl -n m wait --for=create sts/{name} && {DELETE} setbackup {backup}");
        self.attempt(fault, &(command + if deletes_backup { &deletion } else { "" }), |_, _| {});
        self.machine.cluster.wait(&format!("-n m setrestore/{name}"), "condition=Ready");
        self.model.backups.retain(|name, _| !deletes_backup || *name != backup);
        let claims = [format!("data-{name}-0"), format!("{}-{name}", wal.0)];
        self.model.claims.extend(claims.clone().into_iter().zip([data.1, wal.1]));
        self.model.sets.insert(name, claims);
        Some(())
    }

    fn backup(&mut self, fault: Fault) -> Option<()> {
        let changed = self.dice.pick(self.model.claims.keys())?;
        let file = format!("archive{}.tar", self.step);
        self.attempt(fault, &format!("stead backup --data-dir data --volumes {file}"), |run, has_worked| {
            assert!(
                !has_worked || fault != Fault::MissingMount,
                "Complete: a backup has succeeded without the volumes"
            );
            run.machine.sh(&format!("[ ! -e {file} ] || stead backup --verify {file}"));
        });
        self.machine.sh(&format!(
            "stead backup --verify {file} && rm -rf out && mkdir -p out/data && tar -xf {file} -C out/data"
        ));
        self.remember_backup(fault, file);
        self.write_tables(&changed, 3);
        Some(())
    }

    /// Checks a backup that is unpacked in `out`. `file` is how `stead restore` names it.
    pub fn remember_backup(&mut self, fault: Fault, file: String) {
        let unpacked =
            |claim: &String| self.machine.path("out").join(VOLUMES).join(self.directory(claim).file_name().unwrap());
        let mut archived = self.model.clone();
        archived.claims.iter_mut().for_each(|(claim, data)| *data = oracle::has("Complete", &unpacked(claim), *data));
        archived
            .sets
            .values()
            .for_each(|claims| oracle::one_moment(&claims.each_ref().map(unpacked), fault != Fault::PowerCut));
        self.archives.insert(0, (file, archived));
        self.archives
            .drain(COPIES_MAX.min(self.archives.len())..)
            .for_each(|(file, _)| drop(fs::remove_file(self.machine.path(&file))));
    }

    fn restore_part(&mut self, fault: Fault) -> Option<()> {
        let (file, archived) = self.dice.pick(&self.archives)?;
        if self.dice.below(3) > 0 {
            self.machine.sh("kubectl delete namespace m");
            self.model = Model::default();
        }
        // A restore fails if nothing is missing. The oracle then checks that this is true.
        let command = format!(
            "stead restore --data-dir data -n m {file} 2> said || grep -q 'nothing was restored' said || ! cat said >&2"
        );
        self.attempt(fault, &command, |_, _| {});
        self.model.restore(&archived);
        Some(())
    }

    fn restore_all(&mut self, fault: Fault) -> Option<()> {
        let (file, archived) = self
            .dice
            .pick(&self.archives)
            .filter(|_| matches!(fault, Fault::None | Fault::KillCommand | Fault::PowerCut))?;
        self.machine.down();
        self.machine.replace_disks();
        // It may have been killed just before it could tell of its success.
        self.attempt(fault, &format!("[ -e data/cluster.json ] || stead restore --data-dir data {file}"), |_, _| {});
        self.machine.up();
        self.model = archived;
        Some(())
    }

    /// Loses all records of a set, its claim or its volume, and does what the manual advises.
    fn repair(&mut self, _: Fault) -> Option<()> {
        let set = self.dice.pick(self.model.sets.keys())?;
        let [data, wal] = self.model.sets[&set].clone();
        let volume = self.directory(&data).file_name().unwrap().display().to_string();
        let keys = [
            format!(r"statefulsets.apps\x00m\x00{set}"),
            format!(r"persistentvolumeclaims\x00m\x00{data}"),
            format!(r"persistentvolumes\x00\x00{volume}"),
        ];
        let key = self.dice.pick(&keys)?;
        self.machine.down();
        self.attempt(Fault::None, &format!(r"LC_ALL=C sed -i 's/\({key}\){{/\1[/g' data/store/* && stead repair --yes --data-dir data | grep 'is repaired'"), |_, _| {});
        self.machine.up();
        self.machine.sh(&self.manifest(&[self.stateful_set(&set, &wal)]));
        self.machine.sh(&format!("{DELETE} pod {set}-0; rm -r data/store.damaged-*"));
        oracle::check(&self.machine, &mut self.model);
        for (kind, policy) in [("pv", "persistentVolumeReclaimPolicy"), ("volumesnapshotcontent", "deletionPolicy")] {
            self.machine.sh(&format!(
                "kubectl get {kind} -o name | xargs -r kubectl patch --type merge -p '{}'",
                json!({"spec": {policy: "Delete"}})
            ));
        }
        if key == keys[1] {
            // To them it is another claim now.
            self.archives.clear();
        }
        Some(())
    }

    /// Deletes something, at times after an object that it depends on.
    fn delete(&mut self, fault: Fault) -> Option<()> {
        let model = &mut self.model;
        let unused = model.claims.keys().filter(|claim| !model.is_in_use(claim));
        let name = self
            .dice
            .pick(unused.chain(model.sets.keys()).chain(model.snapshots.keys()).chain(model.backups.keys()))?;
        let base = |directory: Result<PathBuf, String>| directory.unwrap().file_name().unwrap().display().to_string();
        let (below, objects) = if let Some([data, wal]) = model.sets.remove(&name) {
            model.claims.retain(|claim, _| *claim != data && *claim != wal);
            (format!("pod/{name}-0"), format!("sts/{name} pvc/{data} pvc/{wal}"))
        } else if model.claims.remove(&name).is_some() {
            (format!("pv/{}", base(self.machine.directory_of_claim(&name))), format!("pvc/{name}"))
        } else if model.snapshots.remove(&name).is_some() {
            (
                format!("volumesnapshotcontent/{}", base(self.machine.directory_of_snapshot(&name))),
                format!("volumesnapshot/{name}"),
            )
        } else {
            model.backups.remove(&name);
            let snapshot = self.machine.get("setbackups", &name)["status"]["volumes"][0]["snapshot"].clone();
            (format!("volumesnapshot/{}", snapshot.as_str().unwrap()), format!("setbackup/{name}"))
        };
        let below = if self.dice.below(2) == 0 { &below } else { "" };
        self.attempt(fault, &format!("{DELETE} {below} {objects}"), |_, has_worked| {
            assert!(has_worked || fault != Fault::FullStore, "Tidy: a full disk keeps {name} from being deleted");
        });
        self.machine.cluster.wait(&format!("-n m {objects}"), "delete");
        Some(())
    }
}
