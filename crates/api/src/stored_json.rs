//! The JSON of stored objects in memory: whole, or as its difference from the JSON of a similar object.
//!
//! The pods of a set, their Events and the Leases of nodes are nearly equal texts, so a difference takes about a tenth
//! of the memory. Restoring the text is a few copies from a sample that is in the processor's cache.
//!
//! Differences exist only in memory. The disk has whole objects.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use stead_json::Value;

use crate::OwnerRef;
use crate::difference::{self, Places};

/// Larger texts stay whole: they rarely resemble each other, and readers can share them without a copy.
const BYTES_MAX: usize = 32 << 10;
/// Texts whose lengths differ by less than about this share a sample.
const LENGTH_STEP: usize = 128;
/// A difference is used if it is at most this part of the text.
const USEFUL_PART: usize = 3;
/// With more samples, the collection starts anew.
const SAMPLES_MAX: usize = 512;
/// The field sets in managedFields stay text until somebody reads them.
const UNREAD: &str = "fieldsV1";

/// The canonical JSON of one version of an object. Cloning takes constant time.
#[derive(Clone)]
pub struct StoredJson(Form);

#[derive(Clone)]
enum Form {
    Whole(Bytes),
    Packed { sample: Arc<Bytes>, difference: Difference },
}

/// The length of a text in two bytes, then its difference from the sample.
#[derive(Clone)]
struct Difference(Arc<[u8]>);

impl Difference {
    fn new(text_length: usize, steps: &[u8]) -> Difference {
        let length = u16::try_from(text_length).expect("at most BYTES_MAX");
        Difference([&length.to_le_bytes(), steps].concat().into())
    }

    fn text_length(&self) -> usize {
        u16::from_le_bytes([self.0[0], self.0[1]]).into()
    }

    fn steps(&self) -> &[u8] {
        &self.0[2..]
    }
}

fn as_text(json: &[u8]) -> &str {
    std::str::from_utf8(json).expect("JSON is text")
}

impl StoredJson {
    pub(crate) fn parse(&self) -> Value {
        Value::parse_printed(as_text(&self.bytes()), UNREAD).expect("stored bytes were encoded from a value")
    }

    pub fn bytes(&self) -> Bytes {
        match &self.0 {
            Form::Whole(text) => text.clone(),
            Form::Packed { difference, .. } => {
                let mut text = Vec::with_capacity(difference.text_length());
                self.for_each_part(|part| text.extend_from_slice(part));
                text.into()
            }
        }
    }

    /// The text in consecutive parts, for a reader that copies it anyway.
    pub fn for_each_part(&self, mut take: impl FnMut(&[u8])) {
        match &self.0 {
            Form::Whole(text) => take(text),
            Form::Packed { sample, difference } => difference::for_each_part(sample, difference.steps(), take),
        }
    }

    #[expect(clippy::len_without_is_empty, reason = "JSON is never empty")]
    pub fn len(&self) -> usize {
        match &self.0 {
            Form::Whole(text) => text.len(),
            Form::Packed { difference, .. } => difference.text_length(),
        }
    }

    /// The memory of a packed text, with its share of the sample. `None` if the text is whole.
    pub fn packed_bytes(&self) -> Option<usize> {
        let Form::Packed { sample, difference } = &self.0 else { return None };
        Some(difference.0.len() + sample.len() / Arc::strong_count(sample))
    }
}

impl From<Bytes> for StoredJson {
    fn from(text: Bytes) -> StoredJson {
        StoredJson(Form::Whole(text))
    }
}

/// The texts that new ones are compared with.
#[derive(Default)]
pub struct Samples {
    texts: BTreeMap<u64, Sample>,
    /// Those of the last objects that had a controller, the newest first.
    owners: [Arc<[OwnerRef]>; 4],
}

struct Sample {
    text: Arc<Bytes>,
    /// Built for the first comparison; most samples of a small cluster never have one.
    places: Option<Places>,
    /// The last difference from it. The next text often differs in the same places.
    last: Vec<u8>,
}

impl Samples {
    /// Frees the samples that no text resembles, and the indexes of the others, which take several times their memory.
    pub fn shrink(&mut self) {
        self.texts.retain(|_, sample| Arc::strong_count(&sample.text) > 1);
        for sample in self.texts.values_mut() {
            (sample.places, sample.last) = (None, Vec::new());
        }
    }

    /// Replaces the owners of an object by the equal list of a sibling.
    pub(crate) fn share_owners(&mut self, owners: &mut Arc<[OwnerRef]>) {
        if !owners.iter().any(|owner| owner.controller) {
            return;
        }
        match self.owners.iter().find(|known| *known == owners) {
            Some(known) => *owners = Arc::clone(known),
            None => {
                self.owners.rotate_right(1);
                self.owners[0] = Arc::clone(owners);
            }
        }
    }

    /// Packs a text if it resembles the sample of its group. Otherwise it stays whole and becomes that sample.
    pub fn pack(&mut self, group: impl Hash, json: &mut StoredJson) {
        let Form::Whole(text) = &json.0 else { return };
        if text.len() > BYTES_MAX {
            return;
        }
        let group = crate::digest((group, text.len() / LENGTH_STEP));
        if let Some(sample) = self.texts.get_mut(&group) {
            let places = sample.places.get_or_insert_with(|| Places::of(&sample.text));
            if !difference::refill(&sample.text, &mut sample.last, text) {
                sample.last =
                    difference::difference(&sample.text, places, text, text.len() / USEFUL_PART).unwrap_or_default();
            }
            if !sample.last.is_empty() {
                json.0 = Form::Packed {
                    sample: Arc::clone(&sample.text),
                    difference: Difference::new(text.len(), &sample.last),
                };
                return;
            }
        } else if self.texts.len() >= SAMPLES_MAX {
            self.texts.clear();
        }
        let text = Arc::new(text.clone());
        self.texts.insert(group, Sample { text, places: None, last: Vec::new() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_texts_take_little_memory_and_read_the_same() {
        let mut samples = Samples::default();
        let common: String = (0..300).map(|n| n.to_string()).collect();
        let texts = [format!("a{common}a"), format!("b{common}b"), "z".repeat(common.len() + 2)].map(Bytes::from);
        let stored = texts.clone().map(|text| {
            let mut json = StoredJson::from(text);
            samples.pack("pods", &mut json);
            json
        });
        assert_eq!(stored.each_ref().map(StoredJson::bytes), texts);
        assert_eq!(stored.each_ref().map(StoredJson::len), texts.each_ref().map(Bytes::len));
        assert_eq!(stored.each_ref().map(|json| json.packed_bytes().is_some()), [false, true, false]);
        assert!(matches!(&stored[1].0, Form::Packed { difference, .. } if difference.steps().len() < 16));
    }
}
