//! Finds the logins in a pod's pull secrets that match an image, the most specific first.
//!
//! The key of an entry is a host, optionally with `*`, a port and a path: `*.example.com`,
//! `registry.example.com:5000/team`.
//! Upstream: pkg/credentialprovider; `identitytoken` as the docker command writes it.

use k8s_openapi::api::core::v1::Secret;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use stead_json::{Map, Value};

/// The logins of a pod for one image. They are tried in order until the registry accepts one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    pub logins: Vec<Login>,
}

impl Credentials {
    /// The credentials of one user, without a secret.
    pub fn of(username: &str, password: &str) -> Credentials {
        Credentials { logins: vec![Login::new(username, password)] }
    }
}

/// A user of one registry.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub username: String,
    pub password: String,
    /// Sent to the token server in the place of a password.
    pub identity_token: Option<String>,
    /// The secret that it comes from. `None` if the administrator entered it.
    pub secret: Option<PullSecret>,
}

/// The secret of a login, with a digest of the login that identifies copies of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullSecret {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub fingerprint: String,
}

impl PullSecret {
    pub fn is_same_object(&self, other: &PullSecret) -> bool {
        (&self.namespace, &self.name, &self.uid) == (&other.namespace, &other.name, &other.uid)
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").field("username", &self.username).finish_non_exhaustive()
    }
}

impl Login {
    pub fn new(username: &str, password: &str) -> Login {
        Login { username: username.into(), password: password.into(), identity_token: None, secret: None }
    }

    /// A digest that is equal for the same user, password and token.
    pub fn fingerprint(&self) -> String {
        let mut context = Context::new(&SHA256);
        for part in [&self.username, &self.password, self.identity_token.as_deref().unwrap_or_default()] {
            context.update(&part.len().to_le_bytes());
            context.update(part.as_bytes());
        }
        context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Reads `username` and `password`, or `auth`, the base64 of `user:password`, which takes precedence.
    fn of_entry(entry: &Value) -> Option<Login> {
        let text = |key: &str| entry.get(key).and_then(Value::as_str).unwrap_or_default();
        let mut login = Login::new(text("username"), text("password"));
        let auth = text("auth").trim();
        if !auth.is_empty() {
            // The base64 may lack its padding.
            let padded =
                format!("{}{}", auth.trim_end_matches('='), ["", "", "==", "="][auth.trim_end_matches('=').len() % 4]);
            let bytes: k8s_openapi::ByteString = stead_json::from_value(Value::from(padded)).ok()?;
            let both = String::from_utf8(bytes.0).ok()?;
            let (username, password) = both.split_once(':')?;
            (login.username, login.password) = (username.into(), password.into());
        }
        login.identity_token = Some(text("identitytoken").to_owned()).filter(|token| !token.is_empty());
        Some(login)
    }
}

/// The logins in the secrets that match a repository (`docker.io/library/nginx`), the most specific key first.
pub fn logins<'a>(secrets: impl IntoIterator<Item = &'a Secret>, repository: &str) -> Vec<Login> {
    let mut found: Vec<(String, Login)> = Vec::new();
    for secret in secrets {
        for (key, entry) in entries(secret) {
            let key = normalised(&key);
            if !matches(&key, repository) {
                continue;
            }
            if let Some(mut login) = Login::of_entry(&entry) {
                login.secret = Some(PullSecret {
                    namespace: secret.metadata.namespace.clone().unwrap_or_default(),
                    name: secret.metadata.name.clone().unwrap_or_default(),
                    uid: secret.metadata.uid.clone().unwrap_or_default(),
                    fingerprint: login.fingerprint(),
                });
                found.push((key, login));
            }
        }
    }
    // A stable sort keeps secrets with the same key in the pod's order.
    found.sort_by(|(a, _), (b, _)| b.cmp(a));
    found.into_iter().map(|(_, login)| login).collect()
}

/// `kubernetes.io/dockerconfigjson` or the older `kubernetes.io/dockercfg`.
fn entries(secret: &Secret) -> Map {
    let data = |key: &str| secret.data.as_ref().and_then(|data| data.get(key));
    let auths = match (data(".dockerconfigjson"), data(".dockercfg")) {
        (Some(json), _) => {
            serde_json::from_slice(&json.0).ok().and_then(|mut file: Value| file.get_mut("auths").map(Value::take))
        }
        (None, Some(json)) => serde_json::from_slice(&json.0).ok(),
        (None, None) => None,
    };
    match auths {
        Some(Value::Object(all)) => all,
        _ => Map::new(),
    }
}

/// Normalises a key: `https://index.docker.io/v1/` becomes `docker.io`. The scheme and the API version do not matter,
/// and Docker Hub has several names.
fn normalised(key: &str) -> String {
    let bare = key.trim_start_matches("https://").trim_start_matches("http://");
    let (host, path) = bare.split_once('/').unwrap_or((bare, ""));
    let path = format!("/{path}");
    let path = ["/v1/", "/v2/"].iter().find_map(|version| path.strip_prefix(version)).unwrap_or(&path[1..]);
    let host = match host {
        "index.docker.io" | "registry-1.docker.io" => "docker.io",
        host => host,
    };
    if path.is_empty() { host.to_owned() } else { format!("{host}/{path}") }
}

/// Whether a key such as `*.example.com:5000/team` matches `a.example.com:5000/team/app`. A `*` stands for any part of
/// one label.
fn matches(key: &str, repository: &str) -> bool {
    let (key_host, key_path) = key.split_once('/').unwrap_or((key, ""));
    let (host, path) = repository.split_once('/').unwrap_or((repository, ""));
    let port = |host: &str| host.split_once(':').map(|(_, port)| port.to_owned());
    let labels = |host: &str| -> Vec<String> {
        host.split(':').next().unwrap_or_default().split('.').map(str::to_owned).collect()
    };
    let (patterns, names) = (labels(key_host), labels(host));
    port(key_host) == port(host)
        && path.starts_with(key_path)
        && patterns.len() == names.len()
        && patterns.iter().zip(&names).all(|(pattern, name)| label_matches(pattern, name))
}

fn label_matches(pattern: &str, label: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == label };
    let Some(mut label) = label.strip_prefix(start) else { return false };
    let mut parts: Vec<&str> = rest.split('*').collect();
    let end = parts.pop().unwrap_or_default();
    for part in parts {
        let Some(at) = label.find(part) else { return false };
        label = &label[at + part.len()..];
    }
    label.ends_with(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    fn secret(name: &str, auths: Value) -> Secret {
        let text = json!({"auths": auths}).to_string();
        let mut secret = Secret::default();
        secret.metadata.name = Some(name.into());
        secret.data = Some([(".dockerconfigjson".to_owned(), k8s_openapi::ByteString(text.into_bytes()))].into());
        secret
    }

    fn user(name: &str) -> Value {
        json!({"username": name, "password": "p"})
    }

    fn users(secrets: &[Secret], repository: &str) -> String {
        logins(secrets, repository).iter().map(|l| l.username.clone()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn matching_logins_are_tried_with_the_longest_key_first() {
        let secrets = [
            secret("a", json!({"r.test": user("host"), "r.test/team": user("team"), "r.test:5000": user("port")})),
            secret("b", json!({"https://r.test/v2/": user("again"), "other.test": user("other")})),
        ];
        assert_eq!(users(&secrets, "r.test/team/app"), "team host again");
        assert_eq!(users(&secrets, "r.test/app"), "host again");
        assert_eq!(users(&secrets, "r.test:5000/team/app"), "port");
        assert_eq!(users(&secrets, "elsewhere.test/app"), "");
    }

    #[test]
    fn all_names_of_docker_hub_match_its_images() {
        for key in [
            "https://index.docker.io/v1/",
            "index.docker.io",
            "docker.io",
            "registry-1.docker.io",
            "https://docker.io/v2/",
        ] {
            assert_eq!(users(&[secret("a", json!({key: user("me")}))], "docker.io/library/nginx"), "me", "{key}");
        }
        assert_eq!(users(&[secret("a", json!({"docker.io/team": user("me")}))], "docker.io/library/nginx"), "");
    }

    #[test]
    fn a_star_stands_for_a_part_of_one_label() {
        let has = |key: &str, repository: &str| matches(&normalised(key), repository);
        assert!(
            has("*.example.com", "eu.example.com/a")
                && has("*.dkr.ecr.*.amazonaws.com", "1.dkr.ecr.eu.amazonaws.com/a")
        );
        assert!(
            has("eu-*-r*.example.com", "eu-west-r1.example.com/a")
                && has("*.example.com:5000/t", "a.example.com:5000/t/x")
        );
        for (key, repository) in [
            ("*.example.com", "example.com/a"),
            ("*.example.com", "a.b.example.com/a"),
            ("*.example.com", "a.example.com:5000/a"),
            ("eu-*-r.example.com", "eu-r.example.com/a"),
            ("a*a.example.com", "a.example.com/a"),
        ] {
            assert!(!has(key, repository), "{key} {repository}");
        }
    }

    #[test]
    fn entries_are_read_in_all_their_forms() {
        let read = |entry: Value| Login::of_entry(&entry).map(|l| (l.username, l.password, l.identity_token));
        let both = |user: &str, password: &str| Some((user.to_owned(), password.to_owned(), None));
        assert_eq!(read(json!({"auth": "dXNlcjpwYTpzcw=="})), both("user", "pa:ss"));
        assert_eq!(read(json!({"auth": "dXNlcjpwYTpzcw"})), both("user", "pa:ss"), "without padding");
        assert_eq!(read(json!({"auth": "dXNlcjpwYTpzcw==", "username": "x", "password": "y"})), both("user", "pa:ss"));
        assert_eq!(read(json!({"username": "x", "password": "y"})), both("x", "y"));
        let token = read(json!({"auth": "PHRva2VuPjo=", "identitytoken": "abc"})).unwrap();
        assert_eq!(token, ("<token>".into(), String::new(), Some("abc".into())));
        assert_eq!(read(json!({"auth": "no base64!"})), None);
    }

    #[test]
    fn the_older_type_of_secret_is_read() {
        let mut secret = Secret::default();
        let text = json!({"r.test": user("old")}).to_string();
        secret.data = Some([(".dockercfg".to_owned(), k8s_openapi::ByteString(text.into_bytes()))].into());
        assert_eq!(users(&[secret], "r.test/a"), "old");
    }
}
