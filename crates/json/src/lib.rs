//! JSON values whose copies share what they do not change.
//!
//! A write copies an object several times, changes a few fields, and compares the result with the original. [`Map`] is
//! copy-on-write, so a copy takes constant time, and a comparison skips what both sides share. Otherwise [`Value`]
//! behaves like that of `serde_json` with `preserve_order`; `tests.rs` holds the two against each other. `serde_json`
//! parses the text, and `print.rs` writes it.
//!
//! Start at `map.rs`, whose storage is in `members.rs`. `value.rs` has the accessors, `literal.rs` the `json!` macro,
//! `de.rs` and `ser.rs` the conversions to and from typed data.
//!
//! With `serde_json::Value`, copying and comparing trees took most of a write.

mod convert;
mod de;
#[doc(hidden)]
pub mod literal;
pub mod map;
mod members;
mod print;
mod reparse;
mod ser;
mod value;

pub use de::from_value;
pub use map::{Map, Name};
pub use ser::to_value;
pub use serde_json::Number;
pub use smol_str::SmolStrBuilder as NameBuilder;
pub use value::{Step, Text, Value};

#[cfg(test)]
mod tests;
