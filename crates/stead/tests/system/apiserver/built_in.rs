//! Requests for the built-in kinds: the smallest object of each (`objects.txt`), that object with each field of the
//! peer's schema set or empty, and patches of all types that remove each stored field.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::answers::{Comparison, file};
use super::sides::Call;

/// These have hundreds of fields, and are varied only where they first occur.
const LARGE: [&str; 7] =
    [".PodSpec", ".Container", ".Probe", ".ObjectMeta", ".JobSpec", ".JSONSchemaProps", ".ResourceClaimSpec"];

struct Generator {
    definitions: Value,
    varied: BTreeSet<String>,
}

/// A value that differs from another in one place.
struct Variant {
    change: String,
    value: Value,
}

pub fn compare(both: &mut Comparison) {
    let document = both.kubernetes.send(&Call::get("/openapi/v2")).json();
    let mut generator = Generator { definitions: document["definitions"].clone(), varied: BTreeSet::new() };
    let mut lacking: BTreeSet<&String> = document["paths"].as_object().unwrap().keys().collect();
    lacking.retain(|path| {
        !path.contains("{name}") && ["post", "get"].iter().all(|verb| document["paths"][path][verb].is_object())
    });
    for line in file("objects.txt").lines() {
        let (plural, text) = line.split_once(' ').unwrap();
        let pattern = lacking
            .iter()
            .copied()
            .find(|path| path.replace("namespaces/{namespace}/", "").ends_with(&format!("/{plural}")));
        let pattern = pattern.unwrap_or_else(|| panic!("the peer has no {plural}"));
        lacking.remove(pattern);
        let operation = &document["paths"][pattern]["post"];
        let path = pattern.replace("{namespace}", "default");
        let names = &operation["x-kubernetes-group-version-kind"];
        let [group, version, kind] = ["group", "version", "kind"].map(|field| names[field].as_str().unwrap());
        if std::env::var("STEAD_KIND").is_ok_and(|chosen| chosen != kind) {
            continue;
        }
        let mut object: Value = serde_json::from_str(text).unwrap();
        object["apiVersion"] = json!(format!("{group}/{version}").trim_start_matches('/'));
        object["kind"] = json!(kind);
        let name = object["metadata"]["name"].as_str().unwrap_or("one").to_owned();
        object["metadata"]["name"] = json!(name);
        let dry_run = format!("{path}?dryRun=All");
        assert_eq!(both.kubernetes.send(&Call::post(&dry_run, &object)).json()["kind"], kind, "{line}");
        if both.compare(&format!("{kind} smallest"), &Call::post(&dry_run, &object)).is_none() {
            continue;
        }
        for Variant { change, value } in generator.variants(&operation["responses"]["200"]["schema"], &object) {
            both.compare(&format!("{kind} with {change}"), &Call::post(&dry_run, &value));
        }
        if let Some(stored) = both.compare(&format!("{kind} stored"), &Call::post(&path, &object)) {
            compare_patches(both, kind, &format!("{path}/{name}"), &stored);
        }
    }
    assert!(lacking.is_empty(), "objects.txt lacks {lacking:#?}");
}

pub fn compare_patches(both: &mut Comparison, subject: &str, path: &str, stored: &Value) {
    for Variant { change, mut value } in removals(stored) {
        for kind in ["merge-patch+json", "strategic-merge-patch+json"] {
            both.compare(&format!("{subject} {kind} {change}=null"), &Call::patch(path, kind, &value));
        }
        let operations = json!([{"op": "replace", "path": change, "value": null}]);
        both.compare(
            &format!("{subject} json-patch {change}=null"),
            &Call::patch(path, "json-patch+json", &operations),
        );
        value["apiVersion"] = stored["apiVersion"].clone();
        value["kind"] = stored["kind"].clone();
        both.compare(&format!("{subject} apply {change}=null"), &Call::patch(path, "apply-patch+yaml", &value));
    }
}

/// For each field outside of lists, the merge patch that removes it.
fn removals(value: &Value) -> Vec<Variant> {
    let mut all = Vec::new();
    for (name, member) in value.as_object().into_iter().flatten() {
        if !["apiVersion", "kind", "metadata", "status"].contains(&name.as_str()) && !name.contains('/') {
            all.push(Variant { change: format!("/{name}"), value: json!({name: null}) });
            for inner in removals(member) {
                all.push(Variant { change: format!("/{name}{}", inner.change), value: json!({name: inner.value}) });
            }
        }
    }
    all
}

impl Generator {
    fn resolve<'a>(&'a self, schema: &'a Value) -> (&'a str, &'a Value) {
        match schema["$ref"].as_str().and_then(|reference| reference.rsplit('/').next()) {
            Some(name) => (name, &self.definitions[name]),
            None => ("", schema),
        }
    }

    /// The first value is the one that is most likely valid.
    fn samples(&self, schema: &Value) -> Vec<Value> {
        let (name, schema) = self.resolve(schema);
        let samples = match schema["type"].as_str().unwrap_or_default() {
            _ if name.ends_with(".Quantity") => json!(["1000m", "0", "-1"]),
            _ if name.ends_with(".IntOrString") => json!([1, 0, "10%"]),
            _ if name.ends_with(".MicroTime") => json!(["2020-01-02T03:04:05.000006Z"]),
            _ if name.ends_with(".Time") => json!(["2020-01-02T04:04:05.5+01:00"]),
            "string" if schema["format"] == "byte" => json!(["YQ==", ""]),
            "string" if schema["enum"].is_array() => {
                json!(Vec::from_iter(schema["enum"].as_array().unwrap().iter().take(6).chain([&json!("")])))
            }
            "string" => json!(["a", ""]),
            "integer" | "number" => json!([1, 0, -1]),
            "boolean" => json!([true, false]),
            "array" => json!([[self.samples(&schema["items"])[0]], []]),
            _ => {
                let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
                json!([Value::from_iter(
                    required.map(|name| (name, self.samples(&schema["properties"][name]).remove(0)))
                )])
            }
        };
        samples.as_array().unwrap().clone()
    }

    fn variants(&mut self, schema: &Value, known: &Value) -> Vec<Variant> {
        let mut samples = self.samples(schema);
        let base = if known.is_null() { samples[0].clone() } else { known.clone() };
        if known.is_object() {
            samples.clear();
        }
        let mut all: Vec<Variant> =
            samples.into_iter().map(|value| Variant { change: format!("={value}"), value }).collect();
        let (name, schema) = self.resolve(schema);
        let schema = schema.clone();
        if name.ends_with(".EphemeralContainer")
            || LARGE.iter().any(|end| name.ends_with(end)) && !self.varied.insert(name.into())
        {
            return all;
        }
        let mut members = schema["properties"].as_object().cloned().unwrap_or_default();
        members.retain(|name, _| !["status", "managedFields"].contains(&name.as_str()));
        if schema["additionalProperties"].is_object() {
            members.insert("cpu".into(), schema["additionalProperties"].clone());
        }
        for (name, member) in &members {
            for inner in self.variants(member, &base[name]) {
                let mut value = base.clone();
                value[name] = inner.value;
                all.push(Variant { change: format!("/{name}{}", inner.change), value });
            }
        }
        if schema["type"] == "array" {
            for inner in self.variants(&schema["items"], &base[0]) {
                all.push(Variant { change: format!("/0{}", inner.change), value: json!([inner.value]) });
            }
        }
        all
    }
}
