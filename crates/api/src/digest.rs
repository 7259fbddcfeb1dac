//! Short digests of values, to compare them without keeping them.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Equal values have the same digest within one process. It is not for storage, nor for anything that needs resistance to collisions.
pub fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
