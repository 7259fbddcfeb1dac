//! Accesses one repository of an OCI registry, anonymously, with a password or with a token.
//!
//! Guarantees: every document is verified against its digest. Credentials are sent only to the registry and to the
//! token server that it names. Another server that it redirects to gets only an anonymous token of its own. An
//! interrupted download of a blob is resumed.
//! Upstream: the OCI distribution specification; Docker's token authentication, with OAuth2 for identity tokens.

use std::io::{self, Read};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use base64::Engine;
use serde::Deserialize;
use stead_node::image::keyring::{Login, PullSecret};
use stead_node::image::name::{ImageName, is_digest};
use ureq::Body;
use ureq::http::{Response, StatusCode};

use super::mirrors::Endpoint;
use crate::image::http::{Answer, Authorizations, Client, Method, Origin, RetryPolicy, explain};
use crate::image::load::{Descriptor, Manifest};
use crate::image::transport::{self, Transport};
use crate::image::{ImageError, sha256};

const DOCUMENT_BYTES_MAX: u64 = 16 << 20;
/// How many servers may each demand a token for one request.
const CHALLENGES_MAX: usize = 5;

const ACCEPT: &str = "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, \
                      application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json";

pub struct Registry {
    client: Client,
    /// `https://registry-1.docker.io/v2/library/nginx`
    base: String,
    query: String,
    repository: String,
    login: Option<Login>,
    /// What was obtained for the last challenge of each server.
    authorizations: Mutex<Authorizations>,
}

impl Registry {
    pub fn new(
        name: &ImageName,
        login: Option<&Login>,
        certs: &Path,
        endpoint: &Endpoint,
        retry: RetryPolicy,
    ) -> Result<Registry, ImageError> {
        let (Transport { scheme, tls }, Endpoint { host, path, repository, .. }) =
            (transport::transport(endpoint, certs)?, endpoint);
        Ok(Registry {
            client: Client::new(tls, retry),
            base: format!("{scheme}://{host}{path}/{repository}"),
            // A mirror of several registries learns from it which one is meant.
            query: if endpoint.is_mirror { format!("?ns={}", name.registry) } else { String::new() },
            repository: repository.clone(),
            login: login.cloned(),
            authorizations: Mutex::default(),
        })
    }

    /// The pull secret that the login comes from.
    pub fn secret(&self) -> Option<&PullSecret> {
        self.login.as_ref()?.secret.as_ref()
    }

    /// The digest that a reference currently points to. Uses a HEAD request, which registries do not count as a pull.
    /// `None` if the registry does not return a digest.
    pub fn digest(&self, reference: &str) -> Result<Option<String>, ImageError> {
        let answer = self.ask(Method::Head, &format!("manifests/{reference}"), &[("accept", ACCEPT.into())])?;
        let digest = answer.headers().get("docker-content-digest").and_then(|digest| digest.to_str().ok());
        match answer.status() {
            StatusCode::OK => Ok(digest.filter(|digest| is_digest(digest)).map(str::to_owned)),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => {
                Err(self.refused(Method::Head, &format!("manifests/{reference}"), answer))
            }
            _ => Ok(None),
        }
    }

    /// Downloads a manifest or an index, and returns it with its digest.
    pub fn manifest(&self, reference: &str) -> Result<(String, Manifest), ImageError> {
        let bytes = self.document_at(&format!("manifests/{reference}"), ACCEPT)?;
        let digest = sha256(&bytes);
        if is_digest(reference) && digest != reference {
            return Err(ImageError::Damaged(format!("manifest {reference} has digest {digest}")));
        }
        let manifest: Manifest = serde_json::from_slice(&bytes)
            .map_err(|e| ImageError::Damaged(format!("manifest {reference} cannot be read: {e}")))?;
        let listed = manifest.layers.iter().chain(&manifest.config).chain(&manifest.manifests);
        if let Some(bad) = listed.map(|d| &d.digest).find(|d| !is_digest(d)) {
            return Err(ImageError::Damaged(format!("manifest {reference} has a bad digest {bad:?}")));
        }
        Ok((digest, manifest))
    }

    pub fn document(&self, descriptor: &Descriptor) -> Result<Vec<u8>, ImageError> {
        let bytes = self.document_at(&format!("blobs/{}", descriptor.digest), "*/*")?;
        let digest = sha256(&bytes);
        match digest == descriptor.digest {
            true => Ok(bytes),
            false => Err(ImageError::Damaged(format!("blob {} has digest {digest}", descriptor.digest))),
        }
    }

    /// Downloads a small document, again if the connection breaks.
    fn document_at(&self, path: &str, accept: &str) -> Result<Vec<u8>, ImageError> {
        let mut tries = 1;
        loop {
            let mut answer = self.get(path, &[("accept", accept.into())])?;
            match answer.body_mut().with_config().limit(DOCUMENT_BYTES_MAX).read_to_vec() {
                Ok(bytes) => return Ok(bytes),
                Err(ureq::Error::BodyExceedsLimit(_)) => {
                    return Err(ImageError::Damaged(format!("{path} is larger than {DOCUMENT_BYTES_MAX} bytes")));
                }
                Err(_) if tries < self.client.retry.tries => tries += 1,
                Err(e) => {
                    let why = transport::describe_error(&e);
                    return Err(ImageError::Unreachable(format!("failed to read the registry's answer: {why}")));
                }
            }
        }
    }

    /// Opens a blob for reading. The caller has to verify its digest.
    pub fn blob<'a>(&'a self, layer: &'a Descriptor) -> Result<Blob<'a>, ImageError> {
        let mut blob = Blob { registry: self, layer, at: 0, body: None, failures: 0 };
        blob.body = Some(blob.open()?);
        Ok(blob)
    }

    /// Sends a GET request, and returns an error unless it succeeds.
    fn get(&self, path: &str, headers: &[(&'static str, String)]) -> Result<Response<Body>, ImageError> {
        let answer = self.ask(Method::Get, path, headers)?;
        match answer.status() {
            StatusCode::OK | StatusCode::PARTIAL_CONTENT => Ok(answer),
            _ => Err(self.refused(Method::Get, path, answer)),
        }
    }

    fn refused(&self, method: Method, path: &str, mut answer: Response<Body>) -> ImageError {
        let status = answer.status();
        let unexpected = format!("unexpected status from {} request to {}/{path}: ", method.name(), self.base);
        match status {
            StatusCode::NOT_FOUND => ImageError::Refused(format!("{}: not found", self.shown(path))),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ImageError::Refused(
                "pull access denied, repository does not exist or may require authorization: authorization failed"
                    .into(),
            ),
            StatusCode::TOO_MANY_REQUESTS => ImageError::Refused(unexpected + &explain(&mut answer)),
            _ => ImageError::Unreachable(unexpected + &explain(&mut answer)),
        }
    }

    /// Sends a request; after an authentication challenge, authenticates and sends it again.
    fn ask(
        &self,
        method: Method,
        path: &str,
        headers: &[(&'static str, String)],
    ) -> Result<Response<Body>, ImageError> {
        let url = format!("{}/{path}{}", self.base, self.query);
        let mut challengers = Vec::new();
        loop {
            let known = self.authorizations.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let Answer { from, response } = self.client.send(method, &url, headers, &known)?;
            let may_try = !challengers.contains(&from) && challengers.len() < CHALLENGES_MAX;
            if response.status() != StatusCode::UNAUTHORIZED || !may_try {
                return Ok(response);
            }
            let challenges = response.headers().get_all("www-authenticate").iter();
            let challenges: Vec<String> = challenges.filter_map(|v| v.to_str().ok().map(str::to_string)).collect();
            self.authorize(&from, &challenges)?;
            challengers.push(from);
        }
    }

    fn shown(&self, path: &str) -> String {
        let host = self.base.split("://").nth(1).and_then(|rest| rest.split('/').next()).unwrap_or_default();
        let host = if host == "registry-1.docker.io" { "docker.io" } else { host };
        match path.strip_prefix("manifests/") {
            Some(reference) if is_digest(reference) => format!("{host}/{}@{reference}", self.repository),
            Some(reference) => format!("{host}/{}:{reference}", self.repository),
            None => format!("{host}/{} {path}", self.repository),
        }
    }

    fn authorize(&self, server: &Origin, challenges: &[String]) -> Result<(), ImageError> {
        let is_registry = Origin::of(&self.base).is_some_and(|own| own.shares_login_with(server));
        let login = self.login.as_ref().filter(|_| is_registry);
        let denied = |why: String| ImageError::Refused(format!("failed to authorize: {why}"));
        let bearer = challenges.iter().find_map(|c| strip_scheme(c, "bearer"));
        let value = if let Some(parameters) = bearer {
            self.token(login, &parse_parameters(parameters))?
        } else if challenges.iter().any(|c| strip_scheme(c, "basic").is_some()) {
            login.map(basic).ok_or_else(|| denied("no basic auth credentials".into()))?
        } else {
            return Err(denied("the registry requires an unsupported authentication scheme".into()));
        };
        self.authorizations.lock().unwrap_or_else(PoisonError::into_inner).insert(server.clone(), value);
        Ok(())
    }

    fn token(&self, login: Option<&Login>, parameters: &[(String, String)]) -> Result<String, ImageError> {
        let get = |name: &str| parameters.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str());
        let realm = get("realm")
            .ok_or_else(|| ImageError::Refused("the registry's challenge does not name a token server".into()))?;
        let own_scope = format!("repository:{}:pull", self.repository);
        let (scope, service) = (get("scope").unwrap_or(&own_scope), get("service").unwrap_or_default());
        let identity = login.and_then(|login| login.identity_token.as_deref());
        let (method, mut answer) = match identity {
            Some(identity) => {
                let form = [
                    ("grant_type", "refresh_token"),
                    ("refresh_token", identity),
                    ("client_id", "stead"),
                    ("service", service),
                    ("scope", scope),
                ];
                ("POST", self.client.send(Method::Post(&form), realm, &[], &Authorizations::new())?.response)
            }
            None => {
                let separator = if realm.contains('?') { '&' } else { '?' };
                let mut url = format!("{realm}{separator}scope={}", in_query(scope));
                if !service.is_empty() {
                    url.push_str(&format!("&service={}", in_query(service)));
                }
                let password = Authorizations::from_iter(Origin::of(realm).zip(login.map(basic)));
                ("GET", self.client.send(Method::Get, &url, &[], &password)?.response)
            }
        };
        if answer.status() != StatusCode::OK {
            return Err(ImageError::Refused(format!(
                "failed to authorize: failed to fetch oauth token: unexpected status from {method} request to {realm}: {}",
                explain(&mut answer)
            )));
        }
        let read = answer.body_mut().with_config().limit(DOCUMENT_BYTES_MAX).read_to_vec();
        let bytes =
            read.map_err(|e| ImageError::Unreachable(format!("failed to read the token server's answer: {e}")))?;
        // Without the cause, which might quote the token.
        let answer: Token = serde_json::from_slice(&bytes)
            .map_err(|_| ImageError::Refused("the token server's answer cannot be read".into()))?;
        let token = answer.token.or(answer.access_token);
        token
            .map(|t| format!("Bearer {t}"))
            .ok_or_else(|| ImageError::Refused("the token server returned no token".into()))
    }
}

fn basic(login: &Login) -> String {
    let pair = format!("{}:{}", login.username, login.password);
    format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair))
}

#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

/// Reads a blob over as many connections as needed, as long as each delivers some data.
pub struct Blob<'a> {
    registry: &'a Registry,
    layer: &'a Descriptor,
    at: u64,
    body: Option<Box<dyn Read + Send>>,
    /// Consecutive failures.
    failures: u32,
}

impl Blob<'_> {
    /// Requests the rest of the blob. If the registry ignores the range and sends all of it, skips what was read
    /// before.
    fn open(&self) -> Result<Box<dyn Read + Send>, ImageError> {
        let range = (self.at > 0).then(|| ("range", format!("bytes={}-", self.at)));
        let headers: Vec<_> = [("accept", "*/*".to_owned())].into_iter().chain(range).collect();
        let answer = self.registry.get(&format!("blobs/{}", self.layer.digest), &headers)?;
        let range = answer.headers().get("content-range").and_then(|range| range.to_str().ok());
        let range = range.unwrap_or_default().to_owned();
        let start = match answer.status() {
            StatusCode::PARTIAL_CONTENT => {
                range.trim_start_matches("bytes ").split('-').next().and_then(|start| start.parse().ok())
            }
            _ => Some(0),
        };
        let mut body = answer.into_body().into_with_config().limit(u64::MAX).reader();
        let surplus = start.and_then(|start| self.at.checked_sub(start));
        let surplus =
            surplus.ok_or_else(|| ImageError::Damaged(format!("the registry sent an unexpected range: {range:?}")))?;
        io::copy(&mut (&mut body).take(surplus), &mut io::sink())
            .map_err(|e| ImageError::Unreachable(format!("read {}: {e}", self.layer.digest)))?;
        Ok(Box::new(body))
    }

    fn next(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.body.is_none() {
            self.body = Some(self.open().map_err(io::Error::other)?);
        }
        let read = self.body.as_mut().map_or(Ok(0), |body| body.read(buffer))?;
        // A size of 0 means that the manifest has none.
        if read == 0 && self.at < self.layer.size {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed before the end"));
        }
        Ok(read)
    }
}

impl Read for Blob<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() || self.layer.size > 0 && self.at >= self.layer.size {
            return Ok(0);
        }
        loop {
            match self.next(buffer) {
                Ok(read) => {
                    self.at += read as u64;
                    self.failures = 0;
                    return Ok(read);
                }
                Err(error) => {
                    self.body = None;
                    self.failures += 1;
                    let retry = &self.registry.client.retry;
                    if self.failures >= retry.tries {
                        let (digest, at, size) = (&self.layer.digest, self.at, self.layer.size);
                        let text = format!("failed to copy {digest}: received {at} of {size} bytes: {error}");
                        return Err(io::Error::new(error.kind(), text));
                    }
                    std::thread::sleep(retry.pause * self.failures);
                }
            }
        }
    }
}

/// Percent-encodes a value for a query.
fn in_query(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b':' | b'/' | b',' => {
            char::from(byte).to_string()
        }
        byte => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

/// Returns what follows the authentication scheme in `Bearer realm="…"`. Schemes are case-insensitive.
fn strip_scheme<'a>(challenge: &'a str, scheme: &str) -> Option<&'a str> {
    let (first, rest) = challenge.split_once(' ').unwrap_or((challenge, ""));
    first.eq_ignore_ascii_case(scheme).then_some(rest)
}

/// Parses `realm="https://a/b?c",service="x"`; quoted values may contain commas.
fn parse_parameters(text: &str) -> Vec<(String, String)> {
    let mut all = Vec::new();
    let mut rest = text.trim();
    while let Some((name, after)) = rest.split_once('=') {
        let name = name.trim_matches([' ', ',']).to_ascii_lowercase();
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
            None => after.split_once(',').unwrap_or((after, "")),
        };
        all.push((name, value.to_string()));
        rest = after.trim_start_matches([',', ' ']);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authentication_challenges_are_parsed() {
        let parameters = strip_scheme(
            "bearer realm=\"https://auth/token?a=b,c\",service=registry,scope=\"r:x:pull,push\"",
            "Bearer",
        );
        let shown: Vec<String> =
            parse_parameters(parameters.unwrap()).iter().map(|(n, v)| format!("{n}={v}")).collect();
        assert_eq!(shown, ["realm=https://auth/token?a=b,c", "service=registry", "scope=r:x:pull,push"]);
        assert_eq!(strip_scheme("Basic realm=\"x\"", "bearer"), None);
    }
}
