//! The phases of every write by users and controllers (One path): namespace → server-side fields → defaults →
//! preparation → admission → mutating policies and webhooks → generation → validation → checks of the valid object,
//! including validating policies → managedFields → validating webhooks → quota → store.
//!
//! The managedFields of a new object are set before admission, as upstream: its creator does not own what admission
//! adds.
//!
//! A dry run skips the last phase. A write without changes stores nothing. Rows S-15, S-17, S-18, ST-12.

use std::any::Any;
use std::sync::Arc;

use stead_api::time::rfc3339;
use stead_api::{AdmissionOutput, Cause, Errors, Object, Request, Status};
use stead_json::{Value, json};
use stead_kinds::{Kind, Registry, ValidationScope};

use crate::admission::attributes::Attributes;
use crate::admission::{policy, webhook};
use crate::custom::conversion;
use crate::write::error::WriteError;
use crate::write::pending_write::{Part, PendingWrite, restore};
use crate::write::{managed_fields, memory_quota, owners, volume_phase};
use crate::{Context, admission, custom};

/// Kinds that the control plane never decodes. Keeping the decoded object would double their memory.
const UNREAD: &[&str] = &["configmaps", "secrets", "events"];

/// Fields of the metadata that are omitted if they are empty.
const MAY_BE_EMPTIED: &[&str] = &["ownerReferences", "finalizers", "labels", "annotations"];

/// A value in the stored version, and the stored object in the version of the request.
struct Converted {
    kind: Kind,
    value: Value,
    shown: Value,
}

/// The result of a write.
pub(crate) struct Written {
    pub object: Arc<Object>,
    pub created: bool,
}

impl PendingWrite {
    /// Runs all phases.
    pub(crate) fn finish(
        mut self,
        ctx: &mut Context,
        request: &Request,
        admission_output: &mut AdmissionOutput,
    ) -> Result<Written, WriteError> {
        self.check_namespace(ctx)?;
        self.keep_server_fields(ctx);
        self.keep_restored_state(request)?;
        owners::keep_one_of_each(&mut self.new, "", admission_output);
        self.set_defaults(ctx.registry);
        if self.is_creation() && !self.is_applied && !self.has_restored_managers(request) {
            managed_fields::track(ctx, request, &mut self);
        }
        self.admit(ctx, request)?;
        self.mutate(ctx, request, admission_output)?;
        owners::keep_one_of_each(&mut self.new, " after mutating admission happens", admission_output);
        // As upstream, before validating policies run. Also before the object is decoded, because nodes read the
        // generation from that.
        self.count_generation();
        let take_status = || std::mem::replace(&mut self.new["status"], request.body["status"].clone());
        let with_status = request.options.with_status && !admission::has_webhooks_or_policies(ctx.store.snapshot());
        let replaced_status = with_status.then(take_status);
        let typed = self.validate(ctx, admission_output)?;
        admission::check(ctx, request, &mut self, admission_output)?;
        policy::validate(ctx, request, &self, admission_output)?;
        if !self.is_creation() && !self.is_applied {
            managed_fields::track(ctx, request, &mut self);
        }
        if let Some(replaced) = replaced_status {
            managed_fields::track_status(ctx, request, &mut self, replaced);
        }
        volume_phase::set_transition_time(&mut self, ctx.now);
        if webhook::is_concerned(ctx.store.snapshot(), request)
            && let Some(attributes) = Attributes::of(request, &self)
        {
            webhook::validate(ctx.place(), &attributes, admission_output)?;
        }
        // Upstream's storage refuses this, so admission has had its say.
        let version = || request.body["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        if self.is_creation() && request.verb == stead_api::Verb::Create && !matches!(version(), "" | "0") {
            return Err(Status::bad_request("resourceVersion should not be set on objects to be created").into());
        }
        if self.is_unchanged(ctx.registry) {
            let object = self.old.ok_or_else(|| Status::internal("an unchanged object has a stored version"))?;
            let object = match conversion::concerns(ctx.registry, &self.kind, &object) {
                true => Arc::new(conversion::rebuilt(&self.kind, &object, &self.new)?),
                false => object,
            };
            return Ok(Written { object, created: false });
        }
        let converted = self.convert(ctx, request)?;
        Ok(self.store(ctx, request, typed, converted)?)
    }

    /// Converts the object to the stored version and back, if that needs a webhook.
    fn convert(&self, ctx: &Context, request: &Request) -> Result<Option<Converted>, WriteError> {
        let Some(stored) = ctx.registry.stored(self.kind.storage).filter(|stored| stored.is_versioned) else {
            return Ok(None);
        };
        if stored.version == self.kind.version {
            return Ok(None);
        }
        let value = conversion::of_value(ctx.place(), request, stored, self.new.clone())?;
        let shown = conversion::of_value(ctx.place(), request, &self.kind, value.clone())?;
        Ok(Some(Converted { kind: *stored, value, shown }))
    }

    /// Runs the built-in admission rules.
    fn admit(&mut self, ctx: &mut Context, request: &Request) -> Result<(), Status> {
        if self.part != Part::Whole {
            return admission::admit_part(ctx, request, self);
        }
        admission::admit(ctx, request, self)
    }

    /// Runs mutating policies and webhooks, and reinvokes earlier ones after changes.
    fn mutate(
        &mut self,
        ctx: &mut Context,
        request: &Request,
        admission_output: &mut AdmissionOutput,
    ) -> Result<(), WriteError> {
        let mut progress = webhook::MutationProgress::default();
        if policy::mutate(ctx, request, self)? {
            self.set_defaults(ctx.registry);
        }
        if !webhook::mutate(ctx, request, self, &mut progress, admission_output)? {
            return Ok(());
        }
        self.set_defaults(ctx.registry);
        self.admit(ctx, request)?;
        if policy::mutate_again(ctx, request, self)? {
            self.set_defaults(ctx.registry);
        }
        if progress.goes_on(&self.new) {
            webhook::mutate(ctx, request, self, &mut progress, admission_output)?;
        }
        Ok(())
    }

    fn set_defaults(&mut self, registry: &Registry) {
        if self.part.has_defaults() {
            self.fill_in(registry);
        }
    }

    /// Rejects new objects in a namespace that is missing or terminating.
    fn check_namespace(&self, ctx: &Context) -> Result<(), Status> {
        let namespace = &*self.key.namespace;
        if self.is_creation() && custom::is_ending(ctx.store.snapshot(), &self.kind) {
            let why = "create not allowed while custom resource definition is terminating";
            return Err(Status::new(405, "MethodNotAllowed", why));
        }
        if !self.is_creation() || namespace.is_empty() {
            return Ok(());
        }
        let Some(found) = ctx.store.snapshot().find("namespaces", "", namespace) else {
            return Err(Status::not_found("", "namespaces", namespace));
        };
        if !found.meta.is_deleting() {
            return Ok(());
        }
        let cause = Cause {
            reason: "NamespaceTerminating".into(),
            message: format!("namespace {namespace} is being terminated"),
            field: "metadata.namespace".into(),
        };
        let why = format!("unable to create new content in namespace {namespace} because it is being terminated");
        Err(self.forbidden(&why).with_causes(vec![cause]))
    }

    /// If the restore owned the fields, the next server-side apply of their real manager would meet conflicts.
    fn has_restored_managers(&self, request: &Request) -> bool {
        let meta = &self.new["metadata"];
        let is_of_set_restore =
            request.user.is_controller() && meta["annotations"]["stead.local/restored-by"].is_string();
        let is_of_command = request.verb == stead_api::Verb::Create && request.options.param("restored").is_some();
        meta["managedFields"].is_array() && (is_of_set_restore || is_of_command)
    }

    /// A restore creates an object with its status, so that no operator ever sees it without. The generation comes
    /// along, because the status refers to it.
    fn keep_restored_state(&mut self, request: &Request) -> Result<(), Status> {
        if request.verb != stead_api::Verb::Create || !self.is_creation() || request.options.param("restored").is_none()
        {
            return Ok(());
        }
        if !request.user.is_in("system:masters") {
            return Err(self.forbidden("only an administrator can create an object with its status"));
        }
        if let Some(status) = request.body.get("status") {
            self.new["status"] = status.clone();
        }
        let generation = request.body["metadata"]["generation"].as_i64().unwrap_or(0);
        if self.kind.has_generation && (1..i64::MAX / 2).contains(&generation) {
            self.new["metadata"]["generation"] = json!(generation);
        }
        Ok(())
    }

    /// Sets the fields that only the server can set.
    fn keep_server_fields(&mut self, ctx: &mut Context) {
        let has_status = self.kind.subresource("status").is_some();
        let Some(meta) = self.new["metadata"].as_object_mut() else { return };
        meta.remove("selfLink");
        // As Kubernetes encodes them. Request bodies were adapted when they were decoded, but changes by controllers
        // may contain empty fields.
        meta.retain(|field, value| !(is_empty(value) && MAY_BE_EMPTIED.contains(&field.as_str())));
        let Some(old) = &self.old else {
            for field in ["resourceVersion", "deletionTimestamp", "deletionGracePeriodSeconds", "generation"] {
                meta.remove(field);
            }
            meta.insert("name".into(), json!(&*self.key.name));
            match &*self.key.namespace {
                // A namespace on an object that has none is ignored, as Kubernetes does.
                "" => meta.remove("namespace"),
                namespace => meta.insert("namespace".into(), json!(namespace)),
            };
            let mut uid = ctx.ids.uid();
            if self.kind.has_dated_uid {
                stead_api::creation::date_uid(&mut uid, ctx.now);
            }
            meta.insert("uid".into(), json!(uid));
            meta.insert("creationTimestamp".into(), json!(rfc3339(ctx.now)));
            if self.kind.has_generation {
                meta.insert("generation".into(), json!(1));
            }
            // A kubelet sets the status when it creates its Node.
            let keeps_status = !has_status || self.key.kind == "nodes";
            if !keeps_status && let Some(new) = self.new.as_object_mut() {
                restore(new, "status", &(self.kind.hooks.initial_status)());
            }
            return;
        };
        let old_meta = &self.old_value["metadata"];
        for field in ["uid", "creationTimestamp", "generation"] {
            restore(meta, field, &old_meta[field]);
        }
        if self.part != Part::Internal || old.meta.is_deleting() {
            for field in ["deletionTimestamp", "deletionGracePeriodSeconds"] {
                restore(meta, field, &old_meta[field]);
            }
        }
        if self.part == Part::Whole
            && has_status
            && let Some(new) = self.new.as_object_mut()
        {
            restore(new, "status", &self.old_value["status"]);
        }
    }

    pub(crate) fn fill_in(&mut self, registry: &Registry) {
        let old = (!self.old_value.is_null()).then_some(&self.old_value);
        if self.kind.schema == stead_kinds::SchemaRef::Custom
            && let Some(schema) = registry.schema(&self.kind)
        {
            schema.apply_defaults(&mut self.new);
        }
        (self.kind.hooks.default)(&mut self.new);
        (self.kind.hooks.prepare)(&mut self.new, old);
    }

    /// Validates the object and reports all errors. Keeps the decoded object for readers.
    fn validate(
        &mut self,
        ctx: &Context,
        admission_output: &mut AdmissionOutput,
    ) -> Result<Arc<dyn Any + Send + Sync>, Status> {
        let typed = self.kind.decode(&mut self.new).map_err(|why| {
            let (kind, version) = (self.kind.kind, self.kind.version);
            Status::bad_request(format!("{kind} in version \"{version}\" cannot be handled as a {kind}: {why}"))
        })?;
        let mut warnings = Vec::new();
        let mut errors = self.mistakes(ctx, &*typed, (self.old.as_deref(), &self.old_value), &mut warnings);
        if !errors.is_empty()
            && let Some((old, old_value)) = self.old_as_stored_today(ctx.registry)
        {
            warnings.clear();
            errors = self.mistakes(ctx, &*typed, (Some(&old), &old_value), &mut warnings);
        }
        admission_output.warnings.extend(warnings);
        if errors.is_empty() { Ok(typed) } else { Err(self.invalid(errors)) }
    }

    /// The old object without zero values that earlier releases stored. Removing them does not count as a change.
    fn old_as_stored_today(&self, registry: &Registry) -> Option<(Object, Value)> {
        let old = self.old.as_ref()?;
        let schema = registry.schema(&self.kind).filter(stead_api::schema::KindSchema::is_builtin)?;
        let mut value = self.old_value.clone();
        schema.decode(&mut value).ok()?;
        if value == self.old_value {
            return None;
        }
        Some((Object::of_value(old.key.clone(), &value, &self.kind.stored_fields()).ok()?, value))
    }

    fn mistakes(
        &self,
        ctx: &Context,
        typed: &(dyn Any + Send + Sync),
        (old, old_value): (Option<&Object>, &Value),
        warnings: &mut Vec<String>,
    ) -> Errors {
        let scope = match self.part {
            Part::Whole => ValidationScope::Object,
            Part::Status | Part::Scale | Part::Approval => ValidationScope::Subresource,
            Part::EphemeralContainers | Part::Resize => ValidationScope::Part(self.part.subresource()),
            Part::Finalize | Part::Internal => ValidationScope::Metadata,
        };
        let old = old.map(|old| (old, old_value));
        let mut errors = self.kind.validate(scope, (&self.new, typed), old, warnings);
        if self.kind.schema == stead_kinds::SchemaRef::Custom
            && let Some(schema) = ctx.registry.schema(&self.kind)
        {
            custom::validate(ctx.registry, &self.kind, &schema, (&self.new, old_value), &mut errors, warnings);
        }
        errors
    }

    /// The generation counts changes of everything but metadata and status (S-17).
    fn count_generation(&mut self) {
        // Binding a pod does not change its generation.
        if !self.kind.has_generation || self.is_creation() || self.part == Part::Internal {
            return;
        }
        let status_counts = self.kind.subresource("status").is_none();
        let is_counted =
            |field: &str| !matches!(field, "metadata" | "apiVersion" | "kind") && (field != "status" || status_counts);
        let changed = |a: &Value, b: &Value| {
            a.as_object().into_iter().flatten().any(|(field, value)| is_counted(field) && b.get(field) != Some(value))
        };
        if changed(&self.new, &self.old_value) || changed(&self.old_value, &self.new) {
            let generation = self.old_value["metadata"]["generation"].as_i64().unwrap_or(0);
            self.new["metadata"]["generation"] = json!(generation + 1);
        }
    }

    fn is_unchanged(&mut self, registry: &Registry) -> bool {
        let Some(old) = &self.old else { return false };
        if self.kind.is_versioned {
            // An object that is stored in an older version is stored again.
            let stored = registry.stored(self.kind.storage).unwrap_or(&self.kind);
            if old.value()["apiVersion"] != stored.api_version().as_str() {
                return false;
            }
        }
        self.new["metadata"]["resourceVersion"] = json!(old.revision().to_string());
        self.new == self.old_value
    }

    /// Whether this change removes the last finalizer of a deleted object.
    fn completes_deletion(&self) -> bool {
        let Some(old) = &self.old else { return false };
        old.meta.is_deleting()
            && old.meta.deletion_grace_period_seconds().unwrap_or(0) == 0
            && is_empty(&self.new["metadata"]["finalizers"])
            && (self.kind.storage != "namespaces" || is_empty(&self.new["spec"]["finalizers"]))
    }

    fn store(
        mut self,
        ctx: &mut Context,
        request: &Request,
        typed: Arc<dyn Any + Send + Sync>,
        converted: Option<Converted>,
    ) -> Result<Written, Status> {
        let (created, dry_run) = (self.is_creation(), request.options.dry_run);
        if created && let Some(there) = ctx.store.snapshot().get(&self.key) {
            let mut refusal = Status::already_exists(self.kind.group, self.kind.plural, self.name());
            if there.meta.is_deleting() {
                refusal.message.insert_str(0, "object is being deleted: ");
            }
            return Err(refusal);
        }
        let completes_deletion = self.completes_deletion();
        if !dry_run && !completes_deletion {
            memory_quota::take(ctx, &request.user, (!created).then_some(&self.old_value), &self.new)?;
        }
        if matches!(self.part, Part::Whole | Part::Scale | Part::Resize) {
            admission::quota::charge(ctx, &request.user, &self, dry_run)?;
        }
        if !dry_run {
            self.new["metadata"]["resourceVersion"] = json!(ctx.store.next_revision().to_string());
        }
        let mut shown = None;
        if let Some(mut converted) = converted {
            for value in [&mut converted.value, &mut converted.shown] {
                value["metadata"]["resourceVersion"] = self.new["metadata"]["resourceVersion"].clone();
            }
            let made = Object::of_value(self.key.clone(), &converted.shown, &self.kind.stored_fields());
            shown = Some(Arc::new(made.map_err(|error| Status::internal(error.to_string()))?));
            (self.new, self.kind) = (converted.value, converted.kind);
        }
        let mut object = Object::of_value(self.key, &self.new, &self.kind.stored_fields())
            .map_err(|error| Status::internal(error.to_string()))?;
        if !UNREAD.contains(&self.kind.storage) {
            object = object.with_decoded(typed, self.new);
        }
        if dry_run {
            return Ok(Written { object: shown.unwrap_or_else(|| Arc::new(object)), created });
        }
        let object = if completes_deletion { ctx.store.remove(object) } else { ctx.store.put(object) };

        custom::after_write(ctx, &object);
        Ok(Written { object: shown.unwrap_or(object), created })
    }
}

/// Null counts as empty, too.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use stead_json::{Value, json};

    use crate::fixture::Server;

    /// The phase of a volume that a controller creates as Available.
    fn phase_after_creation(server: &mut Server, name: &str) -> Value {
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}},
            "status": {"phase": "Available"}});
        let mut request = server.request("POST /api/v1/persistentvolumes", &volume.to_string()).expect("a request");
        request.options.with_status = true;
        server.perform(&request);
        server.get(&format!("/api/v1/persistentvolumes/{name}"))["status"]["phase"].take()
    }

    #[test]
    fn a_restored_object_has_its_status_in_its_first_revision() {
        let mut server = Server::new();
        let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": {},
            "metadata": {"name": "a", "generation": 7}, "status": {"observedGeneration": 7}});
        let created = server.done("POST /apis/policy/v1/namespaces/default/poddisruptionbudgets?restored=true", budget);
        assert_eq!(created["metadata"]["generation"], 7);
        assert_eq!(created["status"]["observedGeneration"], 7);
    }

    #[test]
    fn a_status_does_not_bypass_the_webhook_for_its_subresource() {
        let mut server = Server::new();
        assert_eq!(phase_after_creation(&mut server, "before"), "Available");
        let webhook = crate::fixture::update_webhook("persistentvolumes/status");
        server.make("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", webhook);
        assert_eq!(phase_after_creation(&mut server, "after"), "Pending");
    }
}
