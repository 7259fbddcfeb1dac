//! `Attributes`: a request as admission policies and webhooks see it.

use stead_api::{Object, Request, Status, Verb};
use stead_json::{Map, Value, json};
use stead_kinds::Kind;

use crate::subresource::scale;
use crate::write::pending_write::{Part, PendingWrite};

/// Kinds that no policy or webhook sees: otherwise one could block its own removal.
const EXEMPT: &[&str] = &[
    "validatingadmissionpolicies.admissionregistration.k8s.io",
    "validatingadmissionpolicybindings.admissionregistration.k8s.io",
    "mutatingadmissionpolicies.admissionregistration.k8s.io",
    "mutatingadmissionpolicybindings.admissionregistration.k8s.io",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
];

/// Group, version and kind.
type Gvk = (&'static str, &'static str, &'static str);

const SCALE: Gvk = ("autoscaling", "v1", "Scale");

/// A request that policies and webhooks see.
pub(crate) struct Attributes<'a> {
    pub request: &'a Request,
    /// The kind and version of `new` and `old`.
    pub kind: Kind,
    /// The group, version and kind of the objects of a subresource that has its own, such as Scale.
    pub object_kind: Option<Gvk>,
    /// `CREATE`, `UPDATE`, `DELETE`, `CONNECT`
    pub operation: &'static str,
    pub subresource: &'a str,
    pub namespace: &'a str,
    /// Empty before `generateName` has been applied, and for the deletion of a collection.
    pub name: &'a str,
    /// Null on deletion.
    pub new: Value,
    /// Null on creation.
    pub old: Value,
    pub is_dry_run: bool,
    /// CreateOptions, UpdateOptions or DeleteOptions; Null on connection.
    pub options: Value,
}

pub(crate) fn is_exempt(kind: &Kind) -> bool {
    EXEMPT.contains(&kind.storage)
}

impl<'a> Attributes<'a> {
    pub(crate) fn of(request: &'a Request, pending: &'a PendingWrite) -> Option<Attributes<'a>> {
        // A server writes these before any webhook can run.
        let is_of_start = || request.user.is_controller() && request.user.name.ends_with(crate::INSTALLER);
        if pending.part == Part::Internal || is_of_start() || is_exempt(&pending.kind) {
            return None;
        }
        let is_scale = pending.part == Part::Scale;
        let shown = |value: &Value| match is_scale && !value.is_null() {
            true => scale::of_value(&pending.kind, value),
            false => value.clone(),
        };
        let operation = if pending.is_creation() { "CREATE" } else { "UPDATE" };
        Some(Attributes {
            request,
            kind: pending.kind,
            object_kind: is_scale.then_some(SCALE),
            operation,
            subresource: pending.part.subresource(),
            namespace: &pending.key.namespace,
            name: pending.name(),
            new: shown(&pending.new),
            old: shown(&pending.old_value),
            is_dry_run: request.options.dry_run,
            options: options(request, operation),
        })
    }

    /// The deletion of an object; `old` is of the kind.
    pub(crate) fn deletion(
        request: &'a Request,
        kind: Kind,
        (object, old): (&'a Object, Value),
        is_dry_run: bool,
    ) -> Option<Attributes<'a>> {
        (!is_exempt(&kind)).then(|| Attributes {
            request,
            kind,
            object_kind: None,
            operation: "DELETE",
            subresource: "",
            namespace: &object.key.namespace,
            name: if request.verb == Verb::DeleteCollection { "" } else { &object.key.name },
            new: Value::Null,
            old,
            is_dry_run,
            options: deletion_options(request),
        })
    }

    /// An object of another kind that is sent to a subresource, or the options of a connection.
    pub(crate) fn of_subresource(
        request: &'a Request,
        kind: Kind,
        operation: &'static str,
        (object_kind, new): (Gvk, Value),
    ) -> Result<Attributes<'a>, Status> {
        let resource = request.resource().ok_or_else(Status::method_not_allowed)?;
        Ok(Attributes {
            request,
            kind,
            object_kind: Some(object_kind),
            operation,
            subresource: &resource.subresource,
            namespace: if kind.namespaced { &resource.namespace } else { "" },
            name: match resource.name.as_str() {
                "" => request.body["metadata"]["name"].as_str().unwrap_or_default(),
                name => name,
            },
            new,
            old: Value::Null,
            is_dry_run: request.options.dry_run,
            options: if operation == "CONNECT" { Value::Null } else { options(request, operation) },
        })
    }

    /// The `request` variable of expressions, which is also the `request` of an AdmissionReview.
    pub(crate) fn admission_request(&self, matched: &Kind) -> Value {
        let served = self.request.resource();
        let version = served.map_or(matched.version, |resource| resource.version.as_str());
        let group = served.map_or(matched.group, |resource| resource.group.as_str());
        let user = &self.request.user;
        let kind = |group: &str, version: &str| match self.object_kind {
            Some((group, version, kind)) => json!({"group": group, "version": version, "kind": kind}),
            None => json!({"group": group, "version": version, "kind": self.kind.kind}),
        };
        let resource =
            |group: &str, version: &str| json!({"group": group, "version": version, "resource": self.kind.plural});
        let namespace = if self.kind.storage == "namespaces" { self.name } else { self.namespace };
        json!({
            "kind": kind(matched.group, matched.version), "resource": resource(matched.group, matched.version),
            "subResource": self.subresource, "requestKind": kind(group, version), "requestResource": resource(group, version),
            "requestSubResource": self.subresource, "name": self.name, "namespace": namespace,
            "operation": self.operation, "dryRun": self.is_dry_run, "options": self.options,
            "userInfo": {"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra}})
    }
}

fn options(request: &Request, operation: &str) -> Value {
    let kind = if operation == "CREATE" { "CreateOptions" } else { "UpdateOptions" };
    let mut options = json!({"kind": kind, "apiVersion": "meta.k8s.io/v1"});
    if request.options.dry_run {
        options["dryRun"] = json!(["All"]);
    }
    if !request.options.field_manager.is_empty() {
        options["fieldManager"] = json!(request.options.field_manager);
    }
    if let Some(validation) = request.options.param("fieldValidation") {
        options["fieldValidation"] = json!(validation);
    }
    options
}

/// The DeleteOptions: those of the body, then those of the query.
fn deletion_options(request: &Request) -> Value {
    let mut options = Map::new();
    options.insert("kind".into(), json!("DeleteOptions"));
    options.insert("apiVersion".into(), json!("meta.k8s.io/v1"));
    let given = request.body.as_object().into_iter().flatten();
    options.extend(
        given
            .filter(|(field, _)| !matches!(field.as_str(), "kind" | "apiVersion"))
            .map(|(field, value)| (field.clone(), value.clone())),
    );
    if let Some(seconds) = request.options.param("gracePeriodSeconds").and_then(|text| text.parse::<i64>().ok()) {
        options.entry("gracePeriodSeconds").or_insert(json!(seconds));
    }
    if let Some(policy) = request.options.param("propagationPolicy") {
        options.entry("propagationPolicy").or_insert(json!(policy));
    }
    if request.options.dry_run {
        options.entry("dryRun").or_insert(json!(["All"]));
    }
    Value::Object(options)
}
