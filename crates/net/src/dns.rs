//! The cluster's DNS server: answers queries for the cluster's domain and addresses from one snapshot.
//!
//! Start with [`Zone`]: [`Zone::follow`] updates it to a head, [`Zone::answer`] turns the bytes of a query into those
//! of an answer.
//!
//! Guarantees: a name resolves as soon as the zone has followed the head that created it. Records are stored encoded,
//! so a query costs one look-up and a copy; an update costs as much as has changed. Queries for other names are
//! forwarded ([`Outcome::Forward`]). Negative answers have TTL 0, so that nobody waits for a name that exists by now
//! (D-20); other answers have TTL 5 s (D-16). No input causes a panic.
//! Source: the Kubernetes DNS specification 1.1.0, CoreDNS where that leaves it open; rows D-01 to D-20.

mod alias;
mod custom;
mod name;
mod service;
mod wire;
mod zone;

pub use alias::Alias;
pub use name::Name;
pub use wire::{Code, Transport};
pub use zone::{Zone, ZoneConfig};

use wire::{Owner, Query, Reply, Unfit, kind};
use zone::{Found, Node};

/// The most CNAMEs that are followed inside the zone.
const ALIASES_MAX: usize = 8;

/// The result of a query.
#[derive(Debug)]
pub enum Outcome {
    /// The answer was written.
    Answered,
    /// The name is not in the zone: ask these servers, or without any those of the machine, and return the answer
    /// unchanged.
    Forward(Vec<std::net::SocketAddr>),
    /// The name is a CNAME to a name outside the zone: ask upstream for that, and complete the answer with the result
    /// (D-15).
    Alias(Box<Alias>),
    /// Send no answer.
    Ignore,
}

impl Zone {
    /// Answers the query in `message` and writes the answer to `out`.
    pub fn answer(&self, message: &[u8], transport: Transport, out: &mut Vec<u8>) -> Outcome {
        let query = match Query::parse(message) {
            Ok(query) => query,
            Err(Unfit::Ignore) => return Outcome::Ignore,
            Err(Unfit::Refuse(code)) => {
                wire::refuse(message, code, out);
                return Outcome::Answered;
            }
        };
        let refused = match () {
            _ if query.has_bad_edns() => Some(Code::BadVers),
            _ if !query.is_internet => Some(Code::Refused),
            _ => None,
        };
        if let Some(code) = refused {
            finish(Reply::new(&query, transport, out), code);
            return Outcome::Answered;
        }
        let block = self.custom.block(query.name());
        let target = block.and_then(|block| custom::rewritten(block, query.name()));
        let name = target.as_ref().map_or(query.name(), Name::wire);
        let found = self.look_up(name, query.kind);
        if !matches!(found, Found::Elsewhere) {
            return self.answer_found(&query, found, transport, out);
        }
        match (custom::servers(block, name), target) {
            (Some(servers), None) => Outcome::Forward(servers),
            (Some(servers), Some(target)) => Outcome::Alias(Box::new(Alias::new(target, query.kind, &[], servers))),
            (None, _) => {
                finish(Reply::new(&query, transport, out), Code::ServFail);
                Outcome::Answered
            }
        }
    }

    fn look_up(&self, name: &[u8], asked: u16) -> Found<'_> {
        self.custom.find(name, asked).unwrap_or_else(|| self.find(name))
    }

    fn answer_found(&self, query: &Query, found: Found, transport: Transport, out: &mut Vec<u8>) -> Outcome {
        let mut reply = Reply::new(query, transport, out);
        let mut owner: Option<&Name> = None;
        let mut found = found;
        for _ in 0..ALIASES_MAX {
            let by = owner.map_or(Owner::Question, |name| Owner::Other(name.wire()));
            let node = match &found {
                Found::Node(node) => *node,
                Found::Made(records, record_kind) => {
                    match matches!(query.kind, k if k == *record_kind || k == kind::ANY) {
                        true => reply.answer(by, records),
                        false => self.deny(&mut reply, query),
                    }
                    break;
                }
                Found::Nothing => {
                    reply.code(Code::NxDomain);
                    self.deny(&mut reply, query);
                    break;
                }
                Found::Elsewhere => break,
            };
            let Some((records, target)) = node.alias().filter(|_| query.kind != kind::CNAME) else {
                if !answer_node(&mut reply, by, node, query.kind) {
                    self.deny(&mut reply, query);
                }
                break;
            };
            reply.answer(by, records);
            found = self.look_up(target.wire(), query.kind);
            if matches!(found, Found::Elsewhere) {
                reply.finish();
                let Some(servers) = custom::servers(self.custom.block(target.wire()), target.wire()) else {
                    return Outcome::Answered;
                };
                return Outcome::Alias(Box::new(Alias::new(target.clone(), query.kind, out, servers)));
            }
            owner = Some(target);
        }
        reply.finish();
        Outcome::Answered
    }

    /// Adds the SOA record of a negative answer: the zone that has no such record, and how long to cache that (D-19,
    /// D-20).
    fn deny(&self, reply: &mut Reply, query: &Query) {
        let apex = self.apex_of(query.name()).wire();
        let owner = match name::is_within(query.name(), apex) {
            true => Owner::QuestionTail(apex.len()),
            false => Owner::Other(apex),
        };
        reply.authority(owner, self.soa());
    }
}

/// Writes the node's records of this type. Returns whether there are any.
fn answer_node(reply: &mut Reply, owner: Owner, node: &Node, asked: u16) -> bool {
    let mut any = false;
    for (record_kind, records) in node.records() {
        // One type is enough as an answer to ANY (RFC 8482).
        if record_kind == asked || (asked == kind::ANY && !any) {
            reply.answer(owner, records);
            any = true;
        }
    }
    if asked == kind::SRV {
        for (name, records) in node.additional() {
            reply.additional(Owner::Other(name.wire()), records);
        }
    }
    any
}

fn finish(mut reply: Reply, code: Code) {
    reply.not_authoritative();
    reply.code(code);
    reply.finish();
}

/// Whether a message is an answer to this query: it has the same id and, apart from letter case, the same question.
pub fn is_answer_to(query: &[u8], message: &[u8]) -> bool {
    let Ok(asked) = Query::parse(query) else { return false };
    let question = asked.question();
    let is_answer = message.get(2).is_some_and(|flags| flags & 0x80 != 0);
    let same_id = message.get(..2) == Some(&query[..2]);
    let at = wire::HEADER_BYTES..question.len();
    let same_question = message.get(at.clone()).is_some_and(|other| other.eq_ignore_ascii_case(&question[at]));
    is_answer && same_id && same_question
}

/// Writes the answer for a query that upstream did not answer.
pub fn server_failure(message: &[u8], transport: Transport, out: &mut Vec<u8>) {
    match Query::parse(message) {
        Ok(query) => finish(Reply::new(&query, transport, out), Code::ServFail),
        Err(_) => wire::refuse(message, Code::ServFail, out),
    }
}

/// Truncates an upstream answer that is too large for the client to its header and question, and sets TC.
pub fn fit_forwarded(query: &[u8], transport: Transport, answer: &mut Vec<u8>) {
    let Ok(parsed) = Query::parse(query) else { return };
    if answer.len() <= parsed.limit(transport) || answer.len() < wire::HEADER_BYTES {
        return;
    }
    let (flags, code) = (answer[2], answer[3]);
    Reply::new(&parsed, transport, answer).finish();
    answer[2] = flags | 0x02;
    answer[3] = code;
}

#[cfg(test)]
mod tests;
