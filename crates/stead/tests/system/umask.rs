//! Pods see the same files, whichever umask the commands had that set their cluster up.

use std::collections::BTreeSet;

use crate::cluster::Cluster;
use crate::images;
use crate::rack::Rack;
use crate::registry::Registry;

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: look}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: box:1
    command: [sleep, '900']
    workingDir: /new/place
    volumeMounts:
    - {name: claim, mountPath: /v/claim}
    - {name: empty, mountPath: /v/empty}
    - {name: empty, mountPath: /v/part, subPath: a/b}
    - {name: host, mountPath: /v/host}
    - {name: deep, mountPath: /v/deep}
    - {name: built-in, mountPath: /v/built-in}
  volumes:
  - {name: claim, persistentVolumeClaim: {claimName: imported}}
  - {name: empty, emptyDir: {}}
  - {name: host, hostPath: {path: DIRECTORY/host, type: DirectoryOrCreate}}
  - {name: deep, hostPath: {path: DIRECTORY/host/a/b, type: DirectoryOrCreate}}
  - {name: built-in, image: {reference: 'stead.local/demo:1'}}
";

/// The mode of each file. The directories of a projected volume have the time in their names.
fn modes(cluster: &Cluster) -> BTreeSet<String> {
    let list = r"umask; find / \( -path /proc -o -path /sys -o -name ..2\* \) -prune -o -exec stat -c %n:%a {} +";
    cluster.eventually(&format!("kubectl exec look -- sh -c '{list}' > modes"));
    cluster.sh("cat modes").ok().lines().map(str::to_owned).collect()
}

/// What the pod sees with a pulled image and an imported volume. It has to see the same after a restore and a load.
fn modes_under(umask: &str, data_mode: &str) -> BTreeSet<String> {
    let mut cluster = Cluster::new(&format!("umask-{umask}"));
    // The archive has no entries for its directories.
    cluster.sh("mkdir -p a/b && echo row > a/b/file && tar -cf files.tar a/b/file").ok();
    cluster.runner = ["sh", "-c", &format!("umask {umask}; exec \"$@\""), "sh"].map(str::to_owned).into();
    cluster.start("").ok();
    assert_eq!(cluster.sh("stat -c %a data").ok().trim(), data_mode);
    let registry = Registry::start(&cluster, false, false);
    let image = registry.push(&cluster);
    cluster.stead(&format!("image pull {image}")).ok();
    cluster.stead("volume import default/imported files.tar --size 10Mi").ok();
    cluster.apply(&POD.replace("box:1", &image).replace("DIRECTORY", cluster.dir.to_str().unwrap()));
    let first = modes(&cluster);

    cluster.stead("backup --volumes saved.tar").ok();
    assert_eq!(
        cluster.sh("find saved.tar config data/kubeconfig data/pki/*.key data/nodes/* -prune -perm /077").ok(),
        ""
    );
    cluster.stead("delete --yes").ok();
    cluster.stead("restore saved.tar").ok();
    images::load(&cluster, &images::busybox(&image));
    cluster.start("").ok();
    assert_same(&first, &modes(&cluster));
    first
}

#[track_caller]
fn assert_same(one: &BTreeSet<String>, other: &BTreeSet<String>) {
    let differences: Vec<&String> = one.symmetric_difference(other).collect();
    assert!(differences.is_empty(), "{differences:?}");
}

#[test]
fn the_callers_umask_does_not_reach_pods() {
    let strict = modes_under("077", "700");
    for expected in ["0022", "/etc/resolv.conf:644", "/bin:755", "/v/claim/a/b:755", "/v/built-in/etc/passwd:644"] {
        assert!(strict.contains(expected), "{expected} is not in {strict:?}");
    }
    assert_same(&strict, &modes_under("000", "755"));
}

#[test]
fn the_umask_of_a_join_does_not_reach_pods() {
    let rack = Rack::bare("umask-join");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "")).ok();
    let invitation = cluster.sh("on a stead token create --print-join-command --data-dir a").ok();
    cluster.sh(&format!("umask 077; on b {} --node-name b --data-dir b", invitation.trim())).ok();
    let spec = r#"{"spec": {"nodeName": "b", "securityContext": {"runAsUser": 999, "runAsGroup": 999}}}"#;
    let read = "cat /etc/resolv.conf /etc/hosts /etc/hostname /etc/passwd";
    cluster
        .kubectl(&format!(
            "run read --image stead.local/demo:1 --restart Never --overrides '{spec}' --command -- {read}"
        ))
        .ok();
    cluster.wait("pod/read", "jsonpath={.status.phase}=Succeeded");
}
