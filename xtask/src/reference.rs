//! `cargo xtask reference`: writes the manual's pages on Stead's kinds and annotations. `tidy` fails if they are stale.

mod annotations;
mod kinds;

use std::fs;

use anyhow::{Context, Result, ensure};

const INGRESS_CODE: &str = "crates/kinds/src/ingress/annotations.rs";
const INGRESS_PAGE: &str = "docs/ingress-annotations.md";

struct Page {
    path: &'static str,
    text: String,
}

fn notice(source: &str) -> String {
    format!("<!-- `cargo xtask reference` writes this page. Edit {source} instead. -->\n\n")
}

fn pages() -> Result<[Page; 2]> {
    Ok([
        Page { path: "docs/kinds.md", text: notice("crates/kinds/src/stead") + &kinds::page()? },
        Page { path: "docs/annotations.md", text: notice("xtask/src/reference") + &annotations::page()? },
    ])
}

pub fn run() -> Result<()> {
    for page in pages()? {
        fs::write(page.path, page.text).context(page.path)?;
    }
    Ok(())
}

pub fn faults() -> Result<Vec<String>> {
    let mut faults = Vec::new();
    for page in pages()? {
        if fs::read_to_string(page.path).context(page.path)? != page.text {
            faults.push(format!("{} is stale: run `cargo xtask reference`", page.path));
        }
    }
    let page = fs::read_to_string(INGRESS_PAGE).context(INGRESS_PAGE)?;
    for name in names_after(INGRESS_CODE, "    (\"")? {
        if !page.contains(&format!("`{name}`")) {
            faults.push(format!("{INGRESS_PAGE} lacks {name}"));
        }
    }
    Ok(faults)
}

/// Reads the names of a table or a `match` from its source. Importing the crate would make every task compile it first.
fn names_after(file: &'static str, line_start: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for line in fs::read_to_string(file).context(file)?.lines() {
        if let Some(rest) = line.strip_prefix(line_start) {
            names.extend(rest.split('"').next().map(str::to_owned));
        }
    }
    ensure!(!names.is_empty(), "no line of {file} begins with {line_start:?}");
    Ok(names)
}
