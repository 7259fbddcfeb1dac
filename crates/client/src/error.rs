//! Why a call has failed.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use stead_api::Status;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no cluster runs on {}; start it with `stead up`", data_dir.display())]
    NotRunning {
        data_dir: PathBuf,
        /// `None` if the socket is only missing or closed, which tells a user nothing more.
        source: Option<io::Error>,
    },
    /// The caller may not open the socket, and has no kubeconfig that will do.
    #[error(transparent)]
    NoRights(anyhow::Error),
    /// The server has answered with a code other than 2xx. Most of Stead's own routes give no reason.
    #[error(transparent)]
    Refused(Status),
    /// The server may or may not have carried out the request.
    #[error(transparent)]
    Transport(#[from] io::Error),
    #[error("no answer within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error(transparent)]
    Undecodable(#[from] serde_json::Error),
}

impl Error {
    pub(crate) fn refusal(code: u16, body: &[u8]) -> Error {
        #[derive(Default, Deserialize)]
        struct Refusal {
            reason: Option<String>,
            message: Option<String>,
        }
        let Refusal { reason, message } = serde_json::from_slice(body).unwrap_or_default();
        Error::Refused(Status::new(code, reason.unwrap_or_default(), message.unwrap_or("the server refused".into())))
    }

    /// The status code of a refusal.
    pub fn code(&self) -> Option<u16> {
        match self {
            Error::Refused(status) => Some(status.code),
            _ => None,
        }
    }
}
