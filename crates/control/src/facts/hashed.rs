//! Keys for large maps whose order does not matter.

use stead_api::{Key, fnv1a};

/// A text after its digest, so that a search compares numbers instead of following a pointer to each text. The order is
/// arbitrary, but the same in every run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hashed<T> {
    digest: u64,
    pub text: T,
}

pub fn hashed<T: AsRef<str>>(text: T) -> Hashed<T> {
    Hashed { digest: fnv1a(text.as_ref().as_bytes()), text }
}

pub fn hashed_key(key: &Key) -> Hashed<Key> {
    Hashed { digest: key.digest(), text: key.clone() }
}
