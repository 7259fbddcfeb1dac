//! Looks at sockets, connections and refusals for the rules, within the rights of the user who has asked.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use stead_api::{KindName, Object, Status, User};
use stead_apiserver::{Attributes, authorize};
use stead_diagnosis::{Greeting, Listener, Observer, Refusal, Reply};
use stead_host::Host;
use stead_net::proxy::Protocol;
use stead_store::Snapshot;

use crate::Server;

const CONNECTIONS_MAX: usize = 4;
/// This leaves time for one retransmission of the first packet.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// It serves one request and caches what it sees, so that all rules judge the same facts.
pub struct ForUser<'a> {
    server: &'a Server,
    snapshot: &'a Snapshot,
    user: &'a User,
    /// Databases log connections, so a page that polls opens none.
    pub connects: bool,
    rights: RefCell<BTreeMap<(KindName, String), bool>>,
    sockets: RefCell<BTreeMap<String, Option<Vec<Listener>>>>,
    replies: RefCell<BTreeMap<SocketAddr, Reply>>,
}

impl<'a> ForUser<'a> {
    pub fn new(server: &'a Server, snapshot: &'a Snapshot, user: &'a User) -> Self {
        ForUser {
            server,
            snapshot,
            user,
            connects: false,
            rights: RefCell::default(),
            sockets: RefCell::default(),
            replies: RefCell::default(),
        }
    }

    pub fn authorize_list(&self, kind: KindName, namespace: &str) -> Result<(), Status> {
        let (resource, group) = kind.split_once('.').unwrap_or((kind, ""));
        let wanted = Attributes { verb: "list", group, resource, namespace, ..Attributes::default() };
        authorize(self.snapshot, self.user, &wanted)
    }

    fn may(&self, verb: &str, subresource: &str, pod: &Object) -> bool {
        let namespace = &pod.key.namespace;
        let name = &pod.key.name;
        let wanted = Attributes { verb, resource: "pods", subresource, namespace, name, ..Attributes::default() };
        authorize(self.snapshot, self.user, &wanted).is_ok()
    }

    /// The host of a pod that has a network of its own on this machine.
    fn host(&self, pod: &Object) -> Option<&Host> {
        if pod.field("spec.hostNetwork") == Some("true") {
            return None;
        }
        self.server.hosts.get()?.get(pod.field("spec.nodeName")?).map(|host| &**host)
    }

    fn read_sockets(&self, pod: &Object) -> Option<Vec<Listener>> {
        let tables = self.host(pod)?.network_tables(&pod.meta.uid)?;
        let mut all = Vec::new();
        for one in crate::node::listeners::listeners_in(&tables) {
            let address = SocketAddr::new(one.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), one.port);
            all.push(Listener { address, protocol: if one.protocol == Protocol::Tcp { "TCP" } else { "UDP" } });
        }
        Some(all)
    }
}

impl Observer for ForUser<'_> {
    fn may_list(&self, kind: KindName, namespace: &str) -> bool {
        let mut rights = self.rights.borrow_mut();
        *rights.entry((kind, namespace.into())).or_insert_with(|| self.authorize_list(kind, namespace).is_ok())
    }

    fn listeners(&self, pod: &Object) -> Option<Vec<Listener>> {
        self.sockets.borrow_mut().entry(pod.meta.uid.clone()).or_insert_with(|| self.read_sockets(pod)).clone()
    }

    fn connect(&self, pod: &Object, port: u16, greeting: Greeting) -> Reply {
        if !self.connects {
            return Reply::NotTried("no connection was asked for");
        }
        if !self.may("create", "portforward", pod) {
            return Reply::NotTried("you may not forward ports of this pod");
        }
        // The address comes from the runtime. A user may have written the one in the pod's status.
        let Some(address) = self.host(pod).and_then(|host| host.pod_address(&pod.meta.uid)) else {
            return Reply::NotTried("the pod has no network of its own on this server's machine");
        };
        let address = SocketAddr::new(address, port);
        let mut replies = self.replies.borrow_mut();
        if replies.len() >= CONNECTIONS_MAX && !replies.contains_key(&address) {
            return Reply::NotTried("only the first ports are tested");
        }
        replies.entry(address).or_insert_with(|| dial(address, greeting)).clone()
    }

    /// What a program has asked for is as private as its log.
    fn refusals(&self, pod: &Object) -> Vec<Refusal> {
        if self.may("get", "log", pod) { self.server.refusals.of_pod(self.snapshot, pod) } else { Vec::new() }
    }
}

fn dial(address: SocketAddr, greeting: Greeting) -> Reply {
    let mut stream = match TcpStream::connect_timeout(&address, TIMEOUT) {
        Ok(stream) => stream,
        Err(error) => return Reply::Failed(error.kind().to_string()),
    };
    let mut answer = [0; 512];
    let mut length = 0;
    if greeting == Greeting::Http
        && stream.set_read_timeout(Some(TIMEOUT)).is_ok()
        && stream.write_all(b"OPTIONS / HTTP/1.0\r\nUser-Agent: stead-why\r\n\r\n").is_ok()
    {
        length = stream.read(&mut answer).unwrap_or(0);
    }
    Reply::Accepted(answer[..length].to_vec())
}
