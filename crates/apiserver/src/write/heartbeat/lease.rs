//! A node renews its Lease. That changes three values: the resourceVersion, the time in managedFields, and `renewTime`. They are replaced
//! in the stored text, which is never decoded.

use stead_api::time::{rfc3339, rfc3339_micro};
use stead_api::{Object, Request};
use stead_json::Value;

use crate::Context;

/// The text before each of the values, in a Lease that only its node has written. The first renewal puts the fields into this order.
const BEFORE_REVISION: &str = r#","resourceVersion":""#;
const BEFORE_TIME: &str =
    r#"","managedFields":[{"manager":"kubelet","operation":"Update","apiVersion":"coordination.k8s.io/v1","time":""#;
const BEFORE_SPEC: &str =
    r#""f:spec":{"f:holderIdentity":{},"f:leaseDurationSeconds":{},"f:renewTime":{}}}}]},"spec":"#;
/// The rest of the manager's entry, before and after the uid of the Node.
const AROUND_OWNER: [&str; 2] = [
    r#"","fieldsType":"FieldsV1","fieldsV1":{"f:metadata":{"f:ownerReferences":{".":{},"k:{\"uid\":\""#,
    r#"\"}":{}}},"#,
];

pub(super) fn renewed(ctx: &Context, request: &Request, old: &Object) -> Option<Object> {
    let (spec, unchanged) = printed_spec(&request.body)?;
    let [owner] = &*old.meta.owner_references else { return None };
    let (json, time) = (old.json.bytes(), rfc3339(ctx.now));

    // From the end, where no text of users can be mistaken for these parts.
    let (before_spec, old_spec) = split_end(json.strip_suffix(b"}")?, spec.len())?;
    let (rest, old_time) =
        split_end(strip_end(before_spec, &[AROUND_OWNER[0], &owner.uid, AROUND_OWNER[1], BEFORE_SPEC])?, time.len())?;
    let field_set = &before_spec[rest.len() + old_time.len()..];
    let start = strip_end(rest, &[BEFORE_REVISION, &old.revision().to_string(), BEFORE_TIME])?;
    if old_spec[..unchanged] != spec[..unchanged] || old_spec == spec {
        return None;
    }

    let revision = ctx.store.next_revision();
    let changed = [BEFORE_REVISION, &revision.to_string(), BEFORE_TIME, &time].concat();
    Some(old.with_json(revision, [start, changed.as_bytes(), field_set, &spec, b"}"].concat().into()))
}

/// The text of a patch's spec and the position of `renewTime` in it, if the patch has nothing else and ends with a valid time.
fn printed_spec(patch: &Value) -> Option<(Vec<u8>, usize)> {
    let spec = patch.as_object().filter(|patch| patch.len() == 1)?.get("spec")?;
    let time = spec["renewTime"].as_str()?;
    let is_usual = spec.as_object()?.keys().next_back()? == "renewTime" && rfc3339_micro(time.parse().ok()?) == time;
    let text = is_usual.then(|| spec.to_bytes())?;
    let position = strip_end(&text, &[time, "\"}"])?.len();
    Some((text, position))
}

fn split_end(text: &[u8], length: usize) -> Option<(&[u8], &[u8])> {
    Some(text.split_at(text.len().checked_sub(length)?))
}

fn strip_end<'t>(text: &'t [u8], parts: &[&str]) -> Option<&'t [u8]> {
    parts.iter().try_rfold(text, |text, part| text.strip_suffix(part.as_bytes()))
}
