//! `cargo xtask book`: builds the manual into a searchable site with mdBook.
//!
//! mdBook publishes all of one directory, and the manual links to pages outside `docs`. So the pages are copied first.
//! The table of contents is made from the manual's index.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::{build, links, packages};

const LESSONS: &str = "examples/README.md";
const RECIPES: &str = "examples/databases/README.md";
const SETTINGS: &str = r#"[book]
title = "Stead"

[build]
build-dir = "site"
create-missing = false

[output.html]
no-section-label = true
smart-punctuation = false
"#;

pub fn run() -> Result<()> {
    let book = build::target_dir()?.join("book");
    let sources = book.join("src");
    if sources.exists() {
        fs::remove_dir_all(&sources)?;
    }
    for file in published_files()? {
        let copy = sources.join(&file);
        fs::create_dir_all(copy.parent().context("a file has no directory")?)?;
        if links::is_page(&file) {
            fs::write(copy, with_site_links(&file)?)?;
        } else {
            fs::copy(file, copy)?;
        }
    }
    let summary =
        summary(&fs::read_to_string(links::INDEX)?, &fs::read_to_string(LESSONS)?, &fs::read_to_string(RECIPES)?);
    fs::write(sources.join("SUMMARY.md"), summary)?;
    fs::write(book.join("book.toml"), SETTINGS)?;
    crate::run(Command::new(mdbook()?).arg("build").arg(&book))?;
    println!("{}", book.join("site/index.html").display());
    Ok(())
}

/// Returns the files of the manual, and the source files that its pages link to.
fn published_files() -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for file in links::files()? {
        if links::is_page(&file) {
            for target in links::targets(&fs::read_to_string(&file)?) {
                let linked = links::resolve(&file, &target);
                if linked.is_file() && !links::is_page(&linked) {
                    files.push(linked);
                }
            }
        }
        files.push(file);
    }
    Ok(files)
}

/// mdBook publishes a README as `index.html`, but does not change the links to it.
fn with_site_links(page: &Path) -> Result<String> {
    let mut text = fs::read_to_string(page)?;
    for target in links::targets(&text) {
        let (path, anchor) = target.split_at(target.find('#').unwrap_or(target.len()));
        if !path.is_empty() && links::resolve(page, path).ends_with("README.md") {
            let index = Path::new(path.trim_end_matches("README.md")).join("index.md");
            text = text.replace(&format!("]({target})"), &format!("]({}{anchor})", index.display()));
        }
    }
    Ok(text)
}

/// A row of a table that begins with a link.
struct Entry<'a> {
    title: &'a str,
    target: &'a str,
}

fn entry(line: &str) -> Option<Entry<'_>> {
    let (title, rest) = line.strip_prefix("| [")?.split_once("](")?;
    Some(Entry { title, target: rest.split(')').next()? })
}

fn summary(index: &str, lessons: &str, recipes: &str) -> String {
    let mut summary = format!("# Summary\n\n[Stead](README.md)\n[Contents]({})\n", links::INDEX);
    for line in index.lines() {
        if line.starts_with("##") {
            summary += &format!("\n#{}\n\n", line.trim_start_matches('#'));
        }
        let Some(Entry { title, target }) = entry(line) else { continue };
        let path = format!("docs/{target}").replace("docs/../", "");
        summary += &format!("- [{title}]({path})\n");
        if path == LESSONS {
            for Entry { title, target } in lessons.lines().filter_map(entry) {
                summary += &format!("  - [{title}](examples/{target}/README.md)\n");
            }
        } else if path == RECIPES {
            for Entry { title, target } in recipes.lines().filter_map(entry) {
                summary += &format!("  - [{title}](examples/databases/{target})\n");
            }
        }
    }
    summary
}

fn mdbook() -> Result<PathBuf> {
    if let Some(program) = packages::which("mdbook") {
        return Ok(program);
    }
    let prefix = build::target_dir()?.join("mdbook");
    let program = prefix.join("bin/mdbook");
    if !program.is_file() {
        let mut command = Command::new("micromamba");
        command.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(&prefix);
        crate::run(command.arg("mdbook")).context("the site needs mdbook or micromamba on PATH")?;
    }
    Ok(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_becomes_parts_and_chapters() {
        let index = "## Learn\n| page | for |\n| [A](install.md) | [b](c) |\n| [Lessons](../examples/README.md) | |";
        let chapters = "# Learn\n\n- [A](docs/install.md)\n- [Lessons](examples/README.md)\n";
        let lesson = "  - [cache](examples/cache/README.md)\n";
        assert!(summary(index, "| [cache](cache) | |", "").ends_with(&format!("{chapters}{lesson}")));
        let recipes = summary("| [Databases](../examples/databases/README.md) | |", "", "| [R](redis/README.md) | |");
        assert!(recipes.ends_with("  - [R](examples/databases/redis/README.md)\n"));
    }
}
