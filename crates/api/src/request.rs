//! `Request`: an API request, decoded from the HTTP method, path, query and body, and independent of HTTP.
//!
//! Paths are parsed like upstream's RequestInfo: `/api/v1/…` and `/apis/{group}/{version}/…`, optionally
//! `namespaces/{ns}`, then plural, name, subresource and the rest. All others are non-resource paths.

use std::sync::Arc;

use stead_json::{Text, Value};

use crate::media_type::MediaType;
use crate::status::Status;
use crate::token::Credential;
use crate::user::User;
use crate::webhook::Replay;

/// The type of a PATCH body, from its Content-Type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    Json,
    Merge,
    Strategic,
    Apply,
}

/// The verb, as RBAC distinguishes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch(PatchType),
    Delete,
    DeleteCollection,
    /// GET or POST on a streaming subresource (exec, attach, portforward).
    Connect,
}

impl Verb {
    /// The verb's name in RBAC rules.
    pub fn name(self) -> &'static str {
        match self {
            Verb::Get => "get",
            Verb::List => "list",
            Verb::Watch => "watch",
            Verb::Create | Verb::Connect => "create",
            Verb::Update => "update",
            Verb::Patch(_) => "patch",
            Verb::Delete => "delete",
            Verb::DeleteCollection => "deletecollection",
        }
    }

    pub fn is_read(self) -> bool {
        matches!(self, Verb::Get | Verb::List | Verb::Watch)
    }
}

/// The target of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Resource(Resource),
    /// `/healthz`, `/apis`, `/openapi/v3/…`.
    Path(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resource {
    /// Empty for the core group.
    pub group: Text,
    pub version: Text,
    pub plural: Text,
    /// Empty for cluster-scoped resources and for all namespaces.
    pub namespace: Text,
    /// Empty for collections.
    pub name: Text,
    /// Empty for the main resource.
    pub subresource: Text,
    /// The path after the subresource, for proxies.
    pub subpath: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    Ignore,
    #[default]
    Warn,
    Strict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    Orphan,
    Background,
    Foreground,
}

/// The query parameters of ListOptions, GetOptions, CreateOptions, PatchOptions and DeleteOptions in one type.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    pub label_selector: String,
    pub field_selector: String,
    pub resource_version: String,
    pub resource_version_match: String,
    pub limit: Option<u64>,
    pub continue_token: String,
    pub timeout_seconds: Option<u64>,
    pub allow_bookmarks: bool,
    pub send_initial_events: Option<bool>,
    /// Selects only objects that are being deleted. The server sets this; there is no such parameter.
    pub terminating_only: bool,
    /// The server has divided the deletion of a collection into pages. One may end before its limit, so that it never
    /// reads for long.
    pub is_part: bool,
    /// A create or update also writes the body's status, unless the cluster has admission webhooks or policies. Only
    /// controllers can ask for this.
    pub with_status: bool,
    pub dry_run: bool,
    pub field_manager: String,
    pub force: bool,
    pub field_validation: FieldValidation,
    /// The negotiated response format, including `pretty`.
    pub media_type: MediaType,
    /// `includeObject` for Tables: `None`, `Metadata` (default) or `Object`.
    pub include_object: String,
    /// The `pretty` parameter; None if it is absent.
    pub pretty: Option<bool>,
    /// All parameters as sent, for subresources with options of their own (log, exec, …).
    pub all: Vec<(String, String)>,
}

impl Options {
    pub fn param(&self, name: &str) -> Option<&str> {
        self.all.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn params<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.all.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// How much detail the audit event needs about decisions. Each level includes the previous ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditDetail {
    #[default]
    Nothing,
    Decisions,
    /// Also the patches of webhooks.
    Patches,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub user: Arc<User>,
    pub verb: Verb,
    pub target: Target,
    pub options: Options,
    /// The decoded body; null if there was none. An array for JSON patches.
    pub body: Value,
    /// Unknown and duplicate fields in the body, to be handled as `options.field_validation` demands.
    pub strict_problems: Vec<String>,
    /// The Accept header, for documents with several versions (discovery, OpenAPI).
    pub accept: String,
    /// The manager's name if `fieldManager` is absent: the User-Agent up to the first slash.
    pub user_agent: Text,
    /// For a TokenReview: the credential in the token, or why it is not valid. The server process has checked
    /// the signature.
    pub reviewed: Option<Result<Arc<Credential>, String>>,
    /// Set when the request is decided again after webhook calls.
    pub replay: Option<Box<Replay>>,
    /// How much detail the audit event needs.
    pub noted: AuditDetail,
}

impl Request {
    /// A request of the control plane itself.
    pub fn of(user: Arc<User>, verb: Verb, resource: Resource, body: Value) -> Request {
        Request {
            user,
            verb,
            target: Target::Resource(resource),
            options: Options::default(),
            body,
            strict_problems: Vec::new(),
            accept: String::new(),
            user_agent: "".into(),
            reviewed: None,
            replay: None,
            noted: AuditDetail::Nothing,
        }
    }

    /// The target resource; None for non-resource paths.
    pub fn resource(&self) -> Option<&Resource> {
        match &self.target {
            Target::Resource(resource) => Some(resource),
            Target::Path(_) => None,
        }
    }

    /// The manager's name for managedFields, at most 128 bytes.
    pub fn manager(&self) -> &str {
        let name = match self.options.field_manager.as_str() {
            "" => self.user_agent.split('/').next().unwrap_or_default(),
            given => given,
        };
        let name = if name.is_empty() { "unknown" } else { name };
        if name.len() <= 128 { name } else { name.char_indices().nth(128).map_or(name, |(end, _)| &name[..end]) }
    }
}

/// Subresources with long-lived connections.
const CONNECT: &[&str] = &["exec", "attach", "portforward"];

/// Parses a path, percent-encoded as received.
pub fn target(path: &str) -> Target {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let (group, version, rest) = match parts.as_slice() {
        ["api", version, rest @ ..] if !rest.is_empty() => ("", *version, rest),
        ["apis", group, version, rest @ ..] if !rest.is_empty() => (*group, *version, rest),
        _ => return Target::Path(path.to_owned()),
    };
    // The deprecated watch prefix: /api/v1/watch/pods.
    let rest = if rest.len() > 1 && rest[0] == "watch" { &rest[1..] } else { rest };
    let mut resource = Resource { group: group.into(), version: version.into(), ..Resource::default() };
    let in_namespace = rest.len() > 2 && rest[0] == "namespaces" && !matches!(rest[2], "status" | "finalize");
    let rest = if in_namespace {
        resource.namespace = decode(rest[1]).into();
        &rest[2..]
    } else {
        rest
    };
    resource.plural = decode(rest[0]).into();
    resource.name = rest.get(1).map(|part| decode(part)).unwrap_or_default().into();
    resource.subresource = rest.get(2).map(|part| decode(part)).unwrap_or_default().into();
    if rest.len() > 3 {
        resource.subpath = rest[3..].join("/");
        if path.ends_with('/') {
            resource.subpath.push('/');
        }
    }
    if resource.group.is_empty() && resource.plural == "namespaces" && !resource.name.is_empty() {
        resource.namespace = resource.name.clone();
    }
    Target::Resource(resource)
}

/// The verb for an HTTP method on a target.
///
/// # Errors
/// 405 for unsupported methods; 415 for a PATCH with an unknown Content-Type.
pub fn verb(method: &str, content_type: &str, target: &Target, options: &Options) -> Result<Verb, Status> {
    let Target::Resource(resource) = target else {
        return match method {
            "GET" | "HEAD" => Ok(Verb::Get),
            "POST" => Ok(Verb::Create),
            _ => Err(Status::method_not_allowed()),
        };
    };
    if CONNECT.contains(&resource.subresource.as_str()) {
        return match method {
            "GET" | "POST" => Ok(Verb::Connect),
            _ => Err(Status::method_not_allowed()),
        };
    }
    let watches = options.param("watch").is_some_and(|v| !matches!(v, "false" | "0"));
    match method {
        "GET" | "HEAD" if watches && resource.subresource.is_empty() => Ok(Verb::Watch),
        "GET" | "HEAD" if resource.name.is_empty() => Ok(Verb::List),
        "GET" | "HEAD" => Ok(Verb::Get),
        "POST" => Ok(Verb::Create),
        "PUT" => Ok(Verb::Update),
        "DELETE" if resource.name.is_empty() => Ok(Verb::DeleteCollection),
        "DELETE" => Ok(Verb::Delete),
        "PATCH" => patch_type(content_type).map(Verb::Patch),
        _ => Err(Status::method_not_allowed()),
    }
}

/// The verb of a request that is proxied to an extension API server, which interprets the body itself.
pub fn verb_of_others(method: &str, target: &Target, options: &Options) -> Verb {
    let has_name = matches!(target, Target::Resource(resource) if !resource.name.is_empty());
    let watches = options.param("watch").is_some_and(|v| !matches!(v, "false" | "0"));
    match (method, target) {
        ("GET" | "HEAD", Target::Path(_)) => Verb::Get,
        ("GET" | "HEAD", _) if has_name => Verb::Get,
        ("GET" | "HEAD", _) if watches => Verb::Watch,
        ("GET" | "HEAD", _) => Verb::List,
        ("PUT", _) => Verb::Update,
        ("PATCH", _) => Verb::Patch(PatchType::Merge),
        ("DELETE", Target::Resource(_)) if !has_name => Verb::DeleteCollection,
        ("DELETE", _) => Verb::Delete,
        _ => Verb::Create,
    }
}

fn patch_type(content_type: &str) -> Result<PatchType, Status> {
    match content_type.split(';').next().unwrap_or_default().trim() {
        "application/json-patch+json" => Ok(PatchType::Json),
        "application/merge-patch+json" => Ok(PatchType::Merge),
        "application/strategic-merge-patch+json" => Ok(PatchType::Strategic),
        "application/apply-patch+yaml" | "application/apply-patch+json" => Ok(PatchType::Apply),
        _ => Err(Status::unknown_format(&[
            "application/json-patch+json",
            "application/merge-patch+json",
            "application/strategic-merge-patch+json",
            "application/apply-patch+yaml",
        ])),
    }
}

/// Parses a query string.
///
/// # Errors
/// 400 for values of the wrong type.
pub fn options(query: &str) -> Result<Options, Status> {
    let mut options = Options::default();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        options.all.push((decode_plus(key), decode_plus(value)));
    }
    let all = std::mem::take(&mut options.all);
    for (key, value) in &all {
        set(&mut options, key, value)?;
    }
    options.all = all;
    Ok(options)
}

fn set(options: &mut Options, key: &str, value: &str) -> Result<(), Status> {
    let number = || {
        let wrong = |_| Status::bad_request(format!("invalid value \"{value}\" for query parameter \"{key}\""));
        if value.is_empty() { Ok(None) } else { value.parse().map(Some).map_err(wrong) }
    };
    let truth = || !matches!(value, "false" | "0");
    match key {
        "labelSelector" => options.label_selector = value.into(),
        "fieldSelector" => options.field_selector = value.into(),
        "resourceVersion" => options.resource_version = value.into(),
        "resourceVersionMatch" => options.resource_version_match = value.into(),
        "limit" => options.limit = number()?.filter(|n| *n > 0),
        "continue" => options.continue_token = value.into(),
        "timeoutSeconds" => options.timeout_seconds = number()?,
        "allowWatchBookmarks" => options.allow_bookmarks = truth(),
        "sendInitialEvents" => options.send_initial_events = Some(truth()),
        "fieldManager" => options.field_manager = value.into(),
        "force" => options.force = truth(),
        "includeObject" => options.include_object = value.into(),
        "pretty" if value.is_empty() => {}
        "pretty" => options.pretty = Some(matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True")),
        "dryRun" => options.dry_run |= value == "All",
        // The values are validated later, once the verb's options type is known.
        "fieldValidation" => {
            options.field_validation = match value {
                "Ignore" => FieldValidation::Ignore,
                "Strict" => FieldValidation::Strict,
                _ => FieldValidation::Warn,
            }
        }
        _ => {}
    }
    Ok(())
}

/// Percent-decodes a part of a query, where a plus is a space.
pub fn decode_plus(text: &str) -> String {
    if text.contains('+') { decode(&text.replace('+', " ")) } else { decode(text) }
}

/// Percent-decodes; malformed escapes stay as they are.
pub fn decode(text: &str) -> String {
    if !text.contains('%') {
        return text.to_owned();
    }
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        let escape = bytes.get(at + 1..at + 3).and_then(|hex| std::str::from_utf8(hex).ok());
        match (bytes[at], escape.and_then(|hex| u8::from_str_radix(hex, 16).ok())) {
            (b'%', Some(byte)) => {
                out.push(byte);
                at += 3;
            }
            (byte, _) => {
                out.push(byte);
                at += 1;
            }
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(path: &str) -> String {
        match target(path) {
            Target::Path(path) => format!("path {path}"),
            Target::Resource(r) => {
                [&*r.group, &r.version, &r.namespace, &r.plural, &r.name, &r.subresource, &r.subpath].join("|")
            }
        }
    }

    #[test]
    fn paths_are_parsed_into_targets() {
        assert_eq!(show("/api/v1/pods"), "|v1||pods|||");
        assert_eq!(
            show("/apis/apps/v1/namespaces/default/statefulsets/web/scale"),
            "apps|v1|default|statefulsets|web|scale|"
        );
        assert_eq!(show("/api/v1/namespaces/a"), "|v1|a|namespaces|a||");
        assert_eq!(show("/api/v1/namespaces/a/finalize"), "|v1|a|namespaces|a|finalize|");
        assert_eq!(show("/api/v1/namespaces/a/pods/p/proxy/x/y/"), "|v1|a|pods|p|proxy|x/y/");
        assert_eq!(show("/apis/apps/v1"), "path /apis/apps/v1");
        assert_eq!(show("/api"), "path /api");
    }

    #[test]
    fn streaming_subresources_accept_get_and_post() {
        let of = |method| verb(method, "", &target("/api/v1/namespaces/a/pods/p/exec"), &Options::default());
        assert_eq!((of("GET"), of("POST")), (Ok(Verb::Connect), Ok(Verb::Connect)));
        for method in ["PUT", "DELETE", "PATCH"] {
            assert_eq!(of(method), Err(Status::method_not_allowed()));
        }
    }

    #[test]
    fn proxied_requests_get_the_verb_of_their_method() {
        let verb =
            |method, path: &str, query: &str| verb_of_others(method, &target(path), &options(query).unwrap()).name();
        assert_eq!(verb("GET", "/apis/a.b/v1/things", "watch=true"), "watch");
        assert_eq!(verb("GET", "/apis/a.b/v1/things", ""), "list");
        assert_eq!(verb("GET", "/apis/a.b/v1/things/x/proxy", ""), "get");
        assert_eq!(verb("PATCH", "/apis/a.b/v1/things/x", ""), "patch");
        assert_eq!(verb("DELETE", "/apis/a.b/v1/things", ""), "deletecollection");
        assert_eq!(verb("GET", "/apis/a.b/v1", ""), "get");
    }

    #[test]
    fn queries_are_parsed_into_options() {
        let o = options("labelSelector=app%3Dweb%2Cx+in+(a)&limit=5&watch=1&dryRun=All&pretty").unwrap();
        assert_eq!((o.label_selector.as_str(), o.limit, o.dry_run), ("app=web,x in (a)", Some(5), true));
        assert_eq!(verb("GET", "", &target("/api/v1/pods"), &o), Ok(Verb::Watch));
        assert_eq!(options("limit=x").unwrap_err().code, 400);
    }

    #[test]
    fn malformed_escapes_are_kept() {
        assert_eq!(decode("a%2"), "a%2");
        assert_eq!(decode("%zz%41"), "%zzA");
    }
}
