//! A node posts its unchanged status: each condition gets a new `lastHeartbeatTime`. That needs no merge, no typed view and no validation.

use stead_api::time::rfc3339;
use stead_api::{Object, Request};
use stead_json::{Value, json};
use stead_kinds::Kind;

use crate::Context;
use crate::write::managed_fields;
use crate::write::pending_write::Part;

const TIME: &str = "lastHeartbeatTime";

pub(super) fn posted(ctx: &Context, request: &Request, kind: &Kind, old: &Object) -> Option<Object> {
    let [metadata, status] = exactly(&request.body, ["metadata", "status"])?;
    let ([revision], [sent]) = (exactly(metadata, ["resourceVersion"])?, exactly(status, ["conditions"])?);
    let time = sent[0][TIME].as_str()?;
    if revision.as_str()? != old.revision().to_string() || rfc3339(time.parse().ok()?) != time {
        return None;
    }
    let (before, sent) = (old.value(), sent.as_array()?);
    let mut node = before.clone();
    let stored = node["status"]["conditions"].as_array_mut().filter(|stored| stored.len() == sent.len())?;
    for (stored, sent) in stored.iter_mut().zip(sent) {
        let [name, new] = exactly(sent, ["type", TIME])?;
        if stored["type"] != *name || *new != time || stored[TIME].as_str()? == time {
            return None;
        }
        stored[TIME] = new.clone();
    }
    managed_fields::track_part(ctx, request, (kind, Part::Status), Some(&before), &mut node);
    let revision = ctx.store.next_revision();
    node["metadata"]["resourceVersion"] = json!(revision.to_string());
    let mut json = Vec::with_capacity(old.json.len());
    node.write_to(&mut json);
    Some(old.with_json(revision, json.into_boxed_slice().into()))
}

/// These members of an object that has no others.
fn exactly<'v, const N: usize>(object: &'v Value, names: [&str; N]) -> Option<[&'v Value; N]> {
    let members = names.map(|name| &object[name]);
    (object.as_object()?.len() == N && members.iter().all(|member| !member.is_null())).then_some(members)
}
