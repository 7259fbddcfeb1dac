//! Admission webhooks: which ones are called for a request, and what their responses mean.
//!
//! Guarantees: mutating webhooks are called one after the other, in the order of their configurations' names. Those
//! with the reinvocationPolicy IfNeeded are called once more if a later one changed the object. Validating webhooks are
//! called in parallel. A webhook with the failurePolicy Ignore never blocks a request. Webhook configurations and
//! policies are not sent to webhooks.
//! Upstream: k8s.io/apiserver/pkg/admission/plugin/webhook.

pub(crate) mod answer;
mod ask;
mod audit_annotations;
mod mutating;

use k8s_openapi::api::admissionregistration::v1::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration};
use stead_api::AdmissionOutput;
use stead_kinds::webhook::Configured;

use crate::admission::attributes::Attributes;
use crate::context::ReadContext;
use crate::write::error::WriteError;
use ask::{MUTATING, VALIDATING, WebhookResult, ask, hear};
use audit_annotations::Turn;

pub(crate) use ask::{are_used, is_concerned};
pub(crate) use mutating::{MutationProgress, mutate};

/// Calls the validating webhooks.
///
/// # Errors
/// The first rejection, or the calls that are still to be made.
pub(crate) fn validate(
    place: ReadContext,
    attributes: &Attributes,
    admission_output: &mut AdmissionOutput,
) -> Result<(), WriteError> {
    let mut open = Vec::new();
    let mut refusal = None;
    let mut concerned = 0;
    for object in place.snapshot.list(VALIDATING, "") {
        let configured = object.view::<Configured<ValidatingWebhookConfiguration>>();
        for hook in &configured.hooks {
            match ask(place, attributes, &object.key.to_string(), hook)? {
                WebhookResult::Nothing => continue,
                WebhookResult::Ignored => audit_annotations::failed_open(admission_output, hook, concerned),
                WebhookResult::Failed(status) => return Err(status.into()),
                WebhookResult::Unknown(question) => open.push(question),
                WebhookResult::HookAnswer(told) => {
                    audit_annotations::told(admission_output, hook, &told.verdict);
                    refusal = refusal.or(told.verdict.refusal);
                }
            }
            concerned += 1;
        }
    }
    match refusal {
        Some(refusal) => Err(refusal.into()),
        None if open.is_empty() => Ok(()),
        None => Err(WriteError::Asks(open)),
    }
}

/// Applies the mutating webhooks to an object that is not stored.
///
/// # Errors
/// A rejection, the next call that is to be made, or a patch for a request without an object.
pub(crate) fn mutate_unstored(
    place: ReadContext,
    attributes: &mut Attributes,
    admission_output: &mut AdmissionOutput,
) -> Result<(), WriteError> {
    let mut index = 0;
    for object in place.snapshot.list(MUTATING, "") {
        let configured = object.view::<Configured<MutatingWebhookConfiguration>>();
        let key = object.key.to_string();
        for hook in &configured.hooks {
            let turn = Turn { key: &key, hook, round: 0, index };
            index += 1;
            let Some(told) = hear(place, attributes, &turn, admission_output)? else { continue };
            let patch = told.verdict.patch.as_ref();
            if patch.is_some() && attributes.new.is_null() {
                turn.mutated(admission_output, false);
                return Err(mutating::not_supported(&hook.name).into());
            }
            let patched = patch.map(|patch| mutating::patched(None, &told.shown, patch)).transpose()?;
            let patched = patched.filter(|patched| *patched != attributes.new);
            turn.mutated(admission_output, patched.is_some());
            if let Some(patch) = patch {
                turn.patched(admission_output, patch);
            }
            if let Some(patched) = patched {
                attributes.new = patched;
            }
        }
    }
    Ok(())
}
