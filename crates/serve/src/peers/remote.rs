//! The port of another machine, as a server calls it.

use std::net::SocketAddrV4;
use std::time::Duration;

use http::Response;
use http::request::Parts;
use stead_api::{Object, Status};
use stead_io::client::Peer;
use stead_io::tls_client::Trust;
use stead_kinds::machine::{AUTHORITY, ENDPOINT, SERVER, has_joined};

use crate::Server;
use crate::bodies::Out;

/// The only headers that a node gets. A user's name in a header would count, since the server calls as the front proxy.
const PASSED: [&str; 6] = [
    "connection",
    "upgrade",
    "sec-websocket-key",
    "sec-websocket-version",
    "sec-websocket-protocol",
    "x-stream-protocol-version",
];
const ANSWER_WAIT: Duration = Duration::from_secs(30);

/// As an extension of a request: another server has sent it here, for this server's node.
#[derive(Clone)]
pub struct PassedOn;

pub struct Remote {
    pub peer: Peer,
    endpoint: SocketAddrV4,
}

pub fn endpoint(node: &Object) -> Option<SocketAddrV4> {
    node.meta.annotation(ENDPOINT).filter(|_| has_joined(node))?.parse().ok()
}

impl Remote {
    /// `None` unless the node is another machine and this one is a server.
    pub fn find(server: &Server, node: &str) -> Option<Remote> {
        let is_here = !server.role.is_server() || server.hosts.get().is_some_and(|hosts| hosts.contains_key(node));
        let head = server.plane.head();
        let node = head.store.snapshot.find("nodes", "", node).filter(|_| !is_here)?;
        let peer = match node.meta.annotation(SERVER) {
            Some(_) => server.role.servers()?.peer(),
            None => Peer {
                server_name: Some(crate::peers::NAME.into()),
                identity: Some(server.front_proxy.identity()),
                ..Peer::of_url(Trust::Bundle(node.meta.annotation(AUTHORITY)?.as_bytes().into()))
            },
        };
        Some(Remote { peer: Peer { only_http1: true, ..peer }, endpoint: endpoint(node)? })
    }

    pub fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.endpoint)
    }

    /// Forwards an authorized request without a body, and its upgrade.
    pub async fn pass(self, server: &Server, mut parts: Parts) -> Result<Response<Out>, Status> {
        let failed = |why: String| Status::unavailable(format!("error dialing backend: {why}"));
        // If a Node has the address of another server, the request would go round for ever.
        if parts.extensions.get::<PassedOn>().is_some() {
            return Err(failed(format!("{} is the address of another node", self.endpoint)));
        }
        let passed = parts.headers.iter().filter(|(name, _)| PASSED.contains(&name.as_str()));
        parts.headers = passed.map(|(name, value)| (name.clone(), value.clone())).collect();
        let url = self
            .url(parts.uri.path_and_query().map_or("/", |path| path.as_str()))
            .parse()
            .map_err(|_| Status::no_such_path())?;
        let answer = crate::forward::forward(&server.outbound, self.peer, url, (parts, http_body_util::Empty::new()));
        let answer = tokio::time::timeout(ANSWER_WAIT, answer)
            .await
            .map_err(|_| failed(format!("{}: i/o timeout", self.endpoint)))?;
        // kubectl would follow a redirect with its user's credentials.
        Some(answer.map_err(|failure| failed(failure.why()))?)
            .filter(|answer| !answer.status().is_redirection())
            .ok_or_else(|| failed("it redirects".into()))
    }

    pub async fn read(self, server: &Server, asked: &Parts) -> Result<Response<Out>, Status> {
        let (mut parts, ()) = http::Request::new(()).into_parts();
        parts.uri = asked.uri.clone();
        if let Some(PassedOn) = asked.extensions.get() {
            parts.extensions.insert(PassedOn);
        }
        self.pass(server, parts).await
    }
}
