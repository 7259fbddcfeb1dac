//! What a control plane is made of besides its store, and how a single server opens one.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::{Result, bail, ensure};
use stead_apiserver::{Bootstrap, Cluster};
use stead_io::clock;
use stead_pki::front_proxy::FrontProxy;
use stead_pki::{Pki, token};
use stead_plane::Plane;
use stead_store_disk::disk::{Disk, Restored};
use stead_store_disk::encryption::Encryption;
use stead_store_disk::{exported, restore};

use crate::config::Config;
use crate::plane_thread::effects::Keys;
use crate::plane_thread::{self, PlaneHandle};
use crate::store::journal::Journal;

/// What a control plane needs of the data directory besides the store.
#[derive(Clone)]
pub(crate) struct PlaneParts {
    pub dir: PathBuf,
    pub keys: Keys,
    pub front_proxy: Arc<FrontProxy>,
    pub encryption: Option<Arc<Encryption>>,
}

impl PlaneParts {
    pub fn open(dir: &Path, config: &Config) -> Result<PlaneParts> {
        let pki = Pki::open(&dir.join("pki"))?;
        let signer = Arc::new(token::Signer::new(&pki.token_key, cluster(config, &pki).issuer())?);
        Ok(PlaneParts {
            dir: dir.into(),
            keys: Keys { pki, signer },
            front_proxy: Arc::new(FrontProxy::open(&dir.join("pki"))?),
            encryption: config.encryption()?,
        })
    }
}

/// Opens the store and creates the control plane with its initial objects.
pub(crate) fn open_plane(config: &Config, parts: &PlaneParts) -> Result<(PlaneHandle, JoinHandle<()>)> {
    let PlaneParts { dir, keys, front_proxy, encryption } = parts.clone();
    stead_backup_format::reset::check_no_reset(&dir)?;
    let store = dir.join("store");
    if !store.exists() && dir.join("store.redb").exists() {
        bail!("{} was written by an older Stead: start it with that one, or `stead delete` it", dir.display());
    }
    exported::import(&dir, encryption.as_ref())?;
    let (mut disk, Restored { revision, records }) = Disk::open(&store, encryption)?;
    let cluster = cluster(config, &keys.pki);
    let registry = Plane::kinds_of(revision, &records)?;
    let snapshot = restore::snapshot(revision, records, &registry)?;
    let mut restored =
        Plane::of_snapshot(config.controllers()?.leak(), stead_io::random::number()?, cluster, registry, snapshot);
    let first = restored.bootstrap(clock::now(), &facts(config, &front_proxy));
    if let Err(error) = Journal::commit(&mut disk, &first) {
        // On a full disk the server has to start, so that something can be deleted.
        ensure!(disk.reopen().is_ok() && disk.make_room(&first, &error), error);
        Journal::commit(&mut disk, &first)?;
    }
    Ok(plane_thread::start(plane_thread::Start {
        plane: restored,
        first,
        journal: Box::new(disk),
        keys,
        runs_pods: config.nodes > 0,
    })?)
}

/// The facts that the control plane's decisions depend on.
pub(crate) fn cluster(config: &Config, pki: &Pki) -> Cluster {
    Cluster {
        service_cidr: config.service_cidr,
        pod_cidr: config.pod_cidr,
        service_cidr_v6: config.ipv6.map(|ranges| ranges.services),
        balancer_cidrs: match config.nodes {
            // Nothing would answer there.
            0 => Vec::new(),
            _ => config.balancer_cidrs.clone(),
        },
        node_ports: 30000..=32767,
        has_service_accounts: config.controllers().is_ok_and(|all| {
            all.iter().any(|one| one.name == stead_control::controllers::cluster::namespace::CONTROLLER.name)
        }),
        sandbox: config.sandbox.as_ref().map(|sandbox| sandbox.data_dir.clone()),
        domain: config.domain.clone(),
        ca_pem: pki.ca_pem().to_string(),
    }
}

/// The facts in the initial objects.
pub(crate) fn facts(config: &Config, front_proxy: &FrontProxy) -> Bootstrap {
    Bootstrap {
        api_address: api_address(config),
        more_api_addresses: Vec::new(),
        listen_addresses: Vec::from_iter(config.public_listen_address()),
        api_port: config.api_port,
        dns_ip: config.dns_ip,
        front_proxy_ca: front_proxy.ca_pem().to_string(),
        tells_usage: config.nodes > 0,
    }
}

/// The address of the API for pods: that of the first node, or loopback without nodes.
fn api_address(config: &Config) -> Ipv4Addr {
    if config.nodes == 0 { Ipv4Addr::LOCALHOST } else { config.node_ip(0) }
}
