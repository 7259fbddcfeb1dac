//! The volumes that have outlived their claims. They have the last data of those, which no backup may have.

use std::collections::BTreeMap;

use stead_json::Value;
use stead_planner::history::History;

use super::notes::token_of;

pub struct Retained {
    volume: String,
    pub token: String,
}

impl Retained {
    /// There is nothing to say of data that the claim has left.
    pub fn remark(&self, claim: &str, history: &History) -> Option<String> {
        let volume = &self.volume;
        history.last_with(&self.token).is_none().then(|| {
            format!(
                "volume {volume} has the last data of a deleted claim {claim}; `stead volume adopt {volume}` uses it"
            )
        })
    }
}

/// By `NAMESPACE/CLAIM`. Of several retained volumes of one claim, the youngest counts.
pub fn by_claim<'a>(volumes: impl Iterator<Item = &'a Value>) -> BTreeMap<String, Retained> {
    let mut volumes = Vec::from_iter(volumes.filter(|volume| volume["status"]["phase"] == "Released"));
    volumes.sort_by_key(|volume| volume["metadata"]["creationTimestamp"].to_string());
    let mut all = BTreeMap::new();
    for volume in volumes {
        let Some(token) = token_of(volume) else { continue };
        let claim = |field: &str| volume["spec"]["claimRef"][field].as_str().unwrap_or_default();
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        all.insert(format!("{}/{}", claim("namespace"), claim("name")), Retained { volume: name.into(), token });
    }
    all
}
