//! While the plane counts the objects of a large cluster after a start, a second thread decodes those that come next.
//!
//! Decoding is half of that work. The thread only fills a cache: the plane never waits for it, and decodes what it has not reached.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, Sender, channel};

use stead_api::Key;
use stead_control::Plane;
use stead_store::Snapshot;

/// Fewer pods are counted in a tenth of a second.
const PODS_MIN: usize = 4096;
/// How far ahead of the plane the thread begins: the plane may be at the nearer objects already.
const LEAD: usize = 128;
/// How many objects it decodes from there. Their decoded forms have to fit into the cache.
const WINDOW: usize = 512;
/// After so many it checks where the plane is.
const AT_ONCE: usize = 32;

pub struct ReadAhead(Option<Sender<Key>>);

impl ReadAhead {
    pub fn start(plane: &Plane) -> ReadAhead {
        let snapshot = plane.head().store.snapshot;
        if snapshot.count("pods") < PODS_MIN {
            return ReadAhead(None);
        }
        let (sender, positions) = channel();
        let thread = std::thread::Builder::new().name("read-ahead".into());
        ReadAhead(thread.spawn(move || decode(&snapshot, &positions)).ok().map(|_| sender))
    }

    /// Tells the thread how far the plane is, and ends it once everything is counted.
    pub fn follow(&mut self, plane: &Plane) {
        self.0.take_if(|_| !plane.is_starting());
        if let Some((sender, key)) = self.0.as_ref().zip(plane.counted_up_to()) {
            let _ = sender.send(key.clone());
        }
    }
}

fn decode(snapshot: &Snapshot, positions: &Receiver<Key>) {
    let _cache = stead_allocator::BlockCache::for_this_thread();
    let mut decoded_up_to = None;
    // Freeing memory takes several times as long on another thread, so this one frees the forms that the plane has passed.
    let mut held = VecDeque::new();
    for mut position in positions {
        loop {
            position = positions.try_iter().last().unwrap_or(position);
            let window = snapshot.all_after(Some(&position)).skip(LEAD).take(WINDOW);
            let next = window.skip_while(|object| Some(&object.key) <= decoded_up_to.as_ref()).take(AT_ONCE);
            let next: Vec<_> = next.collect();
            for object in &next {
                if held.front().is_some_and(|(key, _)| *key <= &position) {
                    held.pop_front();
                }
                held.push_back((&object.key, object.view_ahead()));
            }
            let Some(last) = next.last() else { break };
            decoded_up_to = Some(last.key.clone());
        }
    }
}
