//! Generates `schema/backups.*` from the types. Only tests compile this, so no user's build waits for schemars.

use std::io::{Read, Write};
use std::path::Path;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema};
use serde_json::{Value, json};

use super::{BackupRepository, SetBackup, SetRestore, VolumeMove};

/// Adds a validation rule in CEL.
pub fn rule(rule: &'static str, message: &'static str) -> impl FnMut(&mut Schema) {
    move |schema| {
        let rules = schema.ensure_object().entry("x-kubernetes-validations").or_insert(json!([]));
        rules.as_array_mut().expect("a list").push(json!({"rule": rule, "message": message}));
    }
}

pub fn immutable(schema: &mut Schema) {
    rule("self == oldSelf", "field is immutable")(schema);
}

#[derive(Clone, Copy, PartialEq)]
enum Enums {
    Closed,
    /// A status accepts any text, because a later release may add a phase.
    Open,
}

pub fn of<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let mut root = settings.into_generator().subschema_for::<T>().to_value();
    let properties = &mut root["properties"];
    make_structural(&mut properties["spec"], Enums::Closed);
    make_structural(&mut properties["status"], Enums::Open);
    for (name, of) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        properties[name] = json!({"type": of});
    }
    root.sort_all_objects();
    root
}

/// Turns JSON Schema into the subset that a CustomResourceDefinition allows.
fn make_structural(schema: &mut Value, enums: Enums) {
    if *schema == true {
        *schema = json!({});
    }
    let keywords = schema.as_object_mut().expect("a schema");
    // The controllers apply the defaults, and a format would refuse values that are stored already.
    keywords.remove("default");
    keywords.remove("format");
    if let Some(Value::String(text)) = keywords.get_mut("description") {
        *text = text.replace('\n', " ");
    }
    let mut choices = items(keywords.remove("enum"));
    for variant in items(keywords.remove("oneOf")) {
        choices.extend(items(variant.get("enum").cloned()));
        choices.extend(variant.get("const").cloned());
        keywords.insert("type".into(), json!("string"));
    }
    choices.retain(|choice| !choice.is_null());
    if enums == Enums::Closed && !choices.is_empty() {
        keywords.insert("enum".into(), choices.into());
    }
    assert!(!keywords.contains_key("anyOf"), "an optional enum cannot have doc comments on its variants");
    match schema["type"].clone() {
        // The second type of an `Option` is null. The API server drops such fields.
        Value::Array(types) => schema["type"] = types[0].clone(),
        Value::Null => {
            schema["type"] = json!("object");
            schema["x-kubernetes-preserve-unknown-fields"] = json!(true);
        }
        _ => {}
    }
    for (name, field) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        assert!(field["description"].is_string(), "the field {name} needs a doc comment");
        make_structural(field, enums);
    }
    if let Some(item) = schema.get_mut("items") {
        make_structural(item, enums);
    }
}

fn items(list: Option<Value>) -> Vec<Value> {
    if let Some(Value::Array(items)) = list { items } else { Vec::new() }
}

/// The two files, in the form that `shipped.rs` reads.
#[derive(Default, PartialEq)]
struct Files {
    definitions: String,
    schemas: String,
}

impl Files {
    fn add<T: JsonSchema>(&mut self, plural: &str, scope: &str, columns: &[(&str, &str)]) {
        let kind = T::schema_name();
        let mut printed = Vec::new();
        for (name, path) in columns {
            printed.push(json!({"name": name, "type": "string", "jsonPath": path}));
        }
        printed.push(json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}));
        let names =
            json!({"kind": kind, "listKind": format!("{kind}List"), "plural": plural, "singular": kind.to_lowercase()});
        let version = json!({"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
            "additionalPrinterColumns": printed});
        let spec = json!({"group": "stead.local", "scope": scope, "names": names, "versions": [version]});
        self.definitions += &format!("{}\n", json!({"spec": spec}));
        self.schemas += &format!("{plural}\t{}\n", of::<T>());
    }

    fn generate() -> Files {
        let state = ("State", ".status.phase");
        let message = ("Message", ".status.message");
        let mut files = Files::default();
        files.add::<SetBackup>(
            "setbackups",
            "Namespaced",
            &[("StatefulSet", ".spec.statefulSet"), state, ("Size", ".status.size"), ("Schedule", ".spec.schedule")],
        );
        files.add::<SetRestore>("setrestores", "Namespaced", &[("Backup", ".spec.backup"), state, message]);
        files.add::<BackupRepository>("backuprepositories", "Cluster", &[("URL", ".spec.url"), state, message]);
        files.add::<VolumeMove>(
            "volumemoves",
            "Cluster",
            &[
                ("Namespace", ".spec.namespace"),
                ("Claim", ".spec.claim"),
                ("From", ".status.from"),
                ("To", ".status.to"),
                state,
                message,
            ],
        );
        files
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn the_committed_schemas_are_those_of_the_types() -> std::io::Result<()> {
        let definitions = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../schema/backups.txt");
        let schemas = definitions.with_extension("gz");
        let mut committed = Files { definitions: fs::read_to_string(&definitions)?, schemas: String::new() };
        flate2::read::GzDecoder::new(File::open(&schemas)?).read_to_string(&mut committed.schemas)?;
        let generated = Files::generate();
        if generated != committed {
            assert!(std::env::var_os("UPDATE_EXPECT").is_some(), "stale schemas: run this test with UPDATE_EXPECT=1");
            fs::write(definitions, generated.definitions)?;
            let mut file = flate2::GzBuilder::new().mtime(0).write(File::create(schemas)?, flate2::Compression::best());
            file.write_all(generated.schemas.as_bytes())?;
            file.finish()?;
        }
        Ok(())
    }
}
