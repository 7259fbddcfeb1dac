//! Which pods may use an image that is already on the node.
//!
//! An image that was pulled with credentials must not become available to everybody on the node. Pods with the same
//! pull secret or the same credentials may use it; other pods have to pull it themselves, so that the registry checks
//! their access. Images that no pod has pulled (`stead image load`) are available to all.
//! Upstream: pkg/kubelet/images/pullmanager with the policy NeverVerifyPreloadedImages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::keyring::{Credentials, PullSecret};

/// The most secrets that are remembered per repository. Pods with other secrets ask the registry.
const SECRETS_MAX: usize = 100;

/// Who may use an image, by repository (`docker.io/library/nginx`), because the same image may have several names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PullRecord(BTreeMap<String, Access>);

/// Whose access a repository has confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Access {
    /// The image was pulled without credentials, or by the administrator.
    Anyone,
    Secrets(Vec<PullSecret>),
}

impl PullRecord {
    /// The record of a pull with this secret, or without credentials.
    pub fn of(repository: &str, secret: Option<&PullSecret>) -> PullRecord {
        let access = secret.map_or(Access::Anyone, |secret| Access::Secrets(vec![secret.clone()]));
        PullRecord(BTreeMap::from([(repository.to_owned(), access)]))
    }

    /// Whether no pod has pulled the image.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a newer record. New credentials of the same secret replace its old ones.
    pub fn merge(&mut self, newer: PullRecord) {
        for (repository, access) in newer.0 {
            match (self.0.get_mut(&repository), access) {
                (Some(Access::Anyone), _) => {}
                (Some(Access::Secrets(known)), Access::Secrets(more)) => {
                    known.retain(|old| !more.iter().any(|new| new.is_same_object(old)));
                    known.extend(more);
                    let surplus = known.len().saturating_sub(SECRETS_MAX);
                    known.drain(..surplus);
                }
                (_, access) => {
                    self.0.insert(repository, access);
                }
            }
        }
    }

    /// Whether a pod with these credentials may use the image without asking the registry. `repository` is the one in
    /// the pod's image name, `None` if the pod refers to the image by its id.
    pub fn allows(&self, repository: Option<&str>, credentials: Option<&Credentials>) -> bool {
        let secrets = || credentials.into_iter().flat_map(|c| &c.logins).filter_map(|login| login.secret.as_ref());
        let is_open = |access: &Access| match access {
            Access::Anyone => true,
            Access::Secrets(known) => {
                secrets().any(|own| known.iter().any(|k| k.is_same_object(own) || k.fingerprint == own.fingerprint))
            }
        };
        self.is_empty()
            || match repository {
                Some(repository) => self.0.get(repository).is_some_and(is_open),
                None => self.0.values().any(is_open),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::keyring::Login;

    fn login(namespace: &str, name: &str, password: &str) -> Credentials {
        let mut login = Login::new("anna", password);
        let uid = format!("uid-{namespace}-{name}");
        login.secret =
            Some(PullSecret { namespace: namespace.into(), name: name.into(), uid, fingerprint: login.fingerprint() });
        Credentials { logins: vec![login] }
    }

    fn secret(credentials: &Credentials) -> Option<&PullSecret> {
        credentials.logins[0].secret.as_ref()
    }

    #[test]
    fn pods_with_the_same_secret_or_credentials_may_use_a_pulled_image() {
        let (mine, other) = (login("a", "pull", "secret"), login("b", "pull", "guess"));
        let copied = login("b", "copy", "secret");
        let changed = login("a", "pull", "new");
        let record = PullRecord::of("r.test/app", secret(&mine));
        assert!(record.allows(Some("r.test/app"), Some(&mine)));
        assert!(record.allows(Some("r.test/app"), Some(&copied)), "the same user and password in another secret");
        assert!(record.allows(Some("r.test/app"), Some(&changed)), "the same secret with another password");
        assert!(!record.allows(Some("r.test/app"), Some(&other)));
        assert!(!record.allows(Some("r.test/app"), None));
        assert!(!record.allows(Some("r.test/other"), Some(&mine)), "another repository may have other readers");
        assert!(!record.allows(None, None) && record.allows(None, Some(&mine)), "by its id");
    }

    #[test]
    fn images_that_were_loaded_or_pulled_without_credentials_are_available_to_all() {
        assert!(PullRecord::default().allows(Some("r.test/app"), None));
        let mut record = PullRecord::of("r.test/app", secret(&login("a", "pull", "secret")));
        record.merge(PullRecord::of("r.test/app", None));
        assert!(record.allows(Some("r.test/app"), None));
        record.merge(PullRecord::of("r.test/app", secret(&login("a", "pull", "secret"))));
        assert!(record.allows(Some("r.test/app"), None), "it stays open");
    }

    #[test]
    fn a_record_is_kept_as_json_and_has_a_limit() {
        let mut record = PullRecord::default();
        for n in 0..SECRETS_MAX + 5 {
            record.merge(PullRecord::of("r.test/app", secret(&login("a", &n.to_string(), &n.to_string()))));
            record.merge(PullRecord::of("r.test/app", secret(&login("a", &n.to_string(), &n.to_string()))));
        }
        let text = serde_json::to_string(&record).unwrap();
        assert_eq!(text.matches("fingerprint").count(), SECRETS_MAX);
        assert!(!text.contains("anna"), "no user name and no password");
        assert_eq!(serde_json::from_str::<PullRecord>(&text).unwrap(), record);
        assert!(record.allows(Some("r.test/app"), Some(&login("x", "y", &(SECRETS_MAX + 4).to_string()))));
        assert!(!record.allows(Some("r.test/app"), Some(&login("x", "y", "0"))), "the oldest is forgotten");
    }
}
