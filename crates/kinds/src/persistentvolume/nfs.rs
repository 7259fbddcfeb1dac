//! Provisioned NFS volumes: each is a directory in a share that a StorageClass names.
//!
//! The volume is a plain `nfs` one. Its annotations tell one node how to create and delete the directory.
//! Upstream: the parameters of csi-driver-nfs.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolume;
use stead_api::Object;
use stead_json::{Value, json};

/// The provisioner that classes name. The built-in one answers to it unless that driver is installed.
pub const DRIVER: &str = "nfs.csi.k8s.io";
/// The provisioner that volumes name, so that a driver which is installed later leaves them alone.
pub const PROVISIONER: &str = "stead.local/nfs";
/// The node that creates and deletes the directory.
pub const MANAGED_BY: &str = "stead.local/nfs-managed-by";

const SUBDIRECTORY: &str = "stead.local/nfs-subdirectory";
const MODE: &str = "stead.local/nfs-mode";
const ON_DELETE: &str = "stead.local/nfs-on-delete";
/// As for directories of a node: pods of any user can write.
const MODE_DEFAULT: u32 = 0o777;

/// What becomes of the directory of a volume whose reclaim policy is Delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDelete {
    Delete,
    Retain,
    /// It is renamed to `archived-NAME`.
    Archive,
}

impl OnDelete {
    fn name(self) -> &'static str {
        match self {
            OnDelete::Delete => "delete",
            OnDelete::Retain => "retain",
            OnDelete::Archive => "archive",
        }
    }

    fn parse(text: &str) -> Option<OnDelete> {
        [OnDelete::Delete, OnDelete::Retain, OnDelete::Archive]
            .into_iter()
            .find(|one| one.name().eq_ignore_ascii_case(text))
    }
}

/// The directory of one volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NfsDirectory {
    pub server: String,
    /// An absolute path.
    pub share: String,
    /// A path within the share, never the share itself.
    pub subdirectory: String,
    pub mode: u32,
    pub on_delete: OnDelete,
}

impl NfsDirectory {
    /// The directory that a class with these parameters gives to a claim. Names of parameters ignore letter case.
    ///
    /// # Errors
    /// Which parameter is missing, unknown or invalid.
    pub fn of_class(parameters: &BTreeMap<String, String>, claim: &Object, volume: &str) -> Result<Self, String> {
        let (mut server, mut share, mut template) = ("", "", "${pv.metadata.name}");
        let (mut mode, mut on_delete) = (MODE_DEFAULT, OnDelete::Delete);
        for (name, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
            match name.to_ascii_lowercase().as_str() {
                "server" => server = value,
                "share" => share = value,
                "subdir" => template = value,
                "mountpermissions" => {
                    let parsed = parse_mode(value)
                        .ok_or_else(|| format!("invalid mountPermissions {value} in storage class"))?;
                    mode = if parsed == 0 { MODE_DEFAULT } else { parsed };
                }
                "ondelete" => {
                    on_delete = OnDelete::parse(value)
                        .ok_or_else(|| format!("onDelete must be delete, retain or archive, not {value:?}"))?;
                }
                // The driver needs this Secret for the mount options of a deletion. Here the volume has them.
                "csi.storage.k8s.io/provisioner-secret-name" | "csi.storage.k8s.io/provisioner-secret-namespace" => {}
                _ => return Err(format!("invalid parameter {name:?} in storage class")),
            }
        }
        if server.is_empty() {
            return Err("server is a required parameter".into());
        }
        let subdirectory = template
            .replace("${pvc.metadata.name}", &claim.key.name)
            .replace("${pvc.metadata.namespace}", &claim.key.namespace)
            .replace("${pv.metadata.name}", volume);
        Ok(NfsDirectory {
            server: server.into(),
            share: format!("/{}", inner_path(share).ok_or_else(|| format!("invalid share {share:?}"))?),
            subdirectory: inner_path(&subdirectory)
                .filter(|path| !path.is_empty())
                .ok_or_else(|| format!("invalid subDir {subdirectory:?}: it has to be a directory within the share"))?,
            mode,
            on_delete,
        })
    }

    /// The directory of a volume that [`NfsDirectory::write_into`] has made. `None` for all others.
    pub fn of_volume(volume: &Object) -> Option<NfsDirectory> {
        let subdirectory = inner_path(volume.meta.annotation(SUBDIRECTORY)?).filter(|path| !path.is_empty())?;
        let export = volume.view::<PersistentVolume>().spec.as_ref()?.nfs.clone()?;
        let share = export.path.strip_suffix(&subdirectory)?.strip_suffix('/')?;
        Some(NfsDirectory {
            share: if share.is_empty() { "/" } else { share }.into(),
            server: export.server,
            subdirectory,
            mode: parse_mode(volume.meta.annotation(MODE)?)?,
            on_delete: OnDelete::parse(volume.meta.annotation(ON_DELETE)?)?,
        })
    }

    /// Whether another volume is this directory, or one below it.
    pub fn contains(&self, other: &Object) -> bool {
        let own = std::path::Path::new(&self.share).join(&self.subdirectory);
        let other = other.view::<PersistentVolume>();
        let export = other.spec.as_ref().and_then(|spec| spec.nfs.as_ref());
        export.is_some_and(|export| export.server == self.server && std::path::Path::new(&export.path).starts_with(own))
    }

    /// Sets the source and the annotations of a new volume.
    pub fn write_into(&self, volume: &mut Value) {
        let path = format!("{}/{}", self.share.trim_end_matches('/'), self.subdirectory);
        volume["spec"]["nfs"] = json!({"server": self.server, "path": path});
        let annotations = &mut volume["metadata"]["annotations"];
        annotations[SUBDIRECTORY] = json!(self.subdirectory);
        annotations[MODE] = json!(format!("{:04o}", self.mode));
        annotations[ON_DELETE] = json!(self.on_delete.name());
    }
}

fn parse_mode(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777)
}

/// The path without `.` and surplus slashes. `None` if it has `..`.
fn inner_path(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    (!parts.contains(&"..")).then(|| parts.join("/"))
}
