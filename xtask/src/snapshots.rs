//! `cargo xtask snapshots CRDS`: snapshots of volumes, which Stead serves without an installation.
//!
//! The argument has the CustomResourceDefinitions of a release of the snapshot controller
//! (kubernetes-csi/external-snapshotter, Apache-2.0). Removed versions are left out.

use std::path::Path;

use anyhow::{Context, Result};

use crate::shipped::{find, read, schema_of, write};

const SERVED: [&str; 3] = ["volumesnapshotclasses", "volumesnapshotcontents", "volumesnapshots"];

pub fn run(definitions: &Path) -> Result<()> {
    let list = read(definitions)?;
    let served = SERVED.map(|plural| {
        let mut definition = find(&list, plural)?.clone();
        let versions = definition["spec"]["versions"].as_array_mut().context("a definition has no versions")?;
        versions.retain(|version| version["served"] == true);
        let schema = schema_of(&definition)?;
        Ok((definition, schema))
    });
    write("snapshots", &served.into_iter().collect::<Result<Vec<_>>>()?)
}
