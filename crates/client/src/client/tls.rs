//! A connection to the API as the user of the caller's kubeconfig.

use std::net::TcpStream;
use std::path::Path;

use anyhow::{Context, Error, Result};
use rustls::{ClientConnection, StreamOwned};

use super::Connection;
use crate::kubeconfig::access;

/// Also returns the header with the user's token, if they have one.
pub(super) fn connect(data_dir: &Path) -> Result<(Box<dyn Connection>, String)> {
    let access = access::find(None, data_dir)?;
    let place = access.server.trim_start_matches("https://").trim_end_matches('/');
    let (host, port) = place.rsplit_once(':').unwrap_or((place, "443"));
    let config =
        stead_io::tls_client::client_config(&access.trust(), access.identity().as_ref()).map_err(Error::msg)?;
    let session = ClientConnection::new(config.into(), access.server_name.unwrap_or(host.into()).try_into()?)?;
    let socket = TcpStream::connect(format!("{host}:{port}")).with_context(|| super::not_running(data_dir))?;
    socket.set_nodelay(true)?;
    let header = access.token.map(|token| format!("Authorization: Bearer {}\r\n", token.replace(char::is_control, "")));
    Ok((Box::new(StreamOwned::new(session, socket)), header.unwrap_or_default()))
}
