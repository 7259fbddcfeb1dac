//! `stead join` and `stead leave`, up to the start and after the end of the process.
//!
//! Guarantees: the token is sent only to a server that has the CA with the given hash. A join that fails leaves no Node
//! behind.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use stead_api::Verb;
use stead_io::random;
use stead_io::tls_client::Trust;
use stead_json::Value;

use super::{identity, returning};
use crate::config::local::LocalFlags;
use crate::config::{Config, Joined, Options};
use crate::link::Link;
use crate::peers::PREFIX;
use crate::peers::routes::LEAVE;
use crate::preflight;

pub struct Invitation {
    pub server: String,
    pub token: String,
    pub authority_hash: String,
    pub name: String,
    pub port: u16,
    pub wants_tunnel: bool,
    /// The flags that the machine keeps.
    pub local: LocalFlags,
}

/// The id and the secret of a bootstrap token.
pub fn new_token() -> Result<(String, String)> {
    let text = |length| {
        (0..length)
            .map(|_| Ok(char::from_digit((random::number()? % 36) as u32, 36).unwrap_or('0')))
            .collect::<Result<String>>()
    };
    Ok((text(6)?, text(16)?))
}

/// Makes `dir` the data directory of a node. One that was in the cluster before keeps its volumes and images.
pub fn join(dir: &Path, invitation: &Invitation) -> Result<()> {
    let server = &invitation.server;
    let (_lock, kept) = prepare_directory(dir, invitation)?;
    crate::process::new_runtime()?.block_on(async {
        let (mut link, authority) = sign_in(invitation).await?;
        // This tells a bad token from a refusal of the node's name.
        link.call(Verb::Get, "/version", &Value::Null)
            .await
            .context("sign in with the token, which may have expired (`stead token create` makes another)")?;
        let pem = identity::request(&link).await?;
        link.token = None;
        link.use_identity(&pem);
        let given = Config::of_json(
            &link.call(Verb::Create, &crate::machines::admission::join_path(&invitation.local), &Value::Null).await?,
        );
        let Some((joined, given)) = given.and_then(|given| Some((given.joined.clone()?, given))) else {
            bail!("the server's answer is not understood")
        };
        let joined = Joined { server: server.clone(), authority, wants_tunnel: invitation.wants_tunnel, ..joined };
        let id = kept.as_ref().map_or(format!("{:06x}", random::number()? & 0xff_ffff), |kept| kept.id.clone());
        let config = Config {
            id,
            api_port: invitation.port,
            joined: Some(joined.clone()),
            local: invitation.local.clone(),
            ..given
        };
        let was_on_etcd = kept.as_ref().is_some_and(|kept| kept.etcd.is_some());
        let saved = check_ranges(&config)
            .and_then(|()| returning::note(dir, kept.as_ref(), &invitation.name))
            .and_then(|()| crate::link::identity_file::save(dir, &pem))
            .and_then(|()| if was_on_etcd { forget_keys(dir) } else { Ok(()) })
            .and_then(|()| config.save(dir));
        if saved.is_err() {
            delete_node(&link, &joined).await?;
        }
        saved
    })
}

/// A machine that was a server must not keep the keys of the cluster.
pub(super) fn forget_keys(dir: &Path) -> Result<()> {
    stead_etcd::own::forget(dir)?;
    crate::alerts::forget(dir)?;
    if dir.join("pki").exists() {
        stead_io::tree::remove(dir.join("pki"))?;
    }
    if dir.join("kubeconfig").exists() {
        std::fs::remove_file(dir.join("kubeconfig"))?;
    }
    Ok(())
}

/// The CA from the ConfigMap `cluster-info`, which anybody may read. Nothing else of that answer is believed.
async fn discover(invitation: &Invitation) -> Result<String> {
    let link = Link::new(&invitation.server, "", Trust::Anyone);
    let info = link.call(Verb::Get, "/api/v1/namespaces/kube-public/configmaps/cluster-info", &Value::Null).await?;
    let config = stead_io::settings::parse(info["data"]["kubeconfig"].as_str().unwrap_or_default())?;
    let bundle =
        BASE64.decode(config["clusters"][0]["cluster"]["certificate-authority-data"].as_str().unwrap_or_default())?;
    let certificates = x509_parser::pem::Pem::iter_from_buffer(&bundle).map_while(Result::ok);
    let mut certificates = certificates.map(|one| {
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64.encode(one.contents))
    });
    let pinned = certificates.find(|pem| {
        stead_pki::authority::hash(pem).is_some_and(|hash| hash.eq_ignore_ascii_case(&invitation.authority_hash))
    });
    pinned.context("its CA does not match --ca-hash: it is another cluster, or somebody is in between")
}

fn check_ranges(config: &Config) -> Result<()> {
    for known in stead_host::network::uses()? {
        if let (Some(link), Some((_, range))) = (&known.link, config.is_hit(&known)) {
            bail!("the cluster's range {range} is in use on this machine, by interface {link}");
        }
    }
    Ok(())
}

async fn delete_node(link: &Link, joined: &Joined) -> Result<()> {
    link.call(Verb::Create, &format!("{PREFIX}{LEAVE}/{}", joined.uid), &Value::Null).await.map(drop)
}

/// Deletes the Node of a machine whose pods have been stopped.
pub fn leave(dir: &Path, joined: &Joined) -> Result<()> {
    let deleted = crate::process::new_runtime()?.block_on(delete_node(&Link::open(dir, joined)?, joined));
    deleted.with_context(|| {
        format!("the pods are stopped, but the server was not told; run `kubectl delete node {}` there", joined.name)
    })
}

/// Checks that a machine can join with this data directory. Returns its lock, and what it was before.
pub(crate) fn prepare_directory(dir: &Path, invitation: &Invitation) -> Result<(std::fs::File, Option<Config>)> {
    let name = &invitation.name;
    Config::under_flags(None, &Options { local: invitation.local.clone(), ..Options::default() }, &[], "")?;
    crate::config::check_name(name)?;
    preflight::preflight(&Options { data_dir: dir.into(), ..Options::default() }, true)?;
    let (lock, kept) = (crate::process::take_lock(dir)?, Config::read(dir)?);
    if let Some(kept) = &kept {
        returning::check(dir, kept, invitation)?;
        ensure!(
            !crate::config::has_remains(kept),
            "containers of this node still run: `stead down{}` ends them and keeps their volumes",
            stead_client::profile::place(dir)
        );
    }
    stead_io::files::make_dirs(&dir.join("run"), 0o700)?;
    stead_host::check_overlay(&dir.join("run"))?;
    crate::process::bind_api(std::net::Ipv4Addr::UNSPECIFIED, invitation.port)?;
    Ok((lock, kept))
}

/// A client that has the token, and the cluster's CA.
pub(crate) async fn sign_in(invitation: &Invitation) -> Result<(Link, String)> {
    let authority = discover(invitation).await.with_context(|| format!("connect to {}", invitation.server))?;
    let mut link = Link::new(&invitation.server, &invitation.name, Trust::Bundle(authority.as_bytes().into()));
    link.token = Some(format!("Bearer {}", invitation.token).parse()?);
    Ok((link, authority))
}

pub(super) fn change(dir: &Path, edit: impl FnOnce(&mut Joined)) -> Result<()> {
    let mut config = Config::read(dir)?.context("cluster.json is missing")?;
    config.joined.as_mut().map(edit);
    config.save(dir)
}

/// `stead reconnect`: keeps another address of the server, once this machine's cluster has answered there.
pub fn reconnect(dir: &Path, server: &str) -> Result<()> {
    let Some(joined) = Config::read(dir)?.and_then(|config| config.joined) else {
        return crate::config::open_own_etcd(dir)
            .context("this machine stores no address of a server")?
            .add_peer(server);
    };
    let link = Link::open(dir, &Joined { server: server.into(), ..joined })?;
    crate::process::new_runtime()?
        .block_on(link.call(Verb::Get, "/version", &Value::Null))
        .with_context(|| format!("find this cluster at {server}"))?;
    change(dir, |joined| joined.server = server.into())
}
