//! `fuzz`: runs a target of `stead-fuzz` under libFuzzer. The stable compiler has the instrumentation, and safe code
//! needs no sanitizer.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::{build, cargo, run};

const INSTRUMENTED: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares -Copt-level=1 -Cdebug-assertions";
/// A target sees a small disk in memory, no network and no other process.
const CONFINED: &str = r#"mkdir -p corpus tmp proc && mount -t tmpfs -o size=2g,nodev tmp tmp && mount -t proc -o ro proc proc && "$0" "$@""#;
/// Texts at the edges of numbers and characters, which random changes seldom make.
const WORDS: &str = r"9223372036854775807 -9223372036854775808 18446744073709551615 4294967296
    99999999999999999999999999999999999999 -1 1e308 e999999999 \xe2\x82\xac \xc2\x85 \xef\xbb\xbf ../";

/// `flags` are libFuzzer's. The name of a saved finding among them runs that input alone.
pub fn fuzz(target: &str, flags: &[&str]) -> Result<()> {
    ensure!(target.bytes().all(|byte| byte.is_ascii_lowercase()), "there is no target {target}");
    let (root, machine) = (build::target_dir()?.join("fuzz"), format!("{}-unknown-linux-gnu", std::env::consts::ARCH));
    // With an explicit machine, build scripts are not instrumented.
    let mut build =
        cargo(&["build", "--quiet", "-p", "stead-fuzz", "--features", "libfuzzer-sys", "--target", &machine]);
    run(build.env("RUSTFLAGS", INSTRUMENTED).env("CARGO_TARGET_DIR", &root))?;
    let directory = root.join(target);
    std::fs::create_dir_all(&directory)?;
    let words: Vec<String> = WORDS.split_whitespace().map(|word| format!("\"{word}\"\n")).collect();
    std::fs::write(directory.join("words"), words.concat())?;
    println!("findings are saved in {}", directory.display());
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "--net", "--pid", "--kill-child", "sh", "-c", CONFINED])
        .arg(root.join(machine).join("debug/stead-fuzz"));
    command.args(["-max_total_time=600", "-timeout=10", "-max_len=16384", "-dict=words"]).args(flags);
    command.args(flags.iter().all(|flag| flag.starts_with('-')).then_some("corpus"));
    run(command.current_dir(directory).env("STEAD_FUZZ", target).env("TMPDIR", "tmp"))
}
