//! Programs from conda-forge that Debian lacks, or builds without what the tests need.

use std::process::Command;

/// The path of a package's program. `None` on a machine without micromamba, where the test is skipped.
pub fn program(package: &str, name: &str) -> Option<String> {
    let prefix = format!("{}/{}", env!("CARGO_TARGET_TMPDIR"), package.replace('=', "-"));
    if Command::new("micromamba").arg("--version").output().is_err() {
        println!("skipped: {package} needs micromamba");
        return None;
    }
    let install = format!(
        "[ -x {prefix}/bin/{name} ] || micromamba create --yes --quiet --channel conda-forge --prefix {prefix} {package}"
    );
    assert!(
        Command::new("flock")
            .args([concat!(env!("CARGO_TARGET_TMPDIR"), "/conda.lock"), "sh", "-c", &install])
            .status()
            .unwrap()
            .success()
    );
    Some(format!("{prefix}/bin/{name}"))
}
