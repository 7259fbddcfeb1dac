//! The restore points that the objects of a cluster show. A restore also lists the repositories, and may find more.

use std::collections::BTreeMap;

use jiff::Timestamp;
use stead_api::Object;
use stead_control::facts::backup::EXPIRED;
use stead_control::facts::volume::volume_name;
use stead_control::names::{CLAIM, REPOSITORY, SET_BACKUP, SNAPSHOT, SNAPSHOT_CONTENT, VOLUME};
use stead_kinds::persistentvolume::directory::LAST_BACKUP;
use stead_kinds::persistentvolume::exclusions::Exclusions;
use stead_kinds::stead::repository::BackupRepository;
use stead_kinds::stead::set_backup::{BackupStatus, SetBackup};
use stead_planner::claims::name_of;
use stead_planner::point::{Extent, Form, HOOK_FAILED_AT, Place, Point, RESTORED_FROM};
use stead_store::Snapshot;

use crate::buckets::{Places, Sightings};

pub fn in_namespace(
    objects: &Snapshot,
    namespace: &str,
    places: &Places,
    sightings: &Sightings,
    now: Timestamp,
) -> Vec<Point> {
    let stays = |backup: &Object| !backup.meta.is_deleting() && backup.meta.annotation(EXPIRED).is_none();
    let backups = objects.list(SET_BACKUP, namespace).filter(|backup| stays(backup));
    let mut points: Vec<Point> = backups.filter_map(|backup| of_set(backup, places)).collect();
    for owner in objects.list(SET_BACKUP, namespace) {
        let drill = BackupStatus::of(owner).drill;
        points.iter_mut().for_each(|point| point.add_failure_in(namespace, &drill));
    }
    let content = |name: &str| objects.find(SNAPSHOT_CONTENT, "", name).map(|content| content.value());
    for snapshot in objects.list(SNAPSHOT, namespace).filter_map(|one| Point::of_snapshot(&one.value(), content)) {
        match points.iter_mut().find(|known| known.form != Form::Backup && known.id == snapshot.id) {
            Some(group) => group.held.extend(snapshot.held),
            None => points.push(snapshot),
        }
    }
    points.extend(of_cluster(objects, namespace, places));
    if !places.is_empty() {
        points.extend(of_restores(objects, namespace));
    }
    points.retain_mut(|point| point.place != Place::Unwatched || locate(point, places, sightings));
    points.iter_mut().for_each(|point| point.check_date(now));
    points
}

/// Looks for a backup of which a claim knows only the time. Returns whether some repository may still have it whole.
fn locate(point: &mut Point, places: &Places, sightings: &Sightings) -> bool {
    let listed = sightings.repositories.values().flat_map(|seen| seen.backups.as_deref()).flatten();
    let mut copies = listed.filter(|backup| backup.time.as_second() == point.time.as_second()).peekable();
    if copies.peek().is_some() {
        return copies.any(|backup| backup.damage.is_none());
    }
    if places.values().any(|place| *place == Place::Silent) {
        point.place = Place::Silent;
    }
    sightings.repositories.is_empty() || sightings.repositories.values().any(|seen| seen.backups.is_none())
}

fn of_set(object: &Object, places: &Places) -> Option<Point> {
    let backup = SetBackup::of(object).ok()?;
    let mut point = Point::of_set_backup(&object.key.namespace, &object.key.name, &backup)?;
    if let Some(repository) = &backup.spec.repository {
        point.place = *places.get(repository.as_str())?;
        // The phase follows a moment later.
        point.damage = point.damage.or(backup.status.repository_error);
    }
    Some(point)
}

/// The backups that claims were restored from, and whose SetBackups went with the namespace or the cluster.
fn of_restores(objects: &Snapshot, namespace: &str) -> Vec<Point> {
    let mut points = BTreeMap::<&str, Point>::new();
    for claim in objects.list(CLAIM, namespace) {
        if let Some((name, time)) = claim.meta.annotation(RESTORED_FROM).and_then(|text| text.split_once(' '))
            && let Ok(time) = time.parse()
            && objects.find(SET_BACKUP, namespace, name).is_none()
        {
            let new = || Point { name: name.into(), time, place: Place::Unwatched, ..Point::default() };
            points.entry(name).or_insert_with(new).held.insert(name_of(&claim.key), Extent::Whole);
        }
    }
    points.into_values().collect()
}

/// Each volume records the time of its last backup of the cluster, and each repository that of its schedule's last.
fn of_cluster(objects: &Snapshot, namespace: &str, places: &Places) -> Vec<Point> {
    let mut scheduled = Vec::new();
    let mut are_all_sound = true;
    for object in objects.list(REPOSITORY, "") {
        match (places.get(&*object.key.name), BackupRepository::of(object)) {
            (Some(&place), Ok(BackupRepository { status, .. })) if status.check_error.is_none() => {
                scheduled.extend(status.last_successful_time.map(|time| Point { time, place, ..Point::default() }));
            }
            _ => are_all_sound = false,
        }
    }
    let mut last_ones = BTreeMap::<Timestamp, Point>::new();
    for claim in objects.list(CLAIM, namespace) {
        let volume = volume_name(claim).and_then(|name| objects.find(VOLUME, "", &name));
        let Some(time) = volume.and_then(|volume| volume.meta.annotation(LAST_BACKUP)?.parse().ok()) else { continue };
        let extent = if volume.is_some_and(|volume| volume.meta.annotation(HOOK_FAILED_AT).is_some()) {
            Extent::WithoutHook
        } else if Exclusions::of_claim(claim).is_ok_and(|paths| !paths.is_empty()) {
            Extent::Partial
        } else {
            Extent::Whole
        };
        let last = last_ones.entry(time).or_insert_with(|| Point { time, place: Place::Unwatched, ..Point::default() });
        // A claim that was made anew is in none of the backups before that, and these times have whole seconds.
        let has_claim =
            |point: &Point| point.time == time || point.time < time && Some(point.time) > claim.meta.creation_timestamp;
        for point in scheduled.iter_mut().filter(|point| has_claim(point)).chain([last]) {
            point.held.insert(name_of(&claim.key), extent);
        }
    }
    // The volume does not record the repository, which may be one that fails.
    if are_all_sound {
        scheduled.extend(last_ones.into_values());
    }
    scheduled
}
