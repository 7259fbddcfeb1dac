//! The audit annotations of webhooks: those that they return, which webhook changed an object and how, and whose
//! failure was ignored.
//!
//! Upstream: `webhookAnnotator` of `plugin/webhook/mutating/dispatcher.go`.

use stead_api::AdmissionOutput;
use stead_json::{Value, json};
use stead_kinds::webhook::Hook;

use super::answer::Verdict;

/// A call of a mutating webhook.
pub(super) struct Turn<'a> {
    /// The key of its configuration, as text.
    pub key: &'a str,
    pub hook: &'a Hook,
    /// 1 for a reinvocation.
    pub round: usize,
    /// Its index among all mutating webhooks.
    pub index: usize,
}

impl Turn<'_> {
    fn place(&self, of: &str) -> String {
        format!("{of}.admission.k8s.io/round_{}_index_{}", self.round, self.index)
    }

    fn named(&self) -> Value {
        let configuration = self.key.rsplit('/').next().unwrap_or_default();
        json!({"configuration": configuration, "webhook": self.hook.name})
    }

    pub(super) fn mutated(&self, admission_output: &mut AdmissionOutput, is_changed: bool) {
        admission_output.note(|| {
            let mut value = self.named();
            value["mutated"] = json!(is_changed);
            (self.place("mutation.webhook"), value.to_string())
        });
    }

    pub(super) fn patched(&self, admission_output: &mut AdmissionOutput, patch: &Value) {
        admission_output.note_patch(|| {
            let mut value = self.named();
            value["patch"] = patch.clone();
            value["patchType"] = json!("JSONPatch");
            (self.place("patch.webhook"), value.to_string())
        });
    }

    pub(super) fn failed_open(&self, admission_output: &mut AdmissionOutput) {
        admission_output.note(|| (self.place("failed-open.mutating.webhook"), self.hook.name.clone()));
    }
}

/// The same for a validating webhook. `index` counts the matching ones.
pub(super) fn failed_open(admission_output: &mut AdmissionOutput, hook: &Hook, index: usize) {
    let key = format!("failed-open.validating.webhook.admission.k8s.io/round_0_index_{index}");
    admission_output.note(|| (key, hook.name.clone()));
}

/// The audit annotations that a webhook returned.
pub(super) fn told(admission_output: &mut AdmissionOutput, hook: &Hook, verdict: &Verdict) {
    admission_output.warn_once(&verdict.warnings);
    for (key, value) in &verdict.annotations {
        admission_output.note(|| (format!("{}/{key}", hook.name), value.clone()));
    }
}
