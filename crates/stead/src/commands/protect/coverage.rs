//! Finds the claims that a schedule cannot back up, so that `stead protect` does not promise them.

use anyhow::{Result, bail};
use stead_api::Key;
use stead_client::Client;
use stead_control::PROVISIONED_BY;
use stead_control::facts::list;
use stead_control::names::{DIRECTORY_PROVISIONER, STATEFUL_SET, VOLUME};
use stead_json::Value;
use stead_planner::claims::{claims_in, part_of};
use stead_planner::target::{SET, Target};

use crate::tell;

/// A claim whose volume Stead has not provisioned.
struct Foreign {
    /// `NAMESPACE/NAME`.
    claim: String,
    /// Whether it is a directory of a machine, which a backup of the cluster has.
    is_path: bool,
}

/// A tenant may not list volumes, and learns of such claims from the status of the first backup.
fn foreign_claims(client: Client) -> Vec<Foreign> {
    let is_foreign = |volume: &Value| {
        volume["status"]["phase"] == "Bound"
            && volume["metadata"]["annotations"][PROVISIONED_BY] != DIRECTORY_PROVISIONER
    };
    let mut all = Vec::new();
    for volume in client.objects_in(VOLUME, "").unwrap_or_default().into_iter().filter(is_foreign) {
        let spec = &volume["spec"];
        let [namespace, name] = ["namespace", "name"].map(|part| spec["claimRef"][part].as_str().unwrap_or_default());
        let path = spec["hostPath"]["path"].as_str().or(spec["local"]["path"].as_str());
        let is_path = spec["volumeMode"] != "Block" && path.is_some_and(|path| !path.starts_with("/dev/"));
        all.push(Foreign { claim: format!("{namespace}/{name}"), is_path });
    }
    all
}

impl Foreign {
    fn remedy(&self) -> &'static str {
        if self.is_path { "`stead protect cluster` backs it up" } else { "back it up with the tools of its storage" }
    }
}

pub fn tell_gaps_of_cluster(client: Client) {
    for foreign in foreign_claims(client).iter().filter(|foreign| !foreign.is_path) {
        tell!(
            "The backups lack claim {}, which is on NFS, a CSI driver or a device; {}.",
            foreign.claim,
            foreign.remedy()
        );
    }
}

/// Names the claims that a repository will lack, and fails if no backup of the target can succeed.
pub fn check(client: Client, target: &Target) -> Result<()> {
    let mut foreign = foreign_claims(client);
    if foreign.is_empty() {
        return Ok(());
    }
    let mut claims = part_of(&claims_in(&super::application_objects(client, target)?), target);
    claims.retain(|_, claim| !claim.is_spare);
    foreign.retain(|one| claims.contains_key(&one.claim));
    let set = if target.kind == SET {
        client.object(&Key::new(STATEFUL_SET, &target.namespace, &target.name))?
    } else {
        None
    };
    let set = set.unwrap_or_default();
    let is_of_template = |claim: &str| {
        let mut templates =
            list(&set["spec"]["volumeClaimTemplates"]).iter().filter_map(|one| one["metadata"]["name"].as_str());
        templates.any(|template| claim.starts_with(&format!("{}/{template}-{}-", target.namespace, target.name)))
    };
    if let Some(one) = foreign.iter().find(|one| foreign.len() == claims.len() || is_of_template(&one.claim)) {
        bail!(
            "{target} cannot go into a repository, because Stead has not provisioned claim {}; {}",
            one.claim,
            one.remedy()
        );
    }
    for one in foreign {
        tell!("The backups lack claim {}, which Stead has not provisioned; {}.", one.claim, one.remedy());
    }
    Ok(())
}
