//! `stead pause` and `stead unpause`.

use serde::{Deserialize, Serialize};

use crate::requests::decode;
use crate::{Client, Result};

pub const PAUSE: &str = "/-/pause";
pub const UNPAUSE: &str = "/-/unpause";
const NAMESPACE: &str = "namespace=";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Changed {
    pub containers: usize,
}

pub fn namespaces_in(query: &str) -> Vec<String> {
    query.split('&').filter_map(|pair| pair.strip_prefix(NAMESPACE)).map(stead_api::request::decode_plus).collect()
}

impl Client<'_> {
    /// Without namespaces it is for all.
    pub fn set_paused(self, is_paused: bool, namespaces: &[String]) -> Result<Changed> {
        let path = if is_paused { PAUSE } else { UNPAUSE };
        let pairs: Vec<String> = namespaces.iter().map(|name| format!("{NAMESPACE}{name}")).collect();
        let query = if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) };
        decode(self.post(&format!("{path}{query}"))?)
    }
}
