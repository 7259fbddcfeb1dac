//! The variables that all expressions about one request share, and the match conditions.

use std::rc::Rc;
use std::sync::Arc;

use stead_api::Object;
use stead_cel::Program;
use stead_json::{Value, json};
use stead_kinds::Kind;
use stead_store::Snapshot;

use super::authorizer;
use super::variables::Vars;
use crate::admission::attributes::Attributes;
use crate::context::ReadContext;

/// The cost budget of all expressions of one policy for one request.
const POLICY_COST_MAX: u64 = 10_000_000;

/// Why a policy cannot see the object in the version that it matches: only a conversion webhook knows that version, and
/// policies do not call webhooks.
pub(super) fn unseen(attributes: &Attributes, matched: &Kind) -> Option<String> {
    let is_unseen = attributes.kind.by_webhook && attributes.kind.version != matched.version;
    is_unseen.then(|| {
        let (sent, wanted) = (attributes.kind.api_version(), matched.api_version());
        format!("objects of {sent} are not converted to {wanted} for policies: name {sent} in the policy's rules, too")
    })
}

/// Whether all match conditions are true. If one is false, errors of the others do not matter.
pub(crate) fn is_wanted<'a>(conditions: &'a [(String, Program)], vars: &Vars<'a>) -> Result<bool, String> {
    let mut failure = None;
    for (name, program) in conditions {
        match vars.evaluate(program) {
            Ok(stead_cel::Value::Bool(true)) => {}
            Ok(_) => return Ok(false),
            Err(error) => failure = failure.or(Some(format!("matchCondition '{name}' resulted in error: {error}"))),
        }
    }
    failure.map_or(Ok(true), Err)
}

/// The variables that are the same for every expression about one request.
pub(crate) struct RequestVariables<'a> {
    snapshot: &'a Snapshot,
    attributes: &'a Attributes<'a>,
    pub new: Value,
    pub old: Value,
    pub request: Value,
    namespace: Value,
}

impl<'a> RequestVariables<'a> {
    /// Objects are converted to the version that was matched.
    pub(crate) fn of(place: ReadContext<'a>, attributes: &'a Attributes<'a>, matched: &Kind) -> RequestVariables<'a> {
        let snapshot = place.snapshot;
        let shown = |value: &Value| {
            let mut value = value.clone();
            if value.is_object() && attributes.object_kind.is_none() {
                if let Some(convert) = matched.convert {
                    (convert.from_stored)(&mut value);
                }
                value["apiVersion"] = json!(matched.api_version());
                value["kind"] = json!(matched.kind);
            }
            value
        };
        let namespace = snapshot.find("namespaces", "", attributes.namespace).filter(|_| attributes.kind.namespaced);
        RequestVariables {
            snapshot,
            attributes,
            new: shown(&attributes.new),
            old: shown(&attributes.old),
            request: attributes.admission_request(matched),
            namespace: namespace.map_or(Value::Null, |object: &Arc<Object>| object.value()),
        }
    }

    pub(crate) fn vars<'v>(&'v self, variables: &'v [(String, Program)], param: Option<&'v Value>) -> Vars<'v> {
        let value = |json: &'v Value| stead_cel::Value::of(json, None);
        let authorizer = authorizer::of(self.snapshot, self.attributes);
        let known = vec![
            ("object", value(&self.new)),
            ("oldObject", value(&self.old)),
            ("request", value(&self.request)),
            ("namespaceObject", value(&self.namespace)),
            ("params", param.map_or(stead_cel::Value::Null, value)),
            ("authorizer", stead_cel::Value::External(Rc::new(authorizer))),
        ];
        Vars::of(known, variables, POLICY_COST_MAX)
    }
}
