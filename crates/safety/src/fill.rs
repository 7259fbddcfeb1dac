//! How full a claim is, when it will be full, and whether it gets a Warning or a larger size.

use std::collections::VecDeque;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use stead_api::{Object, Quantity};
use stead_json::Value;

/// On a claim: the size up to which it grows by itself.
pub const GROW_UP_TO: &str = "stead.local/grow-up-to";

const GROW_AT_PERCENT: u64 = 80;
const WARN_AT_PERCENT: u64 = 85;
/// A claim that is half full also gets a Warning if it will be full this soon.
const WARN_WITHIN: SignedDuration = SignedDuration::from_hours(6);
const SAMPLE_INTERVAL: SignedDuration = SignedDuration::from_mins(5);
/// The rate is that of the last six hours.
const SAMPLES_MAX: usize = 72;
const FORECAST_MAX: SignedDuration = SignedDuration::from_hours(365 * 24);
const MEBIBYTE: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fill {
    pub time: Timestamp,
    pub used_bytes: u64,
    /// A directory has no more than its disk.
    pub available_bytes: u64,
    pub capacity_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub full_at: Option<Timestamp>,
    /// Whether all claims of its pod are empty, although the pod has written files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_bypassed: bool,
}

impl Fill {
    pub fn percent(&self) -> u64 {
        let room = self.used_bytes.saturating_add(self.available_bytes);
        self.used_bytes.saturating_mul(100).checked_div(room).unwrap_or(100)
    }
}

#[derive(Default)]
pub struct History {
    samples: VecDeque<Fill>,
    pub latest: Fill,
}

impl History {
    pub fn add(&mut self, fill: Fill) {
        // The clock may have been set back.
        self.samples.retain(|sample| sample.time <= fill.time);
        if self.samples.back().is_none_or(|last| fill.time.duration_since(last.time) >= SAMPLE_INTERVAL) {
            self.samples.push_back(fill);
        }
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.latest = Fill { full_at: self.forecast(&fill), ..fill };
    }

    /// There is none while the claim has stopped growing, as after an import.
    fn forecast(&self, now: &Fill) -> Option<Timestamp> {
        let recent = self.samples.iter().rfind(|sample| now.time.duration_since(sample.time) >= SAMPLE_INTERVAL)?;
        let oldest = self.samples.front().filter(|_| now.used_bytes > recent.used_bytes)?;
        let grown = now.used_bytes.checked_sub(oldest.used_bytes)?;
        let seconds = now.time.duration_since(oldest.time).as_secs_f64() * now.available_bytes as f64 / grown as f64;
        let left = SignedDuration::try_from_secs_f64(seconds).ok().filter(|left| *left < FORECAST_MAX)?;
        now.time.checked_add(left).ok()
    }
}

#[derive(Debug, PartialEq)]
pub enum Response {
    Warn { reason: &'static str, message: String },
    Grow { to: String },
}

fn bytes(quantity: &Value) -> Option<u64> {
    Quantity::from_value(quantity).ok()?.value().try_into().ok()
}

pub(crate) fn requested(claim: &Object) -> u64 {
    bytes(&claim.value()["spec"]["resources"]["requests"]["storage"]).unwrap_or(0)
}

pub(crate) fn bound(claim: &Object) -> Option<u64> {
    bytes(&claim.meta.annotation(GROW_UP_TO)?.trim().into())
}

fn granted(claim: &Object) -> u64 {
    bytes(&claim.value()["status"]["capacity"]["storage"]).unwrap_or(0)
}

/// Whether a larger claim would help. It would not on a full disk, or on a share that is measured as a whole.
pub(crate) fn is_outgrown(claim: &Object, fill: &Fill) -> bool {
    let size = granted(claim);
    size >= requested(claim) && fill.capacity_bytes <= size && fill.used_bytes >= size / 100 * GROW_AT_PERCENT
}

/// `disk_bytes` is the size of the disk of a directory.
pub fn respond(claim: &Object, fill: &Fill, disk_bytes: Option<u64>) -> Vec<Response> {
    let mut all = Vec::new();
    let mut warn = |reason: &'static str, message: String| all.push(Response::Warn { reason, message });
    let size = granted(claim);
    if let Some(disk) = disk_bytes.filter(|disk| size > *disk) {
        let message = format!("The claim has {} MiB, but its whole disk only {} MiB", size / MEBIBYTE, disk / MEBIBYTE);
        warn("LargerThanDisk", message);
    }
    let bound = bound(claim);
    if claim.meta.annotation(GROW_UP_TO).is_some() && bound.is_none() {
        warn("CannotGrow", format!("The annotation {GROW_UP_TO} has to be a size such as 100Gi"));
    }
    let limit = bound.unwrap_or(0).min(disk_bytes.unwrap_or(u64::MAX));
    let is_disk_short =
        disk_bytes.is_some() && fill.used_bytes.saturating_add(fill.available_bytes) < fill.capacity_bytes;
    let is_soon_full = fill.full_at.is_some_and(|end| end.duration_since(fill.time) < WARN_WITHIN);
    let is_filling = fill.percent() >= WARN_AT_PERCENT || fill.percent() >= 50 && is_soon_full;
    // A measurement may be older than the last growth.
    let is_current = disk_bytes.is_none() || fill.capacity_bytes == size;
    let will_grow = limit > size && !is_disk_short && fill.capacity_bytes <= size && size >= requested(claim);
    if is_filling && is_current && !will_grow {
        let remedy = if is_disk_short {
            "free room on its disk".into()
        } else {
            format!("raise its size, or its annotation {GROW_UP_TO}")
        };
        let free = fill.available_bytes / MEBIBYTE;
        warn("VolumeFilling", format!("The claim is {}% full, with {free} MiB left; {remedy}", fill.percent()));
    }
    if will_grow && is_outgrown(claim, fill) && !claim.meta.is_deleting() {
        let wanted = (size.max(fill.used_bytes) / 2).saturating_mul(3).min(limit).next_multiple_of(MEBIBYTE);
        all.push(Response::Grow { to: Quantity::from_bytes(wanted.min(limit) as i64).to_string() });
    }
    all
}
