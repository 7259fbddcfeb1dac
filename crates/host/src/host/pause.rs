//! `stead pause`: containers that stand still until `stead unpause`.
//!
//! The kernel alone remembers which: it does so while the server is away, too.

use std::collections::BTreeMap;
use std::io;

use stead_node::action::ContainerRef;

use crate::Host;
use crate::record::TrackedContainer;

impl Host {
    /// The running containers that are paused, or those that are not, and the namespaces of their pods, in these
    /// namespaces or in all.
    fn running(&self, is_paused: bool, namespaces: Option<&[String]>) -> io::Result<Vec<(ContainerRef, String)>> {
        let state = self.inner.state();
        let running: Vec<ContainerRef> =
            state.values().filter(|known| known.is_running()).map(|known| known.record.key()).collect();
        drop(state);
        let mut found = Vec::new();
        for key in running.into_iter().filter(|key| self.is_paused(key) == is_paused) {
            // A pod that goes meanwhile is not in the way.
            let Some(pod) = self.sandbox_record(&key.pod)? else { continue };
            if namespaces.is_none_or(|names| names.contains(&pod.namespace)) {
                found.push((key, pod.namespace));
            }
        }
        Ok(found)
    }

    /// Freezes the containers that run in these namespaces, or everywhere, and returns how many that were.
    pub fn pause(&self, namespaces: Option<&[String]>) -> io::Result<usize> {
        let _change = self.gate.enter();
        let mut count = 0;
        for (key, _) in self.running(false, namespaces)? {
            match self.cgroups.freeze(&self.container_group(&key)) {
                Ok(()) => count += 1,
                Err(_) if self.has_ended(&key) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(count)
    }

    /// Lets paused containers go on and returns how many that were.
    pub fn unpause(&self, namespaces: Option<&[String]>) -> io::Result<usize> {
        let _change = self.gate.enter();
        let paused = self.running(true, namespaces)?;
        paused.iter().try_for_each(|(key, _)| self.cgroups.thaw(&self.container_group(key)))?;
        Ok(paused.len())
    }

    /// How many containers are paused, by namespace.
    pub fn paused(&self) -> io::Result<BTreeMap<String, usize>> {
        let mut counts = BTreeMap::new();
        for (_, namespace) in self.running(true, None)? {
            *counts.entry(namespace).or_default() += 1;
        }
        Ok(counts)
    }

    pub(crate) fn is_paused(&self, key: &ContainerRef) -> bool {
        self.cgroups.is_frozen(&self.container_group(key))
    }

    /// Lets a container follow what it is about to be told.
    pub(crate) fn wake(&self, known: &TrackedContainer) {
        let _change = self.enter_gate(&known.record.key().pod);
        // Whatever fails here shows in what follows.
        let _ = self.cgroups.thaw(&self.container_group(&known.record.key()));
    }
}
