//! Limits the memory of running requests: bodies, responses and watches.
//!
//! Guarantees: however many clients send or request large amounts at once, the memory for that stays within a fraction
//! of the server's limit. A client with a large body waits for its turn. A client whose list cannot be created gets an
//! error that says how to get it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use stead_api::Status;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::memory::Memory;

/// Smaller bodies and responses are not counted.
const SMALL_BODY_BYTES: usize = 16 << 10;
const SMALL_ANSWER_BYTES: u64 = 1 << 20;
/// How much memory a byte of a body needs while the request is executed, about.
const MEMORY_PER_BYTE: usize = 6;
/// How long a client with a large body waits for others.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The memory of an open watch, about.
const WATCH_BYTES: usize = 4 << 10;
/// A single body of the maximum size must fit.
const REQUEST_BYTES_MIN: u64 = 4 << 20;

pub struct RequestMemory {
    /// Bytes of bodies that are being received.
    arriving: Arc<Semaphore>,
    /// Bytes of bodies that are being processed.
    decoded: Arc<Semaphore>,
    /// The size of each of the two.
    bytes_max: u32,
    watches: Arc<Semaphore>,
    answers: Mutex<Answers>,
}

struct Answers {
    memory: Memory,
    /// The memory for responses that are being created.
    promised: u64,
}

/// A reserved part of the memory, which is released when this is dropped.
#[derive(Default)]
pub struct Reservation {
    _arrived: Option<OwnedSemaphorePermit>,
    _decoded: Option<OwnedSemaphorePermit>,
}

/// Reserved memory for a response.
pub struct Promise<'a> {
    request_memory: &'a RequestMemory,
    bytes: u64,
}

impl RequestMemory {
    /// With limits that fit this process.
    pub fn of_machine(runs_pods: bool) -> RequestMemory {
        RequestMemory::new(Memory::new(runs_pods))
    }

    fn new(memory: Memory) -> RequestMemory {
        let bytes = memory.request_bytes().clamp(REQUEST_BYTES_MIN, u32::MAX.into()) as u32;
        RequestMemory {
            arriving: Arc::new(Semaphore::new(bytes as usize)),
            decoded: Arc::new(Semaphore::new(bytes as usize)),
            bytes_max: bytes,
            watches: Arc::new(Semaphore::new(bytes as usize / WATCH_BYTES)),
            answers: Mutex::new(Answers { memory, promised: 0 }),
        }
    }

    /// The memory for all requests.
    pub fn request_bytes(&self) -> u64 {
        self.bytes_max.into()
    }

    /// Waits until a body of this length can be received.
    ///
    /// # Errors
    /// 429 when others fill it for too long.
    pub async fn receive(&self, length: usize) -> Result<Reservation, Status> {
        let arrived = match length {
            0..=SMALL_BODY_BYTES => None,
            _ => {
                let place = Arc::clone(&self.arriving).acquire_many_owned(length.min(self.bytes_max as usize) as u32);
                let place = tokio::time::timeout(WAIT_MAX, place).await.ok().and_then(Result::ok);
                Some(place.ok_or_else(|| Status::too_many_requests("too many large requests arrive at once", 1))?)
            }
        };
        Ok(Reservation { _arrived: arrived, _decoded: None })
    }

    /// Waits until a received body can be processed.
    pub async fn enter(&self, mut place: Reservation, length: usize) -> Reservation {
        if length > SMALL_BODY_BYTES {
            let needed = (length * MEMORY_PER_BYTE).min(self.bytes_max as usize) as u32;
            place._decoded = Arc::clone(&self.decoded).acquire_many_owned(needed).await.ok();
        }
        place
    }

    /// Reserves memory for a watch.
    ///
    /// # Errors
    /// 429 when there are too many.
    pub fn watch(&self) -> Result<OwnedSemaphorePermit, Status> {
        let place = Arc::clone(&self.watches).try_acquire_owned();
        place.map_err(|_| Status::too_many_requests("too many watches are open", 1))
    }

    /// Reserves memory for a response.
    ///
    /// # Errors
    /// 429 if there is not enough: the client can retry later, or has to request less.
    pub fn promise(&self, bytes: u64) -> Result<Option<Promise<'_>>, Status> {
        if bytes <= SMALL_ANSWER_BYTES {
            return Ok(None);
        }
        let mut answers = self.answers();
        let promised = answers.promised;
        if let Err(left) = answers.memory.for_answer(bytes + promised) {
            let why = format!(
                "this answer takes about {} MB of memory to make, of which the server has {} MB left: ask for the list in pages \
                 (limit), or in plain JSON, which is sent as it is stored",
                bytes >> 20,
                left.saturating_sub(promised) >> 20
            );
            return Err(match promised {
                0 => Status::new(429, "TooManyRequests", why),
                _ => Status::too_many_requests(why, 1),
            });
        }
        answers.promised += bytes;
        Ok(Some(Promise { request_memory: self, bytes }))
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.answers.lock().unwrap_or_else(|e| e.into_inner())
    }
}

impl Drop for Promise<'_> {
    fn drop(&mut self) {
        self.request_memory.answers().promised -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_memory(limit: u64) -> RequestMemory {
        RequestMemory::new(Memory::with_limit(limit))
    }

    #[tokio::test]
    async fn large_bodies_wait_for_each_other_and_small_ones_for_nobody() {
        let passing = request_memory(64 << 20);
        let first = passing.receive(3 << 20).await.unwrap();
        let first = passing.enter(first, 3 << 20).await;
        let second = async {
            passing.enter(passing.receive(2 << 20).await?, 2 << 20).await;
            Ok::<_, Status>(())
        };
        tokio::pin!(second);
        let small = async {
            passing.enter(passing.receive(10_000).await?, 10_000).await;
            Ok::<_, Status>(())
        };
        tokio::select! {
            biased;
            _ = &mut second => panic!("there is no memory for both"),
            done = small => done.unwrap(),
        }
        drop(first);
        second.await.unwrap();
    }

    #[test]
    fn there_are_only_so_many_watches() {
        let passing = request_memory(64 << 20);
        let mut open: Vec<_> = (0..1024).map(|_| passing.watch().unwrap()).collect();
        assert_eq!(passing.watch().unwrap_err().code, 429);
        open.pop();
        assert!(passing.watch().is_ok());
    }

    #[test]
    fn answers_are_promised_only_what_is_there() {
        let passing = request_memory(64 << 30);
        assert!(passing.promise(1000).unwrap().is_none());
        let half = passing.promise(32 << 30).unwrap();
        let refusal = passing.promise(40 << 30).err().unwrap();
        assert!(refusal.message.contains("takes about 40960 MB of memory to make"), "{}", refusal.message);
        assert!(refusal.details.unwrap().retry_after_seconds.is_some(), "there will be more");
        drop(half);
        assert!(passing.promise(40 << 30).unwrap().is_some());
        let refusal = passing.promise(80 << 30).err().unwrap();
        assert!(refusal.details.is_none_or(|details| details.retry_after_seconds.is_none()), "there never is");
    }
}
