//! `Reader`: reads many stored objects of one kind. Most differ from an earlier one only in some strings, so they are compared with it and
//! not parsed.
//!
//! Contract: each result equals that of [`Object::of_json`].

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Fields, Key, Meta, NotAnObject, Object, pick, read_paths};
use crate::difference::common;

/// The Events of a pod have three shapes.
const SHAPES_MAX: usize = 4;
/// Making a shape takes as long as parsing several objects, so objects that all differ must not each get one.
const MISSES_PER_SHAPE: usize = 32;
/// Larger objects rarely resemble each other.
const SHAPE_BYTES_MAX: usize = 32 << 10;

pub struct Reader {
    fields: &'static Fields,
    /// The one that fitted last comes first.
    shapes: VecDeque<Shape>,
    misses: usize,
}

impl Reader {
    pub fn new(fields: &Fields) -> Reader {
        Reader { fields: fields.interned(), shapes: VecDeque::new(), misses: 0 }
    }

    /// # Errors
    /// When the bytes are not JSON with metadata.
    pub fn read(&mut self, key: Key, json: Bytes) -> Result<Object, NotAnObject> {
        let fitting = self.shapes.iter().enumerate().find_map(|(index, shape)| Some((index, shape.read(&json)?)));
        if let Some((index, (meta, texts))) = fitting {
            let object = Object::assemble(key, meta, (json.clone(), None), texts, self.fields);
            self.shapes.swap(0, index);
            return Ok(object);
        }
        self.misses += 1;
        if self.misses.is_multiple_of(MISSES_PER_SHAPE)
            && json.len() <= SHAPE_BYTES_MAX
            && let Some(shape) = Shape::of(&json, self.fields)
        {
            self.shapes.truncate(SHAPES_MAX - 1);
            self.shapes.push_front(shape);
        }
        Object::of_json(key, json, self.fields)
    }
}

/// The text of an object, with the strings that may differ in another one.
struct Shape {
    text: String,
    meta: Meta,
    meta_start: usize,
    /// Where the text at each of `read_paths` is. `0..0` if there is none.
    selected: Vec<Range<usize>>,
    /// Without their quotes, in order.
    strings: Vec<(Range<usize>, Role)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Unread,
    Selected,
    Uid,
    Revision,
    Created,
    /// A label, an owner or the like. If it differs, the metadata is parsed.
    OtherMetadata,
}

impl Shape {
    fn of(json: &[u8], fields: &Fields) -> Option<Shape> {
        #[derive(Deserialize)]
        struct Root<'a> {
            #[serde(borrow)]
            metadata: &'a RawValue,
        }
        let text = std::str::from_utf8(json).ok()?;
        let (meta, texts) = pick::pick(text, &Vec::from_iter(read_paths(fields))).ok()?;
        let selected = texts.iter().map(|one| matches!(one, Cow::Borrowed(_)).then(|| range_in(text, one)));
        let selected: Vec<_> = selected.collect::<Option<_>>()?;
        let metadata = serde_json::from_str::<Root>(text).ok()?.metadata.get();
        let members: BTreeMap<&str, &RawValue> = serde_json::from_str(metadata).ok()?;

        let (mut strings, mut at) = (Vec::new(), 0);
        while let Some(quote) = text[at..].find('"') {
            let mut from = serde_json::Deserializer::from_str(&text[at + quote..]);
            let quoted = range_in(text, <&RawValue>::deserialize(&mut from).ok()?.get());
            let range = quoted.start + 1..quoted.end - 1;
            at = quoted.end;
            let member = members.iter().find(|(_, value)| range_in(text, value.get()).contains(&quoted.start));
            let role = match member.map(|(name, _)| *name) {
                // Names differ here, too: one has the pod's address.
                Some("managedFields") => Role::Unread,
                _ if text[at..].trim_start().starts_with(':') => continue,
                Some("name" | "generateName" | "namespace") => Role::Unread,
                Some("uid") => Role::Uid,
                Some("resourceVersion") => Role::Revision,
                Some("creationTimestamp") => Role::Created,
                Some(_) => Role::OtherMetadata,
                None if selected.contains(&range) => Role::Selected,
                None => Role::Unread,
            };
            strings.push((range, role));
        }
        Some(Shape { text: text.to_owned(), meta, meta_start: range_in(text, metadata).start, selected, strings })
    }

    /// The result of [`pick::pick`], if the JSON has this shape.
    fn read<'a>(&'a self, json: &'a [u8]) -> Option<(Meta, Vec<Cow<'a, str>>)> {
        let mut texts: Vec<Cow<str>> = self.selected.iter().map(|range| self.text[range.clone()].into()).collect();
        let (mut meta, mut meta_start, mut parses_meta) = (self.meta.clone(), self.meta_start, false);
        let (mut ours, mut theirs, mut strings) = (0, 0, self.strings.iter());
        loop {
            let same = common(&self.text.as_bytes()[ours..], &json[theirs..]);
            if (ours + same, theirs + same) == (self.text.len(), json.len()) {
                break;
            }
            let (range, role) = strings.find(|(range, _)| range.end >= ours + same)?;
            let start = theirs + Some(range.start - ours).filter(|ahead| *ahead <= same)?;
            let content = &json[start..start + string_length(&json[start..], *role == Role::Unread)?];
            (ours, theirs) = (range.end, start + content.len());
            if ours < self.meta_start {
                meta_start = theirs + (self.meta_start - ours);
            }
            let text = || std::str::from_utf8(content).ok();
            match role {
                Role::Unread => {}
                Role::Selected => {
                    for (selected, _) in texts.iter_mut().zip(&self.selected).filter(|(_, at)| *at == range) {
                        *selected = text()?.into();
                    }
                }
                Role::Uid => text()?.clone_into(&mut meta.uid),
                Role::Revision => meta.resource_version = text()?.parse().ok()?,
                Role::Created => meta.creation_timestamp = Some(text()?.parse().ok()?),
                Role::OtherMetadata => parses_meta = true,
            }
        }
        if parses_meta {
            meta = Meta::deserialize(&mut serde_json::Deserializer::from_slice(&json[meta_start..])).ok()?;
        }
        Some((meta, texts))
    }
}

/// Where a slice of a text is in it. `0..0` for any other slice.
fn range_in(text: &str, part: &str) -> Range<usize> {
    let start = part.as_ptr().addr().checked_sub(text.as_ptr().addr()).filter(|start| *start < text.len());
    start.map_or(0..0, |start| start..start + part.len())
}

/// The position of a string's closing quote, if only printable ASCII without escapes comes before it.
fn string_length(json: &[u8], allows_escaped_quotes: bool) -> Option<usize> {
    let is_special = |byte: &u8| !matches!(byte, b' '..=b'~') | (*byte == b'"') | (*byte == b'\\');
    let mut at = 0;
    loop {
        // Without an early exit, a block takes a few vector instructions.
        let blocks = json[at..].as_chunks::<16>().0.iter();
        at += 16 * blocks.take_while(|block| !block.iter().fold(false, |any, byte| any | is_special(byte))).count();
        at += json[at..].iter().position(is_special)?;
        match json[at..] {
            [b'"', ..] => return Some(at),
            [b'\\', b'"', ..] if allows_escaped_quotes => at += 2,
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use stead_json::json;

    use super::*;

    const FIELDS: Fields = Fields {
        selectable: &["spec.nodeName", "spec.empty", "spec.absent", "source", "reportingComponent"],
        ..Fields::NONE
    };

    fn pod(number: usize) -> Vec<u8> {
        let address = stead_json::Map::from_iter([(format!("k:{{\"ip\":\"10.0.0.{number}\"}}"), json!({}))]);
        let metadata = json!({"name": format!("web-{number}"), "uid": format!("u{number}"),
            "labels": {"third": (number % 3).to_string()}, "generation": 1, "finalizers": ["a"],
            "creationTimestamp": format!("2026-01-01T00:00:{:02}Z", number % 60),
            "managedFields": [{"fieldsV1": stead_json::Value::Object(address)}], "resourceVersion": number.to_string()});
        let spec = json!({"nodeName": format!("n{number}"), "empty": "e".repeat(number % 2), "uid": "\u{e9}\n\\"});
        json!({"before": "x".repeat(number % 40), "metadata": metadata, "spec": spec, "reportingComponent": number.to_string()})
            .to_bytes()
    }

    fn assert_reads_alike(reader: &mut Reader, json: Vec<u8>) {
        let (key, json) = (Key::new("pods", "a", "b"), Bytes::from(json));
        let parts = |object: Object| (object.meta, object.selected, object.json.bytes());
        let compared = reader.read(key.clone(), json.clone()).map(parts).ok();
        assert!(compared == Object::of_json(key, json.clone(), &FIELDS).map(parts).ok(), "{json:?}");
    }

    fn reader_with_shape() -> Reader {
        Reader { shapes: [Shape::of(&pod(0), &FIELDS).unwrap()].into(), ..Reader::new(&FIELDS) }
    }

    #[test]
    fn of_a_thousand_similar_objects_only_the_first_are_parsed() {
        let mut reader = Reader::new(&FIELDS);
        (0..1000).for_each(|number| assert_reads_alike(&mut reader, pod(number)));
        assert_eq!(reader.misses, MISSES_PER_SHAPE);
    }

    #[test]
    fn a_change_at_any_position_is_read_as_the_parser_reads_it() {
        let json = pod(3);
        for at in 0..json.len() {
            let (mut reader, (before, after)) = (reader_with_shape(), json.split_at(at));
            assert_reads_alike(&mut reader, before.to_vec());
            for new in [&b""[..], b"7", b"\"", b"\\", b"\\\"", b"\\u0041", b"\n", b"\xff", b"\",\"uid\":\""] {
                assert_reads_alike(&mut reader, [before, new, after].concat());
                assert_reads_alike(&mut reader, [before, new, &after[1..]].concat());
            }
        }
    }

    proptest! {
        #[test]
        fn several_changes_are_read_as_the_parser_reads_them(
            changes in prop::collection::vec((any::<prop::sample::Index>(), r#"[a1"\\:,{}é ]{0,3}"#), 1..4),
        ) {
            let mut json = pod(7);
            for (at, new) in changes {
                let at = at.index(json.len());
                json.splice(at..=at, new.into_bytes());
            }
            assert_reads_alike(&mut reader_with_shape(), json.clone());
            let shapes = Shape::of(&json, &FIELDS).into_iter().collect();
            assert_reads_alike(&mut Reader { shapes, ..Reader::new(&FIELDS) }, pod(7));
        }
    }
}
