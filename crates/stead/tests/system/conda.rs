//! Programs from conda-forge that Debian lacks, or builds without what the tests need.

use std::process::Command;

/// The path of a package's program.
pub fn program(package: &str, name: &str) -> String {
    let prefix = format!("{}/{}", env!("CARGO_TARGET_TMPDIR"), package.replace('=', "-"));
    let install = format!(
        "[ -x {prefix}/bin/{name} ] || micromamba create --yes --quiet --channel conda-forge --prefix {prefix} {package}"
    );
    let lock = concat!(env!("CARGO_TARGET_TMPDIR"), "/conda.lock");
    let status = Command::new("flock").args([lock, "sh", "-c", &install]).status().unwrap();
    assert!(status.success(), "this test needs micromamba on PATH, to install {package} from conda-forge");
    format!("{prefix}/bin/{name}")
}
