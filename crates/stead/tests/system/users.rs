//! Commands without root: on the machine's cluster with its kubeconfig, and on a control plane of the user's own.

use crate::cluster::{Cluster, Outcome};
use crate::images;

/// The binary's own directory may be closed to others.
fn add_user(cluster: &Cluster) {
    cluster.sh("install -d -o 65534 home home/.kube && cp bin/stead home").ok();
}

fn as_user(cluster: &Cluster, script: &str) -> Outcome {
    cluster.feed(
        "setpriv --reuid 65534 --regid 65534 --clear-groups env -i HOME=$PWD/home PATH=\"$PWD/home:$PATH\" bash -es",
        script,
    )
}

#[test]
fn the_kubeconfig_is_enough_for_every_day() {
    let cluster = &Cluster::up("user");
    add_user(cluster);
    let stead = |words: &str| as_user(cluster, &format!("STEAD_DATA_DIR=data stead {words}"));
    assert!(stead("status").fails().contains("sudo stead update-context"));
    cluster.sh("install -o 65534 config home/.kube").ok();
    let image = images::archive(&cluster.dir, &images::busybox("box:1"));
    stead(&format!("image load {}", image.display())).says("loaded docker.io/library/box:1");
    assert!(stead("image load home/.kube/config").fails().contains("no archive"));
    stead("kubectl -- run api --image box:1 --port 80 -- httpd -f").ok();
    stead("kubectl -- expose pod api --type NodePort").ok();
    let node = &format!("10.{}.128.1", cluster.network);
    for (words, expected) in [
        ("start --wait --addons ingress", "addon is enabled"),
        ("status", "pods 1 of 1 ready"),
        ("ip", node),
        ("node list", node),
        ("service api --url", node),
        ("image ls", "box:1"),
        ("why pod/api", "in pod/api"),
        ("pause -A", "Paused 1"),
        ("unpause -A", "Unpaused 1"),
        ("addons enable csi-hostpath-driver", "Built in"),
        ("addons enable metallb", "Built in"),
    ] {
        stead(words).says(expected);
    }
    assert!(stead("delete").fails().contains("sudo"));

    cluster
        .sh("kubectl create sa guest && kubectl config set-credentials guest --token $(kubectl create token guest) \
        && kubectl config set-context --current --user guest && install -o 65534 config home/.kube")
        .ok();
    for words in ["status", "image rm box:1", "addons disable ingress", &format!("image load {}", image.display())] {
        let said = stead(words).fails();
        assert!(said.contains("default:guest\" cannot"), "{words}: {said}");
    }
    assert!(stead("down").fails().contains("sudo"));
    cluster.stead("down --grace-period 0").ok();
}

#[test]
fn an_ordinary_user_has_a_control_plane_of_their_own() {
    let cluster = &Cluster::new("own");
    add_user(cluster);
    let script = "cd; trap 'stead delete' EXIT
        stead up --no-node --api-port 0 --fake-nodes 1 --wait; test -e .local/share/stead/cluster.json
        stead kubectl -- create deployment web --image none; stead up --wait
        stead status; stead logs; stead addons list; stead image ls; stead node list; stead volume list; stead profile list; stead service list
        stead backup all.tar; stead checkpoint first; kubectl delete deployment web; stead reset first --wait
        stead down; stead up; stead delete; stead restore all.tar --data-dir .local/share/stead
        stead up; kubectl get deployment web
        stead run --no-node -- kubectl get namespace default";
    as_user(cluster, script).says("web 1/1");
    as_user(cluster, "[ ! -e ~/.local/share/stead ]").ok();
}
