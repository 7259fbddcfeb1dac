//! Turns the requests of this process into calls of another API server, and its answers into their results.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use stead_api::request::PatchType;
use stead_api::{Resource, Status, Verb};
use stead_json::Value;

pub const ANSWER_BYTES_MAX: usize = 8 << 20;

/// # Errors
/// A verb that no part of this process uses.
pub fn encode(verb: Verb, body: &Value) -> Result<(Method, HeaderMap, Bytes), Status> {
    let (method, content_type) = match verb {
        Verb::Get => (Method::GET, "application/json"),
        Verb::Create => (Method::POST, "application/json"),
        Verb::Update => (Method::PUT, "application/json"),
        Verb::Delete => (Method::DELETE, "application/json"),
        Verb::Patch(PatchType::Merge) => (Method::PATCH, "application/merge-patch+json"),
        Verb::Patch(PatchType::Strategic) => (Method::PATCH, "application/strategic-merge-patch+json"),
        _ => return Err(Status::method_not_allowed()),
    };
    let headers = [(CONTENT_TYPE, content_type), (USER_AGENT, "kubelet/stead")];
    let headers = headers.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect();
    Ok((method, headers, if body.is_null() { Bytes::new() } else { body.to_string().into() }))
}

/// # Errors
/// The Status in an answer that is no success.
pub fn outcome(code: StatusCode, body: Bytes) -> Result<Bytes, Status> {
    if code.is_success() {
        return Ok(body);
    }
    let status: Value = serde_json::from_slice(&body).unwrap_or_default();
    let reason = status["reason"].as_str().unwrap_or_default().to_owned();
    Err(Status::new(code.as_u16(), reason, status["message"].as_str().unwrap_or(code.as_str())))
}

pub fn path_of(resource: &Resource) -> String {
    let Resource { group, version, namespace, plural, name, subresource, .. } = resource;
    let parts = [
        if group.is_empty() { "api" } else { "apis" },
        group,
        version,
        if namespace.is_empty() { "" } else { "namespaces" },
        namespace,
        plural,
        name,
        subresource,
    ];
    parts.into_iter().filter(|part| !part.is_empty()).flat_map(|part| ["/", part]).collect()
}
