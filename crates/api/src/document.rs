//! Parses JSON and YAML documents, reporting duplicate keys, and prints YAML.
//!
//! As in Kubernetes, the last of several equal keys wins, and a request with strict field validation is refused
//! for them. YAML is parsed like upstream's library does (YAML 1.1 booleans and octal numbers: `yes`, `0644`),
//! so that manifests keep their meaning. Nesting depth and alias expansion are limited, so that a small body
//! cannot become a large value.

use std::cell::RefCell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use stead_json::{Map, Value};

mod lines;
mod parsed;
mod print;
mod quoted;
mod yaml;

use parsed::DUPLICATES_MAX;

pub use lines::print_lines;
pub use parsed::{Document, Duplicates, ParseError, warnings};
pub use print::print_yaml;
pub use yaml::{parse_yaml, parse_yaml_all, parse_yaml_documents};

/// The objects in a manifest, with the items of lists in their place.
pub fn parse_manifest(text: &str) -> Result<Vec<Value>, String> {
    let items = |one: Value| {
        one["items"].as_array().filter(|_| one["metadata"]["name"].is_null()).cloned().unwrap_or(vec![one])
    };
    let objects: Vec<Value> =
        parse_yaml_all(text).map_err(|why| why.to_string())?.into_iter().flat_map(items).collect();
    match objects.iter().position(|one| {
        [&one["apiVersion"], &one["kind"], &one["metadata"]["name"]].iter().any(|field| !field.is_string())
    }) {
        Some(at) => Err(format!("object {} needs apiVersion, kind and metadata.name", at + 1)),
        None => Ok(objects),
    }
}

/// The text of a file as editors and Windows' shells save it: UTF-8, or UTF-16 with a byte order mark.
pub fn decode_text(bytes: &[u8]) -> Result<String, &'static str> {
    let wide = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&Vec::from_iter(bytes.as_chunks().0.iter().copied().map(unit))).ok()
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8(bytes.into()).ok(),
    };
    text.map(|text| text.trim_start_matches('\u{feff}').into()).ok_or("it is neither UTF-8 nor UTF-16 text")
}

pub fn parse_json(body: &[u8]) -> Result<Document, ParseError> {
    let duplicates = RefCell::new(Vec::new());
    let mut deserializer = serde_json::Deserializer::from_slice(body);
    let seed = Node { path: &KeyPath::Root, duplicates: &duplicates };
    let parsed = seed.deserialize(&mut deserializer).and_then(|value| deserializer.end().map(|()| value));
    let value = parsed.map_err(|error| ParseError(go_message(&error, body)))?;
    Ok(Document { value, duplicates: Duplicates::Paths(duplicates.into_inner()) })
}

/// The path of a key, printed only for a duplicate.
enum KeyPath<'a> {
    Root,
    Key(&'a KeyPath<'a>, &'a str),
    Index(&'a KeyPath<'a>, usize),
}

impl fmt::Display for KeyPath<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyPath::Root => Ok(()),
            KeyPath::Key(KeyPath::Root, key) => out.write_str(key),
            KeyPath::Key(parent, key) => write!(out, "{parent}.{key}"),
            KeyPath::Index(parent, index) => write!(out, "{parent}[{index}]"),
        }
    }
}

#[derive(Clone, Copy)]
struct Node<'a> {
    path: &'a KeyPath<'a>,
    duplicates: &'a RefCell<Vec<String>>,
}

impl<'de> DeserializeSeed<'de> for Node<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Node<'_> {
    type Value = Value;

    fn expecting(&self, out: &mut fmt::Formatter) -> fmt::Result {
        out.write_str("any JSON value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        loop {
            let path = KeyPath::Index(self.path, list.len());
            match access.next_element_seed(Node { path: &path, ..self })? {
                Some(value) => list.push(value),
                None => return Ok(Value::Array(list)),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = access.next_key::<String>()? {
            let path = KeyPath::Key(self.path, &key);
            let value = access.next_value_seed(Node { path: &path, ..self })?;
            if map.contains_key(&key) {
                note_duplicate(self.duplicates, &path);
            }
            map.insert(key.into(), value);
        }
        Ok(Value::Object(map))
    }
}

fn note_duplicate(duplicates: &RefCell<Vec<String>>, path: &KeyPath) {
    let mut duplicates = duplicates.borrow_mut();
    if duplicates.len() < DUPLICATES_MAX {
        duplicates.push(path.to_string());
    }
}

/// The message of Go's JSON decoder for the same error, where it is known.
fn go_message(error: &serde_json::Error, body: &[u8]) -> String {
    if error.is_eof() {
        return "unexpected end of JSON input".into();
    }
    let text = error.to_string();
    let context = if text.starts_with("expected value") {
        "looking for beginning of value"
    } else if text.starts_with("key must be a string") || text.starts_with("trailing comma") {
        "looking for beginning of object key string"
    } else if text.starts_with("expected `:`") {
        "after object key"
    } else if text.starts_with("expected `,` or `}`") {
        "after object key:value pair"
    } else if text.starts_with("expected `,` or `]`") {
        "after array element"
    } else if text.starts_with("trailing characters") {
        "after top-level value"
    } else {
        return text;
    };
    let line = body.split(|byte| *byte == b'\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    let at = line.get(error.column().saturating_sub(1)).copied().unwrap_or(b' ');
    format!("invalid character '{}' {context}", at.escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use stead_json::json;

    #[test]
    fn duplicate_keys_are_reported_and_the_last_wins() {
        let body = br#"{"a": 1, "spec": {"c": [{"n": 1, "n": 2}], "x": {}}, "a": 2}"#;
        let document = parse_json(body).expect("JSON");
        assert_eq!(document.value, json!({"a": 2, "spec": {"c": [{"n": 2}], "x": {}}}));
        let problems = document.duplicates.problems();
        assert_eq!(problems, ["duplicate field \"spec.c[0].n\"", "duplicate field \"a\""]);
        assert_eq!(problems.iter().flat_map(|problem| warnings(problem)).collect::<Vec<_>>(), problems);
    }

    #[test]
    fn syntax_errors_have_the_texts_of_go() {
        for (body, expected) in [
            ("", "unexpected end of JSON input"),
            ("{\"a\":", "unexpected end of JSON input"),
            ("hello", "invalid character 'h' looking for beginning of value"),
            ("{a:1}", "invalid character 'a' looking for beginning of object key string"),
            ("{\"a\" 1}", "invalid character '1' after object key"),
            ("{\"a\":1 \"b\":2}", "invalid character '\\\"' after object key:value pair"),
            ("[1 2]", "invalid character '2' after array element"),
            ("{} x", "invalid character 'x' after top-level value"),
        ] {
            assert_eq!(parse_json(body.as_bytes()), Err(ParseError(expected.into())), "{body}");
        }
        assert!(parse_json(&[b'['; 100_000]).is_err());
        assert!(parse_json(b"\"\xff\"").is_err());
    }

    proptest! {
        #[test]
        fn texts_round_trip_and_nothing_panics(text in "\\PC{0,60}", number in any::<i64>()) {
            let value = json!({"t": text, "n": [number, null, true, 1.5]});
            prop_assert_eq!(parse_json(value.to_string().as_bytes()).map(|one| one.value), Ok(value.clone()));
            // JSON is valid YAML except for line breaks in strings, which YAML folds; serde_json escapes them.
            prop_assert_eq!(parse_yaml(&json!({"n": number}).to_string()).map(|one| one.value), Ok(json!({"n": number})));
            let _ = (parse_json(text.as_bytes()), parse_yaml(&text));
        }
    }
}
