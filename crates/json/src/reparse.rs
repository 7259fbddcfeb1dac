//! Parses text that was printed from a value, such as a stored object. Chosen maps stay text until somebody reads them.

use std::fmt;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::de::visit_scalars;
use crate::members::{Member, Members, is_same};
use crate::{Map, Name, Value};

impl Value {
    /// Maps that are members with the name `unread` are kept as by [`Map::printed`].
    ///
    /// # Errors
    /// When the text is not JSON.
    pub fn parse_printed(text: &str, unread: &str) -> serde_json::Result<Value> {
        let mut from = serde_json::Deserializer::from_str(text);
        // It is as deep as a value that existed. With its managedFields, an object is deeper than any request.
        from.disable_recursion_limit();
        let value = Builder { unread, open: Vec::with_capacity(64) }.deserialize(&mut from)?;
        from.end().map(|()| value)
    }
}

struct Builder<'a> {
    unread: &'a str,
    /// The members of all maps that have not ended yet.
    open: Vec<Member>,
}

impl<'de> DeserializeSeed<'de> for &mut Builder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Builder<'_> {
    type Value = Value;

    visit_scalars!();

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = from.next_element_seed(&mut *self)? {
            list.push(element);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        let start = self.open.len();
        while let Some(name) = from.next_key::<Name>()? {
            let value = match is_same(&name, self.unread) {
                true => match from.next_value::<&RawValue>()?.get() {
                    text if text.starts_with("{\"") => Value::Object(Map(Members::printed(text))),
                    text => Value::parse_printed(text, self.unread).map_err(A::Error::custom)?,
                },
                false => from.next_value_seed(&mut *self)?,
            };
            self.open.push((name, value));
        }
        let members = Members::of(&mut self.open[start..]);
        self.open.truncate(start);
        Ok(Value::Object(Map(members)))
    }
}
