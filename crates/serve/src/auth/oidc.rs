//! Users of OpenID Connect providers, by Kubernetes' AuthenticationConfiguration or its `--oidc-*` flags.
//!
//! Guarantees: only configured providers are ever called, and each at most once in `FETCH_PAUSE`, whatever tokens
//! arrive. A provider that is down keeps no server from starting, and its known keys stay valid.
//! Upstream: k8s.io/apiserver/plugin/pkg/authenticator/token/oidc.

mod claims;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use arc_swap::{ArcSwap, ArcSwapOption};
use http::request::Parts;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{DecodingKey, Validation};
use stead_api::{Status, User};
use stead_io::task;
use stead_io::tls_client::{Trust, client_config};
use stead_json::Value;
use tokio::runtime::Handle;

use crate::Server;
use crate::config::Config;
use crate::config::oidc::{Authenticator, Configuration, Issuer, signatures};

const FETCH_PAUSE: Duration = Duration::from_secs(2);
const FETCH_WAIT: Duration = Duration::from_secs(10);
/// For the file, and for keys that a provider has withdrawn.
const RELOAD_EVERY: Duration = Duration::from_secs(60);
const DOCUMENT_BYTES_MAX: u64 = 1 << 20;
/// How far the provider's clock may be ahead.
const NOT_BEFORE_LEEWAY_SECONDS: u64 = 60;

pub struct Oidc {
    configuration: ArcSwap<Configuration>,
    providers: Mutex<BTreeMap<String, Arc<Provider>>>,
    reload_error: ArcSwapOption<String>,
}

#[derive(Default)]
struct Provider {
    keys: ArcSwap<Vec<Jwk>>,
    fetched_at: tokio::sync::Mutex<Option<Instant>>,
    error: ArcSwapOption<String>,
}

pub fn start(server: &Arc<Server>, config: &Config, runtime: &Handle) -> Result<()> {
    let Some(configuration) = Configuration::load(config)? else { return Ok(()) };
    signatures::install();
    let oidc = Arc::new(Oidc {
        configuration: ArcSwap::from_pointee(configuration),
        providers: Mutex::default(),
        reload_error: ArcSwapOption::empty(),
    });
    let _ = server.oidc.set(Arc::clone(&oidc));
    let config = config.clone();
    task::spawn_on(runtime, async move {
        loop {
            for one in &oidc.configuration.load_full().jwt {
                oidc.provider(one).refresh(one).await;
            }
            tokio::time::sleep(RELOAD_EVERY).await;
            let reloaded =
                Configuration::load(&config).map(|next| next.map(|next| oidc.configuration.store(Arc::new(next))));
            oidc.reload_error.store(
                reloaded.err().map(|error| Arc::new(format!("{error:#}; the last good configuration is in force"))),
            );
        }
    });
    Ok(())
}

impl Configuration {
    /// The authenticator that a token claims to be for, and the id of its key.
    fn find(&self, token: &str) -> Option<(&Authenticator, jsonwebtoken::Header)> {
        let unverified = jsonwebtoken::dangerous::insecure_decode::<Value>(token).ok()?;
        let issuer = unverified.claims["iss"].as_str()?;
        Some((self.jwt.iter().find(|one| names_of_issuer(&one.issuer.url).contains(&issuer))?, unverified.header))
    }
}

/// The values of the claim `iss` that stand for an issuer. Google alone may leave out the scheme, as in Kubernetes.
fn names_of_issuer(url: &str) -> Vec<&str> {
    if url == "https://accounts.google.com" { vec![url, "accounts.google.com"] } else { vec![url] }
}

impl Oidc {
    fn provider(&self, of: &Authenticator) -> Arc<Provider> {
        Arc::clone(
            self.providers.lock().unwrap_or_else(PoisonError::into_inner).entry(of.issuer.url.clone()).or_default(),
        )
    }

    /// Fetches the key of a request's token, and refuses an anonymous request where the configuration says so.
    pub async fn prepare(&self, has_certificate: bool, parts: &Parts) -> Result<(), Status> {
        match super::bearer(&parts.headers) {
            Some(token) => self.fetch_keys_for(token).await,
            None if has_certificate || self.configuration.load().allows_anonymous(parts.uri.path()) => {}
            None => return Err(Status::unauthorized()),
        }
        Ok(())
    }

    pub async fn fetch_keys_for(&self, token: &str) {
        if let Some((authenticator, header)) = self.configuration.load_full().find(token) {
            let provider = self.provider(authenticator);
            if !provider.keys.load().iter().any(|key| header.kid.is_none() || key.common.key_id == header.kid) {
                provider.refresh(authenticator).await;
            }
        }
    }

    /// `None` for a token of no configured provider.
    pub fn user(&self, token: &str) -> Option<Result<User, String>> {
        let configuration = self.configuration.load();
        let (authenticator, header) = configuration.find(token)?;
        let mut validation = Validation::new(header.alg);
        validation.set_audience(&authenticator.issuer.audiences);
        validation.set_issuer(&names_of_issuer(&authenticator.issuer.url));
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        // The second cancels the leeway for the expiry.
        (validation.leeway, validation.reject_tokens_expiring_in_less_than, validation.validate_nbf) =
            (NOT_BEFORE_LEEWAY_SECONDS, NOT_BEFORE_LEEWAY_SECONDS, true);
        let keys = self.provider(authenticator).keys.load_full();
        let keys = keys.iter().filter(|key| {
            configuration.algorithms.contains(&header.alg) && (header.kid.is_none() || key.common.key_id == header.kid)
        });
        let user = match keys
            .map(|key| jsonwebtoken::decode::<Value>(token, &DecodingKey::from_jwk(key)?, &validation))
            .reduce(Result::or)
        {
            Some(Ok(verified)) => authenticator.user(&verified.claims),
            Some(Err(error)) => Err(anyhow!("verify token: {error}")),
            None => Err(anyhow!("verify token: no key has its id and an allowed algorithm")),
        };
        Some(user.map_err(|error| format!("oidc: {error:#}")).inspect_err(|why| tracing::debug!("{why}")))
    }

    pub fn troubles(&self) -> Vec<String> {
        let configuration = self.configuration.load();
        let errors = configuration
            .jwt
            .iter()
            .filter_map(|one| self.provider(one).error.load_full())
            .chain(self.reload_error.load_full());
        errors.map(|error| error.to_string()).collect()
    }
}

impl Provider {
    async fn refresh(&self, of: &Authenticator) {
        let mut fetched_at = self.fetched_at.lock().await;
        if fetched_at.is_none_or(|at| at.elapsed() >= FETCH_PAUSE) {
            // Also before, because the client may go away meanwhile.
            *fetched_at = Some(Instant::now());
            let outcome = fetch_keys(&of.issuer).await.map(|keys| self.keys.store(Arc::new(keys)));
            self.error
                .store(outcome.err().map(|error| Arc::new(format!("fetch the keys of {}: {error:#}", of.issuer.url))));
            *fetched_at = Some(Instant::now());
        }
    }
}

async fn fetch_keys(issuer: &Issuer) -> Result<Vec<Jwk>> {
    let usual = || format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/'));
    let discovery = fetch(issuer, &issuer.discovery_url.clone().unwrap_or_else(usual)).await?;
    ensure!(
        discovery["issuer"] == *issuer.url,
        "issuer did not match the issuer returned by provider: {}",
        discovery["issuer"]
    );
    let set = fetch(issuer, discovery["jwks_uri"].as_str().unwrap_or_default()).await?;
    let signing = set["keys"].as_array().context("it lists no keys")?.iter().filter(|key| key["use"] != "enc");
    Ok(signing.filter_map(|key| serde_json::from_str(&key.to_string()).ok()).collect())
}

async fn fetch(issuer: &Issuer, url: &str) -> Result<Value> {
    ensure!(url.starts_with("https://"), "{url:?} is no https URL");
    let tls = client_config(&Trust::bundle(issuer.certificate_authority.as_bytes()), None)
        .map_err(|why| anyhow!("unable to load root certificates: {why}"))?;
    let (sender, fetched) = tokio::sync::oneshot::channel();
    let target = url.to_owned();
    // The runtime would wait for a blocking task, so a silent provider would delay the server's exit.
    std::thread::Builder::new().name("oidc".into()).spawn(move || {
        let _ = sender.send(stead_host::fetch_https(&target, tls, FETCH_WAIT, DOCUMENT_BYTES_MAX));
    })?;
    let in_time = tokio::time::timeout(FETCH_WAIT, fetched).await;
    let outcome = in_time.map_err(|_| anyhow!("Get {url:?}: context deadline exceeded"))?;
    let body = outcome??;
    serde_json::from_slice(&body).with_context(|| format!("{url} is not JSON"))
}

#[cfg(test)]
mod tests {
    use super::names_of_issuer;

    #[test]
    fn only_google_may_leave_out_the_scheme() {
        assert!(names_of_issuer("https://accounts.google.com").contains(&"accounts.google.com"));
        assert_eq!(names_of_issuer("https://login.test"), ["https://login.test"]);
    }
}
