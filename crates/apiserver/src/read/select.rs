//! `Selection`: the objects that a list, watch or deletecollection selects.
//!
//! Contract: field selectors can only use the kind's selectable fields (otherwise 400 with Kubernetes' message). An
//! index is used if possible, and the rest is filtered.

use std::sync::Arc;

use stead_api::{FieldSelector, LabelSelector, Object, Request, Status};
use stead_kinds::Kind;
use stead_store::Snapshot;

#[derive(Clone, Debug)]
pub struct Selection {
    /// Empty: all namespaces, or cluster scope.
    pub namespace: String,
    pub labels: LabelSelector,
    pub fields: FieldSelector,
    pub terminating_only: bool,
    hides_stand_ins: bool,
}

impl Selection {
    /// # Errors
    /// 400 for selectors that do not parse or name a field that is not selectable.
    pub fn of(kind: &Kind, request: &Request) -> Result<Selection, Status> {
        let wrong = |e: stead_api::selector::SelectorError| Status::bad_request(e.to_string());
        let options = &request.options;
        let labels = LabelSelector::parse(&options.label_selector).map_err(wrong)?;
        let mut fields = FieldSelector::parse(&options.field_selector).map_err(wrong)?;
        for term in &mut fields.terms {
            if let Some((_, stored)) = kind.selectable_as.iter().find(|(name, _)| *name == term.field) {
                term.field = (*stored).into();
            }
        }
        let known = |field: &str| {
            field == "metadata.name"
                || (field == "metadata.namespace" && kind.namespaced)
                || (kind.fields.selectable.contains(&field) && !kind.not_selectable.contains(&field))
        };
        if let Some(term) = fields.terms.iter().find(|term| !known(&term.field)) {
            return Err(Status::bad_request(format!("field label not supported: {}", term.field)));
        }
        let resource = request.resource().cloned().unwrap_or_default();
        // A watch or list of one name is a selection too.
        if !resource.name.is_empty() {
            let value = resource.name.to_string();
            fields.terms.push(stead_api::selector::FieldTerm { field: "metadata.name".into(), equal: true, value });
        }
        let namespace = if kind.namespaced { resource.namespace.into() } else { String::new() };
        let hides_stand_ins = crate::built_in::hides_stand_ins(kind, request);
        Ok(Selection { namespace, labels, fields, hides_stand_ins, terminating_only: options.terminating_only })
    }

    /// The part of the selection that can be evaluated on stored objects, if the rest has to wait until a webhook has
    /// converted them: fields and labels refer to the requested version. `None` if no conversion is needed.
    pub fn before_conversion(&self, kind: &Kind) -> Option<Selection> {
        let stays = |field: &str| field.starts_with("metadata.");
        if !kind.by_webhook || (self.labels.is_everything() && self.fields.terms.iter().all(|term| stays(&term.field)))
        {
            return None;
        }
        let mut fields = self.fields.clone();
        fields.terms.retain(|term| stays(&term.field));
        Some(Selection { namespace: self.namespace.clone(), labels: LabelSelector::EVERYTHING, fields, ..*self })
    }

    /// Whether all objects of the namespace are selected.
    pub fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything() && !self.terminating_only && !self.hides_stand_ins
    }

    pub fn matches(&self, object: &Object) -> bool {
        self.is_in_namespace(object)
            && (!self.terminating_only || object.meta.is_deleting())
            && !(self.hides_stand_ins && crate::built_in::is_stand_in(object))
            && self.labels.matches(&object.meta.labels)
            && self.fields.matches_by(|field| object.field(field))
    }

    /// The objects meant, in key order.
    pub fn list<'a>(&'a self, kind: &Kind, snapshot: &'a Snapshot) -> Box<dyn Iterator<Item = &'a Arc<Object>> + 'a> {
        let candidates = self.candidates(kind, snapshot);
        if self.is_everything() { candidates } else { Box::new(candidates.filter(|object| self.matches(object))) }
    }

    /// These, and the others of the namespace that no index rules out.
    pub fn candidates<'a>(
        &'a self,
        kind: &Kind,
        snapshot: &'a Snapshot,
    ) -> Box<dyn Iterator<Item = &'a Arc<Object>> + 'a> {
        let storage = kind.storage;
        if let (Some(name), true) =
            (self.fields.required_value("metadata.name"), !self.namespace.is_empty() || !kind.namespaced)
        {
            return Box::new(snapshot.find(storage, &self.namespace, name).into_iter());
        }
        match self.index_term(kind) {
            Some(term) => Box::new(snapshot.indexed(storage, &term).filter(|object| self.is_in_namespace(object))),
            None => snapshot.candidates((storage, &self.namespace), &self.labels, None),
        }
    }

    fn is_in_namespace(&self, object: &Object) -> bool {
        self.namespace.is_empty() || *self.namespace == *object.key.namespace
    }

    /// The index term of a field that narrows the selection, if the kind has one.
    fn index_term(&self, kind: &Kind) -> Option<String> {
        let term =
            self.fields.terms.iter().find(|term| term.equal && kind.fields.is_indexed(&term.field, &term.value))?;
        Some(format!("{}={}", term.field, term.value))
    }
}
