//! `stead pause` and `stead unpause`: containers of this machine's nodes stand still, by namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_client::routes::pause::{Changed, namespaces_in};
use stead_host::Host;
use stead_io::task;

use crate::Server;

fn hosts(server: &Server) -> impl Iterator<Item = &Arc<Host>> {
    server.hosts.get().into_iter().flat_map(BTreeMap::values)
}

/// How many containers are paused, by namespace.
pub fn paused(server: &Server) -> BTreeMap<String, usize> {
    let mut all = BTreeMap::new();
    // A record that cannot be read is told of where it matters.
    for (namespace, count) in hosts(server).filter_map(|host| host.paused().ok()).flatten() {
        *all.entry(namespace).or_default() += count;
    }
    all
}

/// Pauses the containers of the namespaces that the query names, `namespace=A&namespace=B`, or of all, or lets them go
/// on.
///
/// # Errors
/// Why a container does not stand still. Others may.
pub async fn set(server: &Server, is_paused: bool, query: &str) -> Result<Changed, String> {
    let names = namespaces_in(query);
    let hosts: Vec<Arc<Host>> = hosts(server).cloned().collect();
    let change = task::spawn_blocking(move || {
        let names = Some(&names[..]).filter(|names| !names.is_empty());
        let change = |host: &Arc<Host>| if is_paused { host.pause(names) } else { host.unpause(names) };
        hosts.iter().map(change).sum::<std::io::Result<usize>>()
    });
    match change.await {
        Ok(Ok(count)) => Ok(Changed { containers: count }),
        Ok(Err(error)) => Err(error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
