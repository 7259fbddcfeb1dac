//! The rules that decide about data: what a backup holds, which backup or copy a claim gets, and which backups stay.

pub mod application;
pub mod claims;
pub mod clusters;
pub mod coordination;
pub mod copies;
pub mod definitions;
pub mod history;
pub mod listing;
pub mod machines;
pub mod plan;
pub mod point;
pub mod replacements;
pub mod retention;
pub mod seen_files;
pub mod selection;
pub mod start;
pub mod target;
pub mod traces;

use stead_json::Value;

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
