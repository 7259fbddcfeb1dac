//! The server: what every connection shares.

mod role;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use stead_api::request::PatchType;
use stead_api::{Request, Resource, Status, User, Verb};
use stead_host::Host;
use stead_io::client::Outbound;
use stead_json::{Value, json};
use stead_pki::Pki;
use stead_pki::front_proxy::FrontProxy;
use stead_pki::token::Signer;
use stead_proxy::redirects::Redirects;
use tokio::sync::{mpsc, oneshot};

pub use self::role::Role;
use crate::audit::Audit;
use crate::auth::certificates::Certificates;
use crate::auth::oidc::Oidc;
use crate::config::Config;
use crate::down::{Admin, Down};
use crate::fairness::Fairness;
use crate::http::streams::Ends;
use crate::metrics::Metrics;
use crate::node::metrics_api::Meter;
use crate::outbound::aggregator::Extensions;
use crate::plane_parts::{cluster, facts};
use crate::plane_thread::PlaneHandle;

/// The version whose API is served.
pub const KUBERNETES_VERSION: &str = "v1.36";

/// What every connection shares.
pub struct Server {
    pub role: Role,
    pub plane: PlaneHandle,
    pub signer: Signer,
    pub anonymous: Arc<User>,
    /// The user of the socket in the data directory.
    pub administrator: Arc<User>,
    pub admin: Admin,
    /// The hosts of this process's nodes, by node name.
    pub hosts: OnceLock<BTreeMap<String, Arc<Host>>>,
    /// What each of them has done, for its metrics.
    pub activities: OnceLock<BTreeMap<String, Arc<crate::node::kubelet_api::Activity>>>,
    pub ends: Ends,
    pub refusals: crate::refusals::Refusals,
    /// `None` without an audit policy.
    pub audit: Option<Arc<Audit>>,
    /// The client for outgoing requests.
    pub outbound: Outbound,
    pub front_proxy: Arc<FrontProxy>,
    pub metrics: Metrics,
    pub fairness: Arc<Fairness>,
    /// The measured resource usage of pods and nodes.
    pub meter: Meter,
    pub(crate) fills: crate::fills::Fills,
    pub(crate) repository_looks: crate::sightings::Looks,
    pub extensions: Extensions,
    pub redirects: Arc<Redirects>,
    pub ingress_metrics: Arc<stead_proxy::ingress::Metrics>,
    pub reserved: Arc<arc_swap::ArcSwap<stead_net::proxy::Reserved>>,
    pub machines: crate::machines::Machines,
    pub site: crate::site::FloatingAddresses,
    pub alerts: crate::alerts::Deliveries,
    /// These are set before a server answers, if it has them.
    pub certificates: OnceLock<Arc<Certificates>>,
    pub oidc: OnceLock<Arc<Oidc>>,
}

/// How long a write of the server itself is repeated while the leader changes.
const PATIENCE: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(100);

impl Server {
    /// Writes at whichever server leads.
    pub(crate) async fn write(&self, verb: Verb, resource: Resource, body: Value) -> Result<(), Status> {
        let (sender, reply) = oneshot::channel();
        self.plane.ask_leader(
            Request::of(Arc::new(User::controller(stead_apiserver::INSTALLER)), verb, resource, body),
            Box::new(move |reply| drop(sender.send(reply))),
        );
        reply
            .await
            .map_err(|_| Status::unavailable("the server is shutting down"))?
            .status()
            .cloned()
            .map_or(Ok(()), Err)
    }

    /// Returns when this server's head shows the annotations.
    pub(crate) async fn annotate_namespace(&self, name: &str, annotations: Value) -> Result<()> {
        let resource =
            Resource { version: "v1".into(), plural: "namespaces".into(), name: name.into(), ..Resource::default() };
        let patch = json!({"metadata": {"annotations": annotations}});
        let begun = Instant::now();
        loop {
            let mut outcome = self.write(Verb::Patch(PatchType::Merge), resource.clone(), patch.clone()).await;
            if outcome.is_ok() {
                outcome = self.role.catch_up().await;
            }
            match outcome {
                Err(status) if status.code > 500 && self.role.servers().is_some() && begun.elapsed() < PATIENCE => {
                    tokio::time::sleep(RETRY).await
                }
                outcome => return outcome.map_err(|status| anyhow!(status.message)),
            }
        }
    }
}

/// The state that connections and agents share, and the channel for `stead down`.
pub(crate) fn new_server(
    role: Role,
    plane: &PlaneHandle,
    pki: &Pki,
    front_proxy: Arc<FrontProxy>,
    url: &str,
    started: Instant,
    audit: Option<Arc<Audit>>,
) -> (Arc<Server>, mpsc::Receiver<Down>) {
    let (down, is_down) = mpsc::channel(1);
    let server = Server {
        role,
        plane: plane.clone(),
        signer: Signer::new(&pki.token_key, plane.head().issuer.clone())
            .unwrap_or_else(|error| panic!("the key was made by Pki::open: {error}")),
        anonymous: Arc::new(User::anonymous()),
        administrator: Arc::new(administrator()),
        admin: Admin {
            started,
            url: url.to_owned(),
            data_dir: OnceLock::new(),
            settings: OnceLock::new(),
            down,
            connections: Arc::default(),
        },
        hosts: OnceLock::new(),
        activities: OnceLock::new(),
        ends: crate::http::streams::Ends::default(),
        refusals: Default::default(),
        audit,
        outbound: stead_io::client::Outbound::default(),
        front_proxy,
        extensions: crate::outbound::aggregator::Extensions::default(),
        metrics: crate::metrics::Metrics::default(),
        fairness: crate::fairness::Fairness::follow(plane),
        fills: crate::fills::Fills::default(),
        repository_looks: Default::default(),
        meter: crate::node::metrics_api::Meter::default(),
        redirects: Arc::default(),
        ingress_metrics: Arc::default(),
        reserved: Arc::default(),
        machines: crate::machines::Machines::default(),
        site: Default::default(),
        alerts: Default::default(),
        certificates: OnceLock::new(),
        oidc: OnceLock::new(),
    };
    (Arc::new(server), is_down)
}

fn administrator() -> User {
    User {
        name: "kubernetes-admin".into(),
        groups: vec!["system:masters".into(), "system:authenticated".into()],
        ..User::default()
    }
}

/// Has the leader update the objects that name the CAs and the API's address.
pub(crate) fn update_facts(server: &Server, config: &Config, pki: &Pki) {
    match server.role.servers() {
        Some(servers) => servers.renewed(),
        None => server.plane.renewed(cluster(config, pki), facts(config, &server.front_proxy)),
    }
}
