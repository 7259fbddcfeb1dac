//! The syntax of systemd's units.

use anyhow::{Result, bail};

/// Quotes a word for a command line in a unit.
pub fn quoted(word: &str) -> Result<String> {
    if word.chars().any(char::is_control) {
        bail!("{word:?} cannot stand in a unit");
    }
    // systemd expands `%` and, in command lines, `$`.
    let word = word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$");
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "/-_.:=,%$".contains(c));
    Ok(if is_plain && !word.is_empty() { word } else { format!("\"{word}\"") })
}
