//! Serialization: values to text, and typed data to values.

use serde::ser::{self, Error as _};
use serde::{Serialize, Serializer};
use serde_json::Error;

use crate::{Map, Name, Value};

/// # Errors
/// When a map has keys that are neither strings, numbers nor booleans.
pub fn to_value<T: Serialize>(typed: T) -> Result<Value, Error> {
    typed.serialize(Builder)
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Value::Null => to.serialize_unit(),
            Value::Bool(flag) => to.serialize_bool(*flag),
            Value::Number(number) => number.serialize(to),
            Value::String(text) => to.serialize_str(text),
            Value::Array(list) => to.collect_seq(list),
            Value::Object(map) => map.serialize(to),
        }
    }
}

impl Serialize for Map {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self)
    }
}

struct Builder;

/// An array or an object that is being built.
struct Parts<T> {
    parts: Vec<T>,
    /// The variant of an enum whose content this is.
    variant: Option<&'static str>,
}

type Elements = Parts<Value>;
type Members = Parts<(Name, Value)>;

fn parts<T>(variant: Option<&'static str>, length: usize) -> Result<Parts<T>, Error> {
    Ok(Parts { parts: Vec::with_capacity(length), variant })
}

fn tagged(variant: Option<&'static str>, content: Value) -> Result<Value, Error> {
    Ok(match variant {
        Some(variant) => Value::from_iter([(variant, content)]),
        None => content,
    })
}

macro_rules! serialize_scalars {
    ($($method:ident: $scalar:ty),*) => {$(
        fn $method(self, scalar: $scalar) -> Result<Value, Error> {
            Ok(scalar.into())
        }
    )*};
}

impl Serializer for Builder {
    type Ok = Value;
    type Error = Error;
    type SerializeSeq = Elements;
    type SerializeTuple = Elements;
    type SerializeTupleStruct = Elements;
    type SerializeTupleVariant = Elements;
    type SerializeMap = Members;
    type SerializeStruct = Members;
    type SerializeStructVariant = Members;

    serialize_scalars!(serialize_bool: bool, serialize_f64: f64, serialize_str: &str);
    serialize_scalars!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    serialize_scalars!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_i128(self, number: i128) -> Result<Value, Error> {
        crate::Number::from_i128(number).map(Value::Number).ok_or_else(|| Error::custom("number out of range"))
    }

    fn serialize_u128(self, number: u128) -> Result<Value, Error> {
        self.serialize_i128(number.try_into().unwrap_or(i128::MAX))
    }

    fn serialize_f32(self, number: f32) -> Result<Value, Error> {
        Ok(f64::from(number).into())
    }

    fn serialize_char(self, letter: char) -> Result<Value, Error> {
        Ok(letter.to_string().into())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<Value, Error> {
        Ok(bytes.iter().copied().collect())
    }

    fn serialize_none(self) -> Result<Value, Error> {
        Ok(Value::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, content: &T) -> Result<Value, Error> {
        content.serialize(self)
    }

    fn serialize_unit(self) -> Result<Value, Error> {
        Ok(Value::Null)
    }

    fn serialize_unit_struct(self, _: &str) -> Result<Value, Error> {
        Ok(Value::Null)
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result<Value, Error> {
        Ok(variant.into())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, content: &T) -> Result<Value, Error> {
        content.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        content: &T,
    ) -> Result<Value, Error> {
        tagged(Some(variant), content.serialize(self)?)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Elements, Error> {
        parts(None, length.unwrap_or(0))
    }

    fn serialize_tuple(self, length: usize) -> Result<Elements, Error> {
        parts(None, length)
    }

    fn serialize_tuple_struct(self, _: &str, length: usize) -> Result<Elements, Error> {
        parts(None, length)
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, variant: &'static str, length: usize) -> Result<Elements, Error> {
        parts(Some(variant), length)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Members, Error> {
        parts(None, length.unwrap_or(0))
    }

    fn serialize_struct(self, _: &str, length: usize) -> Result<Members, Error> {
        parts(None, length)
    }

    fn serialize_struct_variant(self, _: &str, _: u32, variant: &'static str, length: usize) -> Result<Members, Error> {
        parts(Some(variant), length)
    }
}

macro_rules! build_array {
    ($($of:ident: $add:ident),*) => {$(
        impl ser::$of for Elements {
            type Ok = Value;
            type Error = Error;

            fn $add<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), Error> {
                self.parts.push(element.serialize(Builder)?);
                Ok(())
            }

            fn end(self) -> Result<Value, Error> {
                tagged(self.variant, Value::Array(self.parts))
            }
        }
    )*};
}

build_array!(SerializeSeq: serialize_element, SerializeTuple: serialize_element);
build_array!(SerializeTupleStruct: serialize_field, SerializeTupleVariant: serialize_field);

impl Members {
    fn add(&mut self, name: &'static str, value: Result<Value, Error>) -> Result<(), Error> {
        self.parts.push((Name::new_static(name), value?));
        Ok(())
    }
}

macro_rules! build_object {
    ($($of:ident),*) => {$(
        impl ser::$of for Members {
            type Ok = Value;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
                self.add(name, value.serialize(Builder))
            }

            fn end(self) -> Result<Value, Error> {
                ser::SerializeMap::end(self)
            }
        }
    )*};
}

build_object!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Members {
    type Ok = Value;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        let name = match key.serialize(Builder)? {
            Value::String(text) => text,
            scalar @ (Value::Number(_) | Value::Bool(_)) => scalar.to_string().into(),
            _ => return Err(Error::custom("key must be a string")),
        };
        self.parts.push((name, Value::Null));
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let (_, last) = self.parts.last_mut().ok_or_else(|| Error::custom("a value came before its key"))?;
        *last = value.serialize(Builder)?;
        Ok(())
    }

    fn end(self) -> Result<Value, Error> {
        tagged(self.variant, Value::Object(Map::of_members(self.parts)))
    }
}
