//! Finds objects in a view by labels, fields and owners, through indexes where there are any.

use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;
use stead_api::{Key, KindName, LabelSelector, Object};

use crate::facts::names::STORAGE_CLASS;
use crate::facts::selector::selector_of;
use crate::facts::volume::{claim_of, class_name};
use crate::facts::{is_controlled_by, matching};
use crate::index::{Adoptable, read_count};
use crate::plan::memory::Memory;
use crate::plan::{Plan, View};

/// The objects of a kind in a namespace whose labels match, in key order. Uses the label index where the kind has one.
pub fn select<'a>(view: &View<'a>, kind: KindName, namespace: &str, selector: &LabelSelector) -> Vec<&'a Arc<Object>> {
    selected(view, kind, namespace, selector).collect()
}

/// The same as a lazy iterator.
pub fn selected<'a, 's>(
    view: &View<'a>,
    kind: KindName,
    namespace: &str,
    selector: &'s LabelSelector,
) -> impl Iterator<Item = &'a Arc<Object>> + use<'a, 's> {
    let candidates = view.snapshot.candidates((kind, namespace), selector, None).inspect(|_| read_count::add(1));
    candidates.filter(|object| selector.matches(&object.meta.labels))
}

/// The objects with an index term `path=value`; a scan for kinds without that index.
pub fn with_field<'a>(view: &View<'a>, kind: KindName, path: &str, value: &str) -> Vec<&'a Arc<Object>> {
    let fields = view.registry.fields(kind);
    if fields.is_indexed(path, value) {
        return view.indexed(kind, &format!("{path}={value}")).collect();
    }
    let matches = |o: &&Arc<Object>| match o.field(path) {
        Some(text) => text == value,
        None => stead_api::object::field_text(&o.value(), path) == value,
    };
    view.list(kind, "").filter(matches).collect()
}

/// The Events about an object. Those in other namespaces are some tenant's, whatever uid they name.
pub fn events_about<'a>(view: &View<'a>, object: &Object) -> Vec<&'a Arc<Object>> {
    let namespace = if object.key.namespace.is_empty() { "default" } else { &*object.key.namespace };
    let mut events = with_field(view, crate::facts::names::EVENT, "involvedObject.uid", &object.meta.uid);
    events.retain(|event| *event.key.namespace == *namespace);
    events
}

/// The objects of a kind that an owner controls. Owned objects of kinds that sort after it cost nothing.
pub fn controlled<'a>(view: &View<'a>, kind: KindName, owner: &Object) -> Vec<&'a Arc<Object>> {
    let uid = &owner.meta.uid;
    let owned = view.owned(uid).skip_while(|o| o.key.kind < kind).take_while(|o| o.key.kind == kind);
    owned.filter(|o| o.key.namespace == owner.key.namespace && is_controlled_by(o, uid)).collect()
}

/// The pods, ControllerRevisions or ReplicaSets of a namespace that match a selector, have no controller, are not being
/// deleted and can be adopted.
pub fn orphans<'a>(
    view: &View<'a>,
    (kind, namespace): (KindName, &Arc<str>),
    selector: &LabelSelector,
    adoptable: Adoptable,
) -> impl Iterator<Item = &'a Arc<Object>> {
    let found = view.index.orphans.of((kind, namespace), selector, adoptable);
    found
        .filter_map(|key| view.at(key))
        .filter(move |orphan| adoptable.includes(orphan) && selector.matches(&orphan.meta.labels))
}

/// Whether an object of a kind in a namespace passes a test of this cost. The answer is for the snapshot in which the
/// pass began.
///
/// # Errors
/// The plan that goes on in the next slice.
pub fn any_in_parts(
    view: &View,
    (kind, namespace): (KindName, &str),
    cost: u64,
    passes: impl Fn(&Object) -> bool,
) -> Result<bool, Box<Plan>> {
    let (snapshot, last) = match view.memory {
        Some(Memory::ReadUpTo(pass)) => (&pass.0, Some(&pass.1)),
        _ => (view.snapshot, None),
    };
    for (object, read) in snapshot.list_after(kind, namespace, last).inspect(|_| read_count::add(1)).zip(1..) {
        if passes(object) {
            return Ok(true);
        }
        if read * cost >= view.budget() {
            let memory = Memory::ReadUpTo(Box::new((snapshot.clone(), object.key.clone())));
            return Err(Box::new(Plan::unfinished(memory, read * cost)));
        }
    }
    Ok(false)
}

/// Deletes the objects of a kind in a namespace, where no new ones can be created. An empty namespace means all.
/// Objects that wait for their end are passed only once.
pub fn delete_all(view: &View, (kind, namespace): (KindName, &str), plan: &mut Plan) {
    const READS_PER_WRITE: usize = 16;
    let passed = match view.memory {
        Some(Memory::DeletedUpTo(key)) if key.kind == kind => Some(key),
        _ => None,
    };
    let mut objects = view.snapshot.list_after(kind, namespace, passed).inspect(|_| read_count::add(1));
    let mut part = objects.by_ref().take(view.writes_max.saturating_mul(READS_PER_WRITE)).peekable();
    if let Some(last) = std::iter::from_fn(|| part.next_if(|object| object.meta.is_deleting())).last() {
        plan.remember = Some(Memory::DeletedUpTo(last.key.clone()));
    }
    plan.add_for_each(view, part.filter(|object| !object.meta.is_deleting()), |plan, object| plan.delete(object));
    if objects.next().is_some() {
        plan.wake(view.now);
    }
}

/// The objects of a kind whose selector matches another object in their namespace.
pub fn selecting(view: &View, kind: KindName, one: &Object) -> Vec<Key> {
    let may = view.index.selectors.of(kind, &one.key.namespace, &one.meta.labels);
    let does = |key: &&Key| view.at(key).is_some_and(|object| selector_of(object).matches(&one.meta.labels));
    may.into_iter().filter(does).cloned().collect()
}

pub fn class_of<'a>(view: &View<'a>, claim: &Object) -> Option<(&'a Arc<Object>, Arc<StorageClass>)> {
    let name = class_name(claim).unwrap_or_default();
    let class = view.get(STORAGE_CLASS, "", &name)?;
    Some((class, class.view::<StorageClass>()))
}

pub fn binds_for_first_consumer(view: &View, class: &str) -> bool {
    let class = view.get(STORAGE_CLASS, "", class).map(|class| class.view::<StorageClass>());
    class.is_some_and(|class| class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"))
}

/// Whether an Event with this reason exists for the object. It is used for Events that are recorded once per state.
pub fn was_told(view: &View, about: &Object, reason: &str) -> bool {
    let events = events_about(view, about);
    events.iter().any(|event| match event.field("reason") {
        Some(text) => text == reason,
        None => event.value()["reason"] == reason,
    })
}

pub fn claim_of_volume<'a>(view: &View<'a>, volume: &Object) -> Option<&'a Arc<Object>> {
    view.at(&claim_of(volume)?).filter(|claim| matching::names_claim(volume, claim))
}
