//! The order in which waiting requests are applied.
//!
//! Guarantees: Leases come first, so that no node seems dead because of a high load. Users come before nodes, whose
//! requests mostly report the past. Users take turns, and so do nodes, so that thousands of requests of one do not
//! delay the single request of another. Within a line, the requests of one user keep their order.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use stead_api::Request;
use stead_node::config::PROVISIONER;

const LEASES: (&str, &str) = ("coordination.k8s.io", "leases");

const NODES: &str = "system:nodes";

type Waiting<Client> = (Box<Request>, Client);

pub(super) struct Lines<Client> {
    leases: Turns<Client>,
    users: Turns<Client>,
    nodes: Turns<Client>,
}

impl<Client> Default for Lines<Client> {
    fn default() -> Self {
        Lines { leases: Turns::new(), users: Turns::new(), nodes: Turns::new() }
    }
}

impl<Client> Lines<Client> {
    pub fn push(&mut self, request: Box<Request>, client: Client) {
        let line = if is_for_lease(&request) {
            &mut self.leases
        } else if is_of_node(&request) {
            &mut self.nodes
        } else {
            &mut self.users
        };
        line.push(request, client);
    }

    pub fn take(&mut self, per_line: usize) -> impl Iterator<Item = Waiting<Client>> {
        [&mut self.leases, &mut self.users, &mut self.nodes]
            .into_iter()
            .flat_map(move |line| (0..per_line).map_while(|_| line.next()))
    }

    pub fn pop(&mut self) -> Option<Waiting<Client>> {
        self.take(1).next()
    }

    pub fn has_users(&self) -> bool {
        self.users.count > 0
    }

    pub fn of_nodes(&self) -> usize {
        self.nodes.count
    }

    pub fn count(&self) -> usize {
        self.leases.count + self.users.count + self.nodes.count
    }
}

fn is_of_node(request: &Request) -> bool {
    request.user.groups.iter().any(|group| group == NODES) || request.user.name == PROVISIONER
}

fn is_for_lease(request: &Request) -> bool {
    request.resource().is_some_and(|of| (&*of.group, &*of.plural) == LEASES)
}

/// Whose turn a request takes. All nodes write their volumes under one name, so each volume has a turn of its own.
fn turn_of(request: &Request) -> u64 {
    let volume = request.resource().filter(|_| request.user.name == PROVISIONER).map(|of| &*of.name);
    stead_api::digest((&request.user.name, volume))
}

/// Requests by user.
struct Turns<Client> {
    /// The first request of each user, with the result of `turn_of`.
    firsts: VecDeque<(u64, Waiting<Client>)>,
    /// The further requests of these users.
    further: BTreeMap<u64, VecDeque<Waiting<Client>>>,
    count: usize,
}

impl<Client> Turns<Client> {
    fn new() -> Self {
        Turns { firsts: VecDeque::new(), further: BTreeMap::new(), count: 0 }
    }

    fn push(&mut self, request: Box<Request>, client: Client) {
        self.count += 1;
        match self.further.entry(turn_of(&request)) {
            Entry::Occupied(mut line) => line.get_mut().push_back((request, client)),
            Entry::Vacant(line) => {
                self.firsts.push_back((*line.key(), (request, client)));
                line.insert(VecDeque::new());
            }
        }
    }

    fn next(&mut self) -> Option<Waiting<Client>> {
        let (user, taken) = self.firsts.pop_front()?;
        if let Entry::Occupied(mut line) = self.further.entry(user) {
            match line.get_mut().pop_front() {
                Some(next) => self.firsts.push_back((user, next)),
                None => drop(line.remove()),
            }
        }
        self.count -= 1;
        Some(taken)
    }
}
