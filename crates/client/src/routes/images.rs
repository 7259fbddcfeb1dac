//! `stead image`, for a user who may not open the image store.

use std::io::Read;

use serde::{Deserialize, Serialize};

use super::printed;
use crate::{Client, Result, encoded};

pub const PATH: &str = "/-/images";
/// The parameter with the name of an uploaded archive.
pub const FILE: &str = "file";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Order {
    List,
    Remove(String),
    Pull { name: String, login: Option<(String, String)> },
}

impl Client<'_> {
    pub fn images(self, order: &Order) -> Result<String> {
        printed(self.create(PATH, order)?)
    }

    pub fn load_images(self, file: &str, archive: Box<dyn Read>) -> Result<String> {
        printed(self.upload(&format!("{PATH}?{FILE}={}", encoded(file)), archive)?)
    }
}
