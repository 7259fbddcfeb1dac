//! Lints the repository's TypeScript, JavaScript, Python, shell scripts and workflows. `.oxlintrc.json` and `ruff.toml`
//! have the rules.

use std::process::Command;

use anyhow::Result;

use crate::{build, packages, run};

const RUFF: &str = "ruff==0.17.8";

/// The dashboard's packages have to be installed.
pub fn lint() -> Result<()> {
    run(Command::new("dashboard/node_modules/.bin/oxlint").arg("--deny-warnings"))?;
    if packages::which("shellcheck").is_none() {
        packages::ensure(&["shellcheck"])?;
    }
    run(Command::new("shellcheck").args([
        "setup",
        "install.sh",
        "xtask/no-services/stand-in",
        "xtask/strict-rustc",
        "xtask/test-rustc",
        "crates/bench/volumes.sh",
        "crates/stead/tests/system/kubelet/peer.sh",
        "crates/stead/tests/system/rootless/machine.sh",
    ]))?;
    let of_databases: Vec<_> = std::fs::read_dir("crates/stead/tests/system/databases")?.collect::<Result<_, _>>()?;
    run(Command::new("shellcheck").args(of_databases.iter().map(|entry| entry.path())))?;
    lint_workflows()?;
    let environment = build::target_dir()?.join(RUFF);
    if !environment.join("bin/ruff").is_file() {
        run(Command::new("python3").args(["-m", "venv"]).arg(&environment))?;
        run(Command::new(environment.join("bin/pip")).args(["install", "--quiet", RUFF]))?;
    }
    run(Command::new(environment.join("bin/ruff")).args(["check", "--no-cache"]))
}

fn lint_workflows() -> Result<()> {
    let tools = build::target_dir()?.join("actionlint");
    let program = packages::which("actionlint").unwrap_or(tools.join("bin/actionlint"));
    if !program.is_file() {
        anyhow::ensure!(
            packages::which("micromamba").is_some(),
            "checking the workflows needs actionlint or micromamba"
        );
        run(Command::new("micromamba")
            .args(["create", "--yes", "--quiet", "--channel", "conda-forge", "actionlint", "--prefix"])
            .arg(&tools))?;
    }
    // The last one uses `action.yml`, which is so checked too.
    run(Command::new(program).args([
        ".github/workflows/release.yml",
        ".github/workflows/test.yml",
        ".github/workflows/try-action.yml",
    ]))
}
