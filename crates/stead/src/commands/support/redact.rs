//! Keeps credentials out of a support archive.
//!
//! Of objects, only the strings in listed fields are kept, so a field that nobody has thought of is removed. Free text
//! loses what looks like a credential, the output of probes and hooks, and the values of Secrets and variables.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use serde_json::Value;
use stead_client::encoded;
use stead_maintenance::cluster::{items, text};

const REMOVED: &str = "[removed]";
/// Shorter values occur in any text.
const SECRET_BYTES_MIN: usize = 4;
/// The same for arguments, and for variables whose names do not suggest a credential.
const VALUE_BYTES_MIN: usize = 8;
const SENSITIVE: &str = "pass|pwd|secret|token|key|credential|auth";

/// The fields whose strings are kept, and the endings of further ones.
const KEPT: &str = "accessModes address addresses addressType apiGroup apiVersion architecture backup bootID claim \
    component containerID controller driver effect fieldPath finalizers finishedAt fsType holderIdentity host \
    hostname image imageID ip ipFamilies key kind maxSurge maxUnavailable medium minAvailable mountPath name \
    namespace node operatingSystem operator osImage phase policyTypes port protocol provisioner qosClass reason \
    reportingComponent reportingInstance schedule scheme sessionAffinity sizeLimit startedAt state statefulSet \
    status subdomain targetPort topologyKey type uid values whenDeleted whenScaled whenUnsatisfiable";
const KEPT_ENDINGS: [&str; 11] =
    ["Name", "Time", "Timestamp", "Policy", "Mode", "IP", "IPs", "CIDR", "CIDRs", "Version", "Revision"];
const QUANTITIES: [&str; 7] = ["allocatable", "allocatedResources", "capacity", "hard", "limits", "requests", "used"];
const LABELS: [&str; 4] = ["labels", "matchLabels", "nodeSelector", "selector"];
/// Maps whose keys users choose, so that a key says nothing about its value.
const FREE_MAPS: [&str; 3] = ["options", "parameters", "volumeAttributes"];
/// Below `stead.local/`.
const KEPT_ANNOTATIONS: &str = "address depends-on directory directory-error drbd endpoint fence follow-pod \
    grow-up-to keep-volumes last-backup lost-volume paused replicas replication replication-details server site-address \
    accepted-at archive-directories data-start emptied first-mount made-anew may-start-empty seen-files \
    identity network roll-call site-range tunnel volume-copies wireguard wireguard-error";

pub struct Redactor {
    /// The values to remove, by their first bytes.
    known: BTreeMap<[u8; SECRET_BYTES_MIN], BTreeSet<String>>,
    /// The first group of each is removed.
    patterns: Vec<Regex>,
}

impl Redactor {
    pub fn new() -> Result<Redactor> {
        let value = r#"\\"[^"\n]*"|"(?:\\.|[^"\n])*"|'[^'\n]*'|\S+"#;
        let mut patterns = Vec::new();
        for pattern in [
            r"(?s)(-----BEGIN .*?(?:-----END [A-Z0-9 ]*-----|\z))",
            r"://(\S*)@",
            // The path of a webhook is its password.
            r#"://[^\s/?"]+[/?]([^\s"]+)"#,
            r"(eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_.-]+)",
            r"(?-u:\b)([a-z0-9]{6}\.[a-z0-9]{16})(?-u:\b)",
            r"(?i:bearer|basic) (\S{8,})",
            &format!(r#"(?i:{SENSITIVE})[A-Za-z_-]*(?:=|\\?": ?)({value})"#),
            &format!(r"(?i:password:|token:|--[a-z-]*(?:password|secret|token)) ({value})"),
        ] {
            patterns.push(Regex::new(pattern)?);
        }
        Ok(Redactor { known: BTreeMap::new(), patterns })
    }

    fn learn(&mut self, value: &str, bytes_min: usize) {
        for line in value.lines().map(str::trim) {
            if line.len() < bytes_min || ["true", "false"].contains(&line) {
                continue;
            }
            let in_json = Value::from(line).to_string();
            for form in [line, &in_json[1..in_json.len() - 1], &encoded(line)] {
                if let Some(first) = form.as_bytes().first_chunk() {
                    self.known.entry(*first).or_default().insert(form.into());
                }
            }
        }
    }

    pub fn learn_secret(&mut self, secret: &Value) {
        for (key, encoded) in secret["data"].as_object().into_iter().flatten() {
            if key == "namespace" && secret["type"] == "kubernetes.io/service-account-token" {
                continue;
            }
            self.learn(text(encoded), VALUE_BYTES_MIN);
            if let Ok(Ok(plain)) = STANDARD.decode(text(encoded)).map(String::from_utf8) {
                self.learn(&plain, SECRET_BYTES_MIN);
            }
        }
    }

    /// Learns the variables and arguments of all containers in an object.
    pub fn learn_object(&mut self, value: &Value) {
        for variable in items(&value["env"]) {
            let bytes_min = if is_sensitive(text(&variable["name"])) { SECRET_BYTES_MIN } else { VALUE_BYTES_MIN };
            self.learn(text(&variable["value"]), bytes_min);
        }
        for argument in items(&value["command"]).iter().skip(1).chain(items(&value["args"])) {
            self.learn(text(argument), VALUE_BYTES_MIN);
        }
        for part in items(value).iter().chain(value.as_object().into_iter().flat_map(|fields| fields.values())) {
            if part.is_object() || part.is_array() {
                self.learn_object(part);
            }
        }
    }

    /// Everything is searched in the original text, because the removal of one match could hide another.
    fn without_credentials(&self, text: &str) -> String {
        let mut found = Vec::new();
        for pattern in &self.patterns {
            found.extend(pattern.captures_iter(text).filter_map(|groups| groups.get(1)).map(|group| group.range()));
        }
        for (place, first) in text.as_bytes().windows(SECRET_BYTES_MIN).enumerate() {
            let Some(values) = self.known.get(first) else { continue };
            for value in values {
                if text.as_bytes()[place..].starts_with(value.as_bytes()) {
                    found.push(place..place + value.len());
                }
            }
        }
        found.sort_by_key(|range| range.start);
        let mut clean = String::new();
        let mut done = 0;
        for range in found {
            if range.start >= done {
                clean.push_str(&text[done..range.start]);
                clean.push_str(REMOVED);
            }
            done = done.max(range.end);
        }
        clean + &text[done..]
    }

    fn without_output(&self, message: &str) -> String {
        match stead_client::routes::problems::before_output(message) {
            Some(start) => format!("{start} {REMOVED}"),
            None => message.into(),
        }
    }

    fn message(&self, message: &str) -> String {
        self.without_credentials(&self.without_output(message))
    }

    pub fn log(&self, log: &str) -> String {
        let lines: String = log.lines().map(|line| self.without_output(line) + "\n").collect();
        self.without_credentials(&lines)
    }

    /// Treats all strings as free text.
    pub fn strings(&self, value: &mut Value) {
        match value {
            Value::String(string) => *string = self.message(string),
            Value::Array(all) => all.iter_mut().for_each(|one| self.strings(one)),
            Value::Object(fields) => {
                for (name, field) in fields {
                    if is_sensitive(name) && name != "key" { remove_strings(field) } else { self.strings(field) }
                }
            }
            _ => {}
        }
    }

    pub fn object(&self, object: &mut Value) {
        self.field("", object);
    }

    fn field(&self, name: &str, value: &mut Value) {
        match value {
            Value::Object(_) if QUANTITIES.contains(&name) => {}
            Value::Object(_) if LABELS.contains(&name) => self.strings(value),
            Value::Object(_) if FREE_MAPS.contains(&name) => remove_strings(value),
            Value::Object(annotations) if name == "annotations" => {
                for (key, annotation) in annotations {
                    match key.strip_prefix("stead.local/") {
                        Some(own) if has_word(KEPT_ANNOTATIONS, own) => self.strings(annotation),
                        _ => remove_strings(annotation),
                    }
                }
            }
            Value::Object(fields) => {
                fields.shift_remove("managedFields");
                let is_of_hook =
                    fields.get("type").is_some_and(|kind| text(kind).starts_with(stead_kinds::pod::hook::PREFIX));
                for (key, field) in fields {
                    // A container writes its termination message itself.
                    if (is_of_hook || name == "terminated") && key == "message" {
                        remove_strings(field)
                    } else {
                        self.field(key, field)
                    }
                }
            }
            Value::Array(all) => all.iter_mut().for_each(|one| self.field(name, one)),
            _ if name == "message" || name == "url" || name.ends_with("Error") => self.strings(value),
            _ if has_word(KEPT, name) || KEPT_ENDINGS.iter().any(|ending| name.ends_with(ending)) => {}
            _ => remove_strings(value),
        }
    }
}

fn has_word(words: &str, word: &str) -> bool {
    words.split(' ').any(|one| one == word)
}

fn is_sensitive(name: &str) -> bool {
    let name = name.to_lowercase();
    SENSITIVE.split('|').any(|word| name.contains(word))
}

fn remove_strings(value: &mut Value) {
    match value {
        Value::String(string) => *string = REMOVED.into(),
        Value::Array(all) => all.iter_mut().for_each(remove_strings),
        Value::Object(fields) => fields.values_mut().for_each(remove_strings),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_keeps_only_listed_fields() {
        let mut object = json!({
            "metadata": {"name": "db-0", "labels": {"app": "shop", "token": "XX"}, "annotations": {
                "kubectl.kubernetes.io/last-applied-configuration": "XX", "name": "XX", "stead.local/before-snapshot": "XX"}},
            "parameters": {"key": "XX"},
            "spec": {"unheardOf": "XX", "mountOptions": ["XX"], "containers": [{"image": "postgres:17", "args": ["XX"],
                "env": [{"name": "A", "value": "XX"}], "resources": {"limits": {"memory": "1Gi"}},
                "livenessProbe": {"httpGet": {"path": "/XX", "httpHeaders": [{"value": "XX"}]}}}]},
            "status": {"conditions": [{"type": "hook.stead.local/check", "message": "XX"}], "terminated": {"reason": "OOMKilled", "message": "XX"}, "message": "Liveness probe failed: a\nXX"}});
        Redactor::new().unwrap().object(&mut object);
        let text = object.to_string();
        assert!(!text.contains("XX"), "{text}");
        for kept in ["db-0", "shop", "postgres:17", "1Gi", "OOMKilled", "probe failed"] {
            assert!(text.contains(kept), "{kept} in {text}");
        }
    }

    #[test]
    fn a_log_loses_known_values_and_what_looks_like_a_credential() {
        let mut redactor = Redactor::new().unwrap();
        // The last three must not hide the patterns that they are part of.
        for value in ["a\"b xx", "äbcd", "cdxx", "password", "https", "-----BEGIN PRIVATE KEY-----"] {
            redactor.learn_secret(&json!({"data": {"k": STANDARD.encode(value)}}));
        }
        redactor.learn_object(
            &json!({"containers": [{"env": [{"name": "DB_PASS", "value": "xx12"}], "args": ["-pxx345678"]}]}),
        );
        for line in [
            r#"a"b xx, a\"b xx, a%22b%20xx, äbcdxx, xx12, -pxx345678"#,
            r#"token=a"b xx"#,
            "-----BEGIN PRIVATE KEY-----\nxx\n-----END PRIVATE KEY-----",
            "http://anna:x@x/xx@proxy:3128 https://ntfy.example/xx https://host?xx",
            "Bearer xx345678 eyJhbGciOiJSUzI1.xx.xx abcdef.0123456789abcdxx",
            r#"--shared-secret=xx --token xx password='a xx' {"apiKey": "a xx"} {\"token\":\"a xx\"}"#,
            "before-snapshot failed in pod db-0: xx",
        ] {
            let clean = redactor.log(line);
            assert!(!clean.contains("xx"), "{clean}");
        }
        assert_eq!(redactor.log("it listens on http://10.0.0.1:6443\n"), "it listens on http://10.0.0.1:6443\n");
    }
}
