//! An error with its causes, as one line for a person.

/// Joins the messages of an error and its causes. Many errors quote their cause, which is then not repeated.
pub fn error_text(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}
