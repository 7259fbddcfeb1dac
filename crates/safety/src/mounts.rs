//! Finds data directories that miss their claim.

use std::path::Path;

use stead_control::facts::list;
use stead_json::Value;

/// A variable by which a program is told its data directory, and that names one on no volume.
pub struct StrayDirectory<'a> {
    pub variable: &'a str,
    pub path: &'a str,
    /// Where the container has its claim.
    pub mount: &'a str,
}

impl StrayDirectory<'_> {
    /// Another program may keep only caches there.
    pub fn is_certain(&self) -> bool {
        self.variable == "PGDATA"
    }
}

pub fn stray_directory(set: &Value) -> Option<StrayDirectory<'_>> {
    let templates = list(&set["spec"]["volumeClaimTemplates"]);
    for container in list(&set["spec"]["template"]["spec"]["containers"]) {
        let mounts = list(&container["volumeMounts"]);
        let is_claim = |mount: &&Value| templates.iter().any(|one| one["metadata"]["name"] == mount["name"]);
        let Some(mount) = mounts.iter().find(is_claim).and_then(|mount| mount["mountPath"].as_str()) else { continue };
        for entry in list(&container["env"]) {
            let [variable, path] = ["name", "value"].map(|field| entry[field].as_str().unwrap_or_default());
            let is_data = ["PGDATA", "DATA_DIR", "DATADIR"].iter().any(|end| variable.ends_with(end));
            let is_mounted =
                mounts.iter().filter_map(|one| one["mountPath"].as_str()).any(|root| Path::new(path).starts_with(root));
            if is_data && path.starts_with('/') && !path.contains('$') && !is_mounted {
                return Some(StrayDirectory { variable, path, mount });
            }
        }
    }
    None
}
