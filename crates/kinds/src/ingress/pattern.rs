//! The regular expressions of Ingresses, for paths and header values.

use regex::{Regex, RegexBuilder};

/// The maximum size of a compiled expression.
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// Together these bound the time of an expression with lookarounds or backreferences: its steps, its length and its
/// input.
const BACKTRACKS_MAX: usize = 10_000;
const BACKTRACKING_TEXT_MAX: usize = 512;
const BACKTRACKING_INPUT_MAX: usize = 2048;

#[derive(Clone, Debug)]
pub enum Pattern {
    Linear(Regex),
    Backtracking(std::sync::Arc<fancy_regex::Regex>),
}

/// Matching was given up. Callers refuse the request: either answer could get it past a protection.
#[derive(Debug, PartialEq, Eq)]
pub struct TooCostly;

impl Pattern {
    pub fn is_match(&self, text: &str) -> Result<bool, TooCostly> {
        match self {
            Pattern::Linear(pattern) => Ok(pattern.is_match(text)),
            Pattern::Backtracking(_) => Ok(self.groups(text)?.is_some()),
        }
    }

    /// The whole match and its groups.
    pub fn groups(&self, text: &str) -> Result<Option<Vec<String>>, TooCostly> {
        Ok(match self {
            Pattern::Linear(pattern) => pattern
                .captures(text)
                .map(|all| all.iter().map(|one| one.map_or("", |one| one.as_str()).into()).collect()),
            Pattern::Backtracking(pattern) if text.len() > BACKTRACKING_INPUT_MAX => {
                // The long paths of a host's other rules stay theirs.
                let literal = pattern.as_str().strip_prefix("^(?s:").map_or("", beginning);
                return if text.as_bytes()[..literal.len()].eq_ignore_ascii_case(literal.as_bytes()) {
                    Err(TooCostly)
                } else {
                    Ok(None)
                };
            }
            Pattern::Backtracking(pattern) => pattern
                .captures(text)
                .map_err(|_| TooCostly)?
                .map(|all| all.iter().map(|one| one.map_or("", |one| one.as_str()).into()).collect()),
        })
    }

    fn as_str(&self) -> &str {
        match self {
            Pattern::Linear(pattern) => pattern.as_str(),
            Pattern::Backtracking(pattern) => pattern.as_str(),
        }
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Pattern) -> bool {
        self.as_str() == other.as_str()
    }
}

/// Whether a path is a regular expression, because it contains characters that normal paths do not have.
pub fn is_pattern(path: &str) -> bool {
    path.contains(['(', '[', '{', '*', '+', '?', '|', '^', '$', '\\'])
}

/// Compiles a case-insensitive path. It matches the beginning of a request's path, or all of it if `is_whole`.
///
/// # Errors
/// Why the expression is invalid.
pub fn path(path: &str, is_whole: bool) -> Result<Pattern, String> {
    let begin = path.strip_prefix('^').unwrap_or(path);
    let end = if is_whole { "$" } else { "" };
    // A decoded path can contain line breaks, which must not take it out of `.*`.
    build(&format!("^(?s:{begin}){end}"), true)
}

/// The text with which every match of a path begins, also if the expression cannot be compiled.
pub fn beginning(path: &str) -> &str {
    let text = path.strip_prefix('^').unwrap_or(path);
    let end = text.find(|next: char| !next.is_ascii_alphanumeric() && !"/-_".contains(next)).unwrap_or(text.len());
    let (literal, rest) = text.split_at(end);
    let is_last_optional = rest.starts_with(['*', '?', '{']);
    let literal = &literal[..end.saturating_sub(is_last_optional.into())];
    if literal.is_empty() || may_branch(rest) { "/" } else { literal }
}

/// Whether an expression may have a `|` outside all groups.
fn may_branch(text: &str) -> bool {
    text.match_indices('|').any(|(at, _)| {
        let before = &text[..at];
        // Escapes and classes can hide parentheses.
        before.contains(['\\', '[']) || before.matches('(').count() <= before.matches(')').count()
    })
}

/// Compiles an expression to search in a header.
///
/// # Errors
/// Why the expression is invalid.
pub fn header(pattern: &str) -> Result<Pattern, String> {
    build(pattern, false)
}

pub(super) fn build(text: &str, any_case: bool) -> Result<Pattern, String> {
    if let Ok(linear) = RegexBuilder::new(text).case_insensitive(any_case).size_limit(COMPILED_BYTES_MAX).build() {
        return Ok(Pattern::Linear(linear));
    }
    if text.len() > BACKTRACKING_TEXT_MAX {
        return Err(format!("it is invalid, or needs backtracking and has more than {BACKTRACKING_TEXT_MAX} bytes"));
    }
    let built = fancy_regex::RegexBuilder::new(text)
        .case_insensitive(any_case)
        .backtrack_limit(BACKTRACKS_MAX)
        .delegate_size_limit(COMPILED_BYTES_MAX)
        .build();
    built.map(|built| Pattern::Backtracking(std::sync::Arc::new(built))).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_beginning_of_a_path_covers_all_its_matches() {
        for (path, expected) in [
            ("/admin/(?!login|help).+", "/admin/"),
            ("^/admins?(?=x)", "/admin"),
            ("/a.b(?!x)", "/a"),
            ("/a(?!x)|/b", "/"),
            ("/a\\(|/b", "/"),
            ("*", "/"),
        ] {
            assert_eq!(beginning(path), expected, "{path}");
        }
        assert!(path("/a/.*\\.php", true).unwrap().is_match("/a/\n.php").unwrap());
    }
}
