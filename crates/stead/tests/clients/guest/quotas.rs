//! Project quotas enforce the sizes of claims.

use super::{Guest, pod};

const CLASS: &str = "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: limited}\nprovisioner: stead.local/directory\n\
                     parameters: {enforceSize: 'true'}\nallowVolumeExpansion: true";

/// A claim and a pod of one name.
fn user(name: &str, size: &str, more: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\n\
         spec: {{storageClassName: limited, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: {size}}}}}, {more}}}\n{}",
        pod(name, "node-0", &format!("persistentVolumeClaim: {{claimName: {name}}}"))
    )
}

fn write(pod: &str, mebibytes: u32) -> String {
    format!("kubectl exec {pod} -- dd if=/dev/zero of=/data/big bs=1M count={mebibytes} conv=fsync")
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn xfs_and_ext4_enforce_the_size_of_a_claim() {
    let guest = Guest::boot("quotas");
    guest.up();
    guest.host.apply(&format!("{CLASS}\n{}", user("db", "10Mi", "")));
    guest.host.eventually("kubectl get events | grep -F 'nor XFS or ext4 mounted with prjquota'");
    let empty = || {
        guest.host.sh("kubectl delete pods,pvc --all").ok();
        guest.eventually("! ls -d data/nodes/*/volumes/pvc-*");
    };
    empty();
    for (format, refusal) in [("mkfs.xfs -q", "No space left"), ("mkfs.ext4 -q -O quota,project", "quota exceeded")] {
        guest.sh(&format!("truncate -s 400M disk && {format} disk && modprobe loop && mount -o loop,prjquota disk data/nodes/node-0/volumes")).ok();
        guest.host.apply(&user("db", "10Mi", ""));
        guest.wait("pod/db", "condition=Ready");
        guest.host.sh("kubectl exec db -- ln -s big /data/link").ok();
        assert!(guest.host.sh(&write("db", 15)).fails().contains(refusal), "{format}");

        guest.host.apply(&user("db", "20Mi", ""));
        guest.host.eventually(&write("db", 15));
        // The clone has a limit of its own, against which what was copied counts.
        guest.host.apply(&user("copy", "20Mi", "dataSource: {kind: PersistentVolumeClaim, name: db}"));
        guest.wait("pod/copy", "condition=Ready");
        guest
            .host
            .sh("kubectl exec copy -- sh -c 'mv /data/link /data/moved && head -c 3000000 /data/moved > /data/small'")
            .ok();
        assert!(
            guest
                .host
                .sh("kubectl exec copy -- dd if=/data/big of=/data/second conv=fsync bs=1M")
                .fails()
                .contains(refusal),
            "{format}"
        );
        empty();
        guest.sh("umount data/nodes/node-0/volumes && rm disk").ok();
    }
}
