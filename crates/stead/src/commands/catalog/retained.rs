//! The volumes that have outlived their claims. They have the last data of those, which no backup may have.

use std::collections::BTreeMap;

use stead_json::Value;
use stead_kinds::statefulset::EMPTIED;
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
    has_started_empty: bool,
}

impl Retained {
    /// There is nothing to say of data that the claim has left.
    fn remark(&self, claim: &str, history: &History) -> Option<String> {
        let Retained { volume, created, token, is_in_reach, has_started_empty } = self;
        let beginning = if *has_started_empty { "created EMPTY" } else { "created" };
        (*is_in_reach && history.last_with(token).is_none()).then(|| {
            format!(
                "volume {volume}, {beginning} at {created}, was retained from a deleted claim {claim}; \
                 `stead volume adopt {volume}` uses it"
            )
        })
    }
}

/// Each rescue leaves a volume that started empty, and only the last of those is worth a remark.
pub fn remarks(volumes: &[Retained], claim: &str, history: &History) -> Vec<String> {
    let last_empty = volumes.iter().rposition(|one| one.has_started_empty);
    let notable =
        volumes.iter().enumerate().filter(|(index, one)| !one.has_started_empty || Some(*index) == last_empty);
    notable.filter_map(|(_, one)| one.remark(claim, history)).collect()
}

pub fn by_claim<'a>(volumes: impl Iterator<Item = &'a Value>, is_in_reach: impl Fn(&Value) -> bool) -> ByClaim {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut volumes = Vec::from_iter(volumes.filter(|volume| volume["status"]["phase"] == "Released"));
    volumes.retain(|volume| volume["spec"]["persistentVolumeReclaimPolicy"] != "Delete");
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
            has_started_empty: volume["metadata"]["annotations"][EMPTIED].is_string(),
        });
    }
    all
}

#[cfg(test)]
mod tests {
    use stead_json::json;
    use stead_kinds::persistentvolume::identity::{Identity, RECORD, Record};

    use super::*;
    use crate::commands::catalog::notes::change_to;

    fn volume(name: &str, day: u8, phase: &str) -> Value {
        let record = Record::new("a", Identity { token: format!("of-{name}"), ..Identity::default() });
        json!({"metadata": {"name": name, "creationTimestamp": format!("2026-01-0{day}T00:00:00Z"),
                "annotations": {RECORD: record.text()}},
            "spec": {"claimRef": {"namespace": "shop", "name": "data"}}, "status": {"phase": phase}})
    }

    #[test]
    fn a_plan_names_each_retained_volume_that_its_claim_has_not_left() {
        let emptied = |mut volume: Value| {
            volume["metadata"]["annotations"][EMPTIED] = json!("then");
            volume
        };
        let volumes = [
            volume("second", 2, "Released"),
            volume("first", 1, "Released"),
            volume("left", 3, "Released"),
            volume("unsaved", 4, "Released"),
            volume("today", 5, "Bound"),
            emptied(volume("empty", 6, "Released")),
            emptied(volume("last-empty", 7, "Released")),
        ];
        let all = by_claim(volumes.iter(), |volume| volume["metadata"]["name"] != "unsaved");
        let history = History::default().with(change_to(None, Some("of-left".into()), Default::default()));
        let remarks = remarks(&all["shop/data"], "shop/data", &history);
        let named = Vec::from_iter(remarks.iter().filter_map(|remark| remark.split_once("adopt ")).map(|(_, end)| end));
        assert_eq!(named, ["first` uses it", "second` uses it", "last-empty` uses it"]);
    }
}
