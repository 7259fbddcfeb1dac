//! Debian's docker-registry on loopback.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use serde_json::json;

use crate::cluster::Cluster;
use crate::images;

/// A registry that ends with the test.
pub struct Registry {
    process: Child,
    pub port: u16,
    /// With what it needs to be let in.
    curl: String,
    url: String,
}

impl Registry {
    /// `guarded`: only for the user `anna` with the password `secret`. `tls`: with a certificate of the authority in
    /// `ca.crt`.
    pub fn start(cluster: &Cluster, guarded: bool, tls: bool) -> Registry {
        let certificate = if tls { certify(cluster, "IP:127.0.0.1") } else { String::new() };
        Registry::start_with(cluster, guarded, &certificate, if tls { "--cacert ca.crt" } else { "" })
    }

    /// One whose certificate has the name of another host, to stand in for that behind a proxy.
    #[allow(dead_code, reason = "the tests of clients use it")]
    pub fn start_as(cluster: &Cluster, host: &str) -> Registry {
        Registry::start_with(cluster, false, &certify(cluster, &format!("IP:127.0.0.1,DNS:{host}")), "--cacert ca.crt")
    }

    /// `tls`: the registry's own settings for it, or nothing; `trust`: what curl then needs.
    pub fn start_with(cluster: &Cluster, guarded: bool, tls: &str, trust: &str) -> Registry {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let name = format!("registry-{port}");
        let certificate = if tls.is_empty() { String::new() } else { format!(", tls: {{{tls}}}") };
        let mut config = format!(
            "version: 0.1\nlog: {{level: info}}\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: 127.0.0.1:{port}{certificate}}}\n",
            cluster.dir.join(&name).display()
        );
        if guarded {
            cluster.sh("htpasswd -Bbc passwords anna secret").ok();
            config +=
                &format!("auth: {{htpasswd: {{realm: test, path: {}}}}}\n", cluster.dir.join("passwords").display());
        }
        let file = cluster.dir.join(format!("{name}.yml"));
        fs::write(&file, config).unwrap();
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(file).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("the package docker-registry is installed");
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let is_up = log.by_ref().map_while(Result::ok).any(|line| line.contains("listening on"));
        assert!(is_up, "docker-registry did not start");
        // It must not block on a full pipe.
        std::thread::spawn(move || log.for_each(drop));
        let curl = format!("curl -s --http1.1 {} {trust}", if guarded { "-u anna:secret" } else { "" });
        let url = format!("{}://127.0.0.1:{port}", if tls.is_empty() { "http" } else { "https" });
        Registry { process, port, curl, url }
    }

    /// Pushes a BusyBox image; answers its full name.
    pub fn push(&self, cluster: &Cluster) -> String {
        let image = images::busybox("unused:1");
        let config = images::config(&image).into_bytes();
        let describe =
            |kind: &str, bytes: &[u8]| json!({"mediaType": kind, "digest": images::sha256(bytes), "size": bytes.len()});
        let kind = "application/vnd.oci.image.manifest.v1+json";
        let manifest = json!({"schemaVersion": 2, "mediaType": kind,
            "config": describe("application/vnd.oci.image.config.v1+json", &config),
            "layers": [describe("application/vnd.oci.image.layer.v1.tar", &image.layer)]});
        self.push_blob(cluster, &image.layer);
        self.push_blob(cluster, &config);
        self.push_manifest(cluster, "1", kind, &manifest.to_string());
        format!("127.0.0.1:{}/box:1", self.port)
    }

    /// Pushes to the repository `box`.
    pub fn push_blob(&self, cluster: &Cluster, blob: &[u8]) {
        fs::write(cluster.dir.join("blob"), blob).unwrap();
        let start = format!("{} -D - -o /dev/null -X POST {}/v2/box/blobs/uploads/", self.curl, self.url);
        let heads = cluster.sh(&start).ok();
        let place =
            heads.lines().find_map(|line| line.strip_prefix("Location: ")).unwrap_or_else(|| panic!("{heads}")).trim();
        let put = format!("{} --fail -X PUT -T blob '{place}&digest={}'", self.curl, images::sha256(blob));
        cluster.sh(&put).ok();
    }

    /// `reference` is a tag in the repository `box`, or the manifest's digest.
    pub fn push_manifest(&self, cluster: &Cluster, reference: &str, kind: &str, manifest: &str) {
        let url = format!("{}/v2/box/manifests/{reference}", self.url);
        let put = format!("{} --fail-with-body -X PUT -H 'Content-Type: {kind}' --data-binary @- {url}", self.curl);
        cluster.feed(&put, manifest).ok();
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Makes a certificate for these names, of an authority that nobody knows. Returns the registry's settings for it.
fn certify(cluster: &Cluster, names: &str) -> String {
    let make = format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -keyout ca.key -out ca.crt -subj /CN=test-ca && \
        openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout server.key -out server.csr -subj /CN=registry && \
        printf 'subjectAltName={names}\nextendedKeyUsage=serverAuth\n' > extensions && \
        openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 2 -extfile extensions -out server.crt"
    );
    cluster.sh(&make).ok();
    format!("certificate: {dir}/server.crt, key: {dir}/server.key", dir = cluster.dir.display())
}
