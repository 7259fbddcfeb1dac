//! How servers recognize each other: by a client certificate of the cluster's CA with a name of its own and the group
//! `system:masters`, which no CertificateSigningRequest can get.
//!
//! A forwarded request names the user of its client certificate in a header. Without that header a request is for the
//! server's node, and the caller has already authorized, admitted and audited it.

use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use http::{HeaderMap, HeaderName, HeaderValue};
use stead_api::user::SERVER;
use stead_api::{Status, User};
use stead_io::client::Peer;
use stead_io::clock;
use stead_io::tls_client::{ClientIdentity, Trust};
use stead_json::{Value, json};
use stead_pki::Pki;
use stead_pki::validity::Validity;

const USER: HeaderName = HeaderName::from_static("stead-forwarded-user");

/// This server's certificate, renewed when it is due.
pub(super) struct Identity {
    pki: Pki,
    current: Mutex<(Validity, Peer)>,
}

impl Identity {
    pub fn new(pki: &Pki) -> Result<Identity> {
        Ok(Identity { pki: pki.clone(), current: Mutex::new(issue(pki)?) })
    }

    pub fn peer(&self) -> Peer {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if (current.0.is_due(clock::now()) || current.1.trust != Trust::bundle(self.pki.ca_pem().as_bytes()))
            && let Ok(renewed) = issue(&self.pki)
        {
            *current = renewed;
        }
        current.1.clone()
    }
}

fn issue(pki: &Pki) -> Result<(Validity, Peer)> {
    let identity = pki.bridged(pki.client(SERVER, &["system:masters"], clock::now())?);
    let validity = Validity::of_pem(identity.certificate.as_bytes()).context("read the new certificate")?;
    let identity = Some(Arc::new(ClientIdentity { certificate: identity.certificate, key: identity.key }));
    // Every server's certificate has this name, however it is reached.
    Ok((
        validity,
        Peer {
            identity,
            server_name: Some("kubernetes".into()),
            ..Peer::of_url(Trust::bundle(pki.ca_pem().as_bytes()))
        },
    ))
}

impl super::Servers {
    /// How to call another server.
    pub fn peer(&self) -> Peer {
        self.identity.peer()
    }
}

/// The sender of a request to a server.
pub enum Caller {
    /// With the user of its certificate, if it has one.
    Client(Option<Arc<User>>),
    /// Another server, for such a client.
    Forwarded(Option<Arc<User>>),
    /// Another server that needs something of this server's node.
    Server(Arc<User>),
}

impl Caller {
    /// Removes the header, so that it counts only when a server has set it.
    ///
    /// # Errors
    /// A server's header is malformed.
    pub fn of(peer: Option<Arc<User>>, headers: &mut HeaderMap) -> Result<Caller, Status> {
        match (peer, headers.remove(USER)) {
            (Some(peer), None) if peer.is_server() => Ok(Caller::Server(peer)),
            (Some(peer), Some(named)) if peer.is_server() => {
                let user: Option<(String, Vec<String>)> =
                    serde_json::from_slice(named.as_bytes()).map_err(|_| Status::unauthorized())?;
                Ok(Caller::Forwarded(user.map(|(name, groups)| Arc::new(User { name, groups, ..User::default() }))))
            }
            (peer, _) => Ok(Caller::Client(peer)),
        }
    }
}

/// Names the user for whom a request is forwarded. Certificates have no more than a name and groups.
pub(super) fn name_user(headers: &mut HeaderMap, user: Option<&User>) -> Result<(), Status> {
    let named = user.map_or(Value::Null, |user| json!([user.name, user.groups])).to_string();
    headers.insert(USER, HeaderValue::from_bytes(named.as_bytes()).map_err(|_| Status::unauthorized())?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_can_name_another_user() {
        let user = |name: &str, group: &str| {
            Arc::new(User { name: name.into(), groups: vec![group.into()], ..User::default() })
        };
        let caller = |peer: Option<Arc<User>>| {
            let mut headers = HeaderMap::new();
            name_user(&mut headers, Some(&user("Zoë", "system:masters"))).unwrap();
            let caller = Caller::of(peer, &mut headers).unwrap();
            assert!(headers.is_empty());
            caller
        };
        assert!(
            matches!(caller(Some(user(SERVER, "system:masters"))), Caller::Forwarded(Some(named)) if named == user("Zoë", "system:masters"))
        );
        assert!(matches!(caller(Some(user(SERVER, "others"))), Caller::Client(Some(own)) if own.name == SERVER));
        assert!(
            matches!(caller(Some(user("admin", "system:masters"))), Caller::Client(Some(own)) if own.name == "admin")
        );
        assert!(matches!(caller(None), Caller::Client(None)));
    }
}
