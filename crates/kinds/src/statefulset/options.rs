//! What a StatefulSet can do here and not in Kubernetes, as its annotations say (`docs/statefulset.md`).
//!
//! Validation and the controller read them with the same function, so that what is accepted is also done.

use std::ops::RangeInclusive;

use k8s_openapi::api::apps::v1::StatefulSet;
use stead_api::{Errors, LabelSelector};
use stead_json::{Value, json};

use super::overrides::OVERRIDES;
use crate::defaulting::put;
use crate::machine::FENCE;
use crate::validation::Path;

const PREFIX: &str = "stead.local/";
pub const PAUSED: &str = "stead.local/paused";
pub const RESERVE_ORDINALS: &str = "stead.local/reserve-ordinals";
const REMOVE_POD: &str = "stead.local/remove-pod";
/// Set by the controller: `GENERATION/REVISION`, the generation that an automatic rollback made and the revision that
/// it withdrew.
pub const ROLLED_BACK: &str = "stead.local/rolled-back";
/// In the pod template: each ordinal keeps its address.
pub const STABLE_ADDRESS: &str = "stead.local/stable-address";
/// Set by the controller on such a pod: the name of its IPAddress.
pub const ADDRESS: &str = "stead.local/address";

const RANGES_MAX: usize = 1000;
const HOOK_SECONDS_DEFAULT: u32 = 60;

#[derive(Debug, Default)]
pub struct Options {
    pub is_paused: bool,
    pub progress_deadline_seconds: Option<u32>,
    pub rolls_back: bool,
    pub rollback_passes_partition: bool,
    pub leader: Option<LabelSelector>,
    pub is_leader_first: bool,
    pub is_in_place: bool,
    pub reserved: Vec<RangeInclusive<i64>>,
    pub lost_volume: LostVolume,
    /// Whether its replicas stay where a drain has put them.
    pub skips_rebalance: bool,
    pub hooks: Hooks,
}

/// What happens to a replica whose volume is on a node that is gone for good.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LostVolume {
    #[default]
    Wait,
    CloneFromPeer,
    RestoreFromBackup,
}

#[derive(Debug, Default)]
pub struct Hooks {
    pub switchover: Option<Hook>,
    pub before_snapshot: Option<Hook>,
    pub after_snapshot: Option<Hook>,
}

/// A command for the pods of the set.
#[derive(Debug)]
pub struct Hook {
    pub name: String,
    pub command: Vec<String>,
    /// `None`: the first one.
    pub container: Option<String>,
    pub timeout_seconds: u32,
}

impl Options {
    pub fn of(set: &StatefulSet) -> Options {
        let mut options = Options::default();
        own(set).for_each(|(name, text)| drop(options.read(set, name, text)));
        options
    }

    /// Returns whether the name is known.
    fn read(&mut self, set: &StatefulSet, name: &str, text: &str) -> Result<bool, String> {
        let switch = || choice(text, &[("true", true), ("false", false)]);
        match name {
            "paused" => self.is_paused = switch()?,
            "progress-deadline-seconds" => self.progress_deadline_seconds = Some(seconds(text)?),
            "auto-rebalance" => self.skips_rebalance = !switch()?,
            "auto-rollback" => self.rolls_back = switch()?,
            "rollback-passes-partition" => self.rollback_passes_partition = switch()?,
            "update-policy" => self.is_in_place = choice(text, &[("Recreate", false), ("InPlaceIfPossible", true)])?,
            "update-order" => self.is_leader_first = choice(text, &[("LeaderLast", false), ("LeaderFirst", true)])?,
            "leader-label" if text.is_empty() => return Err("must be a label selector, such as role=primary".into()),
            "leader-label" if text.contains("kubernetes.io/pod-") => {
                return Err("must select by role, not by name or ordinal".into());
            }
            "leader-label" => self.leader = Some(LabelSelector::parse(text).map_err(|error| error.0)?),
            "reserve-ordinals" => self.reserved = ordinals(text)?,
            "lost-volume" => {
                let all = [
                    ("Wait", LostVolume::Wait),
                    ("CloneFromPeer", LostVolume::CloneFromPeer),
                    ("RestoreFromBackup", LostVolume::RestoreFromBackup),
                ];
                self.lost_volume = choice(text, &all)?;
            }
            "switchover" => self.hooks.switchover = Some(hook(set, name, text)?),
            "before-snapshot" => self.hooks.before_snapshot = Some(hook(set, name, text)?),
            "after-snapshot" => self.hooks.after_snapshot = Some(hook(set, name, text)?),
            "hook-timeout-seconds" => drop(seconds(text)?),
            "hook-container" if !has_container(set, text) => return Err("must be a container of the template".into()),
            // A valid one never gets here.
            "remove-pod" => return Err("must be the name of one of the set's replicas".into()),
            "overrides" | "stable-address" | "fence" => {
                return Err("belongs in spec.template.metadata.annotations".into());
            }
            "hook-container" | "depends-on" | "claims-follow-templates" | "rolled-back" | "restored-by" => {}
            _ => return Ok(false),
        }
        if self.leader.is_none() && matches!(name, "switchover" | "update-order") {
            self.leader = LabelSelector::parse("role=primary").ok();
        }
        Ok(true)
    }
}

/// The annotations under our prefix, without it.
fn own(set: &StatefulSet) -> impl Iterator<Item = (&str, &str)> {
    set.metadata.annotations.iter().flatten().filter_map(|(name, text)| Some((name.strip_prefix(PREFIX)?, text.trim())))
}

fn has_container(set: &StatefulSet, name: &str) -> bool {
    let pod = set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
    pod.is_some_and(|pod| pod.containers.iter().chain(pod.init_containers.iter().flatten()).any(|one| one.name == name))
}

fn choice<T: Copy>(text: &str, all: &[(&str, T)]) -> Result<T, String> {
    let found = all.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    found
        .map(|(_, value)| *value)
        .ok_or_else(|| format!("must be one of: {}", all.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")))
}

fn seconds(text: &str) -> Result<u32, String> {
    text.parse()
        .ok()
        .filter(|seconds| *seconds > 0)
        .ok_or_else(|| "must be a whole number of seconds greater than 0".into())
}

/// A line for `sh -c`, or the arguments as a JSON list.
fn hook(set: &StatefulSet, name: &str, text: &str) -> Result<Hook, String> {
    let command = match serde_json::from_str::<Vec<String>>(text) {
        Ok(arguments) => arguments,
        // The shell's `[` is followed by a blank.
        Err(error) if text.starts_with("[\"") || text.starts_with("['") => {
            return Err(format!("is not a JSON list of strings: {error}"));
        }
        Err(_) => vec!["sh".into(), "-c".into(), text.into()],
    };
    if text.is_empty() || command.is_empty() {
        return Err("must be a command".into());
    }
    let setting = |wanted: &str| own(set).find(|(name, _)| *name == wanted).map(|(_, text)| text);
    let timeout_seconds =
        setting("hook-timeout-seconds").and_then(|text| seconds(text).ok()).unwrap_or(HOOK_SECONDS_DEFAULT);
    Ok(Hook { name: name.into(), command, container: setting("hook-container").map(str::to_owned), timeout_seconds })
}

/// Parses `1, 4-6`. The ranges are sorted.
///
/// # Errors
/// What is wrong with the text.
pub fn ordinals(text: &str) -> Result<Vec<RangeInclusive<i64>>, String> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        // Below 2^30, so that ordinals cannot overflow.
        let number = |text: &str| text.trim().parse::<u32>().ok().filter(|number| *number < 1 << 30).map(i64::from);
        number(first).zip(number(last)).map(|(first, last)| first..=last).filter(|range| !range.is_empty()).ok_or_else(
            || format!("{:?} is neither an ordinal nor a range such as 4-6; separate them with commas", part.trim()),
        )
    };
    let mut all = text
        .split(',')
        .filter(|part| !part.trim().is_empty())
        .take(RANGES_MAX + 1)
        .map(range)
        .collect::<Result<Vec<_>, _>>()?;
    all.sort_by_key(|range| *range.start());
    if all.len() > RANGES_MAX { Err(format!("must have at most {RANGES_MAX} ordinals and ranges")) } else { Ok(all) }
}

/// The ordinals of so many replicas from `start` on, without the reserved ones.
pub fn replica_ranges(mut start: i64, mut replicas: i64, reserved: &[RangeInclusive<i64>]) -> Vec<RangeInclusive<i64>> {
    let mut ranges = Vec::new();
    for gap in reserved {
        let count = (gap.start() - start).clamp(0, replicas.max(0));
        ranges.push(start..=start + count - 1);
        (start, replicas) = (start.max(gap.end() + 1), replicas - count);
    }
    ranges.push(start..=start + replicas - 1);
    ranges.retain(|range| !range.is_empty());
    ranges
}

/// Turns the request to remove a pod into one replica less and a reserved ordinal, in the same write. Repeating it
/// changes nothing.
pub(super) fn remove_pod(set: &mut Value) -> Option<()> {
    let annotations = &set["metadata"]["annotations"];
    let ordinal: i64 = annotations[REMOVE_POD]
        .as_str()?
        .trim()
        .strip_prefix(set["metadata"]["name"].as_str()?)?
        .strip_prefix('-')?
        .parse()
        .ok()?;
    let text = annotations[RESERVE_ORDINALS].as_str().unwrap_or_default().trim().to_owned();
    let reserved = ordinals(&text).ok()?;
    if !reserved.iter().any(|range| range.contains(&ordinal)) {
        let number = |value: &Value| i32::try_from(value.as_i64().unwrap_or(0)).ok().map(i64::from);
        let (start, replicas) = (number(&set["spec"]["ordinals"]["start"])?, number(&set["spec"]["replicas"])?);
        replica_ranges(start, replicas, &reserved).iter().find(|range| range.contains(&ordinal))?;
        set["spec"]["replicas"] = json!(replicas - 1);
        set["metadata"]["annotations"][RESERVE_ORDINALS] = json!(format!("{text},{ordinal}").trim_start_matches(','));
    }
    put(&mut set["metadata"]["annotations"], REMOVE_POD, None);
    Some(())
}

pub(super) fn validate(set: &StatefulSet, errors: &mut Errors) {
    let mut refuse = |name: &str, text: &str, why: String| {
        Path::root("metadata").child("annotations").key(&format!("{PREFIX}{name}")).invalid(errors, text, why)
    };
    let mut options = Options::default();
    for (name, text) in own(set) {
        if let Err(why) = options.read(set, name, text) {
            refuse(name, text, why);
        }
    }
    if options.rolls_back && options.progress_deadline_seconds.is_none() {
        refuse("auto-rollback", "true", format!("needs {PREFIX}progress-deadline-seconds"));
    }
    let Some(template) = set.spec.as_ref().map(|spec| &spec.template) else { return };
    let at = Path::root("spec.template.metadata.annotations");
    let fence = template.metadata.as_ref().and_then(|meta| meta.annotations.as_ref()?.get(FENCE));
    if let Some(other) = fence.filter(|text| text.parse::<bool>().is_err()) {
        at.key(FENCE).not_supported(errors, other.as_str(), &["true", "false"]);
    }
    match template.metadata.as_ref().and_then(|meta| meta.annotations.as_ref()?.get(STABLE_ADDRESS)).map(String::as_str)
    {
        Some("true") if template.spec.as_ref().is_some_and(|pod| pod.host_network == Some(true)) => {
            at.key(STABLE_ADDRESS).forbidden(errors, "a pod with hostNetwork has the address of its node")
        }
        None | Some("true" | "false") => {}
        Some(other) => at.key(STABLE_ADDRESS).not_supported(errors, other, &["true", "false"]),
    }
}

/// About annotations that look like ours and do nothing.
pub(super) fn warnings(set: &StatefulSet) -> Vec<String> {
    let unknown = own(set).filter(|(name, text)| Options::default().read(set, name, text) == Ok(false));
    let of_pods =
        set.spec.as_ref().and_then(|spec| spec.template.metadata.as_ref()?.annotations.as_ref()).into_iter().flatten();
    let misplaced = of_pods
        .filter(|(name, _)| name.starts_with(PREFIX) && ![STABLE_ADDRESS, OVERRIDES, FENCE].contains(&name.as_str()));
    unknown
        .map(|(name, _)| format!("metadata.annotations[{PREFIX}{name}]: is not known and has no effect"))
        .chain(
            misplaced
                .map(|(name, _)| format!("spec.template.metadata.annotations[{name}]: has no effect in the template")),
        )
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn x06_replicas_are_the_first_ordinals_that_are_not_reserved() {
        for text in ["", "0", "2, 1-3", "5-9,1,", "0-2,4,100"] {
            let reserved = ordinals(text).unwrap();
            for (start, replicas) in (0..5).flat_map(|start| (0..7).map(move |replicas| (start, replicas))) {
                let free = (start..).filter(|ordinal| !reserved.iter().any(|range| range.contains(ordinal)));
                assert!(
                    replica_ranges(start, replicas, &reserved).into_iter().flatten().eq(free.take(replicas as usize)),
                    "{text} {start} {replicas}"
                );
            }
        }
        for wrong in ["-1", "3-1", "a", "1 2", "1-2-3", "2147483647", &"1,".repeat(1001)] {
            assert!(ordinals(wrong).is_err(), "{wrong}");
        }
    }
}
