//! Compresses large responses for clients that accept gzip, as Kubernetes does: from 128 KiB on, at the fastest level.

use std::io::Write;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::HeaderMap;
use http::header::ACCEPT_ENCODING;
use stead_io::task;
use tokio::sync::mpsc::{Receiver, channel};

use crate::bodies::PIECE_TIME_MAX;

/// Smaller responses are not compressed.
const PLAIN_BYTES_MAX: u64 = 128 << 10;
/// The same for OpenAPI documents, which compress very well.
const PLAIN_DOCUMENT_BYTES_MAX: u64 = 1400;
/// The size of the compressed pieces, about.
const PIECE_BYTES: usize = 60 << 10;
/// How much is read for a piece, however well it compresses, because the client waits meanwhile.
const READ_BYTES_MAX: usize = 512 << 10;

/// Whether to compress a response of this size.
pub fn is_due(headers: &HeaderMap, path: &str, length: u64) -> bool {
    let limit = if path.starts_with("/openapi/") { PLAIN_DOCUMENT_BYTES_MAX } else { PLAIN_BYTES_MAX };
    let accepted = || headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    length > limit && accepted().split(',').any(|one| one.trim() == "gzip")
}

/// Compresses on a blocking thread, one piece ahead of the client. The last item is `None`, unless the client has
/// stopped reading.
pub fn pack(pieces: impl Iterator<Item = Bytes> + Send + 'static) -> Receiver<Option<Bytes>> {
    let (sender, receiver) = channel(1);
    task::spawn(async move {
        let mut packed = Packed::new(pieces);
        loop {
            let work = move || (packed.next(), packed);
            let Ok((piece, rest)) = task::spawn_blocking(work).await else { return };
            packed = rest;
            let is_over = piece.is_none();
            let sent = tokio::time::timeout(PIECE_TIME_MAX, sender.send(piece)).await;
            if is_over || !matches!(sent, Ok(Ok(()))) {
                return;
            }
        }
    });
    receiver
}

/// Compresses pieces as they are requested, so that the whole response is never in memory.
struct Packed<I> {
    /// `None` after the end.
    encoder: Option<GzEncoder<Vec<u8>>>,
    pieces: I,
    /// The rest of the current input piece.
    rest: Bytes,
}

impl<I: Iterator<Item = Bytes>> Packed<I> {
    fn new(pieces: I) -> Packed<I> {
        Packed { encoder: Some(GzEncoder::new(Vec::new(), Compression::fast())), pieces, rest: Bytes::new() }
    }
}

impl<I: Iterator<Item = Bytes>> Iterator for Packed<I> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let encoder = self.encoder.as_mut()?;
        let mut read = 0;
        while encoder.get_ref().len() < PIECE_BYTES && read < READ_BYTES_MAX {
            if self.rest.is_empty() {
                let Some(piece) = self.pieces.next() else {
                    return self.encoder.take()?.finish().ok().map(Bytes::from);
                };
                self.rest = piece;
            }
            let some = self.rest.split_to(self.rest.len().min(PIECE_BYTES));
            read += some.len().max(1);
            encoder.write_all(&some).ok()?;
        }
        if encoder.get_ref().len() < PIECE_BYTES {
            encoder.flush().ok()?;
        }
        Some(std::mem::take(encoder.get_mut()).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn large_answers_are_packed_for_those_who_take_it() {
        let due = |accept: &str, path: &str, length: u64| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT_ENCODING, accept.parse().expect("a value"));
            is_due(&headers, path, length)
        };
        assert!(due("gzip", "/api/v1/pods", (128 << 10) + 1) && due("br, gzip ,x", "/openapi/v2", 1401));
        assert!(!due("gzip", "/api/v1/pods", 128 << 10) && !due("br", "/api/v1/pods", 1 << 20));
        assert!(!due("gzip;q=0", "/api/v1/pods", 1 << 20), "as Kubernetes reads it");
    }

    #[test]
    fn long_answers_are_packed_piece_by_piece() {
        let pieces: Vec<Bytes> =
            (0..40u32).map(|n| vec![(n * n) as u8; 100_000].into()).chain([Bytes::new()]).collect();
        let noise: Vec<u8> = (0..300_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
        let pieces = [pieces, vec![noise.into()]].concat();
        let packed: Vec<Bytes> = Packed::new(pieces.iter().cloned()).collect();
        assert!(packed.len() > 4, "{}", packed.len());
        assert!(packed.iter().all(|piece| (1..3 * PIECE_BYTES).contains(&piece.len())));
        let mut plain = Vec::new();
        flate2::read::GzDecoder::new(&packed.concat()[..]).read_to_end(&mut plain).expect("gzip");
        assert!(plain == pieces.concat());
    }
}
