//! Builds the static binary, installs it, and starts the example with it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::{cargo, packages, run};

/// Builds the fully optimised binary and returns its path.
pub fn release() -> Result<PathBuf> {
    with_profile("release")
}

/// Builds the static binary and returns its path.
///
/// The flag for static linking goes to the last crate alone, so that the others need no second build. The built-in
/// image is the binary, which therefore must not need libraries.
pub fn with_profile(profile: &str) -> Result<PathBuf> {
    packages::ensure_build()?;
    println!("building stead (a few minutes the first time)");
    let binary = ["rustc", "--profile", profile, "--package", "stead", "--bin", "stead"];
    run(cargo(&binary).arg("--").args(static_linking()))?;
    let binary = target_dir()?.join(profile).join("stead");
    run(Command::new(&binary).arg("version").stdout(Stdio::null())).context("the new binary does not start")?;
    Ok(binary)
}

/// Builds the simulator or the benchmark and returns its path. Selecting `stead` too gives their libraries the same
/// features, so that most are compiled once.
pub fn tool(name: &str) -> Result<PathBuf> {
    run(&mut cargo(&["build", "--release", "--quiet", "--package", "stead", "--package", name, "--bin", name]))?;
    Ok(target_dir()?.join("release").join(name))
}

/// The compiler's flags for a static binary.
pub fn static_linking() -> &'static [&'static str] {
    const STATIC: &str = "-Ctarget-feature=+crt-static";
    // Less to read at every start and to hold while idle: relative relocations in a few bytes, functions that are alike
    // once. It takes LLD, which is Rust's linker on this architecture only.
    const COMPACT: &str = "-Clink-arg=-Wl,-z,pack-relative-relocs,--icf=all";
    let library = packages::output(Command::new("getconf").arg("GNU_LIBC_VERSION"));
    if cfg!(target_arch = "x86_64") && applies_packed_relocations(&library) { &[STATIC, COMPACT] } else { &[STATIC] }
}

/// A static program applies its relocations itself. Before 2.36, glibc skips packed ones, and the program crashes.
fn applies_packed_relocations(library: &str) -> bool {
    let minor = library.trim().strip_prefix("glibc 2.").and_then(|rest| rest.split('.').next()?.parse().ok());
    minor >= Some(36u32)
}

/// Builds and starts a cluster with the example.
pub fn try_it(flags: &[&str]) -> Result<()> {
    let binary = release()?;
    run(Command::new(binary).arg("try").args(flags))
}

pub fn install(binary: &Path) -> Result<()> {
    // A rename, so that a running server keeps its file.
    let script = r#"[ -w "$1" ] && root= || root=sudo; $root install "$0" "$1/.stead.new" && $root mv "$1/.stead.new" "$1/stead""#;
    let directory = std::env::var_os("PREFIX").map_or("/usr/local".into(), PathBuf::from).join("bin");
    // If that is not permitted, the script says so.
    let _ = std::fs::create_dir_all(&directory);
    run(Command::new("sh").args(["-c", script]).arg(binary).arg(&directory))
        .with_context(|| format!("write to {}", directory.display()))?;
    println!("{}/stead is there; try `stead up`", directory.display());
    Ok(())
}

/// The target directory.
pub fn target_dir() -> Result<PathBuf> {
    let output =
        cargo(&["metadata", "--format-version", "1", "--no-deps"]).output().context("ask cargo where it builds")?;
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    Ok(metadata["target_directory"].as_str().context("cargo names no target directory")?.into())
}

#[cfg(test)]
mod tests {
    #[test]
    fn relocations_are_packed_only_for_a_library_that_applies_them() {
        let answers = ["glibc 2.35\n", "glibc 2.36\n", "glibc 2.42.9000\n", ""].map(super::applies_packed_relocations);
        assert_eq!(answers, [false, true, true, false]);
    }
}
