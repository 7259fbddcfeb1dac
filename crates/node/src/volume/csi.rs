//! Resolves CSI volumes: collects what the driver has to be told from the PersistentVolume, the CSIDriver, the
//! VolumeAttachment and Secrets.
//!
//! Guarantee: a volume that needs an attachment is not mounted before it has one.
//! Upstream: pkg/volume/csi.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, CSIVolumeSource, Secret, SecretReference};
use stead_api::time::rfc3339;
use stead_api::{Object, Quantity};
use stead_json::{Value, json};
use stead_kinds::csi::{CSIDRIVER, VOLUMEATTACHMENT, attachment_name, hashed};

use super::{Resolving, VolumeError, mount_options, problem};
use crate::action::{CsiVolume, Expansion, VolumeSource};
use crate::token::TokenKey;

/// How often volumes with `requiresRepublish` are published.
pub const REPUBLISH_SECONDS: i64 = 60;

impl Resolving<'_> {
    pub(super) fn inline_csi(
        &self,
        name: &str,
        source: &CSIVolumeSource,
        wanted: &mut Vec<TokenKey>,
    ) -> Result<VolumeSource, VolumeError> {
        let secret = source.node_publish_secret_ref.as_ref().map(|secret| SecretReference {
            name: Some(secret.name.clone()),
            namespace: Some(self.namespace().into()),
        });
        let volume = CsiVolume {
            driver: source.driver.clone(),
            handle: format!("csi-{}", hashed(&[self.typed.metadata.uid.as_deref().unwrap_or_default(), name])),
            name: name.into(),
            is_inline: true,
            read_only: source.read_only == Some(true),
            fs_type: source.fs_type.clone().unwrap_or_default(),
            access_mode: "ReadWriteOnce".into(),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            publish_secrets: self.driver_secret(secret.as_ref())?,
            may_change_owner: true,
            ..CsiVolume::default()
        };
        self.with_driver(volume, wanted)
    }

    pub(super) fn persistent_csi(
        &self,
        claim: &Object,
        object: &Object,
        source: &CSIPersistentVolumeSource,
        read_only: bool,
        wanted: &mut Vec<TokenKey>,
    ) -> Result<VolumeSource, VolumeError> {
        let spec = &object.value()["spec"];
        let mut modes = spec["accessModes"].as_array().into_iter().flatten();
        let mut volume = CsiVolume {
            driver: source.driver.clone(),
            handle: source.volume_handle.clone(),
            name: object.key.name.to_string(),
            is_block: spec["volumeMode"] == "Block",
            read_only: read_only || source.read_only == Some(true),
            fs_type: source.fs_type.clone().unwrap_or_default(),
            mount_flags: mount_options(&object.view()),
            access_mode: spec["accessModes"][0].as_str().unwrap_or_default().into(),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            stage_secrets: self.driver_secret(source.node_stage_secret_ref.as_ref())?,
            publish_secrets: self.driver_secret(source.node_publish_secret_ref.as_ref())?,
            may_change_owner: modes.any(|mode| mode == "ReadWriteOnce" || mode == "ReadWriteOncePod"),
            ..CsiVolume::default()
        };
        if !volume.read_only && waits_for_node(&claim.value()["status"]) {
            volume.expansion = Some(Expansion {
                bytes: Quantity::from_value(&spec["capacity"]["storage"]).map_or(0, |size| size.value()),
                secrets: self.driver_secret(source.node_expand_secret_ref.as_ref())?,
                claim: claim.key.name.to_string(),
                revision: claim.revision(),
            });
        }
        self.with_driver(volume, wanted)
    }

    /// Adds what the CSIDriver object asks for. A driver without one has the defaults.
    fn with_driver(&self, mut volume: CsiVolume, wanted: &mut Vec<TokenKey>) -> Result<VolumeSource, VolumeError> {
        let driver = self.context.snapshot.find(CSIDRIVER.storage, "", &volume.driver);
        let driver = driver.map(|driver| driver.value()["spec"].clone()).unwrap_or_default();
        let mode = if volume.is_inline { "Ephemeral" } else { "Persistent" };
        let modes = driver["volumeLifecycleModes"].as_array();
        if !modes.map_or(!volume.is_inline, |modes| modes.iter().any(|one| one == mode)) {
            return problem(format!("volume mode \"{mode}\" not supported by driver {}", volume.driver));
        }
        if !volume.is_inline && driver["attachRequired"] != false {
            volume.publish_context = self.attachment(&volume)?;
        }
        volume.may_change_owner = !volume.read_only
            && !volume.is_block
            && match driver["fsGroupPolicy"].as_str() {
                Some("None") => false,
                Some("File") => true,
                _ => volume.may_change_owner && !volume.fs_type.is_empty(),
            };
        volume.round = (driver["requiresRepublish"] == true).then(|| self.now.as_second() / REPUBLISH_SECONDS);
        if driver["podInfoOnMount"] == true {
            let pod = self.token_key(None, None);
            let info = [
                ("pod.name", pod.pod_name),
                ("pod.namespace", pod.namespace),
                ("pod.uid", pod.pod_uid),
                ("serviceAccount.name", pod.service_account),
                ("ephemeral", volume.is_inline.to_string()),
            ];
            volume.pod_attributes.extend(info.map(|(name, value)| (format!("csi.storage.k8s.io/{name}"), value)));
        }
        let mut tokens = Value::Null;
        for request in driver["tokenRequests"].as_array().into_iter().flatten() {
            let audience = request["audience"].as_str();
            let token = self.known_token(self.token_key(audience, request["expirationSeconds"].as_i64()), wanted)?;
            tokens[audience.unwrap_or_default()] =
                json!({"token": token.text, "expirationTimestamp": rfc3339(token.expires_at)});
        }
        if !tokens.is_null() {
            let place = if driver["serviceAccountTokenInSecrets"] == true {
                &mut volume.publish_secrets
            } else {
                &mut volume.pod_attributes
            };
            place.insert("csi.storage.k8s.io/serviceAccount.tokens".into(), tokens.to_string());
        }
        Ok(VolumeSource::Csi(Box::new(volume)))
    }

    /// The publish context of an attached volume.
    fn attachment(&self, volume: &CsiVolume) -> Result<BTreeMap<String, String>, VolumeError> {
        let name = attachment_name(&volume.driver, &volume.handle, &self.context.config.name);
        let attachment =
            self.context.snapshot.find(VOLUMEATTACHMENT.storage, "", &name).filter(|one| !one.meta.is_deleting());
        let status = attachment
            .map(|one| one.value()["status"].clone())
            .filter(|status| status["attached"] == true)
            .ok_or(VolumeError::Pending)?;
        let context = status["attachmentMetadata"].as_object().into_iter().flatten();
        Ok(context.map(|(name, value)| (name.to_string(), value.as_str().unwrap_or_default().into())).collect())
    }

    fn driver_secret(&self, reference: Option<&SecretReference>) -> Result<BTreeMap<String, String>, VolumeError> {
        let Some(SecretReference { name: Some(name), namespace: Some(namespace) }) = reference else {
            return Ok(BTreeMap::new());
        };
        let Some(secret) = self.context.snapshot.find("secrets", namespace, name) else {
            return problem(format!("failed to find the secret {name} in the namespace {namespace}"));
        };
        let secret = secret.view::<Secret>();
        Ok(secret
            .data
            .iter()
            .flatten()
            .map(|(key, value)| (key.clone(), String::from_utf8_lossy(&value.0).into_owned()))
            .collect())
    }
}

/// Whether the resizer has left the rest of an expansion to the node. Older resizers only set the condition.
fn waits_for_node(status: &Value) -> bool {
    match status["allocatedResourceStatuses"]["storage"].as_str() {
        Some(state) => matches!(state, "NodeResizePending" | "NodeResizeInProgress"),
        None => {
            status["conditions"].as_array().into_iter().flatten().any(|one| one["type"] == "FileSystemResizePending")
        }
    }
}
