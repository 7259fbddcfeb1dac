//! Only root and the owner of the data directory may use a cluster's socket.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Error, Result, anyhow, bail};

use crate::RUN;

/// Fails if this user may not open the cluster's socket; without this check the cluster would seem to be down.
///
/// # Errors
/// Who owns the cluster, and what to do.
pub fn check(data_dir: &Path) -> Result<()> {
    match fs::read_dir(data_dir.join(RUN)) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
        _ => return Ok(()),
    }
    let place = data_dir.display();
    match fs::metadata(data_dir).map(|metadata| metadata.uid()) {
        Ok(uid) if uid != 0 => {
            bail!("the cluster in {place} belongs to user {uid}: run this as that user or with sudo")
        }
        _ => bail!("the cluster in {place} belongs to root: run this with sudo"),
    }
}

/// Whether commands have to go through the API.
pub fn is_foreign(data_dir: &Path) -> bool {
    check(data_dir).is_err()
}

/// The same for a command that needs only the API: a context of the cluster will do.
pub fn check_api(data_dir: &Path) -> Result<()> {
    check(data_dir).or_else(|refusal| {
        let place = crate::profile::place(data_dir);
        crate::kubeconfig::access::find(None, data_dir)
            .map(drop)
            .map_err(|_| anyhow!("{refusal}, or get its context once: sudo stead update-context{place}"))
    })
}

/// Adds the advice to use sudo to an error about permissions.
pub fn advise(error: Error) -> Error {
    let is_refused = |cause: &(dyn std::error::Error + 'static)| {
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::PermissionDenied)
    };
    match !rustix::process::geteuid().is_root() && error.chain().any(is_refused) {
        true => anyhow!("{error:#}; run this with sudo"),
        false => error,
    }
}
