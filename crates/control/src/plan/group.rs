//! `Group`: a set of keys that one change concerns and that may be large. It can be read in parts while the cluster
//! changes.

use std::sync::Arc;

use stead_api::{Key, KindName, Object};
use stead_kinds::statefulset::addresses::holder;

use crate::facts::names::{LEASE, NODE_LEASES, POD};
use crate::facts::volume::{ends_of, key_on};
use crate::index::links::Link;
use crate::index::pending_pods::{ClassId, Classes};
use crate::index::read_count;
use crate::plan::heartbeat_times::late_node;
use crate::plan::{View, lookup};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    All(KindName),
    /// The dependents of the owner with this uid.
    Owned(String),
    Linked(Link),
    /// The pods of a namespace for which a stable address is reserved.
    AddressHolders(Arc<str>),
    /// The attach/detach controller's keys for this volume on each of its nodes.
    NodesOfVolume(Key),
    /// The pending pods with claims, of one StatefulSet or of all.
    PendingWithClaims(Option<Key>),
    /// The first pending pod of each class.
    FirstPending(Classes),
    /// The ready nodes that have not renewed their Leases lately.
    LateNodes,
}

/// An entry of the index behind a group. Reading can go on after it, even if it was removed.
#[derive(Clone, Debug)]
pub enum Position {
    Key(Key),
    Class(ClassId),
}

/// Not every entry stands for a key, so that a reader can limit its work.
type Entry = (Position, Option<Key>);

impl Group {
    /// The entries after a position that this group has returned before.
    pub fn entries<'a>(&'a self, view: &'a View, after: Option<&'a Position>) -> impl Iterator<Item = Entry> + 'a {
        let (key, class) = match after {
            Some(Position::Key(key)) => (Some(key), None),
            Some(Position::Class(class)) => (None, Some(class)),
            None => (None, None),
        };
        let (links, pending) = (&view.index.links, &view.index.scheduling.pending_pods);
        let itself = |key: &Key| (Position::Key(key.clone()), Some(key.clone()));
        let entries: Box<dyn Iterator<Item = Entry>> = match self {
            Group::All(kind) => Box::new(view.snapshot.list_after(kind, "", key).map(|one| &one.key).map(itself)),
            Group::Owned(uid) => Box::new(view.snapshot.owned_keys(uid, key).map(itself)),
            Group::Linked(link) => Box::new(links.after(link, key).map(itself)),
            Group::AddressHolders(namespace) => {
                let addresses = links.after(&Link::StableAddressIn(Arc::clone(namespace)), key);
                Box::new(addresses.map(|key| (Position::Key(key.clone()), view.at(key).and_then(|one| holder(one)))))
            }
            Group::NodesOfVolume(volume) => {
                let entries = view.at(volume).map(|volume| keys_on_nodes(view, volume, key));
                Box::new(entries.into_iter().flatten().map(|(source, key)| (Position::Key(source.clone()), key)))
            }
            Group::PendingWithClaims(set) => Box::new(pending.with_claims(set.as_ref(), key).map(itself)),
            Group::FirstPending(classes) => {
                Box::new(pending.first_pods(*classes, class).map(|(class, pod)| (Position::Class(class), pod.cloned())))
            }
            Group::LateNodes => {
                let leases = view.snapshot.list_after(LEASE, NODE_LEASES, key);
                Box::new(leases.map(|lease| (Position::Key(lease.key.clone()), late_node(view, lease))))
            }
        };
        entries.inspect(|_| read_count::add(1))
    }

    /// All keys at once. For the simulator and for tests.
    pub fn keys(&self, view: &View) -> Vec<Key> {
        self.entries(view, None).filter_map(|(_, key)| key).collect()
    }
}

/// The pods and the attachments of a volume after one of them, each with the volume's key on its node.
pub fn keys_on_nodes<'a>(
    view: &'a View,
    volume: &'a Object,
    after: Option<&Key>,
) -> impl Iterator<Item = (&'a Key, Option<Key>)> {
    let key_for = |source: &Arc<Object>| match source.key.kind {
        POD => source.field("spec.nodeName").filter(|node| !node.is_empty()).map(|node| key_on(volume, node)),
        _ => Some(key_on(volume, &ends_of(source)[1].name)),
    };
    let claim = lookup::claim_of_volume(view, volume).map(|claim| &claim.key);
    let sources = view.index.scheduling.storage.users_and_attachments(claim, &volume.key, after);
    sources.map(move |source| (source, view.at(source).and_then(key_for)))
}
