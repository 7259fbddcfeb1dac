//! Who leads: the server that has written the leader's key last. The etcd revision of that write is its term.
//!
//! The key is bound to the server's lease, so it disappears when the server does. A server may also replace the key of
//! a leader that it knows to be dead. If it is wrong about that, the old leader's next transaction fails, and no write
//! is lost.

use bytes::Bytes;

use crate::etcd::{Condition, Etcd, EtcdRevision, LeaseId, Op, Txn};
use crate::{Error, keys};

pub type Term = EtcdRevision;

/// The servers that hold a lease. Each is described by the value that it has written.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Members {
    /// Zero without a leader.
    pub term: Term,
    pub leader: Option<Bytes>,
    pub servers: Vec<Bytes>,
}

/// The members, and the etcd revision that they were read at.
pub async fn members(etcd: &impl Etcd) -> Result<(Members, EtcdRevision), Error> {
    let all = Op::Range { from: keys::MEMBERS.into(), to: keys::end_of(keys::MEMBERS), limit: 0, at: 0 };
    let outcome = etcd.txn(Txn::always(vec![all])).await?;
    let leader = outcome.get(keys::LEADER);
    let servers = outcome.found.iter().filter(|one| one.key.starts_with(keys::SERVERS));
    let members = Members {
        term: leader.map_or(0, |leader| leader.written_at),
        leader: leader.map(|leader| leader.value.clone()),
        servers: servers.map(|one| one.value.clone()).collect(),
    };
    Ok((members, outcome.revision))
}

/// Lists a server among the members for as long as its lease lives.
pub async fn register(etcd: &impl Etcd, id: &str, description: Bytes, lease: LeaseId) -> Result<(), Error> {
    let put = Op::Put { key: format!("{}{id}", keys::SERVERS), value: description, lease };
    etcd.txn(Txn::always(vec![put])).await.map(drop)
}

/// Begins a term, unless somebody else has since the term `replaced`. Each term serves one [`Writer`](crate::Writer)
/// only.
pub async fn campaign(
    etcd: &impl Etcd,
    replaced: Term,
    description: Bytes,
    lease: LeaseId,
) -> Result<Option<Term>, Error> {
    let put = Op::Put { key: keys::LEADER.into(), value: description, lease };
    let outcome = etcd.txn(Txn { conditions: vec![holds(replaced)], ..Txn::always(vec![put]) }).await?;
    Ok(outcome.succeeded.then_some(outcome.revision))
}

/// The condition that a term is the current one.
pub fn holds(term: Term) -> Condition {
    Condition::WrittenAt(keys::LEADER.into(), term)
}
