//! Reads the metadata and a few fields of an object's JSON, and skips the rest.

use std::borrow::Cow;
use std::fmt;

use serde::de::value::SeqAccessDeserializer;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use stead_json::Value;

use super::{CLUSTER_IPS, Meta, NODE_PORTS, node_ports_text, scalar_text};

/// The metadata, and the text at each dotted path as `path_text` gives it.
pub fn pick<'de>(json: &'de str, paths: &[&str]) -> serde_json::Result<(Meta, Vec<Cow<'de, str>>)> {
    let (paths, more) = paths.split_at(paths.len().min(u64::BITS as usize));
    let (mut from, mut texts) = (serde_json::Deserializer::from_str(json), vec![Cow::Borrowed(""); paths.len()]);
    let position = Position { paths, matching: (0..paths.len()).map(|index| 1 << index).sum(), offset: 0 };
    let meta = from.deserialize_map(Root(Field { position, texts: &mut texts }))?;
    from.end()?;
    if !more.is_empty() {
        texts.extend(pick(json, more)?.1);
    }
    Ok((meta, texts))
}

/// A place in the JSON, as far as the paths are concerned.
#[derive(Clone, Copy)]
struct Position<'a> {
    paths: &'a [&'a str],
    /// A bit for each path that leads to this place or through it.
    matching: u64,
    /// Where the next member's name begins in those paths.
    offset: usize,
}

impl<'a> Position<'a> {
    fn matching(self) -> impl Iterator<Item = (usize, &'a str)> {
        let mut left = self.matching;
        std::iter::from_fn(move || {
            let index = left.trailing_zeros() as usize;
            left &= left.checked_sub(1)?;
            Some((index, self.paths[index]))
        })
    }

    fn member(self, name: &str) -> Position<'a> {
        let end = self.offset + name.len();
        let leads_there = |path: &[u8]| {
            // Most paths differ in the first letter already.
            path.get(self.offset) == name.as_bytes().first()
                && path.get(end).is_none_or(|next| *next == b'.')
                && path.get(self.offset..end) == Some(name.as_bytes())
        };
        let matching = self.matching().filter(|(_, path)| leads_there(path.as_bytes())).map(|(index, _)| 1 << index);
        let matching = Some(matching.sum()).filter(|bits| *bits != 0 && !name.contains('.')).unwrap_or(0);
        Position { matching, offset: end + 1, ..self }
    }
}

/// Reads the name of a member. Returns its position, and whether it is `metadata`.
impl<'de, 'a> DeserializeSeed<'de> for Position<'a> {
    type Value = (Position<'a>, bool);

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_str(self)
    }
}

impl<'a> Visitor<'_> for Position<'a> {
    type Value = (Position<'a>, bool);

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        Ok((self.member(name), name == "metadata"))
    }
}

struct Root<'a, 'de>(Field<'a, 'de>);

impl<'de> Visitor<'de> for Root<'_, 'de> {
    type Value = Meta;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Meta, A::Error> {
        let mut meta = None;
        while let Some((position, is_metadata)) = map.next_key_seed(self.0.position)? {
            match is_metadata {
                true => meta = Some(map.next_value()?),
                false => map.next_value_seed(Field { position, texts: self.0.texts })?,
            }
        }
        meta.ok_or_else(|| A::Error::missing_field("metadata"))
    }
}

/// Reads a value as far as paths lead into it.
struct Field<'a, 'de> {
    position: Position<'a>,
    texts: &'a mut [Cow<'de, str>],
}

impl<'de> Field<'_, 'de> {
    /// Gives the text to the paths that end here.
    fn found<E>(self, text: Cow<'de, str>) -> Result<(), E> {
        for (index, _) in self.position.matching().filter(|(_, path)| path.len() < self.position.offset) {
            self.texts[index] = text.clone();
        }
        Ok(())
    }

    fn found_scalar<E>(self, scalar: impl Into<Value>) -> Result<(), E> {
        self.found(scalar_text(&scalar.into()).into_owned().into())
    }
}

impl<'de> DeserializeSeed<'de> for Field<'_, 'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        match self.position.matching {
            0 => from.deserialize_ignored_any(IgnoredAny).map(drop),
            _ => from.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Field<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((position, _)) = map.next_key_seed(self.position)? {
            map.next_value_seed(Field { position, texts: self.texts })?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let are_ports = |path: &str| path == NODE_PORTS && path.get(self.position.offset..) == Some("nodePort");
        if let Some((index, _)) = self.position.matching().find(|(_, path)| are_ports(path)) {
            self.texts[index] = node_ports_text(&Value::deserialize(SeqAccessDeserializer::new(items))?).into();
            return Ok(());
        }
        if self.position.matching().any(|(_, path)| path == CLUSTER_IPS)
            && items.next_element::<IgnoredAny>()?.is_some()
        {
            match items.next_element::<Value>()? {
                Some(second) => self.found_scalar(second)?,
                None => return Ok(()),
            }
        }
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, flag: bool) -> Result<(), E> {
        self.found_scalar(flag)
    }

    fn visit_i64<E>(self, number: i64) -> Result<(), E> {
        self.found_scalar(number)
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        self.found_scalar(number)
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        self.found_scalar(number)
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<(), E> {
        self.found(text.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        self.found(text.to_owned().into())
    }
}
