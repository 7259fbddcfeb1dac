//! What people expect of the parts that Stead replaces: registries and builds, CoreDNS's ConfigMap, and the classes of
//! k3s and minikube.

use crate::images;
use crate::place::Place;
use crate::sets;
use crate::site::Site;

#[test]
fn images_come_from_plain_registries_mirrors_and_builds() {
    let place = Place::new("mirrors");
    let archive = images::archive(&place.scratch.dir, &images::busybox("box:1"));
    let script = r#"set -ex
        ip address add 192.0.2.1/32 dev lo; export STEAD_DATA_DIR=a
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=r -addext subjectAltName=IP:192.0.2.1 -keyout key -out crt
        htpasswd -Bbc users ann secret; trap 'kill $(jobs -p)' EXIT
        serve() { echo "{version: 0.1, storage: {filesystem: {rootdirectory: $PWD/blobs}}, $2}" > $1.yaml; docker-registry serve $1.yaml > $1.log 2>&1 & }
        serve plain "http: {addr: ':5000'}"
        serve tls "http: {addr: ':5001', tls: {certificate: crt, key: key}}, auth: {htpasswd: {realm: r, path: users}}"
        until [ $(ss -Hltn | grep -c :500) = 2 ]; do sleep 0.1; done
        skopeo copy -q --dest-tls-verify=false docker-archive:$ARCHIVE docker://192.0.2.1:5000/library/box:1
        up() { stead down; stead up --eviction-hard 'nodefs.available<1Mi' "$@"; }
        up; stead image pull 192.0.2.1:5000/library/box:1 2>&1 | grep -e --insecure-registry
        up --insecure-registry 192.0.2.1:5000 --insecure-registry 192.0.2.1:5001 --registry-mirror http://192.0.2.1:5000
        stead image pull 192.0.2.1:5000/library/box:1; stead image pull box:1
        stead image pull 192.0.2.1:5001/library/box:1 --username ann --password secret
        echo 'mirror: {}' > registries.yaml; up --private-registry registries.yaml 2>&1 | grep 'registries.yaml: unknown field `mirror`'
        echo "{mirrors: {shop.test: {endpoint: ['https://192.0.2.1:5001'], rewrite: {'^team/(.*)': 'library/\$1'}}},
          configs: {'192.0.2.1:5001': {auth: {username: ann, password: secret}, tls: {ca_file: $PWD/crt}}}}" > registries.yaml
        up --private-registry registries.yaml --insecure-registry none
        kubectl run mirrored --image shop.test/team/box:1 --restart Never -- true

        mkdir app; cp /bin/busybox app; printf 'FROM scratch\nARG WORD\nENV WORD=$WORD\nCOPY busybox /env\nCMD ["/env"]' > recipe
        printf '[storage]\ndriver="vfs"\ngraphroot="%s/built"\nrunroot="%s/built-run"' $PWD $PWD > storage.conf
        CONTAINERS_STORAGE_CONF=$PWD/storage.conf stead image build -t app:1 -f recipe --build-opt build-arg=WORD=built app
        kubectl run built --image app:1 --restart Never; kubectl wait pods --all --for jsonpath={.status.phase}=Succeeded --timeout 90s
        kubectl logs built | grep WORD=built
        stead addons enable registry; kubectl -n kube-public get configmap local-registry-hosting -o yaml"#;
    place.sh(&format!("ARCHIVE={}; {{ {script}; }} < /dev/null", archive.display())).says("host: \"localhost:5002\"");
}

#[test]
fn a_joined_machine_has_custom_names_and_a_kubelet_port() {
    let site = Site::up("custom-names");
    let (cluster, n) = (&site.cluster, site.cluster.network);
    let made = cluster.kubectl(
        "-n kube-system create configmap coredns-custom --from-literal 'c.override=template IN A' \
         --from-literal $'a.server=office.test {\\nhosts {\\n192.0.2.7 db.office.test\\n}\\n}' \
         --from-literal $'b.server=corp.test {\\nrewrite name old.corp.test db.corp.test\\nforward . 192.168.1.254:5353\\n}'",
    );
    assert!(made.err.contains("Warning: c.override is left out: `template IN A` is not supported"), "{made}");
    let dnsmasq =
        "exec on router /usr/sbin/dnsmasq -k -C /dev/null --pid-file -R -p 5353 --host-record db.corp.test,192.0.2.9";
    let mut upstream = cluster.shell(dnsmasq).spawn().unwrap();
    let near = &cluster.value("node near", "{.status.addresses[0].address}");
    for (name, address) in [
        ("db.office.test", "192.0.2.7"),
        ("db.corp.test", "192.0.2.9"),
        ("old.corp.test", "192.0.2.9"),
        ("host.minikube.internal", near),
    ] {
        cluster.eventually(&format!("on near dig +noall +answer @10.{n}.0.10 {name} | grep '^{name}.*{address}$'"));
    }
    cluster.sh(&format!("kill {}", upstream.id())).ok();
    upstream.wait().unwrap();

    cluster.kubectl("create clusterrole metrics --verb get --resource nodes/metrics").ok();
    cluster.kubectl("create clusterrolebinding metrics --clusterrole metrics --serviceaccount default:default").ok();
    let token = cluster.kubectl("create token default").ok();
    for node in [near, &format!("10.{n}.128.1")] {
        for (token, path, expected) in [
            (token.trim(), "metrics/cadvisor", "machine_cpu_cores"),
            (token.trim(), "pods", "subresource(s)=[pods proxy]"),
            (token.trim(), "metrics/../pods", "404"),
            ("wrong", "metrics", "Unauthorized"),
        ] {
            cluster
                .sh(&format!(
                    "on far curl -sk --path-as-is -H 'Authorization: Bearer {token}' https://{node}:10250/{path}"
                ))
                .says(expected);
        }
        cluster.sh(&format!("on far curl -skI https://{node}:10250/metrics")).says("401");
    }
}

#[test]
fn foreign_classes_bind_and_warnings_have_their_own_budget() {
    let cluster = &sets::cluster("classes", 1);
    for class in ["local-path", "csi-hostpath-sc"] {
        let mut set = sets::manifest(cluster, class, &[]);
        set["spec"]["replicas"] = 1.into();
        set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = class.into();
        sets::roll_out(cluster, &set);
    }
    cluster.stead("addons enable volumesnapshots").says("Built in");
    cluster.apply("apiVersion: snapshot.storage.k8s.io/v1\nkind: VolumeSnapshot\nmetadata: {name: a}\n\
        spec: {volumeSnapshotClassName: csi-hostpath-snapclass, source: {persistentVolumeClaimName: data-csi-hostpath-sc-0}}");
    cluster.wait("volumesnapshot a", "jsonpath={.status.readyToUse}=true");
    cluster.sh("kubectl cordon node-0 && kubectl create quota few --hard pods=32 && kubectl create deployment many --image box:1 --replicas 31").ok();
    cluster.event("exceeded quota");
    assert!(cluster.stead("doctor").out.contains("ok        network"));
}
