//! `cargo xtask conformance`: Kubernetes' own conformance tests against a cluster.
//!
//! With `--suite FILE` the tests are those of a released `e2e.test`, of any version. Without it they are those of
//! Kubernetes 1.20, the newest whose whole source Debian has: source, tools and images come from Debian's packages,
//! everything is made below `target/conformance` and kept there, so that the next run begins at once. The first takes
//! about ten minutes to build and as long to run. Disk: 6 GB; where less than 15 % is free, the node would take the
//! images for what can be removed.

mod cluster;
mod images;
mod report;
mod source;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use cluster::Cluster;
use report::Report;

use crate::{build, packages};

pub const USAGE: &str = "\
usage: cargo xtask conformance [FLAGS] [FOCUS]
FOCUS is a regular expression of test names; all conformance tests without it.
  --suite FILE        e2e.test of a Kubernetes release (kubernetes-test-linux-amd64.tar.gz has it); without it, 1.20's is built
  --kubeconfig FILE   test this cluster, not a fresh one of two nodes
  --image FILE        load this archive of images into the fresh cluster first (repeat it); others are pulled
A `ginkgo` beside the suite runs four tests at once; those marked [Serial] run alone afterwards, or when FOCUS names that mark.
";

const PACKAGES: &[&str] = &["golang-go", "debootstrap", "busybox-static", "etcd-server", "curl"];
/// Tests that run beside each other.
const AT_ONCE: &str = "4";

/// What a cluster of today does otherwise than one of 1.20, and why.
const OTHERWISE: &[(&str, &str)] = &[
    ("ServiceAccounts should mount an API token", "tokens are no longer made as secrets"),
    ("ServiceAccounts should allow opting out of API token", "tokens are no longer made as secrets"),
    ("Kubectl version should check is all data", "kubectl prints its version in other words"),
    ("works for CRD with validation schema", "kubectl leaves validation to the server, whose words are others"),
    (
        "Events API should ensure that an event can be fetched, patched",
        "a note cannot be changed through events.k8s.io",
    ),
    (
        "should run through the lifecycle of Pods and PodStatus",
        "writes a status without trying again, as later tests do",
    ),
    ("update strategy is RollingUpdate", "revisions no longer hold a null creationTimestamp"),
];

/// Where everything is.
struct Place {
    root: PathBuf,
}

impl Place {
    fn at(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    /// Makes something unless it was made before; half of it is made again.
    fn once(&self, path: &str, what: &str, make: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        let (there, mark) = (self.at(path), self.at(&format!("{path}.made")));
        if mark.exists() {
            return Ok(());
        }
        println!("{what}");
        if there.is_dir() {
            fs::remove_dir_all(&there)?;
        }
        make(&there).with_context(|| what.to_owned())?;
        Ok(fs::write(mark, "")?)
    }
}

/// What was asked for.
#[derive(Debug, Default, PartialEq)]
struct Options {
    suite: Option<PathBuf>,
    kubeconfig: Option<PathBuf>,
    images: Vec<PathBuf>,
    focus: Option<String>,
}

impl Options {
    fn parse(words: &[&str]) -> Result<Options> {
        let mut options = Options::default();
        let mut words = words.iter();
        while let Some(&word) = words.next() {
            let (flag, joined) = match word.split_once('=') {
                Some((flag, value)) if flag.starts_with("--") => (flag, Some(value)),
                _ => (word, None),
            };
            let mut file = || -> Result<PathBuf> {
                let value = joined.or_else(|| words.next().copied()).with_context(|| format!("{flag} needs a file"))?;
                // The suite runs elsewhere, so that a relative path would mean another file.
                fs::canonicalize(value).with_context(|| format!("{flag} {value}"))
            };
            match flag {
                "--suite" => options.suite = Some(file()?),
                "--kubeconfig" => options.kubeconfig = Some(file()?),
                "--image" => options.images.push(file()?),
                _ if word.starts_with("--") => bail!("there is no flag {flag}\n{USAGE}"),
                _ if options.focus.is_some() => bail!("one FOCUS, not two: put it in quotes\n{USAGE}"),
                _ => options.focus = Some(word.to_owned()),
            }
        }
        if options.kubeconfig.is_some() && !options.images.is_empty() {
            bail!("--image is for a fresh cluster; load images into yours as you do otherwise");
        }
        Ok(options)
    }
}

/// The programs of a suite.
struct Suite {
    tests: PathBuf,
    /// Runs tests beside each other.
    ginkgo: Option<PathBuf>,
    /// What it tests that no cluster of today does, and why.
    otherwise: &'static [(&'static str, &'static str)],
}

impl Suite {
    fn given(tests: &Path) -> Result<Suite> {
        let version = Command::new(tests).arg("--version").output();
        let version = version.with_context(|| format!("{} is no program of this machine", tests.display()))?;
        if !version.status.success() {
            let said = String::from_utf8_lossy(&version.stderr);
            bail!("{} is no e2e.test: {}", tests.display(), said.lines().next().unwrap_or_default());
        }
        println!("suite {}", String::from_utf8_lossy(&version.stdout).trim());
        let ginkgo = Some(tests.with_file_name("ginkgo")).filter(|path| path.is_file());
        Ok(Suite { tests: tests.to_owned(), ginkgo, otherwise: &[] })
    }

    fn run(&self, cluster: &Cluster, place: &Place, focus: &str, skip: &str, at_once: &str) -> Result<Report> {
        let kubectl =
            packages::which("kubectl").context("the tests drive the real kubectl: install it and run again")?;
        let reports = place.at("reports");
        if reports.exists() {
            fs::remove_dir_all(&reports)?;
        }
        fs::create_dir_all(&reports)?;
        let mut command = match &self.ginkgo {
            Some(ginkgo) => {
                let mut command = Command::new(ginkgo);
                command.args(["-noColor", &format!("-nodes={at_once}"), &format!("-focus={focus}")]);
                command.arg(format!("-skip={skip}")).arg(&self.tests).arg("--");
                command
            }
            None => {
                let mut command = Command::new(&self.tests);
                command.args(["-ginkgo.noColor", &format!("-ginkgo.focus={focus}"), &format!("-ginkgo.skip={skip}")]);
                command
            }
        };
        command.arg(format!("-num-nodes={}", cluster.nodes(&kubectl)?));
        command.args(["-provider=skeleton", "-disable-log-dump", &format!("-report-dir={}", reports.display())]);
        command.args([format!("-kubeconfig={}", cluster.kubeconfig), format!("-kubectl-path={}", kubectl.display())]);
        command.env("KUBECONFIG", &cluster.kubeconfig).current_dir(&place.root);
        // Whether tests failed is in the report.
        command.status().with_context(|| format!("start {command:?}"))?;
        Report::read(&reports)
    }
}

/// Runs the tests that were asked for and tells how they ended.
pub fn test(words: &[&str]) -> Result<()> {
    let options = Options::parse(words)?;
    let place = Place { root: build::target_dir()?.join("conformance") };
    fs::create_dir_all(&place.root)?;
    let (suite, mut images) = match &options.suite {
        Some(tests) => (Suite::given(tests)?, Vec::new()),
        None => {
            packages::ensure(PACKAGES)?;
            source::make(&place)?;
            images::make(&place)?;
            let (tests, ginkgo) = (place.at("bin/e2e.test"), Some(place.at("bin/ginkgo")));
            (Suite { tests, ginkgo, otherwise: OTHERWISE }, images::archives(&place)?)
        }
    };
    images.extend(options.images);
    let cluster = match &options.kubeconfig {
        Some(kubeconfig) => Cluster::given(kubeconfig),
        None => Cluster::start(&place.root, &build::release()?, &images)?,
    };
    let otherwise: Vec<&str> = suite.otherwise.iter().map(|(name, _)| *name).collect();
    let run = |focus: &str, skip: &[&str], at_once: &str| {
        let skip: Vec<&str> = skip.iter().chain(&otherwise).copied().collect();
        suite.run(&cluster, &place, focus, &skip.join("|"), at_once)
    };
    let focus = options.focus.as_deref().unwrap_or(r"\[Conformance\]");
    let is_one_by_one = suite.ginkgo.is_none() || focus.contains("Serial");
    let mut report = if is_one_by_one { run(focus, &[], "1")? } else { run(focus, &[r"\[Serial\]"], AT_ONCE)? };
    if !is_one_by_one && options.focus.is_none() {
        report.join(run(r"\[Serial\].*\[Conformance\]", &[], "1")?);
    }
    for (name, why) in suite.otherwise {
        report.left_out.insert((*name).to_owned(), (*why).to_owned());
    }
    println!("{report}");
    if !report.failed.is_empty() || report.passed == 0 {
        bail!("not all conformance tests passed");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_come_in_any_order_and_spelling() {
        let options = Options::parse(&["StatefulSet", "--suite=/bin/sh", "--image", "/bin/sh"]).unwrap();
        assert_eq!(options.focus.as_deref(), Some("StatefulSet"));
        assert!(options.suite.is_some() && options.images.len() == 1);
        let refused = |words: &[&str]| Options::parse(words).unwrap_err().to_string();
        assert_eq!(refused(&["--suite"]), "--suite needs a file");
        assert_eq!(refused(&["--suite", "/no/such"]), "--suite /no/such");
        assert!(refused(&["--siute", "x"]).starts_with("there is no flag --siute\n"));
        assert!(refused(&["--kubeconfig", "/bin/sh", "--image", "/bin/sh"]).starts_with("--image is for a fresh"));
    }
}
