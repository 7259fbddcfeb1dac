//! The authenticated user of a request, for authorization and audit.

use std::collections::BTreeMap;

use stead_json::{Value, json};

/// The name with which the servers of one cluster call each other.
pub const SERVER: &str = "system:stead:server";

/// The fields have the meaning of `UserInfo` in `authentication.k8s.io/v1`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub uid: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// A controller of the control plane, whose requests need no authorization.
    pub fn controller(name: &str) -> User {
        User {
            name: format!("system:serviceaccount:kube-system:{name}"),
            groups: vec!["system:masters".into(), "system:serviceaccounts".into(), "system:authenticated".into()],
            ..User::default()
        }
    }

    /// Whether it has the groups of [`User::controller`], which no token gives.
    pub fn is_controller(&self) -> bool {
        ["system:masters", "system:serviceaccounts"].iter().all(|group| self.groups.iter().any(|own| own == group))
    }

    /// A client without credentials.
    pub fn anonymous() -> User {
        User { name: "system:anonymous".into(), groups: vec!["system:unauthenticated".into()], ..User::default() }
    }

    /// The `UserInfo` as JSON.
    pub fn info(&self) -> Value {
        let mut info = json!({});
        if !self.name.is_empty() {
            info["username"] = json!(self.name);
        }
        if !self.uid.is_empty() {
            info["uid"] = json!(self.uid);
        }
        if !self.groups.is_empty() {
            info["groups"] = json!(self.groups);
        }
        if !self.extra.is_empty() {
            info["extra"] = json!(self.extra);
        }
        info
    }

    /// Whether this is another server of the cluster.
    pub fn is_server(&self) -> bool {
        self.name == SERVER && self.is_in("system:masters")
    }

    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|g| g == group)
    }
}
