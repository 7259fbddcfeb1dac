//! What is left of a cluster, as one machine sees it.

use std::fmt;
use std::net::SocketAddrV4;

use jiff::Timestamp;

#[derive(Clone, Debug, Default)]
pub struct Findings {
    pub here: Here,
    pub machines: Vec<Machine>,
    /// The volumes of claims that are on a machine's disk.
    pub volumes: Vec<Volume>,
    /// The newest snapshot of etcd on this machine.
    pub snapshot: Option<Saved>,
    /// The newest backup of the cluster.
    pub backup: Option<Saved>,
    /// For an empty machine: what each application loses that comes from another backup than that.
    pub applications: Vec<String>,
    /// The known places with backups that could not be read.
    pub unreadable: Vec<String>,
    /// What the choice of backups has passed over or doubts.
    pub remarks: Vec<String>,
    /// Where an earlier recovery from the same backup has put the server.
    pub later_servers: Vec<SocketAddrV4>,
    /// Why only one who has seen the plan may agree to it.
    pub risk: Option<&'static str>,
    /// Another server that takes writes.
    pub working_server: Option<WorkingServer>,
    /// Whether the cluster runs, or ran, its own etcd.
    pub is_ha: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Here {
    #[default]
    Empty,
    /// A machine that has joined as a plain node.
    Node,
    Works,
    Stopped,
    /// The server runs, and takes no writes.
    NoQuorum,
    /// Another server runs the cluster on another timeline.
    Split,
    /// It has what a repair would lose and change.
    DamagedStore(Vec<String>),
    /// The store or the data of etcd is missing or unreadable, for this reason.
    NoObjects(String),
}

#[derive(Clone, Debug)]
pub struct WorkingServer {
    pub address: SocketAddrV4,
    /// Whether it runs its own etcd, and none of its running servers has the name of this one.
    pub can_be_joined: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Machine {
    pub name: String,
    pub address: Option<SocketAddrV4>,
    pub is_server: bool,
    pub is_own: bool,
    pub is_schedulable: bool,
    /// Its named disks.
    pub disks: Vec<String>,
    pub reach: Reach,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    #[default]
    Answers,
    /// The machine refuses the connection, so it is on, and its containers may run.
    Idle,
    Silent,
}

#[derive(Clone, Debug, Default)]
pub struct Volume {
    pub name: String,
    /// The named disk that it needs.
    pub disk: Option<String>,
    /// `NAMESPACE/NAME`.
    pub claim: String,
    pub node: String,
    pub kind: VolumeKind,
    /// Whether its node reports that the directory is gone.
    pub is_missing: bool,
    /// Such a claim only waits for the end of its pod, and would take restored data with it.
    pub is_claim_deleted: bool,
    /// Another node that has a directory of it.
    pub copy_on: Option<String>,
    /// Another node with a later copy, which the controller gives to the claim.
    pub moved_to: Option<String>,
    /// An orphan of its claim, which may have been made anew since the objects were saved.
    pub orphan: Option<Orphan>,
    /// The backup that `stead_planner` has chosen for it.
    pub backup: Option<Saved>,
    /// The intact claims of its pod, which have to go back to that backup too.
    pub along: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Orphan {
    pub node: String,
    pub directory: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum VolumeKind {
    #[default]
    Directory,
    /// Its set replaces it, by this value of `stead.local/lost-volume`.
    Replaced(String),
    Replicated {
        peer: Option<String>,
        is_in_sync: bool,
    },
    Static,
}

/// A backup, or a snapshot of etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// A file, or the URL of a repository.
    pub place: String,
    /// Only a backup in a repository has one.
    pub id: Option<String>,
    pub time: Timestamp,
}

impl fmt::Display for Saved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.id {
            Some(id) => write!(f, "backup {id} in {}", self.place),
            None => f.write_str(&self.place),
        }
    }
}

impl fmt::Display for Here {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Here::Empty => f.write_str("has no cluster"),
            Here::Node => f.write_str("is a node, and no server"),
            Here::Works => f.write_str("is a server, and the cluster takes writes"),
            Here::Stopped => f.write_str("is stopped"),
            Here::NoQuorum => f.write_str("is a server without a quorum"),
            Here::Split => f.write_str("was restored or recovered, but another server runs the cluster without it"),
            Here::DamagedStore(_) => f.write_str("has a damaged store"),
            Here::NoObjects(why) => write!(f, "has lost its copy of the objects: {why}"),
        }
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Reach::Answers => "answers",
            Reach::Idle => "is on, but Stead does not serve",
            Reach::Silent => "does not answer",
        })
    }
}
