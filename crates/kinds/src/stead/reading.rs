//! Decodes specs and statuses as widely as the API server accepts them.

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use stead_json::{Map, Value};

/// Why an object does not decode. A later release has written it, or an installed definition has allowed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    part: &'static str,
    cause: String,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "its {} cannot be read: {}", self.part, self.cause)
    }
}

impl std::error::Error for Unreadable {}

pub(super) fn spec<T: DeserializeOwned>(object: &Value) -> Result<T, Unreadable> {
    decode(&object["spec"]).map_err(|cause| Unreadable { part: "spec", cause })
}

pub(super) fn status<T: DeserializeOwned + Default>(object: &Value) -> Result<T, Unreadable> {
    match &object["status"] {
        Value::Null => Ok(T::default()),
        status => decode(status).map_err(|cause| Unreadable { part: "status", cause }),
    }
}

/// One field that does not decode must not hide the others.
pub(super) fn readable_status<T: DeserializeOwned + Default>(object: &Value) -> T {
    status(object).unwrap_or_else(|_| {
        let mut fields = object["status"].as_object().cloned().unwrap_or_default();
        fields.retain(|name, value| decode::<T>(&Value::from_iter([(name.clone(), value.clone())])).is_ok());
        decode(&Value::Object(fields)).unwrap_or_default()
    })
}

pub(super) fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    // Normalising copies the value, and hardly any object needs it.
    T::deserialize(value).or_else(|_| T::deserialize(&normalised(value))).map_err(|error| error.to_string())
}

/// For the API server a null field is an absent one, and `30.0` and `1e30` are integers. Those beyond `i64` saturate.
pub(super) fn normalised(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let present = fields.iter().filter(|(_, field)| !field.is_null());
            Value::Object(Map::from_iter(present.map(|(name, field)| (name.clone(), normalised(field)))))
        }
        Value::Array(items) => items.iter().map(normalised).collect(),
        _ => match value.as_f64() {
            Some(number) if value.as_i64().is_none() && number.fract() == 0.0 => Value::from(number as i64),
            _ => value.clone(),
        },
    }
}

/// For a field of a status whose schema is wider than its type: a time that does not parse counts as missing.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(from: D) -> Result<T, D::Error> {
    Ok(decode(&Value::deserialize(from)?).unwrap_or_default())
}
