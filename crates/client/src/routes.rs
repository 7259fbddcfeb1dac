//! Stead's own routes. Each has its path, the types that the server and its callers share, and its call.
//!
//! Guarantees: the two ends may be of different releases. Fields are only ever added, a missing one has its default,
//! and an unknown one is ignored.

pub mod alerts;
pub mod backup;
pub mod certificates;
pub mod delegated;
pub mod down;
pub mod findings;
pub mod images;
pub mod network;
pub mod pause;
pub mod problems;
pub mod safety;
pub mod sessions;
pub mod status;

use serde::{Deserialize, Serialize};
use stead_json::Value;

use crate::Result;
use crate::requests::decode;

/// All paths begin with this. Each server answers them itself.
pub const PREFIX: &str = "/-/";

/// The answer of a route whose command only prints it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Printed {
    pub output: String,
}

fn printed(answer: Value) -> Result<String> {
    Ok(decode::<Printed>(answer)?.output)
}
