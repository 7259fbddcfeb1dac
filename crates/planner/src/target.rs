//! What a user names to protect or to restore: `sts/db`, `deploy/wiki`, `ns/shop`, or an operator's `cluster/db`.

use std::fmt;

use stead_json::Value;

pub const SET: &str = "sts";
pub const NAMESPACE: &str = "ns";
pub const CLAIM: &str = "pvc";

/// Each kind with kubectl's short name for it.
const SHORT_NAMES: [(&str, &str); 6] = [
    ("statefulset", SET),
    ("deployment", "deploy"),
    ("daemonset", "ds"),
    ("namespace", NAMESPACE),
    ("persistentvolumeclaim", CLAIM),
    ("pod", "pod"),
];

/// The default is the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub namespace: String,
    /// Its short name, or else the kind in lower case.
    pub kind: String,
    pub name: String,
}

impl Target {
    pub fn new(kind: &str, namespace: &str, name: &str) -> Target {
        let kind = kind.split('.').next().unwrap_or_default().to_lowercase();
        let known = SHORT_NAMES.iter().find(|(long, _)| *long == kind.trim_end_matches('s'));
        let kind = known.map_or(kind, |(_, short)| (*short).to_owned());
        let namespace = if kind == NAMESPACE { name } else { namespace };
        Target { namespace: namespace.into(), kind, name: name.into() }
    }

    pub fn namespace(name: &str) -> Target {
        Target::new(NAMESPACE, name, name)
    }

    /// `claim` is `NAMESPACE/NAME`.
    pub fn claim(claim: &str) -> Target {
        let (namespace, name) = claim.split_once('/').unwrap_or_default();
        Target::new(CLAIM, namespace, name)
    }

    /// Reads `KIND/NAME`, or the name of a StatefulSet.
    pub fn parse(text: &str, namespace: &str) -> Option<Target> {
        let (kind, name) = text.split_once('/').unwrap_or((SET, text));
        let target = Target::new(kind, namespace, name);
        let is_name = |word: &str| stead_api::names::dns1123_subdomain(word).is_empty();
        (is_name(&target.kind) && is_name(&target.namespace) && is_name(name)).then_some(target)
    }

    pub fn of(object: &Value) -> Target {
        let meta = &object["metadata"];
        let [kind, namespace, name] =
            [&object["kind"], &meta["namespace"], &meta["name"]].map(|part| part.as_str().unwrap_or_default());
        Target::new(kind, namespace, name)
    }

    pub fn is_cluster(&self) -> bool {
        self.kind.is_empty()
    }

    pub fn is_claim(&self) -> bool {
        self.kind == CLAIM
    }

    /// Whether it is a namespace or the cluster.
    pub fn is_wide(&self) -> bool {
        self.is_cluster() || self.kind == NAMESPACE
    }

    pub fn has_built_in_kind(&self) -> bool {
        SHORT_NAMES.iter().any(|(_, short)| *short == self.kind)
    }

    pub fn contains(&self, other: &Target) -> bool {
        self == other || self.is_cluster() || self.kind == NAMESPACE && self.namespace == other.namespace
    }

    /// The words that name it in a command.
    pub fn arguments(&self) -> String {
        if self.is_wide() { self.to_string() } else { format!("{self} -n {}", self.namespace) }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_cluster() { f.write_str("cluster") } else { write!(f, "{}/{}", self.kind, self.name) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_read_as_kubectl_prints_and_takes_them() {
        let read = |text| Target::parse(text, "shop").map(|target| target.arguments());
        for text in ["db", "sts/db", "StatefulSet/db", "statefulsets.apps/db"] {
            assert_eq!(read(text).unwrap(), "sts/db -n shop");
        }
        assert_eq!(read("namespace/wiki").unwrap(), "ns/wiki");
        assert_eq!(read("redis.example.com/a").unwrap(), "redis/a -n shop");
        for text in ["./db", "/db", "sts/", "a/b/c", "s3://a"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
