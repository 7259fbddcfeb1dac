//! Calls one webhook: checks whether it matches, builds the AdmissionReview, and interprets the response.

use stead_api::webhook::ReviewRequest;
use stead_api::{AdmissionOutput, Request, Status};
use stead_json::{Map, Value};
use stead_kinds::Kind;
use stead_kinds::webhook::Hook;
use stead_store::Snapshot;

use super::answer::{self, Outcome, Verdict};
use super::audit_annotations::{self, Turn};
use crate::admission::attributes::Attributes;
use crate::admission::policy::{RequestVariables, is_wanted, matching};
use crate::context::ReadContext;
use crate::custom::conversion;
use crate::write::error::{WriteError, answer_to, asks_nobody};

pub(super) const MUTATING: &str = "mutatingwebhookconfigurations.admissionregistration.k8s.io";
pub(super) const VALIDATING: &str = "validatingwebhookconfigurations.admissionregistration.k8s.io";

/// Whether there are any webhooks.
pub(crate) fn are_used(snapshot: &Snapshot) -> bool {
    is_used(snapshot, MUTATING) || is_used(snapshot, VALIDATING)
}

pub(super) fn is_used(snapshot: &Snapshot, configurations: &'static str) -> bool {
    snapshot.count(configurations) > 0
}

/// Whether any webhook may match a request.
pub(crate) fn is_concerned(snapshot: &Snapshot, request: &Request) -> bool {
    !asks_nobody(request) && are_used(snapshot)
}

/// The result of a webhook.
pub(super) enum WebhookResult {
    /// It does not match.
    Nothing,
    /// It failed, and its failurePolicy is Ignore.
    Ignored,
    Failed(Status),
    Unknown(ReviewRequest),
    HookAnswer(Box<HookAnswer>),
}

pub(super) struct HookAnswer {
    pub verdict: Verdict,
    /// The version that it got, and the new object in that version.
    pub matched: Kind,
    pub shown: Value,
}

/// Calls one webhook.
///
/// # Errors
/// It cannot be determined whether the webhook matches, and its failurePolicy is Fail.
pub(super) fn ask(
    place: ReadContext,
    attributes: &Attributes,
    configuration: &str,
    hook: &Hook,
) -> Result<WebhookResult, Status> {
    if hook.constraints.resource_rules.as_deref().unwrap_or_default().is_empty() {
        return Ok(WebhookResult::Nothing);
    }
    let Some(matched) = matching::matches(place, attributes, Some(&hook.constraints)) else {
        return Ok(WebhookResult::Nothing);
    };
    let mut request_variables = RequestVariables::of(place, attributes, &matched);
    if attributes.kind.is_versioned {
        match conversion::all(place, attributes.request, &matched, vec![attributes.new.clone(), attributes.old.clone()])
        {
            Ok(mut values) => {
                (request_variables.old, request_variables.new) =
                    (values.pop().unwrap_or_default(), values.pop().unwrap_or_default())
            }
            Err(WriteError::Asks(questions)) => {
                return Ok(questions.into_iter().next().map_or(WebhookResult::Nothing, WebhookResult::Unknown));
            }
            Err(WriteError::Refused(status)) => return Err(status),
        }
    }
    let is_wanted = is_wanted(&hook.conditions, &request_variables.vars(&[], None));
    match is_wanted {
        Ok(true) => {}
        Err(why) if !hook.is_ignored => {
            let kind = &attributes.kind;
            return Err(Status::forbidden(kind.group, kind.plural, attributes.name, &why));
        }
        Ok(false) | Err(_) => return Ok(WebhookResult::Nothing),
    }
    if attributes.is_dry_run && hook.has_side_effects {
        let why = format!("admission webhook \"{}\" does not support dry run", hook.name);
        return Ok(WebhookResult::Failed(Status::bad_request(why)));
    }
    let review_request = review_request(&request_variables, configuration, hook);
    let Some(answer) = answer_to(attributes.request, &review_request) else {
        return Ok(WebhookResult::Unknown(review_request));
    };
    let is_mutating = configuration.starts_with(MUTATING);
    match answer::read(&hook.name, review_request.api_version, is_mutating, answer) {
        Outcome::Verdict(verdict) => {
            Ok(WebhookResult::HookAnswer(Box::new(HookAnswer { verdict, matched, shown: request_variables.new })))
        }
        Outcome::Failed(_) if hook.is_ignored => Ok(WebhookResult::Ignored),
        Outcome::Failed(why) => {
            Ok(WebhookResult::Failed(Status::internal(format!("failed calling webhook \"{}\": {why}", hook.name))))
        }
    }
}

fn review_request(request_variables: &RequestVariables, configuration: &str, hook: &Hook) -> ReviewRequest {
    ReviewRequest {
        asked: format!("{configuration}/{}", hook.name),
        endpoint: hook.endpoint.clone(),
        ca_bundle: hook.ca_bundle.clone(),
        seconds: hook.seconds,
        api_version: if hook.speaks_v1 { "admission.k8s.io/v1" } else { "admission.k8s.io/v1beta1" },
        kind: "AdmissionReview",
        request: admission_request(request_variables).to_string().into(),
    }
}

/// The `request` of the AdmissionReview, without empty fields.
fn admission_request(request_variables: &RequestVariables) -> Value {
    let mut request = Map::new();
    let is_empty = |value: &Value| value == "" || value.as_object().is_some_and(Map::is_empty);
    for (field, value) in request_variables.request.as_object().into_iter().flatten() {
        let mut value = value.clone();
        match field.as_str() {
            "userInfo" => {
                if let Some(user) = value.as_object_mut() {
                    user.retain(|_, value| !is_empty(value));
                }
            }
            "dryRun" => {
                request.insert("object".into(), request_variables.new.clone());
                request.insert("oldObject".into(), request_variables.old.clone());
            }
            _ if is_empty(&value) => continue,
            _ => {}
        }
        request.insert(field.clone(), value);
    }
    Value::Object(request)
}

/// Calls a mutating webhook. `None` if it does not match, or failed and has the failurePolicy Ignore.
///
/// # Errors
/// The call that is still to be made, or the rejection.
pub(super) fn hear(
    place: ReadContext,
    attributes: &Attributes,
    turn: &Turn,
    admission_output: &mut AdmissionOutput,
) -> Result<Option<HookAnswer>, WriteError> {
    match ask(place, attributes, turn.key, turn.hook)? {
        WebhookResult::Nothing => Ok(None),
        WebhookResult::Unknown(review_request) => Err(WriteError::Asks(vec![review_request])),
        WebhookResult::Ignored => {
            turn.mutated(admission_output, false);
            turn.failed_open(admission_output);
            Ok(None)
        }
        WebhookResult::Failed(status) => {
            turn.mutated(admission_output, false);
            Err(status.into())
        }
        WebhookResult::HookAnswer(mut told) => {
            audit_annotations::told(admission_output, turn.hook, &told.verdict);
            match told.verdict.refusal.take() {
                None => Ok(Some(*told)),
                Some(refusal) => {
                    turn.mutated(admission_output, false);
                    Err(refusal.into())
                }
            }
        }
    }
}
