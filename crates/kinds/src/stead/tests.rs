//! What decodes, and what a write leaves alone.

use stead_api::schema::Schema;
use stead_api::{Errors, FieldPath};

use super::set_backup::RetainedRecord;
use super::*;
use crate::patch;

/// A valid value with every field, followed by its variants with one odd value each.
fn samples(schema: &Value) -> Vec<Value> {
    let mut all = Vec::new();
    if let Some(fields) = schema["properties"].as_object() {
        let full: Value = fields.iter().map(|(name, field)| (name.clone(), samples(field).remove(0))).collect();
        all.push(full.clone());
        for (name, field) in fields {
            for sample in samples(field) {
                let mut variant = full.clone();
                variant[name] = sample;
                all.push(variant);
            }
        }
    } else if schema["type"] == "array" {
        all.extend(samples(&schema["items"]).into_iter().map(|item| json!([item])));
    } else if schema["type"] == "integer" {
        all.extend([1, 0, -1, i64::MIN, i64::MAX].map(Value::from));
        all.extend([json!(u64::MAX), json!(30.0), json!(1e30), json!(-1e30), schema["maximum"].clone()]);
    } else if schema["type"] == "string" {
        all.extend(schema["enum"].as_array().into_iter().flatten().cloned());
        all.extend(["2026-01-01T00:00:00Z", "", "Hibernating", "2026-13-45T00:00:00Z"].map(Value::from));
    }
    let anything = [json!({}), json!({"spec": 1}), json!([]), json!(true), Value::Null];
    if schema["type"] == "boolean" {
        all.push(json!(false));
    }
    all.extend(anything);
    all
}

fn check_samples<T: schemars::JsonSchema>(read: fn(&Value) -> Result<T, Unreadable>) {
    let open_api = stead_json::to_value(schema::of::<T>()).unwrap();
    let schema = Schema::from_crd(&open_api, false).unwrap();
    let mut accepted = 0;
    for sample in samples(&open_api) {
        let mut stored = sample.clone();
        schema.apply_defaults(&mut stored);
        let mut errors = Errors::default();
        schema.validate(&stored, &FieldPath::default(), &mut errors);
        if errors.is_empty() {
            accepted += 1;
            assert_eq!(read(&sample).err(), None, "{sample}");
        }
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn whatever_the_schema_accepts_decodes() {
    check_samples(SetBackup::of_value);
    check_samples(SetRestore::of_value);
    check_samples(BackupRepository::of_value);
    check_samples(VolumeMove::of_value);
}

#[test]
fn a_rule_is_read_as_written_or_not_at_all() {
    let keep = |keep: Value| BackupSpec::of_value(&json!({"spec": {"statefulSet": "db", "keep": keep}}));
    assert_eq!(keep(json!(30.0)).unwrap().rules.keep, Some(30));
    for odd in [json!("all"), json!(-1), json!(1.5)] {
        assert!(keep(odd).unwrap_err().to_string().starts_with("its spec cannot be read: "));
    }
}

#[test]
fn a_bad_field_of_a_status_hides_no_other() {
    let object = json!({"spec": {"statefulSet": "db"}, "status": {"id": "a1", "volumes": 3}});
    assert!(SetBackup::of_value(&object).is_err());
    assert_eq!(BackupStatus::of_value(&object).id.as_deref(), Some("a1"));
}

#[test]
fn a_write_keeps_what_it_does_not_understand() {
    let mut object = json!({"status": {"phase": "Hibernating", "startTime": "soon", "later": 1, "message": "gone",
        "volumes": [{"claim": "a", "size": "1", "later": 2}], "drill": {"backup": "b", "later": 3},
        "conditions": [{"type": "Old"}, {"type": "Other", "later": 4}]}});
    let mut status = BackupStatus::of_value(&object);
    status.message = None;
    status.volumes[0].snapshot = Some("s".into());
    status.drill.seconds = Some(5);
    status.conditions.remove("Old");
    status.write_to(&mut object);
    let expected = json!({"phase": "Hibernating", "startTime": "soon", "later": 1,
        "volumes": [{"claim": "a", "size": "1", "later": 2, "snapshot": "s"}],
        "drill": {"backup": "b", "later": 3, "seconds": 5}, "conditions": [{"type": "Other", "later": 4}]});
    assert_eq!(object["status"], expected);
}

#[test]
fn the_second_write_of_a_phase_changes_nothing() {
    let show = |object: &mut Value, second: i64| {
        let mut status = BackupStatus::of_value(object);
        status.set_phase(Phase::Pending, None, Timestamp::new(second, 5).unwrap());
        status.write_to(object);
    };
    for status in samples(&stead_json::to_value(schema::of::<SetBackup>()).unwrap()["properties"]["status"]) {
        let mut object = json!({"status": status});
        show(&mut object, 1);
        let first = object.clone();
        show(&mut object, 2);
        assert_eq!(object, first);
        assert!(object["status"].get("phase").is_some(), "{object}");
    }
}

#[test]
fn a_patch_has_exactly_the_named_fields() {
    let patch = patch!(RepositoryStatus { last_open_time: Some(Timestamp::UNIX_EPOCH), open_error: None });
    assert_eq!(patch.with_job(None), json!({"lastOpenTime": "1970-01-01T00:00:00Z", "openError": null, "job": null}));
}

#[test]
fn the_record_of_an_earlier_release_opens() {
    let text = r#"{"name":"b","statefulSet":"db","ordinal":null,"status":{"volumes":[{"ordinal":2,"content":null}]}}"#;
    assert_eq!(RetainedRecord::parse(text).unwrap().status.replicas(), [2].into());
}
