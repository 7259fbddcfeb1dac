//! Requests for custom resources: a schema from a seed, and objects that mostly fit it.

use serde_json::{Value, json};

use super::answers::Comparison;
use super::sides::Call;
use crate::data_model::model::Dice;

const OBJECTS: usize = 30;
const DEPTH: u64 = 3;

pub fn compare(both: &mut Comparison, seed: u64) {
    let dice = &mut Dice(seed);
    let schema = object_schema(dice, DEPTH);
    let group = format!("seed{seed}.example.com");
    let version = json!({"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": schema}}}});
    let definition = json!({"metadata": {"name": format!("things.{group}")},
        "spec": {"group": group, "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"}, "versions": [version]}});
    println!("seed {seed}: {schema}");
    both.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition);
    let path = format!("/apis/{group}/v1/things");
    both.wait(&Call::get(&path), |answer| answer.code == 200);
    let mut is_patched = false;
    for index in 0..OBJECTS {
        let spec = value_for(dice, &schema);
        let subject = format!("seed {seed} {spec}");
        let object = json!({"apiVersion": format!("{group}/v1"), "kind": "Thing", "metadata": {"name": format!("n{index}")}, "spec": spec});
        both.compare(
            &format!("{subject} strict"),
            &Call::post(&format!("{path}?dryRun=All&fieldValidation=Strict"), &object),
        );
        if let Some(stored) = both.compare(&subject, &Call::post(&path, &object))
            && !std::mem::replace(&mut is_patched, true)
        {
            super::built_in::compare_patches(both, &subject, &format!("{path}/n{index}"), &stored);
        }
    }
}

fn object_schema(dice: &mut Dice, depth: u64) -> Value {
    json!({"type": "object", "properties": {"a": schema(dice, depth - 1), "b": schema(dice, depth - 1), "c": schema(dice, 0)}})
}

fn schema(dice: &mut Dice, depth: u64) -> Value {
    let mut own = match dice.below(6) + if depth > 0 { 5 } else { 0 } {
        0 => json!({"type": "string", "default": "fallback"}),
        1 => json!({"type": "integer", "minimum": 1}),
        2 => json!({"type": "number"}),
        3 => json!({"x-kubernetes-int-or-string": true}),
        4 => json!({"type": "object"}),
        5 => json!({"x-kubernetes-preserve-unknown-fields": true}),
        6 | 7 => json!({"type": "array", "items": schema(dice, depth - 1)}),
        8 => json!({"type": "object", "additionalProperties": schema(dice, depth - 1)}),
        _ => object_schema(dice, depth),
    };
    if dice.below(4) == 0 {
        own["nullable"] = json!(true);
    }
    if (own["type"] == "object" || own["type"] == "array") && dice.below(3) == 0 {
        own["x-kubernetes-preserve-unknown-fields"] = json!(true);
    }
    if own["type"] == "object" && dice.below(4) == 0 {
        own["default"] = json!({});
    }
    own
}

fn value_for(dice: &mut Dice, schema: &Value) -> Value {
    let odd = [json!(null), json!(null), json!(0), json!("text"), json!([null]), json!({"free": {"deep": null}})];
    match schema["type"].as_str().filter(|_| dice.below(10) > 0) {
        Some("string") => json!(""),
        Some("integer") => dice.pick(&[json!(7), json!(7.0), json!(i64::MAX)]).unwrap(),
        Some("number") => dice.pick(&[json!(2), json!(2.0), json!(0.25)]).unwrap(),
        Some("array") => (0..dice.below(3)).map(|_| value_for(dice, &schema["items"])).collect(),
        Some("object") => {
            let mut object = json!({});
            for name in ["a", "b", "c", "unknown"] {
                if dice.below(2) == 0 {
                    object[name] =
                        value_for(dice, schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]));
                }
            }
            object
        }
        _ => dice.pick(&odd).unwrap(),
    }
}
