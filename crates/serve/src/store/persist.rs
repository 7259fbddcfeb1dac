//! Commits, however long the disk refuses.
//!
//! Guarantees (Durable): a batch that was decided is kept and tried again until the disk takes it; meanwhile nothing of it is seen,
//! its writers are told after a moment that nobody knows yet, and writes that come later are refused with what to do. Reads go on.
//! Only `stop` gives up, and then the batch was never acknowledged.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use stead_api::{Key, Revision, Status};
use stead_apiserver::Reply;

use crate::logging::warn;
use crate::plane_thread::Inbox;
use crate::plane_thread::ask::{Answer, Ask};
use crate::store::disk::Disk;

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
    /// Asked to stop before the disk took it.
    GivenUp,
}

/// Makes a batch durable.
pub fn persist<'a>(
    disk: &mut Disk,
    (revision, writes): (Revision, &[(Key, Option<bytes::Bytes>)]),
    mut answers: impl Iterator<Item = &'a mut Option<Answer>>,
    inbox: &mut Inbox,
    trouble: &Trouble,
) -> Outcome {
    let Err(error) = disk.commit(revision, writes) else { return Outcome::Durable };
    // A store that was opened on a read-only disk says first only that it is closed.
    let error = disk.reopen().err().unwrap_or(error);
    let why = format!("the disk of {} refuses writes ({error:#}): {}", disk.place().display(), advice(&error));
    warn(format_args!("{why}; writes wait, reads go on"));
    trouble.store(Some(Arc::new(why.clone())));
    let began = Instant::now();
    loop {
        if began.elapsed() >= HOLD {
            let unknown = format!("{why}; this write is tried again until then, so look before you repeat it");
            for answer in answers.by_ref().filter_map(Option::take) {
                answer(Reply::failure(Status::timeout(&unknown)));
            }
        }
        if !refuse_for(RETRY, &why, inbox) {
            return Outcome::GivenUp;
        }
        if let Err(error) = disk.reopen() {
            warn(format_args!("open the store again: {error:#}"));
            continue;
        }
        if disk.commit(revision, writes).is_ok() {
            tracing::info!("the disk takes writes again");
            trouble.store(None);
            return Outcome::Durable;
        }
    }
}

/// What helps against an error of the disk.
fn advice(error: &anyhow::Error) -> &'static str {
    match error.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => "free space there",
        _ => "see what the kernel says of it (dmesg), and make it writable again",
    }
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
