//! Decompresses gzip and zstd, which are recognised by their first bytes.

use std::io::{self, BufReader, Read};

const BUFFER_BYTES: usize = 128 << 10;
/// The largest window of zstd, which `zstd --long=31` uses.
const WINDOW_LOG_MAX: u32 = 31;

pub fn decompress<'a>(reader: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    decompress_within(reader, WINDOW_LOG_MAX)
}

/// zstd keeps a window of its output in memory. Frames with more than 2^`window_log_max` bytes of it are refused.
pub fn decompress_within<'a>(mut reader: impl Read + 'a, window_log_max: u32) -> io::Result<Box<dyn Read + 'a>> {
    // A single read from a connection may return fewer bytes.
    let mut start = Vec::new();
    reader.by_ref().take(4).read_to_end(&mut start)?;
    let reader = BufReader::with_capacity(BUFFER_BYTES, io::Cursor::new(start.clone()).chain(reader));
    if start.starts_with(&[0x1f, 0x8b]) {
        return Ok(Box::new(flate2::bufread::MultiGzDecoder::new(reader)));
    }
    if is_zstd(&start) {
        let mut decoder = zstd::Decoder::with_buffer(reader)?;
        decoder.window_log_max(window_log_max)?;
        return Ok(Box::new(LimitedZstd { decoder, window_log_max }));
    }
    Ok(Box::new(reader))
}

/// Whether a stream that starts with these bytes is zstd, possibly with a skippable frame first.
fn is_zstd(start: &[u8]) -> bool {
    start.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) || matches!(start, [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..])
}

/// Names the limit in its error, which the library does not.
struct LimitedZstd<R> {
    decoder: R,
    window_log_max: u32,
}

impl<R: Read> Read for LimitedZstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // The library counts such reads as a lack of progress.
        if buffer.is_empty() {
            return Ok(0);
        }
        match self.decoder.read(buffer) {
            Err(error) if error.to_string().contains("too much memory") => {
                let limit = 1 << (self.window_log_max - 20);
                Err(io::Error::other(format!("its zstd window is larger than {limit} MiB")))
            }
            outcome => outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skippable(content: &[u8]) -> Vec<u8> {
        let length = u32::try_from(content.len()).unwrap().to_le_bytes();
        [&[0x53, 0x2a, 0x4d, 0x18], &length[..], content].concat()
    }

    fn read(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        decompress(bytes)?.read_to_end(&mut out).map(|_| out)
    }

    #[test]
    fn all_frames_are_decompressed_and_skippable_ones_skipped() {
        let plain: Vec<u8> = (0..300_000_u32).flat_map(|n| (n / 7).to_le_bytes()).collect();
        let frames = plain.chunks(70_001).map(|part| zstd::encode_all(part, 1).unwrap());
        let mut bytes = skippable(b"before");
        for frame in frames {
            bytes.extend(frame);
            bytes.extend(skippable(b""));
        }
        bytes.extend(skippable(&[7; 5000]));
        assert!(is_zstd(&bytes) && is_zstd(&zstd::encode_all(&b"x"[..], 1).unwrap()));
        assert!(read(&bytes).unwrap() == plain);
        assert!(read(&bytes[..bytes.len() - 1]).is_err(), "cut within a skippable frame");
        assert!(read(&bytes[..1000]).is_err(), "cut within a frame");
        assert!(read(&[&bytes[..], b"rubbish"].concat()).is_err());
    }

    #[test]
    fn each_frame_may_have_a_window_up_to_the_limit() {
        let frame = |window_log: u8| [0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3, 9, 0, 0, b'x'];
        let text = |bytes: &[u8]| io::read_to_string(decompress_within(bytes, 29)?);
        assert_eq!(text(&[frame(29), frame(29)].concat()).unwrap(), "xx");
        let single_segment = [0x28, 0xb5, 0x2f, 0xfd, 0xa0, 0, 0, 0, 0x40];
        for bytes in [&frame(30)[..], &single_segment] {
            assert_eq!(text(bytes).unwrap_err().to_string(), "its zstd window is larger than 512 MiB");
        }
    }

    #[test]
    fn compression_is_recognised_when_the_first_byte_comes_alone() {
        let bytes = zstd::encode_all(&b"text"[..], 1).unwrap();
        let plain = decompress(bytes[..1].chain(&bytes[1..])).unwrap();
        assert_eq!(io::read_to_string(plain).unwrap(), "text");
    }
}
