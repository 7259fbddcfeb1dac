//! Where the machine reaches a cluster without root, whose addresses exist only in its own network.

use std::path::Path;

use anyhow::Result;
use stead_client::Client;
use stead_json::Value;

use crate::commands::nodes;
use crate::terminal::table::Table;
use crate::{complain, tell};

pub const ADDRESS: &str = "127.0.0.1";

/// A shell of `stead ssh` is in that network.
pub fn is_needed(data_dir: &Path) -> bool {
    stead_io::user::is_rootless_cluster(data_dir) && !stead_io::user::is_mapped()
}

/// On standard error, because scripts read the address.
pub fn name_way_in(data_dir: &Path) {
    if is_needed(data_dir) {
        complain!(
            "stead: without root, the node's address is reached only from `stead ssh`; `stead tunnel` lists the ports on localhost"
        );
    }
}

/// Has the server open a port that leads to a TCP address of the cluster.
pub fn forward(data_dir: &Path, ip: &str, port: &Value) -> Result<u16> {
    Ok(Client::new(data_dir).forward(&format!("{ip}:{port}"))?)
}

/// `stead tunnel`: opens and lists the ports of Ingresses, load balancers and Gateways.
pub fn tunnel(data_dir: &Path) -> Result<()> {
    let mut table = Table::new(&["Namespace", "Name", "Address", "On localhost"]);
    let mut add = |namespace: &str, name: &str, ip: &str, port: &Value| -> Result<()> {
        let local = forward(data_dir, ip, port)?;
        table.row([namespace.to_owned(), name.to_owned(), format!("{ip}:{port}"), format!("{ADDRESS}:{local}")]);
        Ok(())
    };
    let node = nodes::select(data_dir, None)?;
    for port in [80, 443] {
        add("", "all Ingresses", &node.address, &port.into())?;
    }
    for path in ["/api/v1/services", "/apis/gateway.networking.k8s.io/v1/gateways"] {
        for object in Client::new(data_dir).get(path)?["items"].as_array().into_iter().flatten() {
            let status = &object["status"];
            let ip = status["loadBalancer"]["ingress"][0]["ip"].as_str().or(status["addresses"][0]["value"].as_str());
            let Some(ip) = ip else { continue };
            let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
            let ports = object["spec"]["ports"].as_array().or(object["spec"]["listeners"].as_array());
            for port in ports.into_iter().flatten().filter(|port| is_tcp(port)) {
                add(text("namespace"), text("name"), ip, &port["port"])?;
            }
        }
    }
    tell!("{table}These ports stay open while the cluster runs, for your user only.");
    Ok(())
}

pub fn is_tcp(port: &Value) -> bool {
    port["protocol"] != "UDP" && port["protocol"] != "SCTP"
}
