//! What a server, or the process of a node, tells about itself.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_io::etcd_status;
use stead_json::{Value, json};

use super::problems::Problem;
use crate::settings::Settings;
use crate::{Client, Error, Result};

pub const PATH: &str = "/-/status";
/// The query that adds the problems, which the commands that only poll do without.
pub const WITH_PROBLEMS: &str = "problems";

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The URL of the API.
    pub server: String,
    pub uptime: String,
    pub pid: u32,
    pub memory_megabytes: u64,
    pub runs_drills: bool,
    pub restores_in_place: bool,
    /// For each node of this machine, a second before which none of its running containers has started.
    pub containers_since: BTreeMap<String, i64>,
    pub backups: Vec<Schedule>,
    pub retained_backups: Vec<RetainedBackup>,
    /// How many containers are paused, by namespace.
    pub paused: BTreeMap<String, usize>,
    pub machines: Vec<Machine>,
    /// Only on a machine that has joined as a node.
    pub node: Option<String>,
    /// Those that run. Only in a cluster on etcd.
    pub servers: Option<Vec<RunningServer>>,
    /// Only on a server with a member of its own.
    pub etcd: Option<etcd_status::Status>,
    pub addresses: Vec<String>,
    /// Pairs of a subject and a sentence.
    pub notes: Vec<(String, String)>,
    pub uptime_seconds: u64,
    pub settings: Option<Settings>,
    /// Whether systemd started it.
    #[serde(rename = "service")]
    pub is_service: bool,
    /// Why it cannot write.
    pub trouble: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problems: Option<Vec<Problem>>,
    /// Where alerts go. It comes with the problems, and is null if they go nowhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alerts: Option<Option<String>>,
    /// Whether the answer was a [`Waiting`].
    #[serde(rename = "waiting", skip_serializing)]
    pub is_waiting: bool,
}

/// The part of [`Status`] that a server knows while its start waits for a quorum.
#[derive(Serialize)]
pub struct Waiting {
    #[serde(rename = "waiting")]
    pub is_waiting: bool,
    pub trouble: String,
    pub pid: u32,
    #[serde(rename = "service")]
    pub is_service: bool,
}

/// Another machine.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    pub name: String,
    pub address: String,
    /// How its pods are reached, or why they are not.
    pub route: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunningServer {
    pub name: String,
    pub address: String,
    #[serde(rename = "leader")]
    pub is_leader: bool,
}

/// How repeated backups are doing. Those of `stead backup --to` are also stored in this form.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Schedule {
    /// Empty unless it is a SetBackup.
    pub namespace: String,
    pub name: String,
    pub last_success: Option<Timestamp>,
    pub trouble: Option<String>,
    /// Only if the schedule asks for drills, or somebody has requested one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drills: Option<Drills>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Drills {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_check: bool,
    pub last_success: Option<Timestamp>,
    pub trouble: Option<String>,
}

/// A SetBackup that has outlived its namespace.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RetainedBackup {
    pub namespace: String,
    #[serde(deserialize_with = "text_or_null")]
    pub name: String,
    #[serde(deserialize_with = "text_or_null")]
    pub stateful_set: String,
    pub id: String,
}

/// Earlier releases send null for what a damaged record lacks.
fn text_or_null<'de, D: serde::Deserializer<'de>>(from: D) -> std::result::Result<String, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

impl Status {
    /// A field that this release does not understand counts as empty: it must not make a running server seem down.
    pub fn of(document: &Value) -> Status {
        if let Ok(status) = Status::deserialize(document) {
            return status;
        }
        let mut known = json!({});
        for (name, value) in document.as_object().into_iter().flatten() {
            let is_understood = |value: &Value| Status::deserialize(&json!({name.as_str(): value})).is_ok();
            if let Some(value) = [value.clone(), json!({})].into_iter().find(is_understood) {
                known[name.as_str()] = value;
            }
        }
        Status::deserialize(&known).unwrap_or_default()
    }

    /// The value that the server goes by for a flag such as `--nodes`.
    pub fn setting(&self, flag: &str) -> Option<&str> {
        Some(self.settings.as_ref()?.get(flag)?)
    }

    pub fn etcd_members(&self) -> &[etcd_status::Member] {
        self.etcd.as_ref().map_or(&[], |etcd| &etcd.members)
    }

    /// A server that waits for its quorum, or runs an earlier release, only tells its trouble.
    pub fn all_problems(&self) -> Vec<Problem> {
        match &self.problems {
            Some(problems) => problems.clone(),
            None => self.trouble.iter().map(|why| Problem::new("CannotWrite", "this machine", why)).collect(),
        }
    }
}

impl Client<'_> {
    /// Whether a server answers. A connection alone proves nothing: the socket of a server that was just killed still
    /// accepts them.
    pub fn is_up(self) -> bool {
        matches!(self.get(PATH), Ok(_) | Err(Error::Refused(_) | Error::Undecodable(_)))
    }

    pub fn status(self) -> Result<Status> {
        Ok(Status::of(&self.get(PATH)?))
    }

    pub fn status_with_problems(self) -> Result<Status> {
        Ok(Status::of(&self.status_document()?))
    }

    /// The status with its problems as the server wrote it, for output that passes on the fields of any release.
    pub fn status_document(self) -> Result<Value> {
        self.get(&format!("{PATH}?{WITH_PROBLEMS}"))
    }
}
