//! ValidatingAdmissionPolicies and MutatingAdmissionPolicies.
//!
//! Guarantees: policies are applied in the order of their names, each with all of its bindings. An expression that
//! fails is treated according to the `failurePolicy`. The cost of evaluation is limited. Policies do not see policies,
//! bindings, webhook configurations and reviews.
//! Upstream: k8s.io/apiserver/pkg/admission/plugin/policy.

mod audit_annotations;
mod authorizer;
mod denial;
pub(crate) mod matching;
mod mutating;
mod params;
mod request_variables;
mod variables;

use k8s_openapi::api::admissionregistration::v1::{
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, ValidatingAdmissionPolicyBindingSpec,
};
use stead_api::{AdmissionOutput, Request, Status};
use stead_kinds::admissionpolicy::Policy;
use stead_store::Snapshot;

use crate::Context;
use crate::admission::attributes::Attributes;
use crate::context::ReadContext;
use crate::write::pending_write::PendingWrite;
use audit_annotations::Annotations;
use denial::{Denial, denial, refusal};
use request_variables::unseen;

pub(crate) use mutating::{may_mutate, mutate, mutate_again, mutate_unstored, mutate_unstored_again};
pub(crate) use request_variables::{RequestVariables, is_wanted};

const POLICIES: &str = "validatingadmissionpolicies.admissionregistration.k8s.io";
const BINDINGS: &str = "validatingadmissionpolicybindings.admissionregistration.k8s.io";
/// Groups of reviews. A policy that rejected them would block every authorization check.
const UNSEEN_GROUPS: &[&str] = &["authentication.k8s.io", "authorization.k8s.io"];

/// Evaluates the validating policies for a request.
///
/// # Errors
/// What the first policy that refuses says.
pub(crate) fn validate(
    ctx: &Context,
    request: &Request,
    pending: &PendingWrite,
    admission_output: &mut AdmissionOutput,
) -> Result<(), Status> {
    if !are_used(ctx.store.snapshot()) {
        return Ok(());
    }
    Attributes::of(request, pending).map_or(Ok(()), |attributes| look_at(ctx.place(), &attributes, admission_output))
}

/// Whether there are any validating policies.
pub(crate) fn are_used(snapshot: &Snapshot) -> bool {
    snapshot.count(BINDINGS) > 0
}

/// The same, given the attributes.
///
/// # Errors
/// As `validate`.
pub(crate) fn look_at(
    place: ReadContext,
    attributes: &Attributes,
    admission_output: &mut AdmissionOutput,
) -> Result<(), Status> {
    let snapshot = place.snapshot;
    if !are_used(snapshot) || UNSEEN_GROUPS.contains(&attributes.kind.group) {
        return Ok(());
    }
    let mut refusal = None;
    for object in snapshot.list(POLICIES, "") {
        let policy = object.view::<Policy<ValidatingAdmissionPolicy>>();
        let mut annotations = Annotations::default();
        for binding in snapshot.with_computed(BINDINGS, &object.key.name) {
            let typed = binding.view::<ValidatingAdmissionPolicyBinding>();
            let found = ask(place, attributes, &policy, &typed.spec, &mut annotations);
            let names = (&*object.key.name, &*binding.key.name);
            let refused = judge(attributes, names, &typed.spec.validation_actions, found, admission_output);
            refusal = refusal.or(refused);
        }
        annotations.tell(&object.key.name, admission_output);
    }
    refusal.map_or(Ok(()), Err)
}

/// Applies the validationActions of a binding to the violations. Returns the error if one of them is Deny.
fn judge(
    attributes: &Attributes,
    (policy, binding): (&str, &str),
    actions: &[String],
    denials: Vec<Denial>,
    admission_output: &mut AdmissionOutput,
) -> Option<Status> {
    let has = |action: &str| actions.iter().any(|one| one == action);
    for denial in denials.iter().filter(|denial| !denial.always) {
        if has("Warn") {
            let message = &denial.message;
            admission_output.warnings.push(format!(
                "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{binding}': {message}"
            ));
        }
        if has("Audit") {
            audit_annotations::failure(admission_output, (policy, binding), actions, denial);
        }
    }
    let denial = denials.into_iter().find(|denial| denial.always || has("Deny"))?;
    let why =
        format!("ValidatingAdmissionPolicy '{policy}' with binding '{binding}' denied request: {}", denial.message);
    Some(refusal(attributes, &why, &denial))
}

/// Evaluates a policy with one of its bindings.
fn ask(
    place: ReadContext,
    attributes: &Attributes,
    policy: &Policy<ValidatingAdmissionPolicy>,
    binding: &ValidatingAdmissionPolicyBindingSpec,
    annotations: &mut Annotations,
) -> Vec<Denial> {
    let Some(spec) = &policy.policy.spec else { return Vec::new() };
    let ignores = spec.failure_policy.as_deref() == Some("Ignore");
    let (constraints, narrowed) = (spec.match_constraints.as_ref(), binding.match_resources.as_ref());
    let Some(matched) = matching::matches_both(place, attributes, constraints, narrowed) else {
        return Vec::new();
    };
    let failed = |message: String| match ignores {
        true => Vec::new(),
        false => vec![Denial::always(message)],
    };
    if let Some(why) = unseen(attributes, &matched) {
        return failed(why);
    }
    let params = match params::of(place, attributes, spec.param_kind.as_ref(), binding.param_ref.as_ref()) {
        Ok(params) => params,
        Err(why) => return failed(format!("failed to configure binding: {why}")),
    };
    let request_variables = RequestVariables::of(place, attributes, &matched);
    let mut denials = Vec::new();
    for param in params {
        let param = param.map(|param| param.value());
        let vars = request_variables.vars(&policy.programs.variables, param.as_ref());
        match is_wanted(&policy.programs.conditions, &vars) {
            Ok(false) => continue,
            Ok(true) => {}
            Err(message) => {
                let denial = Denial { always: false, ..Denial::always(message) };
                denials.extend((!ignores).then_some(denial));
                continue;
            }
        }
        for (index, validation) in policy.programs.validations.iter().enumerate() {
            match vars.evaluate(&validation.program) {
                Ok(stead_cel::Value::Bool(true)) => {}
                Ok(_) => denials.push(denial(index, validation, &vars)),
                Err(_) if ignores => {}
                Err(error) => {
                    let source = validation.program.source();
                    let message = format!("expression '{source}' resulted in error: {error}");
                    denials.push(Denial { message, reason: validation.reason.clone(), index, always: false });
                }
            }
        }
        let errors = annotations.add(&policy.programs.annotations, &vars);
        if !ignores {
            denials.extend(errors.into_iter().map(Denial::always));
        }
    }
    denials
}
