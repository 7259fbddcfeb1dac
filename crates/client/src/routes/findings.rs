//! What is wrong with objects, for `stead why`, `stead status` and `--wait`.

pub use stead_diagnosis::{Explanation, Finding, Log};

use crate::{Client, Result, encoded};

pub const PATH: &str = "/-/findings";

impl Client<'_> {
    pub fn findings(self) -> Result<Vec<Finding>> {
        match self.list(PATH) {
            // A server of an earlier release.
            Err(error) if error.code() == Some(404) => Ok(Vec::new()),
            found => found,
        }
    }

    /// Examines one object and what it needs. The path of a Service or an Ingress ends with a real connection.
    pub fn explain(self, kind: &str, namespace: &str, name: &str) -> Result<Explanation> {
        let [kind, namespace, name] = [kind, namespace, name].map(encoded);
        self.get_as(&format!("{PATH}?namespace={namespace}&kind={kind}&name={name}&connect=true"))
    }
}
