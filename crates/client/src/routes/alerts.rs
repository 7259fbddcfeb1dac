//! `stead alerts`.

use std::collections::BTreeMap;

use stead_json::Value;

use super::printed;
use crate::{Client, Result};

pub const SET: &str = "/-/alerts";
pub const TEST: &str = "/-/alerts/test";

/// By the name of the setting, so that a server can refuse one that it lacks. `None` keeps it, and `none` removes it.
pub type Changes = BTreeMap<String, Option<String>>;

impl Client<'_> {
    pub fn set_alerts(self, changes: &Changes) -> Result<String> {
        printed(self.create(SET, changes)?)
    }

    pub fn test_alerts(self) -> Result<String> {
        printed(self.create(TEST, &Value::Null)?)
    }
}
