//! The floors of ARCHITECTURE.md: which crate may import which, and what the code on each floor may do.

use anyhow::{Context, Result};

use crate::cargo;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Floor {
    Pure,
    Io,
    Server,
    Commands,
    Tools,
}

/// The directories in `crates/`, from the bottom. A crate imports only those before it. Tests are free.
const FLOORS: [(Floor, &str); 5] = [
    (
        Floor::Pure,
        "json tls api cel store kinds planner apiserver net control node store-etcd recovery plane transfer \
         safety diagnosis sim",
    ),
    (
        Floor::Io,
        "allocator no-criu io stream file-tree host store-disk pki etcd proxy registry backup-restic client \
         backup-format transfer-io maintenance",
    ),
    (Floor::Server, "serve"),
    (Floor::Commands, "demo cli stead"),
    (Floor::Tools, "fuzz bench"),
];

const IMPURE_WORDS: &[&str] = &[
    "Timestamp::now",
    "SystemTime",
    "Instant::now",
    "std::fs",
    "std::net::Tcp",
    "std::net::Udp",
    "std::process",
    "thread::spawn",
    "stead_io",
    "HashMap",
    "HashSet",
];
/// Only commands parse flags, ask and print.
const TERMINAL_WORDS: &[&str] = &["clap::", "IsTerminal", " println!", " print!"];

fn crates() -> impl Iterator<Item = (Floor, &'static str)> {
    FLOORS.into_iter().flat_map(|(floor, names)| names.split(' ').map(move |name| (floor, name)))
}

pub fn faults() -> Result<Vec<String>> {
    let output = cargo(&["metadata", "--format-version", "1", "--no-deps"]).output()?;
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let map = std::fs::read_to_string("ARCHITECTURE.md")?;
    let mut faults = Vec::new();
    for package in metadata["packages"].as_array().context("cargo lists no packages")? {
        let name = package["manifest_path"].as_str().and_then(|path| path.rsplit('/').nth(1)).unwrap_or_default();
        if name == "xtask" {
            continue;
        }
        let mut imports = Vec::new();
        for dependency in package["dependencies"].as_array().into_iter().flatten().filter(|one| one["kind"] != "dev") {
            imports.extend(dependency["path"].as_str().and_then(|path| path.rsplit('/').next()));
        }
        faults.extend(faults_of_crate(name, &imports));
        if !map.contains(&format!("\n| `{name}` |")) {
            faults.push(format!("ARCHITECTURE.md has no line for the crate {name}"));
        }
    }
    Ok(faults)
}

fn faults_of_crate(name: &str, imports: &[&str]) -> Vec<String> {
    let place_of = |wanted: &str| crates().position(|(_, name)| name == wanted);
    let Some(own) = place_of(name) else { return vec![format!("the crate {name} has no place in FLOORS")] };
    let above = imports.iter().filter(|other| place_of(other).is_none_or(|place| place >= own));
    above.map(|other| format!("{name} imports {other}, which is not below it")).collect()
}

/// `code` is that of a file without its tests.
pub fn faults_of_code(path: &str, code: &str) -> Vec<String> {
    let own = crates().find(|(_, name)| path.starts_with(&format!("crates/{name}/src/")));
    let (words, rule) = match own {
        _ if path.ends_with("/main.rs") => return Vec::new(),
        Some((Floor::Pure, _)) => (IMPURE_WORDS, "a deciding crate gets time, chance and I/O as values"),
        Some((Floor::Io | Floor::Server, _)) => (TERMINAL_WORDS, "only commands parse flags, ask and print"),
        Some((Floor::Commands | Floor::Tools, _)) | None => return Vec::new(),
    };
    let is_used = |word: &str| code.lines().any(|line| line.contains(word) && !line.trim_start().starts_with("//"));
    words.iter().filter(|word| is_used(word)).map(|word| format!("{path} uses {}: {rule}", word.trim())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_from_above_and_crates_without_a_floor_are_found() {
        assert_eq!(faults_of_crate("serve", &["client", "cli"]), ["serve imports cli, which is not below it"]);
        assert_eq!(faults_of_crate("safety", &["kinds", "io"]), ["safety imports io, which is not below it"]);
        assert_eq!(faults_of_crate("new", &[]), ["the crate new has no place in FLOORS"]);
    }

    #[test]
    fn code_on_the_wrong_floor_is_found() {
        let count = |path: &str, code: &str| faults_of_code(path, code).len();
        assert_eq!(count("crates/recovery/src/plan.rs", "let now = Instant::now();"), 1);
        assert_eq!(count("crates/store-disk/src/log.rs", "let now = Instant::now();"), 0);
        assert_eq!(count("crates/client/src/lib.rs", "    println!();"), 1);
        assert_eq!(count("crates/stead/src/commands.rs", "    println!();"), 0);
    }
}
