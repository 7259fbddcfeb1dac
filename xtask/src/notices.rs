//! The licences of everything that is in the static binary: Stead, the crates it links, and the C libraries in it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::cargo;

/// Debian's packages of the C libraries that are linked statically, by the beginning and end of their names.
const C_LIBRARIES: &[(&str, &str)] = &[("libseccomp-dev", ""), ("libc6-dev", ""), ("libgcc-", "-dev")];
/// What their notices refer to.
const COMMON_LICENCES: &[&str] = &["LGPL-2.1", "GPL-3"];
/// Beginnings of the names of files that hold a licence or a notice.
const NAMES: &[&str] = &["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE", "UNLICENSE"];
const DOCS: &str = "/usr/share/doc";
const RULE: &str = "\n\n--------------------------------------------------------------------------------\n";

/// One text with all of them.
pub fn all() -> Result<String> {
    let mut out = format!(
        "Stead is licensed under the Apache License 2.0. The binary also contains the works below, each under its own licence.\n\
         libseccomp and the GNU C library are linked statically: to link Stead with another version of them, install that one and\n\
         build the source of this version with `cargo xtask build`.\n{RULE}Stead\n\n{}",
        fs::read_to_string("LICENSE").context("read LICENSE")?
    );
    for (text, works) in crates()? {
        out.push_str(&format!("{RULE}{}\n\n{text}", Vec::from_iter(works).join(", ")));
    }
    out.push_str(&format!("{RULE}The dashboard\n\n{}", crate::page::licences()?));
    for (begins, ends) in C_LIBRARIES {
        let (name, text) = c_library(begins, ends)?;
        out.push_str(&format!("{RULE}{name}\n\n{text}"));
    }
    for name in COMMON_LICENCES {
        let path = Path::new("/usr/share/common-licenses").join(name);
        let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        out.push_str(&format!("{RULE}{name}\n\n{text}"));
    }
    Ok(out)
}

fn c_library(begins: &str, ends: &str) -> Result<(String, String)> {
    for entry in fs::read_dir(DOCS).context(DOCS)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_it =
            name.strip_prefix(begins).is_some_and(|rest| rest.ends_with(ends) && (!ends.is_empty() || rest.is_empty()));
        if is_it && let Ok(text) = fs::read(entry.path().join("copyright")) {
            return Ok((name, String::from_utf8_lossy(&text).into_owned()));
        }
    }
    bail!("{DOCS} has no copyright of {begins}*{ends}, which is in the binary: packages are made on Debian or Ubuntu")
}

/// The licence texts of linked crates, each with those that have it.
fn crates() -> Result<BTreeMap<String, BTreeSet<String>>> {
    let host = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let output = cargo(&["metadata", "--format-version", "1", "--filter-platform", &host]).output()?;
    let metadata: Value = serde_json::from_slice(&output.stdout).context("read cargo's metadata")?;
    let linked = linked(&metadata);
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let text = |field: &str| package[field].as_str().unwrap_or_default();
        if !linked.contains(text("id")) || package["source"].is_null() {
            continue;
        }
        let name = format!("{} {} ({})", text("name"), text("version"), text("license"));
        let source = Path::new(text("manifest_path")).parent().context("a manifest is in a directory")?;
        let mut files = Vec::new();
        licence_files(source, &mut files)?;
        if files.is_empty() {
            texts.entry("The source has no text of the licence.\n".into()).or_default().insert(name.clone());
        }
        for file in files {
            let text = String::from_utf8_lossy(&fs::read(file)?).replace('\r', "");
            texts.entry(text).or_default().insert(name.clone());
        }
    }
    Ok(texts)
}

/// The packages that the binary's crate needs, itself included; not what only builds or tests need.
fn linked(metadata: &Value) -> BTreeSet<&str> {
    let nodes: BTreeMap<&str, &Value> = metadata["resolve"]["nodes"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|node| Some((node["id"].as_str()?, node)))
        .collect();
    let own = metadata["packages"].as_array().into_iter().flatten().find(|package| package["name"] == "stead");
    let mut found = BTreeSet::new();
    let mut next: Vec<&str> = own.and_then(|package| package["id"].as_str()).into_iter().collect();
    while let Some(id) = next.pop() {
        if !found.insert(id) {
            continue;
        }
        for dependency in nodes.get(id).and_then(|node| node["deps"].as_array()).into_iter().flatten() {
            let is_linked = dependency["dep_kinds"].as_array().into_iter().flatten().any(|kind| kind["kind"].is_null());
            next.extend(dependency["pkg"].as_str().filter(|_| is_linked));
        }
    }
    found
}

/// Also those of C sources that a crate brings.
fn licence_files(dir: &Path, found: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            licence_files(&entry.path(), found)?;
        } else if NAMES.iter().any(|begins| name.starts_with(begins)) && !name.ends_with(".RS") {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(())
}
