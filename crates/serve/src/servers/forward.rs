//! Sends writes to the leader, which authenticates, admits and audits them as if they had come to it.
//!
//! Guarantees: a write is sent again only if it is certain that no leader has executed it. If the leader is lost after
//! it was sent, the client gets a timeout, as from any server that dies.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::header::{EXPECT, HOST};
use http::request::Parts;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use stead_api::{Request, Status, User};
use stead_apiserver::Reply;
use stead_io::client::{Failure, whole};
use stead_io::task;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Servers, peer};
use crate::bodies::Out;
use crate::forward::{add_forwarded_for, strip};
use crate::plane_thread::{Forwarder, not_leading};
use crate::{Server, api_client};

/// How long a write waits for a leader.
const LEADER_WAIT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(10);
/// The answer of a leader that has just been replaced may still be on its way, unless that leader is lost.
const LAST_ANSWERS: Duration = Duration::from_millis(200);

/// Whether only the leader can answer a request. The others are reads, or go to pods, nodes and extension servers.
pub fn is_for_leader(server: &Server, parts: &Parts) -> bool {
    let path = parts.uri.path();
    ![Method::GET, Method::HEAD, Method::OPTIONS].contains(&parts.method)
        && stead_io::upgrade::upgrade_of(&parts.headers).is_none()
        && !path.starts_with(stead_client::routes::PREFIX)
        && !stead_apiserver::is_proxied(path)
        && crate::outbound::aggregator::route(server, path).is_none()
}

/// Whether a read has to show all writes that were acknowledged before it. As in Kubernetes, `resourceVersion=0`
/// accepts any state.
pub fn must_be_fresh(server: &Server, parts: &Parts) -> bool {
    let path = parts.uri.path();
    let asked = parts.uri.query().unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix("resourceVersion="));
    let is_reached = |asked: u64| asked <= server.plane.head().store.snapshot.revision();
    ["/api", "/openapi", crate::peers::PREFIX].iter().any(|prefix| path.starts_with(prefix))
        && !asked.and_then(|asked| asked.parse().ok()).is_some_and(is_reached)
}

/// The answer to a forwarded write that has reached a server which does not lead. The sender looks for the leader
/// again.
pub fn misdirected() -> Status {
    Status::new(StatusCode::MISDIRECTED_REQUEST.as_u16(), "ServiceUnavailable", not_leading().message)
}

impl Servers {
    /// Forwards a client's write. `None` if this server has become the leader meanwhile.
    ///
    /// # Errors
    /// There is no leader, or it was lost before it answered.
    pub async fn forward(
        &self,
        user: Option<&User>,
        parts: &Parts,
        body: Bytes,
    ) -> Result<Option<Response<Out>>, Status> {
        let mut headers = parts.headers.clone();
        strip(&mut headers);
        [HOST, EXPECT].iter().for_each(|name| drop(headers.remove(name)));
        if let Some(crate::audit::Peer(client)) = parts.extensions.get() {
            add_forwarded_for(&mut headers, &client.ip().to_string());
        }
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        let answer = self.send(user, (&parts.method, path, headers), body).await?;
        Ok(answer.map(|answer| answer.map(Out::Passed)))
    }

    /// Makes a call of this process at the leader, and returns the body of its answer. `None` as above.
    pub(crate) async fn call(
        &self,
        user: &User,
        call: (&Method, &str, HeaderMap),
        body: Bytes,
    ) -> Result<Option<Bytes>, Status> {
        let Some(answer) = self.send(Some(user), call, body).await? else { return Ok(None) };
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, api_client::ANSWER_BYTES_MAX)
            .collect()
            .await
            .map_err(|error| unknown(&error.to_string()))?;
        api_client::outcome(head.status, body.to_bytes()).map(Some)
    }

    async fn send(
        &self,
        user: Option<&User>,
        (method, path, mut headers): (&Method, &str, HeaderMap),
        body: Bytes,
    ) -> Result<Option<Response<Incoming>>, Status> {
        peer::name_user(&mut headers, user)?;
        let (until, mut session, mut why) =
            (Instant::now() + LEADER_WAIT, self.session.subscribe(), "no server leads".to_owned());
        while self.plane.is_following() {
            let (term, leader, is_cut_off) = {
                let seen = session.borrow_and_update();
                let other = seen.leader.as_ref().filter(|leader| leader.id != self.own.borrow().id);
                (seen.term, other.map(|leader| leader.address), seen.is_cut_off)
            };
            if is_cut_off || Instant::now() >= until {
                let why = self.plane.outage().map_or(why, |trouble| trouble.to_string());
                return Err(Status::unavailable(format!("{why}; this write was not made")));
            }
            let Some(leader) = leader else {
                let _ = timeout_at(until.min(Instant::now() + RETRY), session.changed()).await;
                continue;
            };
            let mut request = http::Request::new(whole(body.clone()));
            *request.uri_mut() = format!("https://{leader}{path}").parse().map_err(|_| Status::no_such_path())?;
            (*request.method_mut(), *request.headers_mut()) = (method.clone(), headers.clone());
            let peer = self.peer();
            let mut answer = std::pin::pin!(self.outbound.send(&peer, request, None));
            let is_replaced = async { drop(session.wait_for(|seen| seen.term != term || seen.is_cut_off).await) };
            let answer = tokio::select! {
                answer = &mut answer => answer,
                () = is_replaced => {
                    let wait = if *self.dead_term.borrow() == term { Duration::ZERO } else { LAST_ANSWERS };
                    timeout(wait, answer).await.map_err(|_| unknown("it no longer leads"))?
                }
            };
            match answer {
                Ok(answer) if answer.status() == StatusCode::MISDIRECTED_REQUEST => {}
                Ok(answer) => {
                    self.reached_term.store(term, Ordering::Relaxed);
                    return Ok(Some(answer));
                }
                Err(failure @ Failure::Dial { .. }) => {
                    why = format!("the leader cannot be reached: {}", failure.why());
                    if why.ends_with("connection refused") {
                        self.note_loss(term);
                    }
                }
                Err(failure) => return Err(unknown(&failure.why())),
            }
            sleep(RETRY).await;
        }
        Ok(None)
    }
}

fn unknown(why: &str) -> Status {
    Status::timeout(format!(
        "the leader did not answer ({why}); this write may have been made, so look before you repeat it"
    ))
}

/// Sends the leader what this process asks of the plane while it follows.
pub(super) fn forwarder(servers: &Arc<Servers>, runtime: &Handle) -> Forwarder {
    let (servers, runtime) = (Arc::downgrade(servers), runtime.clone());
    Box::new(move |request, answer| {
        let servers = Weak::clone(&servers);
        task::spawn_on(&runtime, async move {
            let Some(servers) = servers.upgrade() else { return };
            match ask(&servers, &request).await {
                Ok(Some(body)) => answer(Reply::json(200, body)),
                Ok(None) => servers.plane.ask(request, answer),
                Err(status) => answer(Reply::failure(status)),
            }
        });
    })
}

async fn ask(servers: &Servers, request: &Request) -> Result<Option<Bytes>, Status> {
    let path = api_client::path_of(request.resource().ok_or_else(Status::no_such_path)?);
    let (method, headers, body) = api_client::encode(request.verb, &request.body)?;
    servers.call(&request.user, (&method, &path, headers), body).await
}
