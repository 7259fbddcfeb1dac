//! The sidecar of an etcd member. It finds the pods of its set through the Kubernetes API, writes etcd's configuration
//! to DIR/etcd.yaml, and then keeps its pod's label `role`: `leader` or `follower`.
//!
//! `$SELECTOR` selects the pods, `$PEERS` says how many there are. Port 8080 answers 503 until the configuration is
//! written.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{sleep, spawn};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use http::{Response, StatusCode};
use serde_json::{Value, json};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Body};

use crate::lesson::{Lesson, own_name};
use crate::out::say;
use crate::serve::Answer;
use crate::{etcd, files, serve};

/// What each pod gets to ask the Kubernetes API with.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const API: &str = "https://kubernetes.default.svc/api/v1/namespaces";
/// Between two looks.
const PAUSE: Duration = Duration::from_secs(1);

pub fn run(lesson: &Lesson) -> Result<()> {
    let sidecar = Sidecar::new()?;
    let dir = lesson.dir.clone();
    let news = Arc::new(Mutex::new((StatusCode::SERVICE_UNAVAILABLE, String::new())));
    let latest = Arc::clone(&news);
    spawn(move || sidecar.work(&dir, &news));
    serve::serve(lesson.port, move |_| latest.lock().unwrap_or_else(PoisonError::into_inner).clone())
}

struct Sidecar {
    client: Agent,
    /// The URL of the namespace's pods.
    pods: String,
    selector: String,
    peers: usize,
}

impl Sidecar {
    fn new() -> Result<Sidecar> {
        let authority = std::fs::read(format!("{ACCOUNT}/ca.crt")).context("read the Kubernetes API's authority")?;
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::Specific(Arc::new(vec![Certificate::from_pem(&authority)?])))
            .unversioned_rustls_crypto_provider(stead_tls::provider())
            .build();
        let namespace = std::fs::read_to_string(format!("{ACCOUNT}/namespace")).context("read the namespace")?;
        let peers = std::env::var("PEERS").context("$PEERS has to say how many members there are")?;
        Ok(Sidecar {
            client: etcd::client().tls_config(tls).build().new_agent(),
            pods: format!("{API}/{}/pods", namespace.trim()),
            selector: std::env::var("SELECTOR").context("$SELECTOR has to select the members' pods")?,
            peers: peers.parse().with_context(|| format!("{peers} is no number"))?,
        })
    }

    /// Goes on for as long as the pod lives.
    fn work(&self, dir: &Path, news: &Mutex<Answer>) {
        let tell = |status, text: String| {
            let mut news = news.lock().unwrap_or_else(PoisonError::into_inner);
            if news.1 != text {
                say!("{}", text.trim());
            }
            *news = (status, text);
        };
        while let Err(error) = self.configure(dir) {
            tell(StatusCode::SERVICE_UNAVAILABLE, format!("{error:#}\n"));
            sleep(PAUSE);
        }
        tell(StatusCode::OK, format!("{} knows its peers\n", own_name()));
        let mut known = None;
        loop {
            match self.label(known) {
                Ok(role) => {
                    tell(StatusCode::OK, format!("{} is a {role}\n", own_name()));
                    known = Some(role);
                }
                Err(error) => tell(StatusCode::OK, format!("{error:#}\n")),
            }
            sleep(PAUSE);
        }
    }

    fn configure(&self, dir: &Path) -> Result<()> {
        let pods = self.client.get(&self.pods).query("labelSelector", &self.selector);
        let found = read(pods.header("Authorization", bearer()?).call()?)?;
        let text = configuration(&own_name(), &found, self.peers)?;
        files::replace(&dir.join("etcd.yaml"), text.as_bytes()).context("write etcd's configuration")
    }

    /// Finds out whether this member leads, and labels the pod if that is new.
    fn label(&self, known: Option<&'static str>) -> Result<&'static str> {
        let status = etcd::ask(&self.client, "127.0.0.1:2379", "maintenance/status", &json!({}))?;
        let role = match &status["leader"] {
            Value::Null => bail!("there is no leader"),
            leader if *leader == status["header"]["member_id"] => "leader",
            _ => "follower",
        };
        if known != Some(role) {
            let change = json!({"metadata": {"labels": {"role": role}}}).to_string();
            let pod = self.client.patch(format!("{}/{}", self.pods, own_name()));
            let pod = pod.header("Authorization", bearer()?).content_type("application/merge-patch+json");
            read(pod.send(change)?)?;
        }
        Ok(role)
    }
}

/// Read each time: the kubelet replaces the token before it expires.
fn bearer() -> Result<String> {
    let token = std::fs::read_to_string(format!("{ACCOUNT}/token")).context("read the token")?;
    Ok(format!("Bearer {}", token.trim()))
}

fn read(mut answer: Response<Body>) -> Result<Value> {
    let value: Value = serde_json::from_str(&answer.body_mut().read_to_string()?)?;
    let code = answer.status().as_u16();
    ensure!(code < 300, "the Kubernetes API answers {code}: {}", value["message"].as_str().unwrap_or_default());
    Ok(value)
}

/// The members' names stay the same, so they are known to each other by name.
fn configuration(own: &str, found: &Value, peers: usize) -> Result<String> {
    let pods = found["items"].as_array().into_iter().flatten();
    let host = |pod: &Value| {
        let name = pod["metadata"]["name"].as_str()?.to_owned();
        let host = format!("{name}.{}", pod["spec"]["subdomain"].as_str()?);
        Some((name, host))
    };
    let members: Vec<(String, String)> = pods.filter_map(host).collect();
    ensure!(members.len() >= peers, "{} of {peers} peers are there", members.len());
    let (_, host) = members.iter().find(|(name, _)| name == own).with_context(|| format!("{own} is not selected"))?;
    let cluster: Vec<String> = members.iter().map(|(name, host)| format!("{name}=http://{host}:2380")).collect();
    Ok(format!(
        "name: {own}
data-dir: /data/etcd
listen-peer-urls: http://0.0.0.0:2380
listen-client-urls: http://0.0.0.0:2379
initial-advertise-peer-urls: http://{host}:2380
advertise-client-urls: http://{host}:2379
initial-cluster: {}
enable-grpc-gateway: true
",
        cluster.join(",")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_know_each_other_by_name_once_all_are_there() {
        let pod = |name: &str| json!({"metadata": {"name": name}, "spec": {"subdomain": "db"}});
        let found = json!({"items": [pod("db-0"), pod("db-1")]});
        assert_eq!(configuration("db-1", &found, 3).unwrap_err().to_string(), "2 of 3 peers are there");
        let text = configuration("db-1", &found, 2).unwrap();
        assert!(text.contains("initial-cluster: db-0=http://db-0.db:2380,db-1=http://db-1.db:2380\n"), "{text}");
        assert!(text.contains("initial-advertise-peer-urls: http://db-1.db:2380\n"), "{text}");
    }
}
