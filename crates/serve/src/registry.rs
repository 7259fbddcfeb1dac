//! The addon `registry`: an image registry at a port of this machine's loopback address, for
//! `docker push localhost:5000/NAME`. Nodes pull from it like from any other.
//!
//! An annotation of the namespace `kube-system` tells its port; without one there is no thread and no socket.
//!
//! The port is in an object so that a restored cluster has its registry again.

use std::path::Path;
use std::sync::Arc;

use stead_api::Key;
use stead_apiserver::Head;
use stead_io::task;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::Server;

/// The port, on the namespace `kube-system`.
pub const PORT: &str = "stead.local/registry-port";
const NAMESPACES: &str = "namespaces";
const SYSTEM: &str = "kube-system";

/// Serves images from this directory whenever the cluster asks for it.
pub fn start(server: &Arc<Server>, directory: &Path, runtime: &Handle) {
    let (port, wanted) = watch::channel(port(&server.plane.head()));
    server.plane.listen(Box::new(move |head, keys| {
        if keys.iter().any(|key| key.kind == NAMESPACES && &*key.name == SYSTEM) {
            let new = self::port(head);
            port.send_if_modified(|port| std::mem::replace(port, new) != new);
        }
    }));
    task::spawn_on(runtime, stead_registry::serve(directory.join("registry"), wanted));
}

pub(crate) fn port(head: &Head) -> Option<u16> {
    let system = head.store.snapshot.get(&Key::new(NAMESPACES, "", SYSTEM))?;
    system.meta.annotation(PORT)?.parse().ok()
}
