//! Where clients depend on the way in which Go prints JSON.

use stead_json::Value;

/// Above this a float does not name one integer.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// Turns `7.0` into `7`. A client in Go cannot read the first into an integer, and then fails to list the whole kind.
pub fn shorten_whole_numbers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().filter(|float| float.fract() == 0.0 && float.abs() <= EXACT_MAX) {
                *value = Value::from(whole as i64);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(shorten_whole_numbers),
        Value::Object(members) => {
            for (_, member) in members.iter_mut().filter(|(name, _)| *name != "managedFields") {
                shorten_whole_numbers(member);
            }
        }
        _ => {}
    }
}

/// Adds the escapes that Go writes. In JSON these characters occur only within strings.
pub fn with_escapes(json: &[u8]) -> Vec<u8> {
    let mut text = String::with_capacity(json.len());
    for letter in String::from_utf8_lossy(json).chars() {
        match letter {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => text += &format!("\\u{:04x}", u32::from(letter)),
            _ => text.push(letter),
        }
    }
    text.into_bytes()
}
