//! TLS from the proxy to a backend, as the `proxy-ssl-*` annotations ask for it. Without them any certificate is taken.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use stead_net::ingress::BackendTls;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::socket::Socket;

/// The name that ingress-nginx expects in a certificate without `proxy-ssl-name`.
const DEFAULT_NAME: &str = "upstream_balancer";

/// # Errors
/// Why the handshake has failed, or why the backend's certificate is not trusted.
pub async fn connect(
    stream: Socket,
    address: IpAddr,
    tls: Option<&BackendTls>,
    is_h2: bool,
) -> Result<TlsStream<Socket>, String> {
    let own = tls.and_then(|tls| tls.own.as_ref()).map(|own| (&own.chain[..], &own.key[..]));
    // The handshake proves that the backend has the key. Its chain is verified afterwards, cut to the allowed depth.
    let mut config =
        stead_tls::client_config(tls.map_or_else(stead_tls::provider, |tls| tls.options.policy.provider()), None, own)?;
    config.alpn_protocols = vec![if is_h2 { b"h2".to_vec() } else { b"http/1.1".to_vec() }];
    let sent = tls.filter(|tls| tls.options.sends_name).map_or(Ok(address.into()), name)?;
    let stream = TlsConnector::from(Arc::new(config))
        .connect(sent, stream)
        .await
        .map_err(|error| stead_tls::explained(error, "").to_string())?;
    if let Some(tls) = tls.filter(|tls| tls.options.verifies) {
        verify(tls, stream.get_ref().1.peer_certificates().unwrap_or_default())?;
    }
    Ok(stream)
}

fn name(tls: &BackendTls) -> Result<ServerName<'static>, String> {
    let name = tls.options.name.as_deref().unwrap_or(DEFAULT_NAME);
    ServerName::try_from(name.to_owned()).map_err(|error| format!("proxy-ssl-name: {error}"))
}

fn verify(tls: &BackendTls, chain: &[CertificateDer]) -> Result<(), String> {
    let (own, intermediates) = chain.split_first().ok_or("it has no certificate")?;
    let (name, allowed) = (name(tls)?, &intermediates[..intermediates.len().min(tls.options.depth)]);
    let mut authorities = stead_tls::Authorities::from_pem(&tls.authorities)?;
    authorities.allows_common_name = true;
    authorities
        .verify_server(own, allowed, &name, UnixTime::now())
        .map_err(|error| stead_tls::describe(&error, &name.to_str()))
}
