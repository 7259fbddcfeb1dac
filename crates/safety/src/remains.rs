//! Finds what is left of deleted claims, in retained volumes and backups, and says how to get it back.
//!
//! A name can have had several claims. A reinstallation seldom marks one as empty, so Stead cannot tell which of them
//! had the data. It then names a way back to each, and leaves the choice to the owner.

use std::collections::BTreeMap;

use jiff::Timestamp;
use stead_api::Object;
use stead_control::facts::{cluster, volume, volume_start};
use stead_control::names::{DIRECTORY_PROVISIONER, SET_BACKUP, SNAPSHOT_CONTENT, VOLUME};
use stead_control::retained_backup;
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{BackupStatus, RetainedRecord};
use stead_planner::claims::{Claim, SavedClaim, key_of, name_of};
use stead_planner::clusters::Identity;
use stead_planner::history::Histories;
use stead_planner::listing::Backup;
use stead_planner::replacements;
use stead_planner::start::Start;
use stead_planner::target::Target;
use stead_planner::traces::{ArchivedClaim, ArchivedClaims};
use stead_store::Snapshot;
use stead_transfer::repository::identity;

use crate::Sightings;

/// The next advice names the others.
const VOLUMES_NAMED_MAX: usize = 3;
/// Of more earlier claims, the first ones are named, because the others have only what they got after an accident.
const GENERATIONS_NAMED_MAX: usize = 3;
const GENERATIONS_SEARCHED_MAX: usize = 32;

#[derive(Debug)]
pub struct Remains {
    last: Generation,
    /// When the data of each generation has started empty, and what is left from before that. The latest comes first.
    earlier: Vec<(Timestamp, Generation)>,
    /// The last volume of each pod, if that had started empty. It may have writes that no generation has.
    emptied: Vec<Retained>,
}

/// The latest data from before a time.
#[derive(Debug)]
struct Generation {
    /// When the first of the next claims was created.
    end: Timestamp,
    /// Later backups may be from between the deletion and the new claim, and have neither.
    last_backup: Option<SavedClaim>,
    /// The time to go back to. It is later if a scale-down had removed some of the pods.
    latest_backup: Option<Timestamp>,
    /// Where that backup is, if a restore has to be told.
    place: Option<String>,
    /// The last one of each claim, without those that the adoption of another brings along.
    retained: Vec<Retained>,
    is_all_retained: bool,
}

/// The volume of a deleted claim.
#[derive(Clone, Debug)]
struct Retained {
    since: Timestamp,
    created: Option<Timestamp>,
    /// The command that gives it back.
    command: String,
    is_adoptable: bool,
    claim: String,
    /// See [`volume::made_for_claim_at`].
    made_at: Option<Timestamp>,
    start: Start,
}

impl Retained {
    fn of(object: &Object) -> Option<Retained> {
        let value = object.value();
        let name = &object.key.name;
        let is_adoptable = object.meta.annotation("pv.kubernetes.io/provisioned-by") == Some(DIRECTORY_PROVISIONER);
        let command = if is_adoptable {
            format!("`stead volume adopt {name}`")
        } else {
            format!(r#"`kubectl patch pv {name} -p '{{"spec":{{"claimRef":{{"uid":null}}}}}}'`"#)
        };
        Some(Retained {
            since: volume::last_use_of_retained(&value)?,
            created: object.meta.created(),
            command,
            is_adoptable,
            claim: name_of(&volume::claim_of(object)?),
            made_at: volume::made_for_claim_at(&value),
            start: volume_start::of(&value),
        })
    }

    fn has_started_before(&self, time: Timestamp) -> bool {
        self.start.empty_at().is_some_and(|start| start < time)
    }

    /// The time of its release has whole seconds.
    fn was_in_use_at(&self, time: Timestamp) -> bool {
        self.created <= Some(time) && time.as_second() <= self.since.as_second()
    }
}

/// A time for each claim, by `NAMESPACE/NAME`.
type Times = BTreeMap<String, Timestamp>;

/// What may be left of the predecessors of some claims.
struct Search<'a> {
    objects: &'a Snapshot,
    backups: &'a BackupTimes,
    histories: &'a Histories,
    pods: &'a [Vec<&'a str>],
    /// In the order of their release.
    volumes: Vec<Retained>,
}

impl Search<'_> {
    fn created(&self, claim: &str) -> Timestamp {
        self.objects.get(&key_of(claim)).and_then(|claim| claim.meta.created()).unwrap_or(Timestamp::MAX)
    }

    /// Like a restore, this passes over the data that a restore had given up by then.
    fn last_backup(&self, claim: &str, end: Timestamp) -> Option<SavedClaim> {
        let history = self.histories.during(claim, ..end.min(self.created(claim)));
        let emptied = || self.volumes.iter().filter(|one| one.claim == claim && one.start == Start::Emptied);
        let counts = |time| time < end && !history.rejects(time) && !emptied().any(|one| one.was_in_use_at(time));
        self.backups.before(self.objects.get(&key_of(claim))?).find(|saved| counts(saved.time))
    }

    fn last_volume(&self, claim: &str, end: Timestamp) -> Option<&Retained> {
        let mut with_data = self.volumes.iter().filter(|one| one.claim == claim && one.start != Start::Emptied);
        // An adoption may have used old data again since.
        with_data.rfind(|one| one.since <= end && one.made_at < Some(end) || one.has_started_before(end))
    }

    /// A claim without an end has its latest data.
    fn generation_before(&self, ends: &Times) -> Generation {
        let mut generation = Generation {
            end: Timestamp::MAX,
            last_backup: None,
            latest_backup: None,
            place: None,
            retained: Vec::new(),
            is_all_retained: true,
        };
        let mut backups_of_pods = Vec::new();
        // An archive is noted only for its claims with files, but has the others too.
        let mut all_backups = Vec::new();
        for pod in self.pods {
            let mut of_pod: Vec<Retained> = Vec::new();
            let mut backups = Vec::new();
            for &claim in pod {
                let end = ends.get(claim).copied().unwrap_or(Timestamp::MAX);
                generation.end = generation.end.min(end).min(self.created(claim));
                backups.extend(self.last_backup(claim, end));
                match self.last_volume(claim, end) {
                    Some(own) if of_pod.iter().any(|one| volume::is_one_accident(one.since, own.since)) => {}
                    Some(own) => of_pod.push(own.clone()),
                    None => generation.is_all_retained = false,
                }
            }
            generation.retained.extend(of_pod);
            backups_of_pods.extend(backups.iter().min().copied());
            all_backups.append(&mut backups);
        }
        generation.last_backup = backups_of_pods.iter().min().copied();
        let before_end = all_backups.iter().filter(|saved| saved.time < generation.end).max();
        generation.latest_backup = before_end.or(generation.last_backup.as_ref()).map(|saved| saved.time);
        generation.place = generation.latest_backup.and_then(|time| self.backups.places.get(&time).cloned());
        generation
    }

    /// When the data of a generation has started empty, if there is data from before that.
    fn earlier_replacement(&self, claim: &str, generation: &Generation, end: Timestamp) -> Option<Timestamp> {
        let (created, own_start) = if generation.are_volumes_best() {
            let volume = self.last_volume(claim, end)?;
            (volume.created?, volume.start)
        } else {
            let created = self.last_backup(claim, end)?.created?;
            (created, self.backups.start_of(claim, created))
        };
        let history = self.histories.during(claim, created..end.min(self.created(claim)));
        let inherited = history.inheritance(Some(created)).filter(|_| own_start != Start::Settled);
        let empty_at = match inherited.map_or(own_start, |restore| restore.start) {
            Start::Settled => return None,
            Start::EmptyAt(time) => time,
            Start::Emptied => created,
        };
        let has_earlier_data =
            self.last_backup(claim, empty_at).is_some() || self.last_volume(claim, empty_at).is_some();
        (has_earlier_data && empty_at < end).then_some(empty_at)
    }
}

impl Remains {
    /// `pods` has the new claims of each pod, by `NAMESPACE/NAME`.
    pub fn of(objects: &Snapshot, backups: &BackupTimes, histories: &Histories, pods: &[Vec<&str>]) -> Remains {
        let claims = pods.concat();
        let search = Search { objects, backups, histories, pods, volumes: retained_volumes(objects, &claims) };
        let mut ends = Times::new();
        let last = search.generation_before(&ends);
        let mut earlier: Vec<(Timestamp, Generation)> = Vec::new();
        while earlier.len() < GENERATIONS_SEARCHED_MAX {
            let generation = earlier.last().map_or(&last, |(_, generation)| generation);
            let mut replaced = Times::new();
            for &claim in &claims {
                let end = ends.get(claim).copied().unwrap_or(Timestamp::MAX);
                replaced
                    .extend(search.earlier_replacement(claim, generation, end).map(|time| (claim.to_owned(), time)));
            }
            let Some(&time) = replaced.values().min() else { break };
            ends.append(&mut replaced);
            earlier.push((time, search.generation_before(&ends)));
        }
        let mut emptied = Vec::new();
        for pod in pods {
            let last = search.volumes.iter().rfind(|one| pod.contains(&one.claim.as_str()));
            emptied.extend(last.filter(|one| one.start == Start::Emptied).cloned());
        }
        Remains { last, earlier, emptied }
    }

    /// Leaves out what is no older than the data that the claims have got back, and so leads in a circle.
    pub fn without_data_since(mut self, empty_at: Timestamp) -> Remains {
        if self.earlier.is_empty() {
            let count = self.last.retained.len();
            self.last.retained.retain(|one| one.start.may_precede(empty_at));
            self.last.is_all_retained &= self.last.retained.len() == count;
            self.last.last_backup = self.last.last_backup.filter(|saved| saved.time < empty_at);
            self.last.latest_backup = self.last.latest_backup.filter(|time| *time < empty_at);
        }
        self
    }

    /// Whether the retained volumes or a backup have a later state of the data from before `empty_at` than a snapshot.
    pub fn supersede(&self, snapshot: Timestamp, empty_at: Timestamp) -> bool {
        let is_later =
            |one: &Retained| one.start.may_precede(empty_at) && snapshot.as_second() <= one.since.as_second();
        let has_later_volumes = self.last.are_volumes_best() && self.last.retained.iter().all(is_later);
        has_later_volumes || self.last.latest_backup.is_some_and(|time| snapshot <= time && time < empty_at)
    }

    pub fn way_back(&self, application: &Target, has_other_replicas: bool) -> String {
        let mut way_back = self.last.way_back(application, has_other_replicas);
        if let Some((time, _)) = self.earlier.first() {
            way_back = format!(
                "a claim before this one was made anew too, at {time:.0}. If that one had your data, {way_back}"
            );
        }
        let skipped = self.earlier.len().saturating_sub(GENERATIONS_NAMED_MAX);
        for (index, (_, generation)) in self.earlier.iter().enumerate().skip(skipped) {
            let condition = if index == 0 {
                "it had stayed empty".to_owned()
            } else if index == skipped {
                format!("it and the {skipped} before it had stayed empty")
            } else {
                "that one was empty too".to_owned()
            };
            way_back += &format!(". If {condition}, {}", generation.way_back(application, has_other_replicas));
        }
        if !self.emptied.is_empty() {
            let adoptions = adoption_commands(&self.emptied);
            way_back += &format!("; if you need what was written after an earlier accident instead, run {adoptions}");
        }
        // Only the nodes know the directories whose PersistentVolume was deleted.
        way_back + "; `stead volume list` shows all that is left, also orphans and volumes that started empty"
    }
}

impl Generation {
    /// A volume of a claim before the one that was backed up.
    fn outdated(&self) -> Option<&Retained> {
        let saved = self.last_backup?;
        self.retained.iter().find(|one| one.since.as_second() < saved.time.as_second())
    }

    fn are_volumes_best(&self) -> bool {
        self.is_all_retained && self.outdated().is_none()
    }

    fn adoptions(&self) -> String {
        let commands = adoption_commands(&self.retained);
        match self.retained.len() {
            1 => format!("{commands} brings back a retained volume"),
            ..=VOLUMES_NAMED_MAX => format!("{commands} bring back the retained volumes"),
            _ => format!("{commands} bring back the first retained volumes"),
        }
    }

    fn way_back(&self, application: &Target, has_other_replicas: bool) -> String {
        if self.are_volumes_best() {
            return self.adoptions();
        }
        let application = application.arguments();
        let mut way_back = if let Some(time) = self.latest_backup {
            let next_second = Timestamp::from_second(time.as_second() + 1).unwrap_or(time);
            // The next claim may have a backup within that second.
            let end = if time < self.end { next_second.min(self.end) } else { next_second };
            let who = if has_other_replicas { "all replicas" } else { "it" };
            let from = self.place.as_ref().map(|place| format!(" --from {place}")).unwrap_or_default();
            format!("`stead restore {application}{from} --before {end}` takes {who} back to its last backup")
        } else {
            format!("`stead backups {application}` shows whether a backup has that")
        };
        if !self.retained.is_empty() {
            let flaw = match self.outdated() {
                Some(retained) => format!("that data was last used at {}, before the backup", retained.since),
                None => "not all claims have one".into(),
            };
            way_back += &format!(" ({}, but {flaw})", self.adoptions());
        }
        way_back
    }
}

fn adoption_commands(volumes: &[Retained]) -> String {
    let named = &volumes[..volumes.len().min(VOLUMES_NAMED_MAX)];
    let commands = Vec::from_iter(named.iter().map(|one| one.command.as_str())).join(" and ");
    if named.iter().all(|one| one.is_adoptable) {
        return commands;
    }
    format!("{commands} (then delete the new claim and its pod; retain its volume first if you need its writes)")
}

/// The retained volumes of these claims, in the order of their release.
fn retained_volumes(objects: &Snapshot, claims: &[&str]) -> Vec<Retained> {
    let mut retained = Vec::new();
    for object in objects.list(VOLUME, "") {
        if volume::claim_of(object).is_some_and(|claim| claims.contains(&name_of(&claim).as_str())) {
            retained.extend(Retained::of(object));
        }
    }
    retained.sort_by_key(|one| (one.since, one.created));
    retained
}

/// The backups with each claim, by `NAMESPACE/NAME`.
#[derive(Default)]
pub struct BackupTimes {
    times: BTreeMap<String, BTreeMap<Timestamp, SavedClaim>>,
    /// What the SetBackups have recorded, which the listing of a repository does not show.
    starts: BTreeMap<String, BTreeMap<SavedClaim, Start>>,
    /// Where the backups are that only a command has noted.
    places: BTreeMap<Timestamp, String>,
}

impl BackupTimes {
    pub fn of(objects: &Snapshot, namespace: &str, sightings: &Sightings) -> BackupTimes {
        let mut times = BackupTimes::default();
        for backup in objects.list(SET_BACKUP, namespace).filter(|backup| Phase::of(backup) == Phase::Ready) {
            times.add_local(&backup.key.namespace, &BackupStatus::of(backup));
        }
        // Retained backups and those in repositories outlast their namespace.
        for content in objects.list(SNAPSHOT_CONTENT, "") {
            if let Some(record) = content.meta.annotation(retained_backup::RECORD).and_then(RetainedRecord::parse)
                && let Some(namespace) = content.value()["spec"]["volumeSnapshotRef"]["namespace"].as_str()
            {
                times.add_local(namespace, &record.status);
            }
        }
        let own = identity::of(&objects.get(&cluster::key()).map(|one| one.value()).unwrap_or_default());
        let listed =
            Vec::from_iter(sightings.repositories.values().filter_map(|seen| seen.backups.as_deref()).flatten());
        let lineage = own.lineage(&listed);
        for backup in listed.into_iter().filter(|backup| backup.damage.is_none() && lineage.contains(&backup.id)) {
            for (claim, created) in &backup.claims {
                times.add(claim.clone(), SavedClaim { time: backup.time, created: Some(*created) });
            }
        }
        for (claim, namesakes) in &sightings.archived {
            for archived in namesakes {
                times.add_archived(claim, archived);
            }
        }
        for (repository, seen) in &sightings.repositories {
            // An ancestor, or a copy of it or of this cluster, may write on, with the same claims and other data.
            let is_related = |other: &Identity| {
                let is_in_own_line = |id: &String| *id == own.id || own.ancestors.contains(id);
                is_in_own_line(&other.id) || other.ancestors.iter().any(is_in_own_line)
            };
            for backup in seen.backups.iter().flat_map(|all| all.iter()).filter(|one| !is_related(&one.cluster)) {
                times.add_of_other_cluster(repository, backup, &sightings.archived);
            }
        }
        times
    }

    /// It counts for the claims that an archive shows to be this cluster's concern, as after it was set up anew.
    fn add_of_other_cluster(&mut self, repository: &str, backup: &Backup, archived: &ArchivedClaims) {
        if backup.damage.is_some() || backup.cluster.id.is_empty() {
            return;
        }
        for (claim, created) in &backup.claims {
            let is_known = archived.get(claim).is_some_and(|all| all.iter().any(|one| one.created == *created));
            if is_known {
                self.add(claim.clone(), SavedClaim { time: backup.time, created: Some(*created) });
                self.places.insert(backup.time, format!("{repository} --cluster {}", backup.cluster.short_id()));
            }
        }
    }

    /// A backup in a repository may be both noted and listed, and a restore finds the listed one by itself.
    fn add_archived(&mut self, claim: &str, archived: &ArchivedClaim) {
        let saved = SavedClaim { time: archived.time, created: Some(archived.created) };
        let is_as_late = |known: &SavedClaim| known.created == saved.created && known.time >= saved.time;
        if !self.times.get(claim).is_some_and(|times| times.values().any(is_as_late)) {
            self.add(claim.to_owned(), saved);
            self.places.insert(saved.time, archived.place.clone());
        }
    }

    fn add_local(&mut self, namespace: &str, status: &BackupStatus) {
        let Some(time) = status.time() else { return };
        for volume in &status.volumes {
            let claim = format!("{namespace}/{}", volume.claim);
            let saved = SavedClaim { time, created: volume.created };
            if volume.annotations.is_some() {
                self.starts.entry(claim.clone()).or_default().insert(saved, replacements::start_of(volume));
            }
            self.add(claim, saved);
        }
    }

    fn add(&mut self, claim: String, saved: SavedClaim) {
        self.times.entry(claim).or_default().insert(saved.time, saved);
    }

    /// How the data had started that the claim of this name and creation had in its last backup.
    fn start_of(&self, claim: &str, created: Timestamp) -> Start {
        let mut recorded = self.starts.get(claim).into_iter().flatten();
        let last = recorded.rfind(|(saved, _)| saved.created == Some(created));
        last.map_or(Start::EmptyAt(created), |(_, start)| *start)
    }

    /// Whether one has an earlier claim with this name.
    pub fn has_earlier(&self, claim: &Object) -> bool {
        self.before(claim).next().is_some()
    }

    /// Whether one has data that this claim [lacks](Claim::lacks).
    pub fn has_more_than(&self, name: &str, claim: &Claim) -> bool {
        self.times.get(name).is_some_and(|times| times.values().any(|saved| claim.lacks(*saved)))
    }

    /// Those that have an earlier claim with this name, the last one first.
    fn before(&self, claim: &Object) -> impl Iterator<Item = SavedClaim> {
        let created = claim.meta.created();
        let all = self.times.get(&name_of(&claim.key)).into_iter().flat_map(|times| times.values().rev().copied());
        all.filter(move |saved| created.is_some_and(|created| saved.precedes(created)))
    }
}
