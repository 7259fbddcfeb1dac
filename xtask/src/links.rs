//! Checks the links and anchors of the manual, and that its index names every page.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

pub const INDEX: &str = "docs/README.md";

/// Returns the pages of the manual, with their pictures and manifests.
pub fn files() -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(".")? {
        let name = PathBuf::from(entry?.file_name());
        if is_page(&name) {
            files.push(name);
        }
    }
    let mut directories = vec![PathBuf::from("docs"), PathBuf::from("examples")];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.is_dir() {
                directories.push(path);
            } else {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

pub fn is_page(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "md")
}

pub fn faults() -> Result<Vec<String>> {
    let indexed = targets(&fs::read_to_string(INDEX).context(INDEX)?);
    let mut faults = Vec::new();
    for page in files()?.iter().filter(|file| is_page(file)) {
        for target in targets(&fs::read_to_string(page)?) {
            if !exists(page, &target) {
                faults.push(format!("{} links to {target}, which does not exist", page.display()));
            }
        }
        if let Ok(name) = page.strip_prefix("docs")
            && page != Path::new(INDEX)
            && !indexed.iter().any(|target| Path::new(target) == name)
        {
            faults.push(format!("{INDEX} does not list {}", page.display()));
        }
    }
    Ok(faults)
}

/// Returns the pages and anchors that the messages and comments of a source file name, and that do not exist.
pub fn dead_mentions(code: &str) -> Vec<&str> {
    let mut dead = Vec::new();
    for line in code.lines().filter(|line| line.contains("docs/")) {
        for word in line.split(|c: char| !c.is_alphanumeric() && !"/.#-_".contains(c)) {
            let word = word.trim_end_matches('.');
            if word.starts_with("docs/") && word.contains(".md") && !exists(Path::new("README.md"), word) {
                dead.push(word);
            }
        }
    }
    dead
}

/// Returns the file that a link on a page leads to. A link to a directory shows its README.
pub fn resolve(page: &Path, path: &str) -> PathBuf {
    if path.is_empty() {
        return page.to_owned();
    }
    let file = page.with_file_name(path);
    if file.is_dir() { file.join("README.md") } else { file }
}

fn exists(page: &Path, target: &str) -> bool {
    match target.split_once('#') {
        Some((path, anchor)) => {
            fs::read_to_string(resolve(page, path)).is_ok_and(|text| anchors(&text).contains(anchor))
        }
        None => resolve(page, target).exists(),
    }
}

/// Returns the lines outside of code blocks.
fn prose(markdown: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut is_code = false;
    for line in markdown.lines() {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if !is_code {
            lines.push(line);
        }
    }
    lines
}

/// Returns the targets of the inline links and images that stay within the repository.
pub fn targets(markdown: &str) -> Vec<String> {
    let mut targets = Vec::new();
    for line in prose(markdown) {
        let without_code: String = line.split('`').step_by(2).collect();
        for rest in without_code.split("](").skip(1) {
            if let Some((target, _)) = rest.split_once(')')
                && !target.contains(':')
            {
                targets.push(target.to_owned());
            }
        }
    }
    targets
}

/// Returns the anchors that GitHub and mdBook make of the headings. A repeated heading gets a number.
fn anchors(markdown: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(markdown).iter().filter(|line| line.starts_with('#')) {
        let mut name = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let mut anchor = name.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_has_neither_links_nor_headings() {
        let page = "# 1. Move, `copy`\n[`a`](a.md#b) `[c](d)` [e](https://f)\n ```\n# g [h](i)\n ```\n## J\n## J\n";
        assert_eq!(targets(page), ["a.md#b"]);
        assert_eq!(Vec::from_iter(anchors(page)), ["1-move-copy", "j", "j-1"]);
    }

    #[test]
    fn missing_files_and_anchors_are_found() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md");
        for target in ["#stead", "examples", "examples#examples", "LICENSE"] {
            assert!(exists(&page, target), "{target}");
        }
        for target in ["#nowhere", "examples#stead", "nowhere.md"] {
            assert!(!exists(&page, target), "{target}");
        }
    }
}
