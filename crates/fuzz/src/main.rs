//! libFuzzer's entry to the target that `STEAD_FUZZ` names. It works in the current directory, which has `corpus` and
//! `tmp`.

#![no_main]

use std::io;
use std::sync::LazyLock;

use stead_fuzz::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("STEAD_FUZZ").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| {
        eprintln!("the targets are: {}", TARGETS.iter().map(|target| target.name).collect::<Vec<_>>().join(", "));
        std::process::exit(2)
    })
});

fn prepare() -> io::Result<()> {
    for (number, seed) in (TARGET.seeds)().into_iter().enumerate() {
        std::fs::write(format!("corpus/seed-{number}"), seed)?;
    }
    // An archive that escapes its directory must not reach the machine's files.
    std::os::unix::fs::chroot(".")
}

libfuzzer_sys::fuzz_target!(init: prepare().expect("`cargo xtask fuzz` prepares the directory"), |input: &[u8]| {
    TARGET.check(input);
});
