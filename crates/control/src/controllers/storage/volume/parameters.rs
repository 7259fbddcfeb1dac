//! The parameters of a StorageClass of the built-in provisioner.

use k8s_openapi::api::storage::v1::StorageClass;
use stead_api::Object;
use stead_kinds::persistentvolume::disks;

use crate::facts::names::DIRECTORY_PROVISIONER;

/// Longer than most machines take to boot.
const REBUILD_AFTER_SECONDS: u32 = 300;

pub struct Parameters {
    pub is_shared: bool,
    pub is_limited: bool,
    pub follows: bool,
    /// In seconds, if its volumes are replicated.
    pub rebuild_after: Option<u32>,
}

impl Parameters {
    pub fn of(object: &Object, class: &StorageClass) -> Result<Parameters, String> {
        let is_on = |name: &str| switch(class, name).map(Option::unwrap_or_default);
        let is_shared = is_on("shared")?;
        let is_replicated = is_on("replicated")?;
        let seconds = text(class, "rebuildAfterSeconds")
            .map(str::parse)
            .transpose()
            .map_err(|_| "parameter rebuildAfterSeconds must be a number")?;
        if is_replicated && (is_shared || switch(class, "followPod")? == Some(false)) {
            return Err("replicated volumes cannot be shared, and always follow their pod".into());
        } else if seconds.is_some() && !is_replicated {
            return Err("parameter rebuildAfterSeconds needs replicated: \"true\"".into());
        }
        if let Some(disk) = text(class, "disk") {
            disks::check_name(disk).map_err(|why| format!("parameter disk: {why}; see `stead disk add --help`"))?;
            if is_replicated {
                return Err("replicated volumes cannot name a disk; `--volume-disk` chooses theirs".into());
            }
        }
        // The parameters of the class that earlier releases have made cannot change.
        let is_default = object.meta.annotation("storageclass.kubernetes.io/is-default-class") == Some("true");
        Ok(Parameters {
            is_shared,
            // A replicated volume has a file system of its size.
            is_limited: is_on("enforceSize")? && !is_replicated,
            follows: switch(class, "followPod")?.unwrap_or(is_default || disk(class).is_some()),
            rebuild_after: is_replicated.then(|| seconds.unwrap_or(REBUILD_AFTER_SECONDS)),
        })
    }
}

/// The provisioner reports a malformed name, so the scheduler must not hold the claim back for it.
pub fn disk(class: &StorageClass) -> Option<&str> {
    text(class, "disk").filter(|disk| disks::check_name(disk).is_ok())
}

/// Earlier releases have ignored such a parameter, so it is no error. Other provisioners have parameters of their own.
pub fn unknown(class: &StorageClass) -> Option<String> {
    const KNOWN: [&str; 6] = ["disk", "enforceSize", "followPod", "rebuildAfterSeconds", "replicated", "shared"];
    let all = class.parameters.as_ref().filter(|_| class.provisioner == DIRECTORY_PROVISIONER)?;
    let name = all.keys().find(|name| !KNOWN.contains(&name.as_str()))?;
    Some(format!("The parameter {name} of its class has no effect; the provisioner knows {}", KNOWN.join(", ")))
}

fn text<'a>(class: &'a StorageClass, name: &str) -> Option<&'a str> {
    class.parameters.as_ref()?.get(name).map(String::as_str)
}

pub fn switch(class: &StorageClass, name: &str) -> Result<Option<bool>, String> {
    let parse = |text: &str| {
        text.to_ascii_lowercase()
            .parse()
            .map_err(|_| format!("parameter {name} must be \"true\" or \"false\", not {text:?}"))
    };
    text(class, name).map(parse).transpose()
}
