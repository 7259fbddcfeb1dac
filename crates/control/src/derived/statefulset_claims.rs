//! The PersistentVolumeClaims of StatefulSets: which ordinals have a claim, and who owns it.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_api::Object;

use super::number_set::{NumberSet, remove_from};
use crate::statefulset::ordinal::parent_and_ordinal;
use crate::volume::matching;

/// The claims whose name ends in an ordinal, by namespace and the part before it, such as `data-web`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatefulSetClaims(BTreeMap<(Arc<str>, String), TemplateClaims>);

/// The claims of one volumeClaimTemplate of a StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TemplateClaims {
    all: NumberSet,
    /// Those that are bound and as large as requested.
    ready: NumberSet,
    owners: BTreeMap<ClaimOwners, NumberSet>,
    /// By the requested size in bytes.
    sizes: BTreeMap<i64, NumberSet>,
}

/// The owners of a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimOwners {
    pub has_pod: bool,
    /// The uids of the owners that are no pods, and whether they are the controller.
    pub others: Vec<(String, bool)>,
}

static NONE: TemplateClaims =
    TemplateClaims { all: NumberSet::NONE, ready: NumberSet::NONE, owners: BTreeMap::new(), sizes: BTreeMap::new() };

type Entry = ((Arc<str>, String), i64, ClaimOwners, i64, bool);

fn entry(claim: &Object) -> Option<Entry> {
    let (stem, ordinal) = parent_and_ordinal(&claim.key.name)?;
    let owners = &claim.meta.owner_references;
    let others = owners.iter().filter(|owner| owner.kind != "Pod").map(|owner| (owner.uid.clone(), owner.controller));
    let owners = ClaimOwners { has_pod: owners.iter().any(|owner| owner.kind == "Pod"), others: others.collect() };
    let size = matching::requested(claim).value();
    Some(((Arc::clone(&claim.key.namespace), stem.to_owned()), ordinal, owners, size, matching::is_ready(claim)))
}

impl StatefulSetClaims {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let (old, new) = (old.and_then(entry), new.and_then(entry));
        if old == new {
            return;
        }
        if let Some((id, ordinal, owners, size, _)) = old
            && let Some(claims) = self.0.get_mut(&id)
        {
            claims.all.remove(ordinal);
            claims.ready.remove(ordinal);
            remove_from(&mut claims.owners, &owners, ordinal);
            remove_from(&mut claims.sizes, &size, ordinal);
            if claims.all.is_empty() {
                self.0.remove(&id);
            }
        }
        if let Some((id, ordinal, owners, size, is_ready)) = new {
            let claims = self.0.entry(id).or_default();
            claims.all.insert(ordinal);
            if is_ready {
                claims.ready.insert(ordinal);
            }
            claims.owners.entry(owners).or_default().insert(ordinal);
            claims.sizes.entry(size).or_default().insert(ordinal);
        }
    }

    pub fn of(&self, namespace: &Arc<str>, template: &str, set: &str) -> &TemplateClaims {
        self.0.get(&(Arc::clone(namespace), format!("{template}-{set}"))).unwrap_or(&NONE)
    }
}

impl TemplateClaims {
    /// The ordinals that have a claim.
    pub fn all(&self) -> &NumberSet {
        &self.all
    }

    /// The ordinals whose claims request less than so many bytes.
    pub fn smaller(&self, bytes: i64) -> impl Iterator<Item = &NumberSet> {
        self.sizes.range(..bytes).map(|(_, ordinals)| ordinals)
    }

    pub fn ready(&self) -> &NumberSet {
        &self.ready
    }

    pub fn by_owners(&self) -> impl Iterator<Item = (&ClaimOwners, &NumberSet)> {
        self.owners.iter()
    }
}
