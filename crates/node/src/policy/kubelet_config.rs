//! Reads a KubeletConfiguration (kubelet.config.k8s.io/v1beta1).
//!
//! Guarantees: each field takes effect, asks for what Stead does anyway (`kubelet_config/fixed.rs`), or is refused by
//! name. One reading finds all faults. As in Go, `0s` and empty values stand for the default: kubeadm writes them.
//! Upstream: pkg/kubelet/apis/config, its defaults and its validation.

mod fixed;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use jiff::SignedDuration;
use stead_api::Quantity;
use stead_json::Value;

use super::Policy;
use super::sysctls::AllowedSysctls;
use crate::eviction::gauge::SoftThreshold;
use crate::eviction::thresholds::Resource;
use crate::{EvictionHard, Threshold};

const API_VERSION: &str = "kubelet.config.k8s.io/v1beta1";
/// The number of addresses in a node's range, without the node's own and the broadcast address.
pub const PODS_MAX: u32 = 250;
/// `PID_MAX_LIMIT`, beyond which `pids.max` takes no number.
const PIDS_MAX: i64 = 1 << 22;
/// A reader of a log opens all of its files.
const LOG_FILES_MAX: i64 = 1000;
const DURATION_MAX: SignedDuration = SignedDuration::from_hours(24 * 365);

/// What some fields have to agree with.
#[derive(Default)]
pub struct Surroundings<'a> {
    /// `None` on a machine that has not met its cluster yet, as is `dns_ip`.
    pub domain: Option<&'a str>,
    pub dns_ip: Option<IpAddr>,
    pub has_cgroup_v1: bool,
}

#[derive(Debug, Default, PartialEq)]
pub struct KubeletConfig {
    pub policy: Policy,
    pub eviction_hard: EvictionHard,
    pub max_pods: Option<u32>,
    pub system_reserved: BTreeMap<String, Quantity>,
    pub kube_reserved: BTreeMap<String, Quantity>,
}

impl KubeletConfig {
    /// # Errors
    /// One line for each field that is refused.
    pub fn read(document: &Value, surroundings: &Surroundings) -> Result<KubeletConfig, Vec<String>> {
        if document["apiVersion"] != API_VERSION || document["kind"] != "KubeletConfiguration" {
            return Err(vec![format!("apiVersion, kind: must be {API_VERSION} and KubeletConfiguration")]);
        }
        let mut fields = BTreeMap::new();
        flatten("", document, &mut fields);
        let mut reader = Reader { document, surroundings, config: KubeletConfig::default() };
        let mut faults = Vec::new();
        for (path, value) in fields {
            if let Err(why) = reader.field(&path, value) {
                faults.push(format!("{path}: {why}"));
            }
        }
        let mut config = reader.config;
        if config.policy.images.used_percent.as_ref().is_some_and(|used| used.is_empty()) {
            faults.push("imageGCLowThresholdPercent: must be less than imageGCHighThresholdPercent".into());
        }
        // Who names one hard threshold turns the defaults of all others off.
        if document["evictionHard"].is_object() && document["mergeDefaultEvictionSettings"] != true {
            let mut off = EvictionHard::default();
            for resource in [Resource::Bytes, Resource::Inodes, Resource::Memory] {
                off.add(resource, Threshold::Percent(0));
            }
            config.eviction_hard = config.eviction_hard.or(off);
        }
        if faults.is_empty() { Ok(config) } else { Err(faults) }
    }
}

/// Collects the values that are set, by paths such as `authentication.anonymous.enabled`.
fn flatten<'v>(prefix: &str, mapping: &'v Value, fields: &mut BTreeMap<String, &'v Value>) {
    for (name, value) in mapping.as_object().into_iter().flatten() {
        let path = format!("{prefix}{}", name.as_str());
        if value.is_object() {
            flatten(&format!("{path}."), value, fields);
        } else if !fixed::is_unset(&path, value) {
            fields.insert(path, value);
        }
    }
}

struct Reader<'a> {
    document: &'a Value,
    surroundings: &'a Surroundings<'a>,
    config: KubeletConfig,
}

impl Reader<'_> {
    fn field(&mut self, path: &str, value: &Value) -> Result<(), String> {
        let policy = &mut self.config.policy;
        match path {
            "apiVersion" | "kind" => {}
            "maxPods" => self.config.max_pods = Some(number(value, 0..=PODS_MAX.into())?).filter(|pods| *pods > 0),
            "podPidsLimit" => {
                let limit: i64 = number(value, -1..=PIDS_MAX)?;
                policy.pod_pids = (limit > 0).then_some(limit.unsigned_abs());
            }
            "allowedUnsafeSysctls" => {
                let patterns: Vec<String> = stead_json::from_value(value.clone()).or(Err("must be a list of names"))?;
                policy.unsafe_sysctls = AllowedSysctls::parse(&patterns)?;
            }
            "crashLoopBackOff.maxContainerRestartPeriod" => {
                let period = duration(value)?;
                if !(1000..=300_000).contains(&period.as_millis()) {
                    return Err("must be set between 1s and 300s".into());
                }
                policy.backoff_max = Some(period);
            }
            "singleProcessOOMKill" if *value == false && self.surroundings.has_cgroup_v1 => {
                return Err("must not be false on cgroup v1, which kills single processes".into());
            }
            "singleProcessOOMKill" => policy.single_process_oom_kill = Some(boolean(value)?),
            "containerLogMaxSize" => {
                let size = Quantity::from_value(value).ok().filter(|size| size.value() >= 1024);
                policy.logs.file_bytes =
                    size.ok_or("must be a size of 1Ki or more, such as 50Mi")?.value().unsigned_abs();
            }
            "containerLogMaxFiles" => policy.logs.files = number(value, 2..=LOG_FILES_MAX)?,
            "imageGCHighThresholdPercent" => {
                policy.images.used_percent.get_or_insert(80..85).end = number(value, 0..=100)?
            }
            "imageGCLowThresholdPercent" => {
                policy.images.used_percent.get_or_insert(80..85).start = number(value, 0..=100)?
            }
            "imageMinimumGCAge" => policy.images.age_min = duration(value)?,
            "evictionPressureTransitionPeriod" => policy.eviction.transition = duration(value)?,
            "evictionMaxPodGracePeriod" => {
                policy.eviction.pod_grace_seconds = number(value, 0..=DURATION_MAX.as_secs())?
            }
            "mergeDefaultEvictionSettings" => _ = boolean(value)?,
            _ => return self.entry(path, value),
        }
        Ok(())
    }

    /// An entry of a mapping by signals or resources.
    fn entry(&mut self, path: &str, value: &Value) -> Result<(), String> {
        let config = &mut self.config;
        match path.split_once('.') {
            Some(("evictionHard", signal)) => config.eviction_hard.add(resource(signal)?, threshold(value)?.or_off()),
            Some(("evictionSoft", signal)) => {
                let resource = resource(signal)?;
                let grace = duration(&self.document["evictionSoftGracePeriod"][signal]);
                let grace = grace.or(Err("needs a time in evictionSoftGracePeriod"))?;
                config.policy.eviction.soft.push(SoftThreshold {
                    resource,
                    threshold: threshold(value)?.or_off(),
                    grace,
                });
            }
            Some(("evictionSoftGracePeriod", signal)) => _ = resource(signal).and(duration(value))?,
            Some(("evictionMinimumReclaim", signal)) => {
                config.policy.eviction.minimum_reclaim.add(resource(signal)?, threshold(value)?)
            }
            Some(("systemReserved", name)) => _ = config.system_reserved.insert(name.into(), reserve(name, value)?),
            Some(("kubeReserved", name)) => _ = config.kube_reserved.insert(name.into(), reserve(name, value)?),
            _ => return fixed::check(path, value, self.surroundings),
        }
        Ok(())
    }
}

fn boolean(value: &Value) -> Result<bool, &'static str> {
    value.as_bool().ok_or("must be true or false")
}

fn number<T: TryFrom<i64>>(value: &Value, range: RangeInclusive<i64>) -> Result<T, String> {
    let number = value.as_i64().filter(|number| range.contains(number)).and_then(|number| number.try_into().ok());
    number.ok_or_else(|| format!("must be a number from {} to {}", range.start(), range.end()))
}

fn duration(value: &Value) -> Result<SignedDuration, &'static str> {
    let time = value.as_str().and_then(|text| text.parse::<SignedDuration>().ok());
    time.filter(|time| (SignedDuration::ZERO..=DURATION_MAX).contains(time))
        .ok_or("must be a time such as 1m30s, up to a year")
}

fn resource(signal: &str) -> Result<Resource, &'static str> {
    Resource::of_signal(signal).ok_or("Stead has the signals memory.available, nodefs.* and imagefs.*")
}

fn threshold(value: &Value) -> Result<Threshold, &'static str> {
    value.as_str().and_then(Threshold::parse).ok_or("must be a string such as 500Mi or 10%")
}

fn reserve(name: &str, value: &Value) -> Result<Quantity, &'static str> {
    if !matches!(name, "cpu" | "memory" | "ephemeral-storage") {
        return Err("Stead reserves cpu, memory and ephemeral-storage");
    }
    Quantity::from_value(value).ok().filter(|amount| amount.sign() >= 0).ok_or("must be an amount such as 500m or 1Gi")
}
