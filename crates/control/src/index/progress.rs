//! How far a recount has come. It reads objects in the order of their keys, and its sums follow the writes of those
//! that it has passed.

use stead_api::Key;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    UpTo(Option<Key>),
    All,
}

impl Progress {
    pub fn has_counted(&self, key: &Key) -> bool {
        !matches!(self, Progress::UpTo(last) if Some(key) > last.as_ref())
    }
}
