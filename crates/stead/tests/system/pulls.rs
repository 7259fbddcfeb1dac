//! Who may run an image that is present, and registries that misbehave.

use crate::cluster::Cluster;
use crate::images;
use crate::registry::{Registry, pod};

const WAITING: &str = "{.status.containerStatuses[0].state.waiting";

/// Waits for `state.waiting.reason` and answers the message beside it.
fn waits(cluster: &Cluster, namespace: &str, pod: &str, reason: &str) -> String {
    let condition = format!("jsonpath={WAITING}.reason}}={reason}");
    cluster.wait(&format!("-n {namespace} pod/{pod}"), &condition);
    cluster.value(&format!("-n {namespace} pod {pod}"), &format!("{WAITING}.message}}"))
}

#[test]
fn a_private_image_that_is_present_is_not_for_everybody() {
    let cluster = Cluster::up("private");
    let registry = Registry::start(&cluster, true, false);
    let image = registry.push(&cluster);
    let login = format!("--docker-server=127.0.0.1:{} --docker-username=anna --docker-password=secret", registry.port);
    let apply = |namespace: &str, name: &str, more: &str, policy: &str| {
        let manifest = pod(name, &image, more).replace("image: ", &format!("imagePullPolicy: {policy}, image: "));
        cluster.feed(&format!("kubectl apply -n {namespace} -f -"), &manifest).ok();
    };
    let runs = |namespace: &str, name: &str| {
        cluster.wait(&format!("-n {namespace} pod/{name}"), "jsonpath={.status.phase}=Succeeded");
        cluster.kubectl(&format!("events -n {namespace} --for pod/{name}")).ok()
    };
    for namespace in ["owners", "strangers"] {
        cluster.kubectl(&format!("create namespace {namespace}")).ok();
    }
    cluster.kubectl(&format!("create secret docker-registry pull -n owners {login}")).ok();
    apply("owners", "first", "imagePullSecrets: [{name: pull}],", "IfNotPresent");
    runs("owners", "first");

    let present = format!("Container image \"{image}\" already present on machine and can be accessed by the pod");
    let absent = format!("Container image \"{image}\" is not present with pull policy of Never");
    let refused = |suffix: &str| {
        apply("strangers", &format!("never{suffix}"), "", "Never");
        assert_eq!(waits(&cluster, "strangers", &format!("never{suffix}"), "ErrImageNeverPull"), absent);
        apply("strangers", &format!("absent{suffix}"), "", "IfNotPresent");
        let message = waits(&cluster, "strangers", &format!("absent{suffix}"), "ErrImagePull");
        assert!(message.contains("no basic auth credentials"), "{message}");
    };
    refused("");
    // What was seen to work is remembered over a restart; nobody asks the registry for it.
    cluster.stead("down").ok();
    cluster.start("").ok();
    refused("-again");
    drop(registry);
    apply("owners", "second", "imagePullSecrets: [{name: pull}],", "Never");
    assert!(runs("owners", "second").contains(&present));
    // The same user and password in a secret of their own.
    cluster.kubectl(&format!("create secret docker-registry copy -n strangers {login}")).ok();
    apply("strangers", "with-copy", "imagePullSecrets: [{name: copy}],", "IfNotPresent");
    assert!(runs("strangers", "with-copy").contains(&present));

    // What the administrator loads is for all.
    images::load(&cluster, &images::busybox("registry.example/preloaded:1"));
    cluster.apply(&pod("preloaded", "registry.example/preloaded:1", ""));
    runs("default", "preloaded");
}

#[test]
fn archives_load_by_every_way_and_tell_their_names() {
    let cluster = Cluster::new("load");
    let mut image = images::busybox("team/app:1");
    image.names.push("registry.example/app:stable".into());
    let file = images::archive(&cluster.dir, &image);
    let refused = cluster.stead(&format!("image load {}", file.display())).fails();
    assert!(refused.contains("there is no cluster in"), "{refused}");
    assert!(!cluster.data().exists(), "nothing is made where no cluster is");
    cluster.start("").ok();
    let both = "loaded docker.io/team/app:1\nloaded registry.example/app:stable\n";
    let file = file.display();
    assert_eq!(cluster.stead(&format!("image load {file}")).ok(), both);
    for pack in ["cat", "gzip -c", "zstd -c"] {
        if cluster.sh(&format!("command -v {pack}")).code == 0 {
            assert_eq!(cluster.sh(&format!("{pack} {file} | stead image load - --data-dir data")).ok(), both, "{pack}");
            cluster.sh(&format!("{pack} {file} > packed")).ok();
            assert_eq!(cluster.stead("image load packed").ok(), both, "{pack}");
        }
    }
    cluster.sh("printf 'password: hunter2 %0600d' 0 > notes").ok();
    let damaged = cluster.stead("image load notes").fails();
    assert!(damaged.contains("notes is damaged, or no archive of images") && !damaged.contains("hunter2"), "{damaged}");
    let missing = cluster.stead("image load ./missing.tar").fails();
    assert_eq!(missing.matches("No such file").count(), 1, "{missing}");
}

#[test]
fn images_are_volumes_of_pods() {
    let cluster = Cluster::up("image-volume");
    let registry = Registry::start(&cluster, true, false);
    let guarded = registry.push(&cluster);
    images::load(&cluster, &images::busybox("files:1"));
    let apply = |name: &str, source: &str, mount: &str, more: &str| {
        let script = "cat /ext/etc/group /ext/group 2>/dev/null; touch /ext/new 2>&1 | sed 's/.*: //'";
        cluster.apply(&format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n  {more}\n  containers:\n  \
             - {{name: c, image: 'files:1', command: [sh, -c, \"{script}\"], volumeMounts: [{mount}]}}\n  \
             volumes: [{{name: ext, image: {{{source}}}}}]\n"
        ));
    };
    let mount = "{name: ext, mountPath: /ext}";
    let runs = |name: &str| cluster.wait(&format!("pod/{name}"), "jsonpath={.status.phase}=Succeeded");
    let files = "root:x:0:\nwww-data:x:33:\nRead-only file system\n";
    apply("whole", "reference: 'files:1'", mount, "");
    apply("part", "reference: 'files:1'", "{name: ext, mountPath: /ext, subPath: etc}", "");
    for name in ["whole", "part"] {
        runs(name);
        assert_eq!(cluster.kubectl(&format!("logs {name}")).ok(), files, "{name}");
    }
    assert_eq!(cluster.value("pod whole", "{.spec.volumes[0].image.pullPolicy}"), "IfNotPresent");

    // What is missing keeps only the containers that mount it.
    apply("unused", "reference: '127.0.0.1:1/absent:1'", "", "");
    runs("unused");
    apply("never", "reference: 'absent:1', pullPolicy: Never", mount, "");
    let absent = "Container image \"absent:1\" is not present with pull policy of Never";
    assert_eq!(waits(&cluster, "default", "never", "ErrImageNeverPull"), absent);
    apply("nowhere", "reference: 'files:1'", "{name: ext, mountPath: /ext, subPath: absent}", "");
    let nowhere = waits(&cluster, "default", "nowhere", "CreateContainerError");
    assert!(nowhere.starts_with("ImageVolumeMountFailed: failed to ensure image subpath \"absent\""), "{nowhere}");

    // Pulled as containers' images are, with the pod's secrets.
    apply("locked-out", &format!("reference: '{guarded}'"), mount, "");
    let refused = waits(&cluster, "default", "locked-out", "ImagePullBackOff");
    assert!(refused.starts_with(&format!("Back-off pulling image \"{guarded}\": ErrImagePull: ")), "{refused}");
    let login = format!("--docker-server=127.0.0.1:{} --docker-username=anna --docker-password=secret", registry.port);
    cluster.kubectl(&format!("create secret docker-registry pull {login}")).ok();
    apply("let-in", &format!("reference: '{guarded}', pullPolicy: Always"), mount, "imagePullSecrets: [{name: pull}]");
    runs("let-in");
    assert_eq!(cluster.kubectl("logs let-in").ok(), files);
    let events = cluster.kubectl("get events --field-selector involvedObject.name=let-in -o jsonpath='{range .items[*]}{.involvedObject.fieldPath} {.message}{\"\\n\"}{end}'").ok();
    assert!(events.contains(&format!("\n Successfully pulled image \"{guarded}\"")), "{events}");
}
