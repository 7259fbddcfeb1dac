//! Decompresses zstd streams with any number of frames, and skips skippable frames.
//!
//! `zstd:chunked` layers consist of one frame per chunk of a file, with a table of contents in skippable frames.

use std::io::{self, BufRead, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// Whether a stream that starts with these bytes is zstd, possibly with a skippable frame first.
pub fn is_zstd(start: &[u8]) -> bool {
    start.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) || matches!(start, [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..])
}

pub struct Frames<R> {
    source: R,
    decoder: FrameDecoder,
    is_in_frame: bool,
    /// The decoder keeps as much of its output in memory as the window of a frame says.
    window_bytes_max: u64,
}

impl<R: BufRead> Frames<R> {
    pub fn new(source: R, window_bytes_max: u64) -> Frames<R> {
        Frames { source, decoder: FrameDecoder::new(), is_in_frame: false, window_bytes_max }
    }

    /// The window of the current frame, which starts with these bytes. The library does not tell it.
    fn window_bytes(&self, [.., flags, window]: [u8; 6]) -> u64 {
        const SINGLE_SEGMENT: u8 = 1 << 5;
        if flags & SINGLE_SEGMENT != 0 {
            return self.decoder.content_size();
        }
        let base = 1024_u64 << (window >> 3);
        base + base / 8 * u64::from(window & 7)
    }

    /// Moves to the next frame; false at the end of the stream.
    fn next_frame(&mut self) -> io::Result<bool> {
        while !self.source.fill_buf()?.is_empty() {
            // No header is shorter.
            let mut start = [0; 6];
            self.source.read_exact(&mut start)?;
            // A used decoder refuses windows above 100 MiB, and a new one has no limit.
            self.decoder = FrameDecoder::new();
            match self.decoder.reset(start.as_slice().chain(&mut self.source)) {
                Ok(()) if self.window_bytes(start) > self.window_bytes_max => {
                    let most = self.window_bytes_max >> 20;
                    return Err(io::Error::other(format!("its zstd window is larger than {most} MiB")));
                }
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                    let skipped = io::copy(&mut (&mut self.source).take(length.into()), &mut io::sink())?;
                    if skipped < length.into() {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        Ok(false)
    }
}

impl<R: BufRead> Read for Frames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !buffer.is_empty() {
            if self.is_in_frame {
                while self.decoder.can_collect() < buffer.len() && !self.decoder.is_finished() {
                    let missing = buffer.len() - self.decoder.can_collect();
                    let strategy = BlockDecodingStrategy::UptoBytes(missing);
                    self.decoder.decode_blocks(&mut self.source, strategy).map_err(io::Error::other)?;
                }
                let read = self.decoder.read(buffer)?;
                if read > 0 {
                    return Ok(read);
                }
            }
            self.is_in_frame = self.next_frame()?;
            if !self.is_in_frame {
                return Ok(0);
            }
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    fn skippable(content: &[u8]) -> Vec<u8> {
        let length = u32::try_from(content.len()).unwrap().to_le_bytes();
        [&[0x53, 0x2a, 0x4d, 0x18], &length[..], content].concat()
    }

    fn read(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        Frames::new(io::BufReader::with_capacity(7, bytes), u64::MAX).read_to_end(&mut out).map(|_| out)
    }

    #[test]
    fn all_frames_are_decompressed_and_skippable_ones_skipped() {
        let plain: Vec<u8> = (0..300_000_u32).flat_map(|n| (n / 7).to_le_bytes()).collect();
        let frames = plain.chunks(70_001).map(|part| compress_to_vec(part, CompressionLevel::Fastest));
        let mut bytes = skippable(b"before");
        for frame in frames {
            bytes.extend(frame);
            bytes.extend(skippable(b""));
        }
        bytes.extend(skippable(&[7; 5000]));
        assert!(is_zstd(&bytes) && is_zstd(&compress_to_vec(&b"x"[..], CompressionLevel::Fastest)));
        assert!(read(&bytes).unwrap() == plain);
        assert!(read(&bytes[..bytes.len() - 1]).is_err(), "cut within a skippable frame");
        assert!(read(&bytes[..90_000]).is_err(), "cut within a frame");
        assert!(read(&[&bytes[..], b"rubbish"].concat()).is_err());
    }

    #[test]
    fn each_frame_may_have_a_window_up_to_the_limit() {
        let frame = |window_log: u8| [0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3, 9, 0, 0, b'x'];
        let text = |bytes: &[u8]| io::read_to_string(Frames::new(bytes, 1 << 29));
        assert_eq!(text(&[frame(29), frame(29)].concat()).unwrap(), "xx");
        let single_segment = [0x28, 0xb5, 0x2f, 0xfd, 0xa0, 0, 0, 0, 0x40];
        for bytes in [&frame(30)[..], &single_segment] {
            assert_eq!(text(bytes).unwrap_err().to_string(), "its zstd window is larger than 512 MiB");
        }
    }
}
