//! Applies the MutatingAdmissionPolicies to an object, one after the other.

use k8s_openapi::api::admissionregistration::v1::{
    MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, MutatingAdmissionPolicyBindingSpec,
};
use stead_api::schema::{self, KindSchema};
use stead_api::{Request, Status, apply, patch};
use stead_json::{Value, json};
use stead_kinds::admissionpolicy::{Mutation, Policy};
use stead_store::Snapshot;

use super::denial::{Denial, refusal};
use super::request_variables::{RequestVariables, is_wanted, unseen};
use super::variables::Vars;
use super::{UNSEEN_GROUPS, matching, params};
use crate::Context;
use crate::admission::attributes::Attributes;
use crate::context::ReadContext;
use crate::write::pending_write::{Part, PendingWrite};

const POLICIES: &str = "mutatingadmissionpolicies.admissionregistration.k8s.io";
const BINDINGS: &str = "mutatingadmissionpolicybindings.admissionregistration.k8s.io";

/// Whether there are any mutating policies.
pub(crate) fn may_mutate(snapshot: &Snapshot) -> bool {
    snapshot.count(BINDINGS) > 0
}

/// Applies the mutating policies to a pending write. Returns whether one changed it.
///
/// # Errors
/// A policy with the failurePolicy Fail failed.
pub(crate) fn mutate(ctx: &Context, request: &Request, pending: &mut PendingWrite) -> Result<bool, Status> {
    on_pending_write(ctx, request, pending, rounds)
}

/// The same after webhooks have changed the object, for the policies that want to be reinvoked.
///
/// # Errors
/// As `mutate`.
pub(crate) fn mutate_again(ctx: &Context, request: &Request, pending: &mut PendingWrite) -> Result<bool, Status> {
    on_pending_write(ctx, request, pending, round_again)
}

fn on_pending_write(
    ctx: &Context,
    request: &Request,
    pending: &mut PendingWrite,
    change: fn(ReadContext, &mut Attributes) -> Result<bool, Status>,
) -> Result<bool, Status> {
    if !matches!(pending.part, Part::Whole | Part::Status) || !may_mutate(ctx.store.snapshot()) {
        return Ok(false);
    }
    let Some(mut attributes) = Attributes::of(request, pending) else { return Ok(false) };
    let is_changed = change(ctx.place(), &mut attributes)?;
    let new = attributes.new;
    if is_changed {
        pending.new = new;
    }
    Ok(is_changed)
}

/// The same for an object that is not stored. Does nothing for reviews and for requests without an object.
///
/// # Errors
/// As `mutate`.
pub(crate) fn mutate_unstored(place: ReadContext, attributes: &mut Attributes) -> Result<(), Status> {
    on_unstored(place, attributes, rounds)
}

/// As `mutate_again`, for an object that is not stored.
///
/// # Errors
/// As `mutate`.
pub(crate) fn mutate_unstored_again(place: ReadContext, attributes: &mut Attributes) -> Result<(), Status> {
    on_unstored(place, attributes, round_again)
}

fn on_unstored(
    place: ReadContext,
    attributes: &mut Attributes,
    change: fn(ReadContext, &mut Attributes) -> Result<bool, Status>,
) -> Result<(), Status> {
    if UNSEEN_GROUPS.contains(&attributes.kind.group) || attributes.new.is_null() {
        return Ok(());
    }
    change(place, attributes).map(drop)
}

/// A policy with the reinvocationPolicy IfNeeded is applied once more if a later one changed the object.
fn rounds(place: ReadContext, attributes: &mut Attributes) -> Result<bool, Status> {
    let before = attributes.new.clone();
    if let Some(last) = round(place, attributes, None)? {
        round(place, attributes, Some(&last))?;
    }
    Ok(attributes.new != before)
}

fn round_again(place: ReadContext, attributes: &mut Attributes) -> Result<bool, Status> {
    let after_all = char::MAX.to_string();
    Ok(round(place, attributes, Some(&after_all))?.is_some())
}

/// Applies all policies, or those before `last` that want to be reinvoked. Returns the name of the last one that
/// changed the object.
fn round(place: ReadContext, attributes: &mut Attributes, last: Option<&str>) -> Result<Option<String>, Status> {
    let mut changed = None;
    for object in place.snapshot.list(POLICIES, "") {
        let policy = object.view::<Policy<MutatingAdmissionPolicy>>();
        let again =
            policy.policy.spec.as_ref().and_then(|spec| spec.reinvocation_policy.as_deref()) == Some("IfNeeded");
        if last.is_some_and(|last| !again || &*object.key.name >= last) {
            continue;
        }
        for binding in place.snapshot.with_computed(BINDINGS, &object.key.name) {
            let typed = binding.view::<MutatingAdmissionPolicyBinding>();
            let Some(spec) = &typed.spec else { continue };
            match perform(place, attributes, &policy, spec) {
                Ok(None) => {}
                Ok(Some(new)) if new == attributes.new => {}
                Ok(Some(new)) => {
                    attributes.new = new;
                    changed = Some(object.key.name.to_string());
                }
                Err(message) => {
                    let names = (&object.key.name, &binding.key.name);
                    let why = format!(
                        "MutatingAdmissionPolicy '{}' with binding '{}' denied request: {message}",
                        names.0, names.1
                    );
                    let denial = Denial::always(message);
                    return Err(refusal(attributes, &why, &denial));
                }
            }
        }
    }
    Ok(changed)
}

/// The object after one policy and binding. `None` if they do not apply.
fn perform(
    place: ReadContext,
    attributes: &Attributes,
    policy: &Policy<MutatingAdmissionPolicy>,
    binding: &MutatingAdmissionPolicyBindingSpec,
) -> Result<Option<Value>, String> {
    let Some(spec) = &policy.policy.spec else { return Ok(None) };
    let ignores = spec.failure_policy.as_deref() == Some("Ignore");
    let (constraints, narrowed) = (spec.match_constraints.as_ref(), binding.match_resources.as_ref());
    let Some(matched) = matching::matches_both(place, attributes, constraints, narrowed) else {
        return Ok(None);
    };
    let excuse = |result: Result<Option<Value>, String>| if ignores { Ok(result.unwrap_or(None)) } else { result };
    if let Some(why) = unseen(attributes, &matched) {
        return excuse(Err(why));
    }
    let params = match params::of(place, attributes, spec.param_kind.as_ref(), binding.param_ref.as_ref()) {
        Ok(params) => params,
        Err(why) => return excuse(Err(format!("failed to configure binding: {why}"))),
    };
    let mut request_variables = RequestVariables::of(place, attributes, &matched);
    let mut is_changed = false;
    for param in params {
        let param = param.map(|param| param.value());
        let wanted =
            is_wanted(&policy.programs.conditions, &request_variables.vars(&policy.programs.variables, param.as_ref()));
        match wanted {
            Ok(false) => continue,
            Ok(true) => {}
            Err(why) => return excuse(Err(why)),
        }
        for mutation in &policy.programs.mutations {
            let made = {
                let vars = request_variables.vars(&policy.programs.variables, param.as_ref());
                one(place, attributes, mutation, &vars, &request_variables.new)
            };
            match made {
                Ok(new) => request_variables.new = new,
                Err(why) if !ignores => return Err(why),
                Err(_) => continue,
            }
            is_changed = true;
        }
    }
    if !is_changed {
        return Ok(None);
    }
    let mut new = request_variables.new;
    if attributes.object_kind.is_none() {
        if let Some(convert) = matched.convert {
            (convert.to_stored)(&mut new);
        }
        new["apiVersion"] = json!(attributes.kind.api_version());
        new["kind"] = json!(attributes.kind.kind);
    }
    // Policies cannot change the fields that the server sets.
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp", "generation", "managedFields"] {
        if let (Some(new), old) = (new["metadata"].as_object_mut(), &attributes.new["metadata"][field]) {
            crate::write::pending_write::restore(new, field, old);
        }
    }
    Ok(Some(new))
}

/// The schema of the object that is sent.
fn schema_of(place: ReadContext, attributes: &Attributes) -> Option<KindSchema> {
    let Some((_, _, kind)) = attributes.object_kind else { return place.registry.schema(&attributes.kind) };
    let definition = match kind {
        "Binding" => "io.k8s.api.core.v1.Binding",
        "Eviction" => "io.k8s.api.policy.v1.Eviction",
        "TokenRequest" => "io.k8s.api.authentication.v1.TokenRequest",
        _ => return None,
    };
    schema::definition(definition).map(KindSchema::Builtin)
}

/// Applies one mutation to an object.
fn one<'a>(
    place: ReadContext,
    attributes: &Attributes,
    mutation: &'a Mutation,
    vars: &Vars<'a>,
    live: &Value,
) -> Result<Value, String> {
    let made = |program: &'a stead_cel::Program| -> Result<Value, String> {
        let value = vars.evaluate(program).map_err(|error| error.to_string())?;
        value.to_json().ok_or_else(|| "the expression does not come to something that JSON can hold".to_owned())
    };
    match mutation {
        Mutation::Apply(program) => {
            let mut config = made(program)?;
            if !config.is_object() {
                return Err("applyConfiguration must evaluate to an Object".into());
            }
            for field in ["apiVersion", "kind"] {
                config[field] = live[field].clone();
            }
            let schema = schema_of(place, attributes).ok_or("the kind has no schema")?;
            apply::merge(&schema, live, &config).map_err(|status| status.message)
        }
        Mutation::JsonPatch(program) => {
            let operations = made(program)?;
            let schema = schema_of(place, attributes).ok_or("the kind has no schema")?;
            patch::json_patch(live, &operations, &schema).map_err(|status| status.message)
        }
    }
}
