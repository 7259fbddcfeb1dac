//! Tests of reading a KubeletConfiguration.

use expect_test::expect;

use super::*;

fn read(fields: &str) -> Result<KubeletConfig, String> {
    let text = format!("---\n{{apiVersion: {API_VERSION}, kind: KubeletConfiguration, {fields}}}");
    let surroundings =
        Surroundings { domain: Some("cluster.local"), dns_ip: Some([10, 96, 0, 10].into()), has_cgroup_v1: true };
    let document = stead_api::document::parse_yaml(&text).unwrap().value;
    KubeletConfig::read(&document, &surroundings).map_err(|faults| faults.join("\n"))
}

#[test]
fn defaults_as_tools_write_them_change_nothing() {
    let fields = "authentication: {anonymous: {enabled: false}, webhook: {cacheTTL: 2m0s}}, clusterDNS: [10.96.0.10],
        clusterDomain: cluster.local, containerRuntimeEndpoint: '', crashLoopBackOff: {}, imageMinimumGCAge: 0s,
        evictionPressureTransitionPeriod: 0s, logging: {flushFrequency: 0}, podPidsLimit: -1, failSwapOn: false";
    assert_eq!(read(fields), Ok(KubeletConfig::default()));
}

#[test]
fn all_faults_are_named_at_once() {
    let fields = "staticPodPath: /m, cgroupDriver: systemd, clusterDNS: [10.43.0.10], maxpods: 5, maxPods: 500,
        evictionHard: {pid.available: 5%, memory.available: lots}, evictionSoft: {memory.available: 1Gi},
        crashLoopBackOff: {maxContainerRestartPeriod: 0s}, imageGCHighThresholdPercent: 70, containerLogMaxFiles: 1,
        containerLogMaxSize: 10m, singleProcessOOMKill: false, kubeReserved: {pid: '5'}, systemReserved: cpu=1,
        allowedUnsafeSysctls: [vm.swappiness], featureGates: {NodeSwap: true}";
    expect![[r#"
        allowedUnsafeSysctls: the sysctls "vm.swappiness" are not known to be namespaced
        cgroupDriver: can only be "cgroupfs" here
        clusterDNS: can only be ["10.96.0.10"] here
        containerLogMaxFiles: must be a number from 2 to 1000
        containerLogMaxSize: must be a size of 1Ki or more, such as 50Mi
        crashLoopBackOff.maxContainerRestartPeriod: must be set between 1s and 300s
        evictionHard.memory.available: must be a string such as 500Mi or 10%
        evictionHard.pid.available: Stead has the signals memory.available, nodefs.* and imagefs.*
        evictionSoft.memory.available: needs a time in evictionSoftGracePeriod
        featureGates.NodeSwap: Stead has no feature gates
        kubeReserved.pid: Stead reserves cpu, memory and ephemeral-storage
        maxPods: must be a number from 0 to 250
        maxpods: Stead has no such setting
        singleProcessOOMKill: must not be false on cgroup v1, which kills single processes
        staticPodPath: Stead has no static pods
        systemReserved: must be a mapping
        imageGCLowThresholdPercent: must be less than imageGCHighThresholdPercent"#]]
    .assert_eq(&read(fields).unwrap_err());
}

#[test]
fn hard_thresholds_replace_the_defaults_unless_they_are_merged() {
    let hard = |more: &str| {
        let config = read(&format!("evictionHard: {{nodefs.available: 7.5%, nodefs.inodesFree: 100%}}, {more}"));
        config.unwrap().eviction_hard.or(EvictionHard::of_real_machine()).to_string()
    };
    assert_eq!(hard("maxPods: 5"), "nodefs.available<7.5%,nodefs.inodesFree<0%,memory.available<0%");
    assert!(hard("mergeDefaultEvictionSettings: true").ends_with("memory.available<104857600"));
}

#[test]
fn evictions_and_images_get_their_settings() {
    let fields = "evictionSoft: {memory.available: 10%}, evictionSoftGracePeriod: {memory.available: 1m30s},
        evictionMaxPodGracePeriod: 60, evictionMinimumReclaim: {imagefs.available: 2Ki}, imageGCLowThresholdPercent: 50";
    let policy = read(fields).unwrap().policy;
    let grace = SignedDuration::from_secs(90);
    assert_eq!(
        policy.eviction.soft,
        [SoftThreshold { resource: Resource::Memory, threshold: Threshold::Percent(10), grace }]
    );
    assert_eq!(policy.eviction.pod_grace_seconds, 60);
    assert_eq!(policy.eviction.minimum_reclaim.amount(Resource::Bytes, 0), 2048);
    assert_eq!(policy.images.used_percent, Some(50..85));
}
