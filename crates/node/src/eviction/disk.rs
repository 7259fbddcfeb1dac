//! Decides whether the node is under disk pressure, and which images to remove.
//!
//! Under disk pressure the node takes no new pods and removes what nobody uses. Only when the disk is nearly full is a
//! pod evicted (`eviction/thresholds.rs`).
//! Guarantees: pressure begins with the first measurement that shows it, and ends only after none did for a while, so
//! that the condition does not flap. Only unused images of a minimum age are removed, least recently used first, and
//! only if the disk is full enough.
//! Upstream: pkg/kubelet/eviction (10 s, `evictionPressureTransitionPeriod`) and
//! pkg/kubelet/images/image_gc_manager.go.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use jiff::{SignedDuration, Timestamp};

use crate::action::{FsStats, Image};
use crate::event::Event;
use crate::eviction::gauge::{EvictionPolicy, Gauge, Shortage};
use crate::eviction::thresholds::{EvictionHard, Resource, Signal};
use crate::policy::Policy;

/// How often the disk is measured: with plenty of space, and close to a threshold.
const INTERVAL: SignedDuration = SignedDuration::from_secs(60);
const INTERVAL_CLOSE: SignedDuration = SignedDuration::from_secs(10);
/// There is plenty of space when this multiple of the pressure threshold is available.
const PLENTY: u64 = 2;
/// If less than the first is available, images are removed until the second is. Each is a percentage
/// (`imageGCHighThresholdPercent`, `imageGCLowThresholdPercent`), but at most this many bytes of a large disk.
const GC_START: (u64, u64) = (15, 20 << 30);
const GC_STOP: (u64, u64) = (20, 25 << 30);
/// How often images are collected because of these thresholds.
const COLLECT_EVERY: SignedDuration = SignedDuration::from_secs(300);

/// When unused images are removed.
#[derive(Clone, Debug, PartialEq)]
pub struct ImageCollection {
    /// The used percentages of the disk at which a collection ends and begins, in place of the defaults.
    pub used_percent: Option<Range<u64>>,
    pub age_min: SignedDuration,
}

impl Default for ImageCollection {
    fn default() -> ImageCollection {
        ImageCollection { used_percent: None, age_min: SignedDuration::from_secs(120) }
    }
}

#[derive(Clone, Copy, Debug)]
struct ImageUse {
    first_seen: Timestamp,
    /// When a measurement last found a container that uses it.
    last_used: Option<Timestamp>,
}

/// What the agent knows about the node's disk.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    eviction: EvictionPolicy,
    collection: ImageCollection,
    bytes: Gauge,
    inodes: Gauge,
    is_asked: bool,
    ask_at: Option<Timestamp>,
    /// While under pressure: when it ends at the earliest.
    pressed_until: Option<Timestamp>,
    images: BTreeMap<String, ImageUse>,
    /// The signal that last showed pressure.
    short: Option<Signal>,
    has_looked: bool,
    collect_at: Option<Timestamp>,
    /// Whether the last image collection freed too little.
    has_failed: bool,
}

/// What follows from a measurement.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct DiskDecision {
    /// The ids of images to remove.
    pub remove: Vec<String>,
    pub events: Vec<Event>,
    /// Whether pressure began or ended.
    pub is_turn: bool,
    /// Set if a pod has to be evicted, because no more images can be removed.
    pub must_evict: Option<Shortage>,
}

impl Disk {
    /// The state at the start of the agent, possibly under pressure.
    pub fn at_start(short: Option<Signal>, policy: &Policy) -> Disk {
        Disk {
            pressed_until: short.map(|_| Timestamp::MIN),
            short,
            eviction: policy.eviction.clone(),
            collection: policy.images.clone(),
            ..Disk::default()
        }
    }

    pub fn is_under_pressure(&self) -> bool {
        self.pressed_until.is_some()
    }

    /// The detail in the message of the DiskPressure condition.
    pub fn trouble(&self) -> Option<String> {
        let Signal { resource, free, pressure_threshold, .. } = self.short.filter(|_| self.is_under_pressure())?;
        let amounts = if resource == Resource::Inodes {
            format!("{free} inodes of the disk are free; with less than {pressure_threshold}")
        } else {
            format!("{} of the disk are free; with less than {}", mebibytes(free), mebibytes(pressure_threshold))
        };
        Some(format!("{amounts} the node takes no new pods"))
    }

    /// Whether to measure the disk now. If so, the measurement counts as in flight.
    pub fn ask(&mut self, now: Timestamp) -> bool {
        let is_due = !self.is_asked && self.ask_at.is_none_or(|at| at <= now);
        self.is_asked |= is_due;
        is_due
    }

    /// Measures again soon, because pods with storage limits may exceed them.
    pub fn look_soon(&mut self, now: Timestamp) {
        self.ask_at = self.ask_at.map(|at| at.min(now + INTERVAL_CLOSE));
    }

    pub fn wake_at(&self) -> Option<Timestamp> {
        self.ask_at.filter(|_| !self.is_asked)
    }

    /// The measurement failed.
    pub fn lost(&mut self, now: Timestamp) {
        self.is_asked = false;
        self.ask_at = Some(now + INTERVAL);
    }

    /// Decides on a measurement. `used` has the ids and names of images that containers use or are about to.
    pub fn seen(
        &mut self,
        now: Timestamp,
        stats: &FsStats,
        asked: &EvictionHard,
        used: &BTreeSet<&str>,
    ) -> DiskDecision {
        self.is_asked = false;
        self.note_uses(now, &stats.images, used);
        let mut judged = DiskDecision::default();
        let [mut bytes, mut inodes] = asked.signals(stats);
        let lacks_bytes = self.bytes.read(now, &mut bytes, &self.eviction);
        let lacks_inodes = self.inodes.read(now, &mut inodes, &self.eviction);
        let signals = [bytes, inodes];
        let short = signals.into_iter().find(Signal::is_under_pressure);
        self.short = short.or(self.short);
        self.judge_pressure(now, short, &mut judged);
        self.collect(now, stats, judged.is_turn && self.is_under_pressure(), used, &mut judged);
        judged.must_evict = lacks_bytes.or(lacks_inodes).filter(|_| judged.remove.is_empty());
        let is_spare = |signal: &Signal| signal.free >= signal.pressure_threshold.saturating_mul(PLENTY);
        let is_calm = !self.is_under_pressure() && signals.iter().all(is_spare);
        self.ask_at = Some(now + if is_calm { INTERVAL } else { INTERVAL_CLOSE });
        judged
    }

    fn note_uses(&mut self, now: Timestamp, images: &[Image], used: &BTreeSet<&str>) {
        // Images that were here before the agent started count as old.
        let first_seen = if self.has_looked { now } else { Timestamp::MIN };
        self.has_looked = true;
        self.images.retain(|id, _| images.iter().any(|image| image.id == *id));
        for image in images {
            let one = self.images.entry(image.id.clone()).or_insert(ImageUse { first_seen, last_used: None });
            if is_used(image, used) {
                one.last_used = Some(now);
            }
        }
    }

    fn judge_pressure(&mut self, now: Timestamp, short: Option<Signal>, judged: &mut DiskDecision) {
        let was = self.is_under_pressure();
        if short.is_some() {
            self.pressed_until = Some(now + self.eviction.transition);
        } else if self.pressed_until.is_some_and(|until| until <= now) {
            self.pressed_until = None;
        }
        judged.is_turn = was != self.is_under_pressure();
        if let Some(signal) = short.filter(|_| judged.is_turn) {
            let text = format!("Attempting to reclaim {}", signal.resource.name());
            judged.events.push(Event::warning("EvictionThresholdMet", text));
        }
    }

    /// Selects images to remove: every eligible one when pressure begins, otherwise enough to reach the low threshold.
    fn collect(
        &mut self,
        now: Timestamp,
        stats: &FsStats,
        is_urgent: bool,
        used: &BTreeSet<&str>,
        judged: &mut DiskDecision,
    ) {
        let part = |(percent, most): (u64, u64)| (stats.total_bytes / 100 * percent).min(most);
        let free_at = |used_percent: u64| stats.total_bytes / 100 * (100 - used_percent);
        let given = self.collection.used_percent.as_ref();
        let start = given.map_or(part(GC_START), |used| free_at(used.end));
        let stop = given.map_or(part(GC_STOP), |used| free_at(used.start));
        let is_full = start > 0 && stats.free_bytes <= start;
        let is_due = is_full && self.collect_at.is_none_or(|at| at <= now);
        if !is_full {
            self.has_failed = false;
        }
        if !is_urgent && !is_due {
            return;
        }
        self.collect_at = Some(now + COLLECT_EVERY);
        let wanted = stop.saturating_sub(stats.free_bytes);
        let mut freed = 0;
        for image in self.unused(now, &stats.images, used) {
            if !is_urgent && freed >= wanted {
                break;
            }
            freed += image.size_bytes;
            judged.remove.push(image.id.clone());
        }
        if !is_full || freed >= wanted {
            self.has_failed = false;
            return;
        }
        let text = format!(
            "Failed to garbage collect required amount of images. Attempted to free {wanted} bytes, but only found \
             {freed} bytes eligible to free."
        );
        judged.events.push(Event::warning("FreeDiskSpaceFailed", text.clone()));
        judged.events.extend(self.failed(&text));
    }

    /// A collection failed. There is an Event for it if the previous one failed as well.
    pub fn failed(&mut self, why: &str) -> Option<Event> {
        std::mem::replace(&mut self.has_failed, true).then(|| Event::warning("ImageGCFailed", why))
    }

    /// The images that may be removed, least recently used first.
    fn unused<'i>(&self, now: Timestamp, images: &'i [Image], used: &BTreeSet<&str>) -> Vec<&'i Image> {
        let is_old = |one: &ImageUse| {
            one.first_seen == Timestamp::MIN || now.duration_since(one.first_seen) >= self.collection.age_min
        };
        let mut found: Vec<(&ImageUse, &Image)> = images
            .iter()
            .filter(|image| !is_used(image, used))
            .filter_map(|image| Some((self.images.get(&image.id).filter(|one| is_old(one))?, image)))
            .collect();
        found.sort_by_key(|(one, image)| (one.last_used, one.first_seen, &image.id));
        found.into_iter().map(|(_, image)| image).collect()
    }
}

fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}

fn is_used(image: &Image, used: &BTreeSet<&str>) -> bool {
    used.contains(image.id.as_str()) || image.names.iter().any(|name| used.contains(name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn image(name: &str, gib: u64) -> Image {
        Image { id: format!("sha256:{name}"), names: vec![name.into()], size_bytes: gib * GIB, ..Image::default() }
    }

    /// A disk of 100 GiB.
    struct Looks {
        disk: Disk,
        at: i64,
    }

    impl Looks {
        fn new() -> Looks {
            Looks { disk: Disk::default(), at: 0 }
        }

        fn look(&mut self, at: i64, free_gib: u64, images: &[Image], used: &[&str]) -> String {
            let now = Timestamp::from_second(at).unwrap();
            let images = images.to_vec();
            let stats = FsStats { total_bytes: 100 * GIB, free_bytes: free_gib * GIB, images, ..FsStats::default() };
            assert!(self.disk.ask(now), "it is time to look");
            let asked = EvictionHard::parse("nodefs.available<10%").unwrap();
            let judged = self.disk.seen(now, &stats, &asked, &used.iter().copied().collect());
            self.at = self.disk.wake_at().unwrap().as_second();
            let events: Vec<String> = judged.events.iter().map(|event| event.reason.clone()).collect();
            let pressure = if self.disk.is_under_pressure() { "short" } else { "fine" };
            format!("{pressure} {} {}", judged.remove.join(","), events.join(",")).trim().to_owned()
        }
    }

    #[test]
    fn pressure_ends_when_there_was_none_for_five_minutes() {
        let mut looks = Looks::new();
        assert_eq!((looks.look(0, 50, &[], &[]).as_str(), looks.at), ("fine", 60));
        assert_eq!((looks.look(60, 16, &[], &[]).as_str(), looks.at), ("fine", 70), "little room: a closer look");
        assert_eq!(looks.look(70, 9, &[], &[]), "short  EvictionThresholdMet,FreeDiskSpaceFailed");
        assert_eq!(looks.look(80, 60, &[], &[]), "short");
        assert_eq!(looks.look(369, 60, &[], &[]), "short");
        assert_eq!((looks.look(379, 60, &[], &[]).as_str(), looks.at), ("fine", 439));
    }

    #[test]
    fn a_node_that_starts_short_is_short_until_it_has_looked() {
        let stats = FsStats { total_bytes: 100 << 20, free_bytes: 3 << 20, ..FsStats::default() };
        let mut disk = Disk::at_start(
            EvictionHard::default().signals(&stats).into_iter().find(Signal::is_under_pressure),
            &Policy::default(),
        );
        assert!(disk.is_under_pressure());
        assert!(disk.trouble().is_some_and(|text| text.starts_with("3 MiB of the disk are free")));
        let stats = FsStats { total_bytes: 100, free_bytes: 90, ..FsStats::default() };
        let judged = disk.seen(Timestamp::UNIX_EPOCH, &stats, &EvictionHard::default(), &BTreeSet::new());
        assert!(judged.is_turn && !disk.is_under_pressure());
    }

    #[test]
    fn the_longest_unused_images_go_until_the_low_threshold() {
        let mut looks = Looks::new();
        let all = [image("used", 9), image("later", 3), image("sooner", 3), image("never", 2)];
        looks.look(0, 50, &all, &["used", "sooner", "later"]);
        looks.look(60, 50, &all, &["sha256:used", "later"]);
        // Five GiB are missing to the low threshold.
        assert_eq!(looks.look(120, 15, &all, &["used"]), "fine sha256:never,sha256:sooner");
        let left = [image("used", 9), image("later", 3)];
        assert_eq!(looks.look(130, 14, &left, &["used"]), "fine", "not again so soon");
        assert_eq!(looks.look(420, 14, &left, &["used"]), "fine sha256:later FreeDiskSpaceFailed");
        assert_eq!(looks.look(720, 14, &left[..1], &["used"]), "fine  FreeDiskSpaceFailed,ImageGCFailed");
    }

    #[test]
    fn a_large_disk_that_is_mostly_full_is_left_alone() {
        let mut disk = Disk::default();
        let now = Timestamp::UNIX_EPOCH;
        let images = vec![image("unused", 9)];
        let mut stats = FsStats { total_bytes: 4096 * GIB, free_bytes: 100 * GIB, images, ..FsStats::default() };
        let judged = disk.seen(now, &stats, &EvictionHard::default(), &BTreeSet::new());
        assert_eq!((judged, disk.is_under_pressure()), (DiskDecision::default(), false));
        // Little: it gives back what it can and keeps its pods. Too little: a pod goes.
        stats.free_bytes = 4 * GIB;
        let judged = disk.seen(now, &stats, &EvictionHard::default(), &BTreeSet::new());
        assert_eq!((judged.remove.len(), judged.must_evict, disk.is_under_pressure()), (1, None, true));
        stats.images.clear();
        assert_eq!(disk.seen(now, &stats, &EvictionHard::default(), &BTreeSet::new()).must_evict, None);
        stats.free_bytes = GIB / 2;
        let judged = disk.seen(now, &stats, &EvictionHard::default(), &BTreeSet::new());
        assert_eq!(judged.must_evict.map(|signal| signal.resource), Some(Resource::Bytes));
        // So do inodes count.
        let mut disk = Disk::default();
        stats = FsStats { free_bytes: 100 * GIB, total_inodes: 1 << 28, free_inodes: 50_000, ..stats };
        let judged = disk.seen(now, &stats, &EvictionHard::default(), &BTreeSet::new());
        assert_eq!((judged.must_evict, judged.events[0].message.as_str()), (None, "Attempting to reclaim inodes"));
        assert!(disk.trouble().is_some_and(|text| text.starts_with("50000 inodes of the disk are free")));
    }

    #[test]
    fn the_administrator_moves_the_thresholds_of_images() {
        let mut looks = Looks::new();
        let all = [image("a", 6), image("b", 6), image("c", 6)];
        looks.disk.collection.used_percent = Some(40..50);
        assert_eq!(looks.look(0, 51, &all, &[]), "fine");
        assert_eq!(looks.look(60, 50, &all, &[]), "fine sha256:a,sha256:b");
        looks.disk.collection.used_percent = Some(80..100);
        assert_eq!(looks.look(600, 11, &all, &[]), "fine");
    }

    #[test]
    fn new_images_stay_and_pressure_takes_all_others() {
        let mut looks = Looks::new();
        let mut all = vec![image("a", 1), image("b", 30)];
        looks.look(0, 50, &all, &[]);
        all.push(image("new", 1));
        looks.look(60, 50, &all, &[]);
        assert_eq!(looks.look(120, 9, &all, &[]), "short sha256:a,sha256:b EvictionThresholdMet");
    }
}
