//! Client certificates of Ingresses (`auth-tls-secret`): which hosts request one, and whether it is valid for an
//! Ingress.
//!
//! Browsers prompt their users when a server requests a certificate, so only hosts of Ingresses with the annotation do.
//! The handshake accepts any certificate. Each request is then verified against the authorities of its route, because
//! one connection may carry requests for several. Status codes and headers are those of ingress-nginx.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

use anyhow::{Context, Result};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use rustls::pki_types::{CertificateDer, UnixTime};
use stead_api::Key;
use stead_kinds::ingress::options::VerifyClient;
use stead_net::ingress::{ClientTrust, Settings, Table};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use super::bodies::Answer;
use super::request::ClientRequest;
use super::variables::filled;
use super::worker::Worker;
use crate::ingress::pages::{moved, page};

const VERIFY: HeaderName = HeaderName::from_static("ssl-client-verify");
const SUBJECT: HeaderName = HeaderName::from_static("ssl-client-subject-dn");
const ISSUER: HeaderName = HeaderName::from_static("ssl-client-issuer-dn");
const CERTIFICATE: HeaderName = HeaderName::from_static("ssl-client-cert");

/// The authorities of all Ingresses that verify clients.
#[derive(Default)]
pub struct ClientAuthorities {
    by_ingress: BTreeMap<Key, Arc<Authority>>,
    /// The hosts that request a certificate, `*.` for one label.
    hosts: BTreeSet<String>,
}

/// The certificate authorities of one Ingress.
struct Authority {
    pem: ClientTrust,
    verifier: stead_tls::Authorities,
}

/// The certificates that a client has sent, its own first.
pub struct ClientChain {
    chain: Vec<CertificateDer<'static>>,
    /// The last result: most connections carry requests for one Ingress.
    verified: RefCell<Option<Verified>>,
}

/// Whether a certificate is valid for these authorities.
struct Verified {
    authority: Arc<Authority>,
    result: Result<(), String>,
}

impl ClientAuthorities {
    /// The authorities that a table names. Returns the Ingresses without a valid one, and why, too.
    pub fn of(table: &Table, before: &ClientAuthorities) -> (ClientAuthorities, BTreeMap<Key, String>) {
        let (mut all, mut bad) = (ClientAuthorities::default(), BTreeMap::new());
        for (host, route) in table.routes() {
            let Some(Settings { ingress, client_authorities: Some(pem), .. }) = route.verified_by.as_deref() else {
                continue;
            };
            all.hosts.insert(host);

            if all.by_ingress.contains_key(ingress) || bad.contains_key(ingress) {
                continue;
            }
            let known = before.by_ingress.get(ingress).filter(|authority| authority.pem == *pem);
            match known.map_or_else(|| Authority::new(pem).map(Arc::new), |known| Ok(Arc::clone(known))) {
                Ok(authority) => drop(all.by_ingress.insert(ingress.clone(), authority)),
                Err(error) => drop(bad.insert(ingress.clone(), format!("{error:#}"))),
            }
        }
        (all, bad)
    }

    /// Whether the TLS handshake for this name requests a certificate.
    pub fn are_for(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let parent = || self.hosts.contains(&format!("*{}", &name[name.find('.').unwrap_or(name.len())..]));
        !self.hosts.is_empty() && (self.hosts.contains(&name) || parent() || self.hosts.contains("*"))
    }
}

impl Authority {
    fn new(pem: &ClientTrust) -> Result<Authority> {
        let mut verifier = stead_tls::Authorities::from_pem(&pem.authorities)
            .ok()
            .context("ca.crt is not PEM, or has no valid certificate")?;
        if let Some(lists) = &pem.revoked {
            verifier.add_revocation_lists(lists).map_err(|why| anyhow::anyhow!("ca.crl {why}"))?;
        }
        Ok(Authority { pem: pem.clone(), verifier })
    }
}

impl ClientChain {
    pub fn new(chain: &[CertificateDer<'_>]) -> Option<ClientChain> {
        let chain: Vec<_> = chain.iter().map(|one| one.clone().into_owned()).collect();
        (!chain.is_empty()).then(|| ClientChain { chain, verified: RefCell::default() })
    }

    fn verify(&self, authority: &Arc<Authority>, depth: usize) -> Result<(), String> {
        if let Some(known) = &*self.verified.borrow()
            && Arc::ptr_eq(&known.authority, authority)
        {
            return known.result.clone();
        }
        let intermediates = &self.chain[1..];
        let intermediates = &intermediates[..intermediates.len().min(depth)];
        let result = authority.verifier.verify_client(&self.chain[0], intermediates, UnixTime::now());
        let result = result.map_err(|error| error.to_string());
        *self.verified.borrow_mut() = Some(Verified { authority: Arc::clone(authority), result: result.clone() });
        result
    }
}

/// Verifies the client's certificate as the Ingress requires, and sets the headers about it for the pod. Returns the
/// response for a client that is refused.
pub fn refuse(worker: &Worker, settings: &Settings, asked: &mut ClientRequest) -> Option<Response<Answer>> {
    let options = &settings.options.client_certificate;
    let authorities = worker.shared.client_authorities.load();
    let Some(authority) = authorities.by_ingress.get(&settings.ingress) else {
        return Some(page(StatusCode::SERVICE_UNAVAILABLE));
    };
    let chain = asked.peer.certificates.as_ref();
    let result = chain.map(|chain| chain.verify(authority, options.depth));
    let refusal = match (&result, options.verify) {
        (None, VerifyClient::Required) => Some("No required SSL certificate was sent"),
        (Some(Err(_)), VerifyClient::Required | VerifyClient::Optional) => Some("The SSL certificate error"),
        _ => None,
    };
    if let Some(refusal) = refusal {
        return Some(
            options.error_page.as_ref().map_or_else(|| bad_request(refusal), |to| moved(302, &filled(to, asked))),
        );
    }
    let own = chain.and_then(|chain| X509Certificate::from_der(&chain.chain[0]).ok());
    let subject = own.as_ref().map(|(_, own)| distinguished_name(own.subject())).unwrap_or_default();
    if options.subject.as_ref().is_some_and(|pattern| pattern.is_match(&subject) != Ok(true)) {
        return Some(page(StatusCode::FORBIDDEN));
    }
    let headers = &mut asked.parts.headers;
    let verify = match &result {
        None => "NONE".to_owned(),
        Some(Ok(())) => "SUCCESS".to_owned(),
        Some(Err(why)) => format!("FAILED:{why}"),
    };
    set(headers, VERIFY, &verify);
    set(headers, SUBJECT, &subject);
    set(headers, ISSUER, &own.as_ref().map(|(_, own)| distinguished_name(own.issuer())).unwrap_or_default());
    let passed = chain.filter(|_| options.pass_on).map(|chain| escaped_pem(&chain.chain[0]));
    set(headers, CERTIFICATE, &passed.unwrap_or_default());
    None
}

/// Sets a header; an empty value removes what the client has sent under this name.
fn set(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    match HeaderValue::from_bytes(value.as_bytes()).ok().filter(|value| !value.is_empty()) {
        Some(value) => drop(headers.insert(name, value)),
        None => drop(headers.remove(name)),
    }
}

fn bad_request(why: &str) -> Response<Answer> {
    let mut response = Response::new(Answer::text(format!(
        "<html>\n<head><title>400 {why}</title></head>\n<body>\n<center><h1>400 Bad Request</h1></center>\n<center>{why}</center>\n\
         <hr><center>stead</center>\n</body>\n</html>\n"
    )));
    *response.status_mut() = StatusCode::BAD_REQUEST;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/html"));
    response
}

/// A name as RFC 2253 writes it: `CN=anna,O=example`.
fn distinguished_name(name: &X509Name) -> String {
    let registry = x509_parser::objects::oid_registry();
    let mut parts: Vec<String> = Vec::new();
    for relative in name.iter_rdn() {
        let attributes = relative.iter().map(|attribute| {
            let kind = x509_parser::objects::oid2abbrev(attribute.attr_type(), registry);
            let kind = kind.map_or_else(|_| attribute.attr_type().to_id_string(), str::to_owned);
            format!("{kind}={}", escaped(attribute.as_str().unwrap_or_default()))
        });
        parts.push(attributes.collect::<Vec<_>>().join("+"));
    }
    parts.reverse();
    parts.join(",")
}

fn escaped(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    for (at, letter) in value.char_indices() {
        let is_edge = (at == 0 && matches!(letter, ' ' | '#')) || (at + 1 == value.len() && letter == ' ');
        if is_edge || matches!(letter, ',' | '+' | '"' | '\\' | '<' | '>' | ';') {
            out.push('\\');
        }
        out.push(letter);
    }
    out
}

/// The certificate in PEM with everything escaped that a URL may not have.
fn escaped_pem(certificate: &CertificateDer) -> String {
    use base64::Engine;
    let body = base64::engine::general_purpose::STANDARD.encode(certificate);
    let lines: Vec<&str> = body.as_bytes().chunks(64).filter_map(|line| std::str::from_utf8(line).ok()).collect();
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"));
    let mut out = String::with_capacity(pem.len() * 5 / 4);
    for byte in pem.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => out.push(char::from(byte)),
            _ => drop(write!(out, "%{byte:02X}")),
        }
    }
    out
}
