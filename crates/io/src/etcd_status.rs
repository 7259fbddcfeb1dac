//! What a server tells the commands about its own etcd, as a part of `/-/status`.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Not etcd's usual port, which the service of Debian's package takes.
pub const CLIENT_PORT: u16 = 12379;
/// In the member's directory, for as long as the member has data.
pub const WAL: &str = "data/member/wal";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// It is empty without a quorum.
    pub members: Vec<Member>,
    /// Why the last change of members has failed.
    pub trouble: Option<String>,
    /// The file of the latest snapshot.
    pub snapshot: Option<PathBuf>,
    /// Why the last snapshot or defragmentation has failed.
    pub maintenance: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    pub address: Option<Ipv4Addr>,
    pub state: MemberState,
    #[serde(rename = "own")]
    pub is_own: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    #[serde(rename = "learns")]
    Learner,
    #[serde(rename = "votes")]
    Voter,
    #[serde(rename = "does not answer")]
    Unreachable,
    /// A state that a later release has added.
    #[serde(other, rename = "is in an unknown state")]
    Unknown,
}

impl Status {
    pub fn count(&self, state: MemberState) -> usize {
        self.members.iter().filter(|member| member.state == state).count()
    }
}

impl Member {
    pub fn votes(&self) -> bool {
        self.state == MemberState::Voter
    }
}

impl std::fmt::Display for MemberState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// Says so if the loss of one more member would end the quorum.
pub fn lack_of_spare(etcd: &Status) -> Option<&'static str> {
    let has_spare = etcd.count(MemberState::Voter) >= etcd.count(MemberState::Unreachable) + 3;
    (!etcd.members.is_empty() && !has_spare).then_some("cannot lose a server now; that takes three that answer")
}
