//! The marks that a StatefulSet's controllers leave on volumes.

use std::sync::Arc;

use stead_api::Object;

use crate::facts::ordinal::parent_and_ordinal;
use crate::facts::owner::OwnerId;
use crate::facts::volume::claim_of;

/// The annotation on an abandoned volume, until its replica has new ones. It holds the StatefulSet's uid.
pub const ABANDONED_BY: &str = "stead.local/abandoned-by";

/// The uid of the set and the ordinal, if a replica has given up this volume.
pub fn abandoned_by(volume: &Object) -> Option<(OwnerId, i64)> {
    let uid = volume.meta.annotation(ABANDONED_BY)?;
    let claim = claim_of(volume)?;
    Some((OwnerId { uid: uid.to_owned(), namespace: Arc::clone(&claim.namespace) }, parent_and_ordinal(&claim.name)?.1))
}
