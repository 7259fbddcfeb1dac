//! Reads of an object's JSON what the machinery needs, and passes over the rest: a start reads everything there is.

use std::fmt;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use stead_json::{Map, Name, Value};

use super::Meta;

/// The metadata, and a value that has nothing but these dotted paths.
pub fn pick(json: &str, paths: &[&str]) -> serde_json::Result<(Meta, Value)> {
    let mut from = serde_json::Deserializer::from_str(json);
    let picked = Whole(paths).deserialize(&mut from)?;
    from.end()?;
    Ok(picked)
}

struct Whole<'a>(&'a [&'a str]);

impl<'de> DeserializeSeed<'de> for Whole<'_> {
    type Value = (Meta, Value);

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(Meta, Value), D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Whole<'_> {
    type Value = (Meta, Value);

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(Meta, Value), A::Error> {
        let (mut meta, mut picked) = (None, Map::new());
        while let Some(key) = map.next_key::<Name>()? {
            if key == "metadata" {
                meta = Some(map.next_value()?);
            } else {
                take(&mut map, key, self.0, &mut picked)?;
            }
        }
        Ok((meta.ok_or_else(|| A::Error::missing_field("metadata"))?, Value::Object(picked)))
    }
}

/// Reads the value of a key as far as paths lead through it.
fn take<'de, A: MapAccess<'de>>(map: &mut A, key: Name, paths: &[&str], picked: &mut Map) -> Result<(), A::Error> {
    let rests = paths.iter().filter_map(|path| path.strip_prefix(&*key));
    let deeper: Vec<&str> = rests.filter(|rest| rest.is_empty() || rest.starts_with('.')).collect();
    let value = match () {
        () if deeper.is_empty() => return map.next_value::<IgnoredAny>().map(drop),
        () if deeper.contains(&"") => map.next_value()?,
        () => {
            let deeper: Vec<&str> = deeper.iter().filter_map(|rest| rest.strip_prefix('.')).collect();
            map.next_value_seed(Part(&deeper))?
        }
    };
    picked.insert(key, value);
    Ok(())
}

/// A value on the way to a path's end; what is no map there has nothing that is looked for.
struct Part<'a>(&'a [&'a str]);

impl<'de> DeserializeSeed<'de> for Part<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Part<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut picked = Map::new();
        while let Some(key) = map.next_key::<Name>()? {
            take(&mut map, key, self.0, &mut picked)?;
        }
        Ok(Value::Object(picked))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(Value::Null)
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_str<E>(self, _: &str) -> Result<Value, E> {
        Ok(Value::Null)
    }
}
