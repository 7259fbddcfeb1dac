//! Reads the identity of a cluster from its objects.

use stead_control::facts::cluster::{ANCESTORS, ID, NAME, SUSPENDED_SINCE};
use stead_json::Value;
pub use stead_planner::clusters::{Identity, keep_one_cluster};

const WORD_CHARACTERS_MAX: usize = 63;

/// Reads the namespace kube-system. The name is empty before the first backup into a repository.
pub fn of(namespace: &Value) -> Identity {
    let annotation = |name: &str| namespace["metadata"]["annotations"][name].as_str();
    let ancestors: Vec<String> = annotation(ANCESTORS).unwrap_or_default().split_terminator(',').map(word).collect();
    Identity {
        id: word(annotation(ID).or(namespace["metadata"]["uid"].as_str()).unwrap_or_default()),
        name: word(annotation(NAME).unwrap_or_default()),
        has_taken_over: !ancestors.is_empty() && annotation(SUSPENDED_SINCE).is_none(),
        ancestors,
    }
}

/// The text as it can stand in restic's tags and in a column.
pub fn word(text: &str) -> String {
    let plain = |letter: char| if letter.is_alphanumeric() || "._".contains(letter) { letter } else { '-' };
    text.trim().chars().take(WORD_CHARACTERS_MAX).map(plain).collect()
}
