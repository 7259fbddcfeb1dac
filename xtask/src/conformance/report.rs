//! The results of a run, from the JUnit files that every version of Kubernetes' suite writes.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, fs};

use anyhow::{Context, Result, bail};
use roxmltree::{Document, Node};

/// Failures are told with this many of their first letters.
const REASON_LETTERS_MAX: usize = 300;

/// How each test ended, by name.
#[derive(Debug, Default, PartialEq)]
pub struct Report {
    pub passed: usize,
    /// With the beginning of what the test said.
    pub failed: BTreeMap<String, String>,
    /// Tests that chose not to run here, and why.
    pub left_out: BTreeMap<String, String>,
}

impl Report {
    /// Reads all reports of a directory; parallel processes of old suites write one each.
    pub fn read(dir: &Path) -> Result<Report> {
        let mut report = Report::default();
        let mut files = 0;
        for entry in fs::read_dir(dir).with_context(|| format!("read {}", dir.display()))? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if name.starts_with("junit_") && name.ends_with(".xml") {
                let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
                report.add(&text).with_context(|| format!("{} is no JUnit report", path.display()))?;
                files += 1;
            }
        }
        if files == 0 {
            bail!("the suite ended without a report: what it printed above says why");
        }
        Ok(report)
    }

    fn add(&mut self, text: &str) -> Result<()> {
        let document = Document::parse(text)?;
        for case in document.descendants().filter(|node| node.has_tag_name("testcase")) {
            let name = case.attribute("name").context("a test without a name")?;
            let is_test = !name.starts_with('[') || name.starts_with("[It] ") || name.starts_with("[sig-");
            let name = name.trim_start_matches("[It] ").to_owned();
            let child = |tag: &str| case.children().find(|node| node.has_tag_name(tag));
            if let Some(failure) = child("failure").or_else(|| child("error")) {
                self.failed.insert(name, reason(failure));
            } else if let Some(skipped) = child("skipped") {
                // Without a reason of its own, a test was merely not asked for.
                if let Some(why) = skipped.attribute("message").and_then(|message| message.strip_prefix("skipped - ")) {
                    self.left_out.insert(name, shortened(why));
                }
            } else if is_test {
                self.passed += 1;
            }
        }
        Ok(())
    }

    /// Takes in another run of the same suite.
    pub fn join(&mut self, other: Report) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.left_out.extend(other.left_out);
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (title, tests) in [("left out", &self.left_out), ("failed", &self.failed)] {
            for (name, why) in tests {
                writeln!(f, "{title}: {name}\n    {why}")?;
            }
        }
        write!(f, "{} passed, {} failed, {} left out", self.passed, self.failed.len(), self.left_out.len())
    }
}

fn reason(failure: Node) -> String {
    let message = failure.attribute("message").filter(|message| !message.is_empty());
    shortened(message.or_else(|| failure.text()).unwrap_or("no reason given"))
}

/// The beginning of a text, on one line.
fn shortened(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().take(REASON_LETTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_of_new_suites_tell_failed_and_left_out_with_reasons() {
        let mut report = Report::default();
        report
            .add(
                r#"<?xml version="1.0" encoding="UTF-8"?>
                <testsuites><testsuite name="Kubernetes e2e suite">
                  <testcase name="[SynchronizedBeforeSuite]" status="passed"></testcase>
                  <testcase name="[It] [sig-apps] one [Conformance]" status="passed"></testcase>
                  <testcase name="[It] [sig-apps] two" status="skipped"><skipped message="skipped"></skipped></testcase>
                  <testcase name="[It] [sig-apps] three" status="skipped"><skipped message="skipped - needs 3 &lt;nodes&gt;"/></testcase>
                  <testcase name="[It] [sig-apps] four" status="failed">
                    <failure message="" type="failed">timed out
                      after 5 minutes</failure></testcase>
                </testsuite></testsuites>"#,
            )
            .unwrap();
        assert_eq!(
            report.to_string(),
            "left out: [sig-apps] three\n    needs 3 <nodes>\n\
             failed: [sig-apps] four\n    timed out after 5 minutes\n\
             1 passed, 1 failed, 1 left out"
        );
    }

    #[test]
    fn reports_of_old_suites_have_no_status() {
        let mut report = Report::default();
        report
            .add(
                r#"<testsuite name="Kubernetes e2e suite" tests="2" failures="1">
                  <testcase name="[sig-node] a pod runs" classname="Kubernetes e2e suite" time="3.1"></testcase>
                  <testcase name="[sig-node] another does" classname="Kubernetes e2e suite" time="0"><skipped></skipped></testcase>
                  <testcase name="[sig-node] a third" time="1"><failure type="Failure">expected true</failure></testcase>
                </testsuite>"#,
            )
            .unwrap();
        assert_eq!((report.passed, report.left_out.len()), (1, 0));
        assert_eq!(report.failed["[sig-node] a third"], "expected true");
    }
}
