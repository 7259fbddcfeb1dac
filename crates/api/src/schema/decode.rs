//! Strict decoding of objects, with the results and messages of Kubernetes' Go decoder.
//!
//! One pass over the JSON drops and reports unknown fields, drops nulls and the zeros that Go omits, brings
//! quantities, times and base64 to canonical form, and rejects values of a wrong type with Go's message. In
//! custom resources only `metadata` is typed here; `validate.rs` checks the rest.

use stead_json::{Map, Text, Value};

use super::{Definition, Fields, KindSchema, Rest, Schema, Shape};
use crate::{quantity, time};

/// Why a body cannot be decoded: the text after `cannot be handled as a StatefulSet: `.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct DecodeError {
    pub text: String,
    /// The message for the result of a strategic merge patch: Kubernetes decodes that from a map, not from
    /// text, with other errors.
    pub of_map: Option<String>,
}

impl DecodeError {
    fn new(text: impl Into<String>) -> DecodeError {
        DecodeError { text: text.into(), of_map: None }
    }
}

/// The maximum number of reported fields per body, as in Kubernetes.
const PROBLEMS_MAX: usize = 100;

/// The path of a value, built on the stack and printed only for messages.
struct ValuePath<'a> {
    parent: Option<&'a ValuePath<'a>>,
    step: Step<'a>,
    /// The value at this path in a version that was decoded before.
    decoded: Option<&'a Value>,
}

#[derive(Clone, Copy)]
enum Step<'a> {
    Root,
    Field(&'a str),
    /// A map key.
    Key(&'a str),
    Index(usize),
}

impl<'a> ValuePath<'a> {
    const ROOT: ValuePath<'static> = ValuePath { parent: None, step: Step::Root, decoded: None };

    fn then(&'a self, step: Step<'a>) -> ValuePath<'a> {
        let decoded = self.decoded.and_then(|value| match step {
            Step::Root => Some(value),
            Step::Field(name) | Step::Key(name) => value.get(name),
            Step::Index(index) => value.get(index),
        });
        ValuePath { parent: Some(self), step, decoded }
    }

    /// `spec.containers[0].name`; without indices and map keys for Go's type errors, which contain only field
    /// names.
    fn print(&self, with_indices: bool) -> String {
        let mut text = self.parent.map(|parent| parent.print(with_indices)).unwrap_or_default();
        match self.step {
            Step::Root => {}
            Step::Key(_) if !with_indices => {}
            Step::Field(name) | Step::Key(name) => {
                if !text.is_empty() {
                    text.push('.');
                }
                text.push_str(name);
            }
            Step::Index(index) if with_indices => text.push_str(&format!("[{index}]")),
            Step::Index(_) => {}
        }
        text
    }
}

/// The Go struct that is being decoded; None in the untyped part of a custom resource.
type Owner = Option<&'static Definition>;

struct Decoder<'d> {
    /// Paths of duplicate keys, reported if the schema has the field.
    duplicates: &'d [String],
    problems: Vec<String>,
}

impl Schema {
    /// Decodes in place. Returns an `unknown field "a.b"` message for each unknown field, which is dropped.
    pub fn decode(&self, value: &mut Value) -> Result<Vec<String>, DecodeError> {
        let mut decoder = Decoder { duplicates: &[], problems: Vec::new() };
        decoder.value(self, value, None, &ValuePath::ROOT)?;
        crate::go_json::shorten_whole_numbers(value);
        Ok(decoder.problems)
    }
}

impl KindSchema {
    /// The same for a changed copy of a stored object. In a built-in kind, skips the maps and strings that it shares
    /// with the original.
    pub fn decode_changes(&self, value: &mut Value, original: &Value) -> Result<Vec<String>, DecodeError> {
        let KindSchema::Builtin(definition) = self else { return self.decode(value) };
        let mut decoder = Decoder { duplicates: &[], problems: Vec::new() };
        let root = ValuePath { decoded: Some(original), ..ValuePath::ROOT };
        decoder.value(definition.schema(), value, Some(definition), &root)?;
        Ok(decoder.problems)
    }

    /// Decodes a whole object in place; see [`Schema::decode`] and [`Definition::decode`].
    pub fn decode(&self, value: &mut Value) -> Result<Vec<String>, DecodeError> {
        match self {
            KindSchema::Builtin(definition) => definition.decode(value),
            KindSchema::Custom(schema) => schema.decode(value),
        }
    }
}

impl Definition {
    /// As [`Schema::decode`], for a built-in kind, where every field is typed.
    pub fn decode(&'static self, value: &mut Value) -> Result<Vec<String>, DecodeError> {
        self.decode_with_duplicates(value, &[])
    }

    /// Also reports duplicate keys, in document order; a field that is both unknown and duplicate is reported
    /// only as unknown.
    pub fn decode_with_duplicates(
        &'static self,
        value: &mut Value,
        duplicates: &[String],
    ) -> Result<Vec<String>, DecodeError> {
        let mut decoder = Decoder { duplicates, problems: Vec::new() };
        decoder.value(self.schema(), value, Some(self), &ValuePath::ROOT)?;
        Ok(decoder.problems)
    }
}

impl Decoder<'_> {
    fn tell(&mut self, what: &str, place: &ValuePath) {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(format!("{what} field {:?}", place.print(true)));
        }
    }

    fn value(
        &mut self,
        schema: &Schema,
        value: &mut Value,
        owner: Owner,
        place: &ValuePath,
    ) -> Result<(), DecodeError> {
        let fits = match (&schema.shape, &mut *value) {
            (Shape::Any, _) => true,
            (Shape::Ref(definition), value) => return self.reference(definition, value, owner, place),
            (Shape::Object(fields), Value::Object(map)) => return self.object(schema, fields, map, owner, place),
            (Shape::Array(items), Value::Array(list)) => return self.array(items, list, owner, place),
            _ if owner.is_none() => true,
            (Shape::String, Value::String(_)) | (Shape::Boolean, Value::Bool(_)) => true,
            (Shape::Number, Value::Number(_)) => true,
            (Shape::Int32, Value::Number(number)) => number.as_i64().is_some_and(|n| i32::try_from(n).is_ok()),
            (Shape::Int64, Value::Number(number)) => number.as_i64().is_some(),
            (Shape::IntOrString, Value::String(_)) => true,
            (Shape::IntOrString, Value::Number(number)) => number.as_i64().is_some_and(|n| i32::try_from(n).is_ok()),
            (Shape::Bytes, Value::String(text)) => return canonical_base64(text),
            (Shape::Time, Value::String(_)) => return canonical_time(value, TimeForm::Seconds),
            (Shape::MicroTime, Value::String(_)) => return canonical_time(value, TimeForm::Micros),
            (Shape::Quantity, Value::String(_) | Value::Number(_)) => return canonical_quantity(value),
            _ => false,
        };
        if fits { Ok(()) } else { Err(wrong_type(schema, value, owner, place)) }
    }

    fn reference(
        &mut self,
        target: &'static Definition,
        value: &mut Value,
        owner: Owner,
        place: &ValuePath,
    ) -> Result<(), DecodeError> {
        match (&target.schema().shape, &*value) {
            (Shape::Object(_), Value::Object(_)) => self.value(target.schema(), value, Some(target), place),
            // Go names the struct that contains the field, not the field's own type.
            (Shape::Object(_), _) => Err(wrong_type(&Schema::of(Shape::Ref(target)), value, owner, place)),
            _ => self.value(target.schema(), value, owner.or(Some(target)), place),
        }
    }

    fn object(
        &mut self,
        schema: &Schema,
        fields: &Fields,
        map: &mut Map,
        owner: Owner,
        place: &ValuePath,
    ) -> Result<(), DecodeError> {
        if place.decoded.and_then(Value::as_object).is_some_and(|decoded| decoded.is_copy_of(map)) {
            return Ok(());
        }
        let mut result = Ok(());
        let is_map = fields.named.is_empty() && matches!(fields.rest, Rest::Map(_));
        map.retain(|name, value| {
            if result.is_err() {
                return true;
            }
            let inner = place.then(if is_map { Step::Key(name) } else { Step::Field(name) });
            if value.as_str().is_some_and(|text| !text.is_empty()) && inner.decoded == Some(value) {
                return true;
            }
            let Some(field) = fields.get(name) else {
                let keep = matches!(fields.rest, Rest::Keep);
                if !keep {
                    self.tell("unknown", &inner);
                }
                return keep;
            };
            if !self.duplicates.is_empty() && self.duplicates.contains(&inner.print(true)) {
                self.tell("duplicate", &inner);
            }
            let typed = owner.is_some() || matches!(field.shape, Shape::Ref(_));
            if value.is_null() && typed {
                if is_map {
                    *value = zero(field);
                }
                return is_map || field.keeps_null;
            }
            result = self.value(field, value, owner, &inner);
            if result.is_err() && owner.is_none() && schema.embedded && name == "metadata" && place.parent.is_some() {
                result = embedded_metadata(value, &inner);
            }
            !(typed && field.omits_zero && is_zero(field, value))
        });
        result
    }

    fn array(
        &mut self,
        items: &Schema,
        list: &mut [Value],
        owner: Owner,
        place: &ValuePath,
    ) -> Result<(), DecodeError> {
        for (index, item) in list.iter_mut().enumerate() {
            if item.is_null() && owner.is_some() {
                *item = zero(items);
            }
            self.value(items, item, owner, &place.then(Step::Index(index)))?;
        }
        Ok(())
    }
}

/// Whether Go would omit the value: `false`, `0`, `""`, an empty list or map, but not an empty struct such as
/// `emptyDir: {}`.
fn is_zero(field: &Schema, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => {
            map.is_empty() && matches!(&field.shape, Shape::Object(fields) if fields.named.is_empty())
        }
    }
}

/// The zero value that Go decodes from a null list element or map value.
fn zero(schema: &Schema) -> Value {
    match &schema.resolved().shape {
        Shape::String | Shape::Bytes => Value::from(""),
        Shape::Quantity => Value::from("0"),
        Shape::Int32 | Shape::Int64 | Shape::Number | Shape::IntOrString => Value::from(0),
        Shape::Boolean => Value::from(false),
        Shape::Object(_) => Value::Object(Map::new()),
        Shape::Array(_) => Value::Array(Vec::new()),
        Shape::Any | Shape::Time | Shape::MicroTime | Shape::Ref(_) => Value::Null,
    }
}

/// Reports a wrong type in the metadata of an embedded object by its path.
fn embedded_metadata(value: &Value, place: &ValuePath) -> Result<(), DecodeError> {
    let Some(metadata) = super::definition(super::OBJECT_META) else { return Ok(()) };
    let Err(why) = metadata.decode(&mut value.clone()) else { return Ok(()) };
    Err(DecodeError::new(format!("{}: Invalid value: {value}: {why}", place.print(true))))
}

/// `json: cannot unmarshal string into Go struct field StatefulSetSpec.spec.replicas of type int32`
fn wrong_type(schema: &Schema, value: &Value, owner: Owner, place: &ValuePath) -> DecodeError {
    let found = match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "bool".to_owned(),
        Value::Number(number) if wants_number(schema) => format!("number {number}"),
        Value::Number(_) => "number".to_owned(),
        Value::String(_) => "string".to_owned(),
        Value::Array(_) => "array".to_owned(),
        Value::Object(_) => "object".to_owned(),
    };
    let wanted = go_type(schema);
    let path = place.print(false);
    let text = match owner {
        Some(owner) if !path.is_empty() => {
            format!("json: cannot unmarshal {found} into Go struct field {}.{path} of type {wanted}", owner.type_name())
        }
        _ => format!("json: cannot unmarshal {found} into Go value of type {wanted}"),
    };
    DecodeError { text, of_map: wrong_type_of_map(schema, value) }
}

/// `cannot restore slice from string`
fn wrong_type_of_map(schema: &Schema, value: &Value) -> Option<String> {
    let found = match value {
        Value::Null => return None,
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    };
    let resolved = schema.resolved();
    let wanted = go_type(resolved);
    Some(match &resolved.shape {
        Shape::String if found == "int64" => format!("cannot convert {found} to {wanted}"),
        Shape::Int32 | Shape::Int64 if found == "float64" => format!("cannot convert {found} to {wanted}"),
        Shape::Int32 | Shape::Int64 | Shape::Number if found == "int64" => return None,
        Shape::String | Shape::Int32 | Shape::Int64 | Shape::Number | Shape::Boolean => {
            format!("unrecognized type: {wanted}")
        }
        Shape::Bytes | Shape::Array(_) => format!("cannot restore slice from {found}"),
        Shape::Object(fields) if fields.named.is_empty() => format!("cannot restore map from {found}"),
        Shape::Object(_) => format!("cannot restore struct from: {found}"),
        _ => return None,
    })
}

fn wants_number(schema: &Schema) -> bool {
    matches!(schema.resolved().shape, Shape::Int32 | Shape::Int64)
}

fn go_type(schema: &Schema) -> String {
    match &schema.shape {
        Shape::Any => "interface {}".into(),
        Shape::String | Shape::Quantity | Shape::Time | Shape::MicroTime => "string".into(),
        Shape::Bytes => "[]uint8".into(),
        Shape::IntOrString => "intstr.IntOrString".into(),
        Shape::Int32 => "int32".into(),
        Shape::Int64 => "int64".into(),
        Shape::Number => "float64".into(),
        Shape::Boolean => "bool".into(),
        Shape::Array(items) => format!("[]{}", go_type(items)),
        Shape::Object(fields) => match &fields.rest {
            Rest::Map(values) => format!("map[string]{}", go_type(values)),
            Rest::Closed | Rest::Keep => "map[string]interface {}".into(),
        },
        Shape::Ref(definition) => {
            let mut parts = definition.name.rsplit('.');
            let name = parts.next().unwrap_or_default();
            format!("{}.{name}", parts.next().unwrap_or_default())
        }
    }
}

fn canonical_quantity(value: &mut Value) -> Result<(), DecodeError> {
    let text = match &*value {
        Value::String(text) => text.trim().to_owned(),
        other => other.to_string(),
    };
    let canonical = quantity::canonical(&text).map_err(|error| DecodeError::new(error.to_string()))?;
    if value.as_str() != Some(&canonical) {
        *value = canonical.into();
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum TimeForm {
    Seconds,
    Micros,
}

/// RFC 3339 in UTC: whole seconds for Time, six digits for MicroTime.
fn canonical_time(value: &mut Value, form: TimeForm) -> Result<(), DecodeError> {
    let Value::String(text) = value else {
        return Ok(());
    };
    let refused = || {
        let (layout, first) = match form {
            TimeForm::Seconds => ("2006-01-02T15:04:05Z07:00", "2006"),
            TimeForm::Micros => ("2006-01-02T15:04:05.000000Z07:00", "2006"),
        };
        DecodeError::new(format!("parsing time {text:?} as {layout:?}: cannot parse {text:?} as {first:?}"))
    };
    let is_rfc3339 = text.len() >= 20 && text.as_bytes()[10] == b'T';
    let parsed: jiff::Timestamp = text.parse().ok().filter(|_| is_rfc3339).ok_or_else(refused)?;
    let canonical = match form {
        TimeForm::Seconds => time::rfc3339(parsed),
        TimeForm::Micros => time::rfc3339_micro(parsed),
    };
    if *text != canonical {
        *text = canonical.into();
    }
    Ok(())
}

/// Standard base64 with padding, as Go's decoder demands; line breaks are removed.
fn canonical_base64(text: &mut Text) -> Result<(), DecodeError> {
    let mut count = 0usize;
    let mut padding = 0usize;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'\r' | b'\n' => continue,
            b'=' => padding += 1,
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/' if padding == 0 => {}
            _ => return Err(DecodeError::new(format!("illegal base64 data at input byte {at}"))),
        }
        count += 1;
    }
    if !count.is_multiple_of(4) || padding > 2 {
        return Err(DecodeError::new(format!("illegal base64 data at input byte {}", text.len() - text.len() % 4)));
    }
    if count < text.len() {
        *text = text.replace(['\r', '\n'], "").into();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::definition;
    use super::*;
    use stead_json::json;

    fn decode(kind: &str, mut value: Value) -> (Value, Result<Vec<String>, String>) {
        let result = definition(kind).expect(kind).decode(&mut value).map_err(|error| error.text);
        (value, result)
    }

    const SET: &str = "io.k8s.api.apps.v1.StatefulSet";
    const POD: &str = "io.k8s.api.core.v1.Pod";

    #[test]
    fn unknown_fields_are_dropped_and_reported() {
        let body = json!({"metadata": {"name": "web"}, "spec": {"foo": 1, "template": {"spec": {"containers": [
            {"name": "a", "imagee": "x"}]}}}, "extra": {}});
        let (value, result) = decode(SET, body);
        let unknown = ["spec.foo", "spec.template.spec.containers[0].imagee", "extra"];
        assert_eq!(result, Ok(unknown.map(|path| format!("unknown field {path:?}")).to_vec()));
        assert_eq!(value["spec"], json!({"template": {"spec": {"containers": [{"name": "a"}]}}}));
        let mut body = json!({"spec": {"foo": {"a": 1}, "replicas": 1}, "metadata": {"labels": {"a": "b"}}});
        let twice = ["spec.replicas", "metadata.labels.a", "spec.foo", "spec.foo.a"].map(str::to_owned);
        let told = definition(SET).expect(SET).decode_with_duplicates(&mut body, &twice);
        let order = [
            "unknown field \"spec.foo\"",
            "duplicate field \"spec.replicas\"",
            "duplicate field \"metadata.labels.a\"",
        ];
        assert_eq!(told, Ok(order.map(str::to_owned).to_vec()), "in the text's order, and what is unknown only once");
    }

    #[test]
    fn values_become_canonical_and_nulls_are_dropped() {
        let body = json!({"metadata": {"labels": {"a": null}, "annotations": null, "finalizers": [],
            "creationTimestamp": "2024-01-02T03:04:05+01:00"},
            "spec": {"nodeSelector": {}, "volumes": [{"name": "v", "emptyDir": {}}],
            "containers": [{"name": "c", "resources": {"limits": {"cpu": 0.5, "memory": "1024Mi"}}}]}});
        let (value, result) = decode(POD, body);
        assert_eq!(result, Ok(vec![]));
        let expected = json!({"metadata": {"labels": {"a": ""}, "creationTimestamp": "2024-01-02T02:04:05Z"},
            "spec": {"volumes": [{"name": "v", "emptyDir": {}}],
            "containers": [{"name": "c", "resources": {"limits": {"cpu": "500m", "memory": "1Gi"}}}]}});
        assert_eq!(value, expected);
    }

    #[test]
    fn zeros_are_omitted_where_go_omits_them() {
        let body = json!({"spec": {"hostNetwork": false, "priorityClassName": "", "enableServiceLinks": false, "priority": 0,
            "automountServiceAccountToken": false, "terminationGracePeriodSeconds": 0, "securityContext": {},
            "containers": [{"name": "", "env": [{"name": "A", "value": ""}], "tty": false, "command": [],
                "ports": [{"containerPort": 0, "hostPort": 0}], "resources": {},
                "livenessProbe": {"initialDelaySeconds": 0, "failureThreshold": 3, "terminationGracePeriodSeconds": 0},
                "volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "", "readOnly": false}]}]}});
        let expected = json!({"spec": {"enableServiceLinks": false, "priority": 0, "automountServiceAccountToken": false,
            "terminationGracePeriodSeconds": 0, "securityContext": {},
            "containers": [{"name": "", "env": [{"name": "A"}], "ports": [{"containerPort": 0}], "resources": {},
                "livenessProbe": {"failureThreshold": 3, "terminationGracePeriodSeconds": 0},
                "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]}});
        assert_eq!(decode(POD, body), (expected, Ok(vec![])));
        let (set, _) = decode(
            SET,
            json!({"spec": {"replicas": 0, "serviceName": "", "minReadySeconds": 0},
            "status": {"replicas": 0, "readyReplicas": 0}}),
        );
        assert_eq!(set["spec"]["replicas"], 0);
        assert_eq!(set["status"], json!({"replicas": 0}));
    }

    #[test]
    fn base64_may_have_line_breaks() {
        let (secret, result) = decode("io.k8s.api.core.v1.Secret", json!({"data": {"a": "aGVs\r\nbG8=\n", "b": ""}}));
        assert_eq!((&secret["data"], result), (&json!({"a": "aGVsbG8=", "b": ""}), Ok(vec![])));
    }

    #[test]
    fn wrong_types_are_reported_with_the_messages_of_go() {
        for (kind, body, expected) in [
            (
                SET,
                json!({"spec": {"replicas": "3"}}),
                "json: cannot unmarshal string into Go struct field StatefulSetSpec.spec.replicas of type int32",
            ),
            (
                SET,
                json!({"spec": {"replicas": 3000000000u32}}),
                "json: cannot unmarshal number 3000000000 into Go struct field StatefulSetSpec.spec.replicas of type int32",
            ),
            (
                SET,
                json!({"metadata": {"labels": "x"}}),
                "json: cannot unmarshal string into Go struct field ObjectMeta.metadata.labels of type map[string]string",
            ),
            (
                SET,
                json!({"metadata": {"labels": {"a": 1}}}),
                "json: cannot unmarshal number into Go struct field ObjectMeta.metadata.labels of type string",
            ),
            (
                POD,
                json!({"spec": {"containers": [{"env": [{"value": true}]}]}}),
                "json: cannot unmarshal bool into Go struct field EnvVar.spec.containers.env.value of type string",
            ),
            (
                POD,
                json!({"spec": {"containers": {}}}),
                "json: cannot unmarshal object into Go struct field PodSpec.spec.containers of type []v1.Container",
            ),
            (POD, json!({"spec": []}), "json: cannot unmarshal array into Go struct field Pod.spec of type v1.PodSpec"),
            (
                POD,
                json!({"spec": {"containers": [{"resources": {"limits": {"cpu": "1x"}}}]}}),
                "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
            ),
            ("io.k8s.api.core.v1.Secret", json!({"data": {"a": "?"}}), "illegal base64 data at input byte 0"),
            (POD, json!(3), "json: cannot unmarshal number into Go value of type map[string]interface {}"),
        ] {
            assert_eq!(decode(kind, body).1, Err(expected.into()));
        }
    }

    #[test]
    fn errors_in_strategic_merge_results_have_their_own_messages() {
        for (body, expected) in [
            (json!({"metadata": {"labels": {"a": ["b"]}}}), "unrecognized type: string"),
            (json!({"metadata": {"labels": {"a": 1}}}), "cannot convert int64 to string"),
            (json!({"metadata": {"labels": "x"}}), "cannot restore map from string"),
            (json!({"spec": {"replicas": "3"}}), "unrecognized type: int32"),
            (json!({"spec": {"template": []}}), "cannot restore struct from: slice"),
            (json!({"spec": {"volumeClaimTemplates": {}}}), "cannot restore slice from map"),
        ] {
            let error = definition(SET).expect(SET).decode(&mut body.clone()).expect_err("it decodes");
            assert_eq!(error.of_map.as_deref(), Some(expected), "{body}");
        }
    }

    #[test]
    fn a_custom_resource_keeps_fields_that_its_schema_preserves() {
        let open_api = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
            "n": {"type": "integer"}, "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
            "map": {"type": "object", "additionalProperties": {"type": "object", "properties": {"a": {"type": "string"}}}}}}}});
        let schema = Schema::from_crd(&open_api, false).expect("a schema");
        let mut value = json!({"apiVersion": "x/v1", "kind": "X", "metadata": {"name": "a", "bad": 1},
            "spec": {"n": "wrong", "gone": 1, "free": {"any": 1}, "map": {"k": {"a": "1", "b": "2"}}}});
        let unknown = schema.decode(&mut value).expect("decodes");
        assert_eq!(
            unknown,
            ["unknown field \"metadata.bad\"", "unknown field \"spec.gone\"", "unknown field \"spec.map.k.b\""]
        );
        assert_eq!(value["spec"], json!({"n": "wrong", "free": {"any": 1}, "map": {"k": {"a": "1"}}}));
        assert!(schema.decode(&mut json!({"metadata": {"labels": 1}})).is_err());
    }
}
