//! Prints values as compact JSON, byte for byte as `serde_json` does. Every write prints its object, and nearly no
//! string in it needs an escape, so strings are checked and copied whole.

use crate::Value;

pub(crate) fn print(value: &Value, text: &mut Vec<u8>) {
    match value {
        Value::Null => text.extend_from_slice(b"null"),
        Value::Bool(flag) => text.extend_from_slice(if *flag { b"true" } else { b"false" }),
        Value::Number(number) => serde_json::to_writer(text, number).expect("writing to memory cannot fail"),
        Value::String(string) => print_string(string, text),
        Value::Array(list) => {
            text.push(b'[');
            for element in list {
                print(element, text);
                text.push(b',');
            }
            close(b']', text);
        }
        Value::Object(map) => {
            if let Some(printed) = map.text() {
                return text.extend_from_slice(printed.as_bytes());
            }
            text.push(b'{');
            for (name, member) in map {
                print_string(name, text);
                text.push(b':');
                match member {
                    Value::String(string) => print_string(string, text),
                    other => print(other, text),
                }
                text.push(b',');
            }
            close(b'}', text);
        }
    }
}

/// Puts the bracket in the place of the last comma.
fn close(bracket: u8, text: &mut Vec<u8>) {
    text.pop_if(|last| *last == b',');
    text.push(bracket);
}

#[inline(always)]
fn print_string(string: &str, text: &mut Vec<u8>) {
    let is_printed = match string.len() {
        4..8 => print_short::<4>(string.as_bytes(), text),
        8..=16 => print_short::<8>(string.as_bytes(), text),
        17..=32 => print_short::<16>(string.as_bytes(), text),
        _ => false,
    };
    if !is_printed {
        print_any_string(string, text);
    }
}

/// Prints a string of `N` to `2 * N` bytes as its two ends, which needs no loop. Returns false if it needs an escape.
#[inline(always)]
fn print_short<const N: usize>(string: &[u8], text: &mut Vec<u8>) -> bool {
    let (Some(first), Some(last)) = (string.first_chunk::<N>(), string.last_chunk::<N>()) else { return false };
    if needs_escape([*first, *last].as_flattened()) {
        return false;
    }
    let start = text.len() + 1;
    text.extend_from_slice(&[b'"'; 34]);
    let place = &mut text[start..][..string.len()];
    place[..N].copy_from_slice(first);
    place[string.len() - N..].copy_from_slice(last);
    text.truncate(start + string.len() + 1);
    true
}

fn print_any_string(string: &str, text: &mut Vec<u8>) {
    if needs_escape(string.as_bytes()) {
        return serde_json::to_writer(text, string).expect("writing to memory cannot fail");
    }
    text.push(b'"');
    text.extend_from_slice(string.as_bytes());
    text.push(b'"');
}

/// Checks eight bytes at once. The last eight may overlap with those before.
#[inline(always)]
pub(crate) fn needs_escape(bytes: &[u8]) -> bool {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    let is_in_word = |word: &[u8; 8]| {
        let word = u64::from_ne_bytes(*word);
        let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word;
        let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        (below(word, b' ') | equal(b'"') | equal(b'\\')) & (ONES << 7) != 0
    };
    match bytes.last_chunk() {
        Some(last) => is_in_word(last) || bytes.as_chunks().0.iter().any(is_in_word),
        None => bytes.iter().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\')),
    }
}
