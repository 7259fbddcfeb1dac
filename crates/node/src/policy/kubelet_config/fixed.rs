//! The fields of a KubeletConfiguration that change nothing in Stead: which value is accepted, and why others are not.

use stead_json::{Value, json};

use super::{Surroundings, duration};

/// Whether the kubelet would take its default for this value.
pub fn is_unset(path: &str, value: &Value) -> bool {
    let is_empty = *value == "" || *value == "0s" || value.as_array().is_some_and(|items| items.is_empty());
    let empty_has_meaning =
        matches!(path, "resolvConf" | "enforceNodeAllocatable" | "crashLoopBackOff.maxContainerRestartPeriod");
    value.is_null() || is_empty && !empty_has_meaning
}

pub fn check(path: &str, value: &Value, surroundings: &Surroundings) -> Result<(), String> {
    let own = match path {
        "clusterDomain" => surroundings.domain.map(|domain| json!(domain)),
        "clusterDNS" => surroundings.dns_ip.map(|address| json!([address.to_string()])),
        "logging.flushFrequency" if value.as_i64() == Some(0) => None,
        _ => Some(own_value(path).ok_or_else(|| lack(path))?),
    };
    let is_same = |own: &Value| own == value || duration(own).is_ok_and(|time| duration(value) == Ok(time));
    match own {
        Some(own) if !is_same(&own) => Err(format!("can only be {own} here")),
        _ => Ok(()),
    }
}

/// What Stead does. Where the kubelet polls or caches, this is the kubelet's default, and Stead is no slower.
fn own_value(path: &str) -> Option<Value> {
    Some(match path {
        "authentication.webhook.enabled"
        | "cpuCFSQuota"
        | "enableControllerAttachDetach"
        | "enableDebuggingHandlers"
        | "enableServer"
        | "localStorageCapacityIsolation"
        | "registerNode"
        | "rotateCertificates" => json!(true),
        "authentication.anonymous.enabled"
        | "enableContentionProfiling"
        | "enableDebugFlagsHandler"
        | "enableProfilingHandler"
        | "enableSystemLogHandler"
        | "enableSystemLogQuery"
        | "failCgroupV1"
        | "failSwapOn"
        | "kernelMemcgNotification"
        | "makeIPTablesUtilChains"
        | "protectKernelDefaults"
        | "runOnce"
        | "seccompDefault"
        | "serializeImagePulls"
        | "serverTLSBootstrap" => json!(false),
        "healthzPort" | "logging.verbosity" | "podsPerCore" | "readOnlyPort" | "registryPullQPS" => json!(0),
        "logging.options.json.infoBufferSize" | "logging.options.text.infoBufferSize" => json!("0"),
        "authorization.mode" => json!("Webhook"),
        "cgroupDriver" => json!("cgroupfs"),
        "configMapAndSecretChangeDetectionStrategy" => json!("Watch"),
        "cpuManagerPolicy" | "topologyManagerPolicy" => json!("none"),
        "enforceNodeAllocatable" => json!(["pods"]),
        "logging.format" => json!("text"),
        "memoryManagerPolicy" => json!("None"),
        "memorySwap.swapBehavior" => json!("NoSwap"),
        "nodeLeaseDurationSeconds" => json!(40),
        "port" => json!(crate::config::KUBELET_PORT),
        "resolvConf" => json!("/etc/resolv.conf"),
        "cpuCFSQuotaPeriod" => json!("100ms"),
        "logging.flushFrequency" => json!("5s"),
        "containerLogMonitorInterval" | "cpuManagerReconcilePeriod" | "nodeStatusUpdateFrequency" => json!("10s"),
        "fileCheckFrequency" | "httpCheckFrequency" => json!("20s"),
        "authorization.webhook.cacheUnauthorizedTTL" => json!("30s"),
        "syncFrequency" | "volumeStatsAggPeriod" => json!("1m"),
        "authentication.webhook.cacheTTL" => json!("2m"),
        "authorization.webhook.cacheAuthorizedTTL" | "nodeStatusReportFrequency" => json!("5m"),
        _ => return None,
    })
}

fn lack(path: &str) -> &'static str {
    match path {
        "staticPodPath" | "staticPodURL" => "Stead has no static pods",
        "authentication.x509.clientCAFile" | "tlsCertFile" | "tlsPrivateKeyFile" => "Stead makes its own certificates",
        "containerRuntimeEndpoint" | "imageServiceEndpoint" | "runtimeRequestTimeout" => "the runtime is built in",
        "address" | "healthzBindAddress" => "a node listens at its own address",
        "registerWithTaints" => "use --node-taint",
        "podCIDR" => "use --pod-cidr",
        "evictionHard"
        | "evictionSoft"
        | "evictionSoftGracePeriod"
        | "evictionMinimumReclaim"
        | "systemReserved"
        | "kubeReserved"
        | "crashLoopBackOff" => "must be a mapping",
        _ if path.starts_with("shutdownGracePeriod") => "each pod gets its own grace period when Stead stops",
        _ if path.starts_with("featureGates.") => "Stead has no feature gates",
        _ => "Stead has no such setting",
    }
}
