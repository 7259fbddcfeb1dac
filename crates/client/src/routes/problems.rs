//! What needs an operator. The server's rules make these, and `stead status` and the webhook show them.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Problem {
    /// The name of the rule. With the next two it identifies the problem, whose text may change.
    pub name: String,
    pub namespace: String,
    pub subject: String,
    pub text: String,
}

/// In a message, the output or the command of a user's program follows these words.
const BEFORE_OUTPUT: [&str; 11] = [
    "probe failed",
    "probe errored",
    "probe warning",
    "failed in pod ",
    "ook (",
    "ook failed",
    "command \"",
    "command [",
    "command \\",
    "exec: ",
    "the log of ",
];

/// The part of a message before a program's output, if it has any. Such output may have a password.
pub fn before_output(message: &str) -> Option<&str> {
    let (start, words) = BEFORE_OUTPUT.iter().filter_map(|words| Some((message.find(words)?, words))).min()?;
    let end = start + words.len();
    let names_pod = words.ends_with("pod ") || words.ends_with("of ");
    Some(&message[..end + message[end..].find(char::is_whitespace).filter(|_| names_pod).unwrap_or(0)])
}

impl Problem {
    pub fn new(name: &str, subject: &str, text: impl Into<String>) -> Problem {
        Problem { name: name.into(), namespace: String::new(), subject: subject.into(), text: text.into() }
    }

    pub fn in_namespace(self, namespace: &str) -> Problem {
        Problem { namespace: namespace.into(), ..self }
    }

    /// It may quote what tenants wrote, which must neither steer a terminal nor pose as another line.
    pub fn line(&self) -> String {
        let line = format!("{}/{}: {}", self.namespace, self.subject, self.text);
        let is_layout = |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        line.strip_prefix('/').unwrap_or(&line).replace(is_layout, " ")
    }
}
