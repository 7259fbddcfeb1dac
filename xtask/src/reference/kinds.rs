//! Renders the schemas of the group `stead.local` as tables.

use anyhow::{Context, Result};
use serde_json::Value;

const INTRODUCTION: &str = "\
# Kinds

Stead adds these kinds to Kubernetes, all with `apiVersion: stead.local/v1`. You write `spec`, and Stead writes `status`.
An immutable field cannot be changed after the object is created. The pages on [storage](storage.md#back-up-a-set),
[repositories](repositories.md), [drills](drills.md) and [moves](moves.md) have examples.
";

pub fn page() -> Result<String> {
    let mut page = INTRODUCTION.to_owned();
    for (definition, schema) in crate::shipped::committed("backups")? {
        let kind = text(&definition["spec"]["names"]["kind"]);
        let scope = if definition["spec"]["scope"] == "Cluster" { "the whole cluster" } else { "a namespace" };
        page += &format!("\n## {kind}\n\n{} A {kind} belongs to {scope}.\n", text(&schema["description"]));
        let spec = fields("spec", &schema["properties"]["spec"])?;
        page += "\n| field | values | default | meaning |\n|---|---|---|---|\n";
        for Field { path, values, default, meaning } in spec {
            page += &format!("| `{path}` | {values} | {default} | {meaning} |\n");
        }
        let rules = rules("spec", &schema["properties"]["spec"]);
        if !rules.is_empty() {
            page += &format!("\nThe server also checks these rules:\n\n{rules}");
        }
        page += "\n| field | values | meaning |\n|---|---|---|\n";
        for Field { path, values, meaning, .. } in fields("status", &schema["properties"]["status"])? {
            page += &format!("| `{path}` | {values} | {meaning} |\n");
        }
    }
    Ok(page)
}

struct Field {
    path: String,
    values: String,
    default: String,
    meaning: String,
}

/// Sorts by name, because the order of a JSON map depends on the features with which serde_json is built.
fn properties(schema: &Value) -> Vec<(&String, &Value)> {
    let mut properties: Vec<_> = schema["properties"].as_object().into_iter().flatten().collect();
    properties.sort_by_key(|(name, _)| *name);
    properties
}

fn fields(parent: &str, object: &Value) -> Result<Vec<Field>> {
    let mut all = Vec::new();
    for (name, schema) in properties(object) {
        let path = format!("{parent}.{name}");
        let description = schema["description"].as_str().with_context(|| format!("{path} has no description"))?;
        // The controllers apply the defaults, so the schemas have them only in words.
        let default = match description.split_once("default is ") {
            Some((_, default)) => default.trim_end_matches('.'),
            None if list(&object["required"]).iter().any(|required| required == name) => "**required**",
            None if schema["type"] == "boolean" => "false",
            None if schema["type"] == "object" => "",
            None => "none",
        };
        let meaning = description.split(" The default is ").next().unwrap_or_default().to_owned();
        all.push(Field { path: path.clone(), values: values(schema), default: default.to_owned(), meaning });
        all.extend(fields(&path, schema)?);
    }
    Ok(all)
}

fn values(schema: &Value) -> String {
    let choices: Vec<String> = list(&schema["enum"]).iter().map(|choice| format!("`{}`", text(choice))).collect();
    let mut values = match text(&schema["type"]) {
        _ if !choices.is_empty() => choices.join(", "),
        "array" => format!("list of {}s", text(&schema["items"]["type"])),
        other => other.to_owned(),
    };
    for (bound, words) in [("minimum", " from"), ("maximum", " to"), ("maxItems", ", at most")] {
        if let Some(number) = schema[bound].as_i64() {
            values += &format!("{words} {number}");
        }
    }
    if list(&schema["x-kubernetes-validations"]).iter().any(|rule| rule["rule"] == "self == oldSelf") {
        values += ", immutable";
    }
    values
}

fn rules(path: &str, schema: &Value) -> String {
    let mut lines = String::new();
    if schema["type"] == "object" {
        for rule in list(&schema["x-kubernetes-validations"]) {
            lines += &format!("- `{path}`: {}.\n", text(&rule["message"]));
        }
    }
    for (name, below) in properties(schema) {
        lines += &rules(&format!("{path}.{name}"), below);
    }
    lines
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
