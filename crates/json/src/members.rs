//! How a [`Map`](crate::Map) stores its members. Copies share them, and whoever changes them copies them first.
//!
//! Nearly all maps are short. Each takes one allocation, so that reading it misses the processor's cache once.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::{Arc, OnceLock};

use crate::{Name, Value};

pub(crate) type Member = (Name, Value);

/// Up to this many members are searched one by one, which is faster than an index.
const SHORT_MAX: usize = 48;
/// Members are copied for a change, which often adds one or two.
const SPARE_SLOTS: usize = 2;

#[derive(Clone, Default)]
pub(crate) enum Members {
    #[default]
    None,
    /// The slots from `length` on are spare.
    Short {
        slots: Arc<[Member]>,
        length: usize,
    },
    Long(Arc<Indexed>),
    /// Never empty. A change replaces it by one of the other forms.
    Printed(Arc<Printed>),
}

/// Members as their JSON text, which is parsed when one of them is first read.
pub(crate) struct Printed {
    pub text: Box<str>,
    parsed: OnceLock<Members>,
}

impl Printed {
    #[inline(never)]
    fn members(&self) -> &Members {
        self.parsed.get_or_init(|| match Value::parse_printed(&self.text, "") {
            Ok(Value::Object(map)) => map.0,
            _ => unreachable!("the text was printed from a map"),
        })
    }

    #[inline(never)]
    fn list(&self) -> &[Member] {
        self.members().list()
    }

    #[inline(never)]
    fn position(&self, name: &str) -> Option<usize> {
        let is_missing =
            self.parsed.get().is_none() && !crate::print::needs_escape(name.as_bytes()) && !self.text.contains(name);
        if is_missing { None } else { self.members().position(name) }
    }
}

#[derive(Clone, Default)]
pub(crate) struct Indexed {
    list: Vec<Member>,
    /// The position of each name in `list`.
    index: BTreeMap<Name, usize>,
}

impl Indexed {
    #[inline(never)]
    fn position(&self, name: &str) -> Option<usize> {
        self.index.get(name).copied()
    }

    fn reindex(&mut self) {
        self.index = self.list.iter().enumerate().map(|(at, (name, _))| (name.clone(), at)).collect();
    }
}

/// The members, followed by spare slots. Collecting a range allocates once.
fn slots_of(mut members: impl Iterator<Item = Member>, capacity: usize) -> Arc<[Member]> {
    (0..capacity).map(|_| members.next().unwrap_or_default()).collect()
}

/// The slots for a change, copied first if another map shares them.
fn unshared(slots: &mut Arc<[Member]>, length: usize) -> &mut [Member] {
    if Arc::strong_count(slots) > 1 {
        *slots = slots_of(slots[..length].iter().cloned(), SHORT_MAX.min(length + SPARE_SLOTS));
    }
    Arc::make_mut(slots)
}

impl Members {
    pub fn with_capacity(capacity: usize) -> Members {
        match capacity {
            0 => Members::None,
            1..=SHORT_MAX => Members::Short { slots: slots_of(std::iter::empty(), capacity), length: 0 },
            _ => Members::Long(Arc::new(Indexed { list: Vec::with_capacity(capacity), index: BTreeMap::new() })),
        }
    }

    /// Takes the members out of a list.
    pub fn of(list: &mut [Member]) -> Members {
        if (1..=SHORT_MAX).contains(&list.len()) && are_distinct(list) {
            return Members::Short { length: list.len(), slots: list.iter_mut().map(take).collect() };
        }
        let mut members = Members::with_capacity(list.len());
        list.iter_mut().map(take).for_each(|(name, value)| drop(members.insert(name, value)));
        members
    }

    /// `text` is that of a map with members.
    pub fn printed(text: &str) -> Members {
        Members::Printed(Arc::new(Printed { text: text.into(), parsed: OnceLock::new() }))
    }

    #[inline]
    pub fn list(&self) -> &[Member] {
        match self {
            Members::None => &[],
            Members::Short { slots, length } => &slots[..*length],
            Members::Long(long) => &long.list,
            Members::Printed(printed) => printed.list(),
        }
    }

    /// For changes of values. Names must stay as they are.
    pub fn list_mut(&mut self) -> &mut [Member] {
        if let Members::Printed(printed) = self {
            *self = printed.members().clone();
        }
        match self {
            Members::None | Members::Printed(_) => &mut [],
            Members::Short { slots, length } => &mut unshared(slots, *length)[..*length],
            Members::Long(long) => &mut Arc::make_mut(long).list,
        }
    }

    pub fn into_list(self) -> Vec<Member> {
        match self {
            Members::None => Vec::new(),
            Members::Short { mut slots, length } => match Arc::get_mut(&mut slots) {
                Some(own) => own[..length].iter_mut().map(take).collect(),
                None => slots[..length].to_vec(),
            },
            Members::Long(long) => Arc::unwrap_or_clone(long).list,
            Members::Printed(printed) => printed.list().to_vec(),
        }
    }

    pub fn position(&self, name: &str) -> Option<usize> {
        match self {
            Members::Short { slots, length } => slots[..*length].iter().position(|(other, _)| is_same(other, name)),
            Members::None => None,
            Members::Long(long) => long.position(name),
            Members::Printed(printed) => printed.position(name),
        }
    }

    /// Appends a member whose name is new.
    pub fn push(&mut self, member: Member) {
        match self {
            Members::None => *self = Members::Short { slots: slots_of(std::iter::once(member), 4), length: 1 },
            Members::Short { length: SHORT_MAX, .. } => {
                let mut long = Indexed { list: take(self).into_list(), index: BTreeMap::new() };
                long.list.push(member);
                long.reindex();
                *self = Members::Long(Arc::new(long));
            }
            Members::Short { slots, length } => {
                let own = unshared(slots, *length);
                match own.get_mut(*length) {
                    Some(spare) => *spare = member,
                    None => {
                        *slots =
                            slots_of(own.iter_mut().map(take).chain([member]), SHORT_MAX.min(2 * *length + SPARE_SLOTS))
                    }
                }
                *length += 1;
            }
            Members::Long(long) => {
                let long = Arc::make_mut(long);
                long.index.insert(member.0.clone(), long.list.len());
                long.list.push(member);
            }
            Members::Printed(printed) => {
                *self = printed.members().clone();
                self.push(member);
            }
        }
    }

    pub fn insert(&mut self, name: Name, value: Value) -> Option<Value> {
        let Some(at) = self.position(&name) else {
            self.push((name, value));
            return None;
        };
        Some(std::mem::replace(&mut self.list_mut()[at].1, value))
    }

    pub fn remove(&mut self, at: usize) -> Value {
        let list = self.list_mut();
        let (name, value) = take(&mut list[at]);
        list[at..].rotate_left(1);
        match self {
            Members::None | Members::Printed(_) => {}
            Members::Short { length, .. } => *length -= 1,
            Members::Long(long) => {
                let long = Arc::make_mut(long);
                long.list.pop();
                long.index.remove(&name);
                long.index.values_mut().filter(|later| **later > at).for_each(|later| *later -= 1);
            }
        }
        value
    }

    pub fn retain(&mut self, keep: &mut dyn FnMut(&Name, &mut Value) -> bool) {
        let (list, mut kept) = (self.list_mut(), 0);
        for at in 0..list.len() {
            let (name, value) = &mut list[at];
            if !keep(name, value) {
                list[at] = Member::default();
                continue;
            }
            if kept < at {
                list.swap(kept, at);
            }
            kept += 1;
        }
        match self {
            Members::Short { length, .. } => *length = kept,
            Members::Long(long) if kept < long.list.len() => {
                let long = Arc::make_mut(long);
                long.list.truncate(kept);
                long.reindex();
            }
            _ => {}
        }
    }

    pub fn sort(&mut self) {
        self.list_mut().sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        if let Members::Long(long) = self {
            Arc::make_mut(long).reindex();
        }
    }
}

/// Compares only names that have the same bit in a small filter.
fn are_distinct(list: &[Member]) -> bool {
    let mut seen = 0u64;
    list.iter().enumerate().all(|(at, (name, _))| {
        let bit = 1 << ((5 * name.len() + usize::from(name.bytes().next_back().unwrap_or(0))) % 64);
        let is_new = seen & bit == 0 || !list[..at].iter().any(|(other, _)| is_same(other, name));
        seen |= bit;
        is_new
    })
}

/// Compares names. Most are so short that calling `memcmp` would take longer.
#[inline]
pub(crate) fn is_same(a: &Name, b: &str) -> bool {
    fn have_same_ends<const N: usize>(a: &[u8], b: &[u8]) -> bool {
        a.first_chunk::<N>() == b.first_chunk() && a.last_chunk::<N>() == b.last_chunk()
    }
    if a.len() != b.len() {
        return false;
    }
    let (a, b) = (a.as_bytes(), b.as_bytes());
    match b.len() {
        2..4 => have_same_ends::<2>(a, b),
        4..8 => have_same_ends::<4>(a, b),
        8..16 => have_same_ends::<8>(a, b),
        16..=32 => have_same_ends::<16>(a, b),
        _ => a == b,
    }
}
