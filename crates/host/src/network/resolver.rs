//! Generates the `resolv.conf` of a pod, using that of the node.

use std::fs;
use std::io;

use stead_net::resolver::{Resolver, fill};
use stead_node::action::NodeFile;

const NODE: &str = "/etc/resolv.conf";
/// systemd-resolved writes its upstream servers to this file; [`NODE`] then contains only its own loopback address.
const BEHIND_RESOLVED: &str = "/run/systemd/resolve/resolv.conf";
const RESOLVED: [&str; 2] = ["127.0.0.53", "127.0.0.54"];

/// The contents of the pod's `resolv.conf`, and a sentence for each part that was omitted because of a limit.
///
/// # Errors
/// If the node's file exists but cannot be read.
pub fn resolv_conf(pod: &NodeFile) -> io::Result<(String, Vec<String>)> {
    let node = of_node()?;
    match pod {
        NodeFile::FromNode { append } => Ok((node + append, Vec::new())),
        NodeFile::Text(text) => {
            let mut filled = fill(text, &Resolver::parse(&node));
            let cut = filled.fit();
            Ok((filled.to_string(), cut))
        }
    }
}

pub fn of_node() -> io::Result<String> {
    behind_resolved(read(NODE)?, || read(BEHIND_RESOLVED))
}

/// The node's `resolv.conf`, or that of systemd-resolved if the node's file only refers to it. The kubelet is
/// configured the same way on such machines.
fn behind_resolved(node: String, resolved: impl Fn() -> io::Result<String>) -> io::Result<String> {
    let servers = Resolver::parse(&node).servers;
    let is_stub = !servers.is_empty() && servers.iter().all(|server| RESOLVED.contains(&server.as_str()));
    let behind = if is_stub { resolved()? } else { String::new() };
    Ok(if Resolver::parse(&behind).servers.is_empty() { node } else { behind })
}

fn read(path: &str) -> io::Result<String> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_upstream_servers_of_systemd_resolved_are_used() {
        let stub = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch corp.example\n";
        let told = |node: &str, behind: &str| behind_resolved(node.to_owned(), || Ok(behind.to_owned())).unwrap();
        let (behind, other) = ("nameserver 192.0.2.53\nsearch corp.example\n", "nameserver 192.0.2.1\n");
        assert_eq!(told(stub, behind), behind);
        assert_eq!(told(stub, ""), stub, "the file is gone, or names nobody");
        assert_eq!(told(other, behind), other);
    }
}
