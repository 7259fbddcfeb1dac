//! Delta encoding: a text as its differences from a similar one. Objects and their old versions are kept in memory this
//! way.
//!
//! Contract: `apply(base, difference(base, text)) == text`. Both take linear time. A difference alternates between new
//! bytes and copies from the base. The position of a copy is stored relative to the end of the previous copy, which is
//! zero nearly always.

/// Shorter runs of equal bytes are not worth a copy.
const MATCH_BYTES: usize = 8;
/// The distance between the positions of the base that are indexed.
const STEP: usize = 4;
/// The length of a uid, the longest value that is skipped without a search.
const REPLACED_MAX: usize = 36;
/// Marks an empty slot of the index.
const NOWHERE: u32 = u32::MAX;

/// The difference that turns `base` into `text`. `None` if it would be longer than `most`. `places` is the index of
/// `base`.
pub fn difference(base: &[u8], places: &Places, text: &[u8], most: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(most.min(512));
    // Where the new bytes begin, where the base would continue without them, and the current position.
    let (mut from, mut expected, mut at) = (0, 0, 0);
    while let Some(sought) = word(text, at) {
        let aligned = expected + (at - from);
        let found = if word(base, aligned) == Some(sought) { Some(aligned) } else { places.find(base, sought) };
        let Some(place) = found else {
            at += 1;
            if out.len() + (at - from) > most {
                return None;
            }
            continue;
        };
        let back = text[from..at].iter().rev().zip(base[..place].iter().rev()).take_while(|(a, b)| a == b).count();
        let (start, place) = (at - back, place - back);
        let length = back + common(&text[at..], &base[place + back..]);
        put_bytes(&mut out, &text[from..start]);
        put_number(&mut out, zigzag(place as i64 - expected as i64));
        put_number(&mut out, length as u64);
        (at, from, expected) = (start + length, start + length, place + length);
        at += replaced(&text[at..], &base[expected..]).unwrap_or(0);
    }
    put_bytes(&mut out, &text[from..]);
    (out.len() <= most).then_some(out)
}

/// Turns the difference of a similar text into that of `text` by replacing its new bytes, which needs no search.
/// Returns false if its copies do not fit `text`; the difference is then that of neither.
pub fn refill(base: &[u8], mut difference: &mut [u8], mut text: &[u8]) -> bool {
    let number = |bytes: &mut &mut [u8]| {
        let mut rest = &**bytes;
        let number = take_number(&mut rest);
        let read = bytes.len() - rest.len();
        *bytes = &mut std::mem::take(bytes)[read..];
        number
    };
    let mut expected = 0;
    loop {
        let length = number(&mut difference) as usize;
        let Some((old, new)) = difference.split_off_mut(..length).zip(text.split_off(..length)) else { return false };
        old.copy_from_slice(new);
        if difference.is_empty() {
            return text.is_empty();
        }
        let place = (expected as i64 + unzigzag(number(&mut difference))) as usize;
        expected = place + number(&mut difference) as usize;
        let Some(rest) = text.strip_prefix(&base[place..expected]) else { return false };
        text = rest;
    }
}

/// Turns `base` back into the text.
pub fn apply(base: &[u8], difference: &[u8]) -> Vec<u8> {
    let mut length = 0;
    for_each_part(base, difference, |part| length += part.len());
    let mut text = Vec::with_capacity(length);
    for_each_part(base, difference, |part| text.extend_from_slice(part));
    text
}

/// The same, part by part.
pub fn for_each_part(base: &[u8], mut difference: &[u8], mut take: impl FnMut(&[u8])) {
    let mut expected = 0;
    loop {
        let length = take_number(&mut difference) as usize;
        let (new, rest) = difference.split_at(length);
        take(new);
        difference = rest;
        if difference.is_empty() {
            return;
        }
        let place = (expected as i64 + unzigzag(take_number(&mut difference))) as usize;
        let length = take_number(&mut difference) as usize;
        take(&base[place..place + length]);
        expected = place + length;
    }
}

/// An index of the words of the base by their hash. Building it takes longer than computing a difference, so it is kept
/// when many texts are compared with one base.
pub struct Places {
    table: Vec<u32>,
    shift: u32,
}

impl Places {
    pub fn of(base: &[u8]) -> Places {
        let bits = (base.len() / STEP * 2).next_power_of_two().ilog2().clamp(4, 24);
        let mut places = Places { table: vec![NOWHERE; 1 << bits], shift: 64 - bits };
        for at in (0..base.len()).step_by(STEP) {
            let Some(there) = word(base, at) else { break };
            let slot = places.slot(there);
            places.table[slot] = at as u32;
        }
        places
    }

    fn slot(&self, word: u64) -> usize {
        (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> self.shift) as usize
    }

    fn find(&self, base: &[u8], wanted: u64) -> Option<usize> {
        let place = self.table[self.slot(wanted)] as usize;
        (word(base, place) == Some(wanted)).then_some(place)
    }
}

fn word(bytes: &[u8], at: usize) -> Option<u64> {
    let word = bytes.get(at..at.checked_add(MATCH_BYTES)?)?;
    word.try_into().ok().map(u64::from_le_bytes)
}

/// After how many bytes two texts agree again, if they soon do. Most differences are uids, times and numbers of the
/// same length.
fn replaced(a: &[u8], b: &[u8]) -> Option<usize> {
    let mut at = 0;
    while at <= REPLACED_MAX {
        match word(a, at)? ^ word(b, at)? {
            0 => return Some(at),
            differing => at += MATCH_BYTES - differing.leading_zeros() as usize / 8,
        }
    }
    None
}

/// The length of the common prefix.
pub(crate) fn common(a: &[u8], b: &[u8]) -> usize {
    const BLOCK: usize = 32;
    let mut same = BLOCK * a.as_chunks::<BLOCK>().0.iter().zip(b.as_chunks().0).take_while(|(a, b)| a == b).count();
    for (a, b) in a[same..].as_chunks::<MATCH_BYTES>().0.iter().zip(b[same..].as_chunks().0) {
        let differing = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
        if differing != 0 {
            return same + differing.trailing_zeros() as usize / 8;
        }
        same += MATCH_BYTES;
    }
    same + a[same..].iter().zip(&b[same..]).take_while(|(a, b)| a == b).count()
}

fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Writes a variable-length integer: seven bits per byte, the lowest ones first.
fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_number(bytes: &mut &[u8]) -> u64 {
    let (mut number, mut shift) = (0, 0);
    while let Some((byte, rest)) = bytes.split_first() {
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        shift += 7;
        if byte & 0x80 == 0 {
            break;
        }
    }
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference_of(base: &[u8], text: &[u8], most: usize) -> Option<Vec<u8>> {
        difference(base, &Places::of(base), text, most)
    }

    fn both_ways(base: &[u8], text: &[u8]) -> usize {
        let difference = difference_of(base, text, usize::MAX).expect("no limit");
        assert_eq!(apply(base, &difference), text);
        difference.len()
    }

    #[test]
    fn versions_of_an_object_differ_by_little() {
        let pod = |name: &str, phase: &str| {
            let env = "{\"name\":\"A\",\"value\":\"some text that all of them have\"},".repeat(40);
            format!("{{\"metadata\":{{\"name\":\"{name}\"}},\"env\":[{env}],\"status\":{{\"phase\":\"{phase}\"}}}}")
        };
        let (a, b) = (pod("web-1", "Pending"), pod("web-22", "Running"));
        assert!(both_ways(a.as_bytes(), b.as_bytes()) < 40);
        assert_eq!(both_ways(a.as_bytes(), a.as_bytes()), 5, "no new bytes, one copy, no new bytes");
        assert_eq!(difference_of(a.as_bytes(), b.as_bytes(), 10), None);
    }

    #[test]
    fn any_text_comes_back() {
        let mut random = 7u64;
        let mut next = |below: usize| {
            random = random.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (random >> 33) as usize % below
        };
        for round in 0..2_000 {
            let letters = 1 + next(20);
            let base: Vec<u8> = (0..next(300)).map(|_| next(letters) as u8).collect();
            let mut text = base.clone();
            for _ in 0..next(6) {
                let from = next(text.len() + 1);
                let to = from + next(text.len() - from + 1);
                let new: Vec<u8> = (0..next(12)).map(|_| next(letters) as u8).collect();
                match round % 3 {
                    0 => drop(text.splice(from..to, new)),
                    1 => text.extend_from_within(from..to),
                    _ => text.rotate_left(from),
                }
            }
            both_ways(&base, &text);
            let mut difference = difference_of(&base, &text, usize::MAX).unwrap();
            assert!(refill(&base, &mut difference, &text));
            let at = next(text.len() + 1);
            text.splice(at..text.len().min(at + 1), [99]);
            assert!(!refill(&base, &mut difference, &text) || apply(&base, &difference) == text);
        }
    }
}
