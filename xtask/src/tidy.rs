//! What the compiler does not check: the floors of the crates, module docs, file lengths, where `unsafe` may stand, and
//! whether the rules that comments name are on the page of rules. It also checks the manual's links and reference.

mod floors;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::{links, reference};

/// The modules of `control`. Each may import only those before it. Tests are free.
const CONTROL_ORDER: [&str; 4] = ["facts", "index", "plan", "controllers"];

/// The same for `serve`. `server` alone may name later modules, because it holds the state of each.
const SERVE_ORDER: &[&str] = &[
    "process",
    "sandboxes",
    "mailbox",
    "bodies",
    "audit",
    "forward",
    "dashboard",
    "config",
    "sandbox_room",
    "settings",
    "preflight",
    "down",
    "store",
    "metrics",
    "plane_thread",
    "plane_parts",
    "upload",
    "fairness",
    "api_client",
    "link",
    "refusals",
    "server",
    "metrics_page",
    "peers",
    "registry",
    "site",
    "auth",
    "volumes",
    "node",
    "fills",
    "sightings",
    "audit_lapse",
    "proxies",
    "outbound",
    "remote_effects",
    "servers",
    "machines",
    "recovery",
    "maintenance",
    "own_etcd",
    "alerts",
    "admin",
    "http",
    "nodes",
    "joined",
    "stop",
    "run",
];
/// What the root of `serve` exports again, and from which module.
const SERVE_EXPORTS: [(&str, &str); 4] =
    [("Options", "config"), ("Server", "server"), ("Role", "server"), ("KUBERNETES_VERSION", "server")];

/// The longest a file may be, with its tests.
const LINES_MAX: usize = 600;
/// The width in `rustfmt.toml`. rustfmt does not apply it to comments.
const COLUMNS_MAX: usize = 120;
/// The only files with unsafe code.
const UNSAFE_FILES: [&str; 2] = ["crates/host/src/sys.rs", "crates/file-tree/src/sys.rs"];
/// What may remove trees by itself: tools, the `rm` that runs in containers, and cgroups, which have no files to lose.
const OWN_REMOVALS: [&str; 5] =
    ["xtask/", "crates/bench/", "crates/fuzz/", "crates/demo/", "crates/host/src/cgroup.rs"];
/// The page of the rules that comments and tests name by number.
const RULES_PAGE: &str = "docs/behaviour.md";

pub fn run() -> Result<()> {
    let mut faults = floors::faults()?;
    faults.extend(links::faults()?);
    faults.extend(reference::faults()?);
    let rules = Rules::of(&std::fs::read_to_string(RULES_PAGE).context(RULES_PAGE)?);
    for file in sources(Path::new("crates"))?.into_iter().chain(sources(Path::new("xtask"))?) {
        faults.extend(file_faults(&file)?);
        let unknown = rules.unknown(&std::fs::read_to_string(&file)?);
        faults.extend(unknown.iter().map(|rule| format!("{} names {rule}, which {RULES_PAGE} lacks", file.display())));
    }
    if !faults.is_empty() {
        bail!("{} faults:\n{}", faults.len(), faults.join("\n"));
    }
    Ok(())
}

/// The numbers of the rules on the page, such as `B-39`.
struct Rules(BTreeSet<String>);

impl Rules {
    fn of(page: &str) -> Rules {
        let number = |line: &str| Some(line.strip_prefix("| ")?.split_once(" |")?.0.to_owned());
        Rules(page.lines().filter_map(number).filter(|word| family(word).is_some()).collect())
    }

    /// What looks like a rule of a family that the page has, and is not there.
    fn unknown(&self, text: &str) -> BTreeSet<String> {
        let families: BTreeSet<&str> = self.0.iter().filter_map(|rule| family(rule)).collect();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let is_unknown =
            |word: &&str| family(word).is_some_and(|family| families.contains(family)) && !self.0.contains(*word);
        words.filter(is_unknown).map(str::to_owned).collect()
    }
}

/// `B` of `B-39`; None for other words.
fn family(word: &str) -> Option<&str> {
    let (family, number) = word.split_once('-')?;
    let is_rule = family.bytes().all(|b| b.is_ascii_uppercase()) && !family.is_empty();
    (is_rule && number.len() == 2 && number.bytes().all(|b| b.is_ascii_digit())).then_some(family)
}

pub fn sources(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(sources(&path)?);
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// The numbers of the lines.
fn wide_comments(text: &str) -> Vec<usize> {
    let is_wide = |line: &str| line.trim_start().starts_with("//") && line.chars().count() > COLUMNS_MAX;
    (1..).zip(text.lines()).filter(|(_, line)| is_wide(line)).map(|(number, _)| number).collect()
}

fn file_faults(file: &Path) -> Result<Vec<String>> {
    let text = std::fs::read_to_string(file)?;
    let shown = file.display().to_string();
    let mut faults = Vec::new();
    if !text.starts_with("//!") && !shown.ends_with("tests.rs") {
        faults.push(format!("{shown} does not say what it is: begin with //!"));
    }
    let lines = text.lines().count();
    let is_test = shown.contains("/tests") || shown.contains("/benches") || shown.ends_with("fixture.rs");
    if lines > LINES_MAX {
        faults.push(format!("{shown} has {lines} lines, more than {LINES_MAX}: one idea a file"));
    }
    for page in links::dead_mentions(&text) {
        faults.push(format!("{shown} names {page}, which does not exist"));
    }
    for number in wide_comments(&text) {
        faults.push(format!("{shown}:{number} has a comment of more than {COLUMNS_MAX} columns"));
    }
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    if !UNSAFE_FILES.contains(&shown.as_str())
        && shown.starts_with("crates/")
        && code.lines().any(|line| line.contains("unsafe {") || line.contains("unsafe fn"))
    {
        faults.push(format!("{shown} has unsafe code, which belongs into {}", UNSAFE_FILES[0]));
    }
    if let Some(path) = shown.strip_prefix("crates/control/src/").filter(|_| !is_test) {
        faults.extend(
            upward_imports(path, code)
                .iter()
                .map(|name| format!("{shown} imports crate::{name}; the order is {CONTROL_ORDER:?}")),
        );
    }
    if let Some(path) = shown.strip_prefix("crates/serve/src/").filter(|_| !is_test) {
        faults.extend(faults_of_serve(path, code).iter().map(|fault| format!("{shown} {fault}")));
    }
    if !is_test && !OWN_REMOVALS.iter().any(|start| shown.starts_with(start)) {
        for name in tree_removals(code) {
            faults.push(format!("{shown} removes a tree with {name}: use stead_io::tree, which stops at mounts"));
        }
    }
    if !is_test {
        faults.extend(floors::faults_of_code(&shown, code));
    }
    Ok(faults)
}

/// The standard library's removal, and the functions that remove files and call themselves without stopping at mounts.
fn tree_removals(code: &str) -> Vec<&str> {
    let mut found: Vec<&str> = code.matches("remove_dir_all").take(1).collect();
    for function in code.split("fn ").skip(1) {
        let Some((name, body)) = function.split_once(['(', '<']) else { continue };
        let removes = ["remove_dir", "remove_file", "unlinkat", "rmdir("].iter().any(|call| body.contains(call));
        let recurses = [" ", "(", "self.", "Self::"].iter().any(|before| body.contains(&format!("{before}{name}(")));
        // The `drop` that a destructor calls is another function, and so is a closure of the same name.
        let is_namesake = name == "drop" || body.contains(&format!("let {name} ="));
        if removes && recurses && !is_namesake && !body.contains("ResolveFlags::NO_XDEV") {
            found.push(name);
        }
    }
    found
}

/// How a file of `serve` breaks [`SERVE_ORDER`].
fn faults_of_serve(path: &str, code: &str) -> BTreeSet<String> {
    let own = path.split(['/', '.']).next().unwrap_or_default();
    let mut faults = BTreeSet::new();
    if own == "lib" || own == "server" {
        return faults;
    }
    let Some(place) = SERVE_ORDER.iter().position(|name| *name == own) else {
        return BTreeSet::from(["has no place in SERVE_ORDER".to_owned()]);
    };
    let lines: Vec<&str> = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = lines.join(" ").replace(&"super::".repeat(path.split('/').count()), "crate::");
    for rest in code.split("crate::").skip(1) {
        let paths = match rest.strip_prefix('{') {
            Some(group) => group.split(';').next().unwrap_or_default().split(',').collect(),
            None => vec![rest],
        };
        for path in paths {
            let name = path.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            let module = SERVE_EXPORTS.iter().find(|(export, _)| *export == name).map_or(name, |(_, module)| module);
            if !name.is_empty() && !SERVE_ORDER[..=place].contains(&module) {
                faults.insert(format!("imports crate::{name}, which is not before it in SERVE_ORDER"));
            }
        }
    }
    faults
}

/// The names that a file of `control` takes from the crate's root, other than its own module and those before it.
/// Re-exports and grouped imports could hide a later module, so only the last module may use them.
fn upward_imports(path: &str, code: &str) -> BTreeSet<String> {
    let own = path.split(['/', '.']).next();
    let Some(place) = CONTROL_ORDER[..CONTROL_ORDER.len() - 1].iter().position(|name| Some(*name) == own) else {
        return BTreeSet::new();
    };
    let code = code.replace(&"super::".repeat(path.split('/').count()), "crate::");
    let paths =
        code.lines().filter(|line| !line.trim_start().starts_with("//")).flat_map(|line| line.split("crate::").skip(1));
    let names = paths.filter_map(|path| path.split([':', ';', ',']).next());
    names.filter(|name| !CONTROL_ORDER[..=place].contains(name)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_against_the_order_of_control_are_found() {
        let code = "use crate::facts;\nuse crate::index::a;\nuse crate::Plan;\nuse super::super::plan::View;\n// crate::controllers";
        assert_eq!(Vec::from_iter(upward_imports("index/links.rs", code)), ["Plan", "plan"]);
        assert!(upward_imports("controllers/scheduler.rs", code).is_empty());
    }

    #[test]
    fn imports_against_the_order_of_serve_are_found() {
        let code = "use crate::{Options, Server};\nuse super::super::node;\nlet a = crate::http::b();\n// crate::run";
        assert_eq!(faults_of_serve("config/local.rs", code).len(), 3);
        assert_eq!(faults_of_serve("http/listen.rs", code).len(), 0);
        assert_eq!(faults_of_serve("new.rs", "").len(), 1);
    }

    #[test]
    fn comments_past_the_line_width_are_found() {
        let text = format!("// {}\n    /// {}\nlet text = \"{}\";", "é".repeat(117), "a".repeat(113), "a".repeat(200));
        assert_eq!(wide_comments(&text), [2]);
    }

    #[test]
    fn rules_that_the_page_lacks_are_found() {
        let rules = Rules::of("| rule | what holds |\n|---|---|\n| B-39 | one pod |\n| ST-01 | a number |\n");
        let unknown = rules.unknown("(B-39), B-40 and ST-01 … ST-09; UTF-80, CVE-20, b-40, B-401");
        assert_eq!(Vec::from_iter(unknown), ["B-40", "ST-09"]);
    }

    #[test]
    fn removals_of_trees_are_found() {
        assert_eq!(tree_removals("fn a() { all.map(fs::remove_dir_all) }"), ["remove_dir_all"]);
        assert_eq!(tree_removals("fn wipe(a: A) { for b in a { wipe(b) } fs::remove_dir(a) }"), ["wipe"]);
        assert!(tree_removals("fn remove_file(a: A) { fs::remove_file(a) } fn walk() { walk() }").is_empty());
    }
}
