//! `stead completion` and `stead man`, generated from the types in `stead_cli`.

use std::path::Path;

use anyhow::{Context, Result};
use clap::CommandFactory;
use clap_complete::{generate, shells};
use stead_cli::flags::{Cli, Shell};

/// Prints a shell's completion script.
pub fn completion(shell: Shell) {
    let mut command = Cli::command();
    let mut script = Vec::new();
    match shell {
        Shell::Bash => generate(shells::Bash, &mut command, "stead", &mut script),
        Shell::Zsh => generate(shells::Zsh, &mut command, "stead", &mut script),
        Shell::Fish => generate(shells::Fish, &mut command, "stead", &mut script),
    }
    let script = String::from_utf8_lossy(&script);
    let script = match shell {
        Shell::Bash => with_names_first(&script, include_str!("completion/names.bash")),
        Shell::Zsh => with_names_first(&script, include_str!("completion/names.zsh")),
        Shell::Fish => format!("{script}{}", include_str!("completion/names.fish")),
    };
    crate::terminal::out::text(format_args!("{script}"));
}

/// Renames clap's function, and puts one in its place that asks for the names of objects first.
fn with_names_first(script: &str, function: &str) -> String {
    script.replacen("_stead() {", &format!("{function}\n_stead_flags() {{"), 1)
}

/// Writes `stead.1` and a page for each command, such as `stead-up.1`.
///
/// # Errors
/// When the directory cannot be written to.
pub fn manual(directory: &Path) -> Result<()> {
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command().disable_help_subcommand(true), directory));
    written.with_context(|| format!("write the manual pages to {}", directory.display()))
}
