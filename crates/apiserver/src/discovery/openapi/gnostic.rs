//! The Swagger 2.0 document in protobuf: the form in which kubectl asks for `/openapi/v2`.
//!
//! Rule's source: `openapiv2/OpenAPIv2.proto` of gnostic, whose numbers stand here.

use stead_api::protobuf::Writer;
use stead_json::Value;

use super::message::{Member, MemberType, members, named, texts};

/// The document.
pub(super) fn encode(document: &Value) -> Vec<u8> {
    let mut writer = Writer::default();
    members(&mut writer, document, DOCUMENT, 16);
    writer.bytes
}

const DOCUMENT: &[Member] = &[
    ("swagger", 1, MemberType::Text),
    ("info", 2, MemberType::One(|writer, value| members(writer, value, INFO, 7))),
    ("paths", 8, MemberType::One(|writer, value| named(writer, 2, value, path_item))),
    ("definitions", 9, MemberType::One(schemas)),
    ("security", 12, MemberType::Many(|writer, value| named(writer, 1, value, texts))),
    ("securityDefinitions", 13, MemberType::One(|writer, value| named(writer, 1, value, security))),
];

const INFO: &[Member] =
    &[("title", 1, MemberType::Text), ("version", 2, MemberType::Text), ("description", 3, MemberType::Text)];

const PATH_ITEM: &[Member] = &[
    ("get", 2, MemberType::One(operation)),
    ("put", 3, MemberType::One(operation)),
    ("post", 4, MemberType::One(operation)),
    ("delete", 5, MemberType::One(operation)),
    ("options", 6, MemberType::One(operation)),
    ("head", 7, MemberType::One(operation)),
    ("patch", 8, MemberType::One(operation)),
    ("parameters", 9, MemberType::Many(parameter)),
];

const OPERATION: &[Member] = &[
    ("tags", 1, MemberType::Texts),
    ("summary", 2, MemberType::Text),
    ("description", 3, MemberType::Text),
    ("operationId", 5, MemberType::Text),
    ("produces", 6, MemberType::Texts),
    ("consumes", 7, MemberType::Texts),
    ("parameters", 8, MemberType::Many(parameter)),
    ("responses", 9, MemberType::One(|writer, value| named(writer, 1, value, response_value))),
    ("schemes", 10, MemberType::Texts),
    ("deprecated", 11, MemberType::Flag),
];

const BODY_PARAMETER: &[Member] = &[
    ("description", 1, MemberType::Text),
    ("name", 2, MemberType::Text),
    ("in", 3, MemberType::Text),
    ("required", 4, MemberType::Flag),
    ("schema", 5, MemberType::One(schema)),
];

const QUERY_PARAMETER: &[Member] = &[
    ("required", 1, MemberType::Flag),
    ("in", 2, MemberType::Text),
    ("description", 3, MemberType::Text),
    ("name", 4, MemberType::Text),
    ("type", 6, MemberType::Text),
    ("format", 7, MemberType::Text),
    ("uniqueItems", 20, MemberType::Flag),
];

/// Of headers and paths.
const OTHER_PARAMETER: &[Member] = &[
    ("required", 1, MemberType::Flag),
    ("in", 2, MemberType::Text),
    ("description", 3, MemberType::Text),
    ("name", 4, MemberType::Text),
    ("type", 5, MemberType::Text),
    ("format", 6, MemberType::Text),
    ("uniqueItems", 19, MemberType::Flag),
];

const RESPONSE: &[Member] = &[
    ("description", 1, MemberType::Text),
    // A schema, not a file.
    ("schema", 2, MemberType::One(|writer, value| writer.nested(1, |writer| schema(writer, value)))),
];

const SCHEMA: &[Member] = &[
    ("$ref", 1, MemberType::Text),
    ("format", 2, MemberType::Text),
    ("title", 3, MemberType::Text),
    ("description", 4, MemberType::Text),
    ("default", 5, MemberType::Any),
    ("multipleOf", 6, MemberType::Number),
    ("maximum", 7, MemberType::Number),
    ("exclusiveMaximum", 8, MemberType::Flag),
    ("minimum", 9, MemberType::Number),
    ("exclusiveMinimum", 10, MemberType::Flag),
    ("maxLength", 11, MemberType::Whole),
    ("minLength", 12, MemberType::Whole),
    ("pattern", 13, MemberType::Text),
    ("maxItems", 14, MemberType::Whole),
    ("minItems", 15, MemberType::Whole),
    ("uniqueItems", 16, MemberType::Flag),
    ("maxProperties", 17, MemberType::Whole),
    ("minProperties", 18, MemberType::Whole),
    ("required", 19, MemberType::Texts),
    ("enum", 20, MemberType::Anys),
    ("additionalProperties", 21, MemberType::One(additional)),
    ("type", 22, MemberType::One(texts)),
    ("items", 23, MemberType::One(|writer, value| writer.nested(1, |writer| schema(writer, value)))),
    ("allOf", 24, MemberType::Many(schema)),
    ("properties", 25, MemberType::One(schemas)),
    ("discriminator", 26, MemberType::Text),
    ("readOnly", 27, MemberType::Flag),
    ("example", 30, MemberType::Any),
];

const API_KEY: &[Member] = &[
    ("type", 1, MemberType::Text),
    ("name", 2, MemberType::Text),
    ("in", 3, MemberType::Text),
    ("description", 4, MemberType::Text),
];

fn path_item(writer: &mut Writer, value: &Value) {
    members(writer, value, PATH_ITEM, 10);
}

fn operation(writer: &mut Writer, value: &Value) {
    members(writer, value, OPERATION, 13);
}

fn parameter(writer: &mut Writer, value: &Value) {
    writer.nested(1, |writer| match value["in"].as_str() {
        Some("body") => writer.nested(1, |writer| members(writer, value, BODY_PARAMETER, 6)),
        Some("query") => {
            writer.nested(2, |writer| writer.nested(3, |writer| members(writer, value, QUERY_PARAMETER, 23)));
        }
        Some(place) => {
            let number = if place == "header" { 1 } else { 4 };
            writer.nested(2, |writer| writer.nested(number, |writer| members(writer, value, OTHER_PARAMETER, 22)));
        }
        None => {}
    });
}

fn response_value(writer: &mut Writer, value: &Value) {
    writer.nested(1, |writer| members(writer, value, RESPONSE, 5));
}

fn schema(writer: &mut Writer, value: &Value) {
    members(writer, value, SCHEMA, 31);
}

fn schemas(writer: &mut Writer, value: &Value) {
    named(writer, 1, value, schema);
}

/// A schema or a bool.
fn additional(writer: &mut Writer, value: &Value) {
    match value {
        Value::Bool(allows) => writer.number(2, u64::from(*allows)),
        value => writer.nested(1, |writer| schema(writer, value)),
    }
}

/// The only kind that is declared: an API key.
fn security(writer: &mut Writer, value: &Value) {
    writer.nested(2, |writer| members(writer, value, API_KEY, 5));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::openapi::message::at;
    use stead_json::json;

    #[test]
    fn every_part_stands_under_its_number() {
        let document = json!({"swagger": "2.0", "info": {"title": "T", "version": "1"},
            "paths": {"/a/{name}": {"parameters": [{"name": "name", "in": "path", "type": "string", "required": true}],
                "patch": {"operationId": "patchA", "consumes": ["x/y"], "x-kubernetes-action": "patch",
                    "parameters": [{"in": "body", "name": "body", "schema": {"$ref": "#/definitions/A"}},
                        {"in": "query", "name": "dryRun", "type": "string"}],
                    "responses": {"200": {"description": "OK", "schema": {"$ref": "#/definitions/A"}}}}}},
            "definitions": {"A": {"type": "object", "required": ["k"], "properties": {"k": {"type": "array",
                "items": {"type": "string"}}, "m": {"additionalProperties": {"type": "integer"}}}}},
            "securityDefinitions": {"B": {"type": "apiKey", "in": "header", "name": "authorization"}},
            "security": [{"B": []}]});
        let bytes = encode(&document);
        let text = |path: &[u32]| at(&bytes, path).map(|found| String::from_utf8_lossy(found).into_owned());
        for (path, expected) in [
            (&[1][..], "2.0"),
            (&[2, 1], "T"),
            (&[8, 2, 1], "/a/{name}"),
            (&[8, 2, 2, 9, 1, 2, 4, 4], "name"),
            (&[8, 2, 2, 8, 5], "patchA"),
            (&[8, 2, 2, 8, 7], "x/y"),
            (&[8, 2, 2, 8, 8, 1, 1, 5, 1], "#/definitions/A"),
            (&[8, 2, 2, 8, 9, 1, 1], "200"),
            (&[8, 2, 2, 8, 9, 1, 2, 1, 2, 1, 1], "#/definitions/A"),
            (&[8, 2, 2, 8, 13, 1], "x-kubernetes-action"),
            (&[8, 2, 2, 8, 13, 2, 2], "\"patch\""),
            (&[9, 1, 1], "A"),
            (&[9, 1, 2, 22, 1], "object"),
            (&[9, 1, 2, 19], "k"),
            (&[9, 1, 2, 25, 1, 2, 23, 1, 22, 1], "string"),
            (&[12, 1, 1], "B"),
            (&[13, 1, 2, 2, 2], "authorization"),
        ] {
            assert_eq!(text(path).as_deref(), Some(expected), "{path:?}");
        }
    }
}
