//! Finds `:path` in a HEADERS frame (RFC 9113, 6.2; RFC 7541, 6).
//!
//! Only a value that stays out of the compression table can be replaced. curl and the other users of nghttp2 send paths
//! that way.

use std::ops::Range;

use super::{Scanner, Step, escaped};

const HEAD_BYTES: usize = 9;
const PAYLOAD_BYTES_MAX: usize = 16_384;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The entries of the static table with the name `:path`.
const PATH: Range<usize> = 4..6;
/// Pseudo-headers come first, after at most two changes of the table's size.
const FIRST_FIELDS: usize = 7;

pub fn frame(input: &[u8]) -> (Step, Scanner) {
    let Some(&[a, b, c, kind, flags, ..]) = input.first_chunk::<HEAD_BYTES>() else {
        return (Step::ReadMore, Scanner::Frame(0));
    };
    let length = u32::from_be_bytes([0, a, b, c]) as usize;
    if kind != HEADERS || length > PAYLOAD_BYTES_MAX {
        return (Step::Pass(HEAD_BYTES), Scanner::Frame(length as u64));
    }
    let step = match input.get(..HEAD_BYTES + length) {
        Some(frame) => {
            with_escaped_path(frame, flags).map_or(Step::Pass(frame.len()), |new| Step::Replace(frame.len(), new))
        }
        None => Step::ReadMore,
    };
    (step, Scanner::Frame(0))
}

fn with_escaped_path(frame: &[u8], flags: u8) -> Option<Vec<u8>> {
    let padding = if flags & PADDED != 0 { usize::from(*frame.get(HEAD_BYTES)?) } else { 0 };
    let at = HEAD_BYTES + usize::from(flags & PADDED != 0) + if flags & PRIORITY != 0 { 5 } else { 0 };
    let mut block = Block { bytes: &frame[..frame.len().checked_sub(padding)?], at };
    block.seek_path()?;
    let (start, written, mut decoded) = (block.at, block.string()?, Vec::new());
    let is_compressed = frame[start] & 0x80 != 0;
    if is_compressed {
        httlib_huffman::decode(written, &mut decoded, httlib_huffman::DecoderSpeed::FourBits).ok()?;
    }
    let path = escaped(if is_compressed { &decoded } else { written })?;
    let size = match path.len().checked_sub(0x7f) {
        None => vec![path.len() as u8],
        Some(rest) => vec![0x7f, rest as u8 | 0x80, (rest >> 7) as u8],
    };
    let mut new = [&frame[..start], &size, &path, &frame[block.at..]].concat();
    let length = Some(new.len() - HEAD_BYTES).filter(|length| *length <= PAYLOAD_BYTES_MAX)? as u32;
    new[..3].copy_from_slice(&length.to_be_bytes()[1..]);
    Some(new)
}

struct Block<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Block<'a> {
    fn seek_path(&mut self) -> Option<()> {
        for _ in 0..FIRST_FIELDS {
            let (mask, has_value) = match self.bytes.get(self.at)? {
                0x80.. => (0x7f, false),
                0x40.. => (0x3f, true),
                0x20.. => (0x1f, false),
                _ => (0x0f, true),
            };
            let name = self.number(mask)?;
            if mask == 0x0f && PATH.contains(&name) {
                return Some(());
            }
            if has_value && name == 0 {
                self.string()?;
            }
            if has_value {
                self.string()?;
            }
        }
        None
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.at += length;
        self.bytes.get(self.at - length..self.at)
    }

    fn number(&mut self, mask: u8) -> Option<usize> {
        let mut value = usize::from(self.take(1)?[0] & mask);
        if value < mask.into() {
            return Some(value);
        }
        for shift in [0, 7, 14] {
            let byte = self.take(1)?[0];
            value += usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn string(&mut self) -> Option<&'a [u8]> {
        let length = self.number(0x7f)?;
        self.take(length)
    }
}
