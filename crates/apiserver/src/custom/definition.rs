//! Sets the status of CustomResourceDefinitions: conditions, accepted names and stored versions.
//!
//! Names are accepted, and the definition is established, in the write that creates it. If another definition uses its
//! names, that happens in a later status update, once they are free.

use stead_api::time::rfc3339;
use stead_api::{Request, Status};
use stead_json::{Value, json};
use stead_kinds::customresourcedefinition::{approval, terms};
use stead_store::Snapshot;

use super::{DEFINITIONS, text};
use crate::Context;
use crate::condition::set_condition;
use crate::write::pending_write::PendingWrite;

/// Sets the status of a definition, so that its kind is served from this write on.
pub(crate) fn establish(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    accept_names(ctx, request, pending)?;
    let versions = pending.new["spec"]["versions"].as_array().into_iter().flatten();
    let storage = versions.filter(|one| one["storage"] == true).map(|one| one["name"].clone()).next();
    let status = &mut pending.new["status"];
    if !status["storedVersions"].is_array() {
        status["storedVersions"] = json!([]);
    }
    if let (Some(list), Some(storage)) = (status["storedVersions"].as_array_mut(), storage)
        && !list.contains(&storage)
    {
        list.push(storage);
    }
    Ok(())
}

/// Sets the conditions and accepted names.
pub(crate) fn accept_names(ctx: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let now = rfc3339(ctx.now);
    let conflict = conflict(ctx.store.snapshot(), pending.name(), &pending.new["spec"]);
    let names = pending.new["spec"]["names"].clone();
    let approval = approval::condition(text(&pending.new["spec"], "group"), &pending.new["metadata"]);
    let status = &mut pending.new["status"];
    let condition = |kind: &str, is_true: bool, reason: &str, message: &str| {
        json!({"type": kind, "status": if is_true { "True" } else { "False" }, "lastTransitionTime": now,
            "reason": reason, "message": message})
    };
    if let Some((is_approved, reason, message)) = &approval {
        set_condition(status, condition("KubernetesAPIApprovalPolicyConformant", *is_approved, reason, message));
    }
    match &conflict {
        Some((reason, message)) => {
            set_condition(status, condition("NamesAccepted", false, reason, message));
            let is_established = status["conditions"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|one| one["type"] == "Established" && one["status"] == "True");
            if !is_established {
                set_condition(status, condition("Established", false, "NotAccepted", "not all names are accepted"));
                status["acceptedNames"] = json!({"plural": "", "kind": ""});
            }
        }
        None => {
            set_condition(status, condition("NamesAccepted", true, "NoConflicts", "no conflicts found"));
            let message = "the initial names have been accepted";
            set_condition(status, condition("Established", true, "InitialNamesAccepted", message));
            status["acceptedNames"] = names;
        }
    }
    Ok(())
}

/// Whether a definition waits for names that are free now.
pub fn may_have_its_names(snapshot: &Snapshot, definition: &Value) -> bool {
    terms::waits_for_names(definition)
        && conflict(snapshot, text(&definition["metadata"], "name"), &definition["spec"]).is_none()
}

/// A name that another definition of the same group uses.
fn conflict(snapshot: &Snapshot, name: &str, spec: &Value) -> Option<(&'static str, String)> {
    let others: Vec<Value> = snapshot
        .with_any_computed(DEFINITIONS, terms::of_names(text(spec, "group"), &spec["names"]))
        .into_iter()
        .filter(|object| &*object.key.name != name)
        .map(|object| object.value())
        .filter(|other| other["spec"]["group"] == spec["group"])
        .collect();
    let words = |names: &Value| -> Vec<String> {
        let mut words = vec![text(names, "plural").to_owned(), text(names, "singular").to_owned()];
        words
            .extend(names["shortNames"].as_array().into_iter().flatten().filter_map(|w| w.as_str().map(str::to_owned)));
        words
    };
    let names = &spec["names"];
    let short = || names["shortNames"].as_array().into_iter().flatten().filter_map(Value::as_str);
    for other in others.iter().map(|other| &other["status"]["acceptedNames"]) {
        let taken = words(other);
        let wanted = [(text(names, "plural"), "PluralConflict"), (text(names, "singular"), "SingularConflict")];
        let wanted = wanted.into_iter().chain(short().map(|word| (word, "ShortNamesConflict")));
        for (word, reason) in wanted {
            if !word.is_empty() && taken.iter().any(|one| one == word) {
                return Some((reason, format!("\"{word}\" is already in use")));
            }
        }
        for (field, reason) in [("kind", "KindConflict"), ("listKind", "ListKindConflict")] {
            if text(names, field) == text(other, field) {
                return Some((reason, format!("\"{}\" is already in use", text(names, field))));
            }
        }
    }
    None
}
