//! The cluster's own kubeconfig, which is in its data directory.
//!
//! A copied data directory has the same keys and certificates as its original. To tell them apart, each entry names the
//! data directory in its `extensions`, which kubectl preserves.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use stead_json::{Value, json};

/// The name of the extension.
const EXTENSION: &str = "stead";

pub struct OwnKubeconfig {
    pub data_dir: PathBuf,
    /// The data directory's own kubeconfig.
    pub config: Value,
    /// Data directories of other clusters with the same keys.
    pub others: Vec<String>,
}

impl OwnKubeconfig {
    /// # Errors
    /// When the data directory's kubeconfig is missing or cannot be parsed.
    pub fn read(data_dir: &Path) -> Result<OwnKubeconfig> {
        let path = data_dir.join("kubeconfig");
        let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        let mut config: Value =
            serde_json::from_str(&text).with_context(|| format!("understand {}", path.display()))?;
        // After `stead certificates rotate`, entries that are not yet updated have one of these.
        let keys: Value =
            serde_json::from_slice(&fs::read(data_dir.join("pki/state.json")).unwrap_or_default()).unwrap_or_default();
        config["formerAuthorities"] = keys["former"].clone();
        let place = fs::canonicalize(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        set_place(&mut config["clusters"][0], &place.to_string_lossy());
        Ok(OwnKubeconfig { data_dir: data_dir.to_owned(), config, others: Vec::new() })
    }

    pub fn cluster(&self) -> &Value {
        &self.config["clusters"][0]
    }

    /// Finds which data directories in a kubeconfig are other clusters'. Root calls it before the change, for the
    /// file's owner may not look there.
    pub fn tell_apart(&mut self, places: Vec<String>) {
        let identity = |dir: &Path| fs::metadata(dir).map(|dir| (dir.dev(), dir.ino())).ok();
        let own = identity(&self.data_dir);
        // A directory without a kubeconfig is where this cluster was before it was moved.
        let is_other = |place: &String| {
            let place = Path::new(place);
            place.join("kubeconfig").exists() && identity(place) != own
        };
        self.others = places.into_iter().filter(is_other).collect();
    }

    /// Whether an entry is another cluster's with the same keys.
    pub fn is_other(&self, entry: &Value) -> bool {
        place(entry).is_some_and(|place| self.others.iter().any(|other| other == place))
    }
}

/// The data directory that an entry names.
pub fn place(entry: &Value) -> Option<&str> {
    let extensions = entry["cluster"]["extensions"].as_array()?;
    extensions.iter().find(|one| one["name"] == EXTENSION)?["extension"]["dataDir"].as_str()
}

/// Sets the data directory that an entry names.
pub fn set_place(entry: &mut Value, place: &str) {
    let extension = json!({"name": EXTENSION, "extension": {"dataDir": place}});
    let extensions = &mut entry["cluster"]["extensions"];
    match extensions.as_array_mut() {
        None => *extensions = json!([extension]),
        Some(all) => match all.iter_mut().find(|one| one["name"] == EXTENSION) {
            Some(known) => *known = extension,
            None => all.push(extension),
        },
    }
}
