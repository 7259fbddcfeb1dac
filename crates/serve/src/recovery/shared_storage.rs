//! Keeps a restored cluster from starting beside its original while the claims of both have the same storage.
//!
//! A restore gives new directories only to Stead's own volumes. The others still name the original's export, path or
//! volume of a driver, so two databases would write the same files.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;

use anyhow::{Result, bail};
use stead_api::Key;
use stead_control::PROVISIONED_BY;
use stead_control::names::{DIRECTORY_PROVISIONER, ENDPOINT_SLICE, NODE, VOLUME};
use stead_io::addresses::is_local;
use stead_json::Value;
use stead_kinds::machine::ADDRESS;
use stead_store_disk::exported;

use super::rivals;

/// What the objects of a backup say about the cluster that wrote it. Claims are `NAMESPACE/NAME`.
#[derive(Default)]
struct Original {
    address: Option<Ipv4Addr>,
    api_port: Option<u16>,
    /// Only a cluster on the same machine shares these.
    claims_on_paths: Vec<String>,
    claims_on_network: Vec<String>,
}

impl Original {
    fn read(file: File) -> Original {
        let mut original = Original::default();
        let lines = BufReader::new(file).lines().map_while(Result::ok).skip(1);
        // The import reports a damaged line.
        for (key, json) in lines.filter_map(|line| exported::object_of(&line).ok()) {
            if [NODE, VOLUME, ENDPOINT_SLICE].contains(&key.kind) {
                original.add(&key, &serde_json::from_slice(&json.unwrap_or_default()).unwrap_or_default());
            }
        }
        original
    }

    fn add(&mut self, key: &Key, object: &Value) {
        let annotations = &object["metadata"]["annotations"];
        let spec = &object["spec"];
        if key.kind == NODE {
            self.address = self.address.or(annotations[ADDRESS].as_str().and_then(|text| text.parse().ok()));
        } else if *key == Key::new(ENDPOINT_SLICE, "default", "kubernetes") {
            self.api_port = object["ports"][0]["port"].as_u64().and_then(|port| port.try_into().ok());
        } else if object["status"]["phase"] == "Bound" && annotations[PROVISIONED_BY] != DIRECTORY_PROVISIONER {
            let [namespace, name] =
                ["namespace", "name"].map(|part| spec["claimRef"][part].as_str().unwrap_or_default());
            let is_path = spec["hostPath"].is_object() || spec["local"].is_object();
            let claims = if is_path { &mut self.claims_on_paths } else { &mut self.claims_on_network };
            claims.push(format!("{namespace}/{name}"));
        }
    }

    fn claims_shared_with(&self, address: Ipv4Addr) -> Vec<String> {
        let is_here = address.is_loopback() || is_local(address.into());
        let paths = self.claims_on_paths.iter().filter(|_| is_here);
        paths.chain(&self.claims_on_network).cloned().collect()
    }
}

/// Does nothing unless the directory has objects of a backup on which no server has run.
pub(crate) fn refuse_beside_original(dir: &Path) -> Result<()> {
    let Ok(file) = File::open(dir.join(exported::FILE)) else { return Ok(()) };
    let original = Original::read(file);
    let Some(port) = original.api_port else { return Ok(()) };
    let mut addresses = Vec::from_iter([Ipv4Addr::LOCALHOST].into_iter().chain(original.address));
    addresses.retain(|address| !original.claims_shared_with(*address).is_empty());
    let servers = Vec::from_iter(addresses.into_iter().map(|address| SocketAddrV4::new(address, port)));
    let running = crate::process::new_runtime()?.block_on(rivals::working(dir, &servers))?;
    let Some(server) = running.first() else { return Ok(()) };
    bail!(
        "the original of this cluster runs at {}, and the pods of both would write to the storage of these claims: \
         {:.300}. Stop the original for good, or use `stead sandbox` for a copy. `stead up --no-node` starts no pods, so \
         that you can delete the workloads of those claims first",
        server.address,
        original.claims_shared_with(*server.address.ip()).join(", ")
    )
}
