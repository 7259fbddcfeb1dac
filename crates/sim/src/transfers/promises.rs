//! What status promises is what a restore delivers (Promised).
//!
//! A database with two claims in each pod has schedules of both kinds. Its user scales it, reinstalls it, moves its
//! volumes, takes it back in time, has drills fail and deletes SetBackups, whose data stays in the repository. Every
//! few seconds the check reads the promises from the objects, plans each loss from the repository alone as the commands
//! do, and counts the rows that the plan would bring back. After a reinstallation, nothing is promised until the user
//! has accepted the new claims.

use std::collections::{BTreeMap, BTreeSet};

use stead_api::{PatchType, Verb};
use stead_control::names::{CLAIM, POD, SET_BACKUP, STATEFUL_SET};
use stead_json::{Value, json};
use stead_kinds::persistentvolumeclaim::MAY_START_EMPTY;
use stead_planner::claims::{Claims, KINDS, claims_in, key_of};
use stead_planner::history::{Histories, History, RESTORED, Restore};
use stead_planner::plan::{Plan, claims_of, plan};
use stead_planner::point::Point;
use stead_planner::target::Target;
use stead_safety::{Hazard, Outcome, Sighting, Sightings};
use stead_transfer::saved::volume_key;

use super::events::{BACKUPS, MOVES, REPOSITORIES};
use super::machine::Data;
use super::sessions::Pause;
use super::{Checked, MACHINES, Sabotage, TURNS, World};

const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
const SECONDS: usize = 300;
const CHECK_EVERY_SECONDS: usize = 5;
const ACCEPT_EVERY_SECONDS: usize = 60;

struct Run {
    world: World,
    /// By volume. A row is the millisecond at which it was written.
    rows: BTreeMap<String, Data>,
    /// The creation of each claim of the first replica that a scheduled backup of the set has had.
    once_saved: BTreeSet<jiff::Timestamp>,
    /// The rows of the first replica that a restore has taken back.
    given_up: BTreeSet<u64>,
    kept_promises: u64,
}

/// Runs one seed, and returns how many promises it has compared with their plan.
///
/// # Errors
/// The rule that was broken, and how.
pub fn run(seed: u64, sabotage: Option<Sabotage>, is_loud: bool) -> Result<u64, String> {
    let world = World::new(seed, sabotage, is_loud)?;
    let mut run =
        Run { world, rows: BTreeMap::new(), once_saved: BTreeSet::new(), given_up: BTreeSet::new(), kept_promises: 0 };
    run.create_schedules();
    for second in 0..SECONDS {
        run.pass(second).map_err(|violation| format!("seed {seed}, second {second}: {violation}"))?;
    }
    Ok(run.kept_promises)
}

impl Run {
    fn create_schedules(&mut self) {
        let world = &mut self.world;
        let keys = json!({"RESTIC_PASSWORD": "x", "AWS_ACCESS_KEY_ID": "x", "AWS_SECRET_ACCESS_KEY": "x"});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "stringData": keys});
        assert!(world.administer(Verb::Create, "/api/v1/namespaces/default/secrets", secret));
        let mut spec =
            json!({"url": "s3:https://bucket.invalid/b", "secretRef": {"namespace": "default", "name": "key"}});
        if world.rng.percent(80) {
            spec["clusterBackups"] = json!({"schedule": format!("@every {}s", 30 + world.rng.below(60)), "keep": 2});
        }
        assert!(world.create(REPOSITORIES, "BackupRepository", "main", spec));
        let mut spec =
            json!({"repository": "main", "schedule": format!("@every {}s", 15 + world.rng.below(30)), "keep": 1});
        if world.rng.percent(70) {
            spec["statefulSet"] = json!("db");
            if world.rng.percent(25) {
                spec["ordinal"] = json!(0);
            }
        } else {
            spec["application"] = json!("ns/default");
        }
        assert!(world.create(BACKUPS, "SetBackup", "often", spec));
    }

    fn install(&mut self) {
        let labels = json!({"app": "db"});
        let size = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let claims = ["data", "wal"].map(|name| json!({"metadata": {"name": name}, "spec": size}));
        let mounts = ["data", "wal"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
        let pod = json!({"automountServiceAccountToken": false, "containers": [{"name": "main", "image": "db:1", "volumeMounts": mounts}]});
        let policy = json!({"whenDeleted": "Delete", "whenScaled": if self.world.rng.percent(30) { "Delete" } else { "Retain" }});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
            "spec": {"replicas": 2, "selector": {"matchLabels": labels}, "persistentVolumeClaimRetentionPolicy": policy,
                "volumeClaimTemplates": claims, "template": {"metadata": {"labels": labels}, "spec": pod}}});
        assert!(self.world.administer(Verb::Create, SETS, set));
    }

    fn act(&mut self, name: &str) {
        let world = &mut self.world;
        if [STATEFUL_SET, POD].iter().all(|kind| world.objects().list(kind, "default").next().is_none()) {
            return self.install();
        }
        let ordinal = world.rng.below(3);
        let mut backup = json!({"statefulSet": "db", "repository": "main"});
        match world.rng.below(200) {
            0 => world.administer(Verb::Delete, &format!("{SETS}/db"), Value::Null),
            1..5 => world.administer(
                Verb::Patch(PatchType::Merge),
                &format!("{SETS}/db"),
                json!({"spec": {"replicas": ordinal + 1}}),
            ),
            5..8 => {
                let to = format!("n{}", world.rng.below(MACHINES as u64));
                world.create(
                    MOVES,
                    "VolumeMove",
                    name,
                    json!({"namespace": "default", "claim": format!("data-db-{ordinal}"), "to": to}),
                )
            }
            8..10 => {
                backup["drill"] = json!({"timeoutSeconds": 1});
                world.create(BACKUPS, "SetBackup", name, backup)
            }
            10 => {
                backup["ordinal"] = json!(0);
                world.create(BACKUPS, "SetBackup", name, backup)
            }
            11..15 => self.restore_oldest().is_some(),
            15..18 => world.create(BACKUPS, "SetBackup", name, backup),
            18..24 => self.delete_single_backup().is_some(),
            24..26 => {
                let spec = json!({"application": format!("pvc/data-db-{ordinal}"), "repository": "main"});
                world.create(BACKUPS, "SetBackup", name, spec)
            }
            _ => false,
        };
    }

    fn accept_new_claims(&mut self) {
        for question in stead_safety::replacements::questions(&self.world.objects(), "default", &self.sightings()) {
            for name in question.claims {
                let path = format!("/api/v1/namespaces/default/persistentvolumeclaims/{name}");
                let patch = json!({"metadata": {"annotations": {MAY_START_EMPTY: "true"}}});
                self.world.administer(Verb::Patch(PatchType::Merge), &path, patch);
            }
        }
    }

    fn sightings(&self) -> Sightings {
        let backups = self.world.repository.committed.values().map(|one| one.backup.clone()).collect();
        Sightings::of_repository("main", Sighting { backups: Some(backups), ..Sighting::default() })
    }

    fn delete_single_backup(&mut self) -> Option<()> {
        let objects = self.world.objects();
        let backup = objects.list(SET_BACKUP, "default").find(|backup| !backup.key.name.starts_with("often"))?;
        self.world.administer(Verb::Delete, &format!("{BACKUPS}/{}", backup.key.name), Value::Null).then_some(())
    }

    fn identity(&self) -> stead_planner::clusters::Identity {
        let namespace = self.world.objects().get(&stead_control::facts::cluster::key()).map(|one| one.value());
        stead_transfer::repository::identity::of(&namespace.unwrap_or_default())
    }

    /// What `stead restore` does to the first replica, at a moment when nothing copies its volumes.
    fn restore_oldest(&mut self) -> Option<()> {
        let objects = self.world.objects();
        let names = ["default/data-db-0", "default/wal-db-0"];
        let live = claims_in(&stead_planner::application::in_namespace(&objects, "default", KINDS));
        let claim = live.get(names[0]).filter(|_| self.world.runner.jobs.is_empty())?;
        let mut points = self.points();
        points.retain(|point| {
            names.iter().all(|name| point.held.contains_key(*name)) && claim.owns(point.saved(names[0]))
        });
        let oldest =
            points.iter().filter(|point| !claim.history.gives_up(point.time)).min_by_key(|point| point.time)?;
        let chosen = plan(&[oldest], &live, &|name| names.contains(&name));
        let history: History = claim.history.clone().with(Restore::new(oldest.time, self.world.now));
        for name in names {
            let data = self.restored(&chosen, name)?.clone();
            let volume = self.volume_of(name);
            for machine in &mut self.world.machines {
                machine.disk().directories.entry(volume.clone()).and_modify(|own| own.clone_from(&data));
            }
            self.given_up.extend(self.rows.insert(volume, data.clone()).into_iter().flatten().skip(data.len()));
            let path = format!("/api/v1/namespaces/default/persistentvolumeclaims/{}", key_of(name).name);
            let patch = json!({"metadata": {"annotations": {RESTORED: history.to_string()}}});
            assert!(self.world.administer(Verb::Patch(PatchType::Merge), &path, patch));
            let cluster = self.identity().id;
            self.world.repository.restores.extend(history.clone().notes(&cluster, name));
        }
        Some(())
    }

    fn pass(&mut self, second: usize) -> Checked {
        self.act(&format!("x{second}"));
        if second.is_multiple_of(ACCEPT_EVERY_SECONDS) {
            self.accept_new_claims();
        }
        for _ in 0..TURNS {
            self.world.advance()?;
            self.write_rows();
        }
        if second.is_multiple_of(CHECK_EVERY_SECONDS) { self.check() } else { Ok(()) }
    }

    fn volume_of(&self, claim: &str) -> String {
        self.world
            .objects()
            .get(&key_of(claim))
            .map(|claim| volume_key(&claim.value()).name.to_string())
            .unwrap_or_default()
    }

    fn write_rows(&mut self) {
        let row = self.world.now.as_millisecond().unsigned_abs();
        for ordinal in 0..3 {
            let volumes = ["data", "wal"].map(|name| self.volume_of(&format!("default/{name}-db-{ordinal}")));
            for machine in &mut self.world.machines {
                let runs = volumes.iter().any(|volume| machine.used_volumes().contains(volume));
                if runs && volumes.iter().all(|volume| machine.pause_of(volume) != Pause::Frozen) {
                    for volume in &volumes {
                        machine.disk().directories.entry(volume.clone()).or_default().push(row);
                        self.rows.entry(volume.clone()).or_default().push(row);
                    }
                }
            }
        }
    }

    fn points(&self) -> Vec<Point> {
        let mut points = Vec::new();
        for one in self.world.repository.committed.values() {
            match self.world.sabotage {
                Some(Sabotage::OnlyClusterBackups) if !one.point.scope.is_cluster() => {}
                Some(Sabotage::IgnoreDrills) => points.push(one.point.clone()),
                _ => points.push(Point { drill: one.backup.drill, ..one.point.clone() }),
            }
        }
        points
    }

    fn check(&mut self) -> Checked {
        let objects = self.world.objects();
        let points = self.points();
        let points = &Vec::from_iter(&points);
        let mut live: Claims = claims_in(&stead_planner::application::in_namespace(&objects, "default", KINDS));
        if self.world.sabotage == Some(Sabotage::EachClaimAlone) {
            live.iter_mut().for_each(|(name, claim)| claim.group.clone_from(name));
        }
        let node_of = |claim: &str| {
            stead_node::node_of_directory(objects.get(&volume_key(&objects.get(&key_of(claim))?.value()))?)
        };
        let ignores_restores = self.world.sabotage == Some(Sabotage::IgnoreRestores);
        let histories = Histories::of(&self.world.repository.restores, &self.identity());
        let of_target = |target: Target| {
            let mut claims = claims_of(points, &target);
            if !ignores_restores {
                histories.add_to(&mut claims);
            }
            plan(points, &claims, &|_| true)
        };
        for claim in stead_safety::assess(&objects, "default", &Default::default(), self.world.now, &|_| None)
            .into_iter()
            .flat_map(|subject| subject.claims)
        {
            let name = &format!("default/{}", claim.name);
            for verdict in claim.verdicts.iter().filter(|verdict| verdict.outcome == Outcome::FromCopy) {
                let chosen = match verdict.hazard {
                    Hazard::LostMachine => plan(points, &live, &|other| node_of(other) == node_of(name)),
                    Hazard::LostSite => of_target(Target::default()),
                    _ => of_target(
                        verdict
                            .command
                            .iter()
                            .find_map(|text| Target::parse(text.split(' ').nth(2)?, "default"))
                            .unwrap_or_default(),
                    ),
                };
                let promised = verdict.as_of.unwrap_or_default().as_millisecond().unsigned_abs();
                self.count_rows(&chosen, name, promised)
                    .map_err(|why| format!("Promised: after {:?}, {name} {why} ({})", verdict.hazard, verdict.why))?;
                self.kept_promises += 1;
            }
            self.check_lost_disk(&plan(points, &live, &|other| other == name), name)?;
        }
        self.check_replacement(&plan(points, &live, &|_| true))?;
        self.check_retention()
    }

    /// Judges by the rows alone whether the first replica has started anew.
    fn check_replacement(&self, chosen: &Plan) -> Checked {
        let name = "default/data-db-0";
        let objects = self.world.objects();
        let Some(claim) = objects.find(CLAIM, "default", "data-db-0") else { return Ok(()) };
        let Some(first_row) = self.rows.get(&self.volume_of(name)).and_then(|rows| rows.first()) else { return Ok(()) };
        let mut saved = self
            .world
            .repository
            .committed
            .values()
            .filter_map(|one| one.members.get(one.saved.volume_of(name)?.member.as_ref()?)?.first());
        if claim.meta.annotation(MAY_START_EMPTY).is_some() || !saved.any(|row| row < first_row) {
            return Ok(());
        }
        if chosen.sources.contains_key(name) && !chosen.replacements.contains(name) {
            return Err(format!("Promised: a restore takes {name} unasked, although that has started anew"));
        }
        let subjects = stead_safety::assess(&objects, "default", &self.sightings(), self.world.now, &|_| None);
        let own = subjects.iter().flat_map(|subject| &subject.claims).filter(|claim| claim.name == "data-db-0");
        match own.flat_map(|claim| &claim.verdicts).find(|verdict| verdict.outcome == Outcome::FromCopy) {
            Some(verdict) => Err(format!("Promised: {name} has started anew, and counts on {}", verdict.why)),
            None => Ok(()),
        }
    }

    fn restored(&self, chosen: &Plan, claim: &str) -> Option<&Data> {
        let backup = &self.world.repository.committed[&chosen.sources.get(claim)?.point.id];
        backup.members.get(backup.saved.volume_of(claim)?.member.as_ref()?)
    }

    fn count_rows(&self, chosen: &Plan, claim: &str, promised: u64) -> Checked {
        let written = self.rows.get(&self.volume_of(claim)).cloned().unwrap_or_default();
        let due = written.partition_point(|row| *row < promised);
        let restored = self.restored(chosen, claim).cloned().unwrap_or_default();
        if !restored.starts_with(&written[..due]) {
            return Err(format!("gets {} rows, and not its first {due}", restored.len()));
        }
        if claim.ends_with("-0") && restored.iter().any(|row| self.given_up.contains(row)) {
            return Err("gets rows that were given up".into());
        }
        let backup = chosen.sources.get(claim).map(|source| &self.world.repository.committed[&source.point.id].backup);
        match backup.filter(|backup| Point::of_listing(backup).has_failed_drill()) {
            Some(backup) => Err(format!("comes from {}, which has failed its drill", backup.name)),
            None => Ok(()),
        }
    }

    fn check_lost_disk(&self, chosen: &Plan, lost: &str) -> Checked {
        let other = lost.replace("wal", "data");
        let has_pod = self.world.objects().find(POD, "default", lost.split_once('-').unwrap_or_default().1).is_some();
        let Some(log) = self.restored(chosen, lost).filter(|_| has_pod) else { return Ok(()) };
        let data = self.restored(chosen, &other).or(self.rows.get(&self.volume_of(&other)));
        if data.is_some_and(|data| data != log) && chosen.sources[lost].doubt.is_none() {
            return Err(format!("OneMoment: after the loss of {lost}, {other} has other rows"));
        }
        Ok(())
    }

    fn check_retention(&mut self) -> Checked {
        let scheduled = self.world.repository.committed.values().filter(|one| one.backup.name.starts_with("often"));
        let saved = scheduled.filter_map(|one| one.point.claims.get("default/data-db-0")?.created).collect();
        if let Some(created) = self.once_saved.difference(&saved).next() {
            return Err(format!("Intact: the last backup of the claim of {created} has expired"));
        }
        self.once_saved = saved;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SABOTAGES: [(Sabotage, &str); 5] = [
        (Sabotage::IgnoreRestores, "were given up"),
        (Sabotage::OnlyClusterBackups, "Promised"),
        (Sabotage::EachClaimAlone, "OneMoment"),
        (Sabotage::IgnoreDrills, "has failed its drill"),
        (Sabotage::ForgetClaims, "Intact"),
    ];

    #[test]
    fn nothing_counts_on_a_backup_while_it_is_pruned() {
        run(471, None, false).unwrap();
    }

    #[test]
    fn each_fault_is_found_when_its_fix_is_taken_out() {
        for (fault, rule) in SABOTAGES {
            let found = (0..20).find_map(|seed| run(seed, Some(fault), false).err());
            assert!(found.as_ref().is_some_and(|why| why.contains(rule)), "{fault:?}: {found:?}");
        }
    }
}
