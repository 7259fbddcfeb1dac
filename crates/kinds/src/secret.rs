//! Secret.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use stead_api::Errors;
use stead_api::object::Fields;
use stead_json::Value;

use crate::columns::{self, AGE_COLUMN, NAME_COLUMN};
use crate::configmap::{check_frozen, check_key, check_size, count};
use crate::defaulting::{object_or_new, put, set_text};
use crate::kind::kind_names;
use crate::validation::{Path, text};
use crate::{Behavior, Column, Hooks, Kind};

pub const SECRET: Kind = Kind {
    immutable: &["type"],
    fields: Fields { selectable: &["type"], indexed: &[], labels_indexed: false, ..Fields::NONE },
    columns: SECRET_COLUMNS,
    hooks: Hooks::of::<Secret>(),
    ..Kind::plain("secrets", "", "v1", kind_names!("Secret", "secret", "secrets"), "io.k8s.api.core.v1.Secret")
};

const SECRET_COLUMNS: &[Column] = &[
    NAME_COLUMN,
    columns::path("Type", "type", "What kind of secret it is."),
    columns::integer("Data", count, "How many keys it has."),
    AGE_COLUMN,
];

const SERVICE_ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";

impl Behavior for Secret {
    fn default(new: &mut Value) {
        set_text(new, "type", "Opaque");
    }

    /// Moves `stringData` to `data`.
    fn prepare(new: &mut Value, _old: Option<&Value>) {
        let Some(plain) = new.get("stringData").and_then(Value::as_object).cloned() else {
            put(new, "stringData", None);
            return;
        };
        put(new, "stringData", None);
        if plain.is_empty() {
            return;
        }
        let Some(data) = object_or_new(new, "data") else { return };
        for (key, value) in plain {
            let encoded = stead_json::to_value(ByteString(value.as_str().unwrap_or("").as_bytes().to_vec()));
            put(data, &key, encoded.ok());
        }
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        let mut bytes = 0;
        for (key, value) in self.data.iter().flatten() {
            check_key(Path::root("data"), key, errors);
            bytes += value.0.len();
        }
        check_size(Path::root("data"), bytes, errors);
        check_type(self, errors);
        let Some(old) = old.filter(|old| old.immutable == Some(true)) else { return };
        check_frozen(self.immutable, [("data", old.data != self.data)], errors);
    }
}

/// Validates the keys that the type of the Secret requires.
fn check_type(secret: &Secret, errors: &mut Errors) {
    let keys: BTreeSet<&str> = secret.data.iter().flatten().map(|(key, _)| key.as_str()).collect();
    let at = Path::root("data");
    let require = |key: &str, errors: &mut Errors| {
        if !keys.contains(key) {
            at.key(key).required(errors, "");
        }
    };
    match text(&secret.type_) {
        "kubernetes.io/service-account-token" => {
            let annotations = secret.metadata.annotations.as_ref();
            if annotations.and_then(|found| found.get(SERVICE_ACCOUNT_NAME)).is_none_or(String::is_empty) {
                let at = Path::root("metadata");
                at.child("annotations").key(SERVICE_ACCOUNT_NAME).required(errors, "");
            }
        }
        "kubernetes.io/dockercfg" => check_json(secret, ".dockercfg", errors),
        "kubernetes.io/dockerconfigjson" => check_json(secret, ".dockerconfigjson", errors),
        "kubernetes.io/basic-auth" if !keys.contains("username") && !keys.contains("password") => {
            require("username", errors);
            require("password", errors);
        }
        "kubernetes.io/ssh-auth" => match secret.data.as_ref().and_then(|data| data.get("ssh-privatekey")) {
            Some(key) if !key.0.is_empty() => {}
            _ => at.key("ssh-privatekey").required(errors, ""),
        },
        "kubernetes.io/tls" => {
            require("tls.crt", errors);
            require("tls.key", errors);
        }
        _ => {}
    }
}

fn check_json(secret: &Secret, key: &str, errors: &mut Errors) {
    let at = Path::root("data");
    match secret.data.as_ref().and_then(|data| data.get(key)) {
        None => at.key(key).required(errors, ""),
        Some(bytes) => {
            if let Err(error) = serde_json::from_slice::<BTreeMap<String, Value>>(&bytes.0) {
                at.key(key).invalid(errors, "<secret contents redacted>", error.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    fn secret(body: Value) -> (Value, Vec<String>) {
        let mut value = json!({"metadata": {"name": "s", "namespace": "n", "resourceVersion": "1"}});
        for (key, entry) in body.as_object().expect("a map") {
            value[key] = entry.clone();
        }
        (SECRET.hooks.default)(&mut value);
        (SECRET.hooks.prepare)(&mut value, None);
        let errors = SECRET.check(&value, None).expect("decodes").errors;
        (value, errors.0.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn string_data_is_moved_to_data() {
        let (value, errors) = secret(json!({"stringData": {"a": "x"}, "data": {"b": "eQ=="}}));
        assert_eq!((value["data"].clone(), errors), (json!({"b": "eQ==", "a": "eA=="}), Vec::new()));
        assert_eq!((value.get("stringData"), &value["type"]), (None, &json!("Opaque")));
    }

    #[test]
    fn secret_types_require_keys() {
        assert_eq!(
            secret(json!({"type": "kubernetes.io/tls", "stringData": {"tls.crt": ""}})).1,
            ["data[tls.key]: Required value"]
        );
        assert_eq!(
            secret(json!({"type": "kubernetes.io/service-account-token"})).1,
            ["metadata.annotations[kubernetes.io/service-account.name]: Required value"]
        );
        let wrong =
            secret(json!({"type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": "no"}})).1;
        assert!(wrong[0].starts_with("data[.dockerconfigjson]: Invalid value: \"<secret contents redacted>\""));
    }
}
