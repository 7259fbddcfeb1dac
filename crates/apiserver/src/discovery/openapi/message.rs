//! Encodes JSON documents as gnostic's protobuf messages, given the field number of each member.
//!
//! Contract: members without a field are omitted, as gnostic does. A map becomes a list of name-value pairs, and a
//! value of any type becomes YAML text (JSON is YAML). Alternatives become a message with one field for each.

use stead_api::protobuf::Writer;
use stead_json::Value;

pub(super) type Fill = fn(&mut Writer, &Value);

/// What a member of an object is.
#[derive(Clone, Copy)]
pub(super) enum MemberType {
    Text,
    Flag,
    Whole,
    Number,
    Texts,
    Any,
    Anys,
    One(Fill),
    Many(Fill),
}

pub(super) type Member = (&'static str, u32, MemberType);

/// The members of an object; those that begin with `x-` are all in the field `extension`.
pub(super) fn members(writer: &mut Writer, value: &Value, table: &[Member], extension: u32) {
    for (name, value) in value.as_object().into_iter().flatten() {
        if name.starts_with("x-") {
            writer.nested(extension, |writer| {
                writer.slice(1, name.as_bytes());
                writer.nested(2, |writer| any(writer, value));
            });
        } else if let Some((_, number, of)) = table.iter().find(|(known, ..)| known == name) {
            member(writer, *number, *of, value);
        }
    }
}

fn member(writer: &mut Writer, number: u32, of: MemberType, value: &Value) {
    let list = value.as_array().into_iter().flatten();
    match (of, value) {
        (MemberType::Text, Value::String(text)) => writer.slice(number, text.as_bytes()),
        (MemberType::Flag, Value::Bool(flag)) => writer.number(number, u64::from(*flag)),
        (MemberType::Whole, value) => value.as_i64().into_iter().for_each(|whole| writer.number(number, whole as u64)),
        (MemberType::Number, value) => value.as_f64().into_iter().for_each(|given| writer.double(number, given)),
        (MemberType::Texts, _) => {
            list.filter_map(Value::as_str).for_each(|text| writer.slice(number, text.as_bytes()));
        }
        (MemberType::Any, value) => writer.nested(number, |writer| any(writer, value)),
        (MemberType::Anys, _) => list.for_each(|one| writer.nested(number, |writer| any(writer, one))),
        (MemberType::One(fill), value) => writer.nested(number, |writer| fill(writer, value)),
        (MemberType::Many(fill), _) => list.for_each(|one| writer.nested(number, |writer| fill(writer, one))),
        (MemberType::Text | MemberType::Flag, _) => {}
    }
}

/// A map.
pub(super) fn named(writer: &mut Writer, number: u32, value: &Value, fill: Fill) {
    for (name, value) in value.as_object().into_iter().flatten() {
        writer.nested(number, |writer| {
            writer.slice(1, name.as_bytes());
            writer.nested(2, |writer| fill(writer, value));
        });
    }
}

pub(super) fn any(writer: &mut Writer, value: &Value) {
    writer.slice(2, value.to_string().as_bytes());
}

/// One text or many.
pub(super) fn texts(writer: &mut Writer, value: &Value) {
    match value {
        Value::String(text) => writer.slice(1, text.as_bytes()),
        value => member(writer, 1, MemberType::Texts, value),
    }
}

/// The bytes at a path of field numbers: the first of each.
#[cfg(test)]
pub(super) fn at<'a>(mut bytes: &'a [u8], path: &[u32]) -> Option<&'a [u8]> {
    use stead_api::protobuf::{Reader, Wire};
    for wanted in path {
        let mut reader = Reader::new(bytes);
        bytes = loop {
            match reader.field().ok()?? {
                (number, Wire::Bytes(found)) if number == *wanted => break found,
                _ => {}
            }
        };
    }
    Some(bytes)
}
