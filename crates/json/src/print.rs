//! Prints values as compact JSON, byte for byte as `serde_json` does. Every write prints its object, and nearly no string in it needs an
//! escape, so strings are checked and copied whole.

use std::io::Write;

use crate::Value;

pub(crate) fn print(value: &Value, text: &mut Vec<u8>) {
    match value {
        Value::Null => text.extend_from_slice(b"null"),
        Value::Bool(flag) => text.extend_from_slice(if *flag { b"true" } else { b"false" }),
        Value::Number(number) => write!(text, "{number}").expect("writing to memory cannot fail"),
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
            text.push(b'{');
            for (name, member) in map {
                print_string(name, text);
                text.push(b':');
                print(member, text);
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

fn print_string(string: &str, text: &mut Vec<u8>) {
    if needs_escape(string.as_bytes()) {
        return serde_json::to_writer(text, string).expect("writing to memory cannot fail");
    }
    text.push(b'"');
    text.extend_from_slice(string.as_bytes());
    text.push(b'"');
}

/// Checks eight bytes at once. The last eight may overlap with those before.
fn needs_escape(bytes: &[u8]) -> bool {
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
