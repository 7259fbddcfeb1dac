//! Finds the snapshots that have the data which a claim lacks: those of its predecessors, and the undo of a restore.

use std::collections::BTreeSet;

use jiff::Timestamp;
use stead_control::names::{SNAPSHOT, SNAPSHOT_CONTENT};
use stead_planner::claims::{Claim, key_of};
use stead_planner::point::{Form, Point};
use stead_planner::start::Start;
use stead_planner::target::Target;
use stead_store::Snapshot;

/// The latest such snapshot of a claim.
pub fn latest(objects: &Snapshot, name: &str, claim: &Claim) -> Option<Point> {
    let empty_at = claim.start().empty_at().or(claim.created)?;
    let content = |name: &str| objects.find(SNAPSHOT_CONTENT, "", name).map(|content| content.value());
    let mut found = Vec::new();
    for snapshot in objects.list(SNAPSHOT, &key_of(name).namespace) {
        let value = snapshot.value();
        let Some(point) = Point::of_snapshot(&value, content) else { continue };
        let bound = value["status"]["boundVolumeSnapshotContentName"].as_str().and_then(content);
        let start = bound.as_ref().and_then(Start::noted_on);
        if point.held.contains_key(name) && point.any_damage().is_none() && has_earlier_data(&point, start, empty_at) {
            found.push(point);
        }
    }
    found.into_iter().max_by_key(|point| point.time)
}

fn has_earlier_data(point: &Point, start: Option<Start>, empty_at: Timestamp) -> bool {
    if point.form != Form::Undo {
        return point.time < empty_at && start != Some(Start::Emptied);
    }
    // An older undo has what its owner had given up before the accident.
    empty_at < point.time && start.is_some_and(|start| start.may_precede(empty_at))
}

/// The commands that restore them.
pub fn commands(snapshots: &[Point], application: &Target) -> Vec<String> {
    let mut commands = BTreeSet::new();
    for point in snapshots {
        let target = if point.form == Form::Undo { application } else { &point.scope };
        commands.insert(format!("`stead restore {} --backup {}`", target.arguments(), point.name));
    }
    commands.into_iter().collect()
}
