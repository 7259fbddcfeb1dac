//! Gets and lists, and the dispatch of all other requests that change nothing.
//!
//! Contract: a response shows one revision of the given head. Nothing waits.

pub(crate) mod component_status;
pub(crate) mod listed;
pub(crate) mod long_list;
pub(crate) mod page;
pub(crate) mod select;
pub(crate) mod watch;

use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{AdmissionOutput, Object, Request, Status, Target, Verb};
use stead_kinds::{Kind, Verbs};

use crate::auth::{access, review};
use crate::custom::conversion;
use crate::read::listed::{ListMeta, Objects};
use crate::read::select::Selection;
use crate::subresource::{connect, scale};
use crate::target::{find, resolve};
use crate::write::error::WriteError;
use crate::{Head, Reply, discovery};

pub(crate) fn serve(
    head: &Head,
    now: Timestamp,
    request: &Request,
    admission_output: &mut AdmissionOutput,
) -> Result<Reply, WriteError> {
    let resource = match &request.target {
        Target::Path(_) if request.verb != Verb::Get => return Err(Status::method_not_allowed().into()),
        Target::Path(path) => {
            access::authorize_request(&head.store.snapshot, request)?;
            return Ok(discovery::serve(head, request, path)?);
        }
        Target::Resource(resource) => resource,
    };
    let kind = resolve(&head.registry, resource)?;
    access::authorize_request(&head.store.snapshot, request)?;
    let completed = crate::built_in::with_definitions(head, &kind, request);
    let head = completed.as_ref().unwrap_or(head);
    if kind.verbs == Verbs::CreateOnly || resource.subresource == "token" {
        return review::serve(head, now, request, &kind, admission_output);
    }
    match (request.verb, resource.subresource.as_str()) {
        (Verb::Connect, _) | (Verb::Get, "log") => {
            let changed = connect::permit(head, request, &kind, admission_output)?;
            let changed = changed.map(|options| connect::with_options(request, &options));
            Ok(connect::serve(head, changed.as_ref().unwrap_or(request), &kind)?)
        }
        (Verb::Get, "" | "status" | "approval" | "ephemeralcontainers" | "resize") => get(head, request, &kind),
        (Verb::Get, "scale") => {
            let object = one(head, request, &kind)?;
            Ok(Reply::json(200, scale::of(&kind, &object).to_string()))
        }
        (Verb::List, _) => list(head, request, &kind),
        (Verb::Watch, _) => Ok(Reply::Watch(Box::new(watch::start(head, request, &kind)?))),
        _ => Err(Status::method_not_allowed().into()),
    }
}

fn get(head: &Head, request: &Request, kind: &Kind) -> Result<Reply, WriteError> {
    if let Some(revision) = page::parse_revision(&request.options.resource_version)? {
        page::not_in_the_future(revision, head)?;
    }
    let object = one(head, request, kind)?;
    Ok(Reply::object(200, kind, object).with_warnings(component_status::warnings(kind)))
}

/// The object that is named, in the version that is asked for.
fn one(head: &Head, request: &Request, kind: &Kind) -> Result<Arc<Object>, WriteError> {
    let object = find(head, kind, request)?;
    let shown = conversion::shown(head.place(), request, kind, vec![object])?;
    shown.into_iter().next().ok_or_else(|| Status::internal("a conversion lost its object").into())
}

fn list(head: &Head, request: &Request, kind: &Kind) -> Result<Reply, WriteError> {
    let selection = Selection::of(kind, request)?;
    let before = selection.before_conversion(kind);
    let mut page = page::page(head, kind, before.as_ref().unwrap_or(&selection), &request.options)?;
    if kind.storage == component_status::STORAGE {
        let those = component_status::all().into_iter().filter(|object| selection.matches(object));
        page.objects = Objects::These(those.collect());
    }
    if page.objects.iter(kind).any(|object| conversion::concerns(&head.registry, kind, object)) {
        let objects = page.objects.iter(kind).cloned().collect();
        let mut shown = conversion::shown(head.place(), request, kind, objects)?;
        if before.is_some() {
            shown.retain(|object| selection.matches(object));
        }
        page.objects = Objects::These(shown);
    }
    let meta = ListMeta {
        revision: page.revision,
        // The number of remaining objects that match is unknown before their conversion.
        remaining: page.next.as_ref().and_then(|next| next.remaining).filter(|_| before.is_none()),
        continue_token: page.next.map(|next| next.encode()).unwrap_or_default(),
    };
    Ok(Reply::list(kind, page.objects, meta).with_warnings(component_status::warnings(kind)))
}
