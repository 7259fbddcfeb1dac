//! The client certificate of a machine: requested as the kubelet does it, first with a bootstrap token and then with
//! the certificate itself.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rcgen::{CertificateParams, DistinguishedName, DnType};
use stead_api::Verb;
use stead_api::request::PatchType;
use stead_io::tls_client::Trust;
use stead_json::{Value, json};
use stead_pki::client_trust::ClientTrust;
use stead_pki::validity::Validity;

use super::port::Port;
use crate::auth::rotation::{KEY_EPOCH, SIGNED_BY};
use crate::link::Link;
use crate::link::identity_file::{read, save};
use crate::peers::PREFIX;
use crate::peers::routes::TRUST;
use crate::plane_thread::PlaneHandle;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const APPROVAL_WAIT: Duration = Duration::from_secs(120);
const APPROVAL_PAUSE: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_secs(600);

/// A new key with its certificate.
pub async fn request(link: &Link) -> Result<String> {
    let (key, mut params) = (stead_pki::new_key()?, CertificateParams::default());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, format!("system:node:{}", link.name));
    let body = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"generateName": "csr-"},
        "spec": {"request": BASE64.encode(params.serialize_request(&key)?.pem()?), "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
            "usages": ["digital signature", "client auth"]}});
    let (created, begun) = (link.call(Verb::Create, REQUESTS, &body).await?, Instant::now());
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    while begun.elapsed() < APPROVAL_WAIT {
        let status = &link.call(Verb::Get, &format!("{REQUESTS}/{name}"), &Value::Null).await?["status"];
        if let Some(certificate) = status["certificate"].as_str() {
            return Ok(String::from_utf8(BASE64.decode(certificate)?)? + &key.serialize_pem());
        }
        if status["conditions"].as_array().into_iter().flatten().any(|one| one["type"] != "Approved") {
            break;
        }
        tokio::time::sleep(APPROVAL_PAUSE).await;
    }
    bail!("the certificate was not issued: see `kubectl describe csr {name}`")
}

/// Renews the certificate when a third of its time is left, and when the cluster has a new CA.
pub async fn keep(link: Arc<Link>, dir: PathBuf, plane: PlaneHandle, kubelet: Arc<Port>) {
    let epoch = || {
        Some(plane.head().store.snapshot.find("namespaces", "", "kube-system")?.meta.annotation(KEY_EPOCH)?.to_owned())
    };
    let mut namespaces = plane.changes("namespaces");
    plane.reached(1).await;
    loop {
        let (seen, outcome) = (epoch(), renew(&link, &dir, &kubelet).await);
        if let (Err(error), None) = (&outcome, plane.outage()) {
            tracing::warn!("renew the node's certificate: {error:#}");
        }
        let _ = tokio::time::timeout(
            if outcome.is_ok() { CHECK_EVERY } else { RETRY },
            namespaces.wait_for(|_| epoch() != seen),
        )
        .await;
    }
}

async fn renew(link: &Link, dir: &Path, kubelet: &Port) -> Result<()> {
    let trust: ClientTrust =
        stead_json::from_value(link.call(Verb::Get, &format!("{PREFIX}{TRUST}"), &Value::Null).await?)?;
    kubelet.trust(&trust)?;
    super::membership::change(dir, |joined| joined.authority = trust.authorities())?;
    link.trust.store(Arc::new(Trust::bundle(trust.authorities().as_bytes())));
    let is_good = |pem: &str| {
        trust.is_current(pem)
            && Validity::of_pem(pem.as_bytes()).is_some_and(|validity| !validity.is_due(stead_io::clock::now()))
    };
    if !is_good(&read(dir)?) {
        let pem = request(link).await?;
        save(dir, &pem)?;
        link.use_identity(&pem);
        tracing::info!("the node's certificate is renewed");
    }
    let hash =
        stead_pki::authority::hash(&trust.authority).filter(|_| read(dir).is_ok_and(|pem| trust.is_current(&pem)));
    link.call(
        Verb::Patch(PatchType::Merge),
        &format!("/api/v1/nodes/{}", link.name),
        &json!({"metadata": {"annotations": {SIGNED_BY: hash}}}),
    )
    .await
    .map(drop)
}
