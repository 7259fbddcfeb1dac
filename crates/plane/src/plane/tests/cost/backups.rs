//! StatefulSets with many backups.

use stead_control::controllers::workloads::statefulset::seed;
use stead_control::controllers::workloads::statefulset::set::Set;
use stead_control::names::SET_BACKUP;

use super::*;

const BACKUPS: &str = "/apis/stead.local/v1/namespaces/big/setbackups";

/// A schedule that has made this many complete backups of `web`. Their start times are in the opposite order of their
/// names.
fn with_backups(count: usize) -> World {
    with_backups_of_age(count, |n| n)
}

fn with_backups_of_age(count: usize, seconds_ago: impl Fn(usize) -> usize) -> World {
    let mut world = World::with([]);
    let spec = json!({"statefulSet": "web", "schedule": "@yearly", "keep": count});
    world.reads(vec![(Verb::Create, BACKUPS.into(), json!({"metadata": {"name": "daily"}, "spec": spec}))]);
    world.plane.set_slice(0);
    let requests = (0..count).flat_map(|n| make(&format!("daily-{n:04}"), ready(seconds_ago(n), "data")));
    let requests = requests.map(|(verb, path, body)| (1, admin_request(verb, &path, body)));
    world.plane.step(world.now, requests.collect()).synced();
    world.plane.set_slice(SLICE);
    world.reads(Vec::new());
    world
}

fn ready(seconds_ago: usize, template: &str) -> Value {
    json!({"phase": "Ready", "startTime": facts::time(facts::after(Timestamp::UNIX_EPOCH, 9000 - seconds_ago as i64)),
        "volumes": [{"template": template, "ordinal": 0, "claim": format!("{template}-web-0"),
            "size": seconds_ago.to_string()}]})
}

fn make(name: &str, status: Value) -> Vec<(Verb, String, Value)> {
    let metadata = json!({"name": name, "annotations": {"stead.local/schedule": "daily"}});
    vec![
        (Verb::Create, BACKUPS.into(), json!({"metadata": metadata, "spec": {"statefulSet": "web"}})),
        (PATCH, format!("{BACKUPS}/{name}/status"), json!({"status": status})),
    ]
}

fn names(world: &World) -> Vec<&str> {
    world.snapshot().list(SET_BACKUP, "big").map(|backup| &*backup.key.name).collect()
}

#[test]
fn a_schedule_reads_only_the_backups_that_it_deletes() {
    is_constant(|count| {
        let mut world = with_backups(count);
        let failed = world.reads(["daily-a", "daily-b"].map(|name| make(name, json!({"phase": "Failed"}))).concat());
        assert_eq!((names(&world)[1], names(&world)[count + 1]), ("daily-0000", "daily-b"));
        let complete = world.reads(make("daily-c", ready(0, "data")));
        assert_eq!((names(&world)[1], names(&world).len()), ("daily-0001", count + 2));
        [failed, complete]
    });
}

#[test]
fn a_schedule_that_keeps_fewer_backups_deletes_the_oldest_in_parts() {
    is_sliced(|count| {
        // Retention keeps a backup that is dated after the last one.
        let mut world = with_backups_of_age(count, |n| count - n);
        let reads = world.reads(vec![(PATCH, format!("{BACKUPS}/daily"), json!({"spec": {"keep": 1}}))]);
        assert_eq!(names(&world), ["daily", &format!("daily-{:04}", count - 1)]);
        [reads]
    });
}

#[test]
fn a_lost_volume_is_replaced_from_the_newest_backup_that_has_it_without_reading_the_others() {
    is_constant(|count| {
        let (mut world, mut set) = (with_backups(count), web(0));
        set["metadata"] = json!({"name": "web", "annotations": {"stead.local/lost-volume": "RestoreFromBackup"}});
        world.reads(vec![
            (Verb::Create, format!("{APPS}/statefulsets"), set),
            (PATCH, format!("{BACKUPS}/daily-0000/status"), json!({"status": ready(0, "logs")})),
            (PATCH, format!("{BACKUPS}/daily-0001/status"), json!({"status": {"phase": "Failed"}})),
        ]);
        let set = Set::of(world.plane.view(), world.snapshot().find(STATEFUL_SET, "big", "web").unwrap());
        read_count::take();
        let seeds = seed::replacement(&set, 0, &mut Plan::none()).unwrap();
        assert!(matches!(&seeds[0], seed::Seed::Restore { volume, .. } if volume.size == "2"));
        assert!(seed::replacement(&set, 1, &mut Plan::none()).is_none());
        let all = read_count::take() as u64;
        [Reads { all, at_once: all }]
    });
}
