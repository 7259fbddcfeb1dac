//! The volumes that have outlived their claims. They have the last data of those, which no backup may have.

use std::collections::BTreeMap;

use stead_json::Value;
use stead_planner::history::History;

use super::notes::token_of;

/// By the `NAMESPACE/NAME` of the deleted claim, the youngest volume last.
pub type ByClaim = BTreeMap<String, Vec<Retained>>;

pub struct Retained {
    volume: String,
    created: String,
    pub token: String,
    /// Whether an adoption can find its directory.
    is_in_reach: bool,
}

impl Retained {
    /// There is nothing to say of data that the claim has left.
    pub fn remark(&self, claim: &str, history: &History) -> Option<String> {
        let Retained { volume, created, token, is_in_reach } = self;
        (*is_in_reach && history.last_with(token).is_none()).then(|| {
            format!(
                "volume {volume}, created at {created}, was retained from a deleted claim {claim}; \
                 `stead volume adopt {volume}` uses it"
            )
        })
    }
}

pub fn by_claim<'a>(volumes: impl Iterator<Item = &'a Value>, is_in_reach: impl Fn(&Value) -> bool) -> ByClaim {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut volumes = Vec::from_iter(volumes.filter(|volume| volume["status"]["phase"] == "Released"));
    volumes.sort_by_key(|volume| text(&volume["metadata"]["creationTimestamp"]));
    let mut all = ByClaim::new();
    for volume in volumes {
        let Some(token) = token_of(volume) else { continue };
        let claim = &volume["spec"]["claimRef"];
        all.entry(format!("{}/{}", text(&claim["namespace"]), text(&claim["name"]))).or_default().push(Retained {
            volume: text(&volume["metadata"]["name"]),
            created: text(&volume["metadata"]["creationTimestamp"]),
            token,
            is_in_reach: is_in_reach(volume),
        });
    }
    all
}
