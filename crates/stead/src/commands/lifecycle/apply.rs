//! `--apply`: manifests from files and directories, as with `kubectl apply --server-side --recursive`.
//!
//! All files are read before the first object is sent. Namespaces and definitions go first, the rest in the order of
//! the files' names.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, bail, ensure};
use stead_api::document::{decode_text, parse_manifest};
use stead_client::{Client, encoded};
use stead_json::Value;

use super::wait;
use crate::complain;

const FILE_BYTES_MAX: u64 = 64 << 20;
const DEPTH_MAX: usize = 16;
/// A new definition is served, and a new namespace has its ServiceAccount, a moment after the reply.
const SETTLING: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);

pub fn read_text(file: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let length = std::fs::File::open(file)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(length as u64 <= FILE_BYTES_MAX, "it is larger than {} MiB", FILE_BYTES_MAX >> 20);
    decode_text(&bytes).map_err(Error::msg)
}

fn files(path: &Path, depth: usize) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        let is_manifest = path
            .extension()
            .is_some_and(|end| ["yaml", "yml", "json"].iter().any(|known| end.eq_ignore_ascii_case(known)));
        return Ok(Vec::from_iter((depth == 0 || is_manifest).then(|| path.to_owned())));
    }
    ensure!(depth < DEPTH_MAX, "{} is more than {DEPTH_MAX} directories deep", path.display());
    ensure!(!path.join("kustomization.yaml").exists(), "{} is for Kustomize: use `kubectl apply -k`", path.display());
    let mut names = std::fs::read_dir(path)?.map(|entry| Ok(entry?.file_name())).collect::<Result<Vec<_>>>()?;
    names.retain(|name| !name.as_encoded_bytes().starts_with(b"."));
    names.sort();
    Ok(names.iter().map(|name| files(&path.join(name), depth + 1)).collect::<Result<Vec<_>>>()?.concat())
}

/// Returns the number of objects. `timeout` is for webhooks whose pods are among them.
pub fn all(data_dir: &Path, paths: &[PathBuf], timeout: Option<Duration>) -> Result<usize> {
    let mut objects = Vec::new();
    for file in paths.iter().map(|path| files(path, 0)).collect::<Result<Vec<_>>>()?.concat() {
        let found = read_text(&file).and_then(|text| parse_manifest(&text).map_err(Error::msg));
        objects.extend(
            found.with_context(|| file.display().to_string())?.into_iter().map(|object| (file.clone(), object)),
        );
    }
    if objects.is_empty() && !paths.is_empty() {
        complain!("stead: --apply has found no objects in files that end with .yaml, .yml or .json");
    }
    objects.sort_by_key(|(_, object)| {
        !matches!(object["kind"].as_str(), Some("Namespace" | "CustomResourceDefinition" | "ServiceAccount"))
    });
    objects.sort_by_key(|(_, object)| object["kind"] != "Namespace");
    for (file, object) in &objects {
        patiently(data_dir, object, timeout.unwrap_or(wait::TIMEOUT)).with_context(|| file.display().to_string())?;
    }
    Ok(objects.len())
}

fn patiently(data_dir: &Path, object: &Value, timeout: Duration) -> Result<()> {
    let begun = Instant::now();
    while let Err(error) = send(data_dir, object) {
        let patience = match error.to_string() {
            why if why.contains("failed calling webhook") => timeout,
            why if why.contains("no matches for kind") || why.contains("looking up service account") => SETTLING,
            _ => Duration::ZERO,
        };
        ensure!(begun.elapsed() < patience, error);
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// Returns whether the object is new.
pub fn send(data_dir: &Path, object: &Value) -> Result<bool> {
    let (kind, version) = (&object["kind"], &object["apiVersion"]);
    let parts: Vec<String> = version.as_str().unwrap_or_default().split('/').map(encoded).collect();
    let api = format!("/{}/{}", if parts.len() == 1 { "api" } else { "apis" }, parts.join("/"));
    let client = Client::new(data_dir);
    let served = match client.get(&api) {
        Err(stead_client::Error::Refused(_)) => Value::Null,
        served => served?,
    };
    let mut resources = served["resources"].as_array().into_iter().flatten().filter(|one| one["kind"] == *kind);
    let Some((resource, plural)) =
        resources.find_map(|one| Some((one, one["name"].as_str().filter(|name| !name.contains('/'))?)))
    else {
        bail!("no matches for kind {kind} in version {version}");
    };
    let part =
        |field: &str| encoded(object["metadata"][field].as_str().filter(|text| !text.is_empty()).unwrap_or("default"));
    let scope =
        if resource["namespaced"] == true { format!("/namespaces/{}", part("namespace")) } else { String::new() };
    let path = format!("{api}{scope}/{plural}/{}?fieldManager=stead&force=true&fieldValidation=Strict", part("name"));
    Ok(client.apply(&path, object)?)
}
