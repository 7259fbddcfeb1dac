//! The server's end of `stead join --server`.

use anyhow::Result;
use serde::{Deserialize, Serialize};
use stead_api::{Status, User};
use stead_etcd::own::Welcome;
use stead_json::{Value, json};

use crate::{Role, Server};

/// The group of the bootstrap tokens that get the keys of etcd, and so of the cluster.
pub const SERVERS_GROUP: &str = "system:bootstrappers:stead:servers";

pub const NO_ADDRESS: &str = "the server has no default route and no site address, so it cannot tell at which address \
    others reach it; before a machine joins, restart the server with `stead up --listen-address IP`";

#[derive(Serialize, Deserialize)]
pub(crate) struct Answer {
    #[serde(flatten)]
    pub welcome: Welcome,
    /// Where the server expects other servers. Earlier releases do not tell.
    pub endpoint: Option<String>,
}

/// Other machines would look for a server with a loopback address on themselves.
pub(super) fn check_address(server: &Server) -> Result<(), Status> {
    if server.role.servers().is_some_and(|servers| servers.address().ip().is_loopback()) {
        return Err(Status::bad_request(NO_ADDRESS));
    }
    Ok(())
}

/// What a further server needs to reach etcd. It reads the rest there.
pub(crate) fn welcome(server: &Server, user: &User, name: &str) -> Result<Value, Status> {
    if !user.groups.iter().any(|group| group == SERVERS_GROUP) {
        return Err(Status::new(
            403,
            "Forbidden",
            "this token is for nodes; `stead token create --server` makes one for servers",
        ));
    }
    let Role::OneOfSeveral { servers, own_etcd: Some(etcd) } = &server.role else {
        return Err(Status::bad_request("servers can join only after `stead up --ha` on the first one"));
    };
    crate::machines::admission::check_name_is_free(&server.plane.head().store.snapshot, name)?;
    check_address(server)?;
    let welcome = etcd.welcome(name, *servers.address().ip()).map_err(|error| Status::internal(error.to_string()))?;
    Ok(json!(Answer { welcome, endpoint: Some(servers.address().to_string()) }))
}
