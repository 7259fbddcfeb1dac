//! Creates or corrects one initial object through the same write path as user requests.

use std::sync::Arc;

use stead_api::webhook::Replay;
use stead_api::{Request, Resource, Status, User, Verb};
use stead_json::Value;
use stead_kinds::defaulting;

use crate::serve::serve_write;
use crate::{Context, Reply};

pub(super) const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
pub(super) const RBAC: &str = "rbac.authorization.k8s.io";

pub(super) struct Installer<'a, 'b> {
    pub user: Arc<User>,
    pub ctx: &'a mut Context<'b>,
}

impl Installer<'_, '_> {
    pub(super) fn ask(
        &mut self,
        verb: Verb,
        group: &str,
        plural: &str,
        namespace: &str,
        body: Value,
    ) -> Result<(), Status> {
        self.ask_part(verb, group, plural, namespace, "", body)
    }

    fn ask_part(
        &mut self,
        verb: Verb,
        group: &str,
        plural: &str,
        namespace: &str,
        subresource: &str,
        body: Value,
    ) -> Result<(), Status> {
        let name = body["metadata"]["name"].as_str().unwrap_or_default();
        let resource = Resource {
            group: group.into(),
            version: "v1".into(),
            plural: plural.into(),
            namespace: namespace.into(),
            name: if verb == Verb::Create { "".into() } else { name.into() },
            subresource: subresource.into(),
            ..Resource::default()
        };
        let mut request = Request::of(Arc::clone(&self.user), verb, resource, body);
        request.options.field_manager = "stead-bootstrap".into();
        request.replay = Some(Box::new(Replay::unasked()));
        match serve_write(self.ctx, &request) {
            Reply::Failure { status, .. } => Err(*status),
            _ => Ok(()),
        }
    }

    pub(super) fn stored(&self, group: &str, plural: &str, namespace: &str, body: &Value) -> Option<Value> {
        let kind = self.ctx.registry.find(group, "v1", plural)?;
        let name = body["metadata"]["name"].as_str().unwrap_or_default();
        self.ctx.store.snapshot().find(kind.storage, namespace, name).map(|object| object.value())
    }

    /// Creates an object if it does not exist.
    pub(super) fn missing(&mut self, group: &str, plural: &str, namespace: &str, body: Value) {
        if self.stored(group, plural, namespace, &body).is_some() {
            return;
        }
        let name = body["metadata"]["name"].clone();
        self.ask(Verb::Create, group, plural, namespace, body)
            .unwrap_or_else(|status| panic!("the initial {plural} {name} was refused: {status}"));
    }

    /// Creates an object and its status if it does not exist.
    pub(super) fn with_status(&mut self, group: &str, plural: &str, body: Value) {
        if self.stored(group, plural, "", &body).is_some() {
            return;
        }
        self.missing(group, plural, "", body.clone());
        if let Some(mut stored) = self.stored(group, plural, "", &body) {
            stored["status"] = body["status"].clone();
            let told = self.ask_part(Verb::Update, group, plural, "", "status", stored);
            told.unwrap_or_else(|status| panic!("an initial status was refused: {status}"));
        }
    }

    /// Creates an object, or corrects a field of the existing one unless users have disabled the autoupdate annotation.
    pub(super) fn kept(&mut self, group: &str, plural: &str, namespace: &str, field: &str, body: Value) {
        match self.stored(group, plural, namespace, &body) {
            Some(stored) if stored["metadata"]["annotations"][AUTOUPDATE] != "true" => {}
            _ => self.current(group, plural, namespace, &[field], body),
        }
    }

    /// Creates an object, or corrects fields of the existing one.
    pub(super) fn current(&mut self, group: &str, plural: &str, namespace: &str, fields: &[&str], body: Value) {
        let Some(mut stored) = self.stored(group, plural, namespace, &body) else {
            return self.missing(group, plural, namespace, body);
        };
        let is_empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
        let is_same = |a: &Value, b: &Value| a == b || (is_empty(a) && is_empty(b));
        if fields.iter().all(|field| is_same(&stored[*field], &body[*field])) {
            return;
        }
        for field in fields {
            defaulting::put(&mut stored, field, body.get(*field).cloned());
        }
        // If the update is rejected, the object stays as it is, which was good enough until now.
        let _ = self.ask(Verb::Update, group, plural, namespace, stored);
    }
}
