//! Authentication: client certificates, service account tokens, OIDC and anonymous requests. Also signs tokens.

pub mod certificates;
pub mod oidc;
pub(crate) mod rotation;

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderValue};
use stead_api::token::Credential;
use stead_api::{Request, Status, TokenClaims, User};
use stead_apiserver::{Impersonation, Reply, SignPlan};

use crate::Server;

/// The authenticated user, and the user that the request is authorized as, which differs if the request impersonates
/// one.
///
/// # Errors
/// 401 for an invalid token, 403 for an impersonation without permission.
pub fn users(server: &Server, peer: Option<Arc<User>>, headers: &HeaderMap) -> Result<(Arc<User>, Arc<User>), Status> {
    let asker = authenticated(server, peer, headers)?;
    let wanted = impersonation(headers);
    if !wanted.is_asked_for() {
        return Ok((Arc::clone(&asker), asker));
    }
    let head = server.plane.head();
    let user = stead_apiserver::impersonate(&head.store.snapshot, &asker, &wanted).map(Arc::new)?;
    Ok((asker, user))
}

/// The user in the `Impersonate-*` headers.
fn impersonation(headers: &HeaderMap) -> Impersonation {
    let mut wanted = Impersonation::default();
    for (name, value) in headers {
        let Some(field) = name.as_str().strip_prefix("impersonate-") else { continue };
        let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
        match field {
            "user" => wanted.user = value,
            "uid" => wanted.uid = value,
            "group" => wanted.groups.push(value),
            field => {
                if let Some(key) = field.strip_prefix("extra-") {
                    wanted.extra.entry(stead_api::request::decode(key)).or_default().push(value);
                }
            }
        }
    }
    wanted
}

/// The authenticated user. A bearer token takes precedence over the client certificate.
fn authenticated(server: &Server, peer: Option<Arc<User>>, headers: &HeaderMap) -> Result<Arc<User>, Status> {
    if let Some(token) = bearer(headers) {
        let credential = credential(server, token).map_err(|_| Status::unauthorized())?;
        let head = server.plane.head();
        let issuer = server.signer.issuer();
        let (snapshot, now) = (&head.store.snapshot, stead_io::clock::now());
        let user = stead_apiserver::authenticate(snapshot, now, &credential, issuer, &issuer.accepted());
        let (user, _) = user.map_err(|_| Status::unauthorized())?;
        if let Some(note) = stead_apiserver::note_use(snapshot, now, &credential) {
            server.plane.ask_leader(note, Box::new(drop));
        }
        return Ok(Arc::new(user));
    }
    Ok(peer.unwrap_or_else(|| Arc::clone(&server.anonymous)))
}

fn credential(server: &Server, token: &str) -> Result<Credential, String> {
    let external = || Some(server.oidc.get()?.user(token)?.map(|user| Credential::External(Box::new(user))));
    server.signer.credential(token).map(Ok).or_else(external).unwrap_or_else(|| Err("invalid bearer token".into()))
}

/// Adds the verified claims to a TokenReview, so that the API server needs no key.
pub async fn review(server: &Server, request: &mut Request) {
    let asks = request.resource().is_some_and(|r| r.group == "authentication.k8s.io" && r.plural == "tokenreviews");
    if asks {
        let token = request.body["spec"]["token"].as_str().unwrap_or_default();
        if let Some(oidc) = server.oidc.get() {
            Box::pin(oidc.fetch_keys_for(token)).await;
        }
        request.reviewed = Some(credential(server, token).map(Arc::new));
    }
}

/// Signs a granted TokenRequest.
pub fn sign(server: &Server, mut plan: SignPlan) -> Result<Reply, Status> {
    let token = sign_claims(server, &mut plan.claims)?;
    Ok(plan.signed(&token))
}

/// Signs the claims of a token.
pub fn sign_claims(server: &Server, claims: &mut TokenClaims) -> Result<String, Status> {
    claims.iss = server.signer.issuer().name().into();
    claims.jti = server.signer.fresh_id().map_err(|e| Status::internal(e.to_string()))?;
    let claims = stead_json::to_value(claims).map_err(|e| Status::internal(e.to_string()))?;
    server.signer.sign(&claims).map_err(|e| Status::internal(e.to_string()))
}

/// The prefix of a token among the WebSocket subprotocols. Browsers can send no other header with a WebSocket.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// Moves a token from the WebSocket subprotocols to the Authorization header, so that no handler sees it among the
/// subprotocols.
///
/// # Errors
/// 401 for several tokens, for one that is not UTF-8, and without another subprotocol, which the response has to name.
pub fn take_protocol_token(headers: &mut HeaderMap) -> Result<(), Status> {
    let named =
        |line: &HeaderValue| line.to_str().unwrap_or_default().split(',').map(|one| one.trim().to_owned()).collect();
    let asked: Vec<String> =
        headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().flat_map(|line| -> Vec<String> { named(line) }).collect();
    let (tokens, others): (Vec<String>, Vec<String>) =
        asked.into_iter().partition(|one| one.starts_with(TOKEN_PROTOCOL));
    let token = match tokens.as_slice() {
        [] => return Ok(()),
        [token] => URL_SAFE_NO_PAD.decode(&token[TOKEN_PROTOCOL.len()..]).ok(),
        _ => None,
    };
    let header = token.and_then(|token| HeaderValue::from_bytes(&[b"Bearer ", token.as_slice()].concat()).ok());
    let (Some(header), Ok(others)) = (header, HeaderValue::from_bytes(others.join(", ").as_bytes())) else {
        return Err(Status::unauthorized());
    };
    if others.is_empty() {
        return Err(Status::unauthorized());
    }
    headers.insert(SEC_WEBSOCKET_PROTOCOL, others);
    headers.entry(AUTHORIZATION).or_insert(header);
    Ok(())
}

/// The bearer token of a request, if it has one.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(protocols: &[&str]) -> Result<(Option<String>, Option<String>), u16> {
        let mut headers = HeaderMap::new();
        for line in protocols {
            headers.append(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_bytes(line.as_bytes()).unwrap());
        }
        take_protocol_token(&mut headers).map_err(|status| status.code)?;
        let text = |name| headers.get(name).map(|value: &HeaderValue| value.to_str().unwrap().to_owned());
        Ok((text(AUTHORIZATION), text(SEC_WEBSOCKET_PROTOCOL)))
    }

    #[test]
    fn a_browsers_token_comes_as_a_subprotocol_and_nobody_behind_sees_it_there() {
        let token = format!("{TOKEN_PROTOCOL}{}", URL_SAFE_NO_PAD.encode("abc.def"));
        let expected = (Some("Bearer abc.def".to_owned()), Some("binary.k8s.io".to_owned()));
        assert_eq!(taken(&[&token, "binary.k8s.io"]), Ok(expected.clone()));
        assert_eq!(taken(&[&format!("binary.k8s.io, {token}")]), Ok(expected));
        assert_eq!(taken(&["v5.channel.k8s.io"]), Ok((None, Some("v5.channel.k8s.io".to_owned()))));
        assert_eq!(taken(&[&token]), Err(401));
        assert_eq!(taken(&[&token, &token, "binary.k8s.io"]), Err(401));
        assert_eq!(taken(&[&format!("{TOKEN_PROTOCOL}%%"), "binary.k8s.io"]), Err(401));
    }
}
