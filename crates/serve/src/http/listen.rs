//! The sockets of the API: TLS on the API's port, plain HTTP on the data directory's socket.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use rustix::net::sockopt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use stead_api::User;
use stead_client::routes::sessions;
use stead_io::accept::{self, Stream};
use stead_io::task;
use stead_pki::client_trust::ClientTrust;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;

use crate::audit::Peer;
use crate::auth::certificates::Certificates;
use crate::machines::certificate::NodeCertificate;
use crate::{Server, http};

/// How long a client can take for its TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// How long a connection may wait for the head of its next request; Kubernetes closes idle connections after as long.
const HEAD: Duration = Duration::from_secs(90);
/// The maximum number of concurrent requests on an HTTP/2 connection.
const STREAMS_MAX: u32 = 250;
/// The maximum size of the headers of an HTTP/2 request including the URL, which may contain long selectors. The
/// connection ends without a response if they are longer.
const HEADERS_BYTES_MAX: u32 = 64 << 10;
/// After this time without traffic, the client is pinged.
const SILENCE: Duration = Duration::from_secs(15);

const KUBELET_CONNECTIONS_MAX: usize = 256;
/// The memory of a connection, about.
const CONNECTION_BYTES: u64 = 32 << 10;

/// The maximum number of connections. Half of the file descriptors are reserved for the store, pods and the
/// administrator.
fn connections_max(server: &Server) -> usize {
    let mut files = getrlimit(Resource::Nofile);
    // The default soft limit is low. Programs can raise it to the hard limit.
    let more = Rlimit { current: files.maximum, ..files };
    if setrlimit(Resource::Nofile, more).is_ok() {
        files = more;
    }
    let by_memory = server.plane.request_memory().request_bytes() / CONNECTION_BYTES;
    usize::try_from((files.current.unwrap_or(u64::MAX) / 2).min(by_memory)).unwrap_or(usize::MAX)
}

/// The source of a listener's certificate.
pub trait Serving: Send + Sync + 'static {
    /// The TLS configuration for a connection to this local address.
    fn tls(&self, local: Option<std::net::IpAddr>) -> Arc<rustls::ServerConfig>;

    fn clients(&self) -> watch::Receiver<ClientTrust>;
}

impl Serving for Certificates {
    fn clients(&self) -> watch::Receiver<ClientTrust> {
        self.pki.clients.subscribe()
    }

    fn tls(&self, local: Option<std::net::IpAddr>) -> Arc<rustls::ServerConfig> {
        Certificates::tls(self, local)
    }
}

/// Listens at a node's address, which the machine need not have yet.
pub fn bind_early(address: std::net::Ipv4Addr, port: u16) -> std::io::Result<std::net::TcpListener> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType};
    const BACKLOG: i32 = 128;
    let socket = rustix::net::socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    // A machine that has joined has the same port on all addresses. The kernel prefers this more specific socket.
    sockopt::set_socket_reuseport(&socket, true)?;
    sockopt::set_ip_freebind(&socket, true)?;
    rustix::net::bind(&socket, &std::net::SocketAddrV4::new(address, port))?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket.into())
}

pub async fn api(server: Arc<Server>, listener: TcpListener, certificates: Arc<impl Serving>) {
    accept_tls(server, listener, certificates, None).await
}

pub async fn kubelet(server: Arc<Server>, listener: TcpListener, certificates: Arc<impl Serving>, node: Arc<str>) {
    accept_tls(server, listener, certificates, Some(node)).await
}

/// Accepts connections until the process ends. Excess connections are closed immediately, because a waiting client
/// would not know the reason.
async fn accept_tls(
    server: Arc<Server>,
    listener: TcpListener,
    certificates: Arc<dyn Serving>,
    node: Option<Arc<str>>,
) {
    let most = if node.is_some() { KUBELET_CONNECTIONS_MAX } else { Semaphore::MAX_PERMITS };
    let places = Arc::new(Semaphore::new(connections_max(&server).min(most)));
    loop {
        let (stream, address) = accept::next(&listener).await;
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
        let (server, certificates) = (Arc::clone(&server), Arc::clone(&certificates));
        let origin = node.clone().map_or(Origin::Network(Peer(address)), Origin::Kubelet);
        task::spawn(async move {
            let _place = place;
            // Without keepalive, watches of a crashed machine would stay open.
            let _ = sockopt::set_socket_keepalive(&stream, true);
            let _ = sockopt::set_tcp_keepidle(&stream, SILENCE);
            let _ = sockopt::set_tcp_keepintvl(&stream, SILENCE);
            let local = stream.local_addr().ok().map(|address| address.ip());
            let mut clients = certificates.clients();
            let acceptor = TlsAcceptor::from(certificates.tls(local));
            let stream = match tokio::time::timeout(HANDSHAKE, acceptor.accept(stream)).await {
                Ok(Ok(stream)) => stream,
                Ok(Err(error)) => return log_refusal(&error),
                Err(_) => return,
            };
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
            let peer = chain.first().and_then(stead_pki::user_of).map(Arc::new);
            let origin = if chain.first().is_some_and(|own| clients.borrow().is_revoked(own)) {
                Origin::Revoked
            } else {
                origin
            };
            let of_node =
                peer.as_ref().zip(chain.first()).and_then(|(user, der)| NodeCertificate::of(&server, user, der));
            let is_removed = async {
                match &of_node {
                    Some(certificate) => certificate.until_removed(&server).await,
                    None => std::future::pending().await,
                }
            };
            let origin = match (origin, &of_node) {
                (Origin::Network(from), Some(certificate)) => Origin::Node(from, Arc::clone(certificate)),
                (origin, _) => origin,
            };
            let is_distrusted = async { while clients.changed().await.is_ok() && clients.borrow().admits(&chain) {} };
            tokio::select! {
                            () = connection(Arc::clone(&server), Box::new(stream), peer, origin) => {}
            () = is_removed => {}
                            () = is_distrusted => {}
                        }
        });
    }
}

/// Accepts connections of the administrator.
pub async fn admin(server: Arc<Server>, listener: UnixListener) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(accept::OUT_OF_FILES).await;
            continue;
        };
        let server = Arc::clone(&server);
        task::spawn(async move {
            let _open = server.admin.connections.read().await;
            let administrator = Some(Arc::clone(&server.administrator));
            connection(Arc::clone(&server), Box::new(stream), administrator, Origin::AdminSocket).await;
        });
    }
}

/// Where a connection comes from.
#[derive(Clone)]
enum Origin {
    /// The port of this node.
    Kubelet(Arc<str>),
    Network(Peer),
    /// A client with the certificate of a node.
    Node(Peer, Arc<NodeCertificate>),
    /// A client whose certificate is revoked.
    Revoked,
    /// Only this socket serves all routes of `admin.rs`.
    AdminSocket,
}

async fn connection(server: Arc<Server>, stream: Box<dyn Stream>, peer: Option<Arc<User>>, origin: Origin) {
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        let (server, peer, origin) = (Arc::clone(&server), peer.clone(), origin.clone());
        async move {
            match origin {
                Origin::Kubelet(node) => {
                    return Ok(Box::pin(crate::node::kubelet_api::port::serve(
                        server,
                        node,
                        peer,
                        request.into_parts().0,
                    ))
                    .await);
                }
                Origin::Revoked => return Ok(crate::bodies::refusal(hyper::StatusCode::UNAUTHORIZED, "Unauthorized")),
                Origin::Network(from) => _ = request.extensions_mut().insert(from),
                Origin::Node(from, certificate) => {
                    request.extensions_mut().insert(from);
                    request.extensions_mut().insert(certificate);
                }
                Origin::AdminSocket => {
                    let uri = request.uri().clone();
                    if let Some(machine) = uri.path().strip_prefix(sessions::MAINTENANCE) {
                        return Ok(Box::pin(crate::maintenance::serve_command(
                            &server,
                            machine,
                            request.into_parts().0,
                        ))
                        .await);
                    }
                    if let Some((route, node)) =
                        crate::volumes::session_in(uri.path()).filter(|_| server.role.is_server())
                    {
                        let opened =
                            Box::pin(crate::volumes::serve_command(&server, route, node, request.into_parts().0)).await;
                        return Ok(opened.unwrap_or_else(|why| {
                            // A 404 tells the command to use the route of an earlier release.
                            let code =
                                hyper::StatusCode::from_u16(why.code).unwrap_or(hyper::StatusCode::SERVICE_UNAVAILABLE);
                            crate::bodies::refusal(code, &why.message)
                        }));
                    }
                    if let Some(response) = Box::pin(crate::admin::serve(&server, uri.path(), uri.query())).await {
                        return Ok::<_, Infallible>(response);
                    }
                }
            }
            Ok(http::serve(server, peer, request).await)
        }
    });
    // An error ends the connection. There is nobody else to report it to.
    let _ = builder().serve_connection_with_upgrades(TokioIo::new(stream), service).await;
}

fn builder() -> Builder<task::Executor> {
    let mut builder = Builder::new(task::Executor);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_BYTES_MAX);
    builder
}

/// TLS tells a client only that its handshake has failed, so the log has what is wrong with its key or signature.
fn log_refusal(error: &std::io::Error) {
    if let Some(rustls::Error::General(cause)) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
        tracing::info!("a client's certificate is refused: {cause}");
    }
}
