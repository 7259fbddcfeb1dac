//! Connects `stead upgrade`, `stead logs --node` and `stead support` with a machine.
//!
//! Guarantees: a session can replace the binary, so no role of RBAC grants one. A command gets it only on the socket in
//! a server's data directory, and a machine gives it only to the certificate of a server.

use http::request::Parts;
use http::{Method, Response, StatusCode};
use stead_api::Status;

use crate::Server;
use crate::bodies::{Out, refusal};
use crate::peers::remote::PassedOn;
use crate::peers::routes::MAINTENANCE;
use crate::peers::{PREFIX, Remote, pipe};
use crate::volumes::pass_on;

/// On a machine that has joined, `peers::caller` has already refused everybody but servers.
pub fn is_asked_by_server(server: &Server, parts: &Parts) -> bool {
    parts.uri.path().strip_prefix(PREFIX) == Some(MAINTENANCE)
        && parts.method == Method::POST
        && (!server.role.is_server() || parts.extensions.get::<PassedOn>().is_some())
}

pub fn serve_session(server: &Server, parts: Parts) -> Result<Response<Out>, Status> {
    let data_dir = server.admin.data_dir.get().cloned().ok_or_else(|| Status::unavailable("the node is starting"))?;
    pipe::accept(parts, move |socket| stead_maintenance::session::serve(&data_dir, socket))
}

/// `machine` is the name of a node, the address of a server, or empty for this one. It needs no quorum. The answer 404
/// means that the machine's release lacks the route.
pub async fn serve_command(server: &Server, machine: &str, parts: Parts) -> Response<Out> {
    let machine = percent_encoding::percent_decode_str(machine).decode_utf8_lossy();
    connect(server, &machine, parts).await.unwrap_or_else(|why| {
        refusal(StatusCode::from_u16(why.code).unwrap_or(StatusCode::SERVICE_UNAVAILABLE), &why.message)
    })
}

async fn connect(server: &Server, machine: &str, parts: Parts) -> Result<Response<Out>, Status> {
    if machine.is_empty() || crate::peers::host(server, machine).is_ok() {
        return serve_session(server, parts);
    }
    let path = format!("{PREFIX}{MAINTENANCE}");
    let opened = if let Some(remote) = Remote::find(server, machine) {
        pipe::open_if_served(&server.outbound, &remote.peer, &remote.url(&path)).await
    } else if let Some(servers) = server.role.servers()
        && servers.status().iter().any(|one| one.address == machine)
    {
        let peer = stead_io::client::Peer { only_http1: true, ..servers.peer() };
        pipe::open_if_served(&server.outbound, &peer, &format!("https://{machine}{path}")).await
    } else if server.role.is_server() {
        return Err(Status::bad_request(format!("no machine has a node {machine}; `stead node list` shows them")));
    } else {
        return Err(Status::bad_request(format!(
            "this machine is a node of {}: run the command there",
            server.admin.url
        )));
    };
    let far = opened.map_err(|error| Status::unavailable(format!("{error:#}")))?.ok_or_else(Status::no_such_path)?;
    pipe::accept(parts, move |near| {
        std::thread::scope(|scope| {
            scope.spawn(|| pass_on(&near, &far));
            pass_on(&far, &near);
        });
        Ok(())
    })
}
