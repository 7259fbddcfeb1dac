//! Sets defaults in JSON values. Values of a wrong type are left alone for validation to reject.

use stead_api::quantity;
use stead_json::{Map, Value};

/// The object at a field; None if the value is anything else.
pub fn object<'a>(value: &'a mut Value, field: &str) -> Option<&'a mut Value> {
    value.as_object_mut()?.get_mut(field).filter(|found| found.is_object())
}

/// The object at a field, created if the field is absent or null.
pub fn object_or_new<'a>(value: &'a mut Value, field: &str) -> Option<&'a mut Value> {
    set(value, field, Map::new());
    object(value, field)
}

/// The objects in the list at a field.
pub fn each<'a>(value: &'a mut Value, field: &str) -> impl Iterator<Item = &'a mut Value> {
    value
        .as_object_mut()
        .and_then(|fields| fields.get_mut(field))
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
        .filter(|item| item.is_object())
}

/// Sets a field if it is absent or null.
pub fn set(value: &mut Value, field: &str, default: impl Into<Value>) {
    if let Some(fields) = value.as_object_mut()
        && fields.get(field).is_none_or(Value::is_null)
    {
        fields.insert(field.into(), default.into());
    }
}

/// Sets a string if it is absent, null or empty.
pub fn set_text(value: &mut Value, field: &str, default: &str) {
    if let Some(fields) = value.as_object_mut()
        && fields.get(field).is_none_or(|found| found.is_null() || found == "")
    {
        fields.insert(field.into(), default.into());
    }
}

/// Sets a number if it is absent, null or zero.
pub fn set_number(value: &mut Value, field: &str, default: i64) {
    if let Some(fields) = value.as_object_mut()
        && fields.get(field).is_none_or(|found| found.is_null() || *found == 0)
    {
        fields.insert(field.into(), default.into());
    }
}

/// Sets or removes a field.
pub fn put(value: &mut Value, field: &str, new: Option<Value>) {
    if let Some(fields) = value.as_object_mut() {
        match new {
            Some(new) => {
                fields.insert(field.into(), new);
            }
            None => {
                fields.remove(field);
            }
        }
    }
}

/// Sets a list, or removes it if it is empty, as Kubernetes omits empty lists.
pub fn put_list(value: &mut Value, field: &str, list: Vec<Value>) {
    put(value, field, (!list.is_empty()).then_some(Value::Array(list)));
}

/// Brings the quantity at a field to canonical form.
pub fn quantity(value: &mut Value, field: &str) {
    if let Some(found) = value.as_object_mut().and_then(|fields| fields.get_mut(field)) {
        canonical(found);
    }
}

/// Brings all quantities of the map at a field to canonical form.
pub fn quantities(value: &mut Value, field: &str) {
    for (_, found) in object(value, field).and_then(Value::as_object_mut).into_iter().flatten() {
        canonical(found);
    }
}

fn canonical(value: &mut Value) {
    if let Value::String(_) | Value::Number(_) = value
        && !value.as_str().is_some_and(quantity::is_plainly_canonical)
        && let Ok(quantity) = quantity::Quantity::from_value(value)
    {
        let text = quantity.to_string();
        if *value != text {
            *value = text.into();
        }
    }
}
