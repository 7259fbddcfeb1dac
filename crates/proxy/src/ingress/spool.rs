//! Buffers bodies, in memory and then in a file without a name. When there is no room, the rest of a body is streamed.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use http_body::Frame;
use http_body_util::BodyExt;
use rustix::fs::{Mode, OFlags};
use stead_io::task;
use stead_kinds::ingress::config::Config;
use stead_kinds::ingress::options::Options;
use stead_kinds::ingress::upstream::Buffering;
use tokio::time::timeout;

use super::bodies::{Answer, Error, LocalBody, RequestBody};
use super::pages::{Early, early};
use super::pipe::piped;
use super::request::ClientRequest;
use super::worker::Worker;

/// For all bodies together. Volumes may be on the same disk, so some of it stays free.
const MEMORY_MAX: u64 = 128 << 20;
const DISK_MAX: u64 = 4 << 30;
const DISK_LEFT: u64 = 2 << 30;
const PIECE_BYTES: u64 = 256 << 10;
const CLIENT_SILENCE: Duration = Duration::from_secs(60);

static IN_MEMORY: AtomicU64 = AtomicU64::new(0);
static ON_DISK: AtomicU64 = AtomicU64::new(0);

/// The first `written` bytes are in the file, the others in `tail`.
pub struct Spool {
    directory: Arc<Path>,
    memory_max: u64,
    file: Option<Arc<File>>,
    written: u64,
    tail: Arc<Vec<u8>>,
}

impl Spool {
    fn new(worker: &Worker, memory_max: u64) -> Spool {
        Spool {
            directory: Arc::clone(&worker.shared.directory),
            memory_max,
            file: None,
            written: 0,
            tail: Arc::default(),
        }
    }

    fn len(&self) -> u64 {
        self.written + self.tail.len() as u64
    }

    /// Takes the data in any case. Returns whether there is room for more.
    async fn push(&mut self, data: &[u8]) -> bool {
        Arc::make_mut(&mut self.tail).extend_from_slice(data);
        let (held, of_all) = (self.tail.len() as u64, IN_MEMORY.fetch_add(data.len() as u64, Ordering::Relaxed));
        if held <= self.memory_max && of_all < MEMORY_MAX {
            return true;
        }
        let (directory, file, tail, at) =
            (Arc::clone(&self.directory), self.file.clone(), Arc::clone(&self.tail), self.written);
        let Ok(Ok(file)) = task::spawn_blocking(move || append(&directory, file, &tail, at)).await else {
            return false;
        };
        (self.file, self.written, self.tail) = (Some(file), at + held, Arc::default());
        IN_MEMORY.fetch_sub(held, Ordering::Relaxed);
        ON_DISK.fetch_add(held, Ordering::Relaxed);
        true
    }

    /// The next piece at a position, which it advances.
    async fn read(&self, position: &mut u64) -> Result<Frame<Bytes>, Error> {
        let at = *position;
        let piece = match self.file.clone().filter(|_| at < self.written) {
            Some(file) => {
                let mut piece = vec![0; (self.written - at).min(PIECE_BYTES) as usize];
                task::spawn_blocking(move || file.read_exact_at(&mut piece, at).map(|()| piece)).await??
            }
            None => self.tail[(at - self.written) as usize..][..(self.len() - at).min(PIECE_BYTES) as usize].to_vec(),
        };
        *position += piece.len() as u64;
        Ok(Frame::data(piece.into()))
    }

    /// Its contents, followed by what it had no room for.
    pub fn replay(self: Rc<Spool>, rest: Option<LocalBody>) -> LocalBody {
        let length = rest.as_ref().map_or(Some(0), |rest| rest.size_hint().exact()).map(|left| left + self.len());
        piped(length, async move |out| {
            let mut sent = 0;
            while sent < self.len() {
                out.send(self.read(&mut sent).await).await?;
            }
            let Some(mut rest) = rest else { return Ok(()) };
            drop(self);
            while let Some(frame) = rest.frame().await {
                out.send(Ok(frame?)).await?;
            }
            Ok(())
        })
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        IN_MEMORY.fetch_sub(self.tail.len() as u64, Ordering::Relaxed);
        ON_DISK.fetch_sub(self.written, Ordering::Relaxed);
    }
}

fn append(directory: &Path, file: Option<Arc<File>>, data: &[u8], at: u64) -> io::Result<Arc<File>> {
    let space = rustix::fs::statvfs(directory)?;
    if ON_DISK.load(Ordering::Relaxed) >= DISK_MAX || space.f_bavail * space.f_frsize < DISK_LEFT {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let file = match file {
        Some(file) => file,
        None => Arc::new(
            rustix::fs::open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?
                .into(),
        ),
    };
    file.write_all_at(data, at).map(|()| file)
}

/// Reads a request's body before a pod is asked, so that the pod learns its length and waits for no slow client.
pub async fn gather(
    worker: &Worker,
    config: &Config,
    options: &Options,
    asked: &mut ClientRequest,
    body: &mut RequestBody,
) -> Result<(), Early> {
    let mut spool = Spool::new(worker, options.buffering.request_memory);
    let silence = config.connections.body_timeout.unwrap_or(options.send_timeout.max(CLIENT_SILENCE));
    let RequestBody::Streamed(rest) = body else { return Ok(()) };
    while let Some(source) = rest
        && let Some(frame) = timeout(silence, source.frame()).await.map_err(|_| early(StatusCode::REQUEST_TIMEOUT))?
    {
        let Ok(data) = frame.map_err(|_| early(StatusCode::BAD_REQUEST))?.into_data() else { continue };
        if options.body_max.is_some_and(|most| spool.len() + data.len() as u64 > most) {
            return Err(early(StatusCode::PAYLOAD_TOO_LARGE));
        }
        if !spool.push(&data).await {
            *rest = Some(Rc::new(spool).replay(rest.take()));
            return Ok(());
        }
    }
    asked.parts.headers.insert(CONTENT_LENGTH, spool.len().into());
    *body = RequestBody::Gathered(Rc::new(spool));
    Ok(())
}

/// Takes a response from its pod faster than the client reads it.
pub fn read_ahead(worker: &Worker, buffering: &Buffering, mut body: Answer) -> LocalBody {
    let memory = buffering.buffers.saturating_mul(buffering.buffer_size);
    let (mut spool, most) = (Spool::new(worker, memory), memory.saturating_add(buffering.response_file));
    piped(None, async move |out| {
        let (mut sent, mut has_room, mut trailers) = (0, true, None);
        loop {
            let is_behind = sent < spool.len();
            let next = tokio::select! {
                biased;
                place = out.reserve(), if is_behind => {
                    place?.send(spool.read(&mut sent).await);
                    continue;
                }
                next = body.frame(), if has_room || !is_behind => next,
            };
            match next.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) if !is_behind && (out.capacity() > 0 || !has_room) => {
                    out.send(Ok(Frame::data(data))).await?
                }
                Some(Ok(data)) => has_room = spool.push(&data).await && spool.len() < most,
                Some(Err(frame)) => trailers = Some(frame),
                None => break,
            }
        }
        drop(body);
        while sent < spool.len() {
            out.send(spool.read(&mut sent).await).await?;
        }
        if let Some(trailers) = trailers {
            out.send(Ok(trailers)).await?;
        }
        Ok(())
    })
}
