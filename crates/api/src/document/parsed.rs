//! The result of parsing JSON or YAML: the value and its duplicate keys, or an error.

use stead_json::Value;

/// The maximum number of duplicate keys that are reported.
pub(super) const DUPLICATES_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(pub String);

/// A parsed document and its duplicate keys.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Document {
    pub value: Value,
    pub duplicates: Duplicates,
}

/// Duplicate keys, in the form that Kubernetes reports for each format.
#[derive(Clone, Debug, PartialEq)]
pub enum Duplicates {
    /// In JSON, their paths: `spec.containers[0].name`.
    Paths(Vec<String>),
    /// In YAML, a message with the line: `line 3: key "name" already set in map`.
    Lines(Vec<String>),
}

impl Default for Duplicates {
    fn default() -> Duplicates {
        Duplicates::Paths(Vec::new())
    }
}

/// The prefix of YAML errors, which are reported together.
const YAML_PROBLEMS: &str = "yaml: unmarshal errors:\n";

impl Duplicates {
    /// The errors that a strict request is refused with; all duplicates of a YAML document form one.
    pub fn problems(&self) -> Vec<String> {
        match self {
            Duplicates::Paths(paths) => paths.iter().map(|path| format!("duplicate field \"{path}\"")).collect(),
            Duplicates::Lines(lines) if lines.is_empty() => Vec::new(),
            Duplicates::Lines(lines) => vec![format!("{YAML_PROBLEMS}  {}", lines.join("\n  "))],
        }
    }
}

/// Splits such an error into warnings: one per line for YAML.
pub fn warnings(problem: &str) -> impl Iterator<Item = String> {
    problem.strip_prefix(YAML_PROBLEMS).unwrap_or(problem).lines().map(|line| line.trim().to_owned())
}
