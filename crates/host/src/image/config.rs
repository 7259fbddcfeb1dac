//! Reads the configuration of an image.
//!
//! Builders count on Go's decoder, which takes `null` for any field and ignores the case of names.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use stead_node::action::ImageConfig;

use crate::image::ImageError;

pub fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(source: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(source)?.unwrap_or_default())
}

fn in_any_case<'de, D: Deserializer<'de>>(source: D) -> Result<ConfigSection, D::Error> {
    let written: Map<String, Value> = null_as_default(source)?;
    let mut fields = Map::new();
    for (name, value) in written {
        if !value.is_null() {
            fields.insert(name.to_lowercase(), value);
        }
    }
    serde_json::from_value(fields.into()).map_err(serde::de::Error::custom)
}

/// The parts of an image's configuration that are used.
#[derive(Debug, Deserialize)]
pub struct ConfigFile {
    #[serde(default, deserialize_with = "in_any_case")]
    config: ConfigSection,
    rootfs: RootFs,
}

#[derive(Debug, Deserialize)]
struct RootFs {
    #[serde(default, deserialize_with = "null_as_default")]
    diff_ids: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ConfigSection {
    user: Option<String>,
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    #[serde(rename = "workingdir")]
    working_dir: Option<String>,
    #[serde(rename = "exposedports")]
    exposed_ports: Option<BTreeMap<String, Value>>,
    #[serde(rename = "stopsignal")]
    stop_signal: Option<String>,
    volumes: Option<BTreeMap<String, Value>>,
}

impl ConfigFile {
    pub fn parse(bytes: &[u8]) -> Result<ConfigFile, ImageError> {
        let file: ConfigFile = serde_json::from_slice(bytes)
            .map_err(|e| ImageError::Damaged(format!("the image's configuration cannot be read: {e}")))?;
        match file.rootfs.diff_ids.iter().find(|d| !stead_node::image::name::is_digest(d)) {
            Some(bad) => Err(ImageError::Damaged(format!("the image's configuration has a bad layer digest {bad:?}"))),
            None => Ok(file),
        }
    }

    pub fn diff_ids(&self) -> &[String] {
        &self.rootfs.diff_ids
    }

    pub fn stored(&self) -> ImageConfig {
        let config = &self.config;
        ImageConfig {
            user: config.user.clone().unwrap_or_default(),
            env: config.env.clone().unwrap_or_default(),
            // `ENTRYPOINT [""]` clears that of the base image, as in containerd's CRI plugin.
            entrypoint: config.entrypoint.clone().filter(|words| *words != [""]).unwrap_or_default(),
            cmd: config.cmd.clone().unwrap_or_default(),
            working_dir: config.working_dir.clone().unwrap_or_default(),
            exposed_ports: config.exposed_ports.iter().flat_map(|p| p.keys().cloned()).collect(),
            stop_signal: config.stop_signal.clone().filter(|s| !s.is_empty()),
            volumes: config.volumes.iter().flat_map(|v| v.keys().cloned()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_may_be_null_and_have_names_in_any_case() {
        let text = br#"{"config": {"cmd": ["run"], "workingDir": "/srv", "Env": null}, "rootfs": {"diff_ids": null}}"#;
        let expected = ImageConfig { cmd: vec!["run".into()], working_dir: "/srv".into(), ..ImageConfig::default() };
        assert_eq!(ConfigFile::parse(text).unwrap().stored(), expected);
        let bare = ConfigFile::parse(br#"{"config": null, "rootfs": {"type": "layers"}}"#).unwrap();
        assert_eq!(bare.stored(), ImageConfig::default());
    }

    #[test]
    fn an_entrypoint_of_one_empty_word_is_none() {
        let file = ConfigFile::parse(br#"{"config": {"Entrypoint": [""]}, "rootfs": {}}"#).unwrap();
        assert!(file.stored().entrypoint.is_empty());
    }
}
