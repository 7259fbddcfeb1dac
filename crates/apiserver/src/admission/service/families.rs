//! `ipFamilies` and `ipFamilyPolicy` (N-19): the defaults that depend on the cluster, and what the cluster cannot do.
//!
//! Assumes nothing of the fields: what is wrong in itself is left for validation to tell.
//! Upstream: `initIPFamilyFields` in pkg/registry/core/service/storage/alloc.go

use stead_api::{Errors, FieldPath, IpFamily};
use stead_json::{Value, json};

use super::text;

const BOTH: [&str; 2] = ["IPv4", "IPv6"];
const SINGLE: &str = "SingleStack";
const PREFER: &str = "PreferDualStack";
const REQUIRE: &str = "RequireDualStack";

/// Settles both fields. `configured` are the cluster's families, the default one first; `old` is the spec before an
/// update.
pub(super) fn settle(configured: &[&str], spec: &mut Value, old: Option<&Value>, errors: &mut Errors) {
    // Such a Service gets or loses no address because the cluster has got or lost a family.
    let is_same = |spec: &Value, old: &Value, field: &str| words(spec, field) == words(old, field);
    let stays = |old: &&Value| {
        [&*spec, old].iter().all(|one| text(one, "ipFamilyPolicy") == PREFER)
            && ["clusterIPs", "ipFamilies"].iter().all(|field| is_same(spec, old, field))
            && spec["type"] == old["type"]
    };
    if old.is_some_and(|old| stays(&old)) {
        return;
    }
    let is_headless = text(spec, "clusterIP") == "None";
    let has_selector = spec["selector"].as_object().is_some_and(|selector| !selector.is_empty());
    if spec["ipFamilyPolicy"].is_null() {
        let before = old.map(|old| text(old, "ipFamilyPolicy")).filter(|policy| !policy.is_empty());
        let policy = before.unwrap_or(if is_headless && !has_selector { REQUIRE } else { SINGLE });
        spec["ipFamilyPolicy"] = json!(policy);
    }
    if !is_sound(spec) {
        return;
    }
    let policy = text(spec, "ipFamilyPolicy").to_owned();
    let at = |field: &str| FieldPath::new("spec").child(field);
    let mut refuse = |why: &str| errors.invalid(&at("ipFamilyPolicy"), policy.as_str(), why);
    let mut is_refused = false;
    for (field, second) in [("clusterIPs", "cluster IP"), ("ipFamilies", "IP family")] {
        let count = words(spec, field).len();
        if let Some(old) = old {
            if policy == SINGLE && count > 1 && is_same(spec, old, field) {
                // Asking for one alone is clear enough.
                spec[field].as_array_mut().into_iter().for_each(|all| all.truncate(1));
            } else if policy != SINGLE && count > 0 && count < words(old, field).len() {
                refuse(&format!("must be 'SingleStack' to release the secondary {second}"));
                is_refused = true;
            }
        }
        if policy == SINGLE && words(spec, field).len() == 2 {
            let several = if field == "clusterIPs" { "cluster IPs" } else { "IP families" };
            refuse(&format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {several} are specified"));
            is_refused = true;
        }
    }
    let mut families: Vec<String> = words(spec, "ipFamilies").iter().map(|family| (*family).to_owned()).collect();
    for (index, address) in words(spec, "clusterIPs").into_iter().enumerate().skip(families.len()) {
        let Some(family) = family_of(address) else { break };
        if !configured.contains(&family) {
            let why = format!("{family} is not configured on this cluster");
            errors.invalid(&at("clusterIPs").index(index), spec["clusterIPs"].clone(), why);
            is_refused = true;
        }
        families.push(family.to_owned());
    }
    if is_refused {
        return;
    }
    let is_free = is_headless && !has_selector;
    if !is_free {
        if policy == REQUIRE && configured.len() < BOTH.len() {
            let why = "this cluster is not configured for dual-stack services";
            errors.invalid(&at("ipFamilyPolicy"), policy.as_str(), why);
            is_refused = true;
        }
        for (index, family) in families.iter().enumerate().filter(|(_, family)| !configured.contains(&family.as_str()))
        {
            errors.invalid(&at("ipFamilies").index(index), family.as_str(), "not configured on this cluster");
            is_refused = true;
        }
        if is_refused {
            return;
        }
    }
    if families.is_empty() {
        families.extend(configured.first().map(|family| (*family).to_owned()));
    }
    // Users manage the endpoints of a headless Service without a selector, so it can have both families on any cluster.
    if policy != SINGLE && (is_free || configured.len() == BOTH.len()) {
        let missing = BOTH.iter().filter(|family| !families.iter().any(|known| known == *family));
        let missing: Vec<String> = missing.map(|family| (*family).to_owned()).collect();
        families.extend(missing);
    }
    spec["ipFamilies"] = json!(families);
}

fn words<'a>(spec: &'a Value, field: &str) -> Vec<&'a str> {
    spec[field].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn family_of(address: &str) -> Option<&'static str> {
    address.parse().ok().map(|address| IpFamily::of(address).name())
}

/// Whether the fields are valid in themselves.
fn is_sound(spec: &Value) -> bool {
    let (families, addresses) = (words(spec, "ipFamilies"), words(spec, "clusterIPs"));
    let is_alone = families.len() < 2 || families[0] != families[1];
    [SINGLE, PREFER, REQUIRE].contains(&text(spec, "ipFamilyPolicy"))
        && families.len() <= BOTH.len()
        && families.iter().all(|family| BOTH.contains(family))
        && is_alone
        && (addresses == ["None"] || addresses.iter().all(|address| family_of(address).is_some()))
        && addresses.iter().zip(&families).all(|(address, family)| family_of(address).is_none_or(|own| own == *family))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The policy and the families that a Service gets, or the errors.
    fn settled(configured: &[&str], spec: Value, old: Option<Value>) -> String {
        let (mut spec, mut errors) = (spec, Errors::default());
        settle(configured, &mut spec, old.as_ref(), &mut errors);
        match errors.is_empty() {
            true => format!("{} {}", text(&spec, "ipFamilyPolicy"), words(&spec, "ipFamilies").join(",")),
            false => stead_api::Status::invalid("", "Service", "web", errors).message,
        }
    }

    const REFUSED: &str = "Service \"web\" is invalid: spec.";

    #[test]
    fn n19_a_cluster_with_one_family_gives_one_and_says_what_it_cannot_do() {
        let of = |spec: Value| settled(&["IPv4"], spec, None);
        let selector = json!({"app": "web"});
        assert_eq!(of(json!({"selector": selector})), "SingleStack IPv4");
        assert_eq!(of(json!({"selector": selector, "ipFamilyPolicy": PREFER})), "PreferDualStack IPv4");
        assert_eq!(of(json!({"clusterIP": "None", "clusterIPs": ["None"]})), "RequireDualStack IPv4,IPv6");
        assert_eq!(of(json!({"clusterIP": "None", "clusterIPs": ["None"], "selector": selector})), "SingleStack IPv4");
        let refused = |spec: Value, why: &str| assert_eq!(of(spec), format!("{REFUSED}{why}"));
        refused(
            json!({"ipFamilyPolicy": REQUIRE}),
            "ipFamilyPolicy: Invalid value: \"RequireDualStack\": this cluster is not configured for dual-stack services",
        );
        refused(
            json!({"ipFamilies": ["IPv6"]}),
            "ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster",
        );
        refused(
            json!({"clusterIP": "fd00::7", "clusterIPs": ["fd00::7"]}),
            "clusterIPs[0]: Invalid value: [\"fd00::7\"]: IPv6 is not configured on this cluster",
        );
        refused(
            json!({"ipFamilyPolicy": SINGLE, "ipFamilies": ["IPv4", "IPv6"]}),
            "ipFamilyPolicy: Invalid value: \"SingleStack\": must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified",
        );
    }

    #[test]
    fn n19_a_cluster_with_both_families_gives_a_second_one_to_those_who_ask() {
        let both = ["IPv6", "IPv4"];
        assert_eq!(settled(&both, json!({}), None), "SingleStack IPv6");
        assert_eq!(settled(&both, json!({"ipFamilyPolicy": REQUIRE}), None), "RequireDualStack IPv6,IPv4");
        let addresses = json!({"clusterIPs": ["10.96.0.7"], "ipFamilyPolicy": PREFER});
        assert_eq!(settled(&both, addresses, None), "PreferDualStack IPv4,IPv6");
        let old =
            json!({"clusterIPs": ["10.96.0.7", "fd00::7"], "ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": REQUIRE});
        let mut new = old.clone();
        new["ipFamilyPolicy"] = json!(SINGLE);
        assert_eq!(settled(&both, new.clone(), Some(old.clone())), "SingleStack IPv4");
        new["ipFamilyPolicy"] = Value::Null;
        new["ipFamilies"] = json!(["IPv4"]);
        assert_eq!(
            settled(&both, new, Some(old)),
            format!(
                "{REFUSED}ipFamilyPolicy: Invalid value: \"RequireDualStack\": must be 'SingleStack' to release the secondary IP family"
            )
        );
    }
}
