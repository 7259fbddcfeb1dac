//! Renders the schemas of the group `stead.local` as tables.

use anyhow::{Context, Result};
use serde_json::Value;

const INTRODUCTION: &str = "\
# Kinds

Stead adds these kinds to Kubernetes, all with `apiVersion: stead.local/v1`. You write `spec`, and Stead writes `status`.
An immutable field cannot be changed after the object is created. The pages on [storage](storage.md#back-up-a-set),
[repositories](repositories.md), [drills](drills.md) and [moves](moves.md) have examples.
";

/// Describes the fields that have no description in their schema, by the end of their path.
const MEANINGS: &[(&str, &str)] = &[
    ("secretRef.namespace", "The namespace of the Secret."),
    ("secretRef.name", "The name of the Secret."),
    (".keep", "How many of the newest backups stay."),
    (".keepDaily", "For how many days the last backup of each stays."),
    (".keepWeekly", "For how many weeks the last backup of each stays."),
    (".keepMonthly", "For how many months the last backup of each stays."),
    ("spec.namespace", "The namespace of the claim."),
    ("spec.claim", "The name of the claim."),
    ("drill.backup", "The backup that is tried."),
    ("drill.namespace", "The temporary namespace."),
    (".conditions", "The conditions, for `kubectl wait`."),
    (".message", "The details, in words."),
    (".startTime", "When it began."),
    (".endTime", "When it ended."),
    (".lastScheduleTime", "When the schedule was last due."),
    (".lastSuccessfulTime", "The time of the last complete backup of the cluster."),
    (".lastOpenTime", "When the repository was last opened."),
    (".lastCheckTime", "When it was last checked."),
    (".checks", "How many checks have run."),
    (".observedGeneration", "The generation of the spec that this status describes."),
    (".openError", "Why the repository cannot be opened."),
    (".backupError", "Why the last backup of the cluster has failed."),
    (".pruneError", "Why the last pruning has failed."),
    (".progress", "How far the current task has got."),
    (".done", "The bytes so far."),
    (".total", "The bytes in all."),
    (".copiedBytes", "The bytes that are copied so far."),
    (".totalBytes", "The bytes to copy in all."),
    (".from", "The node that the volumes leave."),
    (".to", "The node that gets them."),
    (".volumes", "The PersistentVolumes that move."),
    (".hasStoppedPods", "Whether the move has stopped the pods."),
];

pub fn page() -> Result<String> {
    let mut page = INTRODUCTION.to_owned();
    for (definition, schema) in crate::backups::definitions() {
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
        let fallback = MEANINGS.iter().find(|(end, _)| path.ends_with(end)).map(|(_, meaning)| *meaning);
        let description = schema["description"].as_str().or(fallback);
        let description = description.with_context(|| format!("{path} has no description"))?;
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
