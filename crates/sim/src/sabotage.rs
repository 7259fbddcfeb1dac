//! Faults that are built in on purpose, to show that the checks can fail: `stead-sim sabotage`.

use crate::checks::{self, Check};
use crate::world::World;
use crate::{Options, run};

/// A check has to find its fault with one of this many seeds.
const SEEDS: u64 = 40;

/// A fault that tests build into the product's behaviour, to see that a check finds it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sabotage {
    #[default]
    None,
    /// Nodes confirm the deletion of a pod when they have only begun to stop it.
    ConfirmEarly,
    /// Shims let containers with a fence run on.
    IgnoreFence,
    /// A crash loses the last batch that was acknowledged.
    LoseLastBatch,
    /// A watch loses frames, repeats them, or delivers them in the wrong order.
    DropFrame,
    RepeatFrame,
    SwapFrames,
    /// A bookmark has a revision from the future.
    BookmarkEarly,
    /// A second cursor misses a frame.
    ForgetFrame,
    /// A page of a list misses an object.
    ForgetItem,
    /// Claims are deleted without a recorded request of a user.
    StealClaims,
    /// The same for pods, pods of ReplicaSets, StatefulSets, and ConfigMaps.
    StealPods,
    StealReplicas,
    StealSets,
    StealConfigs,
    /// Pods of a StatefulSet are created out of order.
    MakePodsEarly,
    /// More pods are created than a ReplicaSet wants.
    MakePodsTwice,
    /// Pods are evicted without regard to disruption budgets.
    EvictAnyway,
    /// Writes never stop.
    Flutter,
    /// The control plane's derived sums miss all events.
    Miscount,
    /// A message causes another one at once, for ever.
    Flood,
    /// A part panics.
    Panic,
    /// No controller runs after the last restart.
    Idle,
}

/// Each fault, and a check that must find it.
pub static CASES: &[(Sabotage, &Check)] = &[
    (Sabotage::ConfirmEarly, &checks::AT_MOST_ONE),
    (Sabotage::IgnoreFence, &checks::AT_MOST_ONE),
    (Sabotage::LoseLastBatch, &checks::DURABLE),
    (Sabotage::DropFrame, &checks::RELIABLE),
    (Sabotage::DropFrame, &checks::FOLD),
    (Sabotage::RepeatFrame, &checks::UNIQUE),
    (Sabotage::SwapFrames, &checks::ORDERED),
    (Sabotage::BookmarkEarly, &checks::BOOKMARKED),
    (Sabotage::ForgetFrame, &checks::RESUMABLE),
    (Sabotage::ForgetItem, &checks::PAGED),
    (Sabotage::Idle, &checks::LEVEL),
    (Sabotage::StealClaims, &checks::KEPT),
    (Sabotage::StealPods, &checks::ROLLOUT),
    (Sabotage::StealReplicas, &checks::COUNTED),
    (Sabotage::MakePodsTwice, &checks::COUNTED),
    (Sabotage::StealSets, &checks::OWNED),
    (Sabotage::StealConfigs, &checks::OWNED),
    (Sabotage::MakePodsEarly, &checks::ORDER),
    (Sabotage::EvictAnyway, &checks::BUDGET),
    (Sabotage::Miscount, &checks::SUMMED),
    (Sabotage::Flutter, &checks::STABLE),
    (Sabotage::Flood, &checks::BOUNDED),
    (Sabotage::Panic, &checks::HEALTHY),
];

/// Runs seeds with a fault until this check fails. Returns how many it took.
///
/// # Errors
/// If the check never fails; the text names the checks that did.
pub fn find(sabotage: Sabotage, by: &'static Check) -> Result<u64, String> {
    let options = Options { sabotage, ..Options::default() };
    let mut others = Vec::new();
    // Half of all seeds have no fences, and a run that finds nothing takes long.
    let may_show =
        |seed: &u64| sabotage != Sabotage::IgnoreFence || World::new(*seed, &options).nodes[0].fence_after.is_some();
    for (seed, runs) in (0..SEEDS).filter(may_show).zip(1..) {
        match run(seed, &options) {
            Err(failure) if failure.check == by => return Ok(runs),
            Err(failure) => others.push((seed, failure.check.name, failure.detail)),
            Ok(_) => {}
        }
    }
    Err(format!("{} did not find {sabotage:?}; other checks found {others:?}", by.name))
}
