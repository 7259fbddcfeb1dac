//! The OpenAPI 3 documents in protobuf, for clients that read gnostic's models.
//!
//! Rule's source: `openapiv3/OpenAPIv3.proto` of gnostic, whose numbers stand here.

use stead_api::protobuf::Writer;
use stead_json::Value;

use super::message::{Member, MemberType, members, named};

/// The document.
pub(super) fn encode(document: &Value) -> Vec<u8> {
    let mut writer = Writer::default();
    members(&mut writer, document, DOCUMENT, 9);
    writer.bytes
}

const DOCUMENT: &[Member] = &[
    ("openapi", 1, MemberType::Text),
    ("info", 2, MemberType::One(|writer, value| members(writer, value, INFO, 7))),
    (
        "paths",
        4,
        MemberType::One(|writer, value| named(writer, 1, value, |writer, one| members(writer, one, PATH_ITEM, 14))),
    ),
    ("components", 5, MemberType::One(|writer, value| members(writer, value, COMPONENTS, 10))),
];

const INFO: &[Member] =
    &[("title", 1, MemberType::Text), ("description", 2, MemberType::Text), ("version", 6, MemberType::Text)];

const COMPONENTS: &[Member] = &[
    ("schemas", 1, MemberType::One(|writer, value| named(writer, 1, value, schema))),
    ("securitySchemes", 7, MemberType::One(|writer, value| named(writer, 1, value, security))),
];

const PATH_ITEM: &[Member] = &[
    ("summary", 2, MemberType::Text),
    ("description", 3, MemberType::Text),
    ("get", 4, MemberType::One(operation)),
    ("put", 5, MemberType::One(operation)),
    ("post", 6, MemberType::One(operation)),
    ("delete", 7, MemberType::One(operation)),
    ("options", 8, MemberType::One(operation)),
    ("head", 9, MemberType::One(operation)),
    ("patch", 10, MemberType::One(operation)),
    ("parameters", 13, MemberType::Many(parameter)),
];

const OPERATION: &[Member] = &[
    ("tags", 1, MemberType::Texts),
    ("summary", 2, MemberType::Text),
    ("description", 3, MemberType::Text),
    ("operationId", 5, MemberType::Text),
    ("parameters", 6, MemberType::Many(parameter)),
    (
        "requestBody",
        7,
        MemberType::One(|writer, value| writer.nested(1, |writer| members(writer, value, REQUEST_BODY, 4))),
    ),
    ("responses", 8, MemberType::One(responses)),
    ("deprecated", 10, MemberType::Flag),
];

const PARAMETER: &[Member] = &[
    ("name", 1, MemberType::Text),
    ("in", 2, MemberType::Text),
    ("description", 3, MemberType::Text),
    ("required", 4, MemberType::Flag),
    ("schema", 10, MemberType::One(schema)),
];

const REQUEST_BODY: &[Member] = &[
    ("description", 1, MemberType::Text),
    ("content", 2, MemberType::One(content)),
    ("required", 3, MemberType::Flag),
];

const RESPONSE: &[Member] = &[("description", 1, MemberType::Text), ("content", 3, MemberType::One(content))];

const MEDIA_TYPE: &[Member] = &[("schema", 1, MemberType::One(schema))];

const SCHEMA: &[Member] = &[
    ("nullable", 1, MemberType::Flag),
    ("readOnly", 3, MemberType::Flag),
    ("writeOnly", 4, MemberType::Flag),
    ("example", 7, MemberType::Any),
    ("deprecated", 8, MemberType::Flag),
    ("title", 9, MemberType::Text),
    ("multipleOf", 10, MemberType::Number),
    ("maximum", 11, MemberType::Number),
    ("exclusiveMaximum", 12, MemberType::Flag),
    ("minimum", 13, MemberType::Number),
    ("exclusiveMinimum", 14, MemberType::Flag),
    ("maxLength", 15, MemberType::Whole),
    ("minLength", 16, MemberType::Whole),
    ("pattern", 17, MemberType::Text),
    ("maxItems", 18, MemberType::Whole),
    ("minItems", 19, MemberType::Whole),
    ("uniqueItems", 20, MemberType::Flag),
    ("maxProperties", 21, MemberType::Whole),
    ("minProperties", 22, MemberType::Whole),
    ("required", 23, MemberType::Texts),
    ("enum", 24, MemberType::Anys),
    ("type", 25, MemberType::Text),
    ("allOf", 26, MemberType::Many(schema)),
    ("oneOf", 27, MemberType::Many(schema)),
    ("anyOf", 28, MemberType::Many(schema)),
    ("not", 29, MemberType::One(|writer, value| members(writer, value, SCHEMA, 36))),
    ("items", 30, MemberType::One(|writer, value| writer.nested(1, |writer| schema(writer, value)))),
    ("properties", 31, MemberType::One(|writer, value| named(writer, 1, value, schema))),
    ("additionalProperties", 32, MemberType::One(additional)),
    ("default", 33, MemberType::One(default)),
    ("description", 34, MemberType::Text),
    ("format", 35, MemberType::Text),
];

const REFERENCE: &[Member] = &[("$ref", 1, MemberType::Text), ("description", 3, MemberType::Text)];

const SECURITY: &[Member] = &[
    ("type", 1, MemberType::Text),
    ("description", 2, MemberType::Text),
    ("name", 3, MemberType::Text),
    ("in", 4, MemberType::Text),
];

fn operation(writer: &mut Writer, value: &Value) {
    members(writer, value, OPERATION, 13);
}

fn parameter(writer: &mut Writer, value: &Value) {
    writer.nested(1, |writer| members(writer, value, PARAMETER, 14));
}

fn content(writer: &mut Writer, value: &Value) {
    named(writer, 1, value, |writer, one| members(writer, one, MEDIA_TYPE, 5));
}

fn responses(writer: &mut Writer, value: &Value) {
    named(writer, 2, value, |writer, one| writer.nested(1, |writer| members(writer, one, RESPONSE, 5)));
}

/// A schema, or a reference to one.
fn schema(writer: &mut Writer, value: &Value) {
    match value.get("$ref") {
        Some(_) => writer.nested(2, |writer| members(writer, value, REFERENCE, 4)),
        None => writer.nested(1, |writer| members(writer, value, SCHEMA, 36)),
    }
}

/// A schema or a bool.
fn additional(writer: &mut Writer, value: &Value) {
    match value {
        Value::Bool(allows) => writer.number(2, u64::from(*allows)),
        value => writer.nested(1, |writer| schema(writer, value)),
    }
}

/// Defaults that are objects or lists have no field.
fn default(writer: &mut Writer, value: &Value) {
    match value {
        Value::Number(number) => number.as_f64().into_iter().for_each(|given| writer.double(1, given)),
        Value::Bool(flag) => writer.number(2, u64::from(*flag)),
        Value::String(text) => writer.slice(3, text.as_bytes()),
        _ => {}
    }
}

fn security(writer: &mut Writer, value: &Value) {
    writer.nested(1, |writer| members(writer, value, SECURITY, 9));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::openapi::message::at;
    use stead_json::json;

    #[test]
    fn every_part_stands_under_its_number() {
        let media = json!({"application/json": {"schema": {"$ref": "#/components/schemas/A"}}});
        let document = json!({"openapi": "3.0.0", "info": {"title": "T", "version": "1"},
            "paths": {"/a/{name}": {"parameters": [{"name": "name", "in": "path", "required": true, "schema": {"type": "string"}}],
                "patch": {"operationId": "patchA", "x-kubernetes-action": "patch", "requestBody": {"content": media},
                    "parameters": [{"in": "query", "name": "dryRun", "schema": {"type": "string"}}],
                    "responses": {"200": {"description": "OK", "content": media}}}}},
            "components": {"schemas": {"A": {"type": "object", "required": ["k"], "properties": {
                    "k": {"type": "array", "items": {"type": "string"}, "default": "x"}, "m": {"additionalProperties": {"type": "integer"}}}}},
                "securitySchemes": {"B": {"type": "apiKey", "in": "header", "name": "authorization"}}}});
        let bytes = encode(&document);
        let text = |path: &[u32]| at(&bytes, path).map(|found| String::from_utf8_lossy(found).into_owned());
        for (path, expected) in [
            (&[1][..], "3.0.0"),
            (&[2, 1], "T"),
            (&[2, 6], "1"),
            (&[4, 1, 1], "/a/{name}"),
            (&[4, 1, 2, 13, 1, 1], "name"),
            (&[4, 1, 2, 13, 1, 10, 1, 25], "string"),
            (&[4, 1, 2, 10, 5], "patchA"),
            (&[4, 1, 2, 10, 13, 1], "x-kubernetes-action"),
            (&[4, 1, 2, 10, 13, 2, 2], "\"patch\""),
            (&[4, 1, 2, 10, 6, 1, 2], "query"),
            (&[4, 1, 2, 10, 7, 1, 2, 1, 1], "application/json"),
            (&[4, 1, 2, 10, 7, 1, 2, 1, 2, 1, 2, 1], "#/components/schemas/A"),
            (&[4, 1, 2, 10, 8, 2, 1], "200"),
            (&[4, 1, 2, 10, 8, 2, 2, 1, 3, 1, 2, 1, 2, 1], "#/components/schemas/A"),
            (&[5, 1, 1, 1], "A"),
            (&[5, 1, 1, 2, 1, 25], "object"),
            (&[5, 1, 1, 2, 1, 23], "k"),
            (&[5, 1, 1, 2, 1, 31, 1, 2, 1, 30, 1, 1, 25], "string"),
            (&[5, 1, 1, 2, 1, 31, 1, 2, 1, 33, 3], "x"),
            (&[5, 7, 1, 2, 1, 3], "authorization"),
        ] {
            assert_eq!(text(path).as_deref(), Some(expected), "{path:?}");
        }
    }
}
