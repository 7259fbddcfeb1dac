//! Retries a commit for as long as the disk or etcd refuses it.
//!
//! Guarantees (Durable): the batch is kept and retried, and nothing of it is visible meanwhile. Its clients get a timeout after a few
//! seconds, later writes are refused with advice, and reads go on. Only `stop` and the end of a leader's term give the batch up, and then
//! it was never acknowledged.

use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use stead_api::Status;
use stead_apiserver::Reply;
use stead_control::Batch;

use crate::logging::warn;
use crate::plane_thread::Inbox;
use crate::plane_thread::ask::{Answer, Ask};
use crate::store::journal::Journal;

/// How often the disk is asked again.
const RETRY: Duration = Duration::from_secs(1);
/// How long the writers of the batch wait for an answer before they are told why there is none.
const HOLD: Duration = Duration::from_secs(5);

/// What the disk says while it refuses; None while it works.
pub type Trouble = ArcSwapOption<String>;

/// The end of a batch.
#[derive(PartialEq, Eq)]
pub enum Outcome {
    Durable,
    /// Asked to stop, or deposed, before it was durable.
    GivenUp,
}

/// Makes a batch durable.
pub fn persist<'a>(
    journal: &mut dyn Journal,
    batch: &Batch,
    answers: impl Iterator<Item = &'a mut Option<Answer>>,
    inbox: &mut Inbox,
    trouble: &Trouble,
) -> Outcome {
    let Err(error) = journal.commit(batch) else { return Outcome::Durable };
    let mut answers = answers.filter_map(Option::take);
    let outcome = retry(journal, (batch, error), &mut answers, inbox, trouble);
    if outcome == Outcome::GivenUp {
        let unknown =
            "the server has stopped or no longer leads; this write may have been made, so look before you repeat it";
        answers.for_each(|answer| answer(Reply::failure(Status::timeout(unknown))));
    }
    outcome
}

fn retry(
    journal: &mut dyn Journal,
    (batch, error): (&Batch, anyhow::Error),
    answers: &mut impl Iterator<Item = Answer>,
    inbox: &mut Inbox,
    trouble: &Trouble,
) -> Outcome {
    // A store that was opened on a read-only disk says first only that it is closed.
    let error = journal.reopen().err().unwrap_or(error);
    let Some(why) = journal.refusal(&error) else { return Outcome::GivenUp };
    warn(format_args!("{why}; writes wait, reads go on"));
    trouble.store(Some(Arc::new(why.clone())));
    let began = Instant::now();
    loop {
        if began.elapsed() >= HOLD {
            let unknown = format!("{why}; this write is tried again until then, so look before you repeat it");
            answers.by_ref().for_each(|answer| answer(Reply::failure(Status::timeout(&unknown))));
        }
        if !refuse_for(RETRY, &why, inbox) {
            return Outcome::GivenUp;
        }
        if let Err(error) = journal.reopen() {
            warn(format_args!("open the store again: {error:#}"));
            continue;
        }
        match journal.commit(batch) {
            Ok(()) => break,
            Err(error) if journal.refusal(&error).is_none() => return Outcome::GivenUp,
            Err(_) => {}
        }
    }
    tracing::info!("the store takes writes again");
    trouble.store(None);
    Outcome::Durable
}

/// Refuses what comes, for a while. False: it is time to stop.
fn refuse_for(length: Duration, why: &str, inbox: &mut Inbox) -> bool {
    let until = Instant::now() + length;
    loop {
        match inbox.next_until(until) {
            Ok(Ask::Stop) | Err(RecvTimeoutError::Disconnected) => return false,
            Err(RecvTimeoutError::Timeout) => return true,
            // It is asked again when nothing has come for a while; and each start tells of the authorities.
            Ok(Ask::Said(..) | Ask::Measured(_) | Ask::Renewed(_)) => {}
            Ok(Ask::Request(_, answer)) => {
                // No Retry-After: clients would come again in silence, and nobody would read why.
                let status = Status::unavailable(format!("{why}; this write was not made"));
                answer(Reply::failure(status));
            }
        }
    }
}
