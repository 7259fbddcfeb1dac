//! Looks at sockets, connections and refusals for the rules, within the rights of the user who has asked.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use stead_api::{KindName, Object, Status, User};
use stead_apiserver::{Attributes, authorize};
use stead_diagnosis::{Greeting, Listener, Observer, Refusal, Reply};
use stead_store::Snapshot;

use crate::Server;
use crate::node::sockets::{self, Sockets, Test};

const CONNECTIONS_MAX: usize = 4;
const REMOTE_CALLS_MAX: usize = 32;

/// It serves one request and caches what it sees, so that all rules judge the same facts.
pub struct ForUser<'a> {
    server: &'a Server,
    snapshot: &'a Snapshot,
    user: &'a User,
    /// Databases log connections, so a page that polls opens none.
    pub connects: bool,
    remote_calls_left: Cell<usize>,
    rights: RefCell<BTreeMap<(KindName, String), bool>>,
    sockets: RefCell<BTreeMap<String, Option<Vec<Listener>>>>,
    replies: RefCell<BTreeMap<(String, u16), Reply>>,
}

impl<'a> ForUser<'a> {
    pub fn new(server: &'a Server, snapshot: &'a Snapshot, user: &'a User) -> Self {
        ForUser {
            server,
            snapshot,
            user,
            connects: false,
            remote_calls_left: Cell::new(0),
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

    /// Lets it ask other machines. That may take seconds, so pages and alerts do without.
    pub fn reach_other_machines(&self) {
        self.remote_calls_left.set(REMOTE_CALLS_MAX);
    }

    fn look(&self, pod: &Object, test: Option<Test>) -> Option<Sockets> {
        let node = pod.field("spec.nodeName").filter(|_| pod.field("spec.hostNetwork") != Some("true"))?;
        if let Some(host) = self.server.hosts.get().and_then(|hosts| hosts.get(node)) {
            return sockets::look(host, &pod.meta.uid, test);
        }
        let left = self.remote_calls_left.get().checked_sub(1)?;
        let found = tokio::runtime::Handle::current().block_on(sockets::ask(self.server, node, &pod.meta.uid, test));
        // Each further call to a silent machine would wait for its timeout.
        self.remote_calls_left.set(if found.is_some() { left } else { left / 4 });
        found
    }

    fn read_sockets(&self, pod: &Object) -> Option<Vec<Listener>> {
        let Sockets { tcp, udp, .. } = self.look(pod, None)?;
        let mut all = Vec::from_iter(tcp.into_iter().map(|address| Listener { address, protocol: "TCP" }));
        all.extend(udp.into_iter().map(|address| Listener { address, protocol: "UDP" }));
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
        let address = (pod.meta.uid.clone(), port);
        let mut replies = self.replies.borrow_mut();
        if replies.len() >= CONNECTIONS_MAX && !replies.contains_key(&address) {
            return Reply::NotTried("only the first ports are tested");
        }
        let test = || match self.look(pod, Some(Test { port, greeting })).and_then(|found| found.connection) {
            Some(outcome) => outcome.map_or_else(Reply::Failed, Reply::Accepted),
            None => Reply::NotTried("the pod has no network of its own, or its machine does not answer"),
        };
        replies.entry(address).or_insert_with(test).clone()
    }

    /// What a program has asked for is as private as its log.
    fn sightings(&self) -> stead_safety::Sightings {
        crate::sightings::last_listings(self.server)
    }

    fn refusals(&self, pod: &Object) -> Vec<Refusal> {
        if self.may("get", "log", pod) { self.server.refusals.of_pod(self.snapshot, pod) } else { Vec::new() }
    }
}
