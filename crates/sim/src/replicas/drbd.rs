//! DRBD 8.4 with protocol C and the fencing policy `resource-and-stonith`, after `drbd.conf(5)`, `drbd_state.c` and
//! `drbd_nl.c`.
//!
//! - A connected primary completes a write when both disks have it. Each side notices a lost connection at a time of
//!   its own.
//! - Each write stands for one with `fdatasync`. That flushes the primary's disk. The peer flushes its own at a later
//!   time, and until then a power cut takes the write from it, while its metadata still says UpToDate.
//! - A primary freezes when it loses a peer that was UpToDate. It goes on when they connect again, or after
//!   `resume-io`, which completes the waiting writes although only one disk has them.
//! - The target of a sync is Inconsistent until that ends, and cannot be promoted without force. A primary refuses to
//!   be the target.
//!
//! Disks fail only while their machine is off. In place of generation ids, the side that is not told to discard its
//! data is the source.

use std::collections::BTreeSet;

use stead_kinds::persistentvolume::replicas::Replicas;
use stead_node::replica::{Act, Device, Disk, Link};

pub const MACHINES: usize = 3;

#[derive(Default)]
struct Machine {
    device: Device,
    /// The writes on its disk.
    data: BTreeSet<u64>,
    /// Those of them that are only in the disk's cache.
    cached: BTreeSet<u64>,
    is_consistent: bool,
    /// Whom it connects to, with the secret of which term, and whether it gives its data up.
    connection: Option<(usize, u64, bool)>,
    /// Whether its TCP connection is alive, which it may not know.
    is_established: bool,
    waiting: Vec<u64>,
    completed: Vec<u64>,
    is_off: bool,
    is_cut: bool,
}

#[derive(Default)]
pub struct Drbd([Machine; MACHINES]);

impl Machine {
    fn lose_connection(&mut self, link: Link) {
        self.device.is_frozen |= self.device.is_primary && self.device.link == Link::InSync;
        self.device.link = link;
        if !self.device.is_frozen {
            self.complete();
        }
    }

    fn complete(&mut self) {
        if !self.waiting.is_empty() {
            self.cached.clear();
        }
        self.data.extend(&self.waiting);
        self.completed.append(&mut self.waiting);
    }
}

impl Drbd {
    pub fn device(&self, machine: usize) -> Device {
        let Machine { device, is_consistent, .. } = &self.0[machine];
        Device { disk: device.disk.map(|_| if *is_consistent { Disk::Whole } else { Disk::Behind }), ..*device }
    }

    pub fn data(&self, machine: usize) -> &BTreeSet<u64> {
        &self.0[machine].data
    }

    pub fn is_off(&self, machine: usize) -> bool {
        self.0[machine].is_off
    }

    pub fn are_two_in_sync(&self) -> bool {
        self.0.iter().filter(|one| one.is_established && one.device.link == Link::InSync).count() == 2
    }

    pub fn take_completed(&mut self, machine: usize) -> Vec<u64> {
        std::mem::take(&mut self.0[machine].completed)
    }

    fn hang_up(&mut self, machine: usize) {
        if let (true, Some((peer, ..))) = (self.0[machine].is_established, self.0[machine].connection) {
            [machine, peer].iter().for_each(|end| self.0[*end].is_established = false);
        }
    }

    pub fn cut(&mut self, machine: usize) {
        self.hang_up(machine);
        self.0[machine].is_cut = true;
    }

    pub fn heal(&mut self, machine: usize) {
        (self.0[machine].is_off, self.0[machine].is_cut) = (false, false);
    }

    pub fn power_off(&mut self, machine: usize, loses_disk: bool) {
        self.stop(machine, loses_disk);
        let own = &mut self.0[machine];
        own.data = &own.data - &std::mem::take(&mut own.cached);
        own.is_off = true;
    }

    fn stop(&mut self, machine: usize, loses_disk: bool) {
        self.hang_up(machine);
        let own = &mut self.0[machine];
        let before = std::mem::take(own);
        own.is_cut = before.is_cut;
        if !loses_disk {
            let Device { term, has_formatted, is_write_through, .. } = before.device;
            own.device = Device { term, has_formatted, is_write_through, ..Device::default() };
            own.data = before.data;
            own.cached = before.cached;
            own.is_consistent = before.is_consistent;
        }
    }

    pub fn write(&mut self, machine: usize, write: u64) {
        let own = &mut self.0[machine];
        own.waiting.push(write);
        if !own.device.is_frozen {
            own.data.insert(write);
            own.cached.insert(write);
            if matches!(own.device.link, Link::Off | Link::Waiting) {
                own.complete();
            }
        }
    }

    /// What the kernel of one machine does by itself.
    pub fn tick(&mut self, machine: usize) {
        self.0[machine].cached.clear();
        let Some((peer, term, discards)) = self.0[machine].connection else { return };
        let Ok([own, peer]) = self.0.get_disjoint_mut([machine, peer]) else { return };
        let is_awaited = peer.device.link == Link::Waiting
            && peer.connection == Some((machine, term, true))
            && !peer.device.is_primary;
        let link = match own.device.link {
            Link::Syncing | Link::InSync if !own.is_established => return own.lose_connection(Link::Waiting),
            _ if discards => return,
            Link::Waiting if !is_awaited || own.is_cut || peer.is_cut => return,
            Link::Waiting if !peer.is_consistent || own.data != peer.data => Link::Syncing,
            _ => Link::InSync,
        };
        own.device.is_frozen = false;
        own.complete();
        peer.is_consistent = link == Link::InSync;
        if !peer.device.is_write_through {
            peer.cached.extend(own.data.difference(&peer.data));
        }
        peer.data = if peer.is_consistent { own.data.clone() } else { BTreeSet::new() };
        [own, peer].into_iter().for_each(|end| (end.device.link, end.is_established) = (link, true));
    }

    pub fn perform(&mut self, machine: usize, act: Act, record: &Replicas, peer: Option<usize>) {
        if act == Act::Disconnect {
            self.hang_up(machine);
        }
        let own = &mut self.0[machine];
        match act {
            Act::Create | Act::NoteTerm => own.device.term = Some(record.term),
            Act::Start => own.device.disk = Some(Disk::Behind),
            Act::Stop | Act::Delete => self.stop(machine, act == Act::Delete),
            Act::WriteThrough => {
                own.device.is_write_through = true;
                own.cached.clear();
            }
            Act::WriteBack => own.device.is_write_through = false,
            Act::Connect => {
                (own.device.link, own.connection) =
                    (Link::Waiting, peer.map(|peer| (peer, record.term, record.primary != super::NAMES[machine])))
            }
            Act::Disconnect => {
                own.connection = None;
                own.lose_connection(Link::Off);
            }
            Act::Promote => {
                own.is_consistent |= !record.is_formatted;
                own.device.is_primary = own.is_consistent;
            }
            Act::Resume if own.device.is_frozen => {
                own.device.is_frozen = false;
                own.complete();
            }
            Act::Format => (own.device.has_formatted, own.data) = (true, BTreeSet::new()),
            Act::Mount => own.device.is_mounted = own.device.is_primary,
            Act::Unmount if own.waiting.is_empty() && !own.device.is_frozen => own.device.is_mounted = false,
            Act::Demote if !own.device.is_frozen => own.device.is_primary = false,
            Act::Resume | Act::Unmount | Act::Demote => {}
        }
    }
}
