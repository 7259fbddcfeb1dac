//! Commits batches, then publishes their heads and sends their replies.
//!
//! Guarantees (Durable): batches reach the disk one at a time and in order, because there is one `Journal`, and whoever commits owns it. While
//! the plane has more work, a second thread commits, so that the plane does not wait for the disk. If that fails, the batch returns to the
//! plane's thread, which retries it (`store/persist.rs`) before the next one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::Scope;

use stead_api::Key;
use stead_apiserver::{Head, Reply};
use stead_control::{Batch, Effect};

use super::ask::Answer;
use super::trim::QUIET;
use super::{Inbox, Shared, Waiting, wait};
use crate::logging::warn;
use crate::store::journal::Journal;
use crate::store::persist::{Outcome, persist};

/// A batch, and the callbacks for its replies by request id.
pub(super) struct Commit {
    pub batch: Batch,
    pub answers: Vec<Option<Answer>>,
}

/// The disk, with the effects of a batch that it took or with the batch that it refused.
type Returned = (Box<dyn Journal>, Result<Vec<Effect>, Commit>);

pub(super) struct Committer<'a> {
    pub shared: &'a Shared,
    /// `None` while the second thread has the disk.
    here: Option<Returned>,
    to_thread: SyncSender<(Box<dyn Journal>, Commit)>,
    from_thread: Receiver<Returned>,
}

impl<'a> Committer<'a> {
    pub fn start(scope: &'a Scope<'a, '_>, journal: Box<dyn Journal>, shared: &'a Shared) -> Committer<'a> {
        let (to_thread, commits) = sync_channel::<(Box<dyn Journal>, Commit)>(1);
        let (results, from_thread) = sync_channel(1);
        let work = move || {
            let after_pause = |_| {
                stead_allocator::follow_trim();
                commits.recv()
            };
            while let Ok((mut journal, commit)) = commits.recv_timeout(QUIET * 3 / 2).or_else(after_pause) {
                let result = match journal.commit(&commit.batch) {
                    Ok(()) => Ok(release(shared, &mut *journal, commit)),
                    Err(_) => Err(commit),
                };
                let _ = results.send((journal, result));
            }
        };
        std::thread::Builder::new()
            .name("commit".into())
            .spawn_scoped(scope, work)
            .expect("the server has just started other threads");
        Committer { shared, here: Some((journal, Ok(Vec::new()))), to_thread, from_thread }
    }

    /// Whether the last commit has ended.
    pub fn is_idle(&mut self) -> bool {
        self.here = self.here.take().or_else(|| self.from_thread.try_recv().ok());
        self.here.is_some()
    }

    /// Commits a batch after the one before. Returns the effects of the batches that are on disk since the last call, or `None` if the
    /// server was stopped while the disk refused. With `in_background` it does not wait for this batch, and has to be called again soon.
    pub fn commit(&mut self, mut next: Commit, in_background: bool, inbox: &mut Inbox) -> Option<Vec<Effect>> {
        let (mut journal, last) = self.here.take().or_else(|| self.from_thread.recv().ok())?;
        let mut effects = match last {
            Ok(effects) => effects,
            Err(refused) => {
                // If this fails, so does the commit, which reports it.
                let _ = journal.reopen();
                self.commit_here(&mut *journal, refused, &mut next.answers, inbox)?
            }
        };
        if in_background && next.batch.has_writes() {
            self.to_thread.send((journal, next)).ok()?;
        } else {
            effects.extend(self.commit_here(&mut *journal, next, &mut [], inbox)?);
            self.here = Some((journal, Ok(Vec::new())));
        }
        Some(effects)
    }

    /// `behind`: the clients of the following batch, who wait for this one, too.
    fn commit_here(
        &self,
        journal: &mut dyn Journal,
        mut commit: Commit,
        behind: &mut [Option<Answer>],
        inbox: &mut Inbox,
    ) -> Option<Vec<Effect>> {
        let (batch, waiting) = (&commit.batch, commit.answers.iter_mut().chain(behind));
        let is_durable = !journal.is_needed_for(batch)
            || persist(journal, batch, waiting, inbox, &self.shared.trouble) == Outcome::Durable;
        is_durable.then(|| release(self.shared, journal, commit))
    }
}

/// Publishes a batch that is on disk, sends its replies and calls, and returns its effects.
fn release(shared: &Shared, journal: &mut dyn Journal, Commit { batch, mut answers }: Commit) -> Vec<Effect> {
    let keys: Vec<Key> = batch.keys().cloned().collect();
    let released = batch.synced();
    // Freeing what only the last head holds takes a while, so it comes after the replies.
    let last_head = shared.head.load_full();
    if !keys.is_empty() {
        publish(shared, released.head, &keys);
    } else if released.head.store.snapshot.revision() == last_head.store.snapshot.revision() {
        // Its history may have shrunk.
        shared.head.compare_and_swap(&last_head, Arc::new(released.head));
    }
    for (id, reply) in released.replies {
        match (answers.get_mut(id as usize).and_then(Option::take), reply) {
            (Some(answer), Reply::Call(plan)) => wait(shared, Waiting::Request(plan, answer)),
            (Some(answer), reply) => answer(reply),
            (None, Reply::Call(plan)) => wait(shared, Waiting::Request(plan, Box::new(drop))),
            (None, _) => {}
        }
    }

    for (id, question) in released.calls {
        wait(shared, Waiting::Own(id, question));
    }
    if released.measures {
        wait(shared, Waiting::Usage);
    }
    // A new log takes two more syncs, for which nobody has to wait.
    if !keys.is_empty() {
        shorten(journal, shared);
        shared.disk_bytes.store(journal.length(), Ordering::Relaxed);
    }
    released.effects
}

pub(super) fn publish(shared: &Shared, head: Head, keys: &[Key]) {
    let head = Arc::new(head);
    let revision = head.store.snapshot.revision();
    stead_api::fit_views_to(head.store.snapshot.count("pods") + head.store.snapshot.count("nodes"));
    shared.head.store(Arc::clone(&head));
    shared.revision.send_replace(revision);
    {
        let kinds = shared.kinds.read().unwrap_or_else(|e| e.into_inner());
        let mut last = "";
        for key in keys.iter().filter(|key| std::mem::replace(&mut last, key.kind) != key.kind) {
            if let Some(sender) = kinds.get(key.kind) {
                sender.send_replace(revision);
            }
        }
    }
    for listener in shared.listeners.read().unwrap_or_else(|e| e.into_inner()).iter() {
        listener(&head, keys);
    }
}

/// Starts to compact the store's log if it has grown long.
fn shorten(journal: &mut dyn Journal, shared: &Shared) {
    if let Err(error) = journal.shorten(&shared.head.load().store.snapshot) {
        warn(format_args!("shorten the store's log: {error:#}; it grows until that works"));
    }
}
