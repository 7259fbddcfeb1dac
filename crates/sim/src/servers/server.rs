//! What a server does, as `stead_serve::servers` does it: keeps a lease, follows, campaigns, leads, and serves reads.

use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use stead_api::{Key, KindName, Object, Revision};
use stead_kinds::Registry;
use stead_store::{Head, Record, Snapshot, Store};
use stead_store_etcd::election::{self, Term};
use stead_store_etcd::{Codec, Entry, Error, Replica, Writer, base, committed};

use super::Sabotage;
use super::link::Link;

/// So small that most entries and all bases have several parts.
pub const PART_BYTES: usize = 150;
const NAMES: [&str; 4] = ["db-0", "db-1", "db-2", "db-3"];

static REGISTRY: LazyLock<Arc<Registry>> = LazyLock::new(|| Arc::new(Registry::with([])));

struct Plain;

impl Codec for Plain {
    fn encrypt(&self, _: KindName, _: &[u8], _: &[u8]) -> Result<Option<Vec<u8>>, String> {
        Ok(None)
    }

    fn decrypt(&self, _: KindName, _: &[u8], stored: &[u8]) -> Result<Vec<u8>, String> {
        Ok(stored.to_vec())
    }

    fn restore(&self, revision: Revision, records: Vec<Record>) -> Result<(Snapshot, Arc<Registry>), String> {
        let snapshot = stead_store::durable::restore(revision, records.into_iter(), |kind| REGISTRY.fields(kind));
        Ok((snapshot.map_err(|error| error.to_string())?, Arc::clone(&REGISTRY)))
    }
}

/// Starts the server's process with empty memory, after killing the one that runs.
pub fn start(link: &Rc<Link>) {
    let tasks = &link.world.tasks;
    tasks.kill(link.id);
    link.lease.set(None);
    link.published.take();
    tasks.spawn(Some(link.id), keep_lease(Rc::clone(link)));
    tasks.spawn(Some(link.id), play_roles(Rc::clone(link)));
    tasks.spawn(Some(link.id), read(Rc::clone(link)));
}

async fn keep_lease(link: Rc<Link>) {
    loop {
        match link.lease.get() {
            None => link.lease.set(link.call(|etcd, now| etcd.grant(now)).await.ok()),
            Some(lease) if link.call(move |etcd, now| etcd.renew(now, lease)).await == Err(Error::LeaseExpired) => {
                link.lease.set(None)
            }
            Some(_) => {}
        }
        link.sleep(400).await;
    }
}

async fn play_roles(link: Rc<Link>) {
    loop {
        let mut replica = Replica::new(link.published.borrow().clone(), Arc::clone(&REGISTRY));
        let term = loop {
            match follow(&link, &mut replica).await {
                Ok(term) => break term,
                Err(error @ (Error::Corrupt(_) | Error::WentBack)) => {
                    return link.world.ledger.borrow_mut().check(false, "Healthy", || error.to_string());
                }
                Err(_) => link.sleep(100).await,
            }
        };
        link.world.ledger.borrow_mut().outcome.terms += 1;
        lead(&link, term, replica).await;
    }
}

async fn follow(link: &Link, replica: &mut Replica) -> Result<Term, Error> {
    let mut seen = replica.catch_up(link, &Plain).await?;
    loop {
        publish(link, replica.head());
        let ((members, _), own) = (election::members(link).await?, link.id.to_string());
        let is_vacant = members.leader.is_none_or(|leader| leader == own) || link.suspects_leader.take();
        if let Some(lease) = link.lease.get().filter(|_| is_vacant)
            && let Some(term) = election::campaign(link, members.term, own.into(), lease).await?
        {
            replica.catch_up(link, &Plain).await?;
            publish(link, replica.head());
            return Ok(term);
        }
        link.sleep(link.world.below(1_000)).await;
        let (written, revision) = link.call(move |etcd, now| etcd.log_since(now, seen)).await?;
        replica.apply(&Plain, &written)?;
        seen = revision;
    }
}

/// Goes on until a commit shows that the term has ended: the server does not have to notice it any sooner.
async fn lead(link: &Rc<Link>, term: Term, replica: Replica) {
    let world = &link.world;
    let (mut store, mut writer) = (Store::continued(replica.head().clone()), Writer::new(term, replica.revision(), 0));
    loop {
        link.sleep(world.below(1_000)).await;
        let acknowledged = world.ledger.borrow().acknowledged;
        (0..world.below(4)).for_each(|_| write(link, &mut store, term));
        let (events, revision) = (store.take_events(), store.snapshot().revision());
        let Ok(entry) = Entry::of(&Plain, &events, revision, PART_BYTES) else { return };
        while !events.is_empty() || world.sabotage != Some(Sabotage::NoConfirmation) {
            match writer.commit(&**link, &entry).await {
                Ok(()) => break,
                Err(Error::Deposed) => return,
                Err(_) => link.sleep(200).await,
            }
        }
        // Such as "db-0 is gone", on which its replacement is started.
        let how = || format!("a leader answers from revision {revision} after {acknowledged} was acknowledged");
        world.ledger.borrow_mut().check(revision >= acknowledged, "AtMostOne", how);
        world.ledger.borrow_mut().outcome.writes += events.len() as u64;
        publish(link, store.head());
        if !events.is_empty() && world.below(6) == 0 {
            world.tasks.spawn(Some(link.id), replace_base(Rc::clone(link), term, store.snapshot().clone()));
        }
    }
}

/// Creates, changes or deletes a pod.
fn write(link: &Link, store: &mut Store, term: Term) {
    let key = Key::new("pods", "default", NAMES[link.world.below(NAMES.len() as u64) as usize]);
    let is_deleted = store.snapshot().get(&key).is_some() && link.world.below(3) == 0;
    let object = next_version(store, key, term);
    let _ = if is_deleted { store.remove(object) } else { store.put(object) };
}

fn next_version(store: &Store, key: Key, term: Term) -> Object {
    let json = format!(r#"{{"metadata":{{"resourceVersion":"{}","uid":"{term}"}}}}"#, store.next_revision());
    Object::of_json(key, json.into(), &REGISTRY.fields("configmaps")).expect("this is an object")
}

/// Unlike a real server, this may overlap with an earlier attempt. That stands for its transactions which arrive late.
async fn replace_base(link: Rc<Link>, term: Term, snapshot: Snapshot) {
    if base::replace(&*link, &Plain, &snapshot, (term, link.world.below(4) > 0), PART_BYTES).await.is_ok() {
        link.world.ledger.borrow_mut().outcome.bases += 1;
        link.world.etcd.borrow_mut().compact();
    }
}

fn publish(link: &Link, head: &Head) {
    let before = link.published.replace(head.clone()).snapshot.revision();
    if before != head.snapshot.revision() {
        link.world.ledger.borrow_mut().published(before, head);
    }
}

async fn read(link: Rc<Link>) {
    let shown = || link.published.borrow().snapshot.revision();
    loop {
        link.sleep(link.world.below(4_000)).await;
        let acknowledged = link.world.ledger.borrow().acknowledged;
        if link.world.sabotage != Some(Sabotage::NoBarrier) {
            let Ok(revision) = committed(&*link).await else { continue };
            while shown() < revision {
                link.sleep(200).await;
            }
        }
        let mut ledger = link.world.ledger.borrow_mut();
        ledger.check(shown() >= acknowledged, "Fresh", || format!("a read shows {} after {acknowledged}", shown()));
        ledger.outcome.reads += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::task::{Context, Poll, Waker};

    use stead_store_etcd::Etcd;
    use stead_store_etcd::etcd::{Outcome, Txn};

    use super::super::etcd::Members;
    use super::*;

    /// A connection without delays or losses.
    struct Direct(RefCell<Members>);

    impl Etcd for Direct {
        async fn txn(&self, txn: Txn) -> Result<Outcome, Error> {
            self.0.borrow_mut().txn(0, txn)
        }
    }

    fn finish<T>(call: impl Future<Output = T>) -> T {
        match std::pin::pin!(call).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(answer) => answer,
            Poll::Pending => panic!("a direct call does not wait"),
        }
    }

    #[test]
    fn a_commit_to_a_full_etcd_tells_whether_its_entry_is_in_the_log() {
        for (is_crossing_quota, part_bytes, is_replaced, expected) in [
            (true, PART_BYTES, false, Ok(())),
            (true, 10, false, Err(Error::NoSpace)),
            (false, PART_BYTES, false, Err(Error::NoSpace)),
            (false, PART_BYTES, true, Err(Error::Deposed)),
        ] {
            let etcd = Direct(RefCell::new(Members::founded(None)));
            let campaign = |replaced| finish(election::campaign(&etcd, replaced, "a".into(), 0)).unwrap().unwrap();
            let term = campaign(0);
            if is_replaced {
                campaign(term);
            }
            let mut store = Store::continued(Head::default());
            store.put(next_version(&store, Key::new("pods", "default", "db-0"), term));
            let entry = Entry::of(&Plain, &store.take_events(), 1, part_bytes).unwrap();
            etcd.0.borrow_mut().full_until = 1;
            etcd.0.borrow_mut().is_crossing_quota = is_crossing_quota;

            let mut writer = Writer::new(term, 0, 0);
            assert_eq!(finish(writer.commit(&etcd, &entry)), expected);
            assert_eq!(finish(committed(&etcd)), Ok(u64::from(expected.is_ok())));
            if expected == Err(Error::NoSpace) {
                etcd.0.borrow_mut().heal();
                assert_eq!(finish(writer.commit(&etcd, &entry)), Ok(()));
                assert_eq!(finish(committed(&etcd)), Ok(1));
            }
        }
    }
}
