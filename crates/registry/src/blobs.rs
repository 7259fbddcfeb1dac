//! Streams blobs to clients.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

const PIECE_BYTES: u64 = 256 << 10;

/// The body of an answer: text, or a part of a file.
pub enum Out {
    Text(Option<Bytes>),
    File { file: File, left: u64 },
}

impl Out {
    pub fn file(mut file: File, from: u64, length: u64) -> std::io::Result<Out> {
        file.seek(SeekFrom::Start(from))?;
        Ok(Out::File { file, left: length })
    }
}

impl Body for Out {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
        Poll::Ready(match self.get_mut() {
            Out::Text(text) => text.take().map(|text| Ok(Frame::data(text))),
            Out::File { left: 0, .. } => None,
            Out::File { file, left } => {
                let mut piece = vec![0; (*left).min(PIECE_BYTES) as usize];
                Some(file.read_exact(&mut piece).map(|()| {
                    *left -= piece.len() as u64;
                    Frame::data(piece.into())
                }))
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Out::Text(None) | Out::File { left: 0, .. })
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(match self {
            Out::Text(text) => text.as_ref().map_or(0, |text| text.len() as u64),
            Out::File { left, .. } => *left,
        })
    }
}

/// The first byte and the length that a header `Range: bytes=…` asks for. `None`: all of it. An error: the file has no
/// such part.
pub fn range(header: Option<&str>, size: u64) -> Result<Option<(u64, u64)>, ()> {
    // Several ranges at once may be answered with the whole.
    let Some((first, last)) = header.and_then(|text| text.strip_prefix("bytes=")?.split_once('-')) else {
        return Ok(None);
    };
    let (from, to) = match (first.parse::<u64>(), last.parse::<u64>()) {
        (Ok(from), Ok(to)) => (from, to.min(size.saturating_sub(1))),
        (Ok(from), Err(_)) if last.is_empty() => (from, size.saturating_sub(1)),
        (Err(_), Ok(count)) if first.is_empty() && count > 0 => (size.saturating_sub(count), size.saturating_sub(1)),
        _ => return Ok(None),
    };
    if from >= size || from > to { Err(()) } else { Ok(Some((from, to - from + 1))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_parts_of_the_file() {
        assert_eq!(range(None, 10), Ok(None));
        assert_eq!(range(Some("bytes=2-5"), 10), Ok(Some((2, 4))));
        assert_eq!(range(Some("bytes=2-"), 10), Ok(Some((2, 8))));
        assert_eq!(range(Some("bytes=-3"), 10), Ok(Some((7, 3))));
        assert_eq!(range(Some("bytes=5-99"), 10), Ok(Some((5, 5))));
        assert_eq!(range(Some("bytes=10-"), 10), Err(()));
        assert_eq!(range(Some("bytes=0-1,4-5"), 10), Ok(None));
    }
}
