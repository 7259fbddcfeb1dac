//! Shares one measurement of the pods' resource usage among the keys that ask for it.

use std::collections::BTreeSet;

use stead_control::plan::usage::Measured;

use crate::queue::Item;

/// The keys that wait for a measurement, and the last result.
#[derive(Debug, Default)]
pub struct Meter {
    last: Option<Measured>,
    waiting: BTreeSet<Item>,
    asks: bool,
}

impl Meter {
    pub fn last(&self) -> Option<&Measured> {
        self.last.as_ref()
    }

    /// Requests a measurement for a key. Keys that wait at the same time share it. A key that asks again causes a new
    /// one.
    pub fn ask(&mut self, item: &Item) {
        self.asks |= self.waiting.is_empty() || self.waiting.contains(item);
        self.waiting.insert(item.clone());
    }

    /// Whether the server has to measure now.
    pub fn take_ask(&mut self) -> bool {
        std::mem::take(&mut self.asks)
    }

    /// Stores a result. Returns the keys that were waiting.
    pub fn set_result(&mut self, measured: Measured) -> BTreeSet<Item> {
        self.last = Some(measured);
        std::mem::take(&mut self.waiting)
    }
}
