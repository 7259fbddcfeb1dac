//! Chooses the pods that a scale-down deletes.
//!
//! Among pods of equal rank, those on the nodes with the most related pods come first, which takes a pass over the
//! nodes. If they are many, the pass is made in parts, and its result serves the next plans.
//!
//! So beyond 512 nodes, the order of up to 500 deletions may be ten seconds old.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::ops::Bound;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use stead_json::Name;

use super::{Age, AgesByNode, Rank, Replicas};
use crate::facts::hashed::Hashed;
use crate::index::read_count;

const NODES_AT_ONCE: usize = if cfg!(any(test, feature = "fixture")) { 64 } else { 512 };
/// Kubernetes deletes as many pods before it sorts them again.
const RANKED_MAX: usize = 500;
/// For so long, pods that have come since the pass may be overlooked.
const VALID_FOR: SignedDuration = SignedDuration::from_secs(10);

/// The number of related pods on a pod's node, its age, and that node.
type Candidate = (Reverse<usize>, Age, Hashed<Name>);

/// The first pods of one rank in the order of deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ranking {
    rank: Rank,
    /// When the last part was read, and its last node if more may follow.
    read_at: Timestamp,
    last_node: Option<Hashed<Name>>,
    candidates: Arc<[Candidate]>,
    /// How many of the first candidates have left the rank.
    gone: usize,
}

impl Ranking {
    /// The candidates that still have the rank, with their indexes. There are none until all nodes are read.
    fn remaining(&self, nodes: &AgesByNode) -> impl Iterator<Item = (usize, &Candidate)> {
        let candidates = self.candidates.iter().enumerate().skip(self.gone).take_while(|_| self.last_node.is_none());
        candidates.filter(|(_, (_, age, node))| nodes.get(node).is_some_and(|ages| ages.contains(age)))
    }

    /// Keeps a complete ranking until it is used up. Otherwise reads the next nodes.
    fn advanced(
        known: Option<&Ranking>,
        (rank, nodes): (Rank, &AgesByNode),
        related: &[&Replicas],
        now: Timestamp,
    ) -> Ranking {
        let known = known.filter(|known| known.rank == rank && now.duration_since(known.read_at) < VALID_FOR);
        if let Some(known) = known
            && let Some((gone, _)) = known.remaining(nodes).next()
        {
            return Ranking { gone, ..known.clone() };
        }
        let (start, earlier) = match known {
            Some(Ranking { last_node: Some(last), candidates, .. }) => (Bound::Excluded(last), &**candidates),
            _ => (Bound::Unbounded, &[][..]),
        };
        let mut rest = nodes.range((start, Bound::Unbounded));
        let mut earlier = earlier.iter().cloned().peekable();
        let mut new = in_order(rest.clone().take(NODES_AT_ONCE), related).peekable();
        let merged = std::iter::from_fn(move || {
            earlier.next_if(|earlier| new.peek().is_none_or(|new| earlier < new)).or_else(|| new.next())
        });
        let candidates = merged.take(RANKED_MAX).collect();
        let last_node = rest.nth(NODES_AT_ONCE - 1).map(|(node, _)| node.clone());
        Ranking { rank, read_at: now, last_node, candidates, gone: 0 }
    }
}

impl Replicas {
    /// The names of up to `most` pods to delete first. `related` are this set and its siblings. If a ranking is
    /// returned, the next call needs it, and may find more pods.
    pub fn to_delete(
        &self,
        most: usize,
        related: &[&Replicas],
        known: Option<&Ranking>,
        now: Timestamp,
    ) -> (Vec<Arc<str>>, Option<Ranking>) {
        let mut chosen = Vec::new();
        for (rank, nodes) in &self.ranks {
            let left = most - chosen.len();
            if left == 0 {
                break;
            }
            if nodes.len() > NODES_AT_ONCE {
                let ranking = Ranking::advanced(known, (*rank, nodes), related, now);
                chosen.extend(ranking.remaining(nodes).take(left).map(|(_, (_, age, _))| Arc::clone(&age.name)));
                return (chosen, Some(ranking));
            }
            chosen.extend(in_order(nodes.iter(), related).take(left).map(|(_, age, _)| age.name));
        }
        (chosen, None)
    }
}

/// Merges the ordered pods of several nodes, lazily.
fn in_order<'p>(
    nodes: impl Iterator<Item = (&'p Hashed<Name>, &'p BTreeSet<Age>)>,
    related: &[&Replicas],
) -> impl Iterator<Item = Candidate> {
    let mut rest: Vec<_> = nodes.map(|(node, ages)| (node, ages.iter())).collect();
    read_count::add(rest.len());
    let crowd = |node| Reverse(related.iter().filter_map(|pods| pods.on_node.get(node)).sum::<usize>());
    let firsts =
        rest.iter_mut().enumerate().filter_map(|(index, (node, ages))| Some((crowd(*node), ages.next()?, index)));
    let mut heads: BinaryHeap<_> = firsts.map(Reverse).collect();
    std::iter::from_fn(move || {
        let Reverse((crowd, age, index)) = heads.pop()?;
        let (node, ages) = &mut rest[index];
        heads.extend(ages.next().map(|next| Reverse((crowd, next, index))));
        Some((crowd, age.clone(), node.clone()))
    })
}
