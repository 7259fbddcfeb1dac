//! Asks the owner of an application about the claims that have replaced deleted ones, and may lack their data.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use stead_control::facts::volume;
use stead_control::names::{CLAIM, SNAPSHOT, SNAPSHOT_CONTENT, VOLUME};
use stead_kinds::persistentvolumeclaim::MAY_START_EMPTY;
use stead_kinds::statefulset::EMPTIED;
use stead_planner::application;
use stead_planner::claims::{Claim, Claims, KINDS, claims_in, key_of, name_of};
use stead_planner::history::RESTORED;
use stead_planner::point::Point;
use stead_planner::replacements::{in_question, is_open_alone, may_be_empty_at};
use stead_planner::start::DATA_START;
use stead_planner::target::Target;
use stead_planner::traces::Traces;
use stead_store::Snapshot;

use crate::remains::{BackupTimes, Remains};
use crate::{Outcome, Sightings, Verdict, earlier_snapshots};

/// A message names so many claims, and so does its command.
const CLAIMS_NAMED_MAX: usize = 8;

#[derive(Debug)]
pub struct Question {
    pub application: Target,
    /// Without their namespace.
    pub claims: Vec<String>,
    /// When the first of them was created.
    since: Timestamp,
    /// Whether they have lost their files, and were not deleted.
    pub were_found_empty: bool,
    has_static_volume: bool,
    remains: Remains,
    /// Those that go before the remains.
    snapshots: Vec<Point>,
    has_other_replicas: bool,
    /// Whether each of their pods also has a claim that is not in question.
    has_sound_siblings: bool,
}

impl Question {
    /// What has happened.
    pub fn what(&self) -> String {
        let names = self.named_claims().join(", ");
        let since = self.since;
        match self.claims.len() {
            1 if self.were_found_empty => {
                format!("claim {names} had lost its files at {since:.0}, and its data was made anew")
            }
            _ if self.were_found_empty => {
                format!("claims {names} had lost their files at {since:.0}, and their data was made anew")
            }
            1 => format!("claim {names} was made anew at {since:.0}, and may lack the data of the deleted one"),
            _ => format!("claims {names} were made anew at {since:.0}, and may lack the data of the deleted ones"),
        }
    }

    /// How to get the old data, and how to go on without it.
    pub fn next(&self) -> String {
        let mut way_back = self.remains.way_back(&self.application, self.has_other_replicas);
        if let Some(time) = self.snapshots.iter().map(|point| point.time).min() {
            let commands = earlier_snapshots::commands(&self.snapshots, &self.application).join(" and ");
            way_back =
                format!("the earlier data is in a snapshot of {time:.0}: run {commands}. Apart from that, {way_back}");
        }
        let accept = self.command_to_accept();
        if self.has_static_volume {
            way_back += ". A restore fills a static volume only after you have deleted its claim with the workload, \
                and have moved its files away";
        }
        if self.were_found_empty {
            way_back = format!(
                "if the files still exist, as on a disk that was not mounted, stop the pods, put the files back, start \
                 the pods, and then run `{accept}`; otherwise {way_back}"
            );
        }
        if self.has_sound_siblings {
            way_back =
                format!("{way_back}. Going back can also REPLACE the pod's other claims, which are not in question");
        }
        // The other replicas may have writes that no backup has.
        if self.has_other_replicas {
            format!(
                "if another replica has the data, let that one lead and fill the new claim, then run `{accept}` and \
                 back up; otherwise {way_back}"
            )
        } else if self.has_sound_siblings {
            format!("if the application keeps no data there, run `{accept}` and back up; otherwise {way_back}")
        } else {
            format!("{way_back}; if its data is right, or you meant to start over, run `{accept}` and back up")
        }
    }

    fn command_to_accept(&self) -> String {
        let names = self.named_claims().join(" ");
        format!("kubectl -n {} annotate --overwrite pvc {names} {MAY_START_EMPTY}=true", self.application.namespace)
    }

    fn named_claims(&self) -> &[String] {
        &self.claims[..self.claims.len().min(CLAIMS_NAMED_MAX)]
    }
}

/// The open questions of a namespace, or with "" of all.
pub fn questions(objects: &Snapshot, namespace: &str, sightings: &Sightings) -> Vec<Question> {
    let backup_times = BackupTimes::of(objects, namespace, sightings);
    let traces = traces_in(objects, namespace);
    let mut namespaces = BTreeSet::new();
    // Finding the applications of a namespace costs more than this look at its claims.
    for claim in objects.list(CLAIM, namespace) {
        let has_mark = [EMPTIED, RESTORED, DATA_START].iter().any(|name| claim.meta.annotation(name).is_some());
        let name = name_of(&claim.key);
        let first_trace = traces.first(&name);
        let has_earlier_trace = first_trace.is_some_and(|time| Some(time) < claim.meta.created());
        if !has_mark && !has_earlier_trace && !backup_times.has_earlier(claim) {
            continue;
        }
        let alone = Claim { first_trace, ..Claim::alone(&claim.value()) };
        if is_open_alone(&alone, || backup_times.has_more_than(&name, &alone)) {
            namespaces.insert(&*claim.key.namespace);
        }
    }
    let mut all = Vec::new();
    for namespace in namespaces {
        let mut claims = claims_in(&application::in_namespace(objects, namespace, KINDS));
        traces.add_to(&mut claims);
        let mut by_application: BTreeMap<&Target, Vec<&str>> = BTreeMap::new();
        for name in in_question(&claims, &|name| backup_times.has_more_than(name, &claims[name])) {
            by_application.entry(claims[name].whole()).or_default().push(name);
        }
        for (application, names) in by_application {
            let empty_at = names.iter().map(|name| inherited_start(&claims[*name]).unwrap_or(Timestamp::MAX)).max();
            let empty_at = empty_at.unwrap_or(Timestamp::MAX);
            let remains = Remains::of(objects, &backup_times, &sightings.histories, &by_pod(&claims, &names))
                .without_data_since(empty_at);
            let mut snapshots = Vec::new();
            for &name in names.iter().take(CLAIMS_NAMED_MAX) {
                snapshots.extend(earlier_snapshots::latest(objects, name, &claims[name]));
            }
            snapshots.retain(|point| !remains.supersede(point.time, empty_at));
            all.push(Question {
                application: application.clone(),
                claims: names.iter().map(|name| key_of(name).name.to_string()).collect(),
                since: names.iter().filter_map(|name| claims[*name].created).min().unwrap_or_default(),
                were_found_empty: names.iter().all(|name| claims[*name].was_found_empty),
                has_static_volume: names.iter().any(|name| has_static_volume(objects, name)),
                remains,
                snapshots,
                has_other_replicas: has_other_replicas(&claims, application, &names),
                has_sound_siblings: has_sound_siblings(&claims, &names),
            });
        }
    }
    all
}

fn has_static_volume(objects: &Snapshot, claim: &str) -> bool {
    let claim = objects.get(&key_of(claim)).map(|claim| claim.value()).unwrap_or_default();
    let Some(found) = objects.find(VOLUME, "", claim["spec"]["volumeName"].as_str().unwrap_or_default()) else {
        return false;
    };
    let spec = &found.value()["spec"];
    !stead_control::is_directory(found) && (spec["hostPath"].is_object() || spec["local"].is_object())
}

/// When the data that a claim has got from an earlier one had started empty.
fn inherited_start(claim: &Claim) -> Option<Timestamp> {
    claim.start().empty_at().filter(|time| Some(*time) != claim.created)
}

/// An orphan has no time, so the binder of claims looks for those when it gives a claim an empty volume.
fn traces_in(objects: &Snapshot, namespace: &str) -> Traces {
    let mut traces = Traces::default();
    for object in objects.list(VOLUME, "").filter(|object| !volume::is_bound(object)) {
        if let Some((claim, time)) = volume::trace_of(&object.value()) {
            traces.add(claim, time);
        }
    }
    let content = |name: &str| objects.find(SNAPSHOT_CONTENT, "", name).map(|content| content.value());
    traces.add_snapshots(objects.list(SNAPSHOT, namespace).filter_map(|one| Point::of_snapshot(&one.value(), content)));
    traces
}

pub(crate) fn doubt_empty_backups(promises: &mut [Verdict], claim: &Claim, is_open: bool) {
    for promise in promises {
        if promise.as_of.is_some_and(|time| may_be_empty_at(time, claim, is_open)) {
            promise.outcome = Outcome::Depends;
            let is_of_earlier_claim = promise.as_of < claim.created;
            // The age of such a backup says nothing of the loss.
            promise.as_of = None;
            promise.why += if is_of_earlier_claim {
                "; it may lack data, because the claim was made anew since"
            } else {
                "; it may be empty, because the claim was made anew"
            };
        }
    }
}

fn by_pod<'a>(claims: &Claims, names: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for name in names {
        groups.entry(&claims[*name].group).or_default().push(name);
    }
    groups.into_values().collect()
}

fn has_other_replicas(claims: &Claims, application: &Target, in_question: &[&str]) -> bool {
    let groups = BTreeSet::from_iter(in_question.iter().map(|name| &claims[*name].group));
    claims.values().any(|claim| claim.whole() == application && !claim.is_spare && !groups.contains(&claim.group))
}

fn has_sound_siblings(claims: &Claims, in_question: &[&str]) -> bool {
    let sound = claims.iter().filter(|(name, claim)| !claim.is_spare && !in_question.contains(&name.as_str()));
    let groups = BTreeSet::from_iter(sound.map(|(_, claim)| &claim.group));
    in_question.iter().all(|name| groups.contains(&claims[*name].group))
}
