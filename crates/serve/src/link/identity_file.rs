//! The file with the certificate of a machine that has joined.

use std::path::Path;

use anyhow::{Context, Result};

/// Certificate and key in one file, so that a crash cannot leave one without the other.
const FILE: &str = "node.pem";

pub fn read(dir: &Path) -> Result<String> {
    std::fs::read_to_string(dir.join(FILE))
        .with_context(|| format!("read {}; `stead join` makes it", dir.join(FILE).display()))
}

pub fn save(dir: &Path, pem: &str) -> Result<()> {
    stead_io::files::write_private(&dir.join(FILE), pem.as_bytes())
}
