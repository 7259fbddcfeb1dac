//! The access log. Workers collect lines and one thread writes them, so that a slow or full disk loses lines and holds
//! up no request.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use stead_kinds::ingress::config::Log;
use stead_kinds::ingress::template::{Piece, Variable};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::request::ClientRequest;

const FILE: &str = "ingress.log";
/// Then the file replaces the one before it.
const FILE_BYTES_MAX: u64 = 16 << 20;
const BATCH_BYTES: usize = 64 << 10;
const BATCHES_MAX: usize = 64;
const FLUSH_AFTER: Duration = Duration::from_millis(200);

/// Lines, and the syslog server that gets them in place of the file.
#[derive(Default)]
pub struct Batch {
    lines: Vec<u8>,
    syslog: Option<(String, u16)>,
}

/// The thread ends with the last sender.
pub fn start(directory: &Path) -> io::Result<SyncSender<Batch>> {
    let ((sender, batches), path) = (sync_channel::<Batch>(BATCHES_MAX), directory.join(FILE));
    std::thread::Builder::new().name("ingress-log".into()).spawn(move || {
        let mut was_written = true;
        for Batch { lines, syslog } in batches {
            let outcome = syslog.map_or_else(|| append(&path, &lines), |server| send(server, &lines));
            if std::mem::replace(&mut was_written, outcome.is_ok())
                && let Err(error) = outcome
            {
                tracing::warn!("the access log of Ingresses loses lines: {error}");
            }
        }
    })?;
    Ok(sender)
}

fn append(path: &Path, lines: &[u8]) -> io::Result<()> {
    if path.metadata().is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        std::fs::rename(path, path.with_extension("log.1"))?;
    }
    File::options().append(true).create(true).mode(0o600).open(path)?.write_all(lines)
}

/// RFC 3164, with nginx's facility, severity and tag.
fn send(server: (String, u16), lines: &[u8]) -> io::Result<()> {
    let socket = std::net::UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(server)?;
    let head = format!("<190>{} stead nginx: ", stead_io::clock::now().strftime("%b %e %H:%M:%S"));
    lines
        .trim_ascii_end()
        .split(|byte| *byte == b'\n')
        .try_for_each(|line| socket.send(&[head.as_bytes(), line].concat()).map(drop))
}

/// One worker's lines.
pub struct Buffer {
    /// None for Gateways.
    writer: Option<SyncSender<Batch>>,
    batch: RefCell<Batch>,
    has_lines: Notify,
}

impl Buffer {
    pub fn new(writer: Option<SyncSender<Batch>>) -> Buffer {
        Buffer { writer, batch: RefCell::default(), has_lines: Notify::new() }
    }

    pub fn add(&self, log: &Log, asked: &ClientRequest) {
        let is_wanted = asked.route.as_ref().map_or(log.has_unmatched, |route| !route.settings.options.is_unlogged);
        let format = match asked.outcome.transport {
            _ if log.is_off || self.writer.is_none() => return,
            Some(_) if !log.omits_streams => &log.stream_format,
            None if !log.omits_requests && is_wanted && !super::routing::is_listed(&log.skipped, asked.uri()) => {
                &log.request_format
            }
            _ => return,
        };
        let mut batch = self.batch.borrow_mut();
        if batch.lines.is_empty() {
            batch.syslog = log.uses_syslog.then(|| log.syslog.clone());
            self.has_lines.notify_one();
        }
        format.pieces.iter().for_each(|piece| write_piece(log, piece, asked, &mut batch.lines));
        batch.lines.push(b'\n');
        if batch.lines.len() >= BATCH_BYTES {
            drop(batch);
            self.flush();
        }
    }

    pub async fn keep_flushed(&self) {
        loop {
            self.has_lines.notified().await;
            sleep(FLUSH_AFTER).await;
            self.flush();
        }
    }

    fn flush(&self) {
        let batch = self.batch.take();
        if let Some(writer) = self.writer.as_ref().filter(|_| !batch.lines.is_empty()) {
            let _ = writer.try_send(batch);
        }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.flush();
    }
}

fn write_piece(log: &Log, piece: &Piece, asked: &ClientRequest, out: &mut Vec<u8>) {
    let start = out.len();
    match piece {
        Piece::Text(text) => return out.extend_from_slice(text.as_bytes()),
        Piece::Own(name) if !asked.variables.contains_key(name) => {}
        _ => super::variables::append(piece, asked, out),
    }
    let is_plain = !log.escapes_json && !log.escapes_nothing;
    if out.len() == start && is_plain && !matches!(piece, Piece::Builtin(Variable::CanaryName)) {
        out.push(b'-');
    }
    // No setting lets a client begin a line of its own.
    let is_escaped =
        |byte: u8| (byte < b' ') | (!log.escapes_nothing & matches!(byte, b'"' | b'\\')) | (is_plain & (byte > b'~'));
    if !out[start..].iter().any(|byte| is_escaped(*byte)) {
        return;
    }
    for byte in out.split_off(start) {
        match byte {
            _ if !is_escaped(byte) => out.push(byte),
            b'"' | b'\\' if log.escapes_json => out.extend([b'\\', byte]),
            _ => drop(write!(out, "\\{}{byte:02X}", if log.escapes_json { "u00" } else { "x" })),
        }
    }
}
