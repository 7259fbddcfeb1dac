//! Authenticates clients of an Ingress, by password (`auth-type`) or at another server (`auth-url`).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CACHE_CONTROL, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use stead_io::client::Peer;
use stead_io::tls_client::Trust;
use stead_kinds::ingress::config::Config;
use stead_kinds::ingress::options::ExternalAuth;
use stead_kinds::ingress::snippet::HeaderAction;
use stead_kinds::ingress::template::Template;
use stead_net::ingress::Settings;
use tokio::time::Instant;

use super::headers::{are_alike, describes_client, pass, remove_if, replace, strip};
use super::names;
use super::pages::{Early, early, moved, page};
use super::request::ClientRequest;
use super::script::Script;
use super::variables::filled;
use super::worker::Worker;
use crate::Server;

const CACHED_MAX: usize = 4096;
const CACHED_BYTES_MAX: u64 = 16 << 10;
const CACHED_FOR: Duration = Duration::from_secs(300);
/// How long an authentication server may take, and how long its answer may be.
const ANSWER: Duration = Duration::from_secs(60);

const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Removes what only the authentication server may tell the pod, and what makes frameworks serve another path than that
/// server has seen.
pub fn remove_imitations(options: &ExternalAuth, headers: &mut HeaderMap) {
    remove_if(headers, |name| {
        matches!(name, "x-original-url" | "x-original-uri" | "x-original-method" | "x-rewrite-url")
            || options.response_headers.iter().any(|told| are_alike(told, name))
    });
}

/// The status and the headers from an authentication server.
type Verdict = (StatusCode, HeaderMap);

/// One worker's verdicts, by the digest of host, URL and `auth-cache-key`.
#[derive(Default)]
pub struct Cache(RefCell<BTreeMap<Vec<u8>, Cached>>);

struct Cached {
    /// A verdict is for one version of one Ingress.
    settings: Arc<Settings>,
    until: Instant,
    verdict: Verdict,
}

pub async fn admit(
    worker: &Worker,
    config: &Config,
    settings: &Arc<Settings>,
    script: &Script<'_>,
    asked: &mut ClientRequest,
) -> Result<(), Early> {
    let options = &settings.options;
    if options.basic_auth.is_on {
        asked.user = Some(user(worker, settings, asked).await.map_err(|challenge| {
            let mut refusal = early(StatusCode::UNAUTHORIZED);
            replace(refusal.headers_mut(), &[(WWW_AUTHENTICATE, challenge.as_bytes().try_into().ok())]);
            refusal
        })?);
        // The pod is not told the password.
        asked.parts.headers.remove(AUTHORIZATION);
    }
    let options = &options.external_auth;
    let Some(url) = &options.url else { return Ok(()) };
    let broken = || early(StatusCode::INTERNAL_SERVER_ERROR);
    let (status, given) = verdict(worker, config, settings, &filled(url, asked), asked).await.ok_or_else(broken)?;
    asked.outcome.headers = given;
    script.set_after_auth(asked);
    let given = std::mem::take(&mut asked.outcome.headers);
    if status.is_success() {
        remove_imitations(options, &mut asked.parts.headers);
        for name in options.response_headers.iter().filter_map(|name| name.parse().ok()) {
            asked.parts.headers.remove(&name);
            pass(&given, &mut asked.parts.headers, &name);
        }
        asked.outcome.cookies.extend(given.get_all(SET_COOKIE).iter().cloned());
        return Ok(());
    }
    let mut refusal = match (status, &options.signin) {
        (StatusCode::UNAUTHORIZED, Some(signin)) => {
            moved(302, &signin_url(signin, options.signin_parameter.as_deref(), asked))
        }
        (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => page(status),
        _ => return Err(broken()),
    };
    for name in [WWW_AUTHENTICATE, SET_COOKIE] {
        pass(&given, refusal.headers_mut(), &name);
    }
    Err(refusal.into())
}

fn credentials<'a>(asked: &'a ClientRequest, scheme: &str) -> Option<&'a str> {
    Some(asked.header("authorization")?.split_once(' ').filter(|(kind, _)| kind.eq_ignore_ascii_case(scheme))?.1.trim())
}

/// The user and the password that a client claims.
pub fn basic_credentials(asked: &ClientRequest) -> Option<(String, String)> {
    let plain = String::from_utf8(STANDARD.decode(credentials(asked, "basic")?).ok()?).ok()?;
    plain.split_once(':').map(|(user, password)| (user.into(), password.into()))
}

/// The user whose password is right, or the challenge.
async fn user(worker: &Worker, settings: &Settings, asked: &ClientRequest) -> Result<String, String> {
    let realm = settings.options.basic_auth.realm.replace(['"', '\\'], "");
    if settings.options.basic_auth.is_digest {
        return worker.shared.nonces.user(settings, &realm, credentials(asked, "digest").unwrap_or_default(), asked);
    }
    match basic_credentials(asked).and_then(|(user, password)| Some((settings.users.get(&user)?, user, password))) {
        Some((stored, user, password)) if worker.passwords.is_right(stored, &password).await => Ok(user),
        _ => Err(format!("Basic realm=\"{realm}\"")),
    }
}

async fn verdict(
    worker: &Worker,
    config: &Config,
    settings: &Arc<Settings>,
    url: &str,
    asked: &mut ClientRequest,
) -> Option<Verdict> {
    let (options, mut script) = (&settings.options.external_auth, Script::default());
    script.run(&options.snippet, asked);
    if let Err(returned) = script.end_phase(config, asked) {
        return Some((returned.status(), HeaderMap::new()));
    }
    let key = options.cache_key.as_ref().map(|key| {
        format!("{:?}", (asked.route.as_ref().map(|route| route.id), asked.host(), url, filled(key, asked)))
    });
    let key = key.map(|key| ring::digest::digest(&ring::digest::SHA256, key.as_bytes()).as_ref().to_vec());
    if let Some(key) = &key
        && let Some(known) = worker.verdicts.0.borrow().get(key)
        && known.until > Instant::now()
        && Arc::ptr_eq(&known.settings, settings)
    {
        return Some(known.verdict.clone());
    }
    let verdict = ask(worker, settings, &script, url.parse().ok()?, asked).await?;
    if let Some((key, lifetime)) = key.filter(|_| !super::variables::are_cut(asked)).zip(lifetime(options, &verdict)) {
        let mut all = worker.verdicts.0.borrow_mut();
        if all.len() >= CACHED_MAX {
            all.pop_first();
        }
        all.insert(
            key,
            Cached { settings: Arc::clone(settings), until: Instant::now() + lifetime, verdict: verdict.clone() },
        );
    }
    Some(verdict)
}

fn lifetime(options: &ExternalAuth, (status, headers): &Verdict) -> Option<Duration> {
    let forbids = |line: &HeaderValue| {
        line.to_str().map_or(true, |line| {
            ["no-cache", "no-store", "private", "max-age=0"].iter().any(|word| line.contains(word))
        })
    };
    if headers.contains_key(SET_COOKIE)
        || headers.get_all(CACHE_CONTROL).iter().any(forbids)
        || super::record::size(headers) > CACHED_BYTES_MAX
    {
        return None;
    }
    match &options.cache_lifetimes[..] {
        [] => matches!(status.as_u16(), 200 | 202 | 401).then_some(CACHED_FOR),
        all => all.iter().find(|(statuses, _)| statuses.contains(&status.as_u16())).map(|(_, time)| *time),
    }
}

/// The server gets the request's head.
async fn ask(
    worker: &Worker,
    settings: &Settings,
    script: &Script<'_>,
    url: Uri,
    asked: &ClientRequest,
) -> Option<Verdict> {
    let (options, server, origin) = (&settings.options.external_auth, worker.shared.server()?, &asked.origin);
    let mut headers = asked.parts.headers.clone();
    strip(&mut headers);
    // Servers that are written for several proxies take the URL from `X-Forwarded-Host` and `X-Forwarded-Uri`.
    remove_if(&mut headers, |name| {
        describes_client(name) || name.starts_with("x-original-") || matches!(name, "content-length" | "expect")
    });
    let original = format!("{}://{}{}", asked.peer.scheme(), asked.authority(), asked.uri());
    let redirect = options.request_redirect.as_ref().map(|own| filled(own, asked));
    let id = filled(&"$req_id".into(), asked);
    let always = [
        ("host", url.authority()?.as_str()),
        ("x-original-url", &original),
        ("x-original-method", asked.parts.method.as_str()),
        ("x-sent-from", "nginx-ingress-controller"),
        ("x-auth-request-redirect", redirect.as_deref().unwrap_or(asked.uri())),
        ("x-request-id", &id),
    ];
    let with_method = [("x-original-uri", asked.uri()), ("x-scheme", origin.scheme.to_str().ok()?)]
        .into_iter()
        .filter(|_| options.method.is_some());
    for (name, value) in always.into_iter().chain(with_method) {
        replace(&mut headers, &[(HeaderName::from_static(name), Some(value.as_bytes().try_into().ok()?))]);
    }
    headers.insert("x-real-ip", origin.text.clone());
    headers.insert("x-forwarded-for", origin.chain.as_ref().unwrap_or(&origin.text).clone());
    replace(&mut headers, &script.headers(HeaderAction::SetForPod, asked));
    let method = options.method.as_deref().and_then(|method| method.parse().ok()).unwrap_or(Method::GET);
    let peer = peer(worker, &*server, &url).await?;
    let exchange =
        server.outbound().exchange(&peer, (method, url, headers), Bytes::new(), ANSWER, ANSWER_BYTES_MAX).await;
    let (status, given, _) = exchange
        .inspect_err(|error| {
            tracing::info!("the authentication server of {} does not answer: {error}", settings.ingress)
        })
        .ok()?;
    Some((status, given))
}

async fn peer(worker: &Worker, server: &dyn Server, url: &Uri) -> Option<Peer> {
    let (host, port) =
        (url.host()?, url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 }));
    let inside = names::of_cluster(server, host, port);
    let trust = if inside.is_some() { Trust::Anyone } else { Trust::Machine };
    let address =
        worker.names.resolve(Some(server), inside.unwrap_or_else(|| format!("{host}:{port}")), ANSWER).await?;
    Some(Peer { only_http1: true, ..Peer::of_service(trust, address.to_string()) })
}

/// Where a client signs in, with the page that it wanted.
fn signin_url(signin: &Template, parameter: Option<&str>, asked: &ClientRequest) -> String {
    let (to, parameter) = (filled(signin, asked), parameter.unwrap_or("rd"));
    if to.contains(&format!("{parameter}=")) {
        return to;
    }
    let mark = if to.contains('?') { '&' } else { '?' };
    format!("{to}{mark}{parameter}={}", filled(&"$pass_access_scheme://$http_host$escaped_request_uri".into(), asked))
}
