//! Conversions of Rust's own types to values, and comparisons with them.

use crate::{Map, Name, Number, Value};

macro_rules! from {
    ($($($from:ty),+ => |$it:ident| $value:expr;)*) => {$($(
        impl From<$from> for Value {
            fn from($it: $from) -> Value {
                $value
            }
        }
    )+)*};
}

from! {
    bool => |flag| Value::Bool(flag);
    i8, i16, i32, i64, u8, u16, u32, u64, usize => |number| Value::Number(number.into());
    f64 => |number| Number::from_f64(number).map_or(Value::Null, Value::Number);
    Number => |number| Value::Number(number);
    Name => |text| Value::String(text);
    &str, String, std::borrow::Cow<'_, str> => |text| Value::String(text.into());
    Map => |map| Value::Object(map);
    &serde_json::Value => |other| crate::to_value(other).expect("JSON converts to JSON");
}

/// For libraries that work on the values of `serde_json`.
impl From<&Value> for serde_json::Value {
    fn from(value: &Value) -> serde_json::Value {
        serde_json::to_value(value).expect("JSON converts to JSON")
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(option: Option<T>) -> Value {
        option.map_or(Value::Null, Into::into)
    }
}

impl<T: Into<Value>> From<Vec<T>> for Value {
    fn from(list: Vec<T>) -> Value {
        list.into_iter().collect()
    }
}

impl<T: Into<Value>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(list: I) -> Value {
        Value::Array(list.into_iter().map(Into::into).collect())
    }
}

impl<N: Into<Name>, T: Into<Value>> FromIterator<(N, T)> for Value {
    fn from_iter<I: IntoIterator<Item = (N, T)>>(members: I) -> Value {
        Value::Object(members.into_iter().map(|(name, value)| (name, value.into())).collect())
    }
}

macro_rules! equal {
    ($of:ty: $($($other:ty),+ => |$value:ident, $it:ident| $is_equal:expr;)*) => {$($(
        impl PartialEq<$other> for $of {
            fn eq(&self, $it: &$other) -> bool {
                let $value = self;
                $is_equal
            }
        }
    )+)*};
}

equal! { Value:
    str, &str, String, Name => |value, text| value.as_str().map(str::as_bytes) == Some(text.as_bytes());
    bool => |value, flag| value.as_bool() == Some(*flag);
    i32, i64, u16, u32, u64, usize => |value, number| value.eq(&Value::from(*number));
    f64 => |value, number| value.as_f64() == Some(*number);
}

equal! { &Value:
    bool, i32, i64, u16, u32, u64, usize, f64 => |value, other| **value == *other;
}
