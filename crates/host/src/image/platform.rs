//! Selects the image of an index that suits this machine best.
//!
//! An image without a variant is preferred, as with other runtimes; then the newest variant that this CPU supports.
//! Upstream: platform variants in the OCI image index specification; containerd's platforms package.

use serde::Deserialize;

#[derive(Debug, Clone, Deserialize)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    #[serde(default)]
    pub variant: Option<String>,
}

/// A CPU: `amd64` with its microarchitecture level, or `arm64`.
#[derive(Debug, Clone, Copy)]
struct Processor {
    architecture: &'static str,
    level: u32,
}

impl Platform {
    /// How well the platform suits this machine. 0 is best; `None` if it does not run here.
    pub fn rank(&self) -> Option<u32> {
        self.rank_on(processor())
    }

    /// In the usual notation: `linux/arm/v7`.
    pub fn shown(&self) -> String {
        let variant = self.variant.as_deref().filter(|v| !v.is_empty()).map(|v| format!("/{v}")).unwrap_or_default();
        format!("{}/{}{variant}", self.os, self.architecture)
    }

    fn rank_on(&self, own: Processor) -> Option<u32> {
        if self.os != "linux" {
            return None;
        }
        let variant = self.variant.as_deref().unwrap_or_default().trim_start_matches('v');
        let variant: Option<u32> = if variant.is_empty() { None } else { Some(variant.parse().ok()?) };
        match (own.architecture, self.architecture.as_str()) {
            ("amd64", "amd64" | "x86_64") => match variant.unwrap_or(1) {
                1 => Some(0),
                level => own.level.checked_sub(level).map(|older| 1 + older),
            },
            ("arm64", "arm64" | "aarch64") => variant.unwrap_or(8).checked_sub(8),
            // arm64 CPUs also run 32-bit programs.
            ("arm64", "arm") => 8_u32.checked_sub(variant.unwrap_or(7)).map(|older| 100 + older),
            _ => None,
        }
    }
}

/// The platform of this machine, for error messages.
pub fn own() -> String {
    format!("linux/{}", stead_api::ARCHITECTURE)
}

#[cfg(target_arch = "x86_64")]
fn processor() -> Processor {
    use std::arch::is_x86_feature_detected as has;
    let is_2 = has!("sse4.2") && has!("ssse3") && has!("popcnt") && has!("cmpxchg16b");
    let is_3 = is_2 && has!("avx2") && has!("bmi1") && has!("bmi2") && has!("fma") && has!("lzcnt") && has!("movbe");
    let is_4 = is_3 && has!("avx512f") && has!("avx512bw") && has!("avx512cd") && has!("avx512dq") && has!("avx512vl");
    Processor { architecture: "amd64", level: 1 + u32::from(is_2) + u32::from(is_3) + u32::from(is_4) }
}

#[cfg(not(target_arch = "x86_64"))]
fn processor() -> Processor {
    Processor { architecture: "arm64", level: 8 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_without_variant_is_preferred_then_the_newest_supported_variant() {
        let best = |own: Processor, names: &[&str]| {
            let platform = |name: &&str| {
                let mut parts = name.split('/').map(str::to_owned);
                let (os, architecture) = (parts.next().unwrap(), parts.next().unwrap());
                Platform { os, architecture, variant: parts.next() }
            };
            let ranked = names.iter().map(platform).filter_map(|p| Some((p.rank_on(own)?, p.shown())));
            ranked.min().map_or(String::new(), |(_, name)| name)
        };
        let amd = |level| Processor { architecture: "amd64", level };
        assert_eq!(best(amd(3), &["linux/arm64", "linux/amd64/v3", "linux/amd64"]), "linux/amd64");
        assert_eq!(best(amd(3), &["linux/amd64/v2", "linux/amd64/v3", "linux/amd64/v4"]), "linux/amd64/v3");
        assert_eq!(best(amd(2), &["linux/amd64/v3", "windows/amd64", "unknown/unknown"]), "");
        assert_eq!(best(amd(2), &["linux/aarch64", "linux/x86_64"]), "linux/x86_64");
        let arm = Processor { architecture: "arm64", level: 8 };
        assert_eq!(best(arm, &["linux/arm/v6", "linux/arm/v7", "linux/arm64/v8"]), "linux/arm64/v8");
        assert_eq!(best(arm, &["linux/arm/v5", "linux/arm/v7", "linux/amd64"]), "linux/arm/v7");
    }
}
