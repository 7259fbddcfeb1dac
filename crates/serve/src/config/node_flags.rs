//! The flags that describe the nodes of a machine: labels, taints, reserved resources and what pods may do.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail, ensure};
use stead_api::names::{label_value, qualified_name};
use stead_api::quantity::Quantity;
use stead_json::{Value, json};
use stead_node::EvictionHard;
use stead_node::policy::Policy;
use stead_node::policy::kubelet_config::{KubeletConfig, PODS_MAX, Surroundings};
use stead_node::policy::sysctls::AllowedSysctls;
use stead_node::policy::ulimits::{self, UlimitPolicy};

use super::flags::{Flag, Form};
use super::{Config, Options};

const LABELS: &str = "--node-label";
pub const TAINTS: &str = "--node-taint";
const MAX_PODS: &str = "--max-pods";
const SYSTEM_RESERVED: &str = "--system-reserved";
const KUBE_RESERVED: &str = "--kube-reserved";
const UNSAFE_SYSCTLS: &str = "--allowed-unsafe-sysctls";
const DEFAULT_ULIMIT: &str = "--default-ulimit";
const MAX_ULIMIT: &str = "--max-ulimit";
pub const KUBELET_CONFIG: &str = "--kubelet-config";

pub const FLAGS: &[Flag] = &[
    Flag::new(LABELS, Form::List("LABELS")).help("Labels of this machine's nodes, as KEY=VALUE").also_for_nodes(),
    Flag::new(TAINTS, Form::List("TAINTS"))
        .help("Taints with which they register, as KEY=VALUE:EFFECT")
        .also_for_nodes(),
    Flag::new(MAX_PODS, Form::Text("N")).help("Most pods on each of them (default: 250)").also_for_nodes(),
    Flag::new(SYSTEM_RESERVED, Form::List("AMOUNTS"))
        .help("What pods leave to the machine, such as cpu=500m,memory=1Gi")
        .also_for_nodes(),
    Flag::new(KUBE_RESERVED, Form::List("AMOUNTS"))
        .help("What they leave to Stead and etcd in addition")
        .also_for_nodes(),
    Flag::new(UNSAFE_SYSCTLS, Form::List("NAMES"))
        .help("Further sysctls that pods may set, such as net.core.somaxconn,kernel.shm*")
        .also_for_nodes(),
    Flag::new(DEFAULT_ULIMIT, Form::List("LIMITS"))
        .help("Limits of processes in containers (default: nofile=1048576,nproc=unlimited,memlock=8Mi)")
        .also_for_nodes(),
    Flag::new(MAX_ULIMIT, Form::List("LIMITS"))
        .help("How far a pod may raise them, such as memlock=unlimited (default: to the default hard limits)")
        .also_for_nodes(),
    Flag::new(KUBELET_CONFIG, Form::FileOrNone)
        .help("KubeletConfiguration for this machine's nodes; flags win over it")
        .also_for_nodes(),
];

pub struct NodeSettings {
    pub labels: BTreeMap<String, String>,
    pub taints: Vec<Value>,
    pub max_pods: u32,
    pub reserved: BTreeMap<String, Quantity>,
    pub eviction_hard: EvictionHard,
    pub policy: Policy,
}

fn key_and_value<'a>(flag: &str, text: &'a str) -> Result<(&'a str, &'a str)> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    let faults = [qualified_name(key), label_value(value)].concat();
    ensure!(faults.is_empty(), "{flag} {text}: {}", faults.join("; "));
    Ok((key, value))
}

pub(crate) fn taints(list: &str) -> Result<Vec<Value>> {
    let parse = |text: &str| {
        let Some((rest, effect @ ("NoSchedule" | "PreferNoSchedule" | "NoExecute"))) = text.rsplit_once(':') else {
            bail!("{TAINTS} {text}: write KEY=VALUE:EFFECT, with NoSchedule, PreferNoSchedule or NoExecute")
        };
        key_and_value(TAINTS, rest).map(|(key, value)| json!({"key": key, "value": value, "effect": effect}))
    };
    list.split(',').map(str::trim).filter(|text| !["", "none"].contains(text)).map(parse).collect()
}

/// A node may not change its taints, so other ones at a later start would have no effect.
pub(crate) fn check_taints_are_kept(options: &Options) -> Result<()> {
    if let Some(given) = options.local.get(TAINTS).filter(|_| options.data_dir.join("nodes").exists())
        && let Some(kept) = Config::read(&options.data_dir)?
    {
        ensure!(
            kept.local.get(TAINTS) == Some(given),
            "{TAINTS} counts when a node registers; change it with `kubectl taint node {}`",
            kept.node_name(0)
        );
    }
    Ok(())
}

fn add(amounts: &mut BTreeMap<String, Quantity>, name: String, amount: Quantity) {
    amounts.entry(name).and_modify(|sum| *sum = *sum + amount).or_insert(amount);
}

impl Config {
    /// Reads the file of `--kubelet-config`, if there is one.
    pub(crate) fn kubelet_config(&self) -> Result<KubeletConfig> {
        let Some(path) = self.local_value(KUBELET_CONFIG) else { return Ok(KubeletConfig::default()) };
        let document = stead_io::settings::read(path.as_ref())
            .with_context(|| format!("{KUBELET_CONFIG} {path} (`none` drops it)"))?;
        // A machine checks its flags before it joins, and has no id until then.
        let knows_cluster = !self.id.is_empty();
        let surroundings = Surroundings {
            domain: knows_cluster.then_some(self.domain.as_str()),
            dns_ip: knows_cluster.then_some(self.dns_ip.into()),
            has_cgroup_v1: !std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists(),
        };
        KubeletConfig::read(&document, &surroundings)
            .map_err(|faults| anyhow!("{KUBELET_CONFIG} {path}: correct or remove these fields: {}", faults.join("; ")))
    }

    /// The flags, and what the file has where they say nothing.
    pub(crate) fn node_settings(&self, file: KubeletConfig) -> Result<NodeSettings> {
        let mut labels = BTreeMap::new();
        for text in self.local_list(LABELS) {
            let (key, value) = key_and_value(LABELS, &text)?;
            let is_own = key.starts_with("stead.local/")
                || key.starts_with("kubernetes.io/")
                || (key, value) == ("type", "fake");
            ensure!(
                !is_own && !stead_apiserver::is_restricted_label(key),
                "{LABELS} {key}: a node may not give itself this label; use `kubectl label node`"
            );
            labels.insert(key.into(), value.into());
        }
        let mut reserved = self.reserved(SYSTEM_RESERVED)?.unwrap_or(file.system_reserved);
        for (name, amount) in self.reserved(KUBE_RESERVED)?.unwrap_or(file.kube_reserved) {
            add(&mut reserved, name, amount);
        }
        let max_pods = match self.local_value(MAX_PODS) {
            Some(text) => text.parse().ok().filter(|count| (1..=PODS_MAX).contains(count)),
            None => file.max_pods.or(Some(PODS_MAX)),
        };
        Ok(NodeSettings {
            labels,
            taints: taints(self.local_value(TAINTS).unwrap_or_default())?,
            max_pods: max_pods.with_context(|| format!("{MAX_PODS} takes 1 to {PODS_MAX}, the addresses of a node"))?,
            reserved,
            eviction_hard: self.eviction_hard.clone().or(file.eviction_hard).or(EvictionHard::of_real_machine()),
            policy: self.flags_over(file.policy)?,
        })
    }

    /// `None` without the flag.
    fn reserved(&self, flag: &str) -> Result<Option<BTreeMap<String, Quantity>>> {
        let mut reserved = None;
        for text in self.local_list(flag) {
            let amount = text.split_once('=').and_then(|(name, amount)| {
                Some((name, amount.parse::<Quantity>().ok().filter(|_| !amount.starts_with('-'))?))
            });
            let Some((name @ ("cpu" | "memory" | "ephemeral-storage"), amount)) = amount else {
                bail!("{flag} {text}: write amounts such as cpu=500m,memory=1Gi,ephemeral-storage=5Gi")
            };
            add(reserved.get_or_insert_default(), name.into(), amount);
        }
        Ok(reserved)
    }

    fn flags_over(&self, mut policy: Policy) -> Result<Policy> {
        if self.local_value(UNSAFE_SYSCTLS).is_some() {
            let allowed = AllowedSysctls::parse(&self.local_list(UNSAFE_SYSCTLS));
            policy.unsafe_sysctls = allowed.map_err(|why| anyhow!("{UNSAFE_SYSCTLS}: {why}"))?;
        }
        let limits =
            |flag| ulimits::parse(self.local_value(flag).unwrap_or_default()).map_err(|why| anyhow!("{flag}: {why}"));
        let ulimits = UlimitPolicy::new(limits(DEFAULT_ULIMIT)?, limits(MAX_ULIMIT)?);
        policy.ulimits = ulimits.map_err(|why| anyhow!("{MAX_ULIMIT}: {why}"))?;
        Ok(policy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_values_are_refused_with_their_flag() {
        for (flag, value) in [
            (LABELS, "node-role.kubernetes.io/worker="),
            (LABELS, "a=b c"),
            (TAINTS, "a=b"),
            (TAINTS, "=b:NoSchedule"),
            (MAX_PODS, "251"),
            (KUBELET_CONFIG, "/dev/zero"),
            (KUBELET_CONFIG, "/dev/null"),
            (DEFAULT_ULIMIT, "files=1"),
            (MAX_ULIMIT, "nofile=1:2"),
            (UNSAFE_SYSCTLS, "vm.swappiness"),
            (KUBE_RESERVED, "pid=5"),
            (SYSTEM_RESERVED, "cpu=-1"),
        ] {
            let options = Options { local: [(flag.into(), value.into())].into(), ..Options::default() };
            let refusal = Config::under_flags(None, &options, &[], "").unwrap_err().to_string();
            assert!(refusal.starts_with(flag), "{refusal}");
        }
    }
}
