//! `Value`: any JSON value, and access to its parts.

use std::fmt;

use crate::{Map, Name, Number};

/// A JSON string. Short ones need no allocation, and copies of long ones share it.
pub type Text = smol_str::SmolStr;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Number(Number),
    String(Text),
    Array(Vec<Value>),
    Object(Map),
}

static NULL: Value = Value::Null;

impl Value {
    pub fn get(&self, step: impl Step) -> Option<&Value> {
        step.find(self)
    }

    pub fn get_mut(&mut self, step: impl Step) -> Option<&mut Value> {
        step.find_mut(self)
    }

    /// The part that a JSON pointer (RFC 6901) names.
    pub fn pointer(&self, pointer: &str) -> Option<&Value> {
        tokens(pointer)?
            .try_fold(self, |at, token| if at.is_array() { at.get(position(&token)?) } else { at.get(&token) })
    }

    pub fn pointer_mut(&mut self, pointer: &str) -> Option<&mut Value> {
        tokens(pointer)?
            .try_fold(self, |at, token| if at.is_array() { at.get_mut(position(&token)?) } else { at.get_mut(&token) })
    }

    /// Leaves null in its place.
    #[inline]
    pub fn take(&mut self) -> Value {
        std::mem::take(self)
    }

    /// Sorts the members of every object in it by name.
    pub fn sort_all_objects(&mut self) {
        match self {
            Value::Array(list) => list.iter_mut().for_each(Value::sort_all_objects),
            Value::Object(map) => {
                map.sort_keys();
                map.values_mut().for_each(Value::sort_all_objects);
            }
            _ => {}
        }
    }

    /// The compact JSON text.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut text = Vec::with_capacity(128);
        self.write_to(&mut text);
        text
    }

    /// Appends the compact JSON text.
    pub fn write_to(&self, text: &mut Vec<u8>) {
        crate::print::print(self, text);
    }

    /// # Errors
    /// When the text is not JSON.
    pub fn parse(text: &[u8]) -> serde_json::Result<Value> {
        match std::str::from_utf8(text) {
            // Checking the whole text at once is faster than checking each string.
            Ok(text) => serde_json::from_str(text),
            Err(error) => Err(serde::de::Error::custom(error)),
        }
    }

    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    #[inline]
    pub fn is_boolean(&self) -> bool {
        matches!(self, Value::Bool(_))
    }

    #[inline]
    pub fn is_number(&self) -> bool {
        matches!(self, Value::Number(_))
    }

    pub fn is_integer(&self) -> bool {
        matches!(self, Value::Number(number) if !number.is_f64())
    }

    #[inline]
    pub fn is_string(&self) -> bool {
        matches!(self, Value::String(_))
    }

    #[inline]
    pub fn is_array(&self) -> bool {
        matches!(self, Value::Array(_))
    }

    #[inline]
    pub fn is_object(&self) -> bool {
        matches!(self, Value::Object(_))
    }

    #[inline]
    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(flag) = self { Some(*flag) } else { None }
    }

    #[inline]
    pub fn as_i64(&self) -> Option<i64> {
        if let Value::Number(number) = self { number.as_i64() } else { None }
    }

    #[inline]
    pub fn as_u64(&self) -> Option<u64> {
        if let Value::Number(number) = self { number.as_u64() } else { None }
    }

    #[inline]
    pub fn as_f64(&self) -> Option<f64> {
        if let Value::Number(number) = self { number.as_f64() } else { None }
    }

    #[inline]
    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = self { Some(text) } else { None }
    }

    #[inline]
    pub fn as_array(&self) -> Option<&Vec<Value>> {
        if let Value::Array(list) = self { Some(list) } else { None }
    }

    #[inline]
    pub fn as_array_mut(&mut self) -> Option<&mut Vec<Value>> {
        if let Value::Array(list) = self { Some(list) } else { None }
    }

    #[inline]
    pub fn as_object(&self) -> Option<&Map> {
        if let Value::Object(map) = self { Some(map) } else { None }
    }

    #[inline]
    pub fn as_object_mut(&mut self) -> Option<&mut Map> {
        if let Value::Object(map) = self { Some(map) } else { None }
    }
}

fn tokens(pointer: &str) -> Option<impl Iterator<Item = Name>> {
    let unescaped = |token: &str| match token.contains('~') {
        true => Name::from(token.replace("~1", "/").replace("~0", "~")),
        false => Name::from(token),
    };
    let mut tokens = pointer.split('/');
    tokens.next()?.is_empty().then(|| tokens.map(unescaped))
}

/// A position in a pointer has neither a sign nor leading zeros.
fn position(token: &str) -> Option<usize> {
    token.parse().ok().filter(|_| token == "0" || !token.starts_with(['0', '+']))
}

/// What leads to a part of a value: a name in an object, or a position in an array.
pub trait Step {
    fn find<'v>(&self, value: &'v Value) -> Option<&'v Value>;
    fn find_mut<'v>(&self, value: &'v mut Value) -> Option<&'v mut Value>;
    /// For an assignment: null becomes an object, and a missing member is added.
    ///
    /// # Panics
    /// When the value has another type, or the array is too short.
    fn find_or_add<'v>(&self, value: &'v mut Value) -> &'v mut Value;
}

impl Step for usize {
    fn find<'v>(&self, value: &'v Value) -> Option<&'v Value> {
        value.as_array()?.get(*self)
    }

    fn find_mut<'v>(&self, value: &'v mut Value) -> Option<&'v mut Value> {
        value.as_array_mut()?.get_mut(*self)
    }

    fn find_or_add<'v>(&self, value: &'v mut Value) -> &'v mut Value {
        self.find_mut(value).unwrap_or_else(|| panic!("the value has no element {self}"))
    }
}

impl Step for str {
    fn find<'v>(&self, value: &'v Value) -> Option<&'v Value> {
        value.as_object()?.get(self)
    }

    fn find_mut<'v>(&self, value: &'v mut Value) -> Option<&'v mut Value> {
        value.as_object_mut()?.get_mut(self)
    }

    fn find_or_add<'v>(&self, value: &'v mut Value) -> &'v mut Value {
        if value.is_null() {
            *value = Value::Object(Map::new());
        }
        let map = value.as_object_mut().unwrap_or_else(|| panic!("only an object can have a member {self:?}"));
        map.get_or_add(self)
    }
}

/// Implements `Step` for types that dereference to one.
macro_rules! step_by_deref {
    ($($header:tt)*) => {
        $($header)* {
            fn find<'v>(&self, value: &'v Value) -> Option<&'v Value> {
                Step::find(&**self, value)
            }

            fn find_mut<'v>(&self, value: &'v mut Value) -> Option<&'v mut Value> {
                Step::find_mut(&**self, value)
            }

            fn find_or_add<'v>(&self, value: &'v mut Value) -> &'v mut Value {
                Step::find_or_add(&**self, value)
            }
        }
    };
}

step_by_deref!(impl Step for String);
step_by_deref!(impl Step for Name);
step_by_deref!(impl<S: Step + ?Sized> Step for &S);

impl<S: Step> std::ops::Index<S> for Value {
    type Output = Value;

    /// Null if there is no such part.
    fn index(&self, step: S) -> &Value {
        step.find(self).unwrap_or(&NULL)
    }
}

impl<S: Step> std::ops::IndexMut<S> for Value {
    fn index_mut(&mut self, step: S) -> &mut Value {
        step.find_or_add(self)
    }
}

impl Default for &Value {
    fn default() -> Self {
        &NULL
    }
}

/// JSON text; indented with `{:#}`.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = if f.alternate() { serde_json::to_string_pretty(self) } else { serde_json::to_string(self) };
        f.write_str(&text.map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
