//! Pagination of lists: continue tokens, resourceVersion semantics, and lists at an older revision.
//!
//! Contract: all pages of a list show the same revision. If the history no longer reaches back to it, the client gets a
//! 410 with a token for the rest of the list at the current revision.

use std::borrow::Borrow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use stead_api::status::{Cause, FieldErrorKind};
use stead_api::{Errors, FieldPath, Key, Object, Options, Revision, Status};
use stead_kinds::Kind;
use stead_store::Expired;
use stead_store::past::PastObject;

use crate::Head;
use crate::read::listed::Objects;
use crate::read::select::Selection;

/// How many objects are compared with the selection for one part of a deletion.
const READ_FOR_A_PART_MAX: usize = 1024;

/// The content of a continue token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Token {
    /// The revision of all pages. `None` for the rest of a list at the current revision, after a 410.
    #[serde(rename = "rv", default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revision>,
    /// The last key delivered.
    #[serde(rename = "ns")]
    pub namespace: String,
    #[serde(rename = "n")]
    pub name: String,
    /// The number of remaining objects, if known.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub remaining: Option<usize>,
}

impl Token {
    pub(crate) fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    pub(crate) fn decode(text: &str) -> Result<Token, Status> {
        let invalid = |why: String| Status::bad_request(format!("continue key is not valid: {why}"));
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).map_err(|e| invalid(e.to_string()))?;
        serde_json::from_slice(&bytes).map_err(|e| invalid(e.to_string()))
    }
}

/// The revision that a client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum At {
    /// The current revision.
    Head,
    Exactly(Revision),
}

/// Validates `resourceVersionMatch`.
fn check_match(options: &Options) -> Result<(), Status> {
    let mut errors = Errors::default();
    let (version, rule) = (options.resource_version.as_str(), options.resource_version_match.as_str());
    let at = FieldPath::new("resourceVersionMatch");
    if options.send_initial_events.is_some() {
        errors.forbidden(&FieldPath::new("sendInitialEvents"), "sendInitialEvents is forbidden for list");
    }
    if !rule.is_empty() {
        if version.is_empty() {
            errors.forbidden(&at, "resourceVersionMatch is forbidden unless resourceVersion is provided");
        }
        if !options.continue_token.is_empty() {
            errors.forbidden(&at, "resourceVersionMatch is forbidden when continue is provided");
        }
        if !matches!(rule, "Exact" | "NotOlderThan") {
            errors.not_supported(&at, rule, &["Exact", "NotOlderThan", ""]);
        }
        if (rule, version) == ("Exact", "0") {
            errors.forbidden(&at, "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"");
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid("meta.k8s.io", "ListOptions", "", errors)) }
}

/// The revision that `resourceVersion` and `resourceVersionMatch` request.
pub(crate) fn revision_of(options: &Options, head: &Head) -> Result<At, Status> {
    check_match(options)?;
    let Some(revision) = parse_revision(&options.resource_version)? else { return Ok(At::Head) };
    not_in_the_future(revision, head)?;
    let rule = options.resource_version_match.as_str();
    let is_exact = rule == "Exact" || (rule.is_empty() && options.limit.is_some());
    Ok(if is_exact { At::Exactly(revision) } else { At::Head })
}

/// Parses a resourceVersion parameter. `None` for "" and "0", which mean any revision.
pub(crate) fn parse_revision(text: &str) -> Result<Option<Revision>, Status> {
    match text {
        "" | "0" => Ok(None),
        text => text.parse().map(Some).map_err(|_| {
            let why = format!("strconv.ParseUint: parsing {text:?}: invalid syntax");
            Status::bad_request(format!("resourceVersion: Invalid value: {text:?}: {why}"))
        }),
    }
}

pub(crate) fn not_in_the_future(revision: Revision, head: &Head) -> Result<(), Status> {
    let current = head.store.snapshot.revision();
    if revision <= current {
        return Ok(());
    }
    let message = format!("Timeout: Too large resource version: {revision}, current: {current}");
    let cause = Cause {
        reason: "ResourceVersionTooLarge".into(),
        message: "Too large resource version".into(),
        field: String::new(),
    };
    Err(Status::timeout(message).with_causes(vec![cause]).retry_after(1))
}

/// One page: the objects, what is known of the rest, and the token for it.
pub(crate) struct Page {
    pub revision: Revision,
    pub objects: Objects,
    pub next: Option<Token>,
}

/// The page that the options ask for.
pub(crate) fn page(head: &Head, kind: &Kind, selection: &Selection, options: &Options) -> Result<Page, Status> {
    let tells_total = selection.is_everything() && !options.is_part;
    if options.continue_token.is_empty() {
        let snapshot = &head.store.snapshot;
        return match revision_of(options, head)? {
            At::Head if selection.is_everything() && options.limit.is_none() => {
                let objects = Objects::All { snapshot: snapshot.clone(), namespace: selection.namespace.clone() };
                Ok(Page { revision: snapshot.revision(), objects, next: None })
            }
            At::Head => {
                let total = tells_total.then(|| count(head, kind, selection));
                Ok(cut(selection.candidates(kind, snapshot), selection, options, total, snapshot.revision()))
            }
            At::Exactly(revision) => {
                let then = || list_at(head, kind, selection, None, revision).map_err(|_| gone());
                let total = if tells_total { Some(then()?.count()) } else { None };
                Ok(cut(then()?.map(|then| then.object()), selection, options, total, revision))
            }
        };
    }
    check_match(options)?;
    if !options.resource_version.is_empty() && options.resource_version != "0" {
        return Err(Status::bad_request("specifying resource version is not allowed when using continue"));
    }
    let token = Token::decode(&options.continue_token)?;
    let revision = token.revision.unwrap_or(head.store.snapshot.revision());
    not_in_the_future(revision, head)?;
    let after = Key::new(kind.storage, &token.namespace, &token.name);
    let rest = || list_at(head, kind, selection, Some(&after), revision).map_err(|_| gone_continue(&token));
    // The rest of a list at the current revision has to be counted again.
    let is_counted = token.revision.is_none() && tells_total;
    let total = if is_counted { Some(rest()?.count()) } else { token.remaining };
    Ok(cut(rest()?.map(|then| then.object()), selection, options, total, revision))
}

/// The objects of the selection's namespace as they were at a revision.
fn list_at<'a>(
    head: &'a Head,
    kind: &Kind,
    selection: &Selection,
    after: Option<&Key>,
    revision: Revision,
) -> Result<impl Iterator<Item = PastObject<'a>> + use<'a>, Expired> {
    head.store.list_at(kind.storage, &selection.namespace, after, revision)
}

fn count(head: &Head, kind: &Kind, selection: &Selection) -> usize {
    match selection.namespace.as_str() {
        "" => head.store.snapshot.count(kind.storage),
        namespace => head.store.snapshot.list(kind.storage, namespace).count(),
    }
}

fn cut(
    candidates: impl Iterator<Item: Borrow<Arc<Object>>>,
    selection: &Selection,
    options: &Options,
    total: Option<usize>,
    revision: Revision,
) -> Page {
    let (mut taken, mut last) = (Vec::new(), None);
    for (object, read) in candidates.zip(1..) {
        let object = object.borrow();
        if selection.matches(object) {
            if Some(taken.len() as u64) == options.limit {
                last = taken.last().cloned();
                break;
            }
            taken.push(Arc::clone(object));
        }
        if options.is_part && read == READ_FOR_A_PART_MAX {
            last = Some(Arc::clone(object));
            break;
        }
    }
    let next = last.map(|last| Token {
        revision: Some(revision),
        namespace: last.key.namespace.to_string(),
        name: last.key.name.to_string(),
        remaining: total.map(|total| total.saturating_sub(taken.len())),
    });
    Page { revision, objects: Objects::These(taken), next }
}

fn gone() -> Status {
    Status::expired("The resourceVersion for the provided list is too old.")
}

fn gone_continue(token: &Token) -> Status {
    let rest = Token { revision: None, remaining: None, ..token.clone() };
    Status::expired(
        "The provided continue parameter is too old to display a consistent list result. You can start a new list without the \
         continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing \
         with the provided token results in an inconsistent list - objects that were created, modified, or deleted between \
         the time the first chunk was returned and now may show up in the list.",
    )
    .with_continue_token(rest.encode())
}

/// 422 of one forbidden option.
pub(crate) fn forbidden_option(field: &str, why: &str) -> Status {
    let mut errors = Errors::default();
    errors.push(FieldErrorKind::Forbidden, &FieldPath::new(field), stead_json::Value::Null, why);
    Status::invalid("meta.k8s.io", "ListOptions", "", errors)
}
