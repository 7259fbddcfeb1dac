//! The store's invariants on worked examples and against a plain map.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use stead_api::object::Fields;
use stead_api::{Key, KindName, Object};
use stead_json::json;

use crate::durable::{Record, key_bytes, key_of_bytes, restore};
use crate::history::{AGED_PER_KIND_MAX, Change, KEPT_FOR, RECENT_MAX};
use crate::{Head, Snapshot, Store};

const FIELDS: Fields =
    Fields { selectable: &["spec.nodeName"], indexed: &["spec.nodeName"], labels_indexed: true, ..Fields::NONE };

fn pod(store: &Store, name: &str, node: &str, owner: &str) -> Object {
    let mut value = json!({"metadata": {"name": name, "namespace": "d", "labels": {"app": name},
        "resourceVersion": store.next_revision().to_string()}, "spec": {"nodeName": node}});
    if !owner.is_empty() {
        value["metadata"]["ownerReferences"] = json!([{"apiVersion": "v1", "kind": "X", "name": "x", "uid": owner}]);
    }
    Object::of_value(Key::new("pods", "d", name), &value, &FIELDS).unwrap()
}

fn put(store: &mut Store, name: &str, node: &str, owner: &str) {
    let object = pod(store, name, node, owner);
    store.put(object);
}

fn remove(store: &mut Store, name: &str) {
    let object = pod(store, name, "", "");
    store.remove(object);
}

fn names<'a>(objects: impl Iterator<Item = &'a std::sync::Arc<Object>>) -> Vec<String> {
    objects.map(|o| o.key.name.to_string()).collect()
}

#[test]
fn five_writes_a_watch_and_the_past() {
    let mut store = Store::default();
    put(&mut store, "a", "", "o1");
    put(&mut store, "b", "n1", "o1");
    let early = store.head().clone();
    put(&mut store, "a", "n1", "o2");
    remove(&mut store, "b");
    put(&mut store, "c", "", "");

    let head = store.head();
    let seen: Vec<_> = head.history.since("pods", 1).unwrap().map(|e| (e.revision(), e.change())).collect();
    assert_eq!(seen, [(2, Change::Added), (3, Change::Modified), (4, Change::Deleted), (5, Change::Added)]);
    assert_eq!(names(head.snapshot.list("pods", "")), ["a", "c"]);
    assert_eq!(names(head.snapshot.indexed("pods", "spec.nodeName=n1")), ["a"]);
    assert_eq!(names(head.snapshot.indexed("pods", "label:app=b")), [""; 0]);
    assert_eq!((names(head.snapshot.owned("o1")), names(head.snapshot.owned("o2"))), (vec![], vec!["a".into()]));
    assert_eq!(head.snapshot.count("pods"), 2);

    let then = head.list_at("pods", "", None, 2).unwrap().map(|then| then.object());
    assert_eq!(
        then.map(|o| (o.key.name.to_string(), o.revision())).collect::<Vec<_>>(),
        [("a".into(), 1), ("b".into(), 2)]
    );
    assert_eq!(names(early.snapshot.list("pods", "d")), ["a", "b"], "a held snapshot does not move");
}

#[test]
fn lists_begin_and_end_with_their_namespace_wherever_they_are_told_to_go_on() {
    let mut store = Store::default();
    let spaces = ["a", "a-b", "a0", "b"];
    for (kind, space) in
        [("nodes", ""), ("pods", "a"), ("pods", "a-b"), ("pods", "a0"), ("pods", "b"), ("services", "a")]
    {
        for name in ["x", "y"] {
            let value = json!({"metadata": {"name": name, "resourceVersion": store.next_revision().to_string()}});
            store.put(Object::of_value(Key::new(kind, space, name), &value, &Fields::default()).unwrap());
        }
    }
    let snapshot = store.snapshot();
    assert_eq!(snapshot.list("pods", "").count(), 8);
    for space in spaces {
        let keys = |after: Option<&Key>| -> Vec<String> {
            snapshot.list_after("pods", space, after).map(|o| format!("{}/{}", o.key.namespace, o.key.name)).collect()
        };
        assert_eq!(keys(None), [format!("{space}/x"), format!("{space}/y")]);
        assert_eq!(keys(Some(&Key::new("pods", space, "x"))), [format!("{space}/y")]);
        assert_eq!(keys(Some(&Key::new("pods", "zz", "x"))), [""; 0]);
        assert_eq!(keys(Some(&Key::new("pods", "", "x"))).len(), 2, "nothing of another namespace");
    }
}

#[test]
fn a_reader_goes_on_from_any_place() {
    let mut store = Store::default();
    for i in 0..300 {
        put(&mut store, &format!("p{}", i % 7), "", "");
    }
    for after in 0..=300 {
        let seen: Vec<_> = store.head().history.since("pods", after).unwrap().map(|e| e.revision()).collect();
        assert_eq!(seen, (after + 1..=300).collect::<Vec<_>>());
    }
}

fn chance(state: &mut u64) -> u64 {
    *state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
    *state >> 33
}

fn kept(store: &Store, kind: KindName) -> usize {
    let history = &store.head().history;
    history.since(kind, history.oldest(kind)).unwrap().count()
}

/// Sixteen kilobytes that are like no other.
fn put_large(store: &mut Store, random: &mut u64) {
    let text: String = (0..1 << 14).map(|_| char::from(b'0' + (chance(random) >> 20) as u8 % 64)).collect();
    let value = json!({"metadata": {"name": "big", "resourceVersion": store.next_revision().to_string()}, "data": {"text": text}});
    store.put(Object::of_value(Key::new("configmaps", "d", "big"), &value, &FIELDS).unwrap());
}

#[test]
fn bounded_the_history_of_large_objects_is_short_and_costs_other_kinds_nothing() {
    let mut store = Store::default();
    store.keep_history_bytes(640 << 10);
    put(&mut store, "a", "", "");
    put(&mut store, "b", "", "");
    for _ in 0..60 {
        put_large(&mut store, &mut 7);
    }
    assert_eq!((kept(&store, "configmaps"), kept(&store, "pods")), (60, 2), "the same text again takes nothing");
    let mut random = 7;
    for _ in 0..60 {
        put_large(&mut store, &mut random);
    }
    assert!(store.head().history.bytes() <= 640 << 10);
    let large = kept(&store, "configmaps");
    assert!((20..40).contains(&large), "{large} of sixteen kilobytes each");
    assert_eq!(kept(&store, "pods"), 2);
}

#[test]
fn reliable_what_is_younger_than_five_minutes_is_kept_whatever_is_written() {
    let mut store = Store::default();
    // Enough for five minutes, and not for ten.
    let most = 8 << 20;
    store.keep_history_bytes(most);
    let mut now = Timestamp::UNIX_EPOCH;
    let mut random = 7;
    let mut begun = Vec::new();
    for second in 0..600 {
        now += SignedDuration::from_secs(1);
        store.pass(now);
        begun.push(store.snapshot().revision());
        for _ in 0..10 {
            put(&mut store, &format!("p{}", chance(&mut random) % 500), "n", "o");
        }
        if second % 2 == 0 {
            put_large(&mut store, &mut random);
        }
        let five_minutes_ago = begun.len().saturating_sub(KEPT_FOR.as_secs() as usize + 1);
        for kind in ["pods", "configmaps"] {
            assert!(store.head().history.oldest(kind) <= begun[five_minutes_ago], "{kind} after {second} seconds");
        }
    }
    let head = store.head();
    assert!(head.history.bytes() < most * 3 / 4, "{}", head.history.bytes());
    let error = head.history.since("configmaps", 9).err().expect("nobody needs it any more");
    assert_eq!((error.asked, error.oldest), (9, head.history.oldest("configmaps")));
    assert_eq!(head.history.since("nodes", 0).unwrap().count(), 0);
}

#[test]
fn a_list_can_be_continued_for_five_minutes_and_a_watch_for_longer() {
    let mut store = Store::default();
    put(&mut store, "a", "", "");
    let page = store.snapshot().revision();
    let mut now = Timestamp::from_second(1_000_000).unwrap();
    store.pass(now);
    put(&mut store, "b", "", "");
    let mut minutes = |store: &mut Store, count: i64| {
        for _ in 0..count * 6 {
            now += SignedDuration::from_secs(10);
            store.pass(now);
        }
    };
    minutes(&mut store, 5);
    assert_eq!(store.head().list_at("pods", "d", None, page).unwrap().count(), 1);
    minutes(&mut store, 1);
    let error = store.head().list_at("pods", "d", None, page).err().expect("it has aged");
    assert_eq!((error.asked, error.oldest), (page, store.snapshot().revision()));
    assert_eq!(store.head().history.since("pods", page).unwrap().count(), 1);
}

#[test]
fn the_history_of_an_idle_cluster_stops_growing() {
    let mut store = Store::default();
    let mut bytes = Vec::new();
    for renewal in 0..4 * AGED_PER_KIND_MAX {
        store.pass(Timestamp::from_second(10 * renewal as i64).unwrap());
        put(&mut store, "lease", "", "");
        bytes.push(store.head().history.bytes());
    }
    let kept = store.snapshot().revision() - store.head().history.oldest("pods");
    assert_eq!(kept, AGED_PER_KIND_MAX as u64 + 1);
    assert!(bytes[bytes.len() - 1] < bytes[bytes.len() / 2] * 11 / 10);
}

#[test]
fn shrinking_frees_memory_in_steps_and_changes_no_event() {
    let mut store = Store::default();
    for phase in ["Pending", "Running"] {
        (0..200).for_each(|number| drop(store.put(real_pod(&store, number, phase))));
        remove(&mut store, "web-00007");
        let before = store.head().clone();
        let events = |head: &Head| -> Vec<_> {
            let all = head.history.since("pods", 0).unwrap();
            all.map(|event| {
                let node = event.object.field("spec.nodeName").map(str::to_owned);
                (event.frame(), node, event.old.as_ref().map(|old| old.json.bytes()))
            })
            .collect()
        };
        let steps = (0..100).take_while(|_| store.shrink()).count();
        assert!((2..100).contains(&steps), "{steps}");
        assert!(store.head().history.bytes() * 4 < before.history.bytes());
        assert_eq!(events(store.head()), events(&before));
    }
}

/// A pod as a Deployment's are, some four kilobytes long.
fn real_pod(store: &Store, number: usize, phase: &str) -> Object {
    let field = |n| (format!("f:field-{n}"), json!({".": {}, "f:value": {}}));
    let fields: stead_json::Map = (0..40).map(field).collect();
    let value = json!({"metadata": {"name": format!("web-{number:05}"), "namespace": "d",
        "uid": format!("{:032x}", number as u128 * 0x9e37_79b9_7f4a_7c15_1234_5678), "labels": {"app": "web"},
        "resourceVersion": store.next_revision().to_string(), "managedFields": [{"fieldsV1": fields}]},
        "spec": {"nodeName": format!("n{}", number % 100)}, "status": {"phase": phase}});
    Object::of_value(Key::new("pods", "d", &format!("web-{number:05}")), &value, &FIELDS).unwrap()
}

#[test]
fn an_event_of_the_past_takes_a_part_of_its_objects_json() {
    let mut store = Store::default();
    let (mut held, count) = (Vec::new(), RECENT_MAX);
    for phase in ["Pending", "Running", "Unknown", "Succeeded"] {
        for number in 0..count {
            let pod = real_pod(&store, number, phase);
            store.put(pod);
        }
        held.push(store.head().history.bytes());
    }
    let json = store.snapshot().all().map(|object| object.json.len()).sum::<usize>() / count;
    // In the last round, each event that is packed shares its old version with the event before it.
    let event = (held[3] - held[2]) / count;
    assert!(json > 1_000 && event * 3 < json, "{event} bytes for an event of a pod that has {json}");
    assert_eq!(store.head().history.since("pods", 0).unwrap().count(), 4 * count);
}

#[test]
fn paged_the_past_is_what_it_was() {
    let mut store = Store::default();
    store.keep_history(600);
    let (mut random, mut then) = (7, Vec::new());
    for round in 0..1_200 {
        then.push(store.head().clone());
        let name = format!("p{}", chance(&mut random) % 60);
        match chance(&mut random) % 4 {
            0 if store.snapshot().find("pods", "d", &name).is_some() => remove(&mut store, &name),
            n => put(&mut store, &name, ["", "n1", "n2"][n as usize % 3], ""),
        }
        if round % 400 != 399 {
            continue;
        }
        let head = store.head();
        let oldest = head.history.oldest("pods") as usize;
        assert!(oldest == 0 || head.list_at("pods", "", None, oldest as u64 - 1).is_err());
        for revision in (oldest..then.len()).step_by(37) {
            let (was, after) = (&then[revision], Key::new("pods", "d", "p3"));
            for after in [None, Some(&after)] {
                let was: Vec<_> =
                    was.snapshot.list_after("pods", "d", after).map(|o| (o.key.clone(), o.json.bytes())).collect();
                let is = head.list_at("pods", "d", after, revision as u64).unwrap().map(|then| then.object());
                assert_eq!(is.map(|o| (o.key.clone(), o.json.bytes())).collect::<Vec<_>>(), was, "at {revision}");
            }
            assert_eq!(head.list_at("pods", "e", None, revision as u64).unwrap().count(), 0);
        }
        // What a watch is told is the same before and after its events were packed.
        let told = |head: &Head, from| -> Vec<_> {
            let events = head.history.since("pods", from).unwrap().take(100);
            events.map(|event| (event.frame(), event.old.as_ref().map(|old| old.json.bytes()))).collect()
        };
        let early = then[then.len().saturating_sub(100).max(oldest)].snapshot.revision();
        if let Some(late) = then.iter().rev().find(|head| head.snapshot.revision() == early + 100) {
            assert_eq!(told(late, early), told(head, early));
        }
    }
    const { assert!(RECENT_MAX > 300, "half of what is kept here is packed") };
}

#[test]
fn fold_restoring_gives_the_same_snapshot() {
    let mut store = Store::default();
    let mut disk: BTreeMap<Vec<u8>, Record> = BTreeMap::new();
    let mut random = 7u64;
    for _ in 0..2_000 {
        random = random.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        let name = format!("p{}", (random >> 33) % 40);
        match (random >> 20) % 4 {
            0 if store.snapshot().find("pods", "d", &name).is_some() => remove(&mut store, &name),
            n => put(&mut store, &name, ["", "n1", "n2"][n as usize % 3], ["", "o1"][n as usize % 2]),
        }
        for (key, json) in store.take_writes() {
            let json = json.map(|json| json.bytes());
            match json {
                Some(json) => drop(disk.insert(key_bytes(&key), Record { key, json })),
                None => drop(disk.remove(&key_bytes(&key))),
            }
        }
    }
    let revision = store.snapshot().revision();
    let read = || -> Snapshot { restore(revision, disk.values().cloned(), |_| FIELDS).unwrap() };
    assert!(read() == *store.snapshot());
    assert!(read() == read());
    assert!(restore(revision - 2_000, disk.values().cloned(), |_| FIELDS).is_err());
}

#[test]
fn keys_survive_their_bytes_and_rubbish_is_refused() {
    let key = Key::new("statefulsets.apps", "", "web");
    assert_eq!(key_of_bytes(&key_bytes(&key)).unwrap(), key);
    for rubbish in [&b"a"[..], b"a\0b", b"a\0b\0c\0d", b"\0\0\0", b"\xff\0b\0c"] {
        assert!(key_of_bytes(rubbish).is_err());
    }
}
