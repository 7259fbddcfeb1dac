//! The annotation by which a workload waits for others of its namespace:
//! `statefulset/db, job/migrate, deployment/api=Available`.

use std::fmt;

use stead_api::names::dns1123_subdomain;
use stead_api::{Key, KindName, Object};

pub const DEPENDS_ON: &str = "stead.local/depends-on";
const DEPENDENCIES_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    pub key: Key,
    /// The condition that has to be true. Without one, all pods have to be available, and a Job has to be complete.
    pub condition: Option<String>,
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.key.kind.split("s.").next().unwrap_or_default(), self.key.name)?;
        self.condition.iter().try_for_each(|condition| write!(f, "={condition}"))
    }
}

/// Whether objects of a kind can have dependencies, and can be one.
pub fn is_workload(kind: KindName) -> bool {
    matches!(kind, "statefulsets.apps" | "deployments.apps" | "daemonsets.apps" | "jobs.batch")
}

/// The dependencies of a stored workload.
pub fn of(workload: &Object) -> Vec<Dependency> {
    workload.meta.annotation(DEPENDS_ON).and_then(|text| parse(&workload.key.namespace, text).ok()).unwrap_or_default()
}

/// # Errors
/// What is wrong with the text.
pub fn parse(namespace: &str, text: &str) -> Result<Vec<Dependency>, String> {
    let words = || text.split(|letter: char| letter == ',' || letter.is_whitespace()).filter(|word| !word.is_empty());
    if words().count() > DEPENDENCIES_MAX {
        return Err(format!("must name at most {DEPENDENCIES_MAX} workloads"));
    }
    let one = |word: &str| {
        let (workload, condition) =
            word.split_once('=').map_or((word, None), |(workload, condition)| (workload, Some(condition.to_owned())));
        let parts = workload
            .split_once('/')
            .filter(|(_, name)| dns1123_subdomain(name).is_empty() && condition.as_deref() != Some(""));
        let (kind, name) = parts.ok_or_else(|| format!("{word:?} is not KIND/NAME or KIND/NAME=CONDITION"))?;
        let kind = match kind.to_ascii_lowercase().trim_end_matches(".apps").trim_end_matches(".batch") {
            "statefulset" | "statefulsets" | "sts" => "statefulsets.apps",
            "deployment" | "deployments" | "deploy" => "deployments.apps",
            "daemonset" | "daemonsets" | "ds" => "daemonsets.apps",
            "job" | "jobs" => "jobs.batch",
            _ => return Err(format!("{kind:?} is not statefulset, deployment, daemonset or job")),
        };
        Ok(Dependency { key: Key::new(kind, namespace, name), condition })
    };
    words().map(one).collect()
}
