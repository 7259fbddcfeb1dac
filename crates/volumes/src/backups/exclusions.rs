//! The paths that the claims of a SetBackup keep out of a repository. Its snapshots have them all the same.

use std::collections::BTreeMap;

use anyhow::Result;
use stead_control::facts::list;
use stead_control::names::CLAIM;
use stead_host::copy::Exclusions;
use stead_json::{Value, json};

use crate::api::Subject;

/// Names them in the status of the backup and in this one for its record, and returns them by member.
pub fn announce(backup: &Subject, status: &mut Value) -> Result<BTreeMap<String, Exclusions>> {
    let snapshot = backup.server.snapshot();
    let mut left_out = list(&status["leftOut"]).to_vec();
    let mut all = BTreeMap::new();
    for name in list(&status["volumes"]).iter().filter_map(|volume| volume["claim"].as_str()) {
        // An upload that was interrupted has named them before.
        left_out.retain(|entry| entry["claim"] != name);
        match snapshot.find(CLAIM, &backup.object.key.namespace, name).map(|claim| Exclusions::of_claim(claim)) {
            Some(Ok(excluded)) if !excluded.is_empty() => {
                left_out.push(json!({"claim": name, "reason": format!("without {excluded}")}));
                all.insert(super::sets::member(name), excluded);
            }
            Some(Err(warning)) => left_out.push(json!({"claim": name, "reason": warning})),
            _ => {}
        }
    }
    if left_out != list(&status["leftOut"]) {
        stead_kinds::defaulting::put_list(status, "leftOut", left_out);
        backup.write_status(json!({"leftOut": status["leftOut"]}))?;
    }
    Ok(all)
}
