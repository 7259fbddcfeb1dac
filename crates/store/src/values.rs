//! The decoded values of recently written objects.
//!
//! A pod is written several times within milliseconds while it starts. A change reuses the value of the last write
//! instead of decoding the JSON again. Values need much memory, so only those of the last seconds are kept, up to a
//! limit.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use stead_api::{Key, Object, Revision};
use stead_json::Value;

/// How much JSON the values of one generation stand for, at most; decoded it takes several times the memory.
const GENERATION_BYTES_MAX: usize = 4 << 20;
/// For how long values come into the same generation: nodes renew their Leases as often.
const GENERATION: SignedDuration = SignedDuration::from_secs(10);

type Generation = BTreeMap<Key, (Revision, Value)>;

/// Two generations: when the younger one is full or old, it takes the place of the older one, whose values go.
#[derive(Default)]
pub(crate) struct Values {
    young: Generation,
    young_bytes: usize,
    old: Generation,
    since: Timestamp,
}

impl Values {
    pub fn keep(&mut self, object: &Object, value: Value) {
        if self.young_bytes + object.json.len() > GENERATION_BYTES_MAX {
            self.begin_generation();
        }
        self.young_bytes += object.json.len();
        self.young.insert(object.key.clone(), (object.revision(), value));
    }

    /// The value of this very version, if it is kept.
    pub fn take(&mut self, object: &Object) -> Option<Value> {
        let young = self.young.remove(&object.key);
        if young.is_some() {
            self.young_bytes = self.young_bytes.saturating_sub(object.json.len());
        }
        let kept = young.or_else(|| self.old.remove(&object.key));
        kept.filter(|(revision, _)| *revision == object.revision()).map(|(_, value)| value)
    }

    /// Is told the time.
    pub fn pass(&mut self, now: Timestamp) {
        if now.duration_since(self.since) >= GENERATION {
            self.since = now;
            self.begin_generation();
        }
    }

    fn begin_generation(&mut self) {
        self.old = std::mem::take(&mut self.young);
        self.young_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_api::object::Fields;
    use stead_json::json;

    fn object(name: &str, revision: u32, content: &str) -> (Object, Value) {
        let value = json!({"metadata": {"name": name, "resourceVersion": revision.to_string()}, "data": content});
        (Object::of_value(Key::new("configmaps", "a", name), &value, &Fields::NONE).unwrap(), value)
    }

    #[test]
    fn a_value_is_of_the_version_that_is_asked_for() {
        let mut values = Values::default();
        let ((first, value), (second, _)) = (object("a", 1, ""), object("a", 2, ""));
        values.keep(&first, value.clone());
        assert_eq!(values.take(&first), Some(value.clone()));
        assert_eq!(values.take(&first), None);
        values.keep(&first, value);
        assert_eq!(values.take(&second), None);
    }

    #[test]
    fn values_go_after_two_generations_whether_they_end_by_time_or_by_size() {
        let at = |seconds| Timestamp::from_second(seconds).unwrap();
        let mut values = Values::default();
        values.pass(at(100));
        let (first, value) = object("a", 1, "");
        values.keep(&first, value.clone());
        values.pass(at(108));
        values.pass(at(111));
        assert_eq!(values.take(&first), Some(value.clone()));
        values.keep(&first, value);
        values.pass(at(122));
        values.pass(at(133));
        assert_eq!(values.take(&first), None);

        let content = "x".repeat(GENERATION_BYTES_MAX / 4);
        for n in 0..20 {
            let (large, value) = object(&format!("n{n:02}"), n + 2, &content);
            values.keep(&large, value);
        }
        assert!(values.young.len() + values.old.len() < 8);
    }
}
