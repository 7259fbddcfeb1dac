//! What a process is in its cluster. That is settled before anything is served, and never changes.

use std::sync::Arc;

use stead_api::Status;
use stead_etcd::OwnEtcd;

use crate::link::Link;
use crate::servers::Servers;

pub enum Role {
    /// The only server, with the store in its data directory.
    Single,
    /// A server on etcd, which leads or follows. With `--ha` it runs a member of that etcd itself.
    OneOfSeveral { servers: Arc<Servers>, own_etcd: Option<Arc<OwnEtcd>> },
    /// A node with a mirror of the objects that it may see.
    Joined(Arc<Link>),
}

impl Role {
    pub fn is_server(&self) -> bool {
        !matches!(self, Role::Joined(_))
    }

    pub fn servers(&self) -> Option<&Arc<Servers>> {
        match self {
            Role::OneOfSeveral { servers, .. } => Some(servers),
            Role::Single | Role::Joined(_) => None,
        }
    }

    pub fn own_etcd(&self) -> Option<&Arc<OwnEtcd>> {
        match self {
            Role::OneOfSeveral { own_etcd, .. } => own_etcd.as_ref(),
            Role::Single | Role::Joined(_) => None,
        }
    }

    pub fn link(&self) -> Option<&Arc<Link>> {
        match self {
            Role::Joined(link) => Some(link),
            Role::Single | Role::OneOfSeveral { .. } => None,
        }
    }

    /// Returns when a server's head has every write that was acknowledged before. A mirror gives no such promise.
    pub async fn catch_up(&self) -> Result<(), Status> {
        match self {
            Role::OneOfSeveral { servers, .. } => servers.catch_up().await,
            Role::Single | Role::Joined(_) => Ok(()),
        }
    }
}
