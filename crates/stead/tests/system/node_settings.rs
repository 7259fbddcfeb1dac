//! What the administrator sets for a node reaches its containers.

use crate::cluster::{Cluster, squeezed};
use crate::servers::load_image;

const CONFIG: &str = "\u{feff}apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
maxPods: 30
allowedUnsafeSysctls: [net.core.*]
podPidsLimit: 77
containerLogMaxSize: 1Ki
containerLogMaxFiles: 2
crashLoopBackOff: {maxContainerRestartPeriod: 1s}
";

/// Each attempt fills 60 % of its storage limit, and the fifth stays.
const POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: db, annotations: {stead.local/ulimits: 'nofile=600:700'}}
spec:
  terminationGracePeriodSeconds: 0
  securityContext: {sysctls: [{name: net.core.somaxconn, value: '9000'}]}
  volumes: [{name: runs, emptyDir: {}}]
  containers:
  - name: main
    image: box:1
    resources: {limits: {ephemeral-storage: 2M}}
    volumeMounts: [{name: runs, mountPath: /runs}]
    command: [sh, -c, 'head -c 1200000 /dev/zero >/cache; echo >>/runs/n; [ $(wc -l </runs/n) = 5 ] && seq 50000 && exec sleep 999']
";

#[test]
fn a_kubelet_configuration_and_limits_reach_containers() {
    let cluster = Cluster::new("node-settings");
    let file = cluster.dir.join("kubelet.yaml");
    let flags = format!(
        "--kubelet-config {} --max-pods 20 --default-ulimit nofile=500 --max-ulimit nofile=700",
        file.display()
    );
    std::fs::write(&file, format!("{CONFIG}staticPodPath: /pods\ncpuManagerPolicy: static\n")).unwrap();
    let refusal = cluster.start(&flags).fails();
    assert!(refusal.contains("staticPodPath: ") && refusal.contains("cpuManagerPolicy: "), "{refusal}");
    std::fs::write(&file, CONFIG.replace('\n', "\r\n")).unwrap();
    cluster.sh(&format!("ulimit -S -l 0; stead up {} {flags}", cluster.flags())).ok();
    assert_eq!(cluster.value("node node-0", "{.status.capacity.pods}"), "20");

    load_image(&cluster, "data");
    cluster.apply(POD);
    cluster.wait("pod/db", "jsonpath={.status.containerStatuses[0].restartCount}=4");
    cluster.eventually("kubectl logs db --tail 1 | grep 50000");
    assert_eq!(cluster.sh("cd data/nodes/node-0/pods/default_db_*/main; echo 4.log*").ok(), "4.log 4.log.1\n");
    let uid = cluster.value("pod db", "{.metadata.uid}");
    cluster.sh(&format!("cd /sys/fs/cgroup/pids || cd /sys/fs/cgroup; cat stead-*/node-0/{uid}/pids.max")).says("77");
    cluster.kubectl("exec db -- cat /proc/sys/net/core/somaxconn").says("9000");
    for process in ["1", "self"] {
        let limits = squeezed(&cluster.kubectl(&format!("exec db -- cat /proc/{process}/limits")).ok());
        assert!(limits.contains("open files 600 700") && !limits.contains("locked memory 0 "), "{limits}");
    }

    let summary = "kubectl get --raw /api/v1/nodes/node-0/proxy/stats/summary";
    cluster.eventually(&format!(r#"{summary} | grep rootfs | grep imageFs | grep '"volume"'"#));
    let summary: serde_json::Value = serde_json::from_str(&cluster.sh(summary).ok()).expect("JSON");
    let number = |path: &str| summary.pointer(path).and_then(|number| number.as_u64()).expect(path);
    assert!((1_200_000..1_400_000).contains(&number("/pods/0/containers/0/rootfs/usedBytes")), "{summary}");
    assert!((1_200_000..2_000_000).contains(&number("/pods/0/ephemeral-storage/usedBytes")), "{summary}");
    assert_eq!(number("/pods/0/volume/0/inodesUsed"), 2);
    assert_eq!(number("/pods/0/process_stats/process_count"), 1);
    assert_eq!(number("/pods/0/network/txErrors"), 0);
    assert!(number("/node/fs/capacityBytes") > number("/node/runtime/imageFs/usedBytes"));
    assert!(number("/node/rlimit/maxpid") > number("/node/rlimit/curproc"));

    // A terminal hangs up when its client is killed.
    let session = "script -qec 'echo $$ >client; exec kubectl exec -it db -- sleep 777' /dev/null >/dev/null 2>&1 &";
    cluster.sh(session).ok();
    cluster.eventually("kubectl exec db -- ps | grep 'sleep 777'");
    cluster.sh("kill -9 $(cat client)").ok();
    cluster.eventually("kubectl exec db -- ps >list && ! grep 'sleep 777' list");

    // A start remembers the flags, and measures the storage of its pods at once.
    cluster.stead("down --keep-containers").ok();
    cluster.start("--max-pods none").ok();
    cluster.wait("node/node-0", "jsonpath={.status.capacity.pods}=30");
    cluster.kubectl("run greedy --image box:1 --annotations stead.local/ulimits=nofile=701 -- true").ok();
    cluster.event("bound of 700");
    assert_eq!(cluster.value("pod db", "{.status.phase} {.status.containerStatuses[0].ready}"), "Running true");
}
