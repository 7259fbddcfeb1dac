//! Kubeconfigs, certificates and flags as people use them.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use serde_json::{Value, json};

use crate::cluster::Cluster;

/// A user that this machine knows only in the test.
const ANN: u32 = 4321;

fn owner(path: &Path) -> (u32, u32) {
    let metadata = fs::metadata(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    (metadata.uid(), metadata.mode() & 0o777)
}

#[test]
fn who_types_sudo_gets_a_kubeconfig_of_their_own() {
    let cluster = Cluster::new("sudo");
    let home = cluster.dir.join("ann");
    fs::create_dir(&home).unwrap();
    chown(&home, Some(ANN), Some(ANN)).unwrap();
    cluster.start("--no-node").ok();
    let sudo = format!("SUDO_UID={ANN} SUDO_GID={ANN}");
    let named = cluster.sh(&format!("{sudo} stead up --data-dir data --kubeconfig ann/.kube/config"));
    named.says(&format!("kubectl finds it through {}/.kube/config\n", home.display()));
    assert_eq!(owner(&home.join(".kube/config")), (ANN, 0o600));
    assert_eq!(owner(&home.join(".kube")).0, ANN);

    // One that an earlier version left to root comes back to its owner; other contexts stay.
    let file = home.join(".kube/config");
    chown(&file, Some(0), Some(0)).unwrap();
    cluster.sh("kubectl --kubeconfig ann/.kube/config config set-context --current --namespace shop").ok();
    cluster.sh(&format!("{sudo} stead up --data-dir data --kubeconfig ann/.kube/config")).ok();
    assert_eq!(owner(&file), (ANN, 0o600));
    cluster.sh("kubectl --kubeconfig ann/.kube/config config view --minify").says("namespace: shop");

    // Without a flag: the person's, whose home the machine knows, and root's own.
    fs::remove_dir_all(home.join(".kube")).unwrap();
    let passwd = format!("root:x:0:0::/root:/bin/sh\nann:x:{ANN}:{ANN}::{}:/bin/sh\n", home.display());
    fs::write(cluster.dir.join("passwd"), passwd).unwrap();
    let both = cluster.sh(&format!(
        "unshare --mount sh -c 'mount --bind passwd /etc/passwd && env -u KUBECONFIG {sudo} stead up --data-dir data'"
    ));
    let files = [&home, &cluster.dir].map(|home| home.join(".kube/config"));
    both.says(&format!("kubectl finds it through {} and {}\n", files[0].display(), files[1].display()));
    assert_eq!((owner(&files[0]), owner(&files[1])), ((ANN, 0o600), (0, 0o600)));
    // Every file that has it is remembered.
    cluster.stead("delete").ok();
    for file in files {
        assert!(!fs::read_to_string(file).unwrap().contains("stead"));
    }
}

#[test]
fn kubeconfigs_that_cannot_be_changed_say_why() {
    let cluster = Cluster::new("unchanged");
    cluster.start("--no-node").ok();
    let up = |file: &str| cluster.sh(&format!("stead up --data-dir data --kubeconfig {file}"));
    cluster
        .sh("mkdir ro && echo 'kind: Config' > ro/config && mount -t tmpfs tmpfs ro && echo 'kind: Config' > ro/config")
        .ok();
    cluster.sh("mount -o remount,ro ro").ok();
    let told = up("ro/config").fails();
    cluster.sh("umount ro").ok();
    assert!(told.contains("ro/config cannot be written; make it writable or name another"), "{told}");
    assert!(up(".").fails().contains("is no file; name another with --kubeconfig"));
    up("/dev/null").ok();
    assert!(!fs::metadata("/dev/null").unwrap().is_file());
    cluster.sh("printf '# mine\\nkind: Config # too\\n' > noted").ok();
    up("noted").says("noted.before-stead now");
    cluster.sh("cat noted.before-stead").says("# mine\nkind: Config # too\n");
    // Of several the one that kubectl writes.
    cluster.sh("KUBECONFIG=nowhere:noted stead up --data-dir data").says("/noted\n");
    cluster.sh("printf '' > busy && install -m 0 /dev/null busy.lock").ok();
    let told = up("busy").fails();
    assert!(told.contains("busy is in use: another program is changing it"), "{told}");
}

/// Parameters of a certificate that is almost over.
fn old(names: &[(DnType, &str)]) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    names.iter().for_each(|(kind, name)| params.distinguished_name.push(kind.clone(), *name));
    let seconds = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let year = 1970 + i32::try_from(seconds / 31_556_952).unwrap();
    params.not_before = date_time_ymd(year - 30, 1, 1);
    params.not_after = date_time_ymd(year + 2, 1, 1);
    params
}

/// Gives the cluster's authority an old certificate; an administrator's by it, and its key.
fn age(cluster: &Cluster) -> (String, String, String) {
    let pki = cluster.data().join("pki");
    let key = KeyPair::from_pem(&fs::read_to_string(pki.join("ca.key")).unwrap()).unwrap();
    let mut params = old(&[(DnType::CommonName, "stead-ca")]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = params.self_signed(&key).unwrap().pem();
    fs::write(pki.join("ca.crt"), &authority).unwrap();
    let own = KeyPair::generate().unwrap();
    let mut user = old(&[(DnType::CommonName, "kubernetes-admin"), (DnType::OrganizationName, "system:masters")]);
    user.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let shown = user.signed_by(&own, &Issuer::new(params, key)).unwrap().pem();
    (authority, shown, own.serialize_pem())
}

#[test]
fn what_is_about_to_end_is_renewed_wherever_it_was_merged() {
    let cluster = Cluster::new("renewal");
    cluster.start("--no-node").ok();
    cluster.stead("down").ok();
    let (authority, shown, key) = age(&cluster);
    let [authority, shown, key] = [authority, shown, key].map(|pem| BASE64.encode(pem));
    for file in ["data/kubeconfig", "config"] {
        let path = cluster.dir.join(file);
        let mut config: Value =
            serde_json::from_str(&cluster.sh(&format!("kubectl --kubeconfig {file} config view --raw -o json")).ok())
                .unwrap();
        config["clusters"][0]["cluster"]["certificate-authority-data"] = json!(authority);
        config["users"][0]["user"] = json!({"client-certificate-data": shown, "client-key-data": key});
        fs::write(path, config.to_string()).unwrap();
    }
    fs::copy(cluster.kubeconfig(), cluster.dir.join("copied")).unwrap();
    let flags = cluster.flags().replace(&cluster.kubeconfig().display().to_string(), "elsewhere");
    cluster.sh(&format!("stead up {flags} --no-node")).ok();

    // A client with only the old certificates is accepted and trusts the server; objects with the CA have both
    // certificates.
    cluster.kubectl("--kubeconfig copied get namespaces").says("kube-system");
    let pem = cluster.value("configmap/kube-root-ca.crt", r"{.data.ca\.crt}");
    assert_eq!(pem.matches("BEGIN CERTIFICATE").count(), 2, "{pem}");
    assert_eq!(pem, fs::read_to_string(cluster.data().join("pki/ca.crt")).unwrap());
    let info = cluster.value("configmap/cluster-info -n kube-public", "{.data.kubeconfig}");
    assert!(info.contains(&BASE64.encode(&pem)), "{info}");
    // The file that was merged into before follows, and works.
    let until = Instant::now() + Duration::from_secs(60);
    while fs::read_to_string(cluster.kubeconfig()).unwrap().contains(&shown) {
        assert!(Instant::now() < until, "the kubeconfig was not renewed");
        std::thread::sleep(Duration::from_millis(50));
    }
    cluster.kubectl("config view --raw").says(&BASE64.encode(&pem));
    cluster.kubectl("get namespaces").says("kube-system");
}

#[test]
fn a_new_address_is_in_the_certificate_of_the_next_connection() {
    let cluster = Cluster::new("address");
    let script = format!(
        "set -e; ip link set lo up; stead up {} --no-node; ip addr add 198.51.100.7/32 dev lo; hostname moved; \
         for try in 1 2; do curl -sS --cacert data/pki/ca.crt https://198.51.100.7:{}/version; done; \
         echo | openssl s_client -connect 198.51.100.7:{1} 2>/dev/null | openssl x509 -noout -ext subjectAltName; stead down --data-dir data",
        cluster.flags(),
        cluster.api_port
    );
    fs::write(cluster.dir.join("script"), script).unwrap();
    let told = cluster.sh("unshare --net --uts bash script").ok();
    assert_eq!(told.matches("gitVersion").count(), 2, "{told}");
    assert!(told.contains("IP Address:198.51.100.7") && told.contains("DNS:moved"), "{told}");
}

#[test]
fn a_domain_reaches_the_tokens_and_earlier_ones_stay_good() {
    let cluster = Cluster::new("domain");
    cluster.start("--no-node --domain shop.example").ok();
    let issuer = "https://kubernetes.default.svc.shop.example";
    let found: Value =
        serde_json::from_str(&cluster.kubectl("get --raw /.well-known/openid-configuration").ok()).unwrap();
    assert_eq!((&found["issuer"], &found["jwks_uri"]), (&json!(issuer), &json!(format!("{issuer}/openid/v1/jwks"))));
    let token = cluster.kubectl("create token default").ok();
    let parts: Vec<&str> = token.trim().split('.').collect();
    let mut claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(parts[1]).unwrap()).unwrap();
    assert_eq!((&claims["iss"], &claims["aud"]), (&json!(issuer), &json!([issuer])));
    let names = |token: &str| cluster.kubectl(&format!("--token {} auth whoami", token.trim()));
    names(&token).says("system:serviceaccount:default:default");

    // As earlier versions issued it in this cluster.
    let before = "https://kubernetes.default.svc.cluster.local";
    claims["iss"] = json!(before);
    claims["aud"] = json!([before]);
    let text = format!("{}.{}", parts[0], URL_SAFE_NO_PAD.encode(claims.to_string()));
    let pem = fs::read_to_string(cluster.data().join("pki/sa.key")).unwrap();
    let key: String = pem.lines().filter(|line| !line.starts_with("-----")).collect();
    let random = ring::rand::SystemRandom::new();
    let algorithm = &ring::signature::ECDSA_P256_SHA256_FIXED_SIGNING;
    let key = ring::signature::EcdsaKeyPair::from_pkcs8(algorithm, &BASE64.decode(key).unwrap(), &random).unwrap();
    let signature = key.sign(&random, text.as_bytes()).unwrap();
    let earlier = format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature));
    names(&earlier).says("system:serviceaccount:default:default");
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": earlier}});
    cluster.feed("kubectl create -o json -f -", &review.to_string()).says(r#""authenticated": true"#);
}

#[test]
fn flags_for_a_running_cluster_are_in_force_or_told_of() {
    let cluster = Cluster::new("flags");
    cluster.start("--no-node").ok();
    let again = cluster.start("--no-node");
    assert_eq!(again.err, "");
    again.says("stead is up already: ");
    let later = cluster.start("--fake-nodes 2 --domain shop");
    assert!(later.err.contains("not changed: --domain shop (it is cluster.local)"), "{later}");
    let how = later.err.lines().find_map(|line| line.split_once("stops no pod: ")).expect("how to do it").1.to_owned();
    assert!(how.starts_with("stead down --keep-containers") && how.ends_with("--fake-nodes 2"), "{how}");
    later.says("stead is up already: ");
    cluster.sh(&how).says("stead is up: ");
    cluster.wait("node/fake-1", "condition=Ready");
    let wrong = cluster.start("--nodes many").fails();
    assert!(wrong.contains("--nodes many: that is no number of nodes"), "{wrong}");

    let report: Value = serde_json::from_str(&cluster.stead("status -o json").ok()).unwrap();
    assert_eq!((&report["state"], &report["nodes"]), (&json!("up"), &json!({"ready": 2, "total": 2})));
    cluster.sh("stead status --data-dir data >/dev/full").fails();
    // A pipe whose reader is gone.
    let demo = "exec 3> >(true); wait $!; for tool in env 'ls /' 'cat /proc/version' id 'shard a 2' ''; do stead demo $tool >&3 || exit; done";
    let left = cluster.sh(demo);
    assert_eq!((left.code, left.err.as_str()), (0, ""));
    let piped = cluster.sh("stead help | true; stead image ls --data-dir data | true");
    assert_eq!((piped.code, piped.err.as_str()), (0, ""));
    cluster.stead("down").ok();
    let report: Value = serde_json::from_str(&cluster.sh("stead status --data-dir data -o json || true").ok()).unwrap();
    assert_eq!(report["state"], "down");
}

#[test]
fn who_may_not_ask_the_server_is_told_whose_it_is() {
    let cluster = Cluster::new("rights");
    cluster.start("--no-node").ok();
    let ann =
        |command: &str| cluster.sh(&format!("setpriv --reuid {ANN} --regid {ANN} --clear-groups stead {command}"));
    for verb in ["status", "status -o json", "down", "delete", "up --no-node", "up", "try"] {
        let told = ann(&format!("{verb} --data-dir {}", cluster.data().display())).fails();
        assert!(told.contains("belongs to root: run this with sudo"), "{verb}: {told}");
    }
    cluster.stead("status").says("stead     up");
    // Nor may they hold its lock, or read which pods it has.
    for file in ["lock", "stead.log", "kubeconfig", "store", "run"] {
        let path = cluster.data().join(file);
        assert_eq!(owner(&path).1 & 0o077, 0, "{}", path.display());
    }
    let told = ann("up --data-dir /nowhere").fails();
    assert!(told.contains("/nowhere cannot be made"), "{told}");
}

#[test]
fn a_data_directory_may_have_a_long_path() {
    let cluster = Cluster::new("long");
    let long = cluster.dir.join("long".repeat(30)).display().to_string();
    let flags =
        cluster.flags().replace(&format!("--data-dir {}", cluster.data().display()), &format!("--data-dir {long}"));
    cluster.sh(&format!("stead up {flags} --no-node")).ok();
    cluster.sh(&format!("stead status --data-dir {long}")).says("stead     up");
    cluster.sh(&format!("stead delete --data-dir {long}")).ok();
}

#[test]
fn a_copy_of_a_cluster_has_a_context_of_its_own() {
    let cluster = Cluster::new("copy");
    cluster.start("--no-node").ok();
    cluster.stead("down").ok();
    cluster.sh("cp -a data copy").ok();
    cluster.start("--no-node").ok();
    let port = cluster
        .sh("python3 -c 'import socket; s = socket.socket(); s.bind((\"\", 0)); print(s.getsockname()[1])'")
        .ok();
    cluster.sh(&format!("stead up --data-dir copy --no-node --api-port {port}")).says("(context stead-copy, ");
    // kubectl writes the file anew and keeps what tells the two apart.
    cluster.kubectl("config set-context stead --namespace kube-system").ok();
    cluster.kubectl("--context stead create configmap original").ok();
    cluster.kubectl("--context stead-copy get configmap original -n kube-system").fails();
    cluster.sh("stead delete --data-dir copy").ok();
    assert_eq!(cluster.kubectl("config get-contexts -o name").ok(), "stead\n");
    cluster.kubectl("--context stead get configmap original").says("original");
}

#[test]
fn the_unit_has_the_flags_of_the_running_server_and_those_that_are_given() {
    let cluster = Cluster::new("service");
    cluster
        .sh("mkdir units; printf 'apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata}]\n' > policy")
        .ok();
    cluster.start("--no-node --audit-policy-file policy --audit-log-path audit.log").ok();
    // On a machine of its own, as far as units go.
    let install = |flags: &str| {
        let there = "mkdir -p /etc/systemd/system && mount --bind units /etc/systemd/system";
        cluster.sh(&format!("unshare --mount sh -c '{there} && stead install-service --data-dir data {flags}'"))
    };
    let told = install("--nodes 2 --encryption-provider-config keys").ok();
    let data = cluster.data().display().to_string();
    assert!(told.contains(&format!("stead down --keep-containers --data-dir {data} && systemctl enable")), "{told}");
    let unit = fs::read_to_string(cluster.dir.join("units/stead.service")).unwrap();
    let dir = cluster.dir.display();
    let flags = format!(
        " server --data-dir {data} --nodes 2 --encryption-provider-config {dir}/keys --audit-log-path {dir}/audit.log \
         --audit-policy-file {dir}/policy\n"
    );
    assert!(unit.contains(&flags), "{flags} in {unit}");
    let wrong = install("--nodes many").fails();
    assert!(wrong.contains("--nodes many: that is no number of nodes"), "{wrong}");
    assert_eq!(fs::read_to_string(cluster.dir.join("units/stead.service")).unwrap(), unit, "it is left as it was");
}
