//! The NetworkPolicy that keeps a restored copy apart from its original.
//!
//! The rules of policies only allow, so any other policy could undo them. This one has its meaning in annotations, and
//! what it refuses stays refused. Its spec selects no pod, so it opens nothing where the annotations are unknown.

use std::collections::BTreeSet;
use std::fmt;

use stead_api::{Key, Object};
use stead_json::{Value, json};

/// The originals, as `NAMESPACE` or `NAMESPACE/SET` with commas.
pub const APART_FROM: &str = "stead.local/apart-from";
/// The StatefulSet that is the copy. Without this, the policy's whole namespace is.
pub const APART_SET: &str = "stead.local/apart-set";
/// With `true`, the copy connects only to pods of its namespace, DNS and the API.
pub const APART_CLOSED: &str = "stead.local/apart-closed";

/// The pods of a namespace or of one set. They are known by their names, because programs change their pods' labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Party {
    pub namespace: String,
    pub set: Option<String>,
}

impl Party {
    pub fn new(namespace: &str, set: Option<&str>) -> Party {
        Party { namespace: namespace.into(), set: set.map(str::to_owned) }
    }

    pub fn has(&self, namespace: &str, pod: &str) -> bool {
        let is_of =
            |set: &str| pod.rsplit_once('-').is_some_and(|(parent, end)| parent == set && end.parse::<u32>().is_ok());
        self.namespace == namespace && self.set.as_deref().is_none_or(is_of)
    }

    /// The command that copies it where nothing gets out.
    pub fn sandbox_command(&self) -> String {
        match &self.set {
            Some(set) => format!("stead sandbox create NAME sts/{set} -n {}", self.namespace),
            None => format!("stead sandbox create NAME ns/{}", self.namespace),
        }
    }

    /// What people have to know before they copy it inside the cluster.
    pub fn warning(&self) -> String {
        format!(
            "a copy in the cluster has the original's credentials, and can still reach it through an operator or the \
             rights of all ServiceAccounts; `{}` rules that out",
            self.sandbox_command()
        )
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.set {
            Some(set) => write!(f, "{}/{set}", self.namespace),
            None => f.write_str(&self.namespace),
        }
    }
}

/// No original connects to the copy. The copy connects to no other pod in an original's namespace, because members
/// also meet through a third program, such as etcd or ZooKeeper.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Separation {
    pub copy: Party,
    /// A copy of a copy has several, and one from another cluster has none.
    pub originals: BTreeSet<Party>,
    /// The copy has the original's settings, so it would archive into the original's bucket, wherever that is.
    pub is_closed: bool,
}

impl Separation {
    pub fn of(policy: &Object) -> Option<Separation> {
        policy.meta.annotation(APART_FROM)?;
        Separation::of_value(&policy.key.namespace, &policy.value())
    }

    pub fn of_value(namespace: &str, policy: &Value) -> Option<Separation> {
        let annotations = &policy["metadata"]["annotations"];
        let party = |text: &str| match text.split_once('/') {
            Some((namespace, set)) => Party::new(namespace, Some(set)),
            None => Party::new(text, None),
        };
        let names = annotations[APART_FROM].as_str()?.split(',').map(str::trim).filter(|name| !name.is_empty());
        Some(Separation {
            copy: Party::new(namespace, annotations[APART_SET].as_str()),
            originals: names.map(party).collect(),
            is_closed: annotations[APART_CLOSED] == "true",
        })
    }

    pub fn name_for(set: &str) -> String {
        format!("{set}-apart")
    }

    pub fn key(&self) -> Key {
        let name = self.copy.set.as_deref().map_or("apart-from-original".into(), Separation::name_for);
        Key::new(crate::names::NETWORK_POLICY, &self.copy.namespace, &name)
    }

    pub fn object(&self) -> Value {
        let originals = Vec::from_iter(self.originals.iter().map(Party::to_string));
        let mut annotations = json!({APART_FROM: originals.join(",")});
        if let Some(set) = &self.copy.set {
            annotations[APART_SET] = json!(set);
        }
        if self.is_closed {
            annotations[APART_CLOSED] = json!("true");
        }
        let nobody = json!([{"key": "none", "operator": "Exists"}, {"key": "none", "operator": "DoesNotExist"}]);
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": &*self.key().name, "namespace": self.copy.namespace, "annotations": annotations},
            "spec": {"podSelector": {"matchExpressions": nobody}}})
    }

    /// Says that it is closed, and how to open it.
    pub fn closure_notice(&self) -> String {
        format!(
            "the copy cannot connect to other namespaces or outside addresses, where its original may have a bucket; \
             once it has settings of its own, `{}` allows that",
            self.opening_command()
        )
    }

    pub fn opening_command(&self) -> String {
        format!("kubectl -n {} annotate networkpolicy {} {APART_CLOSED}-", self.copy.namespace, self.key().name)
    }

    /// Whether it refuses connections from one pod to another.
    pub fn refuses(&self, from: &Key, to: &Key) -> bool {
        match [from, to].map(|pod| self.copy.has(&pod.namespace, &pod.name)) {
            [true, false] if self.is_closed && to.namespace != from.namespace => true,
            [true, false] => self.originals.iter().any(|original| original.namespace == *to.namespace),
            [false, true] => self.originals.iter().any(|original| original.has(&from.namespace, &from.name)),
            _ => false,
        }
    }
}
