//! The replicas of StatefulSets whose new claims do not need the pod of their predecessor: those whose copy has begun,
//! and those that have given up a volume.

use std::collections::BTreeMap;

use stead_api::Object;

use super::counts::{count_down, count_up};
use crate::facts::backup::made_for;
use crate::facts::names::VOLUME;
use crate::facts::owner::OwnerId;
use crate::facts::statefulset::abandoned_by;

/// The number of SetBackups and volumes, by the set and the ordinal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaSources(BTreeMap<(OwnerId, i64), usize>);

impl ReplicaSources {
    /// Follows a write of a PersistentVolume or a SetBackup.
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let replica = |one: &Object| if one.key.kind == VOLUME { abandoned_by(one) } else { made_for(one) };
        new.and_then(replica).iter().for_each(|replica| count_up(&mut self.0, replica));
        old.and_then(replica).iter().for_each(|replica| count_down(&mut self.0, replica));
    }

    /// The first such replica of a set, from an ordinal on.
    pub fn next(&self, wanted: &OwnerId, from: i64) -> Option<i64> {
        let ((set, ordinal), _) = self.0.range((wanted.clone(), from)..).next()?;
        (set == wanted).then_some(*ordinal)
    }
}
