//! `cargo xtask gateway STANDARD EXPERIMENTAL`: the kinds of the Gateway API that Stead serves without an installation.
//!
//! The arguments are the CustomResourceDefinitions of a release of the Gateway API (kubernetes-sigs/gateway-api,
//! Apache-2.0), of its standard and of its experimental channel, as `kubectl create --dry-run=client -o json -f FILE`
//! prints them. Kept are the kinds of [`SERVED`]; left out are the fields of [`UNSUPPORTED`], so that whoever sets one
//! is told; added is session persistence, which is experimental.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::shipped::{find, read, schema_of, write};

/// Whose schema is read first comes first: each cluster has GatewayClasses.
const SERVED: [&str; 9] = [
    "gatewayclasses",
    "referencegrants",
    "gateways",
    "grpcroutes",
    "httproutes",
    "tcproutes",
    "tlsroutes",
    "udproutes",
    "backendtlspolicies",
];
/// Fields of a kind's spec.
const UNSUPPORTED: [(&str, &str); 2] = [("gateways", "tls"), ("gateways", "allowedListeners")];
const SESSIONS: &str = "/properties/spec/properties/rules/items/properties";
const SESSION: &str = "sessionPersistence";

pub fn run(standard: &Path, experimental: &Path) -> Result<()> {
    let (standard, experimental) = (read(standard)?, read(experimental)?);
    let mut served = Vec::new();
    for plural in SERVED {
        let mut definition = find(&standard, plural)?.clone();
        if let Some(versions) = definition["spec"]["versions"].as_array_mut() {
            versions.retain(|version| version["served"] == true);
        }
        let mut schema = schema_of(&definition)?;
        for (_, field) in UNSUPPORTED.iter().filter(|(of, _)| *of == plural) {
            let spec = schema.pointer_mut("/properties/spec/properties").and_then(Value::as_object_mut);
            let removed = spec.and_then(|spec| spec.remove(*field));
            ensure!(removed.is_some(), "{plural} have no {field}");
        }
        let session = schema_of(find(&experimental, plural)?)?.pointer(&format!("{SESSIONS}/{SESSION}")).cloned();
        if let (Some(session), Some(rule)) = (session, schema.pointer_mut(SESSIONS)) {
            rule[SESSION] = session;
        }
        served.push((definition, schema));
    }
    write("gateway", &served)
}
