//! Why a task has failed, in a form that callers can act on. Only [`Kind::Damaged`] says anything about backups.

use std::fmt;
use std::io::ErrorKind;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The storage was out of reach, or the cause is unknown. Another attempt may succeed.
    Transient,
    /// The storage or the repository's settings forbid it, or the disk is full.
    Refused,
    /// Another task has held its lock for too long.
    Locked,
    /// The storage says that a file does not exist.
    NotFound,
    Damaged,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failure {
    pub kind: Kind,
    pub message: String,
    #[serde(skip)]
    pub corrupt_data: Option<rustic_core::Id>,
}

impl Kind {
    pub fn error(self, message: impl Into<String>) -> anyhow::Error {
        Failure { kind: self, message: message.into(), corrupt_data: None }.into()
    }

    pub fn of(error: &anyhow::Error) -> Kind {
        if let Some(failure) = error.downcast_ref::<Failure>() {
            return failure.kind;
        }
        match error.downcast_ref::<std::io::Error>().map(std::io::Error::kind) {
            Some(ErrorKind::NotFound) => Kind::NotFound,
            Some(
                ErrorKind::PermissionDenied
                | ErrorKind::ReadOnlyFilesystem
                | ErrorKind::StorageFull
                | ErrorKind::QuotaExceeded,
            ) => Kind::Refused,
            _ => Kind::Transient,
        }
    }
}

impl Failure {
    pub(crate) fn of(error: &anyhow::Error) -> Failure {
        let message = match error.downcast_ref::<Box<rustic_core::RusticError>>() {
            // The library's text takes a page, and asks for reports to its authors.
            Some(own) => {
                let text = own.display_log();
                text.trim_start_matches("Error: ").split(" (kind:").next().unwrap_or_default().replace('\n', " ")
            }
            None => format!("{error:#}"),
        };
        let corrupt_data = error.downcast_ref::<Failure>().and_then(|failure| failure.corrupt_data);
        Failure { kind: Kind::of(error), message, corrupt_data }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// The description of damage, if the outcome shows some. Other failures stay errors.
pub(crate) fn damage<T>(outcome: anyhow::Result<T>) -> anyhow::Result<Option<String>> {
    match outcome {
        Ok(_) => Ok(None),
        Err(error) if Kind::of(&error) == Kind::Damaged => Ok(Some(format!("{error:#}"))),
        Err(error) => Err(error),
    }
}
