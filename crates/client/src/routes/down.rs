//! `stead down`.

use std::time::Duration;

use serde::Serialize;

use crate::{Client, Result};

pub const PATH: &str = "/-/down";

/// What becomes of the containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Containers {
    /// They continue to run, and the next server adopts them.
    Keep,
    /// They are stopped in order, each with the grace period of its pod but at most this one.
    Stop { within: Option<Duration> },
}

impl Containers {
    /// `keepContainers=true`, `gracePeriodSeconds=N` or nothing.
    pub fn of_query(query: Option<&str>) -> Option<Containers> {
        match query.unwrap_or_default().split_once('=') {
            None => Some(Containers::Stop { within: None }),
            Some(("keepContainers", "true")) => Some(Containers::Keep),
            Some(("gracePeriodSeconds", seconds)) => {
                Some(Containers::Stop { within: Some(Duration::from_secs(seconds.parse().ok()?)) })
            }
            Some(_) => None,
        }
    }
}

#[derive(Serialize)]
pub struct Stopped {
    pub stopped: bool,
}

impl Client<'_> {
    /// The server answers when everything has stopped, and exits after that.
    pub fn down(self, containers: Containers) -> Result<()> {
        let path = match containers {
            Containers::Keep => format!("{PATH}?keepContainers=true"),
            Containers::Stop { within: None } => PATH.to_owned(),
            Containers::Stop { within: Some(grace) } => format!("{PATH}?gracePeriodSeconds={}", grace.as_secs()),
        };
        self.post(&path).map(drop)
    }
}
