//! Admission of requests whose object is not stored: bindings, evictions, token requests, reviews, connections and
//! deletions.
//!
//! Policies and webhooks run in the same order as for stored objects, and can change the object.

use stead_api::{AdmissionOutput, Request};
use stead_json::Value;
use stead_store::Snapshot;

use crate::admission::attributes::Attributes;
use crate::admission::{has_policies, policy, webhook};
use crate::context::ReadContext;
use crate::write::error::WriteError;

/// Whether any policy or webhook may match a request.
pub(crate) fn is_concerned(snapshot: &Snapshot, request: &Request) -> bool {
    has_policies(snapshot) || webhook::is_concerned(snapshot, request)
}

/// Runs all matching policies and webhooks. Returns the object as they changed it.
///
/// # Errors
/// The first rejection, or the webhook calls that are still to be made.
pub(crate) fn admit(
    place: ReadContext,
    mut attributes: Attributes,
    admission_output: &mut AdmissionOutput,
) -> Result<Value, WriteError> {
    let asks = webhook::is_concerned(place.snapshot, attributes.request);
    policy::mutate_unstored(place, &mut attributes)?;
    if asks {
        let before = attributes.new.clone();
        webhook::mutate_unstored(place, &mut attributes, admission_output)?;
        if attributes.new != before {
            policy::mutate_unstored_again(place, &mut attributes)?;
        }
    }
    policy::look_at(place, &attributes, admission_output)?;
    if asks {
        webhook::validate(place, &attributes, admission_output)?;
    }
    Ok(attributes.new)
}
