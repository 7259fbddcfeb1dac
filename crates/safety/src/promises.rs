//! Plans the restore after each loss, and words each claim's part of the plan as a verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::Object;
use stead_control::facts::volume::volume_name;
use stead_control::is_directory;
use stead_control::names::{STATEFUL_SET, VOLUME};
use stead_kinds::statefulset::options::{LostVolume, Options};
use stead_planner::claims::{Claim, Claims, key_of};
use stead_planner::plan::{Doubt, Source, after, plan};
use stead_planner::point::{Fate, Form, Loss, Place, Point};
use stead_planner::target::{SET, Target};
use stead_store::Snapshot;

use crate::{Hazard, Outcome, Verdict};

/// By claim. Of those for one hazard, the first counts.
pub type Promises = BTreeMap<String, Vec<Verdict>>;

pub fn of(objects: &Snapshot, points: &[Point], all: &Claims) -> Promises {
    let mut applications = BTreeMap::<&Target, Claims>::new();
    for (name, claim) in all {
        applications.entry(&claim.application).or_default().insert(name.clone(), claim.clone());
    }
    let mut promises = Promises::new();
    for (application, claims) in &applications {
        let nodes: BTreeMap<&str, String> =
            claims.keys().map(|claim| (claim.as_str(), node_of(objects, claim).unwrap_or_default())).collect();
        // A restore also brings back a deleted workload, with its other claims.
        let had_workload = |point: &Point| {
            !point.scope.is_claim() && !point.scope.is_wide() && claims.keys().any(|name| point.held.contains_key(name))
        };
        let has_workload = !application.is_claim() || points.iter().any(had_workload);
        let mut losses = vec![(Loss::Site, None), (Loss::Namespace, None)];
        losses.extend(BTreeSet::from_iter(nodes.values()).into_iter().map(|node| (Loss::Machine, Some(node))));
        for (loss, node) in losses {
            let is_lost = |claim: &str| node.is_none_or(|node| nodes[claim] == *node);
            let is_all_lost = claims.iter().all(|(name, claim)| is_lost(name) || claim.is_spare);
            let may_be_passed_over =
                |point: &Point| is_all_lost && lacks_claims(objects, point, claims, all, has_workload);
            // An older point that is certain to be taken goes before a newer one that may be.
            for (certainty, takes_parts) in [(Fate::Survives, false), (Fate::Survives, true), (Fate::MaySurvive, true)]
            {
                let mut left = after(points, loss, certainty);
                left.retain(|point| claims.keys().any(|claim| point.held.contains_key(claim)));
                left.retain(|point| takes_parts || !may_be_passed_over(point));
                let is_own = |point: &&Point| point.scope == **application;
                if loss == Loss::Machine && left.iter().any(is_own) && restores_itself(objects, application) {
                    left.retain(is_own);
                }
                for (name, source) in plan(&left, claims, &is_lost).sources {
                    if !is_lost(&name) {
                        continue;
                    }
                    let mut verdict = verdict(loss, source, &name, &claims[&name]);
                    if may_be_passed_over(source.point) && verdict.outcome != Outcome::Lost {
                        verdict.outcome = Outcome::Depends;
                        // Nobody knows the age of that other backup.
                        verdict.as_of = None;
                        verdict.why +=
                            "; it is no backup of the whole application, so a restore may take an older backup";
                    }
                    promises.entry(name).or_default().push(verdict);
                }
            }
        }
    }
    for verdicts in promises.values_mut() {
        verdicts.sort_by_key(|verdict| verdict.outcome == Outcome::Lost);
    }
    promises
}

/// Whether the point lacks a claim of the application that an older backup may have. A repository also has backups that
/// no object shows. Every other flaw for which the planner would prefer one of those is a [`Doubt`] of the source.
fn lacks_claims(objects: &Snapshot, point: &Point, own: &Claims, all: &Claims, has_workload: bool) -> bool {
    // Without the objects, nobody knows that a scale-down has made one replica the whole set.
    if point.is_fragment && point.form == Form::Backup && has_workload {
        return true;
    }
    // The backup's own objects still show a claim that has been deleted since.
    if point.lacking.iter().any(|name| !all.contains_key(name)) {
        return true;
    }
    let can_be_saved = |name: &str| volume_of(objects, name).is_some_and(is_directory);
    own.iter().any(|(name, claim)| !claim.is_spare && point.lacks(name) && can_be_saved(name))
}

fn volume_of<'a>(objects: &'a Snapshot, claim: &str) -> Option<&'a Object> {
    objects.find(VOLUME, "", &volume_name(objects.get(&key_of(claim))?)?).map(Arc::as_ref)
}

fn node_of(objects: &Snapshot, claim: &str) -> Option<String> {
    stead_transfer::saved::node_of(&volume_of(objects, claim)?.value()).map(str::to_owned)
}

/// Its controller acts before any person can, and reads only the set's own backups.
fn restores_itself(objects: &Snapshot, application: &Target) -> bool {
    let set = objects.find(STATEFUL_SET, &application.namespace, &application.name);
    application.kind == SET
        && set.is_some_and(|set| Options::of(&set.view()).lost_volume == LostVolume::RestoreFromBackup)
}

fn verdict(loss: Loss, Source { point, doubt }: Source, name: &str, claim: &Claim) -> Verdict {
    let condition = match (point.place, loss) {
        (Place::Unwatched, _) => ", if it is still in its repository and that survives",
        (Place::Silent, _) => ", but its repository does not answer",
        (Place::Namespace, _) => ", unless the namespace is deleted",
        (_, Loss::Namespace) => "",
        (Place::Bucket, Loss::Site) => ", given a bucket outside this site",
        (Place::NearbyBucket, Loss::Site) => ", but its bucket is in the network of these machines",
        (Place::Bucket | Place::NearbyBucket, _) => " in a bucket",
        _ => ", if its repository is elsewhere",
    };
    let target = if claim.is_spare { Target::claim(name) } else { claim.whole().clone() };
    let (hazard, command) = match loss {
        Loss::Machine => (Hazard::LostMachine, "stead recover".into()),
        Loss::Site => (Hazard::LostSite, "stead recover --from URL --credentials FILE".into()),
        Loss::Namespace => (Hazard::Delete, format!("stead restore {}", target.arguments())),
    };
    let is_certain = doubt.is_none() && point.place.fate(loss) == Fate::Survives;
    // Such a backup may have nothing of today's data, so its age says nothing of the loss.
    let is_given_up = doubt == Some(Doubt::Undone);
    let outcome = match is_certain {
        true => Outcome::FromCopy,
        false if is_given_up => Outcome::Lost,
        false => Outcome::Depends,
    };
    Verdict {
        hazard,
        outcome,
        as_of: (!point.is_misdated && !is_given_up).then_some(point.time),
        why: doubt.map_or_else(|| format!("{point}{condition}"), |doubt| format!("{point}, {doubt}")),
        command: Some(command),
    }
}
