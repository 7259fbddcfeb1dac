//! Messages and data between two threads, processes or machines, for work that takes hours.
//!
//! A frame is one byte for its kind, four for its length, and the content. Each side sends its progress twice a second,
//! so the other notices a dead peer or a cut link whatever it is waiting for.

use std::io::{self, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;
pub use stead_kinds::stead::job::Progress;

const PULSE: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Enough for the objects of 50,000 volumes.
const FRAME_BYTES_MAX: usize = 256 << 20;
const FRAMES_QUEUED_MAX: usize = 4;

const MESSAGE: u8 = 0;
const DATA: u8 = 1;
const PROGRESS: u8 = 2;

pub enum Frame {
    /// JSON.
    Message(Vec<u8>),
    Data(Vec<u8>),
}

/// Gets the progress of a call now and then. An error gives the call up.
pub type Watcher<'a> = &'a mut dyn FnMut(Progress) -> Result<()>;

#[derive(Debug, Default)]
pub struct Meter {
    done: AtomicU64,
    total: AtomicU64,
}

impl Meter {
    pub fn set(&self, progress: Progress) {
        self.done.store(progress.done, Ordering::Relaxed);
        self.total.store(progress.total, Ordering::Relaxed);
    }

    /// Begins to count work of so many bytes.
    pub fn start(&self, total: u64) {
        self.set(Progress { done: 0, total });
    }

    pub fn add(&self, bytes: u64) {
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn get(&self) -> Progress {
        Progress { done: self.done.load(Ordering::Relaxed), total: self.total.load(Ordering::Relaxed) }
    }
}

/// Callers tell a lost peer from other errors by the kind of this one.
fn ended() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection has ended")
}

/// Dropping this closes the connection.
pub struct Channel {
    shared: Arc<Shared>,
    frames: Receiver<Frame>,
}

struct Shared {
    socket: UnixStream,
    writing: Mutex<()>,
    own: Arc<Meter>,
    theirs: Meter,
    is_closed: AtomicBool,
}

impl Channel {
    pub fn new(socket: UnixStream) -> io::Result<Channel> {
        socket.set_read_timeout(Some(SILENCE_MAX))?;
        // A busy peer may take long to read. The reader closes the socket if it is dead.
        socket.set_write_timeout(None)?;
        let shared = Shared {
            socket,
            writing: Mutex::default(),
            own: Arc::default(),
            theirs: Meter::default(),
            is_closed: false.into(),
        };
        let (sender, frames) = sync_channel(FRAMES_QUEUED_MAX);
        let channel = Channel { shared: Arc::new(shared), frames };
        let reader = Arc::clone(&channel.shared);
        let pulse = Arc::clone(&channel.shared);
        std::thread::Builder::new().name("channel".into()).spawn(move || {
            let _ = reader.read_frames(&sender);
            reader.close();
        })?;
        std::thread::Builder::new().name("channel-pulse".into()).spawn(move || {
            while pulse.write_progress().is_ok() {
                std::thread::sleep(PULSE);
            }
        })?;
        Ok(channel)
    }

    /// The progress that the peer is told.
    pub fn meter(&self) -> &Arc<Meter> {
        &self.shared.own
    }

    pub fn peer_progress(&self) -> Progress {
        self.shared.theirs.get()
    }

    /// A [`Watcher`] that tells the peer, and fails once that is gone.
    pub fn report(&self, progress: Progress) -> Result<()> {
        self.meter().set(progress);
        self.require_peer()
    }

    /// Fails once the peer is gone.
    pub fn require_peer(&self) -> Result<()> {
        ensure!(!self.shared.is_closed.load(Ordering::Relaxed), ended());
        Ok(())
    }

    pub fn send(&self, message: &impl Serialize) -> Result<()> {
        Ok(self.shared.write(MESSAGE, &serde_json::to_vec(message)?)?)
    }

    pub fn send_data(&self, data: &[u8]) -> io::Result<()> {
        self.shared.write(DATA, data)
    }

    /// Ends a call of the peer.
    pub fn answer(&self, outcome: Result<impl Serialize>) -> Result<()> {
        self.send(&outcome.map_err(|error| format!("{error:#}")))
    }

    /// Returns a function with which another thread sends a last message and closes the connection.
    pub fn closer<M: Serialize>(&self) -> impl FnOnce(M) + Send + use<M> {
        let shared = Arc::clone(&self.shared);
        move |message| {
            if let Ok(json) = serde_json::to_vec(&message) {
                let _ = shared.write(MESSAGE, &json);
            }
            shared.close();
        }
    }

    /// `None` if nothing has come in this time.
    pub fn frame_within(&self, wait: Duration) -> Result<Option<Frame>> {
        match self.frames.recv_timeout(wait) {
            Err(RecvTimeoutError::Disconnected) => bail!(ended()),
            frame => Ok(frame.ok()),
        }
    }

    pub fn frame(&self) -> Result<Frame> {
        self.frames.recv().map_err(|_| anyhow!(ended()))
    }

    /// Waits for the next frame, and tells the watcher of the peer's progress meanwhile.
    pub fn watch(&self, watcher: Watcher) -> Result<Frame> {
        loop {
            watcher(self.peer_progress())?;
            if let Some(frame) = self.frame_within(PULSE)? {
                return Ok(frame);
            }
        }
    }

    pub fn call<T: DeserializeOwned>(&self, message: &impl Serialize, watcher: Watcher) -> Result<T> {
        self.send(message)?;
        self.watch(watcher)?.outcome()
    }

    /// The data that comes next, as a stream. A message in its place is an error.
    pub fn data(&self) -> impl Read + '_ {
        Data { channel: self, rest: io::Cursor::default() }
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// Sends frames of data.
impl io::Write for &Channel {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.send_data(data).map(|()| data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Frame {
    pub fn message<T: DeserializeOwned>(self) -> Result<T> {
        let Frame::Message(json) = self else { bail!("data came in place of a message") };
        serde_json::from_slice(&json)
            .map_err(|_| anyhow!("a message is not understood; do all machines have the same release?"))
    }

    /// What the peer has given to [`Channel::answer`].
    pub fn outcome<T: DeserializeOwned>(self) -> Result<T> {
        self.message::<Result<T, String>>()?.map_err(anyhow::Error::msg)
    }
}

impl Shared {
    fn write_progress(&self) -> io::Result<()> {
        let Progress { done, total } = self.own.get();
        self.write(PROGRESS, [done.to_be_bytes(), total.to_be_bytes()].as_flattened())
    }

    fn write(&self, kind: u8, content: &[u8]) -> io::Result<()> {
        if content.len() > FRAME_BYTES_MAX {
            return Err(io::Error::other(format!("a message has more than {} MiB", FRAME_BYTES_MAX >> 20)));
        }
        let _turn = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let head = [&[kind][..], &(content.len() as u32).to_be_bytes()].concat();
        [&head[..], content].iter().try_for_each(|part| (&self.socket).write_all(part)).map_err(|_| ended())
    }

    fn read_frames(&self, frames: &SyncSender<Frame>) -> Result<()> {
        let mut socket = BufReader::new(&self.socket);
        let mut head = [0; 5];
        loop {
            socket.read_exact(&mut head)?;
            let [kind, length @ ..] = head;
            let length = u32::from_be_bytes(length) as usize;
            ensure!(length <= FRAME_BYTES_MAX, "the frame is too long");
            let mut content = vec![0; length];
            socket.read_exact(&mut content)?;
            match (kind, content.as_chunks()) {
                (PROGRESS, (&[done, total], [])) => {
                    self.theirs.set(Progress { done: u64::from_be_bytes(done), total: u64::from_be_bytes(total) })
                }
                (MESSAGE, _) => frames.send(Frame::Message(content))?,
                (DATA, _) => frames.send(Frame::Data(content))?,
                _ => bail!("the frame is malformed"),
            }
        }
    }

    fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

struct Data<'a> {
    channel: &'a Channel,
    rest: io::Cursor<Vec<u8>>,
}

impl Read for Data<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.position() == self.rest.get_ref().len() as u64 && !buffer.is_empty() {
            let Ok(Frame::Data(data)) = self.channel.frame() else { return Err(ended()) };
            self.rest = io::Cursor::new(data);
        }
        self.rest.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_sees_progress_and_then_the_error() {
        let (near, far) = UnixStream::pair().unwrap();
        let near = Channel::new(near).unwrap();
        let far = Channel::new(far).unwrap();
        far.meter().set(Progress { done: 3, total: 7 });
        let mut watcher = |progress| {
            if progress == (Progress { done: 3, total: 7 }) {
                far.answer(Err::<(), _>(anyhow!("full")))
            } else {
                Ok(())
            }
        };
        assert_eq!(near.call::<()>(&"copy", &mut watcher).unwrap_err().to_string(), "full");
        assert_eq!(far.frame().unwrap().message::<String>().unwrap(), "copy");
        drop(near);
        assert!(far.frame().is_err() && far.require_peer().is_err());
    }

    #[test]
    fn malformed_frames_end_the_connection() {
        for bytes in [&[9, 0, 0, 0, 0][..], &[DATA, 255, 255, 255, 255], &[PROGRESS, 0, 0, 0, 1, 0]] {
            let (near, mut far) = UnixStream::pair().unwrap();
            far.write_all(bytes).unwrap();
            assert!(Channel::new(near).unwrap().frame_within(SILENCE_MAX / 2).is_err());
        }
    }
}
