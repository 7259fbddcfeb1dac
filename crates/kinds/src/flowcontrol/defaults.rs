//! The default FlowSchemas and PriorityLevelConfigurations, as in Kubernetes.
//!
//! The specs contain all defaults, so that they can be compared with stored objects. `exempt` and `catch-all`
//! are mandatory in both kinds, so that every request matches one.

use stead_json::{Value, json};

/// If `true`, the server restores the default spec; if `false`, the spec belongs to the users.
pub const AUTOUPDATE: &str = "apf.kubernetes.io/autoupdate-spec";
/// The mandatory objects, for requests that never wait and for those that match no other schema.
pub const EXEMPT: &str = "exempt";
pub const CATCH_ALL: &str = "catch-all";

/// Whether an object with this name must exist with the default spec.
pub fn is_mandatory(name: &str) -> bool {
    matches!(name, EXEMPT | CATCH_ALL)
}

/// `queues`, `handSize` and `queueLengthLimit`.
type Queuing = (u16, u8, u16);

/// Name, `nominalConcurrencyShares`, `lendablePercent` and queuing; without queuing, excess requests are
/// rejected.
const LEVELS: &[(&str, u16, u8, Option<Queuing>)] = &[
    (CATCH_ALL, 5, 0, None),
    ("global-default", 20, 50, Some((128, 6, 50))),
    ("leader-election", 10, 0, Some((16, 4, 50))),
    ("node-high", 40, 25, Some((64, 6, 50))),
    ("system", 30, 33, Some((64, 6, 50))),
    ("workload-high", 40, 50, Some((128, 6, 50))),
    ("workload-low", 100, 90, Some((128, 6, 50))),
];

/// The spec of a default PriorityLevelConfiguration.
pub fn level(name: &str) -> Option<Value> {
    if name == EXEMPT {
        return Some(json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}}));
    }
    let (_, shares, lendable, queuing) = LEVELS.iter().find(|level| level.0 == name)?;
    let response = match queuing {
        None => json!({"type": "Reject"}),
        Some((queues, hand, length)) => {
            json!({"type": "Queue", "queuing": {"queues": queues, "handSize": hand, "queueLengthLimit": length}})
        }
    };
    Some(json!({"type": "Limited", "limited": {"nominalConcurrencyShares": shares, "lendablePercent": lendable,
        "limitResponse": response}}))
}

/// The names of the default PriorityLevelConfigurations.
pub fn levels() -> impl Iterator<Item = &'static str> {
    [EXEMPT].into_iter().chain(LEVELS.iter().map(|level| level.0))
}

enum Subject {
    User(&'static str),
    Group(&'static str),
    /// A ServiceAccount in kube-system.
    Account(&'static str),
}

enum Requests {
    Everything,
    /// GET requests for these paths.
    Paths(&'static [&'static str]),
    /// Verbs, group, resources, and whether cluster-scoped requests match, too; always in all namespaces.
    Resources(&'static [(&'static [&'static str], &'static str, &'static [&'static str], bool)]),
}

struct Schema {
    name: &'static str,
    level: &'static str,
    precedence: u16,
    /// The flow distinguisher; empty for a single flow.
    by: &'static str,
    who: &'static [Subject],
    what: Requests,
}

const ANYBODY: &[Subject] = &[Subject::Group("system:unauthenticated"), Subject::Group("system:authenticated")];
const MANAGER: Subject = Subject::User("system:kube-controller-manager");
const ELECTION: &[&str] = &["get", "create", "update"];
const LEASES: &str = "coordination.k8s.io";

const fn all(
    name: &'static str,
    level: &'static str,
    precedence: u16,
    by: &'static str,
    who: &'static [Subject],
) -> Schema {
    Schema { name, level, precedence, by, who, what: Requests::Everything }
}

const SCHEMAS: &[Schema] = &[
    all(EXEMPT, EXEMPT, 1, "", &[Subject::Group("system:masters")]),
    Schema {
        name: "probes",
        level: EXEMPT,
        precedence: 2,
        by: "",
        who: ANYBODY,
        what: Requests::Paths(&["/healthz", "/readyz", "/livez"]),
    },
    Schema {
        name: "system-leader-election",
        level: "leader-election",
        precedence: 100,
        by: "ByUser",
        who: &[MANAGER, Subject::User("system:kube-scheduler"), Subject::Account("*")],
        what: Requests::Resources(&[(ELECTION, LEASES, &["leases"], false)]),
    },
    Schema {
        name: "endpoint-controller",
        level: "workload-high",
        precedence: 150,
        by: "ByUser",
        who: &[MANAGER, Subject::Account("endpoint-controller"), Subject::Account("endpointslicemirroring-controller")],
        what: Requests::Resources(&[(ELECTION, "", &["endpoints"], false)]),
    },
    Schema {
        name: "workload-leader-election",
        level: "leader-election",
        precedence: 200,
        by: "ByUser",
        who: &[Subject::Account("*")],
        what: Requests::Resources(&[
            (ELECTION, "", &["endpoints", "configmaps"], false),
            (ELECTION, LEASES, &["leases"], false),
        ]),
    },
    Schema {
        name: "system-node-high",
        level: "node-high",
        precedence: 400,
        by: "ByUser",
        who: &[Subject::Group("system:nodes")],
        what: Requests::Resources(&[
            (&["*"], "", &["nodes", "nodes/status"], true),
            (&["*"], LEASES, &["leases"], false),
        ]),
    },
    all("system-nodes", "system", 500, "ByUser", &[Subject::Group("system:nodes")]),
    all("kube-controller-manager", "workload-high", 800, "ByNamespace", &[MANAGER]),
    all("kube-scheduler", "workload-high", 800, "ByNamespace", &[Subject::User("system:kube-scheduler")]),
    all("kube-system-service-accounts", "workload-high", 900, "ByNamespace", &[Subject::Account("*")]),
    all("service-accounts", "workload-low", 9000, "ByUser", &[Subject::Group("system:serviceaccounts")]),
    all("global-default", "global-default", 9900, "ByUser", ANYBODY),
    all(CATCH_ALL, CATCH_ALL, 10_000, "ByUser", ANYBODY),
];

/// The names of the default FlowSchemas.
pub fn schemas() -> impl Iterator<Item = &'static str> {
    SCHEMAS.iter().map(|schema| schema.name)
}

/// The spec of a default FlowSchema.
pub fn schema(name: &str) -> Option<Value> {
    let schema = SCHEMAS.iter().find(|schema| schema.name == name)?;
    let subjects: Vec<Value> = schema.who.iter().map(subject).collect();
    let mut rule = json!({"subjects": subjects});
    let path_rule = |verbs: &[&str], paths: &[&str]| json!([{"verbs": verbs, "nonResourceURLs": paths}]);
    match schema.what {
        Requests::Everything => {
            rule["resourceRules"] = json!([resource_rule(&["*"], "*", &["*"], true)]);
            rule["nonResourceRules"] = path_rule(&["*"], &["*"]);
        }
        Requests::Paths(paths) => rule["nonResourceRules"] = path_rule(&["get"], paths),
        Requests::Resources(rules) => {
            let rules = rules
                .iter()
                .map(|(verbs, group, resources, is_of_cluster)| resource_rule(verbs, group, resources, *is_of_cluster));
            rule["resourceRules"] = rules.collect();
        }
    }
    let mut spec = json!({"priorityLevelConfiguration": {"name": schema.level},
        "matchingPrecedence": schema.precedence});
    if !schema.by.is_empty() {
        spec["distinguisherMethod"] = json!({"type": schema.by});
    }
    spec["rules"] = json!([rule]);
    Some(spec)
}

fn subject(who: &Subject) -> Value {
    match who {
        Subject::User(name) => json!({"kind": "User", "user": {"name": name}}),
        Subject::Group(name) => json!({"kind": "Group", "group": {"name": name}}),
        Subject::Account(name) => {
            json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": "kube-system", "name": name}})
        }
    }
}

fn resource_rule(verbs: &[&str], group: &str, resources: &[&str], is_of_cluster: bool) -> Value {
    let mut rule = json!({"verbs": verbs, "apiGroups": [group], "resources": resources});
    if is_of_cluster {
        rule["clusterScope"] = json!(true);
    }
    rule["namespaces"] = json!(["*"]);
    rule
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration};
    use stead_api::Errors;

    use super::*;
    use crate::Behavior;

    /// Asserts that defaulting does not change the spec and that it is valid.
    fn is_as_stored<T: Behavior>(name: &str, spec: &Value) {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        let mut defaulted = object.clone();
        T::default(&mut defaulted);
        assert_eq!(defaulted, object);
        let mut errors = Errors::default();
        T::deserialize(&object).expect("of its type").validate(None, &mut errors);
        assert!(errors.is_empty(), "{name}: {errors:?}");
    }

    #[test]
    fn default_specs_are_valid_and_complete() {
        levels().for_each(|name| is_as_stored::<PriorityLevelConfiguration>(name, &level(name).expect("a default")));
        schemas().for_each(|name| is_as_stored::<FlowSchema>(name, &schema(name).expect("a default")));
        assert_eq!((levels().count(), schemas().count()), (8, 13));
    }

    #[test]
    fn every_default_schema_refers_to_a_default_level() {
        for name in schemas() {
            let spec = schema(name).expect("a default");
            let of = spec["priorityLevelConfiguration"]["name"].as_str().expect("a name");
            assert!(level(of).is_some(), "{name}: {of}");
        }
    }
}
