//! A cluster's identity: reads it, gives a restored cluster a new one, and lets that take over from its original.

use std::path::Path;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use stead_client::Client;
use stead_control::facts::cluster::{ANCESTORS, ID, SUSPENDED_SINCE};
use stead_json::{Value, json};
use stead_transfer::repository::identity::{Identity, of};

use crate::tell;

const PATH: &str = "/api/v1/namespaces/kube-system";
const ANCESTORS_MAX: usize = 16;

pub(crate) fn of_running(data_dir: &Path) -> Result<Identity> {
    Ok(of(&Client::new(data_dir).get(PATH)?))
}

/// What sets a restored cluster apart from its original.
pub(crate) struct Renewal {
    id: String,
    time: Timestamp,
}

impl Renewal {
    pub fn new() -> Result<Renewal> {
        let id = format!("{:016x}{:016x}", stead_io::random::number()?, stead_io::random::number()?);
        Ok(Renewal { id, time: stead_io::clock::now() })
    }

    pub fn apply(&self, namespace: &mut Value) {
        let Identity { id, mut ancestors, .. } = of(namespace);
        ancestors.insert(0, id);
        ancestors.truncate(ANCESTORS_MAX);
        let annotations = &mut namespace["metadata"]["annotations"];
        annotations[ID] = json!(self.id);
        annotations[ANCESTORS] = json!(ancestors.join(","));
        annotations[SUSPENDED_SINCE] = stead_control::facts::time(self.time);
    }
}

/// `stead backup --take-over`.
pub(crate) fn take_over(data_dir: &Path) -> Result<()> {
    let identity = of_running(data_dir)?;
    ensure!(!identity.ancestors.is_empty(), "this cluster was not restored, so none of its schedules is suspended");
    let patch = json!({"metadata": {"annotations": {SUSPENDED_SINCE: null}}});
    Client::new(data_dir).patch(PATH, &patch)?;
    tell!(
        "cluster {} has taken over from {:.8}, and its schedules run; the original's backups stay until `stead repository forget` removes them",
        identity.label(),
        identity.ancestors[0]
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use stead_control::facts::cluster::NAME;

    use super::*;

    #[test]
    fn each_restore_gives_a_new_id_and_keeps_the_name() {
        let mut namespace = json!({"metadata": {"uid": "first", "annotations": {NAME: "shop, east"}}});
        Renewal::new().unwrap().apply(&mut namespace);
        let copy = of(&namespace);
        Renewal::new().unwrap().apply(&mut namespace);
        let second = of(&namespace);
        assert_eq!(second.ancestors, [copy.id.as_str(), "first"]);
        assert_eq!(second.name, "shop--east");
        assert!(second.id != copy.id && !second.has_taken_over);
    }
}
