//! The two Secrets of alerts in `kube-system`.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use k8s_openapi::api::core::v1::Secret;
use stead_api::request::PatchType;
use stead_api::{Request, Resource, Verb};
use stead_json::json;

use crate::Server;

pub const SETTINGS: &str = "stead-alerts";
/// What the leader has reported. It quotes the findings of all namespaces.
pub const LEDGER: &str = "stead-alerts-sent";
const NAMESPACE: &str = "kube-system";
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

pub type Values = BTreeMap<String, String>;

pub fn read(server: &Server, name: &str) -> Values {
    let head = server.plane.head();
    let Some(object) = head.store.snapshot.find("secrets", NAMESPACE, name) else { return Values::new() };
    let secret = object.view::<Secret>();
    secret.data.iter().flatten().map(|(key, value)| (key.clone(), String::from_utf8_lossy(&value.0).into())).collect()
}

/// Sets or removes some keys, and blocks until that is stored.
pub fn write(server: &Server, name: &str, changes: &BTreeMap<String, Option<String>>) -> Result<()> {
    let exists = server.plane.head().store.snapshot.find("secrets", NAMESPACE, name).is_some();
    let mut body = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": {}});
    for (key, value) in changes.iter().filter(|(_, value)| exists || value.is_some()) {
        body["data"][key.as_str()] = json!(value.as_ref().map(|value| BASE64.encode(value)));
    }
    let resource = Resource {
        version: "v1".into(),
        plural: "secrets".into(),
        namespace: NAMESPACE.into(),
        name: if exists { name } else { "" }.into(),
        ..Resource::default()
    };
    let verb = if exists { Verb::Patch(PatchType::Merge) } else { Verb::Create };
    let (sender, reply) = mpsc::channel();
    let request = Request::of(Arc::clone(&server.administrator), verb, resource, body);
    server.plane.ask_leader(request, Box::new(move |reply| drop(sender.send(reply))));
    if let Some(status) = reply.recv_timeout(WRITE_TIMEOUT)?.status() {
        bail!("write the Secret {name}: {}", status.message);
    }
    Ok(())
}
