//! Looks at the sockets of a pod and tests a connection to it, on the pod's own machine, for `stead why`.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_api::{Request, Status};
use stead_diagnosis::Greeting;
use stead_host::Host;
use stead_net::proxy::Protocol;

use crate::Server;
use crate::peers::routes::SOCKETS;

/// This leaves time for one retransmission of the first packet.
const TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy)]
pub struct Test {
    pub port: u16,
    pub greeting: Greeting,
}

#[derive(Serialize, Deserialize)]
pub struct Sockets {
    pub tcp: Vec<SocketAddr>,
    pub udp: Vec<SocketAddr>,
    /// The first bytes of the answer, or why the test has failed.
    pub connection: Option<Result<Vec<u8>, String>>,
}

/// `None` if the pod has no network of its own here.
pub fn look(host: &Host, pod: &str, test: Option<Test>) -> Option<Sockets> {
    // The address comes from the runtime. A user may have written the one in the pod's status.
    let own = host.pod_address(pod)?;
    let mut sockets = Sockets { tcp: Vec::new(), udp: Vec::new(), connection: None };
    for one in super::listeners::listeners_in(&host.network_tables(pod)?) {
        let list = if one.protocol == Protocol::Tcp { &mut sockets.tcp } else { &mut sockets.udp };
        list.push(SocketAddr::new(one.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), one.port));
    }
    sockets.connection = test.map(|test| dial(SocketAddr::new(own, test.port), test.greeting));
    Some(sockets)
}

/// The same on another machine. `None` also if that is out of reach or runs an earlier release.
pub async fn ask(server: &Server, node: &str, pod: &str, test: Option<Test>) -> Option<Sockets> {
    let query = test.map(|test| format!("?port={}&http={}", test.port, test.greeting == Greeting::Http));
    let route = format!("{SOCKETS}/{pod}{}", query.unwrap_or_default());
    serde_json::from_slice(&super::usage::fetch(server, node, &route).await?).ok()
}

/// Answers [`ask`].
pub async fn answer(host: Arc<Host>, pod: String, request: &Request) -> Result<stead_json::Value, Status> {
    let greeting = if request.options.param("http") == Some("true") { Greeting::Http } else { Greeting::Nothing };
    let test = request.options.param("port").and_then(|port| port.parse().ok()).map(|port| Test { port, greeting });
    let sockets = stead_io::task::spawn_blocking(move || look(&host, &pod, test)).await;
    Ok(stead_json::json!(sockets.ok().flatten().ok_or_else(Status::no_such_path)?))
}

fn dial(address: SocketAddr, greeting: Greeting) -> Result<Vec<u8>, String> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT).map_err(|error| error.kind().to_string())?;
    let mut answer = [0; 512];
    let mut length = 0;
    if greeting == Greeting::Http
        && stream.set_read_timeout(Some(TIMEOUT)).is_ok()
        && stream.write_all(b"OPTIONS / HTTP/1.0\r\nUser-Agent: stead-why\r\n\r\n").is_ok()
    {
        length = stream.read(&mut answer).unwrap_or(0);
    }
    Ok(answer[..length].to_vec())
}
