//! The audit annotations of validating policies: those that they define, and those about violations with the action
//! Audit.
//!
//! Upstream: `validating/dispatcher.go`. If several bindings produce different values for one annotation, its value is
//! a list of them.

use std::collections::BTreeMap;

use stead_api::AdmissionOutput;
use stead_cel::{Program, Value};
use stead_json::json;

use super::denial::{Denial, MESSAGE_BYTES_MAX};
use super::variables::Vars;

const VALIDATION_FAILURE: &str = "validation.policy.admission.k8s.io/validation_failure";
/// The maximum length of an annotation. The rest is cut off.
const VALUE_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

/// The annotations of one policy, by their keys, from all of its bindings.
#[derive(Default)]
pub(super) struct Annotations(BTreeMap<String, Vec<String>>);

impl Annotations {
    /// Evaluates a policy's annotations; the errors of those that fail.
    pub(super) fn add<'a>(&mut self, programs: &'a [(String, Program)], vars: &Vars<'a>) -> Vec<String> {
        let mut errors = Vec::new();
        for (key, program) in programs {
            match vars.evaluate(program) {
                Ok(Value::String(text)) => self.keep(key, text.trim()),
                Ok(_) => {}
                Err(error) => errors.push(format!("expression '{}' resulted in error: {error}", program.source())),
            }
        }
        errors
    }

    fn keep(&mut self, key: &str, text: &str) {
        let end = (0..=text.len().min(VALUE_BYTES_MAX)).rev().find(|end| text.is_char_boundary(*end));
        let text = &text[..end.unwrap_or(0)];
        let values = self.0.entry(key.to_owned()).or_default();
        if !text.is_empty() && !values.iter().any(|known| known == text) {
            values.push(text.to_owned());
        }
    }

    pub(super) fn tell(self, policy: &str, admission_output: &mut AdmissionOutput) {
        for (key, values) in self.0.into_iter().filter(|(_, values)| !values.is_empty()) {
            admission_output.note(|| (format!("{policy}/{key}"), values.join(", ")));
        }
    }
}

/// Records a violation of a binding with the action Audit.
pub(super) fn failure(
    admission_output: &mut AdmissionOutput,
    (policy, binding): (&str, &str),
    actions: &[String],
    denial: &Denial,
) {
    admission_output.note(|| {
        let failure = json!([{"message": denial.message, "policy": policy, "binding": binding,
            "expressionIndex": denial.index, "validationActions": actions}]);
        (VALIDATION_FAILURE.to_owned(), failure.to_string())
    });
}
