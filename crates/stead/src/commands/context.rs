//! `stead update-context`, and what other commands print when they change a kubeconfig.

use std::path::Path;

use anyhow::Result;
use stead_client::kubeconfig;
use stead_client::kubeconfig::{Merged, edit, place};
use stead_json::Value;

use crate::tell;

/// Merges the context again and says whether anything had to be changed.
///
/// # Errors
/// As [`merge`].
pub fn update(flag: Option<&Path>, data_dir: &Path) -> Result<()> {
    let files = place::files(flag)?;
    let look = || files.iter().map(|file| edit::look(file)).collect::<Vec<_>>();
    let clusters = |configs: &[Option<Value>]| {
        configs.iter().map(|config| config.as_ref().map(|config| config["clusters"].clone())).collect::<Vec<_>>()
    };
    let before = clusters(&look());
    let merged = merge(flag, data_dir)?;
    let context = &merged.context;
    match clusters(&look()) == before {
        true => tell!("* No changes required for the \"{context}\" context"),
        false => {
            let place = merged.server.trim_start_matches("https://");
            tell!("* \"{context}\" context has been updated to point to {place}");
        }
    }
    tell!("* Current context is \"{context}\"");
    Ok(())
}

pub fn merge(flag: Option<&Path>, data_dir: &Path) -> Result<Merged> {
    kubeconfig::merge(flag, data_dir, |note| tell!("{note}"))
}
