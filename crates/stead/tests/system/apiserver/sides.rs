//! The two API servers, without controllers, each behind a Unix socket.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use serde_json::Value;

use crate::cluster::Cluster;

const PEER_SECONDS_MAX: &str = "3600";
/// The script is process 1 of its namespaces, and ends with its input. The kernel then kills the others.
const PEER: &str = r#"unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
ip link set lo up
echo test,admin,admin,system:masters > tokens.csv
openssl ecparam -name prime256v1 -genkey -noout -out accounts.key
etcd &
$1 --etcd-servers http://127.0.0.1:2379 --cert-dir certificates --token-auth-file tokens.csv --allow-privileged \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer https://peer \
    --service-cluster-ip-range 10.96.0.0/16 --advertise-address 192.0.2.1 --authorization-mode RBAC \
    --disable-admission-plugins ServiceAccount &
kubectl --server https://127.0.0.1:6443 --insecure-skip-tls-verify --token test proxy --unix-socket peer.sock &
cat"#;

pub struct Side {
    pub name: &'static str,
    socket: PathBuf,
    process: Option<Child>,
    cluster: Cluster,
}

pub struct Call {
    pub method: &'static str,
    pub path: String,
    pub content_type: String,
    pub accept: &'static str,
    pub body: String,
}

pub struct Answer {
    pub code: u16,
    pub text: String,
}

impl Call {
    pub fn get(path: &str) -> Call {
        let json = "application/json";
        Call { method: "GET", path: path.into(), content_type: json.into(), accept: json, body: String::new() }
    }

    pub fn post(path: &str, body: &Value) -> Call {
        Call { method: "POST", body: body.to_string(), ..Call::get(path) }
    }

    /// A dry run. `kind` is the end of the media type.
    pub fn patch(path: &str, kind: &str, body: &Value) -> Call {
        let force = if kind.starts_with("apply") { "&force=true" } else { "" };
        let path = format!("{path}?dryRun=All&fieldManager=patcher{force}");
        Call { method: "PATCH", content_type: format!("application/{kind}"), ..Call::post(&path, body) }
    }
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }
}

impl Side {
    pub fn stead() -> Side {
        let cluster = Cluster::new("apiserver");
        cluster.start("--no-node --controllers none").ok();
        // Kubernetes has no default classes.
        cluster.kubectl("delete storageclasses,ingressclasses --all").ok();
        Side { name: "Stead", socket: cluster.data().join("run/api.sock"), process: None, cluster }
    }

    pub fn kubernetes() -> Side {
        let cluster = Cluster::new("apiserver-peer");
        std::fs::write(cluster.dir.join("peer.sh"), PEER).unwrap();
        let program = crate::conda::program("kubernetes-server=1.34", "kube-apiserver");
        let command = format!("exec unshare --net --pid --fork bash peer.sh {program} > peer.log 2>&1");
        let process = Some(cluster.shell_within(PEER_SECONDS_MAX, &command).stdin(Stdio::piped()).spawn().unwrap());
        let side = Side { name: "Kubernetes", socket: cluster.dir.join("peer.sock"), process, cluster };
        for path in ["readyz", "api/v1/namespaces/default"] {
            side.cluster.eventually(&format!("curl -fs --noproxy '*' --unix-socket peer.sock http://localhost/{path}"));
        }
        side
    }

    pub fn send(&self, Call { method, path, content_type, accept, body }: &Call) -> Answer {
        let mut stream = UnixStream::connect(&self.socket).unwrap();
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: localhost\r\nUser-Agent: test\r\nAccept: {accept}\r\n\
             Content-Type: {content_type}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        let response = String::from_utf8_lossy(&bytes);
        let (head, text) = response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{} drops {request}", self.name));
        Answer { code: head.split(' ').nth(1).unwrap().parse().unwrap(), text: text.into() }
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            let _ = process.wait();
        }
    }
}
