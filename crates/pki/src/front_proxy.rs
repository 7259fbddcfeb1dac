//! The client certificate and the headers for requests to extension API servers.
//!
//! A separate CA signs only this certificate, so nobody else can send requests in the name of other users. It is stored
//! in `pki/front-proxy/`.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use arc_swap::ArcSwap;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use jiff::Timestamp;
use stead_api::User;
use stead_apiserver::FRONT_PROXY;
use stead_io::tls_client::ClientIdentity;

use crate::Pki;
use crate::validity::Validity;

const USER: HeaderName = HeaderName::from_static("x-remote-user");
const UID: HeaderName = HeaderName::from_static("x-remote-uid");
const GROUP: HeaderName = HeaderName::from_static("x-remote-group");
const EXTRA: &str = "x-remote-extra-";

pub struct FrontProxy {
    pki: Pki,
    identity: ArcSwap<ClientIdentity>,
}

impl FrontProxy {
    /// `dir`: the cluster's `pki/`.
    ///
    /// # Errors
    /// When the authority's files cannot be read, written or understood.
    pub fn open(dir: &Path) -> Result<FrontProxy> {
        FrontProxy::open_at(dir, Timestamp::now())
    }

    fn open_at(dir: &Path, now: Timestamp) -> Result<FrontProxy> {
        let pki = Pki::open_at(&dir.join("front-proxy"), now)?;
        let identity = ArcSwap::from_pointee(identity(&pki, now)?);
        Ok(FrontProxy { pki, identity })
    }

    /// Renews certificates that are about to expire. Returns whether the CA has a new certificate, which extension API
    /// servers must get.
    ///
    /// # Errors
    /// As [`FrontProxy::open`]. Nothing has changed then.
    pub fn renew(&self, now: Timestamp) -> Result<bool> {
        let is_new = self.pki.renew(now)?;
        if Validity::of_pem(self.identity.load().certificate.as_bytes()).is_none_or(|validity| validity.is_due(now)) {
            self.identity.store(Arc::new(identity(&self.pki, now)?));
        }
        Ok(is_new)
    }

    /// The CA certificates with which extension API servers verify the client certificate.
    pub fn ca_pem(&self) -> Arc<str> {
        self.pki.ca_pem()
    }

    /// The client certificate for new connections.
    pub fn identity(&self) -> Arc<ClientIdentity> {
        self.identity.load_full()
    }
}

fn identity(pki: &Pki, now: Timestamp) -> Result<ClientIdentity> {
    let identity = pki.client(FRONT_PROXY, &[], now)?;
    Ok(ClientIdentity { certificate: identity.certificate, key: identity.key })
}

/// Adds the headers with the user of a request, and removes such headers of the client.
pub fn name_user(headers: &mut HeaderMap, user: &User) {
    let claimed: Vec<HeaderName> = headers
        .keys()
        .filter(|name| [USER, UID, GROUP].contains(name) || name.as_str().starts_with(EXTRA))
        .cloned()
        .collect();
    for name in claimed {
        headers.remove(name);
    }
    let mut add = |name: HeaderName, value: &str| {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            headers.append(name, value);
        }
    };
    add(USER, &user.name);
    if !user.uid.is_empty() {
        add(UID, &user.uid);
    }
    for group in &user.groups {
        add(GROUP, group);
    }
    for (key, values) in &user.extra {
        let Ok(name) = format!("{EXTRA}{}", escaped(key)).parse::<HeaderName>() else { continue };
        values.iter().for_each(|value| add(name.clone(), value));
    }
}

/// A key as a part of a header's name. Characters that are not allowed are percent-encoded.
fn escaped(key: &str) -> String {
    let mut out = String::with_capacity(key.len());
    for byte in key.bytes() {
        match byte {
            b'!' | b'#' | b'$' | b'&' | b'\'' | b'*' | b'+' | b'-' | b'.' | b'^' | b'_' | b'`' | b'|' | b'~' => {
                out.push(char::from(byte));
            }
            byte if byte.is_ascii_alphanumeric() => out.push(char::from(byte.to_ascii_lowercase())),
            byte => out.push_str(&format!("%{byte:02x}")),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_certificate_is_renewed_in_time_and_only_then() {
        let dir = std::env::temp_dir().join(format!("stead-front-proxy-{}", std::process::id()));
        let at = |text: &str| text.parse().unwrap();
        let proxy = FrontProxy::open_at(&dir, at("2026-01-01T00:00:00Z")).unwrap();
        let first = proxy.identity();
        assert!(!proxy.renew(at("2026-06-01T00:00:00Z")).unwrap());
        assert_eq!(proxy.identity(), first);
        assert!(!proxy.renew(at("2026-11-01T00:00:00Z")).unwrap(), "the authority has years to go");
        let second = proxy.identity();
        assert_ne!(second, first);
        assert!(proxy.renew(at("2035-01-01T00:00:00Z")).unwrap());
        assert_ne!(proxy.identity(), second);
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn names_beyond_ascii_are_passed_on() {
        let mut headers = HeaderMap::new();
        name_user(&mut headers, &User { name: "jürgen".into(), groups: vec!["büro".into()], ..User::default() });
        assert_eq!(headers["x-remote-user"].as_bytes(), "jürgen".as_bytes());
        assert_eq!(headers["x-remote-group"].as_bytes(), "büro".as_bytes());
    }

    #[test]
    fn the_user_is_named_and_claims_are_taken_out() {
        let mut headers = HeaderMap::new();
        for claimed in ["x-remote-user", "x-remote-group", "x-remote-extra-evil"] {
            headers.insert(HeaderName::from_static(claimed), HeaderValue::from_static("system:masters"));
        }
        let mut user =
            User { name: "ann".into(), uid: "u1".into(), groups: vec!["a".into(), "b".into()], ..User::default() };
        user.extra.insert("example.org/Scopes".into(), vec!["x".into(), "y".into()]);
        name_user(&mut headers, &user);
        let mut shown: Vec<String> =
            headers.iter().map(|(name, value)| format!("{name}={}", value.to_str().unwrap())).collect();
        shown.sort();
        assert_eq!(
            shown,
            [
                "x-remote-extra-example.org%2fscopes=x",
                "x-remote-extra-example.org%2fscopes=y",
                "x-remote-group=a",
                "x-remote-group=b",
                "x-remote-uid=u1",
                "x-remote-user=ann"
            ]
        );
    }
}
