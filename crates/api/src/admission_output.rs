//! `AdmissionOutput`: what a request yields besides its response: warnings for the client and annotations for its audit
//! event.
//!
//! Guarantee: annotations are computed only if the audit policy records the request.

use crate::request::{AuditDetail, Request};

/// Annotations of an audit event.
pub type AuditAnnotations = Vec<(String, String)>;

#[derive(Clone, Debug, Default)]
pub struct AdmissionOutput {
    pub warnings: Vec<String>,
    pub annotations: AuditAnnotations,
    wanted: AuditDetail,
}

impl AdmissionOutput {
    pub fn about(request: &Request) -> AdmissionOutput {
        AdmissionOutput { wanted: request.noted, ..AdmissionOutput::default() }
    }

    /// Adds warnings that are not there yet.
    pub fn warn_once(&mut self, more: &[String]) {
        for warning in more {
            if !self.warnings.contains(warning) {
                self.warnings.push(warning.clone());
            }
        }
    }

    /// Whether annotations are wanted, for callers that would have to compute more than the text.
    pub fn is_noted(&self) -> bool {
        self.wanted > AuditDetail::Nothing
    }

    /// Adds an annotation about a decision. An existing annotation with the same key stays.
    pub fn note(&mut self, make: impl FnOnce() -> (String, String)) {
        self.note_for(AuditDetail::Decisions, make);
    }

    /// Adds an annotation about a webhook's patch.
    pub fn note_patch(&mut self, make: impl FnOnce() -> (String, String)) {
        self.note_for(AuditDetail::Patches, make);
    }

    fn note_for(&mut self, level: AuditDetail, make: impl FnOnce() -> (String, String)) {
        if self.wanted < level {
            return;
        }
        let (key, value) = make();
        let is_new = !self.annotations.iter().any(|(known, _)| *known == key);
        if is_new && is_key(&key) {
            self.annotations.push((key, value));
        }
    }
}

/// Whether the key is a qualified name with a domain, as audit annotations require.
fn is_key(key: &str) -> bool {
    key.matches('/').count() == 1 && crate::names::qualified_name(key).is_empty()
}
