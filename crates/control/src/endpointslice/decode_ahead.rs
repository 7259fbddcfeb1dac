//! Decodes the pods of the next EndpointSlice in parts. Pods that were not written lately take longer to decode than a plan may take.

use std::collections::BTreeSet;

use stead_api::{Key, Revision};

use super::{endpoint, next_pods};
use crate::cost::DECODE_COST;
use crate::facts;
use crate::memory::Memory;
use crate::names::{ENDPOINT_SLICE, POD};
use crate::plan::{Plan, View};

/// A plan decodes this many pods however little is left of its slice.
const AT_ONCE_MIN: usize = 16;
/// A pod is likely to stay decoded for this many writes after its own.
const STAYS_DECODED_FOR: Revision = 2000;

/// The unfinished plan, unless the remaining pods fit into the slice.
pub fn next_part(view: &View, service: &Key) -> Option<Plan> {
    let current = view.derived.service_endpoints.of(service);
    let at_once = usize::try_from(view.budget() / DECODE_COST).unwrap_or(usize::MAX).max(AT_ONCE_MIN);
    let pod = |name: &str| view.get(POD, &service.namespace, name);
    let first = current.outdated_pods().next().filter(|_| current.outdated_pods().len() > at_once)?;
    pod(first).filter(|pod| pod.revision() + STAYS_DECODED_FOR < view.snapshot.revision())?;

    let mut names: BTreeSet<&str> = next_pods(current, 1).map(|name| &**name).collect();
    let slices = names.iter().flat_map(|name| current.slices_of(name));
    let slices =
        Vec::from_iter(slices.filter_map(|name| Some(view.get(ENDPOINT_SLICE, &service.namespace, name)?.value())));
    let neighbours = slices.iter().flat_map(|slice| facts::list(&slice["endpoints"])).map(endpoint::pod_name);
    names.extend(neighbours.filter(|name| current.is_outdated(name)));

    let decoded = if let Some(Memory::Decoded(count)) = view.memory { *count } else { 0 };
    (names.len() > decoded + at_once).then(|| {
        names.into_iter().skip(decoded).take(at_once).filter_map(pod).for_each(|pod| drop(pod.view_ahead()));
        Plan::unfinished(Memory::Decoded(decoded + at_once), at_once as u64 * DECODE_COST)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::World;
    use crate::names::SERVICE;

    #[test]
    fn old_pods_are_decoded_in_parts_and_new_ones_are_not() {
        let parts = |later_writes: Revision| {
            let pods = (1..=100).map(|n| format!("pod web-{n} ready ip=10.244.0.{n}\n"));
            let world = World::of(&(String::from_iter(pods) + &"cm other\n".repeat(later_writes as usize) + "svc web"));
            let next = |memory: Option<&Memory>| {
                next_part(&View { writes_max: 20, memory, ..world.view() }, &Key::new(SERVICE, "default", "web"))?
                    .remember
            };
            Vec::from_iter(std::iter::successors(next(None), |memory| next(Some(memory))))
        };
        assert_eq!(parts(0), []);
        assert_eq!(parts(STAYS_DECODED_FOR), [Memory::Decoded(40), Memory::Decoded(80)]);
    }
}
