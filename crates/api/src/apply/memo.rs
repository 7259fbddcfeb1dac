//! Remembers the last lists of managedFields by everything that they were computed from. That never changes an answer.

use std::collections::BTreeMap;
use std::sync::Mutex;

use stead_json::Value;

use super::Write;
use crate::views::lock;

/// Longer inputs rarely repeat.
pub const INPUT_BYTES_MAX: usize = 4096;
/// With more lists, the collection starts anew.
const LISTS_MAX: usize = 32;

pub static OF_CREATIONS: Memo = Memo::new();
pub static OF_UPDATES: Memo = Memo::new();

/// By the length of the inputs, so that few of them have to be compared. A list displaces another one with inputs of the same length.
pub struct Memo(Mutex<BTreeMap<usize, Remembered>>);

struct Remembered {
    inputs: Vec<u8>,
    list: Option<Value>,
}

/// The part of the inputs that comes from the request. The bytes from 0xfa on are separators, because no text contains them.
pub fn inputs_of(write: &Write) -> Vec<u8> {
    let mut inputs = Vec::with_capacity(INPUT_BYTES_MAX);
    inputs.extend(write.now.as_second().to_le_bytes());
    for text in [write.manager, write.api_version, write.subresource].iter().chain(write.ignored) {
        inputs.extend_from_slice(text.as_bytes());
        inputs.push(0xfc);
    }
    inputs
}

/// Frees the lists of managedFields that were kept for similar writes. They contain the time, so a second later no write can use them.
pub fn forget_remembered_lists() {
    [&OF_CREATIONS, &OF_UPDATES].iter().for_each(|memo| lock(&memo.0).clear());
}

impl Memo {
    const fn new() -> Memo {
        Memo(Mutex::new(BTreeMap::new()))
    }

    pub fn get(&self, inputs: Vec<u8>, compute: impl FnOnce() -> Option<Value>) -> Option<Value> {
        if inputs.len() > INPUT_BYTES_MAX {
            return compute();
        }
        let lists = || lock(&self.0);
        if let Some(known) = lists().get(&inputs.len()).filter(|known| known.inputs == inputs) {
            return known.list.clone();
        }
        let (list, mut lists) = (compute(), lists());
        if lists.len() >= LISTS_MAX {
            lists.clear();
        }
        lists.insert(inputs.len(), Remembered { inputs, list: list.clone() });
        list
    }
}
