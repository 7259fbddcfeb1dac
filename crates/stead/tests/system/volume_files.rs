//! `stead volume import` and `stead volume export`.

use crate::cluster::Cluster;

const FILES: &str = r"set -e; mkdir -p files/deep; cd files
    echo text > deep/file; chown 70000:34 deep/file; chmod 4711 deep/file; ln deep/file same; ln -s /etc/passwd link
    mkfifo fifo; truncate -s 32M holes; echo end >> holes; touch -- $'line\nbreak' $'\xff' -dash .wh.name sha256
    setfattr -n user.note -v kept deep/file; setfacl -m u:7:r,d:u:8:r deep; chown 999:999 .; chmod 750 .";
const DESCRIBE: &str = r"find . -printf '%p %y %m %U:%G %n %T@ %l\n' | sort; cat same; tail -c 4 holes
    getfattr -d -m - deep deep/file; [ $(du -k holes | cut -f1) -lt 1000 ]";

#[test]
fn files_go_in_and_out_unchanged() {
    let cluster = Cluster::up("volume-files");
    let describe = |directory: &str| cluster.sh(&format!("cd {directory}; {DESCRIBE}")).ok();
    let refused = |command: &str, why: &str| {
        let complaint = cluster.stead(command).fails();
        assert!(complaint.contains(why), "{complaint}");
    };
    cluster.sh(FILES).ok();
    refused("volume import first files", "--size creates it");
    refused("volume import first files --size 2Gi --storage-class typo", "no storage class typo");
    cluster.stead("volume import first files --size 2Gi --storage-class standard").says("verified");
    refused("volume import first files", "stays as it is");
    refused("volume export first files", "exists already");
    cluster.stead("volume export first first.tgz").ok();
    cluster.sh("mkdir unpacked; tar -xf first.tgz -C unpacked --xattrs --xattrs-include='user.*'; cmp {files,unpacked}/sha256").ok();

    cluster.sh("head -c -4 first.tgz > cut.tgz; tar -cSf foreign.tar -C files --xattrs --xattrs-include='*' .").ok();
    refused("volume import cut cut.tgz --size 2Gi", "cannot be read");
    cluster.kubectl("get pvc/cut").fails();
    for (claim, archive) in [("second", "first.tgz"), ("third", "foreign.tar")] {
        cluster.stead(&format!("volume import default/{claim} {archive} --size 2Gi")).ok();
        cluster.stead(&format!("volume export {claim} {claim}")).ok();
        assert_eq!(describe(claim), describe("files"));
    }

    let pod = "apiVersion: v1
kind: Pod
metadata: {name: user}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: 'stead.local/demo:1', command: [sleep, '1000']}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: first}}]";
    cluster.kubectl("annotate pvc/first stead.local/copy-incomplete=import").ok();
    let complaint = cluster.sh(&format!("kubectl create -f - <<'END'\n{pod}\nEND")).fails();
    assert!(complaint.contains("the data of claim first is incomplete"), "{complaint}");
    cluster.kubectl("annotate pvc/first stead.local/copy-incomplete-").ok();
    cluster.apply(pod);
    refused("volume export first live.tar", "pod user uses claim first");
}

#[test]
fn the_preferences_of_kubectl_change_nothing() {
    let cluster = Cluster::up("volume-kuberc");
    let preferences = "apiVersion: kubectl.config.k8s.io/v1beta1
kind: Preference
defaults:
- {command: delete, options: [{name: interactive, default: 'true'}]}
- {command: create, options: [{name: dry-run, default: client}]}";
    cluster.feed("mkdir -p .kube; cat > .kube/kuberc", preferences).ok();
    let kubectl = crate::conda::program("kubernetes-client", "kubectl");
    let with_kuberc = |command: &str| cluster.sh(&format!("PATH=$(dirname {kubectl}):$PATH HOME=$PWD {command}"));
    with_kuberc("kubectl create -f - <<< 'kind: ConfigMap\napiVersion: v1\nmetadata: {name: trial}'").says("dry run");
    cluster.sh("mkdir files; echo row > files/table").ok();
    with_kuberc("stead volume import data files --size 10Mi --data-dir data").says("verified");
    cluster.eventually("! kubectl get pods,leases -l stead.local/copy-helper -o name | grep .");
}
