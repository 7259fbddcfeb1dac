//! Roles and bindings that grant less than they seem to.

use stead_api::{KindName, Object};
use stead_control::facts::list;
use stead_control::names::SERVICE_ACCOUNT;
use stead_json::Value;

use crate::{Advice, Cluster, advice, note_unless, text};

pub const ROLE: KindName = "roles.rbac.authorization.k8s.io";
pub const ROLE_BINDING: KindName = "rolebindings.rbac.authorization.k8s.io";

/// Published roles have needless entries, too, so this is only a note.
pub fn role(_: &Cluster, role: &Object, value: &Value) -> Option<Advice> {
    let name = &role.key.name;
    let has = |rule: &Value, field: &str, word: &str| list(&rule[field]).iter().any(|one| one == word);
    for kind in crate::kinds() {
        let (resource, group) = kind.split_once('.').unwrap_or((kind, ""));
        let mut rules = list(&value["rules"]).iter().filter(|rule| has(rule, "resources", resource));
        // A custom resource may have the same name in a group of its own.
        let is_custom = |rule: &Value| list(&rule["apiGroups"]).iter().any(|one| text(one).contains('.'));
        if rules.clone().next().is_some()
            && !rules.any(|rule| has(rule, "apiGroups", group) || has(rule, "apiGroups", "*") || is_custom(rule))
        {
            let advice = advice!(
                "grants nothing on {resource}, because its rule lacks their apiGroup {group:?}",
                "add that group in the Role {name}"
            );
            return note_unless(false, advice);
        }
    }
    None
}

pub fn binding(cluster: &Cluster, binding: &Object, value: &Value) -> Option<Advice> {
    let home = &*binding.key.namespace;
    for subject in list(&value["subjects"]).iter().filter(|subject| subject["kind"] == "ServiceAccount") {
        let name = text(&subject["name"]);
        let namespace = subject["namespace"].as_str().unwrap_or(home);
        if cluster.observer.may_list(SERVICE_ACCOUNT, namespace)
            && cluster.snapshot.find(SERVICE_ACCOUNT, namespace, name).is_none()
        {
            let advice = advice!(
                "names the ServiceAccount {namespace}/{name}, which does not exist",
                "correct its name or its namespace"
            );
            return note_unless(list(&value["subjects"]).len() == 1, advice);
        }
    }
    if value["roleRef"]["kind"] != "Role" || !cluster.observer.may_list(ROLE, home) {
        return None;
    }
    let name = text(&value["roleRef"]["name"]);
    match cluster.beside(binding, ROLE, name) {
        Some(found) => role(cluster, found, &found.value()),
        None => advice!("refers to the Role {name}, which does not exist", "create that, or correct roleRef"),
    }
}
