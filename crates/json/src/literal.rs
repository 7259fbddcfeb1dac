//! The `json!` macro, and what its expansion calls.

use serde::Serialize;

use crate::{Map, Name, Text, Value};

/// A value in JSON's own syntax. Any serializable expression can stand for a value, and any string expression for a
/// name.
#[macro_export]
macro_rules! json {
    (null) => { $crate::Value::Null };
    ({}) => { $crate::Value::Object($crate::Map::new()) };
    ({ $($members:tt)+ }) => { $crate::json_members!([] [] $($members)+) };
    ([ $($elements:tt)* ]) => { $crate::json_elements!([] $($elements)*) };
    ($value:expr) => {{
        #[allow(unused_imports)]
        use $crate::literal::BySerializing as _;
        $crate::literal::Operand(&$value).to_json()
    }};
}

/// The first brackets have the finished elements.
#[doc(hidden)]
#[macro_export]
macro_rules! json_elements {
    ([$($done:expr,)*]) => { $crate::Value::Array(::std::vec![$($done),*]) };
    ([$($done:expr,)*] $next:tt $(, $($rest:tt)*)?) => {
        $crate::json_elements!([$($done,)* $crate::json!($next),] $($($rest)*)?)
    };
    ([$($done:expr,)*] $next:expr $(, $($rest:tt)*)?) => {
        $crate::json_elements!([$($done,)* $crate::json!($next),] $($($rest)*)?)
    };
}

/// The first brackets have the finished members, the second ones the tokens of the next name so far.
#[doc(hidden)]
#[macro_export]
macro_rules! json_members {
    ([$($done:expr,)*] []) => { $crate::Value::Object($crate::Map::of_members(::std::vec![$($done),*])) };
    ([$($done:expr,)*] [$($name:tt)*] $last:tt : $next:tt $(, $($rest:tt)*)?) => {
        $crate::json_members!([$($done,)* ($crate::json_name!($($name)* $last), $crate::json!($next)),] [] $($($rest)*)?)
    };
    ([$($done:expr,)*] [$($name:tt)*] $last:tt : $next:expr $(, $($rest:tt)*)?) => {
        $crate::json_members!([$($done,)* ($crate::json_name!($($name)* $last), $crate::json!($next)),] [] $($($rest)*)?)
    };
    ([$($done:expr,)*] [$($name:tt)*] $more:tt $($rest:tt)+) => {
        $crate::json_members!([$($done,)*] [$($name)* $more] $($rest)+)
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! json_name {
    ($name:literal) => {
        const { $crate::literal::name($name) }
    };
    ($name:expr) => {
        $crate::Name::new(&$name)
    };
}

/// A short name is stored in place like a parsed one, so that searching a map follows no pointers.
pub const fn name(text: &'static str) -> Name {
    if text.len() <= Name::INLINE_CAP { Name::new_inline(text) } else { Name::new_static(text) }
}

/// An expression in `json!`. Rust prefers the inherent `to_json` where it applies, so values are shared instead of
/// serialized.
pub struct Operand<'a, T: ?Sized>(pub &'a T);

impl<T: Direct + ?Sized> Operand<'_, T> {
    pub fn to_json(self) -> Value {
        self.0.direct()
    }
}

pub trait BySerializing {
    fn to_json(self) -> Value;
}

impl<T: Serialize + ?Sized> BySerializing for Operand<'_, T> {
    fn to_json(self) -> Value {
        crate::to_value(self.0).expect("maps in json! have strings as keys")
    }
}

/// Types that become a value without a serializer.
pub trait Direct {
    fn direct(&self) -> Value;
}

impl Direct for Value {
    fn direct(&self) -> Value {
        self.clone()
    }
}

impl Direct for Map {
    fn direct(&self) -> Value {
        Value::Object(self.clone())
    }
}

impl Direct for str {
    fn direct(&self) -> Value {
        self.into()
    }
}

impl Direct for String {
    fn direct(&self) -> Value {
        self.as_str().into()
    }
}

impl Direct for Text {
    fn direct(&self) -> Value {
        Value::String(self.clone())
    }
}

impl Direct for Vec<Value> {
    fn direct(&self) -> Value {
        Value::Array(self.clone())
    }
}

impl<T: Direct + ?Sized> Direct for &T {
    fn direct(&self) -> Value {
        (**self).direct()
    }
}
