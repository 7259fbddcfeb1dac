//! The routes with which `stead backup` and `stead restore` reach the server.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::{Client, Result};

const WORKSPACES: &str = "/-/workspaces/";
const IN_ONE_DIRECTORY: &str = "/-/backup";
const PREPARE: &str = "/backup";

#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// Commands of earlier releases name none. They get the backup in a single directory, which they remove.
    pub workspace: Option<&'a str>,
    /// Otherwise the server only removes the workspace when its command has ended.
    pub prepares_backup: bool,
    pub has_volumes: bool,
}

impl<'a> Request<'a> {
    pub fn parse(path: &'a str, query: Option<&str>) -> Option<Request<'a>> {
        let workspace = match path {
            IN_ONE_DIRECTORY => None,
            _ => Some(path.strip_prefix(WORKSPACES)?.trim_end_matches(PREPARE)),
        };
        Some(Request {
            workspace,
            prepares_backup: path.ends_with(PREPARE),
            has_volumes: query == Some("volumes=true"),
        })
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Prepared {
    pub directory: PathBuf,
    pub objects: usize,
    pub volumes: usize,
    /// Each volume's name in the archive, and where its copy is. An answer without them must not pass for a backup.
    pub staged: Option<Vec<(String, PathBuf)>>,
    pub volume_bytes: u64,
    pub paused_milliseconds: u64,
    pub revision: u64,
}

impl Client<'_> {
    /// Has the server remove the workspace if this command is killed.
    pub fn share_workspace(self, name: &str) -> Result<()> {
        self.post(&format!("{WORKSPACES}{name}")).map(drop)
    }

    pub fn prepare_backup(self, workspace: &str, has_volumes: bool) -> Result<Prepared> {
        self.get_as(&format!("{WORKSPACES}{workspace}{PREPARE}?volumes={has_volumes}"))
    }
}
