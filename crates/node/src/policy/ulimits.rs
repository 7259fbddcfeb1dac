//! Decides the resource limits of a container's processes, see getrlimit(2). Kubernetes has no field for them.
//!
//! Guarantee: whatever a pod's annotation says, no limit exceeds the administrator's bound.

use std::collections::BTreeMap;

use stead_api::Quantity;

/// On a pod: limits for all of its containers, such as `memlock=unlimited,nofile=1024:65536`.
pub const ANNOTATION: &str = "stead.local/ulimits";
/// `RLIM_INFINITY`.
pub const UNLIMITED: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ulimit {
    pub soft: u64,
    pub hard: u64,
    /// Whether the pod has asked for it. The machine may lower the others to what it can give.
    pub is_required: bool,
}

/// By the name that limits.conf(5) gives them.
pub type Ulimits = BTreeMap<&'static str, Ulimit>;

const fn limit(soft: u64, hard: u64) -> Ulimit {
    Ulimit { soft, hard, is_required: false }
}

/// The kernel's own, except for files and processes. It counts the processes of a user across all pods.
const BUILT_IN: [(&str, Ulimit); 12] = [
    ("as", limit(UNLIMITED, UNLIMITED)),
    ("core", limit(0, UNLIMITED)),
    ("cpu", limit(UNLIMITED, UNLIMITED)),
    ("data", limit(UNLIMITED, UNLIMITED)),
    ("fsize", limit(UNLIMITED, UNLIMITED)),
    ("memlock", limit(8 << 20, 8 << 20)),
    ("msgqueue", limit(819_200, 819_200)),
    ("nice", limit(0, 0)),
    ("nofile", limit(1 << 20, 1 << 20)),
    ("nproc", limit(UNLIMITED, UNLIMITED)),
    ("rtprio", limit(0, 0)),
    ("stack", limit(8 << 20, UNLIMITED)),
];
/// The limits that flags and pods can set.
const ADJUSTABLE: [&str; 5] = ["nofile", "nproc", "memlock", "stack", "core"];

/// Parses a list of `NAME=LIMIT` and `NAME=SOFT:HARD`.
pub fn parse(list: &str) -> Result<Ulimits, String> {
    let mut limits = Ulimits::new();
    for item in list.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let (name, amounts) = item.split_once('=').unwrap_or((item, ""));
        let Some(name) = ADJUSTABLE.into_iter().find(|known| *known == name) else {
            return Err(format!("{name:.40} is none of {}", ADJUSTABLE.join(", ")));
        };
        let (soft, hard) = amounts.split_once(':').unwrap_or((amounts, amounts));
        let Some((soft, hard)) = amount(soft).zip(amount(hard)) else {
            return Err(format!(
                "write {name}=LIMIT or {name}=SOFT:HARD, with amounts such as 65536, 1Gi or unlimited"
            ));
        };
        if soft > hard {
            return Err(format!("the soft limit of {name} exceeds its hard limit"));
        }
        if limits.insert(name, limit(soft, hard)).is_some() {
            return Err(format!("{name} is given twice"));
        }
    }
    Ok(limits)
}

fn amount(text: &str) -> Option<u64> {
    if matches!(text, "unlimited" | "-1") {
        return Some(UNLIMITED);
    }
    // Who writes `64m` means megabytes, and would get thousandths.
    let quantity = text.parse::<Quantity>().ok().filter(|_| !text.ends_with('m'))?;
    u64::try_from(quantity.value()).ok()
}

/// An amount as users write it.
pub fn show(amount: u64) -> String {
    if amount == UNLIMITED { "unlimited".into() } else { amount.to_string() }
}

/// The administrator's defaults and bounds. A limit without a bound can be raised to its default hard limit.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UlimitPolicy {
    defaults: Ulimits,
    bounds: Ulimits,
}

impl UlimitPolicy {
    pub fn new(defaults: Ulimits, bounds: Ulimits) -> Result<UlimitPolicy, String> {
        for (name, bound) in &bounds {
            if bound.soft != bound.hard {
                return Err(format!("the bound of {name} is a single amount"));
            }
            if defaults.get(name).is_some_and(|default| default.hard > bound.hard) {
                return Err(format!("the bound of {name} is below its default"));
            }
        }
        Ok(UlimitPolicy { defaults, bounds })
    }

    /// All limits for the containers of a pod with this value of [`ANNOTATION`].
    pub fn of_pod(&self, annotation: &str) -> Result<Ulimits, String> {
        let asked = parse(annotation).map_err(|why| format!("annotation {ANNOTATION}: {why}"))?;
        let mut limits = Ulimits::from(BUILT_IN);
        limits.extend(&self.defaults);
        for (name, current) in &mut limits {
            let bound = self.bounds.get(name).map_or(current.hard, |bound| bound.hard);
            *current = match asked.get(name) {
                Some(asked) if asked.hard > bound => {
                    return Err(format!(
                        "annotation {ANNOTATION}: {name}={} exceeds the node's bound of {bound}; --max-ulimit raises it",
                        show(asked.hard)
                    ));
                }
                Some(asked) => Ulimit { is_required: true, ..*asked },
                None => limit(current.soft.min(bound), current.hard.min(bound)),
            };
        }
        Ok(limits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(defaults: &str, bounds: &str) -> Result<UlimitPolicy, String> {
        UlimitPolicy::new(parse(defaults)?, parse(bounds)?)
    }

    #[test]
    fn a_pod_raises_its_limits_up_to_the_bounds() {
        let policy = policy("nofile=1024:4096", "memlock=1Gi,nproc=500").unwrap();
        let usual = policy.of_pod("").unwrap();
        assert_eq!(usual["nofile"], limit(1024, 4096));
        assert_eq!(usual["nproc"], limit(500, 500));
        assert_eq!(usual["memlock"], limit(8 << 20, 8 << 20));
        let raised = policy.of_pod("memlock=1Gi, nofile=4096\n").unwrap();
        assert_eq!(raised["memlock"], Ulimit { soft: 1 << 30, hard: 1 << 30, is_required: true });
        for greedy in ["memlock=-1", "nofile=1:4097", "nproc=unlimited"] {
            assert!(policy.of_pod(greedy).unwrap_err().contains("exceeds the node's bound"), "{greedy}");
        }
    }

    #[test]
    fn mistakes_are_refused() {
        for wrong in ["rtprio=1", "nofile", "nofile=-2", "nofile=2:1", "memlock=64m", "core=1,core=2"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        assert!(policy("nofile=9", "nofile=8").is_err());
        assert!(policy("", "nofile=8:9").is_err());
    }
}
