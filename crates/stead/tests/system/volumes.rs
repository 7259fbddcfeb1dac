//! Volumes of more than one kind that pods may name, and what is said of those that cannot be mounted.

use crate::cluster::{Cluster, Part};
use crate::images;

#[test]
fn volumes_are_mounted_or_say_why() {
    let cluster = Cluster::up("volumes");
    images::load(&cluster, &images::busybox("test/busybox:1"));
    let parts: [Part; 3] = [
        ("nfs", a_share_that_nobody_serves),
        ("local", a_local_volume_is_of_the_group),
        ("clone", a_claim_starts_with_the_contents_of_another),
    ];
    cluster.tells(&parts);
}

/// Nobody serves there, whether or not this kernel has an NFS client; the event tells which it is.
fn a_share_that_nobody_serves(cluster: &Cluster) {
    let pod = |name: &str, volume: &str| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 1\n  \
             containers: [{{name: c, image: 'test/busybox:1', command: [sleep, '3600'], volumeMounts: [{{name: share, mountPath: /share}}]}}]\n  \
             volumes: [{{name: share, {volume}}}]\n"
        )
    };
    cluster.apply(&pod("inline", "nfs: {server: 127.0.0.1, path: /export}"));
    cluster.apply(
        "apiVersion: v1\nkind: PersistentVolume\nmetadata: {name: share}\nspec:\n  capacity: {storage: 1Gi}\n  \
         accessModes: [ReadWriteMany]\n  mountOptions: [nfsvers=4.1]\n  storageClassName: ''\n  \
         nfs: {server: 127.0.0.1, path: /export}\n---\napiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: share}\n\
         spec: {accessModes: [ReadWriteMany], storageClassName: '', resources: {requests: {storage: 1Gi}}}\n",
    );
    cluster.apply(&pod("claimed", "persistentVolumeClaim: {claimName: share}"));
    for name in ["inline", "claimed"] {
        let events = format!(
            "timeout 60 sh -c 'until kubectl get events --field-selector reason=FailedMount,involvedObject.name={name} \
             -o jsonpath={{.items[0].message}} | grep .; do sleep 0.3; done'"
        );
        let told = cluster.sh(&events).ok();
        let start = "MountVolume.SetUp failed for volume \"share\" : mount failed: 127.0.0.1:/export: ";
        let why = told.strip_prefix(start).unwrap_or_else(|| panic!("{told}"));
        let kernel = std::fs::read_to_string("/proc/filesystems").unwrap();
        let expected =
            if kernel.contains("nfs4") { "Connection refused" } else { "this machine's kernel has no NFS client" };
        assert!(why.starts_with(expected), "{told}");
    }
    cluster.kubectl("delete pod inline claimed --timeout=60s").ok();
}

fn a_local_volume_is_of_the_group(cluster: &Cluster) {
    let place = cluster.dir.join("disk");
    std::fs::create_dir_all(place.join("sub")).unwrap();
    cluster.apply(&format!(
        "apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: disk}}\nspec:\n  capacity: {{storage: 1Gi}}\n  \
         accessModes: [ReadWriteOnce]\n  storageClassName: ''\n  local: {{path: {}}}\n  nodeAffinity: {{required: {{nodeSelectorTerms: \
         [{{matchExpressions: [{{key: kubernetes.io/hostname, operator: Exists}}]}}]}}}}\n---\napiVersion: v1\nkind: PersistentVolumeClaim\n\
         metadata: {{name: disk}}\nspec: {{accessModes: [ReadWriteOnce], storageClassName: '', volumeName: disk, resources: {{requests: {{storage: 1Gi}}}}}}\n\
         ---\napiVersion: v1\nkind: Pod\nmetadata: {{name: disk}}\nspec:\n  restartPolicy: Never\n  securityContext: {{runAsUser: 7, fsGroup: 2000}}\n  \
         containers: [{{name: c, image: 'test/busybox:1', command: [sh, -c, 'echo x > /disk/sub/f; stat -c %a:%g /disk /disk/sub /disk/sub/f'],\n    \
         volumeMounts: [{{name: disk, mountPath: /disk}}]}}]\n  volumes: [{{name: disk, persistentVolumeClaim: {{claimName: disk}}}}]\n",
        place.display()
    ));
    cluster.wait("pod/disk", "jsonpath={.status.phase}=Succeeded");
    assert_eq!(cluster.kubectl("logs disk").ok(), "2775:2000\n2775:2000\n644:2000\n");
    cluster.kubectl("delete pod disk").ok();
}

/// The source is written to all the time, first one file and then the other: at no moment may the second be ahead.
fn a_claim_starts_with_the_contents_of_another(cluster: &Cluster) {
    let claim = |name: &str, more: &str| {
        format!(
            "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\nspec:\n  accessModes: [ReadWriteOnce]\n  \
             resources: {{requests: {{storage: 1Gi}}}}\n{more}---\n"
        )
    };
    let pod = |name: &str, claim: &str, script: &str| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n  terminationGracePeriodSeconds: 0\n  \
             containers: [{{name: c, image: 'test/busybox:1', command: [sh, -c, '{script}'], volumeMounts: [{{name: data, mountPath: /data}}]}}]\n  \
             volumes: [{{name: data, persistentVolumeClaim: {{claimName: {claim}}}}}]\n"
        )
    };
    let write = "cd /data; i=0; while usleep 200; do i=$((i+1)); \
                 echo $i > new; mv new first; echo $i > new; mv new second; done";
    cluster.apply(&(claim("source", "") + &pod("writer", "source", write)));
    let counts_past = |count: u64| {
        let counted = "kubectl exec writer -- cat /data/second 2>/dev/null || echo 0";
        cluster
            .sh(&format!("timeout 60 sh -c 'until [ $({counted}) -gt {count} ]; do sleep 0.2; done'; {counted}"))
            .ok()
    };
    counts_past(100);
    let source = "  dataSource: {kind: PersistentVolumeClaim, name: source}\n";
    cluster.apply(&(claim("copy", source) + &pod("reader", "copy", "cat /data/first /data/second")));
    cluster.wait("pod/reader", "jsonpath={.status.phase}=Succeeded");
    let read: Vec<u64> = cluster.kubectl("logs reader").ok().lines().map(|line| line.parse().unwrap()).collect();
    assert!(read[1] > 100 && (read[0] == read[1] || read[0] == read[1] + 1), "{read:?}");
    let told = cluster.kubectl("get events --field-selector reason=VolumeCopied -o jsonpath={.items[*].message}").ok();
    assert!(told.starts_with("Copied ") && told.contains("were paused for"), "{told}");

    // The same through a snapshot, which outlives its source.
    cluster.apply(
        "apiVersion: snapshot.storage.k8s.io/v1\nkind: VolumeSnapshot\nmetadata: {name: now}\n\
         spec: {source: {persistentVolumeClaimName: copy}}\n",
    );
    cluster.wait("volumesnapshot/now", "jsonpath={.status.readyToUse}=true");
    assert_eq!(cluster.value("volumesnapshot now", "{.status.restoreSize}"), "1Gi");
    cluster.kubectl("delete pod/reader pvc/copy --timeout=60s").ok();
    let source = "  dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: now}\n";
    cluster.apply(&(claim("restored", source) + &pod("later", "restored", "cat /data/first /data/second")));
    cluster.wait("pod/later", "jsonpath={.status.phase}=Succeeded");
    assert_eq!(cluster.kubectl("logs later").ok(), format!("{}\n{}\n", read[0], read[1]));
    cluster.kubectl("delete volumesnapshot/now --timeout=60s").ok();
    assert_eq!(cluster.kubectl("get volumesnapshotcontent -o name").ok(), "");

    // The writer goes on.
    counts_past(read[0] + 100);
    cluster.kubectl("delete pod writer later").ok();
}

#[test]
fn v26_a_block_volume_has_its_size_grows_and_is_cloned() {
    let cluster = Cluster::up("block");
    images::load(&cluster, &images::busybox("test/busybox:1"));
    let create = |name: &str, more: &str, usage: &str| {
        cluster.apply(&format!(
            "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\n\
             spec: {{accessModes: [ReadWriteOnce], volumeMode: Block, resources: {{requests: {{storage: 4Mi}}}}, {more}}}\n---\n\
             apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 1\n  \
             containers: [{{name: c, image: 'test/busybox:1', command: [sleep, '3600'], {usage}}}]\n  \
             volumes: [{{name: data, persistentVolumeClaim: {{claimName: {name}}}}}]\n"
));
    };
    let eventually = |command: &str| cluster.eventually(command);
    let has_devices = |count: usize| eventually(&format!("[ $(losetup -l | grep -c $PWD/) = {count} ]"));
    let device = "volumeDevices: [{name: data, devicePath: /mnt/data}]";
    create("raw", "", device);
    cluster.wait("pod/raw", "condition=Ready");
    let fill = "kubectl exec raw -- dd if=/dev/zero of=/mnt/data bs=1M seek=1 count=5";
    assert!(cluster.sh(fill).fails().contains("No space left on device"));
    cluster.kubectl("exec raw -- sh -c 'echo kept | dd of=/mnt/data conv=fsync'").ok();

    create("copy", "dataSource: {kind: PersistentVolumeClaim, name: raw}", &device.replace("/mnt", "/dev"));
    cluster.wait("pod/copy", "condition=Ready");
    cluster.kubectl("exec copy -- head -c 4 /dev/data").says("kept");
    // A detached device would go to the next volume.
    cluster.kubectl("exec copy -- losetup -d /dev/data").ok();
    cluster.kubectl("exec copy -- head -c 4 /dev/data").says("kept");
    has_devices(2);
    cluster.kubectl("delete pod/copy pvc/copy").ok();
    has_devices(1);

    cluster.kubectl(r#"patch pvc raw -p '{"spec":{"resources":{"requests":{"storage":"8Mi"}}}}'"#).ok();
    eventually(fill);
    create("mounted", "", "volumeMounts: [{name: data, mountPath: /data}]");
    eventually("kubectl get events | grep 'volume data has volumeMode Block, but is specified in volumeMounts'");

    cluster.stead("down").ok();
    has_devices(0);
    cluster.start("").ok();
    eventually("kubectl exec raw -- head -c 4 /mnt/data | grep kept");
}

/// Two pods on two nodes count in turns, each into its own volume: at no moment do their counts differ by more than
/// one.
const TURNS: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: turn}
spec:
  replicas: 2
  selector: {matchLabels: {app: turn}}
  template:
    metadata: {labels: {app: turn}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: turn}}}]
      containers:
      - name: c
        image: test/busybox:1
        command:
        - sh
        - -c
        - |
          me=${HOSTNAME#*-}; exec 3<>/pipes/$me 4<>/pipes/$((1 - me))
          [ $me = 1 ] && echo >&4
          while read line <&3; do echo >> /data/count; usleep 500; echo >&4; done
        volumeMounts: [{name: data, mountPath: /data}, {name: pipes, mountPath: /pipes}]
      volumes: [{name: pipes, hostPath: {path: PIPES}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"#;

#[test]
fn v23_a_group_snapshot_shows_volumes_of_two_nodes_at_one_moment() {
    let cluster = Cluster::new("group");
    cluster.start("--nodes 2").ok();
    images::load(&cluster, &images::busybox("test/busybox:1"));
    cluster.sh("mkdir pipes && mkfifo pipes/0 pipes/1").ok();
    cluster.apply(&TURNS.replace("PIPES", &cluster.dir.join("pipes").to_string_lossy()));
    let counts_past = |count: u64| {
        cluster.eventually(&format!("[ $(kubectl exec turn-1 -- cat /data/count | wc -l) -gt {count} ]"));
    };
    counts_past(100);
    for (version, app) in [("v1", "turn"), ("v1beta1", "none")] {
        cluster.apply(&format!(
            "apiVersion: groupsnapshot.storage.k8s.io/{version}\nkind: VolumeGroupSnapshot\nmetadata: {{name: {app}}}\n\
             spec: {{source: {{selector: {{matchLabels: {{app: {app}}}}}}}}}\n"
        ));
    }
    cluster.wait("vgs/turn", "jsonpath={.status.readyToUse}=true");
    assert_eq!(
        cluster.value("vgs none", "{.status.error.message}"),
        "label selector app=none for group snapshot not applied to any PVC"
    );
    assert_eq!(cluster.value("vs", "{.items[*].status.volumeGroupSnapshotName}"), "turn turn");

    let members = cluster.value("vs", "{.items[*].metadata.name}");
    let restore = |name: &str| -> u64 {
        cluster.apply(&format!(
            "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\nspec:\n  accessModes: [ReadWriteOnce]\n  \
             resources: {{requests: {{storage: 1Mi}}}}\n  dataSource: {{apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: {name}}}\n---\n\
             apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n  \
             containers: [{{name: c, image: 'test/busybox:1', command: [stat, -c, '%s', /d/count], volumeMounts: [{{name: d, mountPath: /d}}]}}]\n  \
             volumes: [{{name: d, persistentVolumeClaim: {{claimName: {name}}}}}]\n"
));
        cluster.wait(&format!("pod/{name}"), "jsonpath={.status.phase}=Succeeded");
        cluster.kubectl(&format!("logs {name}")).ok().trim().parse().unwrap()
    };
    let counts: Vec<u64> = members.split(' ').map(restore).collect();
    assert!(counts[1] > 100 && counts[0].abs_diff(counts[1]) <= 1, "{counts:?}");
    counts_past(counts[1] + 100);

    cluster.kubectl(&format!("delete vs {} --wait=false", members.split(' ').next().unwrap())).ok();
    cluster.eventually("kubectl get events | grep 'belongs to group snapshot turn'");
    cluster.kubectl("delete vgs --all --timeout=60s").ok();
    assert_eq!(cluster.sh("kubectl get vs,vsc,vgsc -o name; find data/nodes/*/volumes -name 'snap*'").ok(), "");
}
