//! OpenAPI: `/openapi/v3` with one document per group version, and `/openapi/v2` (ID-10, K-22).
//!
//! Documents are generated on request. Those about all kinds are kept until the kinds change; clients cache the others
//! by the hash in their URL, which depends only on the declarations. Protobuf is supported, too (`gnostic.rs`,
//! `gnostic_v3.rs`); kubectl requests v2 in protobuf.

mod custom;
mod descriptions;
mod gnostic;
mod gnostic_v3;
mod message;
mod paths;
mod schemas;

use std::sync::{OnceLock, PoisonError};

use bytes::Bytes;
use stead_api::{Request, Status, fnv1a};
use stead_json::{Map, Value, json};
use stead_kinds::{Document, Kind, Registry, SchemaRef};

use crate::codec::accept::best;
use crate::discovery::version::version;
use crate::reply::Body;
use crate::{Head, Reply};
use paths::base_path;
use schemas::Components;

/// Which of the two specifications a document is written in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    V2,
    V3,
}

const JSON: &str = "application/json";
/// The second is the old name of the third. kubectl uses it.
const V2_TYPES: &[&str] = &[
    JSON,
    "application/com.github.proto-openapi.spec.v2@v1.0+protobuf",
    "application/com.github.proto-openapi.spec.v2.v1.0+protobuf",
];
const V3_TYPES: &[&str] = &[
    JSON,
    "application/com.github.proto-openapi.spec.v3@v1.0+protobuf",
    "application/com.github.proto-openapi.spec.v3.v1.0+protobuf",
];

/// Serves a path below `/openapi`, given without it: `v3`, `v3/apis/apps/v1`, `v2`.
pub(crate) fn serve(head: &Head, request: &Request, path: &[&str]) -> Result<Reply, Status> {
    let registry = &head.registry;
    match path {
        ["v3"] if best(&request.accept, &[JSON]).is_none() => Err(Status::unknown_form(&[JSON])),
        ["v3"] => Ok(kept(registry, "index", JSON, 0, || index(registry).to_bytes())),
        ["v3", "api", version] => group_version(registry, request, "", version),
        ["v3", "apis", group, version] => group_version(registry, request, group, version),
        ["v2"] => v2_with(head, request, &[]),
        _ => Err(Status::no_such_path()),
    }
}

/// `/openapi/v2` with the documents of extension servers, of which only the extensions' own paths are used.
pub(crate) fn v2_with(head: &Head, request: &Request, others: &[(String, &Value)]) -> Result<Reply, Status> {
    let is_json = best(&request.accept, V2_TYPES).ok_or_else(|| Status::unknown_form(V2_TYPES))? == JSON;
    let media_type = if is_json { JSON } else { V2_TYPES[V2_TYPES.len() - 1] };
    let inputs = others.iter().fold(0, |hash, (path, other)| fnv1a(format!("{hash}{path}{other}").as_bytes()));
    let name = if others.is_empty() { "v2" } else { "v2 with extensions" };
    Ok(kept(&head.registry, name, media_type, inputs, || {
        let document = merged(v2(&head.registry), others);
        if is_json { document.to_bytes() } else { gnostic::encode(&document) }
    }))
}

fn kept(registry: &Registry, name: &str, media_type: &'static str, inputs: u64, make: impl Fn() -> Vec<u8>) -> Reply {
    let name = format!("{name} {media_type}");
    let documents = || registry.documents.lock().unwrap_or_else(PoisonError::into_inner);
    let known = documents().get(&name).filter(|document| document.inputs == inputs).cloned();
    let document = known.unwrap_or_else(|| {
        let hash = format!("{:016X}", fnv1a(hash_of_all(registry).as_bytes()) ^ inputs);
        let document = Document { inputs, hash, bytes: make().into() };
        documents().insert(name, document.clone());
        document
    });
    let etag = Some(format!("\"{}\"", document.hash));
    Reply::Body(Body { content_type: media_type.into(), etag, ..Body::json(200, Bytes::from_owner(document.bytes)) })
}

fn merged(mut all: Value, others: &[(String, &Value)]) -> Value {
    for (path, other) in others {
        for (field, is_ours) in [("paths", Some(path)), ("definitions", None)] {
            let (Some(into), Some(from)) = (all[field].as_object_mut(), other[field].as_object()) else { continue };
            for (name, value) in
                from.iter().filter(|(name, _)| is_ours.is_none_or(|own| name.starts_with(own.as_str())))
            {
                into.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
    }
    all
}

/// The media types of a document, and its protobuf encoder.
type Forms = (&'static [&'static str], fn(&Value) -> Vec<u8>);

/// A document in the requested format: JSON, or protobuf, which is the last of the types.
fn in_form(request: &Request, (types, encode): Forms, value: Value, hash: String) -> Result<Reply, Status> {
    match (best(&request.accept, types).ok_or_else(|| Status::unknown_form(types))?, types.last()) {
        (JSON, _) | (_, None) => Ok(document(value, hash)),
        (_, Some(protobuf)) => Ok(Reply::Body(Body {
            content_type: (*protobuf).into(),
            etag: Some(format!("\"{hash}\"")),
            ..Body::json(200, encode(&value))
        })),
    }
}

fn document(value: Value, hash: String) -> Reply {
    let bytes: Bytes = value.to_string().into();
    let etag = Some(format!("\"{hash}\""));
    Reply::Body(Body { etag, ..Body::json(200, bytes) })
}

fn group_version(registry: &Registry, request: &Request, group: &str, version: &str) -> Result<Reply, Status> {
    let kinds = kinds_of(registry, group, version);
    if kinds.is_empty() {
        return Err(Status::no_such_path());
    }
    in_form(request, (V3_TYPES, gnostic_v3::encode), v3(registry, &kinds), hash(registry, &kinds))
}

fn kinds_of<'a>(registry: &'a Registry, group: &str, version: &str) -> Vec<&'a Kind> {
    registry.all().filter(|kind| kind.group == group && kind.version == version).collect()
}

/// The group versions with their kinds, in order.
fn group_versions(registry: &Registry) -> Vec<(String, Vec<&Kind>)> {
    let mut names: Vec<(&str, &str)> = registry.all().map(|kind| (kind.group, kind.version)).collect();
    names.sort_unstable();
    names.dedup();
    names.into_iter().map(|(group, version)| (base_path(group, version), kinds_of(registry, group, version))).collect()
}

/// The source of the generator is part of the hash, so that clients do not keep documents of an older version.
static PRINTER: &[&str] = &[
    env!("CARGO_PKG_VERSION"),
    include_str!("openapi.rs"),
    include_str!("openapi/gnostic.rs"),
    include_str!("openapi/gnostic_v3.rs"),
    include_str!("openapi/message.rs"),
    include_str!("openapi/paths.rs"),
    include_str!("openapi/schemas.rs"),
];

/// A hash of everything that all documents depend on: generator, schemas and descriptions.
fn seed() -> u64 {
    static SEED: OnceLock<u64> = OnceLock::new();
    *SEED.get_or_init(|| {
        let parts = PRINTER.iter().map(|text| fnv1a(text.as_bytes()));
        let facts = [stead_api::schema::facts().as_bytes(), descriptions::PACKED].into_iter();
        let facts = facts.chain(stead_kinds::shipped::SCHEMAS).map(fnv1a);
        let all: Vec<u8> = parts.chain(facts).flat_map(u64::to_be_bytes).collect();
        fnv1a(&all)
    })
}

/// A hash that changes whenever the document does: with the program, the kinds or a custom schema.
fn hash(registry: &Registry, kinds: &[&Kind]) -> String {
    let mut text = seed().to_string();
    for kind in kinds {
        text.push_str(&format!("|{}/{}/{}", kind.group, kind.version, kind.kind));
        for subresource in kind.subresources {
            text.push_str(&format!("+{subresource:?}"));
        }
        // Shipped schemas are in the seed.
        if kind.schema == SchemaRef::Custom && !registry.is_shipped(kind) {
            text.extend(registry.custom_schema(kind).map(|schema| schema.to_string()));
        }
    }
    format!("{:016X}", fnv1a(text.as_bytes()))
}

fn hash_of_all(registry: &Registry) -> String {
    let all: Vec<&Kind> = registry.all().collect();
    hash(registry, &all)
}

fn index(registry: &Registry) -> Value {
    let entry = |(path, kinds): (String, Vec<&Kind>)| {
        let url = format!("/openapi/v3/{path}?hash={}", hash(registry, &kinds));
        (path, json!({"serverRelativeURL": url}))
    };
    let paths: Map = group_versions(registry).into_iter().map(entry).collect();
    json!({"paths": paths})
}

fn info() -> Value {
    json!({"title": "Kubernetes", "version": version()["gitVersion"]})
}

fn v3(registry: &Registry, kinds: &[&Kind]) -> Value {
    let mut components = Components::new(registry, Dialect::V3);
    let paths = paths::of_kinds(kinds, &mut components);
    let schemas = components.finish();
    let token = json!({"type": "apiKey", "name": "authorization", "in": "header", "description": "Bearer Token authentication"});
    json!({"openapi": "3.0.0", "info": info(), "paths": paths,
        "components": {"schemas": schemas, "securitySchemes": {"BearerToken": token}}})
}

fn v2(registry: &Registry) -> Value {
    let mut components = Components::new(registry, Dialect::V2);
    let kinds: Vec<&Kind> = registry.all().filter(|kind| kind.removed.is_none()).collect();
    let paths = paths::of_kinds(&kinds, &mut components);
    let token = json!({"type": "apiKey", "name": "authorization", "in": "header", "description": "Bearer Token authentication"});
    json!({"swagger": "2.0", "info": info(), "paths": paths, "definitions": components.finish(),
        "securityDefinitions": {"BearerToken": token}, "security": [{"BearerToken": []}]})
}

#[cfg(test)]
mod tests;
