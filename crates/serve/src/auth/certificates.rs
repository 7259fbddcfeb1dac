//! Renews the certificates of a running server before they expire. The serving certificate is also renewed when the
//! machine gets another name or address.
//!
//! Guarantees: existing connections continue, new ones get the new certificate. Nothing is written unless a certificate
//! is due. A failed renewal is repeated at the next check and logged once.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use anyhow::Result;
use arc_swap::ArcSwap;
use jiff::Timestamp;
use rustls::ServerConfig;
use stead_io::logging::warn;
use stead_io::task;
use stead_json::Value;
use stead_pki::key_files::KeyState;
use stead_pki::validity::Validity;
use stead_pki::{Pki, own_kubeconfig};

use crate::Server;
use crate::config::Config;

/// How often certificates are checked, which takes microseconds.
const PAUSE: Duration = Duration::from_secs(60);
/// After this many checks, the users' kubeconfigs are checked, too: a home directory may have been unavailable before.
const LOOKS_PER_FOLLOW: u32 = 60;
/// The maximum number of additional addresses in the serving certificate.
const MET_MAX: usize = 64;

/// Called when the kubeconfig in the data directory may have changed. Updates the users' kubeconfigs.
pub type Follow = fn(&Path) -> Result<()>;

pub struct Certificates {
    pub(super) data_dir: PathBuf,
    config: Config,
    pub(crate) pki: Pki,
    /// Held while files are written.
    turn: Mutex<()>,
    serving: ArcSwap<Serving>,
    /// Addresses of this machine that clients have used, besides the default one.
    met: Mutex<BTreeSet<IpAddr>>,
}

/// The TLS configuration of new connections.
struct Serving {
    tls: Arc<ServerConfig>,
    names: Names,
    validity: Validity,
    authorities: Arc<str>,
}

/// The names and addresses at which clients reach the API.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Names {
    names: Vec<String>,
    addresses: BTreeSet<IpAddr>,
}

impl Names {
    fn of(config: &Config, host: &str, own: impl IntoIterator<Item = IpAddr>) -> Names {
        let internal = format!("kubernetes.default.svc.{}", config.domain);
        let names = ["localhost", host, "kubernetes", "kubernetes.default", "kubernetes.default.svc", &internal];
        // Certificates cannot contain other names.
        let mut names: Vec<String> =
            names.into_iter().filter(|name| !name.is_empty() && name.is_ascii()).map(str::to_owned).collect();
        let first_service = config.service_cidr.nth(1).unwrap_or(config.dns_ip);
        let mut addresses: BTreeSet<IpAddr> = [Ipv4Addr::LOCALHOST.into(), first_service.into()].into();
        addresses.extend((0..config.nodes).map(|n| IpAddr::from(config.node_ip(n))));
        addresses.extend(own);
        for name in config.serving_names() {
            match name.parse() {
                Ok(address) => _ = addresses.insert(address),
                Err(_) => names.push(name),
            }
        }
        Names { names, addresses }
    }

    fn of_machine(config: &Config, met: &BTreeSet<IpAddr>) -> Names {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        Names::of(config, host.trim(), stead_io::addresses::host_addresses().into_iter().chain(met.iter().copied()))
    }
}

impl Serving {
    fn new(pki: &Pki, names: Names, now: Timestamp) -> Result<Serving> {
        let texts: Vec<&str> = names.names.iter().map(String::as_str).collect();
        let addresses: Vec<IpAddr> = names.addresses.iter().copied().collect();
        let identity = pki.server(&texts, &addresses, now)?;
        let validity = Validity::of_pem(identity.certificate.as_bytes());
        let validity = validity.ok_or_else(|| anyhow::anyhow!("the new certificate cannot be read"))?;
        Ok(Serving { tls: pki.tls(&identity)?, names, validity, authorities: pki.ca_pem() })
    }
}

impl Certificates {
    /// Creates the serving certificate, and the administrator's kubeconfig if it is no longer valid.
    ///
    /// # Errors
    /// There is no kubeconfig, and none can be written.
    pub fn open(data_dir: &Path, config: &Config, pki: &Pki, url: &str) -> Result<Certificates> {
        let now = Timestamp::now();
        let serving = Serving::new(pki, Names::of_machine(config, &BTreeSet::new()), now)?;
        if let Err(error) = own_kubeconfig::keep(data_dir, pki, url, now) {
            // On a full disk the old kubeconfig is used: it is valid for months.
            if !data_dir.join("kubeconfig").exists() {
                return Err(error);
            }
            warn(format_args!("{error:#}; the kubeconfig of the last start is kept"));
        }
        Ok(Certificates {
            data_dir: data_dir.to_owned(),
            config: config.clone(),
            turn: Mutex::default(),
            pki: pki.clone(),
            serving: ArcSwap::from_pointee(serving),
            met: Mutex::default(),
        })
    }

    /// The TLS configuration for a connection to this local address.
    pub fn tls(&self, local: Option<IpAddr>) -> Arc<ServerConfig> {
        let serving = self.serving.load();
        match local {
            Some(address) if !address.is_loopback() && !serving.names.addresses.contains(&address) => {
                drop(serving);
                self.meet(address);
                Arc::clone(&self.serving.load().tls)
            }
            _ => Arc::clone(&serving.tls),
        }
    }

    pub(crate) fn serving_validity(&self) -> Validity {
        self.serving.load().validity
    }

    /// Adds an address to the serving certificate.
    fn meet(&self, address: IpAddr) {
        let mut met = self.met.lock().unwrap_or_else(|e| e.into_inner());
        met.retain(is_ours);
        if met.len() < MET_MAX {
            met.insert(address);
        }
        drop(met);
        if let Err(error) = self.renew_serving(Timestamp::now()) {
            warn(format_args!("the serving certificate does not name {address}: {error:#}"));
        }
    }

    fn renew_serving(&self, now: Timestamp) -> Result<()> {
        // Locked, so that concurrent connections create the certificate once.
        let met = self.met.lock().unwrap_or_else(|e| e.into_inner());
        let names = Names::of_machine(&self.config, &met);
        let serving = self.serving.load();
        if serving.names != names || serving.authorities != self.pki.ca_pem() || serving.validity.is_due(now) {
            self.serving.store(Arc::new(Serving::new(&self.pki, names, now)?));
        }
        Ok(())
    }

    /// Goes on with these key files, if they are newer than the own ones.
    pub(crate) fn adopt(&self, server: &Server, files: &Value) -> Result<()> {
        let turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        if KeyState::of(files)?.epoch > self.pki.state().epoch {
            stead_pki::key_files::write(&self.data_dir.join("pki"), files)?;
            self.pki.reload(Timestamp::now())?;
            self.renew_serving(Timestamp::now())?;
            crate::server::update_facts(server, &self.config, &self.pki);
        }
        drop(turn);
        self.look(server, Timestamp::now()).map(drop)
    }

    /// Renews certificates that are due. Returns whether the administrator's kubeconfig has changed.
    fn look(&self, server: &Server, now: Timestamp) -> Result<bool> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        // If one renewal fails, the others still happen.
        let renewed = [self.pki.renew(now), server.front_proxy.renew(now)];
        if renewed.iter().any(|renewed| matches!(renewed, Ok(true))) {
            crate::server::update_facts(server, &self.config, &self.pki);
        }
        let serving = self.renew_serving(now);
        let is_new = own_kubeconfig::keep(&self.data_dir, &self.pki, &crate::site::api_url(server, &self.config), now)?;
        renewed.into_iter().collect::<Result<Vec<bool>>>()?;
        serving.map(|()| is_new)
    }
}

/// Whether this machine still has an address: only then can a socket be bound to it. This sends nothing.
fn is_ours(address: &IpAddr) -> bool {
    UdpSocket::bind((*address, 0)).is_ok()
}

/// Checks the certificates regularly as long as the server lives.
pub async fn keep(certificates: Arc<Certificates>, server: Weak<Server>, follow: Follow) {
    let (mut said, mut looks) = (String::new(), 0u32);
    let mut keys = certificates.pki.clients.subscribe();
    while let Some(server) = server.upgrade() {
        let site_changed = crate::site::until_changed(&server.plane);
        let own = Arc::clone(&certificates);
        let follows = looks.is_multiple_of(LOOKS_PER_FOLLOW) || !said.is_empty();
        let look = task::spawn_blocking(move || {
            let is_new = own.look(&server, Timestamp::now())?;
            if is_new || follows { follow(&own.data_dir) } else { Ok(()) }
        });
        let trouble = look.await.ok().and_then(Result::err).map(|error| format!("{error:#}")).unwrap_or_default();
        if !trouble.is_empty() && trouble != said {
            warn(format_args!("certificates: {trouble}; it is tried again every minute"));
        }
        said = trouble;
        looks = looks.wrapping_add(1);
        tokio::select! {
            () = tokio::time::sleep(PAUSE) => {}
            () = site_changed => {}
            _ = keys.changed() => looks = 0,
        }
    }
}

#[cfg(test)]
mod tests;
