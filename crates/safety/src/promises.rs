//! Plans the restore after each loss, and words each claim's part of the plan as a verdict.

use std::collections::{BTreeMap, BTreeSet};

use stead_control::facts::volume::volume_name;
use stead_control::names::{STATEFUL_SET, VOLUME};
use stead_kinds::statefulset::options::{LostVolume, Options};
use stead_planner::claims::{Claim, Claims, key_of};
use stead_planner::plan::{Doubt, Source, after, plan};
use stead_planner::point::{Fate, Loss, Place, Point};
use stead_planner::target::{SET, Target};
use stead_store::Snapshot;

use crate::{Hazard, Outcome, Verdict};

/// By claim. Of those for one hazard, the first counts.
pub type Promises = BTreeMap<String, Vec<Verdict>>;

pub fn of(objects: &Snapshot, points: &[Point], claims: &Claims) -> Promises {
    let mut applications = BTreeMap::<&Target, Claims>::new();
    for (name, claim) in claims {
        applications.entry(&claim.application).or_default().insert(name.clone(), claim.clone());
    }
    let mut promises = Promises::new();
    for (application, claims) in &applications {
        let nodes: BTreeMap<&str, String> =
            claims.keys().map(|claim| (claim.as_str(), node_of(objects, claim).unwrap_or_default())).collect();
        let mut losses = vec![(Loss::Site, None), (Loss::Namespace, None)];
        losses.extend(BTreeSet::from_iter(nodes.values()).into_iter().map(|node| (Loss::Machine, Some(node))));
        for (loss, node) in losses {
            let is_lost = |claim: &str| node.is_none_or(|node| nodes[claim] == *node);
            let is_all_lost = claims.iter().all(|(name, claim)| is_lost(name) || claim.is_spare);
            // An older point that is certain to be left goes before a newer one that may be.
            for (certainty, takes_fragments) in
                [(Fate::Survives, false), (Fate::Survives, true), (Fate::MaySurvive, true)]
            {
                let mut left = after(points, loss, certainty);
                // Without the objects, nobody knows that a scale-down has made one replica the whole set.
                left.retain(|point| takes_fragments || !point.is_fragment || !is_all_lost);
                left.retain(|point| claims.keys().any(|claim| point.held.contains_key(claim)));
                let is_own = |point: &&Point| point.scope == **application;
                if loss == Loss::Machine && left.iter().any(is_own) && restores_itself(objects, application) {
                    left.retain(is_own);
                }
                for (name, mut source) in plan(&left, claims, &is_lost).sources {
                    // If the known backups of all replicas are of no use, a restore may find and prefer an older one.
                    let is_of_all = |point: &&Point| !point.is_fragment && point.held.contains_key(&name);
                    if is_all_lost && source.point.is_fragment && left.iter().any(is_of_all) {
                        source.doubt.get_or_insert(Doubt::LacksReplicas);
                    }
                    if is_lost(&name) {
                        let verdict = verdict(loss, source, &name, &claims[&name]);
                        promises.entry(name).or_default().push(verdict);
                    }
                }
            }
        }
    }
    for verdicts in promises.values_mut() {
        verdicts.sort_by_key(|verdict| verdict.outcome == Outcome::Lost);
    }
    promises
}

fn node_of(objects: &Snapshot, claim: &str) -> Option<String> {
    let volume = objects.find(VOLUME, "", &volume_name(objects.get(&key_of(claim))?)?)?;
    stead_transfer::saved::node_of(&volume.value()).map(str::to_owned)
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
        as_of: Some(point.time).filter(|_| !point.is_misdated && !is_given_up),
        why: doubt.map_or_else(|| format!("{point}{condition}"), |doubt| format!("{point}, {doubt}")),
        command: Some(command),
    }
}
