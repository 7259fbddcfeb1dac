//! Images pulled from Debian's docker-registry on loopback, by pods and by hand, with and without a password.

use std::fs;

use crate::cluster::Cluster;
pub use crate::registry_process::Registry;

pub fn pod(name: &str, image: &str, more: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec: {{restartPolicy: Never, {more} containers: [{{name: c, image: '{image}', command: [echo, pulled]}}]}}\n"
    )
}

#[test]
fn pods_pull_from_a_registry_with_and_without_a_password() {
    let cluster = Cluster::up("registry");
    let (open, guarded) = (Registry::start(&cluster, false, false), Registry::start(&cluster, true, false));
    let (free, locked) = (open.push(&cluster), guarded.push(&cluster));

    cluster.apply(&pod("free", &free, ""));
    cluster.wait("pod/free", "jsonpath={.status.phase}=Succeeded");
    assert_eq!(cluster.kubectl("logs free").ok(), "pulled\n");
    cluster.kubectl("events --for pod/free").says("Successfully pulled image");
    cluster.stead("image ls").says(&free);
    cluster.stead(&format!("image rm {free}")).says("removed");
    cluster.stead(&format!("image pull {free}")).says("pulled");

    cluster.apply(&pod("locked-out", &locked, ""));
    cluster.wait("pod/locked-out", "jsonpath={.status.containerStatuses[0].state.waiting.reason}=ImagePullBackOff");
    cluster.kubectl("events --for pod/locked-out").says("ErrImagePull");
    let server = format!("127.0.0.1:{}", guarded.port);
    cluster.kubectl(&format!("create secret docker-registry login --docker-server={server} --docker-username=anna --docker-password=secret")).ok();
    cluster.apply(&pod("let-in", &locked, "imagePullSecrets: [{name: login}],"));
    cluster.wait("pod/let-in", "jsonpath={.status.phase}=Succeeded");
    assert_eq!(cluster.kubectl("logs let-in").ok(), "pulled\n");
    cluster.stead(&format!("image rm {locked}")).says("removed");
    cluster.stead(&format!("image pull {locked}")).fails();
    cluster.stead(&format!("image pull {locked} --username anna --password secret")).says("pulled");
    cluster.stead("image pull 127.0.0.1:1/absent:1").fails();
}

#[test]
fn registries_with_authorities_of_their_own_are_trusted_when_told_so() {
    let cluster = Cluster::up("registry-tls");
    let registry = Registry::start(&cluster, true, true);
    let image = registry.push(&cluster);
    let pull = format!("image pull {image} --username anna --password secret");
    let unknown = cluster.stead(&pull).fails();
    assert!(unknown.contains("x509: certificate signed by unknown authority"), "{unknown}");
    assert_eq!(unknown.lines().count(), 1, "{unknown}");
    // For one command, by the environment.
    cluster.sh(&format!("SSL_CERT_FILE=ca.crt stead {pull} --data-dir data")).says("pulled");
    cluster.stead(&format!("image rm {image}")).says("removed");
    // For good, as Docker has it: a directory named after the registry.
    let certs = cluster.data().join(format!("certs.d/127.0.0.1:{}", registry.port));
    fs::create_dir_all(&certs).unwrap();
    fs::copy(cluster.dir.join("ca.crt"), certs.join("ca.crt")).unwrap();
    cluster
        .feed(&format!("stead image pull {image} --username anna --password-stdin --data-dir data"), "secret\n")
        .says("pulled");
    cluster.stead(&format!("image rm {image}")).says("removed");

    // Pods: with the wrong password, then with the right one.
    let secret = |name: &str, password: &str| {
        let server = format!("127.0.0.1:{}", registry.port);
        let create = format!(
            "create secret docker-registry {name} --docker-server={server} --docker-username=anna --docker-password={password}"
        );
        cluster.kubectl(&create).ok();
    };
    secret("wrong", "guess");
    cluster.apply(&pod("refused", &image, "imagePullSecrets: [{name: wrong}],"));
    let waiting = "{.status.containerStatuses[0].state.waiting";
    cluster.wait("pod/refused", &format!("jsonpath={waiting}.reason}}=ErrImagePull"));
    cluster.wait("pod/refused", &format!("jsonpath={waiting}.reason}}=ImagePullBackOff"));
    let message = cluster.value("pod refused", &format!("{waiting}.message}}"));
    assert!(message.starts_with(&format!("Back-off pulling image \"{image}\": ErrImagePull: ")), "{message}");
    assert!(message.contains("authorization failed"), "{message}");
    let events = cluster.kubectl("events --for pod/refused").ok();
    for text in ["Failed to pull image", "Error: ErrImagePull", "Back-off pulling image", "Error: ImagePullBackOff"] {
        assert!(events.contains(text), "{text} in\n{events}");
    }
    secret("right", "secret");
    // By the pod's own list, and by its ServiceAccount's.
    cluster.apply(&pod("by-itself", &image, "imagePullSecrets: [{name: right}],"));
    cluster.wait("pod/by-itself", "jsonpath={.status.phase}=Succeeded");
    cluster.kubectl("patch serviceaccount default -p '{\"imagePullSecrets\":[{\"name\":\"right\"}]}'").ok();
    cluster.apply(&pod("by-account", &image, "").replace("image: ", "imagePullPolicy: Always, image: "));
    cluster.wait("pod/by-account", "jsonpath={.status.phase}=Succeeded");
    assert_eq!(cluster.value("pod by-account", "{.spec.imagePullSecrets[0].name}"), "right");
}

#[test]
fn a_certificate_as_dockers_manual_makes_it_is_trusted() {
    let cluster = Cluster::up("registry-self");
    let certify = |name: &str| {
        let recipe = format!(
            "openssl req -newkey rsa:4096 -nodes -sha256 -keyout {name}.key -addext 'subjectAltName = IP:127.0.0.1' \
             -x509 -days 365 -out {name}.crt -subj /CN={name}"
        );
        cluster.sh(&recipe).ok();
    };
    certify("domain");
    certify("client");
    let file = |name: &str| cluster.dir.join(name).display().to_string();
    let (certificate, key, client) = (file("domain.crt"), file("domain.key"), file("client.crt"));
    let tls = format!("certificate: {certificate}, key: {key}, clientcas: [{client}]");
    let registry =
        Registry::start_with(&cluster, false, &tls, "--cacert domain.crt --cert client.crt --key client.key");
    let image = registry.push(&cluster);
    let certs = cluster.data().join(format!("certs.d/127.0.0.1:{}", registry.port));
    fs::create_dir_all(&certs).unwrap();
    fs::copy(cluster.dir.join("domain.crt"), certs.join("ca.crt")).unwrap();
    let pull = format!("image pull {image}");
    let refused = cluster.stead(&pull).fails();
    assert!(refused.contains("remote error: tls: ") && refused.contains("certificate"), "{refused}");
    fs::copy(cluster.dir.join("client.crt"), certs.join("client.cert")).unwrap();
    fs::copy(cluster.dir.join("client.key"), certs.join("client.key")).unwrap();
    cluster.stead(&pull).says("pulled");
    // Another certificate of the same make is still nobody's.
    fs::copy(cluster.dir.join("client.crt"), certs.join("ca.crt")).unwrap();
    let unknown = cluster.stead(&pull).fails();
    assert!(unknown.contains("x509: certificate signed by unknown authority"), "{unknown}");
}
