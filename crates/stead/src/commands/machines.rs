//! `stead token create`, `stead join`, `stead reconnect`, `stead leave` and `stead migrate`.

pub mod servers;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use stead_cli::flags::{Cluster, Join, Migrate, Token, Up};
use stead_client::{Client, profile};
use stead_host::holdings;
use stead_json::json;
use stead_serve::config::Config;
use stead_serve::joined;
use stead_serve::joined::Invitation;
use stead_serve::servers::migrate;

use super::lifecycle;
use crate::terminal::{confirm, progress};
use crate::{complain, tell};

pub fn token(Token::Create { cluster, print_join_command, server, ttl }: &Token) -> Result<()> {
    ensure!(!server || stead_etcd::own::is_in(&cluster.data_dir), "servers can join only after `stead up --ha`");
    let groups = Vec::from_iter(
        ["system:bootstrappers:kubeadm:default-node-token"]
            .into_iter()
            .chain(server.then_some(stead_serve::machines::welcome::SERVERS_GROUP)),
    );
    let (dir, (id, secret)) = (&cluster.data_dir, joined::new_token()?);
    let data = json!({"token-id": id, "token-secret": secret, "expiration": stead_api::time::rfc3339(jiff::Timestamp::now().checked_add(*ttl)?),
        "usage-bootstrap-authentication": "true", "usage-bootstrap-signing": "true", "auth-extra-groups": groups.join(",")});
    let object = json!({"apiVersion": "v1", "kind": "Secret", "type": "bootstrap.kubernetes.io/token", "metadata": {"name": format!("bootstrap-token-{id}")}, "stringData": data});
    crate::rootless::refuse("joining other machines", dir)?;
    Client::new(dir).create("/api/v1/namespaces/kube-system/secrets", &object)?;
    if !print_join_command {
        tell!("{id}.{secret}");
        return Ok(());
    }
    let config = Config::read(dir)?.context("the cluster has no configuration")?;
    let hash = stead_pki::authority::hash(&std::fs::read_to_string(dir.join("pki/ca.crt"))?)
        .context("read the cluster's CA")?;
    anyhow::ensure!(
        config.bind_address().is_unspecified(),
        "no machine can join while the API is on loopback; start with --bind-address 0.0.0.0"
    );
    let address = Some(*stead_serve::servers::member::endpoint(&config).ip()).filter(|own| !own.is_loopback());
    if address.is_none() && config.is_machine() {
        complain!("stead: {}", stead_serve::machines::welcome::NO_ADDRESS);
    } else if address.is_none() {
        complain!("stead: this machine has no default route; replace HOST with its address");
    }
    tell!(
        "stead join {}{}:{} --token {id}.{secret} --ca-hash {hash}",
        if *server { "--server " } else { "" },
        address.map_or("HOST".into(), |address| address.to_string()),
        config.api_port
    );
    Ok(())
}

/// `HOST:PORT` of a server as people type it.
fn host_and_port(text: &str) -> String {
    let server = text.trim().trim_start_matches("https://").trim_end_matches('/');
    if server.contains(':') { server.into() } else { format!("{server}:6443") }
}

pub fn join(asked: &Join) -> Result<()> {
    let (dir, server, mut flags) =
        (std::path::absolute(&asked.cluster.data_dir)?, host_and_port(&asked.server), asked.flags.clone());
    lifecycle::data_disk::require(&dir)?;
    let is_returning = lifecycle::has_cluster(&dir);
    let name = flags.replace("--node-name", None).or(joined::returning::earlier_name(&dir)?);
    let name = name.unwrap_or_else(stead_serve::process::host_name).trim().to_lowercase();
    // The Service `kubernetes` and the site's address need one port on all servers.
    let usual_port = server
        .rsplit(':')
        .next()
        .filter(|_| asked.as_server)
        .map_or(stead_node::config::KUBELET_PORT.to_string(), str::to_owned);
    flags.set_default("--api-port", &usual_port);
    let options = stead_serve::Options { data_dir: dir.clone(), ..crate::server::options(&flags.words())? };
    let invitation = Invitation {
        server,
        token: asked.token.trim().into(),
        authority_hash: format!("sha256:{}", asked.ca_hash.trim().trim_start_matches("sha256:")),
        name,
        port: options.api_port.unwrap_or_default(),
        wants_tunnel: asked.tunnel,
        local: options.local.clone(),
    };
    let up = Up {
        cluster: asked.cluster.clone(),
        kubeconfig: None,
        server: flags,
        minikube: Default::default(),
        contents: Default::default(),
        foreground: false,
    };
    if asked.as_server {
        progress::during("joining", |_| stead_serve::joined::as_server::join(&dir, &invitation))?;
        lifecycle::up(&up)?;
        servers::wait_for_vote(&dir)?;
    } else {
        joined::check_flags(&options)?;
        progress::during("joining", |_| joined::join(&dir, &invitation))?;
        lifecycle::up_as_node(&up)?;
    }
    if is_returning {
        tell!(
            "this machine has kept its volumes. If one was restored elsewhere, `stead volume list` on a server shows \
             both copies, and `stead volume adopt DIRECTORY --node {}` goes back to this one",
            invitation.name
        );
        for note in stead_serve::recovery::given_up::notes(&dir) {
            tell!("{note}");
        }
    }
    tell!("`stead install-service{}` makes it start at boot", profile::place(&asked.cluster.data_dir));
    Ok(())
}

pub fn reconnect(dir: &Path, server: &str) -> Result<()> {
    let server = host_and_port(server);
    joined::reconnect(dir, &server)?;
    if Client::new(dir).is_up() {
        Client::new(dir).reconnect(&server)?;
    }
    tell!("this machine looks for its cluster at {server} now");
    Ok(())
}

pub fn leave(cluster: &Cluster) -> Result<()> {
    let dir = &cluster.data_dir;
    let config = Config::read(dir)?;
    if stead_etcd::own::is_in(dir)
        && Client::new(dir).is_up()
        && progress::during("leaving", |_| lifecycle::leave_servers(dir))?
    {
        tell!(
            "this server has left; it keeps its volumes for another `stead join --server`, and `stead delete` removes them"
        );
        name_what_stays(dir);
        return Ok(());
    }
    if let Some(server) = config.as_ref().filter(|config| config.etcd.is_some()) {
        anyhow::bail!(
            "this machine is a server: `kubectl delete node {}` takes it out of the cluster",
            server.node_name(0)
        );
    }
    let joined = config
        .and_then(|config| config.joined)
        .with_context(|| format!("{} has not joined a cluster", dir.display()))?;
    progress::during("stopping", |_| lifecycle::stop(dir, None))?;
    joined::leave(dir, &joined)?;
    tell!(
        "node {} has left; it keeps its volumes for another `stead join`, and `stead delete` removes them",
        joined.name
    );
    name_what_stays(dir);
    Ok(())
}

fn name_what_stays(dir: &std::path::Path) {
    let losses = stead_host::xfs_disk::while_mounted(dir, || holdings::losses(dir, &[], |_| None));
    confirm::warn_of("This data exists only on this machine:", &losses);
}

pub fn migrate(asked: &Migrate) -> Result<()> {
    let dir = &std::path::absolute(&asked.cluster.data_dir)?;
    let place = profile::place(dir);
    if asked.from_etcd {
        let objects = progress::during("migrating", |_| migrate::from_etcd(dir))?;
        tell!("{objects} objects are in {}; `stead up{place}` starts the cluster without etcd", dir.display());
        return Ok(());
    }
    let etcd = crate::server::options(&asked.etcd.0.words())?.etcd;
    let objects = progress::during("migrating", |_| migrate::to_etcd(dir, &etcd))?;
    tell!("{objects} objects are in etcd; `stead up{place}` starts this server on it");
    tell!("the old store is in {}, which you can delete", dir.join(migrate::OLD_STORE).display());
    Ok(())
}
