//! The port of a machine that has joined. It serves the API server alone, which has authorized the user before.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use rustls::ServerConfig;
use stead_io::clock;
use stead_pki::Pki;
use stead_pki::client_trust::ClientTrust;
use stead_pki::validity::Validity;
use tokio::sync::watch;

use crate::peers::NAME;

pub struct Port {
    pki: Pki,
    callers: watch::Sender<ClientTrust>,
    current: Mutex<(Validity, Arc<ServerConfig>)>,
}

impl Port {
    pub fn open(pki: &Pki, callers: &str) -> Result<Port> {
        Ok(Port {
            pki: pki.clone(),
            callers: watch::Sender::new(ClientTrust::of(callers)),
            current: Mutex::new(issue(pki, callers)?),
        })
    }

    pub fn trust(&self, callers: &ClientTrust) -> Result<()> {
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = issue(&self.pki, &callers.authorities())?;
        self.callers.send_replace(callers.clone());
        Ok(())
    }
}

fn issue(pki: &Pki, callers: &str) -> Result<(Validity, Arc<ServerConfig>)> {
    let identity = pki.server(&[NAME], &[], clock::now())?;
    Ok((
        Validity::of_pem(identity.certificate.as_bytes()).context("read the new certificate")?,
        Pki::tls_for_clients_of(callers, &identity)?,
    ))
}

impl crate::http::listen::Serving for Port {
    fn clients(&self) -> watch::Receiver<ClientTrust> {
        self.callers.subscribe()
    }

    fn tls(&self, _: Option<IpAddr>) -> Arc<ServerConfig> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.0.is_due(clock::now())
            && let Ok(renewed) = issue(&self.pki, &self.callers.borrow().authorities())
        {
            *current = renewed;
        }
        Arc::clone(&current.1)
    }
}
