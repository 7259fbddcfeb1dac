//! Writes a status without touching the fields of its other writers.
//!
//! A controller writes the version that it has read, so it applies the difference. A job's view may lag behind its own
//! writes, so it sends a [`Patch`] with the fields that it names.

use serde::Serialize;
use stead_json::{Map, Value};

use super::reading::normalised;
use crate::defaulting::put;

/// Leaves out the fields that are `None`.
pub(super) fn encode(typed: &impl Serialize) -> Value {
    normalised(&stead_json::to_value(typed).expect("the types have only strings as keys"))
}

/// Changes `stored`, which decodes to `before`, so that it decodes to `after`.
pub(super) fn apply(stored: &mut Value, before: &Value, after: &Value) {
    match (stored, before, after) {
        (Value::Object(stored), Value::Object(before), Value::Object(after)) => {
            stored.retain(|name, _| after.contains_key(name) || !before.contains_key(name));
            for (name, new) in after {
                let old = before.get(name).unwrap_or_default();
                if old != new || !stored.contains_key(name) {
                    apply(stored.get_or_add(name), old, new);
                }
            }
        }
        (Value::Array(stored), Value::Array(before), Value::Array(after)) if stored.len() == before.len() => {
            let mut items = Vec::new();
            for (index, new) in after.iter().enumerate() {
                if let Some(unchanged) = before.iter().position(|old| old == new) {
                    items.push(stored[unchanged].clone());
                } else if before.len() == after.len() {
                    items.push(stored[index].clone());
                    apply(&mut items[index], &before[index], new);
                } else {
                    items.push(new.clone());
                }
            }
            *stored = items;
        }
        (stored, _, _) => *stored = after.clone(),
    }
}

/// A merge patch of a spec or a status. [`patch!`](crate::patch) makes one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Patch(Map);

/// Makes a [`Patch`](crate::stead::Patch) from a struct literal with only the fields to write. `None` removes a field.
#[macro_export]
macro_rules! patch {
    ($type:ident { $($field:ident $(: $value:expr)?),+ $(,)? }) => {{
        #[allow(clippy::needless_update)]
        let typed = $type { $($field $(: $value)?,)+ ..Default::default() };
        $crate::stead::Patch::of_fields(&typed, &[$(stringify!($field)),+])
    }};
}

impl Patch {
    #[doc(hidden)]
    pub fn of_fields(typed: &impl Serialize, rust_names: &[&str]) -> Patch {
        let all = encode(typed);
        let mut fields = Map::new();
        for name in rust_names.iter().map(|name| camel_case(name)) {
            fields.insert(name.as_str().into(), all[&name].clone());
        }
        Patch(fields)
    }

    pub fn extend(&mut self, other: Patch) {
        self.0.extend(other.0);
    }

    /// The patch of a status, together with one of its `job`. `None` removes the job.
    pub fn with_job(self, job: Option<Patch>) -> Value {
        let mut status = Value::from(self);
        put(&mut status, "job", Some(job.into()));
        status
    }
}

impl From<Patch> for Value {
    fn from(patch: Patch) -> Value {
        Value::Object(patch.0)
    }
}

fn camel_case(rust_name: &str) -> String {
    let mut words = rust_name.split('_');
    let mut name = words.next().unwrap_or_default().to_owned();
    for word in words {
        name.push_str(&word[..1].to_uppercase());
        name.push_str(&word[1..]);
    }
    name
}
