//! `page`: builds the dashboard into the one file that the binary contains, so that `cargo build` needs no Node.js.
//!
//! The file is gzip of a JSON object: the text of each file by its URL path.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use crate::{packages, run};

const PACKED: &str = "dashboard/page.json.gz";
const PACKED_BYTES_MAX: u64 = 300_000;

pub fn write() -> Result<()> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    serde_json::to_writer(&mut packed, &build()?)?;
    Ok(fs::write(PACKED, packed.finish()?)?)
}

pub fn check() -> Result<()> {
    ensure!(build()? == checked_in()?, "{PACKED} differs from its sources: run `cargo xtask page`");
    ensure!(fs::metadata(PACKED)?.len() <= PACKED_BYTES_MAX, "{PACKED} has more than {PACKED_BYTES_MAX} bytes");
    Ok(())
}

/// The licences of the libraries in the page.
pub fn licences() -> Result<String> {
    checked_in()?.remove("/licences.txt").context("the page has no licences")
}

fn checked_in() -> Result<BTreeMap<String, String>> {
    Ok(serde_json::from_str(&std::io::read_to_string(GzDecoder::new(File::open(PACKED).context(PACKED)?))?)?)
}

/// Installs what building and testing the page need.
pub fn install() -> Result<()> {
    if packages::which("npm").is_none() {
        packages::ensure(packages::JAVASCRIPT)?;
    }
    run(Command::new("npm").args(["ci", "--silent", "--no-audit", "--no-fund"]).current_dir("dashboard"))
}

fn build() -> Result<BTreeMap<String, String>> {
    install()?;
    run(Command::new("npm").args(["run", "--silent", "build"]).current_dir("dashboard"))?;
    let mut files = BTreeMap::new();
    for directory in ["/", "/assets/"] {
        for entry in fs::read_dir(format!("dashboard/dist{directory}"))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                files.insert(format!("{directory}{}", entry.file_name().display()), fs::read_to_string(entry.path())?);
            }
        }
    }
    Ok(files)
}
