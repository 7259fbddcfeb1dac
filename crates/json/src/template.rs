//! `Template`: parses texts that resemble a known one by comparing them with it. Parts that are equal are shared instead of parsed.
//!
//! Contract: a result equals that of [`Value::parse_printed`].

use std::ops::Range;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::members::{Member, Members};
use crate::print::needs_escape;
use crate::{Map, Value};

pub struct Template {
    text: Vec<u8>,
    value: Value,
    root: Place,
    unread: &'static str,
}

/// Where a value is in the template's text, and where its members or elements are.
struct Place {
    bytes: Range<usize>,
    inner: Vec<Place>,
}

impl Template {
    /// `None` if the text is not exactly as its value prints. `unread` is as for [`Value::parse_printed`].
    pub fn of(text: &str, unread: &'static str) -> Option<Template> {
        let (value, mut printed) = (Value::parse_printed(text, unread).ok()?, Vec::with_capacity(text.len()));
        let root = print(&value, &mut printed);
        (printed == text.as_bytes()).then_some(Template { text: printed, value, root, unread })
    }

    /// `None` if the text is not JSON, or has white space that a printed value would not have.
    pub fn parse(&self, text: &str) -> Option<Value> {
        let mut parser = Parser { template: self, rest: text, open: Vec::with_capacity(64) };
        parser.value(&self.value, &self.root).filter(|_| parser.rest.is_empty())
    }
}

fn print(value: &Value, text: &mut Vec<u8>) -> Place {
    let (start, mut inner) = (text.len(), Vec::new());
    match value {
        Value::Array(list) if !list.is_empty() => {
            for element in list {
                text.push(if inner.is_empty() { b'[' } else { b',' });
                inner.push(print(element, text));
            }
            text.push(b']');
        }
        Value::Object(map) if map.text().is_none() && !map.is_empty() => {
            for (name, member) in map {
                text.push(if inner.is_empty() { b'{' } else { b',' });
                Value::from(name.as_str()).write_to(text);
                text.push(b':');
                inner.push(print(member, text));
            }
            text.push(b'}');
        }
        _ => value.write_to(text),
    }
    Place { bytes: start..text.len(), inner }
}

struct Parser<'a> {
    template: &'a Template,
    rest: &'a str,
    /// The members of all maps that have not ended yet.
    open: Vec<Member>,
}

impl Parser<'_> {
    /// Parses the next value. In its place the template has `known`.
    fn value(&mut self, known: &Value, place: &Place) -> Option<Value> {
        let (start, open) = (self.rest, self.open.len());
        // A number may be the beginning of a longer one.
        if self.skip(place.bytes.clone()).is_some()
            && matches!(self.rest.bytes().next(), None | Some(b',' | b']' | b'}'))
        {
            return Some(known.clone());
        }
        self.rest = start;
        self.of_same_shape(known, place).or_else(|| {
            self.rest = start;
            self.open.truncate(open);
            self.of_any_shape(known)
        })
    }

    /// A string without escapes, a list of the same length, or a map with the same names in the same order.
    fn of_same_shape(&mut self, known: &Value, place: &Place) -> Option<Value> {
        let mut end = place.bytes.start;
        let mut next = |parser: &mut Self, known: &Value, place: &Place| {
            parser.skip(std::mem::replace(&mut end, place.bytes.end)..place.bytes.start)?;
            parser.value(known, place)
        };
        let value = match known {
            Value::String(_) => {
                let (text, rest) = self.rest.strip_prefix('"')?.split_once('"')?;
                self.rest = rest;
                return (!needs_escape(text.as_bytes())).then(|| text.into());
            }
            Value::Array(known) => {
                let mut list = Vec::with_capacity(known.len());
                for (known, place) in known.iter().zip(&place.inner) {
                    list.push(next(self, known, place)?);
                }
                Value::Array(list)
            }
            Value::Object(known) if known.text().is_none() => {
                let start = self.open.len();
                for ((name, known), place) in known.iter().zip(&place.inner) {
                    let member = next(self, known, place)?;
                    self.open.push((name.clone(), member));
                }
                let members = Members::of(&mut self.open[start..]);
                self.open.truncate(start);
                Value::Object(Map(members))
            }
            _ => return None,
        };
        self.skip(end..place.bytes.end).map(|()| value)
    }

    fn of_any_shape(&mut self, known: &Value) -> Option<Value> {
        let text = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(self.rest)).ok()?.get();
        self.rest = self.rest.strip_prefix(text)?;
        match known.as_object().and_then(Map::text) {
            Some(_) if text.starts_with("{\"") => Some(Value::Object(Map(Members::printed(text)))),
            _ => Value::parse_printed(text, self.template.unread).ok(),
        }
    }

    /// Skips a part of the template's text, if that comes next.
    fn skip(&mut self, bytes: Range<usize>) -> Option<()> {
        let (next, rest) = self.rest.split_at_checked(bytes.len())?;
        (*next.as_bytes() == self.template.text[bytes]).then(|| self.rest = rest)
    }
}
