//! Wakes the keys of groups: the first part at once, and then one part of one group in each slice.
//!
//! Guarantees: a key that stays in a group wakes after each change that concerns the group. Any number of changes
//! during a pass over a group cause one more pass (Bounded).

use std::collections::{BTreeMap, VecDeque};

use stead_control::plan::group::{Group, Position};

use super::Plane;

/// The entries of one part.
const PART: usize = 64;

/// The index of a controller, and a group of its keys.
type Pass = (usize, Group);

#[derive(Default)]
pub(super) struct GroupPasses {
    /// The unfinished passes with their last position, the next one first.
    turns: VecDeque<(Pass, Option<Position>)>,
    /// For each of them, whether another one has to follow.
    repeats: BTreeMap<Pass, bool>,
}

impl GroupPasses {
    pub fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }
}

impl Plane {
    pub(super) fn wake_group(&mut self, pass: Pass) {
        match self.group_passes.repeats.get_mut(&pass) {
            Some(repeats) => *repeats = true,
            None => self.wake_part(pass, None),
        }
    }

    pub(super) fn continue_next_group(&mut self) {
        if let Some((pass, after)) = self.group_passes.turns.pop_front() {
            self.wake_part(pass, after.as_ref());
        }
    }

    fn wake_part(&mut self, pass: Pass, after: Option<&Position>) {
        let part: Vec<_> = pass.1.entries(&self.view(), after).take(PART).collect();
        let last = part.get(PART - 1).map(|(position, _)| position.clone());
        part.into_iter().filter_map(|(_, key)| key).for_each(|key| self.queue.wake((pass.0, key)));
        let passes = &mut self.group_passes;
        if last.is_some() || passes.repeats.remove(&pass) == Some(true) {
            passes.repeats.entry(pass.clone()).or_insert(false);
            passes.turns.push_back((pass, last));
        }
    }
}
