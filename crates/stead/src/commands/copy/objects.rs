//! Creates the objects of a plan at the target, and gives them their owners again, which have new uids.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use stead_api::Key;
use stead_control::facts::list;
use stead_control::names::{CLAIM, CUSTOM_RESOURCE, POD, SERVICE_ACCOUNT};
use stead_json::{Value, json};
use stead_kinds::defaulting::put_list;
use stead_planner::selection::is_built_in;

use super::kubectl::{Kubectl, wait};
use super::plan::{Facts, Plan, is_copy_of, is_default_account};
use super::workloads::{controllers, is_workload};
use super::{managers, shown, status, text};
use crate::commands::restore::accounts;
use crate::tell;

pub fn create_definitions(target: &Kubectl, facts: &Facts, plan: &Plan, timeout: u32) -> Result<()> {
    for (key, definition) in &plan.definitions {
        let copy = create_unless_there(target, key, definition)?;
        if let Some(old) = facts.source.get(key).filter(|_| managers::is_held(&copy)) {
            target.patch(key, &managers::hand_over(old))?;
        }
        if key.kind == CUSTOM_RESOURCE {
            target.run(&["wait", &shown(key), "--for=condition=Established", &format!("--timeout={timeout}s")])?;
        }
    }
    // No pod is admitted without it.
    let account = target.key(SERVICE_ACCOUNT, "default");
    wait(timeout, || Ok(target.get(&account)?.is_none().then(|| format!("the target lacks {}", shown(&account)))))
}

/// Finds what the target would refuse while the source still runs.
pub fn check(target: &Kubectl, facts: &Facts, plan: &Plan) -> Result<()> {
    for (key, object) in plan.claims.iter().chain(&plan.objects) {
        // A pod is refused until its account exists.
        if key.kind != POD && !facts.target.contains_key(key) {
            target.check(object).with_context(|| format!("the target would refuse {}", shown(key)))?;
        }
    }
    Ok(())
}

/// An operator at the target may have been faster.
fn create_unless_there(target: &Kubectl, key: &Key, object: &Value) -> Result<Value> {
    match target.create(object) {
        Ok(created) => {
            tell!("{} created", shown(key));
            Ok(created)
        }
        Err(error) => target.get(key)?.ok_or(error).with_context(|| shown(key)),
    }
}

/// Secrets come before custom resources, or an operator would generate new passwords for the old data.
fn rank(key: &Key, object: &Value) -> u8 {
    match key.kind {
        SERVICE_ACCOUNT => 0,
        kind if is_workload(kind) => 4,
        _ if is_built_in(object) => 1,
        "rolebindings.rbac.authorization.k8s.io" => 2,
        kind if kind.ends_with(".k8s.io") => 1,
        _ => 3,
    }
}

pub fn create(target: &Kubectl, facts: &Facts, plan: &Plan) -> Result<()> {
    let mut order: Vec<(&Key, &Value)> = plan.claims.iter().chain(&plan.objects).collect();
    order
        .sort_by_cached_key(|(key, object)| (rank(key, object), controllers(&facts.source, &facts.source[*key]).len()));
    let mut copies: BTreeMap<&str, Value> = BTreeMap::new();
    for &(key, object) in &order {
        let old = &facts.source[key];
        let copy = match facts.target.get(key) {
            Some(found) => found.clone(),
            None => {
                let mut object = object.clone();
                put_list(&mut object["metadata"], "ownerReferences", owners(key, old, &copies));
                create_unless_there(target, key, &object)?
            }
        };
        if is_copy_of(&copy, old) && managers::is_held(&copy) {
            status::complete(target, key, &copy, object)?;
            // This also marks the object as finished, so a second run leaves its status to the operator.
            target.patch(key, &managers::hand_over(old))?;
        }
        if let Some(patch) = accounts::lost_settings(old, &copy).filter(|_| is_default_account(key)) {
            target.patch(key, &patch)?;
        }
        copies.insert(text(&old["metadata"]["uid"]), copy);
    }
    for (key, _) in order {
        let old = &facts.source[key];
        let copy = &copies[text(&old["metadata"]["uid"])];
        let owners = owners(key, old, &copies);
        if is_copy_of(copy, old) && list(&copy["metadata"]["ownerReferences"]).len() < owners.len() {
            target.patch(key, &json!({"metadata": {"ownerReferences": owners}}))?;
            target.patch(key, &managers::hand_over(old))?;
        }
    }
    Ok(())
}

/// A reference names only an owner that exists, because the garbage collector would delete its object. A set decides
/// by its own policy whether it owns its claims.
fn owners(key: &Key, old: &Value, copies: &BTreeMap<&str, Value>) -> Vec<Value> {
    let mut references = Vec::new();
    for reference in list(&old["metadata"]["ownerReferences"]) {
        let Some(owner) = copies.get(text(&reference["uid"])) else { continue };
        if owner["metadata"]["deletionTimestamp"].is_null() && (key.kind != CLAIM || !is_built_in(reference)) {
            let mut reference = reference.clone();
            reference["uid"] = owner["metadata"]["uid"].clone();
            references.push(reference);
        }
    }
    references
}
