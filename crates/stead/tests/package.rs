//! `cargo xtask package`: the packages' content, and a cluster in a root directory that has nothing else. Needs root.

use std::process::Command;

#[allow(dead_code, reason = "the whole-system tests use the rest")]
#[path = "system/cluster.rs"]
mod cluster;

use cluster::{Cluster, binary, repository};

/// Starts the example with the unpacked binary, which sees no file of this machine, and the kernel's file systems.
const ALONE: &str = r#"
set -e
mount --make-rprivate /
mount --bind debian debian
cd debian
mkdir -p proc sys dev run tmp root
mount -t proc proc proc
mount --rbind /sys sys
mount --rbind /dev dev
mount -t tmpfs tmpfs run
stead() { env -i HOME=/root "$(command -v chroot)" . /usr/bin/stead "$@"; }
trap 'stead delete' EXIT
stead try "$@"
stead status
"#;

#[test]
fn an_unpacked_package_needs_nothing_else() {
    let cluster = Cluster::new("package");
    package(&cluster);
    cluster.sh("cd packages && sha256sum --check SHA256SUMS").ok();
    cluster
        .sh("mkdir archive && tar -xzf packages/*.tar.gz -C archive && dpkg-deb --extract packages/*.deb debian")
        .ok();
    cluster.sh("diff --recursive debian archive").ok();
    has_its_documents(&cluster);

    std::fs::write(cluster.dir.join("alone.sh"), ALONE).expect("the scratch directory is writable");
    let (port, n) = (cluster.api_port, cluster.network);
    let apart = format!(
        "--api-port {port} --service-cidr 10.{n}.0.0/17 --pod-cidr 10.{n}.128.0/17 --eviction-hard nodefs.available\\<10Mi"
    );
    let told = cluster.sh(&format!("unshare --mount bash alone.sh {apart}")).says("All three are ready");
    assert!(told.contains("pods      3 of 3 ready"), "{told}");
    cluster.tells(&[("install script", the_script_installs_only_what_is_intact), ("image", the_image_runs_as_a_pod)]);
}

fn the_script_installs_only_what_is_intact(cluster: &Cluster) {
    let serve = format!("busybox httpd -f -p 127.0.0.2:{} -h packages & trap 'kill $!' EXIT", cluster.api_port + 500);
    let url = format!("http://127.0.0.2:{}", cluster.api_port + 500);
    let install = |prefix: &str| {
        cluster.sh(&format!(
            "{serve}; until curl -s {url}; do sleep 0.1; done; PREFIX='{prefix}' sh -s {url} < {}/install.sh",
            repository().display()
        ))
    };
    install("my tools").says("is in my tools/bin");
    let only_bin = format!(
        "mkdir -p runner/share && mkdir -m 777 runner/bin && PREFIX=runner NO_KUBECTL=1 \
         setpriv --reuid 65534 --regid 65534 --clear-groups --no-new-privs sh -s file://$PWD/packages < {}/install.sh",
        repository().display()
    );
    assert!(cluster.sh(&only_bin).says("is in runner/bin").contains("are not installed in runner/share"));
    cluster.sh("cmp 'my tools/bin/stead' bin/stead && ls 'my tools/share/man/man1/stead.1.gz' && echo >> packages/*.tar.gz").ok();
    assert!(install("other").fails().contains("the checksum of") && !cluster.dir.join("other").exists());

    // A PATH with all programs except kubectl.
    cluster
        .sh("mkdir path && ln -s /usr/bin/* path && rm -f path/kubectl && cd packages && for kind in amd64 arm64; do \
        mkdir $kind; echo program | tee $kind/kubectl | sha256sum | head -c 64 > $kind/kubectl.sha256; done")
        .ok();
    let script = repository().join("install.sh");
    let kubectl =
        format!("PATH=$PWD/path KUBECTL_URL=file://$PWD/packages PREFIX=other sh {} kubectl", script.display());
    cluster.sh(&format!("{kubectl} && cat other/bin/kubectl")).says("program");
    assert!(cluster.sh(&format!("echo | tee packages/*/kubectl; {kubectl}")).fails().contains("the checksum of"));
}

/// A cluster in a privileged container keeps its data when that is stopped or killed. One without nodes needs no
/// privileges.
fn the_image_runs_as_a_pod(cluster: &Cluster) {
    cluster.start("").ok();
    cluster.stead("image load packages/*-image-*.tar").says("stead:latest");
    cluster.kubectl("run plain --image stead --image-pull-policy Never -- --no-node").ok();
    cluster.apply("apiVersion: apps/v1\nkind: StatefulSet\nmetadata: {name: inner}
spec:
  selector: {matchLabels: {app: inner}}
  template:
    metadata: {labels: {app: inner}}
    spec:
      containers: [{name: stead, image: stead, imagePullPolicy: Never, args: [--eviction-hard, nodefs.available<1Mi],
        securityContext: {privileged: true}, volumeMounts: [{name: data, mountPath: /var/lib/stead}]}]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]");
    let inner = |pod: &str, words: &str| {
        cluster.eventually(&format!("kubectl exec {pod} -- cat /var/lib/stead/kubeconfig > inner \
            && kubectl --kubeconfig inner --server https://$(kubectl get pod {pod} -o jsonpath={{.status.podIP}}):6443 {words}"))
    };
    inner("plain", "get namespace default");
    inner("inner-0", &format!("apply -f {}/examples/counter/counter.yaml", repository().display()));
    inner("inner-0", "exec counter-0 -- sh -c 'echo kept > /data/note'");
    for end in [
        "kubectl delete pod inner-0",
        "kill -KILL $(jq .pid data/nodes/*/sandboxes/$(kubectl get pod inner-0 -o jsonpath={.metadata.uid})/containers/*/*/running.json)",
    ] {
        cluster.sh(end).ok();
        inner(
            "inner-0",
            "exec counter-0 -- sh -c '/stead demo get http://counter-2.counter:8080/ && cat /data/note' | grep kept",
        );
    }
}

fn package(cluster: &Cluster) {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["xtask", "package", "--output"]).arg(cluster.dir.join("packages"));
    let status = command.arg("--binary").arg(binary()).current_dir(repository()).status();
    assert!(status.expect("cargo starts").success(), "the packages were not made");
}

fn has_its_documents(cluster: &Cluster) {
    let unit = cluster.sh("cat debian/usr/lib/systemd/system/stead.service").ok();
    assert!(unit.contains("\nExecStart=/usr/bin/stead server --data-dir /var/lib/stead\n"), "{unit}");
    cluster.sh("zcat debian/usr/share/man/man1/stead-up.1.gz").says("Start the cluster");
    cluster.sh("bash -n debian/usr/share/bash-completion/completions/stead").ok();
    let licences = cluster.sh("cat debian/usr/share/doc/stead/copyright").ok();
    for work in ["Apache License", "\nlibseccomp-dev\n", "\nlibc6-dev\n", "libmimalloc-sys", "\nLGPL-2.1\n"] {
        assert!(licences.contains(work), "the licences lack {work:?}");
    }
}

/// Installs the package where glibc is newer, and where `nsswitch.conf` names modules as on a desktop.
const ON_DEBIAN_13: &str = r#"
set -e
ip link set lo up
mount --bind trixie trixie
cp packages/*.deb trixie/stead.deb
cd trixie
mount -t proc proc proc
mount --rbind /sys sys
mount --rbind /dev dev
mount -t tmpfs tmpfs run
echo 'nameserver 127.0.0.1' > etc/resolv.conf
inside() { env -i HOME=/root PATH=/usr/sbin:/usr/bin "$(command -v chroot)" . "$@"; }
grep 'mdns4_minimal' etc/nsswitch.conf
inside dpkg --install /stead.deb
trap 'inside stead delete' EXIT
inside stead try --eviction-hard 'nodefs.available<10Mi'
inside stead status --check
inside stead image pull registry.test/web:1 || echo "the pull ends with $?."
"#;

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn the_debian_package_runs_on_debian_13() {
    let cluster = Cluster::new("package-trixie");
    package(&cluster);
    let tree =
        "mmdebstrap --quiet --variant=minbase --include=ca-certificates,libnss-mdns,libnss-myhostname trixie trixie";
    assert!(cluster.shell_within("900", tree).status().unwrap().success());
    let told =
        cluster.feed("cat > inside.sh; unshare --mount --net bash inside.sh", ON_DEBIAN_13).says("All three are ready");
    assert!(told.contains("the pull ends with 1."), "{told}");
}
