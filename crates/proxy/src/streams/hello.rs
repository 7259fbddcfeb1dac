//! Reads the first message of a TLS client, which names the server. The handshake then goes on here or in a pod.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::{Accepted, Acceptor};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::{StartHandshake, TlsStream};

use super::Opening;
use crate::ingress::client_certificate::ClientChain;
use crate::ingress::socket::Socket;
use crate::ingress::worker::{HANDSHAKE, Peer};

/// PostgreSQL's clients ask in plain text first: SSLRequest, and GSSENCRequest before it.
pub const POSTGRES_TLS: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const POSTGRES_GSS: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 48];
const BYTES_MAX: usize = 64 << 10;
const NOT_TLS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\nThe plain HTTP request was sent to HTTPS port\n";

pub struct Hello {
    /// In lower case; empty if the client names none.
    pub name: String,
    pub opening: Opening,
    accepted: Accepted,
}

impl Hello {
    pub async fn read(client: &mut TcpStream) -> Option<Hello> {
        Box::pin(timeout(HANDSHAKE, Hello::read_whole(client))).await.ok()?
    }

    async fn read_whole(client: &mut TcpStream) -> Option<Hello> {
        let (mut acceptor, mut opening, mut fed) =
            (Acceptor::default(), Opening { is_postgres: false, bytes: Vec::with_capacity(2048) }, 0);
        while opening.bytes.len() < BYTES_MAX && client.read_buf(&mut opening.bytes).await.ok()? > 0 {
            if opening.bytes.len() < POSTGRES_TLS.len() {
                continue;
            }
            if opening.bytes == POSTGRES_TLS || opening.bytes == POSTGRES_GSS {
                opening.is_postgres = opening.bytes == POSTGRES_TLS;
                client.write_all(if opening.is_postgres { b"S" } else { b"N" }).await.ok()?;
                opening.bytes.clear();
            }
            while fed < opening.bytes.len() {
                fed += acceptor.read_tls(&mut &opening.bytes[fed..]).ok().filter(|length| *length > 0)?;
                match acceptor.accept() {
                    Ok(None) => {}
                    Ok(Some(accepted)) => {
                        return Some(Hello {
                            name: accepted.client_hello().server_name().unwrap_or_default().to_ascii_lowercase(),
                            opening,
                            accepted,
                        });
                    }
                    Err((_, mut alert)) => {
                        let mut refusal = Vec::new();
                        alert.write_all(&mut refusal).ok()?;
                        client
                            .write_all(if opening.bytes[0].is_ascii_uppercase() { NOT_TLS } else { &refusal })
                            .await
                            .ok()?;
                        return None;
                    }
                }
            }
        }
        None
    }

    pub async fn shake_hands(
        self,
        client: TcpStream,
        config: Arc<ServerConfig>,
        peer: &mut Peer,
    ) -> Option<Box<TlsStream<Socket>>> {
        let stream = timeout(HANDSHAKE, StartHandshake::from_parts(self.accepted, Socket(client)).into_stream(config))
            .await
            .ok()?
            .ok()?;
        let session = stream.get_ref().1;
        (peer.is_https, peer.is_tls12) = (true, session.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_2));
        peer.certificates = session.peer_certificates().and_then(ClientChain::new);
        Some(Box::new(stream))
    }
}
