//! The index of the classes that are marked as the default of their kind, so that a write does not read the others.

/// The computed term of such a class.
pub const TERM: &str = "default";

pub(crate) fn terms(is_default: bool) -> Vec<String> {
    Vec::from_iter(is_default.then(|| TERM.to_owned()))
}
