//! Indexes of PersistentVolumeClaims and PersistentVolumes: the pods that use a claim, the volumes reserved for it, and
//! available volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use stead_api::{Key, Object, Quantity};
use stead_kinds::persistentvolume::disks::Share;

use super::read_count;
use crate::facts::hashed::{Hashed, hashed_key};
use crate::facts::matching;
use crate::facts::names::CLAIM;
use crate::facts::state::{claim_names, has_same_spec};
use crate::facts::volume::{claim_of, class_name, ends_of, volume_name};

/// A volume's place in the order of best fit.
pub type BySize = (Quantity, Key);

/// A part of the available volumes of a storage class.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pool {
    All,
    /// The volumes whose node affinity names this host.
    OfHost(String),
    /// The volumes that are not limited to named hosts.
    Shared,
}

/// What an unbound claim asks for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Wanted {
    Volume(String),
    /// Any volume of a storage class that meets these requirements.
    Class(String, String),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Storage {
    /// The pods that use a claim, and the volumes whose claimRef names it, by claim. The claim need not exist.
    users: BTreeMap<Hashed<Key>, BTreeSet<Key>>,
    volumes: BTreeMap<Hashed<Key>, BTreeSet<Key>>,
    /// The volumes without a claimRef, by storage class.
    free: BTreeMap<(String, Pool), BTreeSet<BySize>>,
    unbound: BTreeMap<Wanted, BTreeSet<Key>>,
    /// The VolumeAttachments of each volume and of each node.
    attachments: BTreeMap<Key, BTreeSet<Key>>,
    csi_volumes: usize,
    /// The sum of the sizes of volumes, by named disk and node.
    on_disks: BTreeMap<(String, String), u128>,
}

impl Storage {
    pub fn users_of(&self, claim: &Key) -> impl Iterator<Item = &Key> {
        self.users.get(&hashed_key(claim)).into_iter().flatten()
    }

    pub fn is_user(&self, claim: &Key, pod: &Key) -> bool {
        self.users.get(&hashed_key(claim)).is_some_and(|pods| pods.contains(pod))
    }

    pub fn count_users(&self, claim: &Key) -> usize {
        self.users.get(&hashed_key(claim)).map_or(0, BTreeSet::len)
    }

    pub fn volumes_for(&self, claim: &Key) -> impl Iterator<Item = &Key> {
        self.volumes.get(&hashed_key(claim)).into_iter().flatten()
    }

    /// The volumes without a claimRef, from a size on.
    pub fn free<'s>(&'s self, class: &str, pool: Pool, from: &BySize) -> impl Iterator<Item = &'s BySize> + use<'s> {
        let volumes = self.free.get(&(class.to_owned(), pool)).map(|volumes| volumes.range(from..));
        volumes.into_iter().flatten().inspect(|_| read_count::add(1))
    }

    pub fn attachments_of(&self, volume_or_node: &Key) -> impl Iterator<Item = &Key> {
        self.attachments.get(volume_or_node).into_iter().flatten()
    }

    /// The users of a claim and then the attachments of its volume, which is the order of their keys, starting after a
    /// key.
    pub fn users_and_attachments(
        &self,
        claim: Option<&Key>,
        volume: &Key,
        after: Option<&Key>,
    ) -> impl Iterator<Item = &Key> + use<'_> {
        let users = claim.and_then(|claim| self.users.get(&hashed_key(claim)));
        keys_after(users, after).chain(keys_after(self.attachments.get(volume), after))
    }

    pub fn has_csi_volumes(&self) -> bool {
        self.csi_volumes > 0
    }

    pub fn attachment(&mut self, old: Option<&Object>, new: Option<&Object>) {
        for (attachment, is_more) in [(old, false), (new, true)] {
            let Some(attachment) = attachment else { continue };
            for end in ends_of(attachment) {
                change(&mut self.attachments, &end, attachment.key.clone(), is_more);
            }
        }
    }

    /// The claims that name a volume, and are unbound or have lost it.
    pub fn claims_naming(&self, volume: &str) -> impl Iterator<Item = &Key> + use<'_> {
        self.unbound.get(&Wanted::Volume(volume.to_owned())).into_iter().flatten()
    }

    /// The unbound claims of a storage class, in groups that accept the same volumes.
    pub fn claim_groups(&self, class: &str) -> impl Iterator<Item = &BTreeSet<Key>> {
        let groups = self.unbound.range(Wanted::Class(class.to_owned(), String::new())..);
        groups.map_while(move |(wanted, claims)| {
            matches!(wanted, Wanted::Class(own, _) if own == class).then_some(claims)
        })
    }

    /// Follows a write of a pod. Returns the claims whose users have changed.
    pub fn pod(&mut self, old: Option<&Object>, new: Option<&Object>) -> Vec<Key> {
        let names =
            |pod: Option<&Object>| pod.map(|pod| claim_names(&pod.key.name, &pod.view::<Pod>())).unwrap_or_default();
        let (before, after) = (names(old), names(new));
        let mut claims = Vec::new();
        if before == after {
            return claims;
        }
        for (pod, names, is_more) in [(old, before, false), (new, after, true)] {
            for name in names {
                let Some(pod) = pod else { continue };
                let claim = Key::new(CLAIM, &pod.key.namespace, &name);
                change(&mut self.users, &hashed_key(&claim), pod.key.clone(), is_more);
                claims.push(claim);
            }
        }
        claims
    }

    pub fn claim(&mut self, old: Option<&Object>, new: Option<&Object>) {
        for (claim, is_more) in [(old, false), (new, true)] {
            let Some(claim) = claim.filter(|claim| !matching::is_bound(claim) || matching::is_lost(claim)) else {
                continue;
            };
            let any = || Wanted::Class(class_name(claim).unwrap_or_default(), matching::requirements(claim));
            let wanted = volume_name(claim).map_or_else(any, Wanted::Volume);
            change(&mut self.unbound, &wanted, claim.key.clone(), is_more);
        }
    }

    /// The bytes of the volumes that each node has on its disk of this name.
    pub fn on_disk(&self, disk: &str) -> impl Iterator<Item = (&str, u128)> {
        let sums = self.on_disks.range((disk.to_owned(), String::new())..);
        sums.map_while(move |((own, node), bytes)| (own == disk).then_some((node.as_str(), *bytes)))
    }

    pub fn has_named_disks(&self) -> bool {
        !self.on_disks.is_empty()
    }

    fn count_share(&mut self, volume: Option<&Object>, apply: fn(u128, u128) -> u128) {
        let Some(share) = volume.and_then(Share::of) else { return };
        let key = (share.disk.to_owned(), share.node);
        let sum = apply(self.on_disks.remove(&key).unwrap_or(0), share.bytes.into());
        if sum > 0 {
            self.on_disks.insert(key, sum);
        }
    }

    pub fn volume(&mut self, old: Option<&Object>, new: Option<&Object>) {
        self.count_share(old, u128::saturating_sub);
        self.count_share(new, u128::saturating_add);
        if old.zip(new).is_some_and(|(old, new)| has_same_spec(old, new) && matching::claim_uid(new).is_some()) {
            return;
        }
        // Removes the old entry first, because the new one may be equal.
        for (volume, is_more) in [(old, false), (new, true)] {
            let Some(volume) = volume else { continue };
            let typed = volume.view::<PersistentVolume>();
            let Some(spec) = &typed.spec else { continue };
            if spec.csi.is_some() {
                self.csi_volumes = if is_more { self.csi_volumes + 1 } else { self.csi_volumes - 1 };
            }
            let key = volume.key.clone();
            match claim_of(volume) {
                Some(claim) => change(&mut self.volumes, &hashed_key(&claim), key, is_more),
                None => {
                    let class = stead_kinds::persistentvolume::class_name(&typed);
                    let of_hosts =
                        matching::hostnames(volume).map(|hosts| hosts.into_iter().map(Pool::OfHost).collect());
                    for pool in of_hosts.unwrap_or(vec![Pool::Shared]).into_iter().chain([Pool::All]) {
                        change(
                            &mut self.free,
                            &(class.to_owned(), pool),
                            (matching::capacity(volume), key.clone()),
                            is_more,
                        );
                    }
                }
            }
        }
    }
}

/// The keys of a set that may be missing, starting after a key.
pub fn keys_after<'s>(set: Option<&'s BTreeSet<Key>>, after: Option<&Key>) -> impl Iterator<Item = &'s Key> + use<'s> {
    set.map(|set| set.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))).into_iter().flatten()
}

/// Adds an element to a set or removes it. Empty sets are removed.
pub fn change<K: Ord + Clone, V: Ord>(sets: &mut BTreeMap<K, BTreeSet<V>>, of: &K, one: V, is_more: bool) {
    if is_more {
        sets.entry(of.clone()).or_default().insert(one);
        return;
    }
    let Some(set) = sets.get_mut(of) else { return };
    set.remove(&one);
    if set.is_empty() {
        sets.remove(of);
    }
}
